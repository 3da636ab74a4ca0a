//! The reasons for a refusal. Each text names the claim or the setting that is missing.

use proto::channel::ChannelKind;
use proto::error::ErrorCode;

/// Why a caller may not do something in a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each variant has its text")]
pub enum Rule {
    #[error("this app limits channel names to {0} bytes (channel_bytes_max)")]
    NameTooLong(u16),
    #[error("the info has more than {0} bytes (user_info_bytes_max)")]
    InfoTooLarge(u32),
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

impl Rule {
    /// The code for HTTP, for the console and for status.
    pub fn code(self) -> ErrorCode {
        match self {
            Self::NameTooLong(_)
            | Self::InfoTooLarge(_)
            | Self::UnknownNamespace
            | Self::NameNotAllowed
            | Self::UserChannelPast
            | Self::NoHistory
            | Self::NoMembers => ErrorCode::BadRequest,
            Self::PastNeedsToken | Self::HistoryClosed => ErrorCode::ForbiddenHistory,
            _ => ErrorCode::ForbiddenChannel,
        }
    }

    /// Whether no credential can change the refusal, so that none needs to be verified.
    pub fn is_about_name(self) -> bool {
        matches!(
            self,
            Self::NameTooLong(_)
                | Self::UnknownNamespace
                | Self::NameNotAllowed
                | Self::UserChannel
        )
    }
}
