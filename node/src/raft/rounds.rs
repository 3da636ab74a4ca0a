//! Quorum rounds that wait for no disk. They confirm the leader before it grants leases, and
//! replace its heartbeats while it writes.
//!
//! The leader sends each voter a [keep-alive](super::network::keep_alive). The voter answers at
//! once if its last vote is for this leader, also while its Raft task waits for the disk. If a
//! majority does, no other leader was elected before the round began. A node of the previous
//! release passes the keep-alive to its Raft task, which gives the same answer.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::{StoredMembership, Vote};
use proto::time::Timestamp;
use runtime::ticks::{self, Ticker};
use tokio::time::sleep;

use super::network::KEEP_ALIVE_PACE;
use super::{Consensus, Peer};
use crate::core::cluster::RaftId;

/// How often elections are allowed or held back, while there is trouble.
const TICK: Duration = Duration::from_millis(50);
/// A leader that is silent for this long has missed a heartbeat. That counts as trouble, long
/// before an election can begin.
const LATE: Duration = Duration::from_millis(150);
/// Time after which another round begins beside one that has not succeeded.
const REPEAT: Duration = Duration::from_millis(200);
/// If a majority has answered no append for this long, the leader sends keep-alives, in ms.
const UNANSWERED_MS: u64 = 300;

/// The nodes that receive the keep-alives of a round.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Receivers {
    Voters,
    Members,
}

impl Consensus {
    /// The read index: a majority has confirmed after this call that this node leads, and this
    /// node has applied the log up to this index, including all that earlier leaders decided.
    /// `None`: this node does not lead. Without a majority it does not return.
    pub(crate) async fn read_index(&self) -> Option<u64> {
        let vote = self.leading_vote()?;
        let mut metrics = self.raft.metrics();
        let has_own_entry = metrics.wait_for(|metrics| {
            let applied = metrics.last_applied;
            metrics.vote > vote || applied.is_some_and(|log| log.leader_id == vote.leader_id)
        });
        let index = has_own_entry.await.ok()?.last_applied?.index;
        let mut rounds = FuturesUnordered::new();
        while self.leading_vote() == Some(vote) {
            rounds.push(self.round(vote, Receivers::Voters));
            tokio::select! {
                Some(true) = rounds.next() => return Some(index),
                () = sleep(REPEAT) => {}
            }
        }
        None
    }

    /// Holds elections back, and sends keep-alives as the leader, while disks are slow. It has to
    /// run as long as Raft does.
    pub(crate) async fn supervise(&self) -> Infallible {
        let mut tick = Ticker::for_trouble(TICK, ticks::QUIET_STEP);
        let mut rounds = FuturesUnordered::new();
        let mut sent_at = Timestamp(0);
        loop {
            tokio::select! {
                () = tick.tick() => {}
                Some(_) = rounds.next() => continue,
            }
            let (now, round_trip) = (Timestamp::now(), self.round_trip_to_majority());
            let (disk, may_elect, led_at) = {
                let activity = self.activity.lock();
                let may_elect = activity
                    .elections
                    .may_start(now, &activity.disk, round_trip);
                (activity.disk, may_elect, activity.led_at)
            };
            self.raft.runtime_config().elect(may_elect);
            let acked = self.raft.metrics().borrow().millis_since_quorum_ack;
            let is_needed = disk.is_writing() || acked.is_none_or(|ago| ago >= UNANSWERED_MS);
            let leading = self.leading_vote();
            let is_late = match leading {
                Some(_) => is_needed,
                None => led_at.is_none_or(|at| now.since(at) >= LATE),
            };
            if is_late {
                ticks::mark_trouble();
            }
            if is_needed
                && now.since(sent_at) >= KEEP_ALIVE_PACE
                && let Some(vote) = leading
            {
                sent_at = now;
                rounds.push(self.round(vote, Receivers::Members));
            }
        }
    }

    /// For how long the write in progress has taken, if it hangs.
    pub(crate) fn hanging_write(&self) -> Option<Duration> {
        let (now, disk) = (Timestamp::now(), self.activity.lock().disk);
        disk.hangs(now).then(|| disk.sync_time(now))
    }

    /// Zero while this node has no connections to a majority of the voters.
    fn round_trip_to_majority(&self) -> Duration {
        let members = Arc::clone(&self.raft.metrics().borrow().membership_config);
        let of = |voter| match voter == self.me {
            true => Some(Duration::ZERO),
            false => self
                .network
                .peers
                .round_trip(&self.network.addresses.get(voter)?),
        };
        let mut all: Vec<_> = members.voter_ids().filter_map(of).collect();
        all.sort_unstable();
        all.get(members.voter_ids().count() / 2)
            .copied()
            .unwrap_or_default()
    }

    fn leading_vote(&self) -> Option<Vote<RaftId>> {
        self.activity.lock().leading_vote(Timestamp::now())
    }

    /// Whether a majority confirms this vote.
    async fn round(&self, vote: Vote<RaftId>, receivers: Receivers) -> bool {
        let began = Timestamp::now();
        // At most one change behind the log, so its majorities overlap those of the present voters.
        let members = Arc::clone(&self.raft.metrics().borrow().membership_config);
        let voters: BTreeSet<RaftId> = members.voter_ids().collect();
        let mut answers = FuturesUnordered::new();
        for (&id, peer) in members.nodes() {
            if id != self.me && (receivers == Receivers::Members || voters.contains(&id)) {
                let target = self.network.target(id, peer);
                // A task, so that the call is completed after a majority has answered.
                answers.push(tokio::spawn(async move {
                    target.confirms(vote).await.then_some(id)
                }));
            }
        }
        let mut confirmed = BTreeSet::from([self.me]);
        while !is_quorum(&members, &confirmed) {
            let Some(answer) = answers.next().await else {
                return false;
            };
            confirmed.extend(answer.ok().flatten());
        }
        let mut activity = self.activity.lock();
        let still_leads = activity.vote == vote;
        if still_leads {
            activity.confirmed_at = activity.confirmed_at.max(Some(began));
        }
        still_leads
    }
}

/// Whether these nodes are a majority of the voters: during a change, of the old and the new ones.
fn is_quorum(members: &StoredMembership<RaftId, Peer>, nodes: &BTreeSet<RaftId>) -> bool {
    let sets = members.membership().get_joint_config();
    let is_majority =
        |voters: &BTreeSet<RaftId>| 2 * voters.intersection(nodes).count() > voters.len();
    !sets.is_empty() && sets.iter().all(is_majority)
}

#[cfg(test)]
mod tests {
    use openraft::Membership;

    use super::*;

    #[test]
    fn a_change_of_the_voters_needs_both_majorities() {
        let sets = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([3, 4, 5])];
        let members = StoredMembership::new(None, Membership::new(sets, BTreeSet::from([6])));
        assert!(is_quorum(&members, &[1, 3, 4].into()));
        assert!(!is_quorum(&members, &[1, 2, 3, 6].into()));
        assert!(!is_quorum(&members, &[3, 4, 5].into()));
        assert!(!is_quorum(&StoredMembership::default(), &[1].into()));
    }
}
