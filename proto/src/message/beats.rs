//! What nodes and gateways send regularly.

use serde::{Deserialize, Serialize};

use crate::channel::ChannelKey;
use crate::format::Format;
use crate::id::{ClusterUuid, GatewayRef, NodeRef};
use crate::shard::{Fence, ShardId};

/// Shows that a node is alive, and finds differences between processes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeBeat {
    /// The node.
    pub from: NodeRef,
    /// Its cluster.
    pub cluster: ClusterUuid,
    /// The version of its map.
    pub map_version: u64,
    /// The [digest](crate::namespace::Digests::of) of its namespaces in the format of its cluster.
    pub namespaces: u64,
    /// The format of its cluster. On the wire, this is the version byte of the message.
    #[serde(skip)]
    pub format: Format,
}

/// Shows that a gateway is alive, and finds differences between its interest and the
/// owner's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatewayBeat {
    /// The gateway.
    pub from: GatewayRef,
    /// Its cluster.
    pub cluster: ClusterUuid,
    /// The version of its map.
    pub map_version: u64,
    /// The digest of namespaces that it has received from a node.
    pub namespaces: u64,
    /// Number of connected clients.
    pub connections: u32,
    /// Digests for shards of the receiver. Empty in a beat to all nodes, except in those of 0.2.0.
    pub interest: Vec<ShardInterest>,
}

/// A digest of a gateway's interest in one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardInterest {
    /// The shard.
    pub shard: ShardId,
    /// The channels that the gateway follows there.
    pub digest: InterestDigest,
}

/// [`GatewayDeliveries`](crate::deliveries::GatewayDeliveries) in format 1.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatewayCounts {
    /// The gateway.
    pub from: GatewayRef,
    /// Its cluster.
    pub cluster: ClusterUuid,
    /// Two elements per shard.
    pub counts: Vec<ShardCounts>,
}

/// Delivery figures of a gateway for one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardCounts {
    /// The shard.
    pub shard: ShardId,
    /// The fence of the publications that were counted.
    pub fence: Fence,
    /// Totals since the first publication under this fence, so the next message makes up
    /// for a lost one.
    pub fanout: Fanout,
}

/// How publications were delivered to the connections of a gateway.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fanout {
    /// Sum over publications of the connections that they were written to or queued for.
    pub deliveries: u64,
    /// Sum over publications of the workers that had connections for them.
    pub spreads: u64,
    /// Sum over `spreads` of the fraction of the worker's connections that received the
    /// publication, in millionths.
    pub share_ppm: u64,
    /// Microseconds that workers spent on delivery.
    pub busy_us: u64,
}

impl Fanout {
    /// The sum of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            deliveries: self.deliveries.saturating_add(other.deliveries),
            spreads: self.spreads.saturating_add(other.spreads),
            share_ppm: self.share_ppm.saturating_add(other.share_ppm),
            busy_us: self.busy_us.saturating_add(other.busy_us),
        }
    }

    /// The difference to an earlier count.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            deliveries: self.deliveries.saturating_sub(earlier.deliveries),
            spreads: self.spreads.saturating_sub(earlier.spreads),
            share_ppm: self.share_ppm.saturating_sub(earlier.share_ppm),
            busy_us: self.busy_us.saturating_sub(earlier.busy_us),
        }
    }
}

/// A digest of a set of channels, updated one channel at a time by gateway and owner.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterestDigest {
    /// Number of channels.
    pub count: u32,
    /// The exclusive or of each [`ChannelKey::fingerprint`].
    pub hash: u64,
}

impl InterestDigest {
    /// Adds a channel.
    pub fn insert(&mut self, key: &ChannelKey) {
        self.count += 1;
        self.hash ^= key.fingerprint();
    }

    /// Removes a channel.
    pub fn remove(&mut self, key: &ChannelKey) {
        self.count = self.count.saturating_sub(1);
        self.hash ^= key.fingerprint();
    }
}
