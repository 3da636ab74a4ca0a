//! The reasons for which the server ends a connection.

/// Why the server ends a connection. The numbers are those of the Pusher protocol. They tell
/// the client what to do next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseCode {
    /// 1003: a binary frame.
    Unsupported,
    /// 1009: a frame that is too large.
    TooLarge,
    /// 1002: not WebSocket.
    ProtocolError,
    /// 4001: no such app. Do not reconnect.
    UnknownApp,
    /// 4003: disabled app. Do not reconnect.
    AppDisabled,
    /// 4004: the app has too many connections. Do not reconnect.
    OverQuota,
    /// 4005: no such path. Do not reconnect.
    UnknownPath,
    /// 4006: the version is not a number. Do not reconnect.
    InvalidVersion,
    /// 4007: a version that this server does not speak. Do not reconnect.
    UnsupportedVersion,
    /// 4009: not allowed. Do not reconnect.
    Unauthorized,
    /// 4009: the app's backend has ended the connections of this user. Do not reconnect.
    Terminated,
    /// 4009: the client did not authenticate in time. Do not reconnect.
    Unauthenticated,
    /// 4100: cannot keep up. Reconnect after a while.
    OverCapacity,
    /// 4100: too many messages. Reconnect after a while.
    TooManyMessages,
    /// 4100: no room for another connection. Reconnect after a while.
    Full,
    /// 4100: the only gateway restarts. Reconnect after a while.
    Restarting,
    /// 4200: going away. Reconnect at once.
    GoingAway,
    /// 4200: a subscription was not acknowledged. Reconnect at once.
    Unacknowledged,
    /// 4200: another gateway has more room. Reconnect at once.
    Rebalanced,
    /// 4201: no pong came. Reconnect at once.
    PongMissing,
}

impl CloseCode {
    /// All of them, for the reference page.
    pub const ALL: [Self; 20] = [
        Self::ProtocolError,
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
        Self::OverCapacity,
        Self::TooManyMessages,
        Self::Full,
        Self::Restarting,
        Self::GoingAway,
        Self::Unacknowledged,
        Self::Rebalanced,
        Self::PongMissing,
    ];

    /// The number in the close frame.
    pub fn number(self) -> u16 {
        match self {
            Self::ProtocolError => 1002,
            Self::Unsupported => 1003,
            Self::TooLarge => 1009,
            Self::UnknownApp => 4001,
            Self::AppDisabled => 4003,
            Self::OverQuota => 4004,
            Self::UnknownPath => 4005,
            Self::InvalidVersion => 4006,
            Self::UnsupportedVersion => 4007,
            Self::Unauthorized | Self::Terminated | Self::Unauthenticated => 4009,
            Self::OverCapacity | Self::TooManyMessages | Self::Full | Self::Restarting => 4100,
            Self::GoingAway | Self::Unacknowledged | Self::Rebalanced => 4200,
            Self::PongMissing => 4201,
        }
    }

    /// As metrics name it, and the reference page.
    pub const fn reason(self) -> &'static str {
        match self {
            Self::ProtocolError => "protocol_error",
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
            Self::OverCapacity => "slow_consumer",
            Self::TooManyMessages => "too_many_messages",
            Self::Full => "over_capacity",
            Self::Restarting => "restarting",
            Self::GoingAway => "going_away",
            Self::Unacknowledged => "unacknowledged",
            Self::Rebalanced => "rebalanced",
            Self::PongMissing => "pong_missing",
        }
    }

    /// What it means to a client, for the reference page.
    pub fn meaning(self) -> &'static str {
        match self {
            Self::ProtocolError => "The client does not speak valid WebSocket.",
            Self::Unsupported => "Binary frames are not part of the protocol.",
            Self::TooLarge => "A frame is over the limit.",
            Self::UnknownApp => "No app has this key. Do not reconnect.",
            Self::AppDisabled => "The app is disabled. Do not reconnect.",
            Self::OverQuota => {
                "The app has reached its maximum number of connections. Do not reconnect."
            }
            Self::UnknownPath => "WebSocket connections go to /app/{key}. Do not reconnect.",
            Self::InvalidVersion => "`protocol` is not a number. Do not reconnect.",
            Self::UnsupportedVersion => {
                "`protocol` is not a supported version (5, 6 or 7). Do not reconnect."
            }
            Self::Unauthorized => "The origin of the page is not allowed. Do not reconnect.",
            Self::Terminated => {
                "The app's backend has closed all connections of this user. Do not reconnect."
            }
            Self::Unauthenticated => {
                "The client has not signed in, or subscribed to a channel that needs a signature, within the time that the app allows. Do not reconnect."
            }
            Self::OverCapacity => {
                "The client reads too slowly: too much data waited for it. Reconnect after a while."
            }
            Self::TooManyMessages => {
                "The client kept sending messages faster than allowed. Reconnect after a while."
            }
            Self::Full => {
                "The server has reached its maximum number of connections, in total or from this address. Reconnect after a while."
            }
            Self::Restarting => {
                "The server is shutting down, and there is no other gateway. Reconnect after a second."
            }
            Self::GoingAway => {
                "The server is shutting down, or the app has got another id. Reconnect at once."
            }
            Self::Unacknowledged => {
                "A subscription could not be acknowledged for 15 s, because the owner of the channel is not reachable. Reconnect at once."
            }
            Self::Rebalanced => {
                "The gateway is full or has more than its share of the clients, and another one has room. Reconnect at once."
            }
            Self::PongMissing => {
                "The client was silent and did not answer a ping. Reconnect at once."
            }
        }
    }
}

/// The end of a connection by the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Close {
    /// The reason, for programs.
    pub code: CloseCode,
    /// The reason, for people who read the client's log.
    pub message: String,
}

impl Close {
    /// The end of a client that is sent on or moved to another gateway.
    pub fn rebalanced() -> Self {
        Self {
            code: CloseCode::Rebalanced,
            message: "another gateway has more room; connect again".into(),
        }
    }
}
