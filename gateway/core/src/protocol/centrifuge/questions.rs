//! What a session asks its shell, and what the shell answers.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use proto::app::App;
use proto::app::centrifuge::Proxy;
use proto::channel::{ChannelKey, ChannelName};
use proto::content::Content;
use proto::position::Position;
use proto::time::UnixTime;
use serde::Deserialize;

use super::Terms;
use super::backend_json::{PROXY_ANSWER, normalize};
use super::codes::{Refusal, error};
use super::messages::{Disconnect, Error, HistoryRequest, Reply};
use crate::token::{Grant, Purpose};

/// A question, and what the session does with its answer.
#[derive(Debug)]
pub struct Question {
    pub app: Arc<App>,
    pub ask: Ask,
    pub(super) then: Then,
}

/// What the shell does.
pub enum Ask {
    /// Verifies a token. Answers [`Found::Grant`].
    Token(Purpose, String),
    /// Sends this body and these headers to the backend. Answers [`Found::Terms`].
    Proxy(Arc<Proxy>, Bytes, Vec<(String, String)>),
    /// Reads the position of a channel. Answers [`Found::Position`].
    Position(ChannelKey),
    /// Publishes, once for this idempotency key unless it is empty. This and the rest answer
    /// [`Found::Reply`].
    Publish(ChannelKey, Content, String),
    /// Reads at most this many messages, for Protobuf or for JSON.
    History(ChannelKey, HistoryRequest, usize, bool),
    Presence(ChannelKey),
    PresenceStats(ChannelKey),
}

/// Without tokens and cookies.
impl fmt::Debug for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ask")
    }
}

/// The step that waits for an answer. A number identifies the subscription.
#[derive(Debug, Clone)]
pub(super) enum Then {
    Connect,
    Refresh,
    Authorize(ChannelName, u32),
    Locate(ChannelName, u32),
    RefreshSubscription(ChannelName, u32),
    Publish(ChannelName, Bytes),
    Rpc,
    Reply,
}

/// The answer of the shell.
#[derive(Debug)]
pub struct Answer {
    /// The time at which it was given.
    pub now: UnixTime,
    pub result: Result<Found, Failure>,
}

#[derive(Debug)]
pub enum Found {
    Grant(Arc<Grant>),
    /// `None`: the answer has no `result`.
    Terms(Option<Box<Terms>>),
    Position(Position),
    Reply(Box<Reply>),
}

#[derive(Debug, Clone)]
pub enum Failure {
    Token(crate::token::Error),
    /// A proxy has not answered, or not as it should.
    Backend,
    Refused(Refusal),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Refused(error.into())
    }
}

impl Failure {
    /// What the client gets. `invalid`: for an invalid token.
    pub(super) fn refusal(&self, invalid: impl Into<Refusal>) -> Refusal {
        match self {
            Self::Token(crate::token::Error::Expired) => error::TOKEN_EXPIRED.into(),
            Self::Token(crate::token::Error::KeysUnavailable) | Self::Backend => {
                error::INTERNAL.into()
            }
            Self::Token(_) => invalid.into(),
            Self::Refused(refusal) => refusal.clone(),
        }
    }
}

impl Found {
    /// What the backend has said, in a token or by a proxy.
    pub(super) fn terms(&self) -> Option<Terms> {
        match self {
            Self::Terms(terms) => terms.as_deref().cloned(),
            Self::Grant(grant) => Some(
                grant
                    .terms
                    .as_deref()
                    .cloned()
                    .unwrap_or_else(|| Terms::of_grant(grant)),
            ),
            Self::Position(_) | Self::Reply(_) => None,
        }
    }
}

/// Reads the answer of a proxy.
///
/// # Errors
/// It is no such answer. The text is for the operator.
pub fn parse_proxy_answer(json: &[u8]) -> Result<Result<Found, Failure>, String> {
    #[derive(Deserialize)]
    struct Said {
        result: Option<Box<Terms>>,
        error: Option<Error>,
        disconnect: Option<Disconnect>,
    }
    let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json);
    // The message of serde could repeat a secret.
    let invalid = |error: serde_json::Error| {
        format!(
            "the answer is not the expected JSON, at column {}",
            error.column()
        )
    };
    // Invalid UTF-8 in an unknown field does no harm. It must neither hide a refusal nor change an id.
    let text = String::from_utf8_lossy(json);
    let said: Said = match normalize(&text, PROXY_ANSWER) {
        Cow::Borrowed(_) => serde_json::from_slice(json).map_err(invalid)?,
        Cow::Owned(_) if text.as_bytes() != json => return Err("the answer is not UTF-8".into()),
        Cow::Owned(normal) => serde_json::from_str(&normal).map_err(invalid)?,
    };
    Ok(match (said.disconnect, said.error) {
        (Some(disconnect), _) if !disconnect.is_valid() => {
            return Err("the code of a disconnect must be 3000 to 4999".into());
        }
        (Some(disconnect), _) => Err(Failure::Refused(Refusal::Disconnect(disconnect))),
        (None, Some(error)) => Err(error.into()),
        (None, None) => Ok(Found::Terms(said.result)),
    })
}

impl Disconnect {
    /// Whether a backend may choose it.
    pub(super) fn is_valid(&self) -> bool {
        (3_000..5_000).contains(&self.code)
    }
}
