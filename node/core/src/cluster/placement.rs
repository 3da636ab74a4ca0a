//! Decides which nodes should be owners, standbys and voters. Pure functions of the agreed
//! state and of what the leader sees.
//!
//! An owner is **out** when a later incarnation of its node has registered, or when the
//! leader considers it dead or unreachable. The leader then decides for each of its shards:
//!
//! 1. If an `InSync` standby is alive, it is promoted at once. The standby itself waits
//!    until no earlier owner can still serve. One that drains is passed over for some seconds
//!    after a planned stop of the owner. It probably stops too, and the owner's checkpoint
//!    also has the channels that are not replicated.
//! 2. If the owner or an `InSync` standby is unreachable, the shard waits for it, because
//!    that node is alive and has the state. It also waits for one that has stopped as planned.
//! 3. If a standby has restored its copy from disk, it is promoted. Otherwise the shard waits for
//!    nodes that may still return with one ([`Outages`]).
//! 4. Otherwise the state is lost, and the shard begins again without it. Only the previous
//!    owners know when they have stopped serving. The shard therefore waits until the node
//!    leases of the owner, and of all earlier owners in its row, have ended. Two kinds of
//!    leases are not waited for:
//!    - Leases of an incarnation that **has ended**, because a later one has registered
//!      from the same data directory. Only one process can have the directory open, so the
//!      earlier process is gone. If a node with another directory has taken the name,
//!      nothing is known about the earlier process, and its lease is waited for.
//!    - Leases of an earlier owner that were all granted **under the present fence or
//!      later**. To use them, the node must have applied the entry that ended its
//!      ownership. Without this rule, a shard could wait forever for a node that is well.
//!
//!    The new owner is the later incarnation of the same node, if there is one, and
//!    otherwise the node with the fewest shards.
//!
//! Between the decision that all leases have ended and its being applied, none of these
//! nodes may get a new lease: [`Plan::withhold`].
//!
//! Such a decision is made in the Raft term in which it was planned, or never. A later leader must
//! know everything that can still be decided before it grants a lease.

mod absence;
mod ballot;
pub mod exchange;
mod loads;
mod outage;
mod protection;
pub mod requests;
mod targets;
mod voting;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use proto::id::NodeRef;
use proto::shard::ShardId;

pub use absence::Absences;
pub(super) use ballot::majority;
pub use exchange::Exchanges;
pub use outage::{AwaitedNodes, NodeObservations, Outages, WaitLimits};
pub use protection::{FirstBalance, UnprotectedShards, protection};
pub use targets::{MOVES_MAX, SPREAD, Target, Targets, moves, remaining, targets, unsettled};
pub use voting::{MissingVoters, RaftNodes, UnregisteredNodes};

use super::detection::Unavailable;
use super::{Assignment, AssignmentKind, Cluster, Member, RaftId, Row};

/// What the leader sees of the nodes.
pub struct LeaderView<'a> {
    /// Nodes that do not serve. Replaced incarnations may be missing from it.
    pub out: Unavailable,
    /// Nodes that may return with copies of shards.
    pub awaited: AwaitedNodes,
    /// Whether no lease of this incarnation can be valid any more, except leases whose
    /// holder must have applied the log up to this index to use them.
    pub lapsed: &'a dyn Fn(&NodeRef, u64) -> bool,
}

impl LeaderView<'static> {
    /// For simulations without beats and leases: all nodes are alive, and none serves by a
    /// lease.
    pub fn nothing() -> Self {
        Self {
            out: Unavailable::default(),
            awaited: AwaitedNodes::default(),
            lapsed: &|_, _| true,
        }
    }
}

impl fmt::Debug for LeaderView<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderView")
            .field("out", &self.out)
            .finish_non_exhaustive()
    }
}

/// The next decisions of the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Standbys that become owners, in one entry. It comes before the other.
    pub promotions: Vec<Assignment>,
    /// Shards that begin without state, in one entry.
    pub afresh: Vec<Assignment>,
    /// Incarnations that must get no lease until the entry of `afresh` is applied, or can
    /// no longer be applied.
    pub withhold: BTreeSet<NodeRef>,
}

impl Plan {
    /// Whether there is nothing to decide.
    pub fn is_empty(&self) -> bool {
        self.promotions.is_empty() && self.afresh.is_empty()
    }

    /// Whether each shard gets at most one owner, which is a member that can own shards.
    fn is_valid_for(&self, cluster: &Cluster) -> bool {
        let mut shards = BTreeSet::new();
        let mut assignments = self.promotions.iter().chain(&self.afresh);
        assignments.all(|assignment| {
            shards.insert(assignment.shard) && cluster.may_hold(&assignment.owner)
        })
    }

    /// The entries to propose, in this order. None is empty.
    pub fn entries(self) -> impl Iterator<Item = Vec<Assignment>> {
        let entries = [self.promotions, self.afresh];
        entries.into_iter().filter(|entry| !entry.is_empty())
    }
}

/// The next decisions of the leader. Only shards whose owner is out get a new one.
///
/// Shards without an owner are spread evenly once the expected number of nodes has
/// registered. The [module](self) describes the rules for the others.
pub fn plan(cluster: &Cluster, seen: &LeaderView<'_>) -> Plan {
    let Some(founding) = cluster.founding() else {
        return Plan::default();
    };
    // The usual case, in which the loads need not be counted.
    if shards(cluster).all(|(_, row)| row.is_some_and(|row| !is_out(cluster, seen, &row.owner))) {
        return Plan::default();
    }
    let complete = cluster.members().len() >= usize::from(founding.expect);
    let mut load = Load::new(cluster, seen);
    let mut plan = Plan::default();
    for (shard, row) in shards(cluster) {
        match row {
            Some(row) if is_out(cluster, seen, &row.owner) => {
                replace(cluster, seen, shard, row, &mut load, &mut plan);
            }
            None if complete => {
                let assignment = load.least().map(|owner| Assignment {
                    shard,
                    owner,
                    under: None,
                    version: None,
                    how: AssignmentKind::Fresh,
                });
                plan.afresh.extend(assignment);
            }
            _ => {}
        }
    }
    debug_assert!(plan.is_valid_for(cluster), "an invalid plan: {plan:?}");
    plan
}

