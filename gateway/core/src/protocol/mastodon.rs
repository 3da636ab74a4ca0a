//! Mastodon's streaming API, as version 4.6 serves it:
//! <https://docs.joinmastodon.org/methods/streaming/>
//!
//! ```text
//!   request ─▶ Viewer ─▶ Session ─▶ Streams ─▶ channels
//!   publication ─▶ Audience, if it is a status in a shared channel ─▶ Message ─▶ frames
//! ```
//!
//! This is not a [`ClientProtocol`](super::ClientProtocol): its clients have no app, wait for a
//! database, and receive different bytes for one publication.

pub mod audience;
pub mod keywords;
pub mod message;
pub mod recheck;
pub mod request;
pub mod session;
pub mod status;
pub mod stream;
mod tag;
#[cfg(test)]
mod tests;

use serde::Deserialize;

/// The id of an account.
pub type AccountId = i64;

/// The id of an access token.
pub type TokenId = i64;

/// The user of an access token.
#[derive(Debug, Deserialize)]
pub struct Viewer {
    pub id: TokenId,
    pub account: AccountId,
    /// Separated by spaces.
    pub scopes: Box<str>,
    /// `None`: all languages.
    pub languages: Option<Vec<Option<String>>>,
    /// Whether the user's role may see feeds that are disabled.
    pub views_feeds: bool,
}

impl Viewer {
    fn may(&self, scope: &str) -> bool {
        self.scopes.split(' ').any(|it| it == "read" || it == scope)
    }
}

/// An error for a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Refusal {
    /// A status of HTTP, also on a WebSocket.
    pub status: u16,
    pub text: &'static str,
}

impl Refusal {
    pub const UNKNOWN_CHANNEL: Self = Self::new(400, "Unknown channel requested");
    pub const MISSING_TOKEN: Self = Self::new(401, "Missing access token");
    pub const INVALID_TOKEN: Self = Self::new(401, "Invalid access token");
    pub const FOREIGN_LIST: Self = Self::new(401, "Not authorized to stream this list");
    pub const TOO_MANY: Self = Self::new(429, "Too many requests");
    pub const UNEXPECTED: Self = Self::new(500, "An unexpected error occurred");
    pub const FULL: Self = Self::new(503, "Too many connections");

    const fn new(status: u16, text: &'static str) -> Self {
        Self { status, text }
    }

    /// As the body of a response.
    pub fn body(self) -> String {
        format!(r#"{{"error":"{}"}}"#, self.text)
    }

    /// As a message on a WebSocket.
    pub fn message(self) -> String {
        format!(r#"{{"error":"{}","status":{}}}"#, self.text, self.status)
    }
}
