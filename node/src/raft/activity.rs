//! What Raft is doing on this node, readable at any time.
//!
//! The task of `openraft` waits for each write. Meanwhile it sends no heartbeats, answers no
//! messages and does not update its metrics. The log and the network therefore record here what
//! is needed to act without that task. No lock is held during IO.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::{LeaderId, Vote};
use proto::time::Timestamp;

use crate::core::cluster::RaftId;
use crate::core::cluster::elections::Elections;
use crate::core::cluster::sync_times::SyncTimes;

/// Clones share the state.
#[derive(Debug, Clone)]
pub(super) struct SharedActivity(Arc<Mutex<Activity>>);

#[derive(Debug, Default)]
pub(super) struct Activity {
    me: RaftId,
    /// The last vote, from the start of its write on. No other node knows of a later one, because
    /// `openraft` writes a vote before it answers.
    pub(super) vote: Vote<RaftId>,
    pub(super) disk: SyncTimes,
    pub(super) elections: Elections,
    /// Whether this node, as the leader, lets another node be elected.
    pub(super) is_muted: bool,
    /// The latest leader that has sent a message. Raft may not have processed the message yet.
    pub(super) latest_leader: LeaderId<RaftId>,
    /// When the last message of any leader arrived.
    pub(super) led_at: Option<Timestamp>,
    /// When the last successful quorum round of the present vote began.
    pub(super) confirmed_at: Option<Timestamp>,
}

impl SharedActivity {
    pub(super) fn new(me: RaftId) -> Self {
        Self(Arc::new(Mutex::new(Activity {
            me,
            ..Activity::default()
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Activity> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Activity {
    /// Records a vote that is about to be written. Returns whether the write needs a sync. A vote
    /// that only becomes committed needs none: after a crash the node learns its leader again.
    pub(super) fn set_vote(&mut self, now: Timestamp, vote: Vote<RaftId>) -> bool {
        let before = std::mem::replace(&mut self.vote, vote);
        self.confirmed_at = None;
        match (vote.leader_id.node_id == self.me, vote.committed) {
            (true, true) => self.elections.leader_seen(now),
            (true, false) => self.elections.begin_attempt(now),
            (false, _) => {}
        }
        before.leader_id != vote.leader_id || !vote.committed
    }

    /// Records a message of a leader. Returns whether this node has last voted for that leader.
    pub(super) fn receive_from(&mut self, now: Timestamp, leader: LeaderId<RaftId>) -> bool {
        self.led_at = Some(now);
        self.latest_leader = self.latest_leader.max(leader);
        if leader >= self.vote.leader_id {
            self.elections.leader_seen(now);
        }
        leader == self.vote.leader_id
    }

    /// The vote with which this node leads. `None`: it does not lead, or should be replaced.
    pub(super) fn leading_vote(&self, now: Timestamp) -> Option<Vote<RaftId>> {
        let leader = self.vote.leader_id;
        let is_elected = self.vote.committed && leader.node_id == self.me;
        let resigns = self.is_muted || self.disk.hangs(now) || self.latest_leader > leader;
        (is_elected && !resigns).then_some(self.vote)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Timestamp = Timestamp(0);

    fn node_1(vote: Vote<RaftId>) -> Activity {
        Activity {
            me: 1,
            vote,
            ..Activity::default()
        }
    }

    #[test]
    fn a_vote_is_synced_unless_it_only_becomes_committed() {
        let mut node = node_1(Vote::default());
        assert!(node.set_vote(NOW, Vote::new(1, 2)));
        assert!(!node.set_vote(NOW, Vote::new_committed(1, 2)));
        assert!(node.set_vote(NOW, Vote::new_committed(1, 3)));
        assert!(node.set_vote(NOW, Vote::new(2, 1)));
    }

    #[test]
    fn a_leader_is_not_confirmed_once_a_later_vote_is_being_written() {
        let mut node = node_1(Vote::new_committed(1, 2));
        assert!(node.receive_from(NOW, LeaderId::new(1, 2)));
        node.set_vote(NOW, Vote::new(2, 3));
        assert!(!node.receive_from(NOW, LeaderId::new(1, 2)));
    }

    #[test]
    fn a_leader_resigns_if_it_is_muted_or_replaced_or_its_disk_hangs() {
        let (vote, later) = (Vote::new_committed(1, 1), Timestamp(3_000));
        assert_eq!(node_1(vote).leading_vote(later), Some(vote));
        assert_eq!(node_1(Vote::new(1, 1)).leading_vote(later), None);
        let [mut muted, mut replaced, mut hung] = [vote; 3].map(node_1);
        muted.is_muted = true;
        replaced.receive_from(NOW, LeaderId::new(2, 2));
        hung.disk.begin_write(NOW);
        assert_eq!(hung.leading_vote(Timestamp(2_999)), Some(vote));
        for node in [muted, replaced, hung] {
            assert_eq!(node.leading_vote(later), None, "{node:?}");
        }
    }
}
