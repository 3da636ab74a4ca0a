//! The codes of errors, disconnects and unsubscribes, with the words that Centrifugo uses.

use proto::error::ErrorCode;
use proto::payload::TOO_LARGE;

use super::messages::{Disconnect, Error};
use crate::protocol::CloseReason;

/// A number and its words.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Code(pub u32, pub &'static str);

/// SDKs try again after 100 and 111, and get a new token after 109. All others are final.
pub mod error {
    use super::Code;

    pub const INTERNAL: Code = Code(100, "internal server error");
    pub const UNAUTHORIZED: Code = Code(101, "unauthorized");
    pub const UNKNOWN_CHANNEL: Code = Code(102, "unknown channel");
    pub const PERMISSION_DENIED: Code = Code(103, "permission denied");
    pub const METHOD_NOT_FOUND: Code = Code(104, "method not found");
    /// The server API has other words for the same number.
    pub const NOT_FOUND: Code = Code(104, "not found");
    pub const ALREADY_SUBSCRIBED: Code = Code(105, "already subscribed");
    pub const LIMIT_EXCEEDED: Code = Code(106, "limit exceeded");
    pub const BAD_REQUEST: Code = Code(107, "bad request");
    pub const NOT_AVAILABLE: Code = Code(108, "not available");
    pub const TOKEN_EXPIRED: Code = Code(109, "token expired");
    pub const EXPIRED: Code = Code(110, "expired");
    pub const TOO_MANY_REQUESTS: Code = Code(111, "too many requests");
    pub const UNRECOVERABLE: Code = Code(112, "unrecoverable position");
}

/// SDKs reconnect below 3500.
pub mod disconnect {
    use super::Code;

    pub const SHUTDOWN: Code = Code(3001, "shutdown");
    pub const SERVER_ERROR: Code = Code(3004, "internal server error");
    pub const CONNECTION_EXPIRED: Code = Code(3005, "connection expired");
    pub const SUBSCRIPTION_EXPIRED: Code = Code(3006, "subscription expired");
    pub const SLOW: Code = Code(3008, "slow");
    pub const INSUFFICIENT_STATE: Code = Code(3010, "insufficient state");
    pub const FORCE_RECONNECT: Code = Code(3011, "force reconnect");
    pub const NO_PONG: Code = Code(3012, "no pong");
    pub const TOO_MANY_REQUESTS: Code = Code(3013, "too many requests");
    pub const INVALID_TOKEN: Code = Code(3500, "invalid token");
    pub const BAD_REQUEST: Code = Code(3501, "bad request");
    pub const STALE: Code = Code(3502, "stale");
    pub const FORCE_DISCONNECT: Code = Code(3503, "force disconnect");
    pub const CONNECTION_LIMIT: Code = Code(3504, "connection limit");
    pub const CHANNEL_LIMIT: Code = Code(3505, "channel limit");
    pub const PERMISSION_DENIED: Code = Code(3507, "permission denied");
    pub const NOT_AVAILABLE: Code = Code(3508, "not available");
}

/// SDKs subscribe again from 2500 on.
pub mod unsubscribe {
    use super::Code;

    pub const BY_SERVER: Code = Code(2000, "server unsubscribe");
    pub const INSUFFICIENT_STATE: Code = Code(2500, "insufficient state");
    pub const EXPIRED: Code = Code(2501, "subscription expired");
}

/// Each code with its cause, for the reference page.
pub const MEANINGS: &[(Code, &str)] = &[
    (
        error::INTERNAL,
        "The owner of the channel, a proxy or the keys of an issuer are not available. SDKs try again.",
    ),
    (
        error::UNKNOWN_CHANNEL,
        "No entry of `[[apps.centrifuge.namespaces]]` has this channel.",
    ),
    (
        error::PERMISSION_DENIED,
        "The token or the settings do not allow it. The message names the missing claim or setting; for an app from Centrifugo, `dunlin inspect errors` does.",
    ),
    (
        error::METHOD_NOT_FOUND,
        "No proxy has this `rpc` method, or the server API has no such method.",
    ),
    (
        error::ALREADY_SUBSCRIBED,
        "The connection has this subscription already.",
    ),
    (
        error::LIMIT_EXCEEDED,
        "The connection has too many subscriptions or filters, or the channel too many members.",
    ),
    (
        error::BAD_REQUEST,
        "The command is wrong or too large. The message says why.",
    ),
    (
        error::NOT_AVAILABLE,
        "The channel has no history or no members, or the app lacks this feature.",
    ),
    (
        error::TOKEN_EXPIRED,
        "The token has expired, is revoked, or is not valid yet. SDKs fetch another.",
    ),
    (
        error::EXPIRED,
        "The end that the backend has set has passed.",
    ),
    (
        error::TOO_MANY_REQUESTS,
        "A rate or a limit is exceeded. The message names it. SDKs try again.",
    ),
    (
        error::UNRECOVERABLE,
        "The history does not reach back to the position.",
    ),
    (
        unsubscribe::BY_SERVER,
        "The backend has ended the subscription.",
    ),
    (
        unsubscribe::INSUFFICIENT_STATE,
        "The channel has a gap or a new epoch. SDKs subscribe again.",
    ),
    (
        unsubscribe::EXPIRED,
        "The token of the subscription has expired, or the new one does not name the channel.",
    ),
    (
        disconnect::SHUTDOWN,
        "The gateway stops, or a setting has changed.",
    ),
    (
        disconnect::SERVER_ERROR,
        "The owner of a channel or a proxy did not answer while the client connected, or the gateway cannot tell whether its user is revoked.",
    ),
    (
        disconnect::CONNECTION_EXPIRED,
        "The token is revoked, or has expired and the client has shown no new one.",
    ),
    (
        disconnect::SUBSCRIPTION_EXPIRED,
        "A subscription that the server has made has expired.",
    ),
    (disconnect::SLOW, "The client reads too slowly."),
    (
        disconnect::INSUFFICIENT_STATE,
        "The client may have missed a publication or an order of the backend.",
    ),
    (
        disconnect::FORCE_RECONNECT,
        "Another gateway has more room, or the app has got other rules.",
    ),
    (disconnect::NO_PONG, "The client did not answer a ping."),
    (disconnect::TOO_MANY_REQUESTS, "The client exceeds a rate."),
    (
        disconnect::INVALID_TOKEN,
        "The token is not valid, or belongs to another user. `dunlin token check` says why.",
    ),
    (
        disconnect::BAD_REQUEST,
        "The client has sent something that is no command, or no token where it needs one.",
    ),
    (
        disconnect::STALE,
        "The client did not send `connect` in time, or no token within `user_authentication_timeout_s`.",
    ),
    (
        disconnect::FORCE_DISCONNECT,
        "The backend has ended the connections of the user or has blocked it, or the app is disabled.",
    ),
    (
        disconnect::CONNECTION_LIMIT,
        "The app has reached `connections_max`, or the user `connections_per_user_max`.",
    ),
    (
        disconnect::CHANNEL_LIMIT,
        "The connection would begin with too many subscriptions.",
    ),
    (
        disconnect::PERMISSION_DENIED,
        "The client may not connect, or may not have a channel that the backend has named.",
    ),
    (
        disconnect::NOT_AVAILABLE,
        "The app has turned this protocol off, or the command is not supported.",
    ),
];

