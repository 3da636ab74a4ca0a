//! What a session asks its shell, and what the shell answers.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use proto::app::App;
use proto::app::centrifuge::{Proxy, Settings};
use proto::channel::ChannelName;
use proto::content::Content;
use proto::message::ReadFrom;
use proto::outcome::Operation;
use proto::position::{Offset, Position};
use proto::publication::Publication;
use proto::time::UnixTime;
use serde::Deserialize;

use super::backend_json::{PROXY_ANSWER, normalize};
use super::codes::{disconnect, error};
use super::messages::{Disconnect, Error, HistoryRequest, Reply};
use super::refusal::Cause;
use super::{Form, Refusal, Terms};
use crate::access;
use crate::access::{Authorization, CountMembers, ReadHistory, ReadMembers, Subscribe};
use crate::protocol::RequestId;
use crate::token::{self, Grant, Purpose};
use crate::work::{Kind, Work};

/// By default, a connection may use the `requests_max` of a proxy divided by this.
const PROXY_SHARE: usize = 8;

/// Most bytes of missed messages that a session takes at once.
pub const MISSED_BYTES_MAX: usize = 4 * 1_024 * 1_024;

/// A question, and what the session does with its answer.
#[derive(Debug)]
pub struct Question {
    pub app: Arc<App>,
    pub ask: Ask,
    /// Whether a counted member asks about its channel. Any number of them may do so, so their reads wait
    /// for each other.
    pub is_of_crowd: bool,
    pub(super) then: Continuation,
    /// How the client gets a reply.
    pub(super) reply_to: (Form, Option<RequestId>),
}

/// What the shell does.
pub enum Ask {
    /// Verifies a token. Answers [`Found::Grant`].
    Token(Purpose, String),
    /// Sends this body and these headers to the backend. Answers [`Found::Terms`].
    Proxy(Arc<Proxy>, Bytes, Vec<(String, String)>),
    /// Reads the position of a channel. Answers [`Found::Position`].
    Position(Authorization<Subscribe>),
    /// Reads the messages from a position on, at least up to this offset. Answers [`Found::Missed`], or
    /// the error 112 if some are gone, or if they exceed [`MISSED_BYTES_MAX`].
    Missed(Authorization<Subscribe>, ReadFrom, Offset),
    /// Publishes, once for this idempotency key unless it is empty. This and the rest answer
    /// [`Found::Reply`].
    Publish(Authorization<access::Publish>, Content, String),
    /// Reads at most this many messages.
    History(Authorization<ReadHistory>, HistoryRequest, usize),
    Presence(Authorization<ReadMembers>, Option<usize>),
    PresenceStats(Authorization<CountMembers>),
}

impl Question {
    /// Whether a proxy is asked to extend a connection or a subscription.
    pub fn is_refresh(&self) -> bool {
        matches!(
            self.then,
            Continuation::Refresh | Continuation::RefreshSubscription(..)
        )
    }

    pub fn is_protobuf(&self) -> bool {
        self.reply_to.0.is_protobuf()
    }

    /// The bytes of the reply for the client.
    pub fn encode(&self, reply: Reply) -> Bytes {
        let (form, id) = self.reply_to;
        form.encode(&Reply {
            id: id.map_or(0, |RequestId(id)| id),
            ..reply
        })
    }

    /// The same for a reply that many clients get, from [`Reply::shared`].
    pub fn encode_shared(&self, reply: &[u8]) -> Bytes {
        let (form, id) = self.reply_to;
        form.encode_shared(id.map_or(0, |RequestId(id)| id), reply)
    }
}

