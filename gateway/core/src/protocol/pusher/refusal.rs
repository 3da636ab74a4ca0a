//! Errors of the Pusher protocol.

use proto::channel::{ChannelKind, ChannelName};
use proto::error::ErrorCode;
use proto::payload::TOO_LARGE;

use super::message::ServerMessage;
use super::{MESSAGE_REJECTED, close};
use crate::protocol::CloseReason;

pub(super) fn error(code: Option<u16>, message: String) -> ServerMessage {
    ServerMessage::Error { code, message }
}

/// The error for a client that could not become a member of a presence channel, rewind, or sign in.
pub(super) fn not_entered(channel: &ChannelName, code: ErrorCode) -> ServerMessage {
    if channel.kind() == ChannelKind::User {
        return ServerMessage::Error {
            code: Some(close::code(CloseReason::Unauthorized)),
            message: format!("signing in: {code}; try again later"),
        };
    }
    let (kind, message) = match code {
        ErrorCode::RosterFull => (
            "LimitReached",
            format!(
                "{channel} has reached its maximum number of members (users_max); to count further members, set listed_max in its place, or presence = \"count\" in the namespace"
            ),
        ),
        ErrorCode::UpgradePending => (
            "Unavailable",
            format!("subscribing to {channel}: {code}. {}", code.remedy()),
        ),
        code => ("Unavailable", format!("subscribing to {channel}: {code}")),
    };
    ServerMessage::SubscriptionRefused {
        channel: channel.to_string(),
        kind,
        message,
        status: code.http_status(),
    }
}

/// The error for a client whose event was not published, or perhaps not.
pub(super) fn not_published(event: &str, code: ErrorCode) -> ServerMessage {
    let message = match code {
        ErrorCode::UnknownOutcome => format!("{event}: whether it was published is not known"),
        ErrorCode::Unprotected => {
            format!("{event} was published, but is in one process only; do not send it again")
        }
        ErrorCode::TooLarge => format!("{event} was not published: {TOO_LARGE}"),
        code => {
            let code = code.as_str();
            format!("{event} was not published: {code}; try again later")
        }
    };
    ServerMessage::Error {
        code: Some(MESSAGE_REJECTED),
        message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_channel_names_the_settings() {
        let channel = "presence-a".parse().unwrap();
        let ServerMessage::SubscriptionRefused {
            message, status, ..
        } = not_entered(&channel, ErrorCode::RosterFull)
        else {
            panic!("a refused subscription is expected");
        };
        assert_eq!(status, 403);
        assert!(message.contains("users_max"), "{message}");
        assert!(message.contains("listed_max"), "{message}");
    }

    #[test]
    fn the_publisher_learns_only_what_is_certain() {
        let message = |code| match not_published("client-x", code) {
            ServerMessage::Error { message, .. } => message,
            other => panic!("{other:?}"),
        };
        assert!(message(ErrorCode::Overloaded).contains("was not published: overloaded"));
        assert!(message(ErrorCode::UnknownOutcome).contains("is not known"));
        assert!(message(ErrorCode::Unprotected).contains("was published"));
    }
}
