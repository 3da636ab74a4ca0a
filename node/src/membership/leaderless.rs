//! Reports that a node has lost its leader for longer than an election takes.

use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};

use crate::core::cluster::lease::NODE_LEASE;
use crate::core::cluster::raft_status::RaftStatus;

#[derive(Debug, Default)]
pub(super) struct Leaderless {
    led_at: Option<Timestamp>,
    is_raised: bool,
}

impl Leaderless {
    pub(super) fn observe(&mut self, status: &RaftStatus) {
        let now = Timestamp::now();
        if status.leader.is_some() {
            self.led_at = Some(now);
            if std::mem::take(&mut self.is_raised) {
                conditions::clear(of_nodes::LEADER_UNKNOWN, "");
            }
        } else if self
            .led_at
            .take_if(|at| now.since(*at) >= NODE_LEASE)
            .is_some()
        {
            self.is_raised = true;
            let cause = format!(
                "this node has no leader among the {} voters, so it serves nothing",
                status.voters.len()
            );
            conditions::raise(of_nodes::LEADER_UNKNOWN, "", cause);
        }
    }
}