impl Ask {
    /// What it costs the connection.
    pub(super) fn work(&self, settings: Option<&Settings>) -> Work {
        let (kind, bytes) = match self {
            Self::Token(_, token) => (Kind::Request, token.len()),
            Self::Proxy(proxy, body, _) => {
                let share = u16::try_from(proxy.requests_max / PROXY_SHARE)
                    .unwrap_or(u16::MAX)
                    .max(1);
                let most = settings.and_then(|settings| settings.client_concurrency);
                // A publish keeps its data beside the body.
                (Kind::ProxyCall(most.unwrap_or(share)), 2 * body.len())
            }
            Self::Publish(_, content, _) => (Kind::Request, content.bytes()),
            Self::History(..) | Self::Presence(..) => (Kind::Read, 0),
            Self::Position(_) | Self::Missed(..) | Self::PresenceStats(_) => (Kind::Request, 0),
        };
        Work { kind, bytes }
    }
}

/// Without tokens and cookies.
impl fmt::Debug for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Ask")
    }
}

/// The step that waits for an answer. A number identifies the subscription.
#[derive(Debug, Clone)]
pub(super) enum Continuation {
    Connect,
    Refresh,
    Authorize(ChannelName, u32),
    /// For the epoch of the client, or for what it has missed.
    Locate(ChannelName, u32),
    CatchUp(ChannelName, u32),
    /// Ends such a subscription at the position.
    End(ChannelName, u32),
    RefreshSubscription(ChannelName, u32),
    Publish(ChannelName, Bytes),
    Rpc,
    /// With the channel.
    Reply(Operation, ChannelName),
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
    /// The messages, and the position up to which they are complete.
    Missed(Vec<(Position, Arc<Publication>)>, Position),
    /// From [`Question::encode`].
    Reply(Bytes),
}

#[derive(Debug, Clone)]
pub enum Failure {
    Token(token::Error),
    /// A proxy has not answered, or not as it should.
    Backend,
    Refused(Refusal),
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl Failure {
    /// What the client gets. `invalid`: for an invalid token.
    pub(super) fn refusal(&self, invalid: impl Into<Refusal>) -> Refusal {
        match self {
            Self::Token(error) => {
                let refusal: Refusal = match error {
                    _ if error.needs_new_token() => error::TOKEN_EXPIRED.into(),
                    token::Error::Blocked(_) => disconnect::FORCE_DISCONNECT.into(),
                    token::Error::KeysUnavailable | token::Error::RevocationUnknown => {
                        error::INTERNAL.into()
                    }
                    _ => invalid.into(),
                };
                refusal.caused_by(Cause::Token(error.clone().into()))
            }
            Self::Backend => Refusal::from(error::INTERNAL).caused_by(Cause::Proxy),
            Self::Refused(refusal) => refusal.clone(),
        }
    }
}

impl Found {
    /// The token, if it is one of the app or an issuer. Those have patterns in place of terms.
    pub(super) fn patterns(&self) -> Option<&Arc<Grant>> {
        match self {
            Self::Grant(grant) if grant.terms.is_none() => Some(grant),
            _ => None,
        }
    }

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
            Self::Position(_) | Self::Missed(..) | Self::Reply(_) => None,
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
        (Some(disconnect), _) => Err(Failure::Refused(disconnect.into())),
        (None, Some(error)) => Err(Failure::Refused(error.into())),
        (None, None) => Ok(Found::Terms(said.result)),
    })
}

impl Disconnect {
    /// Whether a backend may choose it.
    pub(super) fn is_valid(&self) -> bool {
        (3_000..5_000).contains(&self.code)
    }
}

impl Continuation {
    /// What the client has asked for, and in which channel.
    pub(super) fn topic(&self) -> (Operation, Option<&str>) {
        match self {
            Self::Connect => (Operation::Connect, None),
            Self::Refresh => (Operation::SignIn, None),
            Self::RefreshSubscription(channel, _) => (Operation::SignIn, Some(channel.as_str())),
            Self::Authorize(channel, _)
            | Self::Locate(channel, _)
            | Self::CatchUp(channel, _)
            | Self::End(channel, _) => (Operation::Subscribe, Some(channel.as_str())),
            Self::Publish(channel, _) => (Operation::Publish, Some(channel.as_str())),
            Self::Reply(operation, channel) => (*operation, Some(channel.as_str())),
            Self::Rpc => (Operation::Request, None),
        }
    }
}
