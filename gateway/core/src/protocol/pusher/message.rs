//! The messages of the protocol, in both directions.

use std::sync::Arc;

use bytes::Bytes;
use proto::app::App;
use proto::channel::ChannelName;
use proto::id::ConnectionId;
use proto::position::{Gap, Position};
use proto::presence::Users;

use super::encode::encode;
use super::tokens::is_token;
use crate::access;
use crate::history::{InvalidRewind, Rewind};
use crate::protocol::Recover;
use crate::watchlist::News;

/// A command of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Subscribe to a channel.
    Subscribe {
        /// The name of the channel, as the client wrote it.
        channel: String,
        /// The signature or the token, if the channel needs one.
        auth: Option<String>,
        /// Further signed data: the user, in a presence channel.
        channel_data: Option<String>,
        /// Whether the client can resume.
        recover: Recover,
        /// The earlier messages that it wants, unless it resumes.
        rewind: Option<Result<Rewind, InvalidRewind>>,
    },
    /// Unsubscribe from a channel.
    Unsubscribe {
        /// The name of the channel, as the client wrote it.
        channel: String,
    },
    /// Sign in as a user.
    SignIn {
        /// The signature, or a token.
        auth: String,
        /// The signed JSON of the user.
        user_data: String,
    },
    /// Show a new token.
    Refresh {
        /// The token.
        token: String,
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

/// A frame that is no command. Contains the message for the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(pub String);

/// A message to one client. Publications are encoded once for all clients instead, as a
/// [`Broadcast`](crate::broadcast::Broadcast).
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ServerMessage {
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
        /// For a client that rewinds: whether earlier publications are gone.
        is_truncated: bool,
    },
    /// The client is a member of a presence channel, and receives all later publications.
    Entered {
        /// The channel.
        channel: ChannelName,
        /// For a client that can resume: the position after which publications follow.
        position: Option<Position>,
        /// For a client that resumes: whether the missed publications follow.
        recovered: Option<bool>,
        /// For a client that rewinds: whether earlier publications are gone.
        is_truncated: bool,
        /// All members, or some of them. Includes the client.
        users: Arc<Users>,
        /// The number of members, if these are only some of them.
        count: Option<u32>,
    },
    /// The client has signed in.
    SignedIn {
        /// The user data from the command, unchanged.
        user_data: Arc<str>,
    },
    /// A token is revoked, so the client needs a new one.
    TokenRevoked,
    /// A token expires soon.
    TokenExpiring {
        /// Its `exp`.
        exp: u64,
    },
    /// A new token is valid.
    TokenAccepted {
        /// The earliest `exp` of the connection. `None`: nothing depends on a token.
        exp: Option<u64>,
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

impl Command {
    /// The token that it has in place of a signature.
    pub(super) fn token(&self, app: &App) -> Option<&str> {
        match self {
            // Open channels ignore `auth`.
            Self::Subscribe { channel, auth, .. } => auth.as_deref().filter(|auth| {
                is_token(auth)
                    && !channel
                        .parse()
                        .is_ok_and(|channel| access::needs_no_credential(app, &channel))
            }),
            Self::SignIn { auth, .. } if is_token(auth) => Some(auth),
            Self::Refresh { token } => Some(token),
            _ => None,
        }
    }

    /// Its label in metrics.
    pub(super) fn label(&self) -> &'static str {
        match self {
            Self::Subscribe { .. } => "subscribe",
            Self::Unsubscribe { .. } => "unsubscribe",
            Self::SignIn { .. } => "signin",
            Self::Refresh { .. } => "refresh",
            Self::Ping => "ping",
            Self::Pong => "pong",
            Self::Publish(_) => "client_event",
            Self::Unsupported { .. } => "unsupported",
        }
    }
}

impl ServerMessage {
    /// As a WebSocket frame.
    pub(super) fn frame(&self) -> Bytes {
        encode(self)
    }
}
