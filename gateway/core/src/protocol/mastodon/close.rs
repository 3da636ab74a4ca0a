//! How Mastodon's streaming server ends a connection.

use std::time::Duration;

use bytes::Bytes;

use super::message::Format;
use crate::protocol::{Close, CloseReason, Farewell, sse};

pub(super) fn farewell(format: Format, close: &Close) -> Farewell {
    match format {
        Format::WebSocket => Farewell::WebSocket {
            last: Bytes::new(),
            close: close_frame(close).map(|(code, reason)| (code, reason.to_owned())),
        },
        _ if close.reason == CloseReason::Terminated => Farewell::Stream(Bytes::new()),
        // Without the last chunk, as from Mastodon: some clients reconnect only after an error.
        Format::EventStream => Farewell::BrokenStream(Bytes::new()),
    }
}

/// All that a new client receives if it should connect to another gateway. An event stream waits
/// for `delay`.
pub fn send_on(format: Format, delay: Option<Duration>) -> Farewell {
    match format {
        Format::WebSocket => farewell(format, &Close::rebalanced()),
        Format::EventStream => Farewell::BrokenStream(sse::send_on(delay, &[]).into()),
    }
}

/// The code and the reason in a close frame. Mastodon ends a revoked token without either.
fn close_frame(close: &Close) -> Option<(u16, &str)> {
    let message = close.message.as_str();
    Some(match close.reason {
        CloseReason::Terminated => return None,
        CloseReason::GoingAway | CloseReason::Restarting | CloseReason::Rebalanced => {
            (1001, message)
        }
        CloseReason::ProtocolError => (1002, message),
        CloseReason::Unsupported => (
            1003,
            "The mastodon streaming server does not support binary messages",
        ),
        CloseReason::InvalidText => (1007, ""),
        CloseReason::TooLarge => (1009, message),
        // "Try again later".
        _ => (1013, message),
    })
}
