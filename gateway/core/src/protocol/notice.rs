//! What the worker tells a session. A session ignores what its protocol cannot express.

use std::sync::Arc;

use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::position::Position;
use proto::presence::{MemberKind, Users};

use super::{Opaque, RequestId};
use crate::broadcast::Broadcast;
use crate::watchlist::News;

/// The result of an action, or news for one client.
#[derive(Debug)]
pub enum Notice<'a> {
    /// A subscription is active: the client receives all later publications.
    Subscribed(Acknowledgement<'a>),
    /// The client is a member of a channel, and receives all later publications.
    Joined {
        /// The subscription.
        acknowledgement: Acknowledgement<'a>,
        /// All members, or some of them. Includes the client.
        users: Arc<Users>,
        /// The number of members, if these are only some of them.
        count: Option<u32>,
    },
    /// The client is a member of this channel, without a subscription.
    Entered(&'a ChannelName, MemberKind),
    /// The client could not become a member of a channel, or could not rewind it.
    NotJoined {
        /// The channel.
        channel: &'a ChannelName,
        /// The reason.
        code: ErrorCode,
        /// The request of the subscription.
        request: Option<RequestId>,
    },
    /// Follows the acknowledgement in a cache channel.
    Cached {
        /// The channel.
        channel: &'a ChannelName,
        /// The retained publication, if there is one. It is older than the acknowledged position.
        broadcast: Option<&'a Broadcast>,
    },
    /// Replaces [`Cached`](Self::Cached) while the gateway catches up: the retained publication is newer
    /// than the acknowledged position, and comes in its turn.
    CachedLater(&'a ChannelName),
    /// The number of subscribers at all gateways, for a client that has missed its broadcast.
    Count {
        /// The channel.
        channel: &'a ChannelName,
        /// The number.
        count: u32,
    },
    /// A channel has advanced by a publication that only this client does not receive, such as
    /// its own. Only for clients that can resume.
    Advanced {
        /// The channel.
        channel: &'a ChannelName,
        /// The new position.
        position: Position,
    },
    /// The first states of all users that the client watches.
    Watched(News),
    /// A message of the client was not published, or the outcome is unknown.
    NotPublished {
        /// The name of its event.
        event: &'a Arc<str>,
        /// The reason.
        code: ErrorCode,
        /// The request of the publish.
        request: Option<RequestId>,
    },
    /// The commands of the client are ignored until it slows down. Contains a message for it.
    RateLimited(String),
    /// The shell has answered a lookup.
    Answer {
        /// What the session asked.
        question: &'a Opaque,
        /// What the shell found.
        answer: &'a Opaque,
        /// The request of the lookup.
        request: Option<RequestId>,
    },
    /// A shell tells this to the sessions of all protocols.
    Announcement(&'a Opaque),
    /// The connection is about to be closed, so that the client resumes at another gateway.
    Moving(Progress),
}

/// The beginning of a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Acknowledgement<'a> {
    /// The channel.
    pub channel: &'a ChannelName,
    /// For a client that can resume: the position after which publications follow.
    pub position: Option<Position>,
    /// For a client that resumes: whether the missed publications follow.
    pub recovered: Option<bool>,
    /// For a client that rewinds: whether some of the publications that it has asked for may be gone.
    pub is_truncated: bool,
    /// The request of the subscription.
    pub request: Option<RequestId>,
}

/// What has happened in the subscriptions without a filter. The session has not seen it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// Nothing.
    Idle,
    /// Only steps that the client does not receive. The last one led to this position.
    Skipped(Position),
    /// The client has received a publication or a gap.
    Delivered,
}

impl Progress {
    pub(crate) fn skip_to(&mut self, position: Position) {
        if *self != Self::Delivered {
            *self = Self::Skipped(position);
        }
    }
}
