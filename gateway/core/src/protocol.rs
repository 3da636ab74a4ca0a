//! Client protocols. Each WebSocket connection has a [`Protocol`], which decodes and encodes
//! its frames and opens its [`Session`]: the rules by which the connection subscribes, publishes
//! and authenticates. All protocols share the [`Command`]s, the [`Frame`]s and the neutral
//! [`Connection`](crate::connection::Connection).
//!
//! A new protocol is a folder here with an implementation of [`ClientProtocol`], and one line in
//! `PROTOCOLS`. Event streams ([`sse`]) have no commands, so they need no session.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::position::{Gap, Position};
use proto::presence::{User, Users};
use proto::publication::Publication;

use crate::watchlist::News;

mod close;
#[cfg(test)]
mod lines;
pub mod mastodon;
pub mod pusher;
pub mod session;
pub mod sse;

pub use close::{Close, CloseCode};
use session::Session;

/// All client protocols. This is the only place that lists them.
const PROTOCOLS: &[&dyn ClientProtocol] = &[
    &pusher::Pusher,
    #[cfg(test)]
    &lines::Lines,
];

/// A protocol over WebSocket text frames.
///
/// This is a trait although only one implementation ships, so that a protocol can be added
/// without changes to the connection, the worker or the HTTP server.
pub trait ClientProtocol: fmt::Debug + Sync {
    /// The route of its WebSockets. `{key}` is the key of the app.
    fn route(&self) -> &'static str;

    /// Checks the query of a new connection.
    ///
    /// # Errors
    /// The reason for which the server closes the connection.
    fn check(&self, query: &str) -> Result<(), Close>;

    /// Opens the session of a new connection.
    fn open(&self) -> Box<dyn Session>;

    /// Decodes a text frame, which can contain anything.
    ///
    /// # Errors
    /// The message for the client.
    fn decode(&self, text: &str) -> Result<Command, Malformed>;

    /// Encodes a frame for one client.
    fn encode(&self, frame: &Frame) -> String;

    /// Encodes a publication once for all clients. Clients that can resume also need its
    /// position.
    fn publication(
        &self,
        channel: &ChannelName,
        publication: &Publication,
        position: Option<Position>,
    ) -> String;

    /// Encodes a change of the users in a presence channel, as any number of frames.
    fn members(&self, channel: &ChannelName, came: &[User], went: &[Arc<str>]) -> Vec<String>;
}

/// The protocol of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Protocol(u8);

impl Protocol {
    /// The number of protocols.
    pub const COUNT: usize = PROTOCOLS.len();

    /// The Pusher protocol.
    pub const PUSHER: Self = Self(0);

    /// All protocols.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..PROTOCOLS.len() as u8).map(Self)
    }

    /// The index of the protocol, below [`Self::COUNT`].
    pub fn index(self) -> usize {
        self.0.into()
    }
}

impl Deref for Protocol {
    type Target = dyn ClientProtocol;

    fn deref(&self) -> &Self::Target {
        PROTOCOLS[self.index()]
    }
}

/// A frame that is not valid in the client's protocol. Contains the message for the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub String);

/// Whether a name contains a line break or another control character. No protocol and no terminal
/// can show these as text.
pub fn has_control(name: &str) -> bool {
    name.chars().any(char::is_control)
}

/// An event that a client publishes, before it is checked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientEvent {
    /// The name of the event.
    pub event: Arc<str>,
    /// The name of the channel, as the client wrote it.
    pub channel: String,
    /// The data.
    pub data: Arc<str>,
}

/// A command of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Subscribe to a channel.
    Subscribe {
        /// The name of the channel, as the client wrote it.
        channel: String,
        /// The signature, if the channel needs one.
        auth: Option<String>,
        /// Further signed data: the user, in a presence channel.
        channel_data: Option<String>,
        /// Whether the client can resume.
        recover: Recover,
    },
    /// Unsubscribe from a channel.
    Unsubscribe {
        /// The name of the channel, as the client wrote it.
        channel: String,
    },
    /// Sign in as a user.
    SignIn {
        /// The signature.
        auth: String,
        /// The signed JSON of the user.
        user_data: String,
    },
    /// Request a pong.
    Ping,
    /// Answer a ping.
    Pong,
    /// Publish an event to the other subscribers of a channel.
    Publish(ClientEvent),
    /// An unknown command.
    Unsupported {
        /// The name of the command.
        event: String,
    },
}

/// Whether a subscriber can resume after a lost connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Recover {
    /// It cannot.
    #[default]
    No,
    /// It can resume later, so it receives the position of each publication.
    OptIn,
    /// It resumes from this position now, and can resume again later.
    From(Position),
}

/// A message to one client. Publications are encoded once for all clients instead, as a
/// [`Broadcast`](crate::broadcast::Broadcast).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// The connection is open.
    Established {
        /// The id of the connection.
        connection: ConnectionId,
        /// Seconds of silence after which the client should ping.
        activity_timeout_secs: u64,
    },
    /// An error.
    Error {
        /// A code of the protocol, if one fits.
        code: Option<u16>,
        /// What the client attempted, and what to do.
        message: String,
    },
    /// A message of the client was ignored because it exceeds a limit.
    Rejected {
        /// Which limit.
        message: String,
    },
    /// An event of the client was not published, or the outcome is unknown.
    NotPublished {
        /// The name of the event.
        event: Arc<str>,
        /// The reason.
        code: ErrorCode,
    },
    /// A ping.
    Ping,
    /// The answer to a ping.
    Pong,
    /// A subscription is active: the client receives all later publications.
    Subscribed {
        /// The channel.
        channel: ChannelName,
        /// For a client that can resume: the position after which publications follow.
        position: Option<Position>,
        /// For a client that resumes: whether the missed publications follow.
        recovered: Option<bool>,
    },
    /// The same in a presence channel: the client is a member now.
    Entered {
        /// The channel.
        channel: ChannelName,
        /// For a client that can resume: the position after which publications follow.
        position: Option<Position>,
        /// For a client that resumes: whether the missed publications follow.
        recovered: Option<bool>,
        /// All members, or some of them. Includes the client.
        users: Arc<Users>,
        /// The number of members, if these are only some of them.
        count: Option<u32>,
    },
    /// The client could not become a member of a presence channel, or could not sign in.
    NotEntered {
        /// The channel.
        channel: ChannelName,
        /// The reason.
        code: ErrorCode,
    },
    /// The client has signed in.
    SignedIn {
        /// The user data from the command, unchanged.
        user_data: Arc<str>,
    },
    /// Users on the client's watchlist have come online or gone offline.
    Watched(News),
    /// The number of subscribers of a channel, at all gateways.
    Count {
        /// The channel.
        channel: ChannelName,
        /// The number.
        count: u32,
    },
    /// A cache channel has no cached event.
    CacheMiss {
        /// The channel.
        channel: ChannelName,
    },
    /// The position of a channel has advanced by a publication that the client does not
    /// receive, for example its own.
    Moved {
        /// The channel.
        channel: ChannelName,
        /// The new position.
        position: Position,
    },
    /// A subscription was refused.
    SubscriptionRefused {
        /// The name of the channel, as the client wrote it.
        channel: String,
        /// The kind of error, for programs.
        kind: &'static str,
        /// The reason, for people.
        message: String,
        /// The corresponding HTTP status.
        status: u16,
    },
    /// The client has missed publications that can no longer be delivered.
    Gap {
        /// The channel.
        channel: ChannelName,
        /// The missing publications, and the reason.
        gap: Gap,
    },
}
