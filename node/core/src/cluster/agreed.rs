//! The agreed state, in the form that owners and standbys need.

use std::sync::Arc;

use proto::format::Format;
use proto::id::NodeRef;
use proto::shard::{Fence, ShardId, ShardMap};

use super::Cluster;
use super::gone::Gone;

/// The map and the replicas of each shard.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agreed {
    /// The owners of all shards.
    pub map: Arc<ShardMap>,
    /// By shard number; empty if nothing is replicated.
    pub shards: Vec<Replicas>,
    /// Gateways that were declared dead.
    pub gone: Arc<Gone>,
    /// The format in which the node writes.
    pub format: Format,
    /// See [`Cluster::has_revocations`]. `None`: there is no cluster, or its format does not record it.
    pub has_revocations: Option<bool>,
}

/// The standbys of a shard, for its owner.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Standbys {
    /// Rises with every change of the row.
    pub version: u64,
    /// The standbys that may become the owner.
    pub in_sync: Vec<NodeRef>,
    /// Whether the row still lists earlier owners. The first proposal of the current owner
    /// clears them.
    pub has_earlier: bool,
}

/// The replicas of a shard.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replicas {
    /// For the owner.
    pub row: Standbys,
    /// Whether the owner was a standby with the complete state.
    pub promoted: bool,
    /// Nodes that may still consider themselves the owner.
    pub earlier: Vec<NodeRef>,
}

impl Agreed {
    /// For a node that runs alone and has no standbys.
    pub fn alone(map: Arc<ShardMap>) -> Self {
        Self {
            map,
            shards: Vec::new(),
            gone: Arc::default(),
            format: Format::One,
            has_revocations: None,
        }
    }

    /// The agreed state of a cluster with this map.
    pub fn of(cluster: &Cluster, map: Arc<ShardMap>) -> Self {
        let shard = |row: &Option<super::Row>| {
            let Some(row) = row else {
                return Replicas::default();
            };
            Replicas {
                row: Standbys {
                    version: row.version,
                    in_sync: row.promotable().cloned().collect(),
                    has_earlier: !row.earlier.is_empty(),
                },
                promoted: row.promoted,
                earlier: row.earlier.clone(),
            }
        };
        Self {
            map,
            shards: cluster.rows().iter().map(shard).collect(),
            gone: Arc::clone(cluster.gone()),
            format: cluster.format(),
            has_revocations: (cluster.format() >= Format::Four).then_some(cluster.has_revocations),
        }
    }

    /// Whether a revocation has yet to propose [`super::Command::KeepLogs`].
    pub fn are_logs_ignored(&self) -> bool {
        self.has_revocations == Some(false)
    }

    /// The fence of a shard, if this node is its owner.
    pub fn fence_of(&self, shard: ShardId, node: &NodeRef) -> Option<Fence> {
        let (owner, fence) = self.map.owner(shard)?;
        (owner == node).then_some(fence)
    }

    /// Whether a node is an `InSync` standby of a shard.
    pub fn stands_by(&self, shard: ShardId, node: &NodeRef) -> bool {
        let replicas = self.replicas(shard);
        replicas.is_some_and(|replicas| replicas.row.in_sync.contains(node))
    }

    /// The number of shards without a standby.
    pub fn one_copy(&self) -> usize {
        let replicated = self
            .shards
            .iter()
            .filter(|shard| !shard.row.in_sync.is_empty());
        self.map.rows.len().saturating_sub(replicated.count())
    }

    /// The replicas of a shard.
    pub fn replicas(&self, shard: ShardId) -> Option<&Replicas> {
        self.shards.get(usize::from(shard.0))
    }
}
