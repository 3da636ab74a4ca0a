//! Decides which members lose their membership because they stay away.
//!
//! A node drains when it stops, for good as well as for a restart, so only the length of its
//! absence shows the difference. Until it is removed, it is listed as a member that is down,
//! and may hold a vote that no other node can take. Removing a node by mistake does little harm,
//! because it joins again when it starts.
//!
//! A node that died without draining stays a member until an operator removes it.

use std::collections::{BTreeMap, BTreeSet};

use proto::id::NodeRef;
use proto::time::Timestamp;

use super::voting::{GAP, RaftNodes};
use crate::cluster::periods::Periods;
use crate::cluster::{Cluster, Member, RaftId};

/// Fewest voters after the removal of one. With fewer, no other voter may fail.
const VOTERS_MIN: usize = 3;

/// Drained members that gossip has given up, and since when. Only the leader counts.
#[derive(Debug, Default)]
pub struct Absences {
    periods: Periods,
    since: BTreeMap<NodeRef, Timestamp>,
    looked_at: Option<Timestamp>,
}

impl Absences {
    /// Without any absence so far.
    pub fn new(periods: Periods) -> Self {
        Self {
            periods,
            ..Self::default()
        }
    }

    /// A member to remove now. There is no other until the voters have been changed.
    pub fn overdue(
        &mut self,
        now: Timestamp,
        cluster: &Cluster,
        seen: &RaftNodes,
    ) -> Option<NodeRef> {
        let before = self.looked_at.replace(now);
        if before.is_none_or(|before| now.since(before) >= GAP) {
            self.since.clear();
        }
        let members = cluster.members().values();
        let away = members
            .filter(|member| member.drains && seen.given_up.contains(&member.registration.raft_id));
        self.since = away
            .map(|member| {
                let node = reference(member);
                let since = self.since.get(&node).copied().unwrap_or(now);
                (node, since)
            })
            .collect();
        let mut late = self.since.iter();
        let (node, _) = late.find(|(node, since)| {
            now.since(**since) >= self.periods.absence && is_dispensable(cluster, seen, node)
        })?;
        Some(node.clone())
    }
}

fn reference(member: &Member) -> NodeRef {
    NodeRef {
        id: member.registration.name.clone(),
        incarnation: member.incarnation,
    }
}

