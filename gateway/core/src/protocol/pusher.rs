//! The Pusher protocol, version 7, over WebSocket: one JSON object per text
//! frame. <https://pusher.com/docs/channels/library_auth_reference/pusher-websockets-protocol/>
//!
//! Channel names have the [basic alphabet](proto::channel::Alphabet::Basic). Clients receive a
//! binary payload as base64, and no tags.

use super::{Close, CloseReason, Session};

pub mod auth;
mod broadcasts;
mod client_event;
pub mod close;
mod decode;
mod encode;
pub mod event;
pub mod info;
pub mod member;
mod message;
pub mod page;
mod refusal;
mod sending;
mod session;
mod sign_in;
mod subscribing;
pub mod surrogates;
mod tokens;

pub(super) use broadcasts::ENCODERS;
pub use broadcasts::PLAIN;
pub use close::farewell;
pub use decode::decode;
pub use encode::publication;
pub use message::{ClientEvent, Command, Malformed};

/// The route of its WebSockets. `{key}` is the key of the app.
pub const ROUTE: &str = "/app/{key}";

/// Pusher's code for a message that was rejected.
const MESSAGE_REJECTED: u16 = 4301;

/// Protocol versions. This server treats all of them the same.
const VERSIONS: std::ops::RangeInclusive<u16> = 5..=7;

/// The session of a new client.
pub fn session() -> Box<dyn Session> {
    Box::<session::PusherSession>::default()
}

/// Checks the parameter `protocol` in the query of a new connection. The default is 7.
///
/// # Errors
/// The reason for which the server closes the connection.
pub fn check_query(query: &str) -> Result<(), Close> {
    let mut pairs = form_urlencoded::parse(query.as_bytes());
    let Some((_, text)) = pairs.find(|(name, _)| name == "protocol") else {
        return Ok(());
    };
    match text.parse::<u16>() {
        Ok(version) if VERSIONS.contains(&version) => Ok(()),
        Ok(version) => Err(Close::new(
            CloseReason::UnsupportedVersion,
            format!("protocol version {version} is not supported; use 7"),
        )),
        Err(_) => Err(Close::new(
            CloseReason::InvalidVersion,
            "the protocol version in the URL is not a number; use 7",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_versions_are_accepted() {
        assert_eq!(check_query(""), Ok(()));
        assert_eq!(check_query("protocol=7"), Ok(()));
        let reason = |query| check_query(query).unwrap_err().reason;
        assert_eq!(reason("protocol=99"), CloseReason::UnsupportedVersion);
        assert_eq!(reason("protocol="), CloseReason::InvalidVersion);
        assert_eq!(reason("protocol=seven"), CloseReason::InvalidVersion);
    }
}
