//! The inputs of the edge.

use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::ConnectionId;
use proto::inspection::Question;
use proto::message::{Message, QueryKind};
use proto::position::Position;
use proto::presence::{Member, Places, Promotion};
use proto::shard::{Fence, ShardId};

use crate::deliveries::Deliveries;
use crate::step::{FollowId, Place};
use crate::uplink::{OwnerRequest, Ticket};
use crate::workers::WorkerId;

/// What the edge receives.
#[derive(Debug)]
pub enum Input {
    /// A publish of a backend or a client.
    Publish {
        /// Identifies the answer.
        ticket: Ticket,
        /// What to publish.
        order: OwnerRequest,
    },
    /// A worker has its first subscriber of a channel.
    Follow {
        /// The worker.
        worker: WorkerId,
        /// Identifies this follow.
        follow: FollowId,
        /// The channel.
        key: ChannelKey,
        /// The lowest cursor, if subscribers resume.
        cursor: Option<Position>,
    },
    /// Clients resume a channel that their worker follows.
    Resume {
        /// The worker.
        worker: WorkerId,
        /// The channel.
        key: ChannelKey,
        /// The lowest of their cursors.
        cursor: Position,
    },
    /// A channel that is fed on demand has one more subscriber at a worker that follows it.
    Renew {
        /// The channel.
        key: ChannelKey,
    },
    /// A client with a token or a signature waits for a channel for which the owner has no memory.
    Sign {
        /// The channel.
        key: ChannelKey,
    },
    /// A worker has lost its last subscriber of a channel.
    Unfollow {
        /// The worker.
        worker: WorkerId,
        /// The channel.
        key: ChannelKey,
    },
    /// A client wants to become a member of a channel that its worker follows.
    Enter {
        /// Its place.
        place: Place,
        /// The channel.
        key: ChannelKey,
        /// The connection and its user.
        member: Member,
        /// The list of the channel.
        places: Places,
        /// The position from which it resumes.
        cursor: Option<Position>,
    },
    /// A client wants to become a member of a channel, and needs no list of its users.
    Register {
        /// Its place.
        place: Place,
        /// The channel.
        key: ChannelKey,
        /// The connection and its user.
        member: Member,
        /// The list of the channel.
        places: Places,
        /// What it does if it is counted at first.
        promotion: Promotion,
    },
    /// The list of a channel has another length now.
    Places {
        /// The channel.
        key: ChannelKey,
        /// Its list.
        places: Places,
    },
    /// A client wants to become a member of a channel whose members are only counted.
    Attend {
        /// Its place.
        place: Place,
        /// The channel.
        key: ChannelKey,
        /// The connection and its user.
        member: Member,
        /// The position from which it resumes.
        cursor: Option<Position>,
    },
    /// A client wants to know the members of a channel without being one.
    Watch {
        /// Its place.
        place: Place,
        /// The channel.
        key: ChannelKey,
        /// Its connection.
        connection: ConnectionId,
    },
    /// A client is no longer a member of a channel.
    Exit {
        /// The channel.
        key: ChannelKey,
        /// Its connection.
        connection: ConnectionId,
        /// It has lost its connection, and may reconnect within this time.
        grace: Option<Duration>,
    },
    /// The numbers of subscribers that a worker has in some channels.
    Counts {
        /// The worker.
        worker: WorkerId,
        /// The numbers, by channel.
        counts: Vec<(ChannelKey, WorkerCount)>,
    },
    /// Deliveries of a worker: by shard, and by the fence under which the publications
    /// arrived.
    Delivered {
        /// The worker.
        worker: WorkerId,
        /// The deliveries of publications under these fences.
        shards: Vec<(ShardId, Fence, Deliveries)>,
    },
    /// A backend queries the owner of a shard.
    Query {
        /// Identifies the answer.
        ticket: Ticket,
        /// The shard; `None`: that of the channel in the query.
        shard: Option<ShardId>,
        /// The query.
        what: QueryKind,
    },
    /// An operator asks for internal state.
    Ask {
        /// Identifies the answer.
        ticket: Ticket,
        /// The question.
        question: Question,
    },
    /// A worker has closed the connections that a snapshot of the revocations bars.
    RevocationsApplied {
        /// The worker.
        worker: WorkerId,
        /// The number of the snapshot.
        number: u64,
    },
    /// Begin or end to send probes. A new edge sends none.
    Probe(bool),
    /// A message from the bus.
    Message(Message),
    /// Time has passed. Sent about every 20 ms.
    Tick,
    /// Do the next slice of the work that [is left](super::Edge::has_more).
    Continue,
}

/// The subscribers of a channel at one worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WorkerCount {
    /// Their number.
    pub count: u32,
    /// Whether they get the number at all gateways.
    pub needs_sum: bool,
}

impl Input {
    /// The channel in which a client continues from a cursor.
    pub(super) fn resumed(&self) -> Option<&ChannelKey> {
        match self {
            Self::Resume { key, .. } => Some(key),
            Self::Follow { key, cursor, .. }
            | Self::Enter { key, cursor, .. }
            | Self::Attend { key, cursor, .. } => cursor.and(Some(key)),
            _ => None,
        }
    }
}
