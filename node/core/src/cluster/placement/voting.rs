//! Decides which nodes vote, and which ones have failed to register.
//!
//! A voter that does not answer keeps its vote for 30 seconds, so a restart changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::time::Timestamp;

use super::ballot::{self, Candidate, majority};
use crate::cluster::periods::Periods;
use crate::cluster::{Cluster, RaftId};

/// A voter that has not answered for this long is replaced.
const LOST: Duration = Duration::from_secs(30);
/// If the leader has not looked for this long, it may have been paused, or another node may
/// have led. Absences are then counted from the beginning.
pub(super) const GAP: Duration = Duration::from_secs(10);

/// What the leader sees of the nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RaftNodes {
    /// The leader itself.
    pub leader: RaftId,
    /// Current voters.
    pub voting: BTreeSet<RaftId>,
    /// Voters and learners.
    pub present: BTreeSet<RaftId>,
    /// Nodes that have almost the whole log.
    pub keep_up: BTreeSet<RaftId>,
    /// Nodes that gossip has given up. A node that had the whole log may have died since,
    /// while nothing new was added.
    pub given_up: BTreeSet<RaftId>,
    /// Members whose beats do not reach the leader.
    pub silent: BTreeSet<RaftId>,
}

impl RaftNodes {
    fn answers(&self, node: &RaftId) -> bool {
        let is_missing = self.given_up.contains(node) || self.silent.contains(node);
        *node == self.leader || (self.keep_up.contains(node) && !is_missing)
    }

    /// Whether a majority of these voters answers.
    pub(super) fn can_decide(&self, voters: &BTreeSet<RaftId>) -> bool {
        voters.iter().filter(|voter| self.answers(voter)).count() >= majority(voters.len())
    }
}

/// The voters that do not answer, and since when. Only the leader counts.
#[derive(Debug, Default)]
pub struct MissingVoters {
    missing_since: BTreeMap<RaftId, Timestamp>,
    looked_at: Option<Timestamp>,
}

impl MissingVoters {
    /// The voters from now on. `None`: no change. Founders vote even before all of them have
    /// registered, which they have when all shards have owners.
    pub fn next(
        &mut self,
        now: Timestamp,
        cluster: &Cluster,
        seen: &RaftNodes,
    ) -> Option<BTreeSet<RaftId>> {
        self.observe(now, seen);
        let members = cluster.members().values();
        let members = members.filter(|member| seen.present.contains(&member.registration.raft_id));
        let members = members.map(|member| {
            let id = member.registration.raft_id;
            let missing = self.missing_since.get(&id);
            Candidate {
                id,
                zone: &member.registration.zone,
                machine: cluster.machine(&member.registration.name),
                is_witness: member.registration.witness,
                votes: seen.voting.contains(&id),
                leads: id == seen.leader,
                drains: member.drains,
                answers: seen.answers(&id),
                has_failed: member.is_stalled || missing.is_some_and(|at| now.since(*at) >= LOST),
            }
        });
        let members: Vec<Candidate<'_>> = members.collect();
        let is_founding = cluster.rows().iter().any(Option::is_none);
        let expect = usize::from(cluster.founding()?.expect);
        // A founder that was removed later keeps its vote until there are three other members.
        let fewest = if is_founding { expect } else { expect.min(3) };
        if members.len() < fewest || !seen.can_decide(&seen.voting) {
            return None;
        }
        ballot::next(&seen.voting, &members)
    }

    fn observe(&mut self, now: Timestamp, seen: &RaftNodes) {
        let before = self.looked_at.replace(now);
        if before.is_none_or(|before| now.since(before) >= GAP) {
            self.missing_since.clear();
        }
        let missing = seen.voting.iter().filter(|voter| !seen.answers(voter));
        let since = |id: &RaftId| (*id, self.missing_since.get(id).copied().unwrap_or(now));
        self.missing_since = missing.map(since).collect();
    }
}

/// Nodes that were added to Raft and have not registered, and since when. Such a node may
/// have lost its directory again, or another node has taken its name. The leader would
/// otherwise contact it forever.
#[derive(Debug, Default)]
pub struct UnregisteredNodes {
    periods: Periods,
    since: BTreeMap<RaftId, Timestamp>,
    looked_at: Option<Timestamp>,
}

impl UnregisteredNodes {
    /// Without any such node so far.
    pub fn new(periods: Periods) -> Self {
        Self {
            periods,
            ..Self::default()
        }
    }

