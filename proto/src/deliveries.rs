//! What a gateway reports about its deliveries: to the owners of the shards, and to operators.

use serde::{Deserialize, Serialize};

use crate::channel::ChannelKey;
use crate::id::{ClusterUuid, GatewayRef};
use crate::message::ShardCounts;
use crate::position::Offset;
use crate::shard::{Fence, ShardId};
use crate::time::UnixTime;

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

/// What one worker has delivered in about a second.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerTally {
    /// The number of the worker.
    pub worker: u8,
    /// Deliveries in all channels, including those that are not listed.
    pub deliveries: u64,
    /// The channels with most deliveries or most subscribers. One can be listed twice.
    pub channels: Vec<(ChannelKey, Tally)>,
}

/// What one worker has delivered of the messages that a channel accepted in one second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tally {
    /// The number of the channel's shard.
    pub shard: u16,
    /// Messages times their recipients.
    pub deliveries: u64,
    /// Those of them that are joins and leaves.
    pub joins: u64,
    /// The number of messages.
    pub publications: u32,
    /// The size of their data.
    pub bytes: u64,
    /// The recipients of the last one.
    pub subscribers: u32,
    /// The earliest message. All workers choose the same one, so its recipients can be added up.
    pub first: Option<Spread>,
    /// The message with most recipients.
    pub largest: Option<Spread>,
}

/// One message, with its recipients at a worker, at a gateway, or at all gateways.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Spread {
    /// When it was accepted.
    pub at: UnixTime,
    /// Its offset.
    pub offset: Offset,
    /// The connections that it was sent to.
    pub recipients: u32,
    /// The time from `at` until its last write.
    pub lasted_us: u32,
}

impl Spread {
    /// Tells the messages of a channel apart, and orders them by time.
    pub fn id(&self) -> (UnixTime, Offset) {
        (self.at, self.offset)
    }

    /// Orders messages by their recipients, and equal ones by time.
    pub fn size(&self) -> (u32, (UnixTime, Offset)) {
        (self.recipients, self.id())
    }

    /// Adds the recipients of the same message at another worker or gateway.
    pub fn add(&mut self, other: &Self) {
        self.recipients = self.recipients.saturating_add(other.recipients);
        self.lasted_us = self.lasted_us.max(other.lasted_us);
    }
}
