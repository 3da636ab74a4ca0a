//! Logs that a node has lost its leader for longer than an election takes.

use proto::time::Timestamp;

use crate::core::cluster::lease::NODE_LEASE;
use crate::core::cluster::raft_status::RaftStatus;

#[derive(Debug, Default)]
pub(super) struct Leaderless {
    led_at: Option<Timestamp>,
    is_logged: bool,
}

impl Leaderless {
    pub(super) fn observe(&mut self, status: &RaftStatus) {
        let now = Timestamp::now();
        if status.leader.is_some() {
            self.led_at = Some(now);
            if std::mem::take(&mut self.is_logged) {
                tracing::info!("the cluster has a leader again");
            }
        } else if self
            .led_at
            .take_if(|at| now.since(*at) >= NODE_LEASE)
            .is_some()
        {
            self.is_logged = true;
            tracing::warn!(
                voters = status.voters.len(),
                "this node has no leader, so it serves nothing; a majority of the voters must run and reach each other"
            );
        }
    }
}
