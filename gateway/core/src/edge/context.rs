//! What the parts of the edge share while they handle one input.

use proto::channel::ChannelKey;
use proto::format::Format;
use proto::id::{ConnectionId, GatewayRef};
use proto::message::Request;
use proto::shard::ShardId;
use proto::time::{Timers, Timestamp};

use super::effect::Effect;
use super::owners::Owners;

/// A channel and its shard, ordered by shard.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ChannelAddress {
    pub(super) shard: ShardId,
    pub(super) key: ChannelKey,
}

/// The timers of all parts. They share one queue, so that they expire in the order of their times.
#[derive(Debug)]
pub(super) enum Timer {
    /// Repeat the join with this version.
    Join(u64),
    /// Leave a channel that is still without subscribers.
    Linger(ChannelAddress),
    /// A member has not reconnected.
    Exit(ChannelKey, ConnectionId),
    /// The owner is asked for a place in a full list.
    Room(ChannelKey),
    /// Repeat the query with this id.
    Query(u64),
    /// The pause before a query for a member list is over.
    Roster(ChannelAddress),
}

/// The versions of joins, leaves and requests about shared links. At a node the higher one wins.
#[derive(Debug, Default)]
pub(super) struct Versions(pub(super) u64);

impl Versions {
    pub(super) fn take(&mut self) -> u64 {
        self.0 += 1;
        self.0
    }

    /// The version that is taken next.
    pub(super) fn peek(&self) -> u64 {
        self.0 + 1
    }
}

/// The time, the routes, and the outputs of one input.
pub(super) struct Context<'a> {
    pub(super) now: Timestamp,
    pub(super) me: &'a GatewayRef,
    pub(super) format: Format,
    pub(super) owners: &'a Owners,
    pub(super) versions: &'a mut Versions,
    pub(super) timers: &'a mut Timers<Timer>,
    pub(super) effects: &'a mut Vec<Effect>,
}

impl Context<'_> {
    /// The `bytes_max` of a request with this [allowance](super::allowances). Before format 4, owners
    /// send all content at once.
    pub(super) fn bytes_max(&self, allowance: u32) -> Option<u32> {
        (self.format >= Format::Four).then_some(allowance)
    }

    /// Sends a request to the owner of a shard.
    pub(super) fn send(&mut self, shard: ShardId, request: Request) {
        self.effects.push(self.owners[shard].request(request));
    }
}
