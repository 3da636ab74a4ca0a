//! Balances the work of nodes. A shard that is busier than others cannot be divided, because
//! each channel has one order, but its node can be relieved of other shards.
//!
//! The leader **exchanges** a shard of the busiest node for one of the least busy node. The
//! number of shards per node stays the same, so the balancing by number never reverses an
//! exchange. Under constant load exchanges end, because each one lowers the higher load of
//! two nodes by a minimum amount. Under changing load they are limited: at most
//! `EXCHANGES_MAX` in `EXCHANGES_IN`, and a shard that has moved stays for `REST`.
//!
//! Nothing is exchanged while a shard moves or lacks its standby, or while a node does not
//! report its work.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::id::NodeRef;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::loads::Loads;
pub use super::loads::Work;
use super::{Targets, owner, shards, unsettled};
use crate::cluster::Cluster;
use crate::cluster::destinations::{Placement, PlacementKind};
use crate::cluster::detection::Unavailable;
use crate::cluster::periods::Periods;

/// Most exchanges within [`EXCHANGES_IN`].
const EXCHANGES_MAX: usize = 4;
const EXCHANGES_IN: Duration = Duration::from_secs(600);
/// How long a shard stays after it has moved to a destination.
const REST: Duration = Duration::from_secs(3_600);
/// After this time, a move that is not complete is given up.
const MOVE: Duration = Duration::from_secs(600);
/// A node is too busy if its load is at least this many percent of the mean.
const BUSY_PERCENT: u64 = 125;
/// A node is too busy only if it is above the mean by this much, a tenth of a core. In
/// units per second.
const BUSY_UNITS: u64 = 100_000;
/// An exchange has to lower the higher of the two loads by this many percent of the mean.
const GAIN_PERCENT: u64 = 5;
/// A shard can move only if a third node can be its standby.
pub const NODES_MIN: usize = 3;

/// The work of each node that can own shards, in units per second.
type NodeLoads = BTreeMap<NodeRef, u64>;

/// Decides which shards are exchanged. Every node has one, so that a new leader knows which
/// shards have moved lately; only the leader receives reports.
#[derive(Debug, Default)]
pub struct Exchanges {
    loads: Loads,
    /// The shards that are moving to a destination.
    moving: BTreeMap<ShardId, NodeRef>,
    /// When each shard last began to move to a destination.
    begun: BTreeMap<ShardId, Timestamp>,
}

/// What the leader should decide, and what it sees.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Balance {
    /// The load of the busiest node divided by the mean. `None`: it is not known.
    pub ratio: Option<f64>,
    /// The two placements of an exchange, or none.
    pub exchange: Vec<Placement>,
}

impl Exchanges {
    /// Without any report so far.
    pub fn new(periods: Periods) -> Self {
        Self {
            loads: Loads::new(periods),
            ..Self::default()
        }
    }

    /// Takes the agreed state.
    pub fn observe(&mut self, now: Timestamp, cluster: &Cluster) {
        let mut moving = BTreeMap::new();
        for (shard, to) in cluster.destinations().moves() {
            if self.moving.get(&shard) != Some(to) {
                self.begun.insert(shard, now);
            }
            moving.insert(shard, to.clone());
        }
        self.moving = moving;
        self.begun.retain(|_, at| now.since(*at) < REST);
    }

    /// Takes the report of a node. For the leader in this term.
    pub fn report(&mut self, now: Timestamp, term: u64, node: NodeRef, work: Work) {
        self.loads.lead(now, term);
        self.loads.report(now, node, work);
    }

    /// Whether all members that own shards report their work. The others would seem idle.
    fn all_report(&self, now: Timestamp, cluster: &Cluster, out: &Unavailable) -> bool {
        let mut nodes = cluster.members().values().filter_map(owner);
        nodes.all(|node| out.has(&node) || self.loads.has_reported(now, &node))
    }

    /// The moves that take too long, or whose node is out.
    pub fn to_cancel(
        &self,
        now: Timestamp,
        cluster: &Cluster,
        out: &Unavailable,
    ) -> Vec<Placement> {
        let moves = cluster.destinations().moves();
        let is_late = |shard: &ShardId| {
            let begun = self.begun.get(shard);
            begun.is_some_and(|at| now.since(*at) >= MOVE)
        };
        let ending = moves.filter(|(shard, to)| out.has(to) || is_late(shard));
        ending
            .map(|(shard, to)| Placement {
                shard,
                node: to.clone(),
                kind: PlacementKind::Cancel,
            })
            .collect()
    }

