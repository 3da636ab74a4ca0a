//! Pusher's close codes. They tell a client what to do next: 4000 to 4099, not to reconnect; 4100
//! to 4199, to reconnect after a while; 4200 to 4299, to reconnect at once.

use super::message::ServerMessage;
use super::refusal::error;
use crate::protocol::{Close, CloseReason, Farewell};

/// An error with the code, and then the close frame.
pub fn farewell(close: &Close) -> Farewell {
    let code = code(close.reason);
    let mut last = error(Some(code), close.message.clone()).frame();
    if close.reason == CloseReason::TokenRevoked {
        last = [ServerMessage::TokenRevoked.frame(), last].concat().into();
    }
    Farewell::WebSocket {
        last,
        close: Some((code, close.message.clone())),
    }
}

/// The number in the close frame.
pub fn code(reason: CloseReason) -> u16 {
    match reason {
        CloseReason::ProtocolError | CloseReason::InvalidText => 1002,
        CloseReason::Unsupported => 1003,
        CloseReason::TooLarge => 1009,
        CloseReason::UnknownApp => 4001,
        CloseReason::AppDisabled => 4003,
        CloseReason::OverQuota => 4004,
        CloseReason::UnknownPath => 4005,
        CloseReason::InvalidVersion => 4006,
        CloseReason::UnsupportedVersion => 4007,
        CloseReason::Unauthorized
        | CloseReason::Terminated
        | CloseReason::Blocked
        | CloseReason::Unauthenticated => 4009,
        CloseReason::OverCapacity
        | CloseReason::TooManyMessages
        | CloseReason::Full
        | CloseReason::KeysUnavailable
        | CloseReason::RevocationUnknown
        | CloseReason::UserLimit
        | CloseReason::Restarting => 4100,
        CloseReason::GoingAway
        | CloseReason::Unacknowledged
        | CloseReason::OrdersMissed
        | CloseReason::Rebalanced
        | CloseReason::TokenRevoked
        | CloseReason::TokenExpired => 4200,
        CloseReason::PongMissing => 4201,
    }
}

/// What a reason means to a client, for the reference page. `None`: the page does not list it.
pub fn meaning(reason: CloseReason) -> Option<&'static str> {
    Some(match reason {
        CloseReason::InvalidText => return None,
        CloseReason::TokenExpired => {
            "A token of the connection has expired. Reconnect at once, with a new one."
        }
        CloseReason::TokenRevoked => {
            "The app's backend has revoked a token of the connection. Reconnect at once, with a new one."
        }
        CloseReason::Blocked => "The app's backend has blocked this user. Do not reconnect.",
        CloseReason::RevocationUnknown => {
            "The gateway cannot reach the node that knows whether this user is revoked or blocked. Reconnect after a while."
        }
        CloseReason::UserLimit => {
            "The user has reached `connections_per_user_max`. Reconnect after a while."
        }
        CloseReason::KeysUnavailable => {
            "The keys of the token's issuer could not be fetched. Reconnect after a while."
        }
        CloseReason::ProtocolError => "The client does not speak valid WebSocket.",
        CloseReason::Unsupported => "Binary frames are not part of the protocol.",
        CloseReason::TooLarge => "A frame is over the limit.",
        CloseReason::UnknownApp => "No app has this key. Do not reconnect.",
        CloseReason::AppDisabled => "The app is disabled. Do not reconnect.",
        CloseReason::OverQuota => {
            "The app has reached its maximum number of connections. Do not reconnect."
        }
        CloseReason::UnknownPath => "WebSocket connections go to /app/{key}. Do not reconnect.",
        CloseReason::InvalidVersion => "`protocol` is not a number. Do not reconnect.",
        CloseReason::UnsupportedVersion => {
            "`protocol` is not a supported version (5, 6 or 7). Do not reconnect."
        }
        CloseReason::Unauthorized => "The origin of the page is not allowed. Do not reconnect.",
        CloseReason::Terminated => {
            "The app's backend has closed all connections of this user. Do not reconnect."
        }
        CloseReason::Unauthenticated => {
            "The client has not signed in, or subscribed to a channel that needs a signature, within the time that the app allows. Do not reconnect."
        }
        CloseReason::OverCapacity => {
            "The client reads too slowly: too much data waited for it. Reconnect after a while."
        }
        CloseReason::TooManyMessages => {
            "The client kept sending messages faster than allowed. Reconnect after a while."
        }
        CloseReason::Full => {
            "The server has reached its maximum number of connections, in total or from this address. Reconnect after a while."
        }
        CloseReason::Restarting => {
            "The server is shutting down, and there is no other gateway. Reconnect after a second."
        }
        CloseReason::GoingAway => {
            "The server is shutting down, the app has got another id, or the backend asks for a new connection. Reconnect at once."
        }
        CloseReason::Unacknowledged => {
            "A subscription could not be acknowledged for 15 s, because the owner of the channel is not reachable. Reconnect at once."
        }
        CloseReason::OrdersMissed => {
            "The gateway has lost messages for the client's user, and may have missed an order to disconnect. Reconnect at once."
        }
        CloseReason::Rebalanced => {
            "The gateway is full or has more than its share of the clients, and another one has room. Reconnect at once."
        }
        CloseReason::PongMissing => {
            "The client was silent and did not answer a ping. Reconnect at once."
        }
    })
}
