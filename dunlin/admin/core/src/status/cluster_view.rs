//! Everything that a process knows about its cluster at one moment.

use proto::condition::Condition;
use proto::format::Format;
use proto::id::NodeId;
use proto::inspection::{EventKind, GatewayInfo, NodeInfo, StandbyInfo};
use proto::node_state::{Liveness, RaftRole, Withdrawal};
use proto::shard::{MapUpdate, ShardId};
use proto::time::UnixTime;

use crate::stats::cache::StatsCache;
use crate::stats::hot::Deliveries;
use crate::wire::entry::{Entry, EventDetails};

/// The answers of one node about the cluster.
#[derive(Debug, Clone)]
pub struct Members {
    pub nodes: Vec<NodeInfo>,
    pub gateways: Vec<GatewayInfo>,
    pub map: MapUpdate,
    /// Empty if the only node runs without a cluster.
    pub standbys: Vec<StandbyInfo>,
    pub pins: Vec<(ShardId, NodeId)>,
    /// The format of the cluster.
    pub format: Format,
}

/// Everything that one process knows about the cluster at one time.
#[derive(Debug, Clone, Copy)]
pub struct ClusterView<'a> {
    pub now: UnixTime,
    /// The name of this process.
    pub by: &'a str,
    /// Whether this process is connected to the bus.
    pub has_bus: bool,
    /// `Err`: why no node has answered.
    pub members: Result<&'a Members, &'a str>,
    /// The oldest first.
    pub journal: &'a [Entry],
    pub stats_cache: &'a StatsCache,
    /// The conditions of this process.
    pub conditions: &'a [Condition],
}

impl ClusterView<'_> {
    /// Whether a node is alive. A failover shows a death some seconds before gossip does.
    pub(crate) fn responds(&self, node: &NodeInfo) -> bool {
        let is_its_failure = |entry: &Entry| match &entry.what {
            EventDetails::Cluster {
                kind: EventKind::FailedOver,
                from: Some(from),
                ..
            } => from.id == node.name && Some(from.incarnation) == node.incarnation,
            _ => false,
        };
        let has_failed = node.shards == 0
            && node.name.as_str() != self.by
            && self.stats_cache.node(&node.name).is_none()
            && self.journal.iter().any(is_its_failure);
        node.gossip != Liveness::Down && !has_failed
    }

    /// Whether a node can own shards, or be their standby.
    pub(crate) fn can_own(&self, node: &NodeInfo) -> bool {
        self.responds(node)
            && !node.witness
            && !drains(node)
            && !is_off_bus(node)
            && !is_stalled(node)
    }

    /// The nodes that do not respond.
    pub(crate) fn silent<'m>(&self, members: &'m Members) -> Vec<&'m str> {
        members.names(|node| !self.responds(node))
    }

    pub(crate) fn deliveries(&self) -> Deliveries {
        let gateways = self.members.map_or(&[][..], |members| &members.gateways);
        Deliveries::of(self.stats_cache, gateways, self.journal)
    }

    /// Whether all living processes have current stats.
    pub fn has_all_stats(&self) -> bool {
        let Ok(members) = self.members else {
            return true;
        };
        let (mut nodes, mut gateways) = (members.nodes.iter(), members.gateways.iter());
        nodes.all(|node| !self.responds(node) || self.stats_cache.node(&node.name).is_some())
            && gateways.all(|gateway| self.stats_cache.gateway(&gateway.name).is_some())
    }
}

impl Members {
    /// The node that owns a shard.
    pub fn owner(&self, shard: ShardId) -> Option<&NodeId> {
        let rows = &self.map.rows;
        let place = rows.binary_search_by_key(&shard, |(its, _)| *its).ok()?;
        Some(&self.map.owner(&rows[place].1)?.id)
    }

    pub(crate) fn names(&self, filter: impl Fn(&NodeInfo) -> bool) -> Vec<&str> {
        let nodes = self.nodes.iter().filter(|node| filter(node));
        nodes.map(|node| node.name.as_str()).collect()
    }

    /// The number of shards without a standby.
    pub(crate) fn one_copy(&self) -> usize {
        self.standbys
            .iter()
            .filter(|shard| shard.in_sync.is_empty())
            .count()
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.nodes.iter().any(leads)
    }
}

/// Whether a node is the leader.
pub fn leads(node: &NodeInfo) -> bool {
    node.role.raft == RaftRole::Leader
}

pub(crate) fn votes(node: &NodeInfo) -> bool {
    node.role.votes()
}

pub(crate) fn drains(node: &NodeInfo) -> bool {
    node.role.has(&Withdrawal::Drains)
}

pub(crate) fn is_stalled(node: &NodeInfo) -> bool {
    node.role.has(&Withdrawal::DiskStalled)
}

pub(crate) fn is_off_bus(node: &NodeInfo) -> bool {
    node.role.has(&Withdrawal::OffBus)
}
