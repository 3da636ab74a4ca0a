//! What a node sees of Raft. Plain data, so that placement, metrics and inspection can use
//! it without the Raft library.

use std::collections::BTreeSet;
use std::time::Duration;

use super::RaftId;

/// The state of Raft, as seen by this node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// The leader, as far as this node knows. It is this node only while a majority
    /// answers.
    pub leader: Option<RaftId>,
    /// Whether this node is the leader.
    pub leads: bool,
    /// The present term.
    pub term: u64,
    /// The present voters.
    pub voters: BTreeSet<RaftId>,
    /// The new voters of a change that was begun and not completed. Until then, decisions
    /// need a majority of both the old and the new voters.
    pub unfinished: Option<BTreeSet<RaftId>>,
    /// Voters and learners.
    pub members: BTreeSet<RaftId>,
    /// On the leader: nodes that have almost the whole log.
    pub keep_up: BTreeSet<RaftId>,
    /// Index of the last entry in this node's log.
    pub last_log: u64,
    /// Index of the last entry that this node has applied.
    pub applied: u64,
    /// Why Raft has ended on this node. The node cannot continue.
    pub failure: Option<String>,
}

impl RaftStatus {
    /// If a majority has been silent for this long, the leader can decide nothing, in ms.
    pub const QUORUM_SILENCE_MS: u64 = 1_000;

    /// The status for operators, when node `me` has not heard from a leader for `silence`. A
    /// voter forgets a silent leader when it starts an election. A learner never starts one,
    /// so it forgets the leader here.
    #[must_use]
    pub fn shown(mut self, me: RaftId, silence: Duration) -> Self {
        let is_learner = !self.leads && !self.voters.contains(&me);
        if is_learner && silence >= Duration::from_millis(Self::QUORUM_SILENCE_MS) {
            self.leader = None;
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_learner_forgets_a_silent_leader() {
        let status = RaftStatus {
            leader: Some(1),
            voters: [1, 2, 3].into(),
            ..RaftStatus::default()
        };
        let leader = |me, ms| status.clone().shown(me, Duration::from_millis(ms)).leader;
        assert_eq!(leader(4, 999), Some(1));
        assert_eq!(leader(4, 1_000), None);
        assert_eq!(leader(2, 1_000), Some(1));
    }
}