    /// A node that has had enough time. `listening` are the nodes that do not vote.
    pub fn overdue(
        &mut self,
        cluster: &Cluster,
        listening: &BTreeSet<RaftId>,
        now: Timestamp,
    ) -> Option<RaftId> {
        // No node could register without a leader. One that does so now must not be removed meanwhile.
        if self
            .looked_at
            .replace(now)
            .is_none_or(|before| now.since(before) >= GAP.min(self.periods.registration / 2))
        {
            self.since.clear();
        }
        let registered = cluster.members().values();
        let registered: BTreeSet<RaftId> = registered.map(|m| m.registration.raft_id).collect();
        let unregistered: BTreeSet<RaftId> = listening.difference(&registered).copied().collect();
        self.since.retain(|id, _| unregistered.contains(id));
        for id in unregistered {
            self.since.entry(id).or_insert(now);
        }
        let mut all = self.since.iter();
        all.find(|(_, since)| **since + self.periods.registration <= now)
            .map(|(id, _)| *id)
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{cluster, to_do};
    use super::*;
    use crate::cluster::tests::{node, registration};
    use crate::cluster::{Command, Outcome};

    #[test]
    fn admitted_node_that_never_registers_is_removed() {
        let mut unregistered = UnregisteredNodes::default();
        let mut cluster = cluster(1, 1, &["a"]);
        let (late, lost) = (registration("b", 1).raft_id, 7);
        let listening = [late, lost].into();
        assert_eq!(
            unregistered.overdue(&cluster, &listening, Timestamp(0)),
            None
        );
        cluster.apply(9, Command::Register(registration("b", 1)));
        let mut at =
            |second: u64| unregistered.overdue(&cluster, &listening, Timestamp(second * 1_000));
        assert_eq!((1..60).find_map(&mut at), None);
        assert_eq!((70..130).find_map(&mut at), None, "there was no leader");
        assert_eq!(at(130), Some(lost));
        assert_eq!(
            unregistered.overdue(&cluster, &[late].into(), Timestamp(130_000)),
            None
        );
    }

    fn set(ids: &[RaftId]) -> BTreeSet<RaftId> {
        ids.iter().copied().collect()
    }

    fn voters(cluster: &Cluster, seen: &RaftNodes) -> Option<BTreeSet<RaftId>> {
        MissingVoters::default().next(Timestamp(0), cluster, seen)
    }

    #[test]
    fn a_voter_is_replaced_after_thirty_seconds_without_an_answer() {
        let names = ["a", "b", "c", "d"];
        let [a, b, c, d] = names.map(|name| registration(name, 1).raft_id);
        let cluster = cluster(8, 3, &names);
        let seen = RaftNodes {
            leader: a,
            voting: set(&[a, b, c]),
            present: set(&[a, b, c, d]),
            keep_up: set(&[a, b, c, d]),
            given_up: set(&[]),
            silent: set(&[c]),
        };
        let mut voting = MissingVoters::default();
        let mut next = |second: u64| voting.next(Timestamp(second * 1_000), &cluster, &seen);
        assert_eq!((0..30).find_map(&mut next), None);
        assert_eq!((40..70).find_map(&mut next), None, "the leader was paused");
        assert_eq!(next(70), Some(set(&[a, b, d])));
    }

    #[test]
    fn founders_that_are_removed_later_lose_their_votes_if_three_are_left() {
        for (names, next) in [
            (
                &["a", "b", "c", "d", "e"][..],
                Some(&["a", "b", "c", "d"][..]),
            ),
            (&["a", "b", "c"], None),
        ] {
            let last = names.len() - 1;
            let mut cluster = cluster(last as u16, names.len() as u16, names);
            cluster.apply(10, Command::Assign(to_do(&cluster)));
            let all = |names: &[&str]| -> BTreeSet<RaftId> {
                names
                    .iter()
                    .map(|name| registration(name, 1).raft_id)
                    .collect()
            };
            let seen = RaftNodes {
                voting: all(names),
                present: all(names),
                keep_up: all(names),
                given_up: all(&names[last..]),
                ..RaftNodes::default()
            };
            assert_eq!(voters(&cluster, &seen), None);
            // It has no shards, because there is one less than nodes.
            let remove = Command::Remove(node(names[last], last as u64 + 2));
            assert_eq!(cluster.apply(11, remove), Outcome::Done);
            assert_eq!(voters(&cluster, &seen), next.map(all));
        }
    }

    #[test]
    fn unregistered_or_given_up_node_gets_no_vote() {
        let id = |name: &str| registration(name, 1).raft_id;
        let (a, b, c) = (id("a"), id("b"), id("c"));
        let seen = RaftNodes {
            voting: set(&[a]),
            present: set(&[a, b, c]),
            keep_up: set(&[a, b, c]),
            ..RaftNodes::default()
        };
        let three = cluster(8, 1, &["a", "b", "c"]);
        assert_eq!(voters(&three, &seen), Some(set(&[a, b, c])));
        let given_up = RaftNodes {
            given_up: set(&[c]),
            ..seen.clone()
        };
        assert_eq!(voters(&three, &given_up), None);
        assert_eq!(voters(&cluster(8, 1, &["a", "b"]), &seen), None);
        // Founders vote before they have registered.
        let founded = RaftNodes {
            voting: set(&[a, b, c]),
            ..seen
        };
        assert_eq!(voters(&cluster(8, 3, &["a", "b"]), &founded), None);
        assert_eq!(voters(&Cluster::default(), &founded), None);
    }
}
