//! Decides when a node that was asked to stop may exit.
//!
//! The node stays until other nodes have all the shards that they can take. Elections do not end
//! this wait, only the loss of most voters does. Then the node stays while a node that goes on
//! serving needs its vote. The caller ends both waits at the drain limit.
//!
//! If several voters stop together, only as many stay as a majority needs: the first by name.
//! Meanwhile the leader moves the votes to the nodes that remain, if there are two or more.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;

use super::detection::NODE_SILENCE;
use super::placement::{majority, remaining};
use super::raft_status::RaftStatus;
use super::{Cluster, Member, RaftId};

/// How long a node keeps running after its last shard was moved. The next owners may wait for it
/// to release their shards for this long, and not longer.
const HAND_OVER: Duration = Duration::from_millis(500);
/// Silence after which a stopping node no longer expects an overloaded node to answer.
const SILENCE_MAX: Duration = Duration::from_millis(1_500);
/// How long a node waits when there is neither a leader nor a majority that could elect one.
const NO_MAJORITY: Duration = Duration::from_millis(1_500);

/// The progress of a stopping node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// It hands its shards to other nodes.
    HandingOver,
    /// It has handed over its shards, but other nodes would have no majority without its vote.
    VoteNeeded,
    /// It may exit.
    Done,
    /// It may exit, because no shard can move without a majority of the voters.
    NoMajority,
}

/// What a stopping node knows of its cluster.
#[derive(Debug, Clone, Copy)]
pub struct ClusterView<'a> {
    /// The agreed state.
    pub cluster: &'a Cluster,
    /// The state of Raft.
    pub status: &'a RaftStatus,
    /// The nodes that gossip has given up.
    pub given_up: &'a BTreeSet<RaftId>,
    /// The time since the last beat of each running member. Only voters receive beats.
    pub silences: &'a BTreeMap<RaftId, Duration>,
}

/// The stop of one node.
#[derive(Debug)]
pub struct Stop {
    me: NodeRef,
    raft_id: RaftId,
    /// The voters, without a change that may not be committed yet.
    voters: BTreeSet<RaftId>,
    empty_since: Option<Timestamp>,
    no_majority_since: Option<Timestamp>,
}

impl Stop {
    /// The stop of a node that has just received the signal.
    pub fn new(me: NodeRef, raft_id: RaftId) -> Self {
        Self {
            me,
            raft_id,
            voters: BTreeSet::new(),
            empty_since: None,
            no_majority_since: None,
        }
    }

    /// The present stage. Has to be called regularly, while the node proposes its drain.
    pub fn stage(&mut self, now: Timestamp, view: ClusterView<'_>) -> Stage {
        let status = view.status;
        if self.voters.is_empty() || status.applied >= status.last_log {
            self.voters.clone_from(&status.voters);
        }
        let member = view.cluster.members().get(&self.me.id);
        let is_empty = member.is_some_and(|member| member.drains)
            && remaining(view.cluster, view.given_up, &self.me) == 0;
        let voters = self.voters.iter();
        let running = voters.filter(|id| self.runs(view, **id, SILENCE_MAX));
        let has_no_majority =
            status.leader.is_none() && running.count() < majority(self.voters.len());
        self.empty_since = is_empty.then(|| self.empty_since.unwrap_or(now));
        self.no_majority_since = has_no_majority.then(|| self.no_majority_since.unwrap_or(now));
        let lasts = |since: Option<Timestamp>, time| since.is_some_and(|at| now.since(at) >= time);
        if lasts(self.empty_since, HAND_OVER) {
            match self.is_vote_needed(view) {
                true => Stage::VoteNeeded,
                false => Stage::Done,
            }
        } else if lasts(self.no_majority_since, NO_MAJORITY) {
            Stage::NoMajority
        } else {
            Stage::HandingOver
        }
    }

    fn runs(&self, view: ClusterView<'_>, node: RaftId, silence_max: Duration) -> bool {
        if node == self.raft_id {
            true
        } else if view.status.voters.contains(&self.raft_id) {
            view.silences
                .get(&node)
                .is_some_and(|silence| *silence < silence_max)
        } else {
            !view.given_up.contains(&node)
        }
    }

    /// With fewer than three voters, every restart interrupts the cluster, so waiting is useless.
    fn is_vote_needed(&self, view: ClusterView<'_>) -> bool {
        if self.voters.len() < 3 || !self.voters.contains(&self.raft_id) {
            return false;
        }
        let running = |silence_max| {
            let members = view.cluster.members().values();
            members.filter(move |member| self.runs(view, member.registration.raft_id, silence_max))
        };
        let votes = |member: &&Member| self.voters.contains(&member.registration.raft_id);
        let is_serving =
            running(SILENCE_MAX).any(|member| !member.drains && !member.registration.witness);
        let needed = majority(self.voters.len());
        let others = running(NODE_SILENCE).filter(votes).filter(|member| {
            !member.is_stalled && (!member.drains || member.registration.name < self.me.id)
        });
        is_serving
            && others.count() < needed
            && running(SILENCE_MAX).filter(votes).count() >= needed
    }
}

#[cfg(test)]
mod tests;
