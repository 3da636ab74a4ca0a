//! What a gateway reports about its deliveries to the owners of the shards.

use serde::{Deserialize, Serialize};

use crate::id::{ClusterUuid, GatewayRef};
use crate::message::ShardCounts;
use crate::shard::{Fence, ShardId};

/// Delivery figures of a gateway for some of the shards; the next messages have the others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatewayDeliveries {
    /// The gateway.
    pub from: GatewayRef,
    /// Its cluster.
    pub cluster: ClusterUuid,
    /// One element per shard.
    pub counts: Vec<ShardCounts>,
    /// For the same shards, in the same order.
    pub details: Vec<DeliveryDetails>,
}

/// More figures of a gateway about the deliveries of one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveryDetails {
    /// The shard.
    pub shard: ShardId,
    /// The fence of the publications.
    pub fence: Fence,
    /// [`spreads`](crate::message::Fanout::spreads) since the first publication under this fence.
    pub spreads: u64,
    /// Sum over `spreads` of the microseconds from accepting a publication until a worker
    /// has written it to the last of its clients.
    pub latency_us: u64,
    /// The channel of the shard with most of the deliveries. `None`: it is not certain, or
    /// not all workers have counted its subscribers.
    pub audience: Option<Audience>,
}

/// The subscribers of a channel at one gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audience {
    /// The [`fingerprint`](crate::channel::ChannelKey::fingerprint) of the channel.
    pub channel: u64,
    /// Their number, at least one.
    pub subscribers: u32,
}