/// The promotions that take shards from these living owners, as far as other nodes can serve them.
pub fn relief(cluster: &Cluster, owners: &BTreeSet<NodeRef>, out: &Unavailable) -> Vec<Assignment> {
    let is_able =
        |node: &&NodeRef| cluster.may_hold(node) && !cluster.gives_away(node) && !out.has(node);
    let promotion = |(shard, row): (ShardId, Option<&Row>)| {
        let row = row.filter(|row| owners.contains(&row.owner))?;
        Some(Assignment {
            shard,
            owner: row.in_sync().find(is_able)?.clone(),
            under: Some(row.fence),
            version: Some(row.version),
            how: AssignmentKind::Promote { keep: None },
        })
    };
    shards(cluster).filter_map(promotion).collect()
}

/// Finds a new owner for a shard whose owner is out.
fn replace(
    cluster: &Cluster,
    seen: &LeaderView<'_>,
    shard: ShardId,
    row: &Row,
    load: &mut Load,
    plan: &mut Plan,
) {
    let assignment = |owner, how| Assignment {
        shard,
        owner,
        under: Some(row.fence),
        version: Some(row.version),
        how,
    };
    // A node that is alive, or has saved a checkpoint, has all channels.
    let has_all = |node| seen.out.unreachable.contains(node) || seen.awaited.stopped.contains(node);
    let waits = row.copies().any(has_all);
    let is_there = |standby: &&NodeRef| load.is_available(standby);
    let restored = || row.promotable().find(is_there).filter(|_| !waits);
    let stops_too = |standby: &NodeRef| {
        let drains = cluster
            .members()
            .get(&standby.id)
            .is_some_and(|member| member.drains);
        drains && seen.awaited.just_stopped.contains(&row.owner)
    };
    let mut staying = row.in_sync().filter(|standby| !stops_too(standby));
    if let Some(standby) = staying.find(is_there).or_else(restored) {
        load.add(standby);
        let promote = AssignmentKind::Promote { keep: None };
        plan.promotions.push(assignment(standby.clone(), promote));
        return;
    }
    if waits || row.copies().any(|node| seen.awaited.crashed.contains(node)) {
        return;
    }
    let is_over = |node, told| cluster.has_ended(node) || (seen.lapsed)(node, told);
    let mut earlier = row.earlier.iter();
    if !is_over(&row.owner, u64::MAX) || !earlier.all(|node| is_over(node, row.fence.0)) {
        return;
    }
    let again = cluster.members().get(&row.owner.id).and_then(owner);
    let again = again.filter(|again| load.is_available(again));
    again.iter().for_each(|again| load.add(again));
    if let Some(owner) = again.or_else(|| load.least()) {
        plan.withhold.insert(row.owner.clone());
        plan.withhold.extend(row.earlier.iter().cloned());
        plan.afresh.push(assignment(owner, AssignmentKind::Fresh));
    }
}

/// Whether the shards of an owner need a new one. If the owner's name was removed, they
/// wait until the leader considers it dead, or until a node with that name registers.
fn is_out(cluster: &Cluster, seen: &LeaderView<'_>, owner: &NodeRef) -> bool {
    let now = cluster.members().get(&owner.id);
    let voided = now.is_some_and(|now| now.incarnation != owner.incarnation);
    voided || seen.out.has(owner)
}

/// Number of shards of each node that can own any and is considered alive.
struct Load(BTreeMap<NodeRef, usize>);

impl Load {
    fn new(cluster: &Cluster, seen: &LeaderView<'_>) -> Self {
        let owners = cluster.members().values().filter_map(owner);
        let living = owners.filter(|owner| !seen.out.has(owner));
        let mut load = Self(living.map(|owner| (owner, 0)).collect());
        for row in cluster.rows().iter().flatten() {
            load.add(&row.owner);
        }
        load
    }

    fn add(&mut self, owner: &NodeRef) {
        if let Some(shards) = self.0.get_mut(owner) {
            *shards += 1;
        }
    }

    fn is_available(&self, node: &NodeRef) -> bool {
        self.0.contains_key(node)
    }

    /// The node with the fewest shards, which then has one more. A node that drains is
    /// better than none, because the shard can still be moved.
    fn least(&mut self) -> Option<NodeRef> {
        let (owner, shards) = self.0.iter_mut().min_by_key(|(_, shards)| **shards)?;
        *shards += 1;
        Some(owner.clone())
    }
}

/// All shards with their rows.
fn shards(cluster: &Cluster) -> impl Iterator<Item = (ShardId, Option<&Row>)> {
    let rows = cluster.rows().iter().enumerate();
    rows.map(|(number, row)| (ShardId(number as u16), row.as_ref()))
}

/// The nodes that can get shards: they do not give their own away, and gossip has not given
/// them up.
fn eligible(cluster: &Cluster, given_up: &BTreeSet<RaftId>) -> impl Iterator<Item = NodeRef> {
    let members = cluster.members().values();
    let keep = members
        .filter(|member| !member.gives_away() && !given_up.contains(&member.registration.raft_id));
    keep.filter_map(owner)
}

/// A member as a possible owner. A witness cannot own shards.
fn owner(member: &Member) -> Option<NodeRef> {
    (!member.registration.witness).then(|| member.node())
}

#[cfg(test)]
pub(super) mod tests;
