//! Mastodon's streaming API, as version 4.6 serves it:
//! <https://docs.joinmastodon.org/methods/streaming/>
//!
//! ```text
//!   request ─▶ Viewer ─▶ Session ─▶ Streams ─▶ channels
//!   publication ─▶ Audience, if it is a status in a shared channel ─▶ Message ─▶ frames
//! ```
//!
//! All clients belong to one built-in app, and name streams, not channels. Their subscriptions are
//! filtered, because they receive different bytes for one publication. Payloads come from Redis and
//! are always text; a binary one would reach no client.

pub mod audience;
mod close;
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

use std::sync::Arc;

use proto::channel::ChannelName;
use serde::Deserialize;

use super::Transport;
use crate::memory::Shares;

pub use close::send_on;
pub(super) use message::ENCODERS;
pub use session::session;

/// Memory of an idle client, which has a token and two system channels.
pub const CLIENT_BYTES: usize = 10 * 1_024;

/// Entries of each cache of answers from the database.
pub fn cache_entries(shares: &Shares) -> usize {
    (shares.memory.unwrap_or(usize::MAX) / (16 * 1_024)).clamp(1_000, 100_000)
}

/// What a session tells the shell.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Report {
    /// A stream has begun or ended.
    Stream(Transport, session::Change),
    /// For the check of tokens.
    Recheck(recheck::Input),
    /// A client has lost events.
    Reload,
}

/// What the shell announces to all sessions: these tokens are no longer valid. They are sorted.
#[derive(Debug)]
pub struct Revoked(pub Arc<[TokenId]>);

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
    /// The name under which the connections of the account are counted.
    pub fn user_channel(&self) -> ChannelName {
        ChannelName::of_user(&self.account.to_string()).expect("a number is a valid id")
    }

    fn may(&self, scope: &str) -> bool {
        self.scopes
            .split(' ')
            .any(|granted| granted == "read" || granted == scope)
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
    /// The account has reached `connections_per_user_max`.
    pub const USER_LIMIT: Self = Self::new(429, "Too many connections");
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