    /// The next exchange, if one is necessary and allowed.
    pub fn next(
        &mut self,
        now: Timestamp,
        term: u64,
        cluster: &Cluster,
        targets: &Targets,
        out: &Unavailable,
    ) -> Balance {
        self.loads.lead(now, term);
        let Some(work) = self.loads.means(now) else {
            return Balance::default();
        };
        if !self.all_report(now, cluster, out) {
            return Balance::default();
        }
        let Some(loads) = node_loads(cluster, out, &work) else {
            return Balance::default();
        };
        let sum: u64 = loads.values().sum();
        let highest = loads.values().max().copied().unwrap_or_default();
        let mean = sum as f64 / loads.len() as f64;
        let ratio = (sum > 0).then(|| highest as f64 / mean);
        let lately = self.begun.values();
        let lately = lately.filter(|at| now.since(**at) < EXCHANGES_IN);
        let may_exchange = lately.count() + 2 <= 2 * EXCHANGES_MAX && is_calm(cluster, targets);
        let rests = |shard| self.begun.contains_key(&shard);
        let exchange = may_exchange.then(|| choose(cluster, &loads, &work, rests));
        let exchange = exchange.flatten().map_or_else(Vec::new, Vec::from);
        Balance { ratio, exchange }
    }
}

/// Whether every shard has its owner and its standby, and none moves.
fn is_calm(cluster: &Cluster, targets: &Targets) -> bool {
    let has_standby = |(_, row): (_, Option<&crate::cluster::Row>)| {
        row.is_some_and(|row| row.in_sync().next().is_some())
    };
    cluster.destinations().moves().next().is_none()
        && unsettled(cluster, targets) == 0
        && shards(cluster).all(has_standby)
}

/// The work of each node that can own shards. `None`: another node still has shards.
fn node_loads(
    cluster: &Cluster,
    out: &Unavailable,
    work: &BTreeMap<ShardId, u64>,
) -> Option<NodeLoads> {
    let nodes = cluster.members().values().filter_map(owner);
    let able = nodes.filter(|node| cluster.can_take(node) && !out.has(node));
    let mut loads: NodeLoads = able.map(|node| (node, 0)).collect();
    for (shard, row) in shards(cluster) {
        *loads.get_mut(&row?.owner)? += work.get(&shard).copied().unwrap_or_default();
    }
    Some(loads)
}

/// The best exchange between the busiest and the least busy node. `None`: no exchange is
/// good enough.
fn choose(
    cluster: &Cluster,
    loads: &NodeLoads,
    work: &BTreeMap<ShardId, u64>,
    rests: impl Fn(ShardId) -> bool,
) -> Option<[Placement; 2]> {
    if loads.len() < NODES_MIN {
        return None;
    }
    let mean = loads.values().sum::<u64>() / loads.len() as u64;
    let (busy, high) = loads.iter().max_by_key(|(_, load)| **load)?;
    let (idle, low) = loads.iter().min_by_key(|(_, load)| **load)?;
    if high * 100 < mean * BUSY_PERCENT || *high < mean + BUSY_UNITS {
        return None;
    }
    let of = |node: &NodeRef| {
        let own = shards(cluster).filter(|(_, row)| row.is_some_and(|row| row.owner == *node));
        let free = own.filter(|(shard, _)| !rests(*shard) && !cluster.destinations().has(*shard));
        let mut own: Vec<(u64, ShardId)> = free
            .map(|(shard, _)| (work.get(&shard).copied().unwrap_or_default(), shard))
            .collect();
        own.sort_unstable();
        own
    };
    let (gives, takes) = (of(busy), of(idle));
    // The two loads are equal after an exchange with half of their difference.
    let half = (high - low) / 2;
    let pairs = gives.iter().flat_map(|given| {
        // The two shards whose work is next to the ideal.
        let ideal = given.0.saturating_sub(half);
        let above = takes.partition_point(|taken| taken.0 < ideal);
        let nearest = takes.get(above.saturating_sub(1)..).unwrap_or_default();
        nearest.iter().take(2).map(move |taken| (given, taken))
    });
    let higher = |given: u64, taken: u64| (high - given + taken).max(low + given - taken);
    let better = pairs.filter(|(given, taken)| given.0 > taken.0);
    let best = better.min_by_key(|(given, taken)| higher(given.0, taken.0));
    let (given, taken) = best?;
    let gain = high.saturating_sub(higher(given.0, taken.0));
    let place = |shard: ShardId, node: &NodeRef| Placement {
        shard,
        node: node.clone(),
        kind: PlacementKind::Move,
    };
    (gain * 100 >= mean * GAIN_PERCENT).then(|| [place(given.1, idle), place(taken.1, busy)])
}

#[cfg(test)]
mod tests;