/// Whether the cluster can do without a member that is away: no shard is on it, and enough
/// voters are left, most of which answer.
fn is_dispensable(cluster: &Cluster, seen: &RaftNodes, node: &NodeRef) -> bool {
    let mut rows = cluster.rows().iter().flatten();
    if rows
        .any(|row| row.owner == *node || row.standbys.iter().any(|standby| standby.node == *node))
    {
        return false;
    }
    let registered = cluster.members().values();
    let members: BTreeSet<RaftId> = registered.map(|m| m.registration.raft_id).collect();
    if !seen.voting.is_subset(&members) {
        // The vote of a previous member has not been taken away yet.
        return false;
    }
    let Some(member) = cluster.members().get(&node.id) else {
        return false;
    };
    let raft_id = member.registration.raft_id;
    if !seen.voting.contains(&raft_id) {
        return true;
    }
    // If another node could take its vote, that has happened long ago.
    let mut others = seen.voting.clone();
    others.remove(&raft_id);
    others.len() >= VOTERS_MIN && seen.can_decide(&seen.voting) && seen.can_decide(&others)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::tests::{cluster, to_do};
    use super::*;
    use crate::cluster::Command;
    use crate::cluster::placement::MissingVoters;
    use crate::cluster::tests::{node, registration};

    const ABSENCE: Duration = Periods::DEFAULT.absence;
    const SECOND: Duration = Duration::from_secs(1);

    fn ids(names: &[&str]) -> BTreeSet<RaftId> {
        let ids = names.iter().map(|name| registration(name, 1).raft_id);
        ids.collect()
    }

    /// A leader that sees these voters among the members `a` to `e`. Some are away.
    fn seen(voting: &[&str], away: &[&str]) -> RaftNodes {
        let all = ids(&["a", "b", "c", "d", "e"]);
        RaftNodes {
            voting: ids(voting),
            present: all.clone(),
            keep_up: all,
            given_up: ids(away),
            ..RaftNodes::default()
        }
    }

    /// Members with these names. `a` owns all shards, and the last ones have drained.
    fn drained(names: &[&str], drained: &[&str]) -> Cluster {
        let mut cluster = cluster(4, 1, &["a"]);
        cluster.apply(3, Command::Assign(to_do(&cluster)));
        for (index, name) in (10..).zip(&names[1..]) {
            cluster.apply(index, Command::Register(registration(name, 1)));
        }
        for (index, name) in (20..).zip(drained) {
            let member = cluster.members()[&registration(name, 1).name].clone();
            cluster.apply(index, Command::Drain(reference(&member)));
        }
        cluster
    }

    /// Looks every second for the given time, and returns the first overdue member.
    fn wait(
        absences: &mut Absences,
        from: Timestamp,
        time: Duration,
        cluster: &Cluster,
        seen: &RaftNodes,
    ) -> Option<NodeRef> {
        let mut looks = (0..=time.as_secs()).map(|second| from + SECOND * second as u32);
        looks.find_map(|now| absences.overdue(now, cluster, seen))
    }

    #[test]
    fn nodes_that_were_scaled_away_are_removed_one_after_another() {
        let all = ["a", "b", "c", "d", "e"];
        let mut cluster = drained(&all, &["d", "e"]);
        let mut absences = Absences::default();
        let five = seen(&all, &["d", "e"]);
        let start = Timestamp(0);
        let early = wait(&mut absences, start, ABSENCE - SECOND, &cluster, &five);
        assert_eq!(early, None);
        let now = start + ABSENCE;
        let first = absences.overdue(now, &cluster, &five).unwrap();
        assert_eq!(first, node("d", 12));
        cluster.apply(30, Command::Remove(first));
        assert_eq!(absences.overdue(now, &cluster, &five), None, "d votes");
        let four = MissingVoters::default().next(now, &cluster, &five).unwrap();
        assert_eq!(four, ids(&["a", "b", "c", "e"]));
        let four = seen(&["a", "b", "c", "e"], &["d", "e"]);
        let second = absences.overdue(now, &cluster, &four);
        assert_eq!(second, Some(node("e", 13)));
    }

    #[test]
    fn an_absence_ends_with_a_sign_of_life_and_is_not_counted_through_a_pause() {
        let all = ["a", "b", "c", "d", "e"];
        let cluster = drained(&all, &["e"]);
        let (here, away) = (seen(&all, &[]), seen(&all, &["e"]));
        let mut absences = Absences::default();
        let almost = ABSENCE - SECOND;
        let mut now = Timestamp(0);
        assert_eq!(wait(&mut absences, now, almost, &cluster, &away), None);
        now = now + ABSENCE;
        assert_eq!(absences.overdue(now, &cluster, &here), None);
        assert_eq!(wait(&mut absences, now, almost, &cluster, &away), None);
        now = now + almost + GAP;
        assert_eq!(absences.overdue(now, &cluster, &away), None);
        let late = wait(&mut absences, now, ABSENCE, &cluster, &away);
        assert_eq!(late, Some(node("e", 13)));
    }

    #[test]
    fn members_that_the_cluster_needs_or_that_did_not_drain_stay() {
        let overdue = |cluster: &Cluster, seen: &RaftNodes| {
            let mut absences = Absences::default();
            wait(&mut absences, Timestamp(0), ABSENCE, cluster, seen)
        };
        let all = ["a", "b", "c", "d", "e"];
        let crashed = drained(&all, &[]);
        assert_eq!(overdue(&crashed, &seen(&all, &["e"])), None);
        let three = drained(&all[..3], &["c"]);
        let votes = seen(&all[..3], &["c"]);
        assert_eq!(overdue(&three, &votes), None, "two voters would be left");
        let owner = drained(&all, &["a"]);
        assert_eq!(overdue(&owner, &seen(&all, &["a"])), None, "it has shards");
        let most = seen(&all, &["c", "d", "e"]);
        assert_eq!(overdue(&drained(&all, &["e"]), &most), None, "no majority");

        // Another node takes over its vote first.
        let four = drained(&all[..4], &["d"]);
        let voter = seen(&["a", "b", "d"], &["d"]);
        assert_eq!(overdue(&four, &voter), None);
        let learner = seen(&["a", "b", "c"], &["d"]);
        assert_eq!(overdue(&four, &learner), Some(node("d", 12)));
    }
}
