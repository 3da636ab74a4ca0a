//! The reasons for a refusal. Each text names the claim or the setting that is missing.

use proto::channel::ChannelKind;
use proto::error::ErrorCode;

use super::Bound;
use crate::limits::Limiter;
use crate::token::Grant;

/// Why a caller may not do something in a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant has its text")]
pub enum DenyReason {
    #[error("{}", .0.describe(*.1))]
    Exceeds(Bound, u16),
    #[error("the info has more than {0} bytes (user_info_bytes_max)")]
    InfoTooLarge(u32),
    #[error("data has {bytes} bytes; this app allows {most} (payload_bytes_max)")]
    PayloadTooLarge { bytes: u32, most: u32 },
    #[error("a connection may have {0} subscriptions (subscriptions_max); unsubscribe from some")]
    TooManySubscriptions(u32),
    #[error("a connection may have {0} subscriptions (channels_max, or else subscriptions_max)")]
    TooManyChannels(u32),
    #[error("a connection may subscribe {0} times per second (subscribes_per_s); try again later")]
    SubscribeRate(u32),
    #[error("a client may publish {0} events per second (client_events_per_s)")]
    EventRate(u32),
    #[error("presence channels need a WebSocket connection, unless the app has listed_max")]
    StreamsNotCounted,
    #[error("a stream of a presence channel needs a token with a user")]
    StreamNeedsUser,
    #[error("no entry of [[apps.centrifuge.namespaces]] has this channel")]
    UnknownNamespace,
    #[error("the name does not match the channel_regex of its namespace")]
    NameNotAllowed,
    #[error(
        "this is the channel of a user; sign in as this user first, or show a token of the app or an issuer for this user"
    )]
    UserChannel,
    #[error("the name of this channel reserves it for other users")]
    ForOtherUsers,
    #[error("this channel needs a token that names it, or a signature")]
    NeedsCredential,
    #[error("the namespace of this channel needs a token, or {0}")]
    NeedsOption(&'static str),
    #[error("a proxy of the namespace decides this, and cannot be asked here")]
    NeedsProxy,
    #[error("a presence- channel needs a user")]
    MemberNeedsUser,
    #[error("this token may not subscribe to this channel; its claim subscribe does not name it")]
    MayNotSubscribe,
    #[error("this token may not read this channel; its claim subscribe does not name it")]
    MayNotRead,
    #[error("this token may not publish to this channel; its claim publish does not name it")]
    MayNotPublish,
    #[error(
        "the token of this subscription may not send client events here; its claim client_events does not name the channel"
    )]
    MayNotSendEvents,
    #[error("{}", Grant::INVALID_EVENTS)]
    InvalidEventsClaim,
    #[error("the history of this channel needs a token that names it")]
    PastNeedsToken,
    #[error(
        "clients may not read the history of this channel; its namespace has client_history = \"none\""
    )]
    HistoryClosed,
    #[error("the channel of a user cannot be rewound")]
    UserChannelPast,
    #[error("this channel has no history; its namespace has history_publications = 0")]
    NoHistory,
    #[error(
        "this channel has no list of members; either its name lacks the prefix presence-, or presence in its namespace turns the list off"
    )]
    NoMembers,
    #[error("client events are disabled for this app; see its client_events, or --client-events")]
    ClientEventsOff,
    #[error("{}", match .0 {
        ChannelKind::User => "clients cannot publish to users",
        ChannelKind::Encrypted => "clients cannot publish to encrypted channels",
        _ => "clients can only publish to private and presence channels",
    })]
    NoEventsIn(ChannelKind),
    #[error("subscribe to it first")]
    NotSubscribed,
}

impl DenyReason {
    /// The code for HTTP, for the console and for status.
    pub fn code(self) -> ErrorCode {
        match self {
            Self::Exceeds(..)
            | Self::InfoTooLarge(_)
            | Self::UnknownNamespace
            | Self::NameNotAllowed
            | Self::UserChannelPast
            | Self::NoHistory
            | Self::NoMembers => ErrorCode::BadRequest,
            Self::PayloadTooLarge { .. } => ErrorCode::TooLarge,
            _ if self.limiter().is_some() => ErrorCode::RateLimited,
            Self::PastNeedsToken | Self::HistoryClosed => ErrorCode::ForbiddenHistory,
            _ => ErrorCode::ForbiddenChannel,
        }
    }

    /// The limit of a connection that it stands for, in metrics.
    pub fn limiter(self) -> Option<Limiter> {
        match self {
            Self::TooManySubscriptions(_) | Self::TooManyChannels(_) => {
                Some(Limiter::Subscriptions)
            }
            Self::SubscribeRate(_) => Some(Limiter::Subscribe),
            Self::EventRate(_) => Some(Limiter::ClientEvents),
            _ => None,
        }
    }

    /// Whether no credential can change the refusal, so that none needs to be verified.
    pub fn is_about_name(self) -> bool {
        matches!(
            self,
            Self::Exceeds(..) | Self::UnknownNamespace | Self::NameNotAllowed | Self::UserChannel
        )
    }
}
