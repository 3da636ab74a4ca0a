//! Decides whether any one node can be stopped without losing the state of a shard.
//!
//! Each shard has to be on two nodes, or on one if there is no other. Only nodes that can
//! get shards count. So the cluster does not wait for nodes that are gone, and a copy on a
//! node that drains has to be replaced first.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;

use super::eligible;
use crate::cluster::{Cluster, RaftId, Row};

/// Longest wait for the first balance. A move that cannot be completed must not stop a rollout.
const BALANCE_WAIT: Duration = Duration::from_secs(120);

/// Shards that wait for another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnprotectedShards {
    /// Shards that never had an owner. A new cluster has them until its nodes have met.
    #[error("{0} shards have no owner yet")]
    NoOwner(usize),
    /// Shards whose state is not on as many nodes as it could be.
    #[error("{0} shards wait for a standby")]
    NoStandby(usize),
    /// Shards that get another owner or standby after the start of this node.
    #[error("{0} shards are being balanced")]
    Balancing(usize),
}

/// The wait of a node that has started until it has its share of the shards. Otherwise the next
/// node of a rollout would stop while it has more than its share, and while shards move. Later
/// moves are ordinary, and are not waited for.
#[derive(Debug, Default)]
pub struct FirstBalance {
    since: Option<Timestamp>,
    is_over: bool,
}

impl FirstBalance {
    /// Takes the number of [unsettled](super::unsettled) shards of a protected cluster.
    ///
    /// # Errors
    /// [`UnprotectedShards::Balancing`].
    pub fn check(&mut self, now: Timestamp, unsettled: usize) -> Result<(), UnprotectedShards> {
        let waited = now.since(*self.since.get_or_insert(now));
        self.is_over |= unsettled == 0 || waited >= BALANCE_WAIT;
        match self.is_over {
            true => Ok(()),
            false => Err(UnprotectedShards::Balancing(unsettled)),
        }
    }
}

/// Whether each shard has its owner and a standby, as far as there are nodes for them.
/// `given_up` are the nodes that gossip has given up.
///
/// # Errors
/// [`UnprotectedShards`].
pub fn protection(cluster: &Cluster, given_up: &BTreeSet<RaftId>) -> Result<(), UnprotectedShards> {
    let nodes: BTreeSet<NodeRef> = eligible(cluster, given_up).collect();
    let wanted = nodes.len().min(2);
    let has_few = |row: &&Row| {
        let copies = row.in_sync().chain([&row.owner]);
        copies.filter(|node| nodes.contains(node)).count() < wanted
    };
    let rows = cluster.rows();
    let no_owner = rows.iter().filter(|row| row.is_none()).count();
    let no_standby = rows.iter().flatten().filter(has_few).count();
    match (no_owner, no_standby) {
        (0, 0) => Ok(()),
        (0, waiting) => Err(UnprotectedShards::NoStandby(waiting)),
        (new, _) => Err(UnprotectedShards::NoOwner(new)),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{cluster, replicated, stand_by, to_do};
    use super::*;
    use crate::cluster::tests::{node, registration};
    use crate::cluster::{Command, Registration};

    fn id(name: &str) -> RaftId {
        registration(name, 1).raft_id
    }

    fn protected(cluster: &Cluster, given_up: &[&str]) -> Result<(), UnprotectedShards> {
        let given_up = given_up.iter().map(|name| id(name));
        protection(cluster, &given_up.collect())
    }

    #[test]
    fn a_new_cluster_waits_for_owners_and_then_for_standbys() {
        let mut cluster = cluster(12, 3, &["a", "b"]);
        assert_eq!(
            protected(&cluster, &[]),
            Err(UnprotectedShards::NoOwner(12))
        );
        cluster.apply(9, Command::Register(registration("c", 1)));
        cluster.apply(10, Command::Assign(to_do(&cluster)));
        assert_eq!(
            protected(&cluster, &[]),
            Err(UnprotectedShards::NoStandby(12))
        );
        stand_by(&mut cluster, 11);
        assert_eq!(protected(&cluster, &[]), Ok(()));
    }

    #[test]
    fn only_the_first_balance_is_waited_for_and_not_forever() {
        let (start, waits) = (Timestamp(0), Err(UnprotectedShards::Balancing(7)));
        let mut balance = FirstBalance::default();
        assert_eq!(balance.check(start, 7), waits);
        assert_eq!(balance.check(start, 0), Ok(()));
        assert_eq!(balance.check(start, 7), Ok(()));
        let mut stuck = FirstBalance::default();
        assert_eq!(stuck.check(start, 7), waits);
        assert_eq!(stuck.check(start + BALANCE_WAIT, 7), Ok(()));
    }

    #[test]
    fn single_node_needs_no_standby() {
        let mut cluster = cluster(12, 1, &["a"]);
        cluster.apply(10, Command::Assign(to_do(&cluster)));
        assert_eq!(protected(&cluster, &[]), Ok(()));
        let witness = Registration {
            witness: true,
            ..registration("w", 1)
        };
        cluster.apply(11, Command::Register(witness));
        assert_eq!(protected(&cluster, &[]), Ok(()), "it cannot be a standby");
        cluster.apply(12, Command::Register(registration("b", 1)));
        assert_eq!(
            protected(&cluster, &[]),
            Err(UnprotectedShards::NoStandby(12))
        );
        assert_eq!(protected(&cluster, &["b"]), Ok(()), "it is gone");
    }

    /// Of 12 shards, `c` owns four and is the standby of four.
    #[test]
    fn shards_of_a_restarted_node_wait_for_their_next_standby() {
        let mut cluster = replicated();
        assert_eq!(protected(&cluster, &[]), Ok(()));
        cluster.apply(20, Command::Register(registration("c", 2)));
        assert_eq!(
            protected(&cluster, &[]),
            Err(UnprotectedShards::NoStandby(8))
        );
    }

    #[test]
    fn nothing_may_depend_on_a_node_that_drains() {
        let mut cluster = replicated();
        cluster.apply(20, Command::Drain(node("c", 4)));
        assert_eq!(
            protected(&cluster, &[]),
            Err(UnprotectedShards::NoStandby(8))
        );
        // Only `a` is left. It has its own shards and is the standby of others.
        let left = protected(&cluster, &["b"]);
        assert_eq!(left, Err(UnprotectedShards::NoStandby(4)));
        assert_eq!(protected(&cluster, &["a", "b"]), Ok(()), "no node is left");
    }
}