impl Code {
    /// This code with the exact reason after its words.
    pub fn because(self, why: impl std::fmt::Display) -> Error {
        Error {
            message: format!("{}: {why}", self.1),
            ..self.into()
        }
    }
}

impl From<Code> for Error {
    fn from(code: Code) -> Self {
        Self {
            code: code.0,
            message: code.1.into(),
            temporary: code == error::INTERNAL || code == error::TOO_MANY_REQUESTS,
        }
    }
}

impl From<Code> for Disconnect {
    fn from(Code(code, reason): Code) -> Self {
        let reason = reason.into();
        Self { code, reason }
    }
}

impl From<ErrorCode> for Error {
    fn from(code: ErrorCode) -> Self {
        match code {
            ErrorCode::RateLimited => error::TOO_MANY_REQUESTS,
            ErrorCode::RosterFull => error::LIMIT_EXCEEDED,
            ErrorCode::AppDisabled => error::NOT_AVAILABLE,
            ErrorCode::BadRequest => error::BAD_REQUEST,
            ErrorCode::TooLarge => {
                return error::BAD_REQUEST.because(format_args!("{code}: {TOO_LARGE}"));
            }
            _ => error::INTERNAL,
        }
        .because(code)
    }
}

/// The code for an end that the gateway has decided.
pub fn of_close(reason: CloseReason) -> Code {
    use CloseReason as Reason;
    match reason {
        Reason::ProtocolError | Reason::InvalidText => Code(1_002, "protocol error"),
        Reason::TooLarge => Code(1_009, "message too big"),
        Reason::Unsupported
        | Reason::UnknownPath
        | Reason::InvalidVersion
        | Reason::UnsupportedVersion => disconnect::BAD_REQUEST,
        Reason::UnknownApp => disconnect::NOT_AVAILABLE,
        Reason::AppDisabled | Reason::Terminated | Reason::Blocked => disconnect::FORCE_DISCONNECT,
        Reason::OverQuota | Reason::UserLimit => disconnect::CONNECTION_LIMIT,
        Reason::Unauthorized => disconnect::PERMISSION_DENIED,
        Reason::Unauthenticated => disconnect::STALE,
        Reason::TokenExpired | Reason::TokenRevoked => disconnect::CONNECTION_EXPIRED,
        Reason::OverCapacity => disconnect::SLOW,
        Reason::TooManyMessages | Reason::Full => disconnect::TOO_MANY_REQUESTS,
        Reason::Restarting | Reason::GoingAway => disconnect::SHUTDOWN,
        Reason::Unacknowledged | Reason::KeysUnavailable | Reason::RevocationUnknown => {
            disconnect::SERVER_ERROR
        }
        Reason::OrdersMissed => disconnect::INSUFFICIENT_STATE,
        Reason::Rebalanced => disconnect::FORCE_RECONNECT,
        Reason::PongMissing => disconnect::NO_PONG,
    }
}

/// The reason that metrics count for an end that a session or a backend has decided.
pub(super) fn reason_of(code: u32) -> CloseReason {
    match code {
        3_004 | 3_010 => CloseReason::GoingAway,
        3_005 | 3_006 => CloseReason::TokenExpired,
        3_008 => CloseReason::OverCapacity,
        3_012 => CloseReason::PongMissing,
        3_013 => CloseReason::TooManyMessages,
        3_500 | 3_505 | 3_507 => CloseReason::Unauthorized,
        3_501 | 3_508 => CloseReason::ProtocolError,
        3_502 => CloseReason::Unauthenticated,
        _ => CloseReason::Terminated,
    }
}
