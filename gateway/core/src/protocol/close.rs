//! The reasons for which the server ends a connection. Each protocol has its own codes for them.

use bytes::Bytes;

/// Why the server ends a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// The input is not valid WebSocket.
    ProtocolError,
    /// A text frame is not UTF-8.
    InvalidText,
    /// The protocol has no binary frames.
    Unsupported,
    /// A frame is too large.
    TooLarge,
    /// No app has the key.
    UnknownApp,
    /// The app is disabled.
    AppDisabled,
    /// The app has too many connections.
    OverQuota,
    /// No protocol has the path.
    UnknownPath,
    /// The version of the protocol cannot be read.
    InvalidVersion,
    /// The server does not speak this version of the protocol.
    UnsupportedVersion,
    /// The client may not connect.
    Unauthorized,
    /// The backend has ended the client's access.
    Terminated,
    /// The client did not authenticate in time.
    Unauthenticated,
    /// The client's token has expired.
    TokenExpired,
    /// The backend has revoked a token of the client.
    TokenRevoked,
    /// The backend has blocked the client's user.
    Blocked,
    /// The gateway cannot tell whether the client's token is revoked.
    RevocationUnknown,
    /// The client's user has too many connections.
    UserLimit,
    /// The key of the client's token is not known yet.
    KeysUnavailable,
    /// The client reads too slowly.
    OverCapacity,
    /// The client keeps exceeding its message rate.
    TooManyMessages,
    /// The gateway has no room for another connection.
    Full,
    /// The only gateway restarts.
    Restarting,
    /// The connection cannot continue, but a new one will work.
    GoingAway,
    /// A subscription was not acknowledged in time.
    Unacknowledged,
    /// The gateway may have missed an order for the client's user.
    OrdersMissed,
    /// Another gateway has more room.
    Rebalanced,
    /// The client did not answer a ping.
    PongMissing,
}

impl CloseReason {
    /// All of them, for the reference page.
    pub const ALL: [Self; 28] = [
        Self::ProtocolError,
        Self::InvalidText,
        Self::Unsupported,
        Self::TooLarge,
        Self::UnknownApp,
        Self::AppDisabled,
        Self::OverQuota,
        Self::UnknownPath,
        Self::InvalidVersion,
        Self::UnsupportedVersion,
        Self::Unauthorized,
        Self::Terminated,
        Self::Unauthenticated,
        Self::TokenExpired,
        Self::TokenRevoked,
        Self::Blocked,
        Self::RevocationUnknown,
        Self::UserLimit,
        Self::KeysUnavailable,
        Self::OverCapacity,
        Self::TooManyMessages,
        Self::Full,
        Self::Restarting,
        Self::GoingAway,
        Self::Unacknowledged,
        Self::OrdersMissed,
        Self::Rebalanced,
        Self::PongMissing,
    ];

    /// Its label in metrics.
    pub const fn label(self) -> &'static str {
        match self {
            Self::ProtocolError | Self::InvalidText => "protocol_error",
            Self::Unsupported => "unsupported_frame",
            Self::TooLarge => "frame_too_large",
            Self::UnknownApp => "unknown_app",
            Self::AppDisabled => "app_disabled",
            Self::OverQuota => "over_quota",
            Self::UnknownPath => "unknown_path",
            Self::InvalidVersion => "invalid_version",
            Self::UnsupportedVersion => "unsupported_version",
            Self::Unauthorized => "unauthorized",
            Self::Terminated => "terminated",
            Self::Unauthenticated => "unauthenticated",
            Self::TokenExpired => "token_expired",
            Self::TokenRevoked => "token_revoked",
            Self::Blocked => "blocked",
            Self::RevocationUnknown => "standing_unknown",
            Self::UserLimit => "user_limit",
            Self::KeysUnavailable => "keys_unavailable",
            Self::OverCapacity => "slow_consumer",
            Self::TooManyMessages => "too_many_messages",
            Self::Full => "over_capacity",
            Self::Restarting => "restarting",
            Self::GoingAway | Self::OrdersMissed => "going_away",
            Self::Unacknowledged => "unacknowledged",
            Self::Rebalanced => "rebalanced",
            Self::PongMissing => "pong_missing",
        }
    }
}

/// The end of a connection by the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Close {
    /// The reason, for programs.
    pub reason: CloseReason,
    /// The reason, for people who read the client's log.
    pub message: String,
}

impl Close {
    /// An end for this reason.
    pub fn new(reason: CloseReason, message: impl Into<String>) -> Self {
        Self {
            reason,
            message: message.into(),
        }
    }

    /// The end of a client that has waited too long for the revocation state of its user.
    pub fn standing_unknown() -> Self {
        Self::new(
            CloseReason::RevocationUnknown,
            "no node has confirmed that the user's tokens are not revoked; connect again",
        )
    }

    /// The end of a client that is sent on or moved to another gateway.
    pub fn rebalanced() -> Self {
        Self::new(
            CloseReason::Rebalanced,
            "another gateway has more room; connect again",
        )
    }
}

/// A [`Close`] in the words of a protocol: the last bytes of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Farewell {
    /// The end of a WebSocket.
    WebSocket {
        /// Frames before the close frame.
        last: Bytes,
        /// The code and the reason in the close frame. `None`: it has neither.
        close: Option<(u16, String)>,
    },
    /// The end of a stream whose response is complete.
    Stream(Bytes),
    /// The end of a stream that a client of HTTP/1.1 sees as a lost connection.
    BrokenStream(Bytes),
}
