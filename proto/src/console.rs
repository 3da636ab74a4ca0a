//! What gateways and nodes show to an operator about single clients. The JSON of these types is
//! that of the admin address, so members may be added but not changed. Times are milliseconds
//! since 1970, by the clock of the process that reports them.

use core::net::IpAddr;
use std::borrow::Cow;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::channel::{self, ChannelKey};
use crate::content::{Content, Payload};
use crate::id::{AppId, ConnectionId};
use crate::mastodon;
use crate::position::Position;
use crate::time::{Timestamp, UnixTime};

pub mod publishes;
pub mod record;
#[cfg(test)]
mod tests;
pub mod traces;

/// The reason in the event about a request that is accepted, but does not do what it seems to.
pub const NO_EFFECT: &str = "no_effect";

/// Most bytes of a message or a refused channel name in an event.
const TEXT_BYTES_MAX: usize = 400;
/// Most bytes of a payload in an event.
const DATA_BYTES_MAX: usize = 1_024;
/// Each signature and token has a word of at least this many characters.
const CREDENTIAL_CHARS_MIN: usize = 43;

/// The message of a close, if the client has left instead of sending a new token.
pub const TOKEN_NOT_RENEWED: &str = "it had not renewed its token, which was due";

/// What an operator looks at.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// The connections with this user in a sign-in, a token or a membership.
    User(AppId, Arc<str>),
    /// One connection.
    Connection(ConnectionId),
    /// One channel.
    Channel(ChannelKey),
    /// All clients and channels.
    All,
}

/// An open connection.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Connection {
    /// The text of its [`ConnectionId`].
    pub id: String,
    /// The name of its gateway.
    pub gateway: String,
    /// The id of its app.
    pub app: String,
    /// `pusher`, `sse`, `mastodon` or `centrifuge`.
    pub protocol: String,
    /// `websocket` or `stream`.
    pub transport: String,
    /// What the client says about itself.
    pub library: Option<Arc<str>>,
    /// Behind the trusted proxies.
    pub address: Option<IpAddr>,
    /// The users that it has proved to be.
    pub users: Vec<Arc<str>>,
    /// When it began.
    pub opened_at: u64,
    /// The time since then.
    pub age_ms: u64,
    /// What its socket has not taken yet.
    pub queued_bytes: u64,
    /// Above this, the client is too slow.
    pub queue_bytes_max: u64,
    /// Whether its socket is full, or it is behind in a channel.
    pub is_lagging: bool,
    /// Whether it has channels, and can resume all of them.
    pub can_resume: bool,
    /// Its subscriptions.
    pub channels: Vec<Subscription>,
    /// The number of subscriptions that are not listed.
    pub channels_left_out: u64,
}

/// How far a connection has got in a channel. The publications after `from` and up to `written`
/// were written to its socket. Those after `queued` were not.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Subscription {
    /// The channel.
    pub name: Arc<str>,
    /// Whether it receives publications.
    pub state: State,
    /// Whether the client receives positions.
    pub can_resume: bool,
    /// Whether a filter of the client may withhold a message.
    pub is_filtered: bool,
    /// Whether it may have been sent something up to `from`: before a gap, or from a cache.
    pub has_past: bool,
    /// The position of its acknowledgement, or of its last gap.
    #[serde(with = "as_text")]
    #[schemars(with = "Option<String>")]
    pub from: Option<Position>,
    /// The last position that may have entered the queue.
    #[serde(with = "as_text")]
    #[schemars(with = "Option<String>")]
    pub queued: Option<Position>,
    /// The last position that has left the queue for certain.
    #[serde(with = "as_text")]
    #[schemars(with = "Option<String>")]
    pub written: Option<Position>,
    /// When it was at `from`, rounded up. Version 0.2.0 does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<u64>,
    /// When the last message up to `queued` was accepted, if the gateway knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_at: Option<u64>,
}

/// The state of a subscription.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "SubscriptionState")]
pub enum State {
    /// It is not acknowledged yet.
    #[default]
    Pending,
    /// It receives each publication.
    Live,
    /// It waits for room, or for publications that it has missed.
    Behind,
}

/// The kinds of events.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ClientEventKind")]
pub enum Kind {
    /// A client was admitted.
    #[default]
    Connect,
    /// A connection has proved to be a user.
    Identify,
    /// A subscription was acknowledged.
    Subscribe,
    /// A subscription has ended before its connection.
    Unsubscribe,
    /// A client or a backend has got an error.
    Refusal,
    /// An owner has answered a publish.
    Publication,
    /// A worker has handled a message for one subscriber, or for `count` subscribers.
    Delivery,
    /// Publications up to `position` were not available for a connection, or for a gateway.
    Gap,
    /// A node has sent an event to an endpoint.
    Webhook,
    /// A connection has ended.
    Close,
}

/// What was refused.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ClientOperation")]
pub enum Operation {
    /// A connection.
    Connect,
    /// A sign-in, or a new token.
    SignIn,
    /// A subscription.
    Subscribe,
    /// A message of a client or a backend.
    Publish,
    /// Any other command or request.
    Request,
}

/// An entry of a record or a trace. Each kind has only some of the members.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "ClientEvent")]
pub struct Event {
    /// When it happened.
    pub at: u64,
    /// The name of the process that has seen it.
    pub process: String,
    /// What happened.
    pub kind: Kind,
    /// `None`: the request named no known app.
    pub app: Option<AppId>,
    /// The client.
    #[serde(with = "as_text")]
    #[schemars(with = "Option<String>")]
    pub connection: Option<ConnectionId>,
    /// The users that the client had proved to be.
    pub users: Vec<Arc<str>>,
    /// The address of the client or the backend.
    pub address: Option<IpAddr>,
    /// In a refusal, it need not be a valid name.
    pub channel: Option<Arc<str>>,
    /// Of a message, an acknowledgement or the end of a gap.
    #[serde(with = "as_text")]
    #[schemars(with = "Option<String>")]
    pub position: Option<Position>,
    /// The last position before a gap.
    #[serde(with = "as_text")]
    #[schemars(with = "Option<String>")]
    pub previous: Option<Position>,
    /// What was refused.
    pub operation: Option<Operation>,
    /// One of a fixed set of labels.
    pub reason: Option<Cow<'static, str>>,
    /// The reason for people. It can contain text of the client.
    pub message: Option<Arc<str>>,
    /// The name of a message or a webhook.
    pub event: Option<Arc<str>>,
    /// The beginning of a payload.
    pub data: Option<Arc<str>>,
    /// The number of subscribers.
    pub count: Option<u64>,
    /// When the connection began.
    pub opened_at: Option<u64>,
    /// The subscriptions that have ended.
    pub channels: Vec<Subscription>,
    /// The number of ended subscriptions that are not listed.
    pub channels_left_out: u64,
}

impl Subject {
    /// Whether a client is among the connections of the subject.
    pub fn has_client(&self, app: &AppId, id: Option<ConnectionId>, users: &[Arc<str>]) -> bool {
        match self {
            Self::User(its_app, user) => users.contains(user) && its_app == app,
            Self::Connection(connection) => id == Some(*connection),
            Self::Channel(_) => false,
            Self::All => true,
        }
    }

    /// Whether an event concerns the subject. A channel has its deliveries as sums, and all other
    /// subjects have them one by one.
    pub fn has(&self, event: &Event) -> bool {
        let is_sum = event.count.is_some();
        match (self, &event.app) {
            (Self::Channel(key), _) => event.is_in(key) && (event.kind != Kind::Delivery || is_sum),
            (Self::All, _) => !is_sum,
            (_, Some(app)) => self.has_client(app, event.connection, &event.users),
            (_, None) => false,
        }
    }
}

impl Event {
    /// An event of a channel.
    pub fn in_channel(kind: Kind, key: &ChannelKey) -> Self {
        Self {
            kind,
            app: Some(key.app.clone()),
            channel: Some(key.channel.clone().into()),
            ..Self::default()
        }
    }

    /// A refusal, with the message that the client or the backend gets.
    pub fn refusal(operation: Operation, reason: &'static str, message: &str) -> Self {
        let refusal = Self {
            kind: Kind::Refusal,
            operation: Some(operation),
            ..Self::default()
        };
        refusal.because(reason, message)
    }

    /// Sets the reason. A message can quote a request, so what could be a credential is removed.
    #[must_use]
    pub fn because(mut self, reason: &'static str, message: &str) -> Self {
        self.reason = Some(reason.into());
        self.message = (!message.is_empty()).then(|| without_credentials(message).into());
        self
    }

    /// Sets the name and the payload of a message, except in Mastodon's app.
    #[must_use]
    pub fn with_content(mut self, content: &Content) -> Self {
        if self.app.as_ref().is_some_and(|app| !mastodon::is_app(app)) {
            self.event = Some(Arc::clone(&content.event));
            self.data = Some(match &content.data {
                Payload::Text(text) => Arc::clone(text),
                bytes => bytes.to_text().into(),
            });
        }
        self
    }

    /// Converts the times of a worker's boot-time clock. `now` and `wall` are the present by both clocks.
    pub fn date(&mut self, now: Timestamp, wall: UnixTime) {
        self.opened_at = self.opened_at.map(|at| wall_ms(Timestamp(at), now, wall));
        for subscription in &mut self.channels {
            subscription.date(now, wall);
        }
    }

    /// Whether it has happened in a channel, or has ended a subscription to it.
    pub fn is_in(&self, key: &ChannelKey) -> bool {
        let ended = self.channels.iter().map(|ended| &ended.name);
        let mut names = self.channel.iter().chain(ended);
        self.app.as_ref() == Some(&key.app) && names.any(|name| **name == *key.channel.as_str())
    }

    /// Whether the server has refused or ended something. A client that leaves is no error.
    pub fn is_error(&self) -> bool {
        let reason = self.reason.as_deref();
        !matches!(
            reason,
            None | Some("client_closed" | "client_gone" | "rebalanced" | "shutdown")
        )
    }

    /// Removes what needs the scope `content:read`.
    pub fn redact(&mut self) {
        self.users.clear();
        (self.address, self.message, self.data) = (None, None, None);
        let ended = self.channels.iter_mut().map(|ended| &mut ended.name);
        for channel in self.channel.iter_mut().chain(ended) {
            hide_user(self.app.as_ref().map_or("", AppId::as_str), channel);
        }
    }

    fn shorten(&mut self) {
        for (text, most) in [
            (&mut self.channel, TEXT_BYTES_MAX),
            (&mut self.message, TEXT_BYTES_MAX),
            (&mut self.data, DATA_BYTES_MAX),
        ] {
            if let Some(text) = text.as_mut().filter(|text| text.len() > most) {
                *text = format!("{}…", &text[..text.floor_char_boundary(most)]).into();
            }
        }
    }

    /// An upper estimate of its memory, as if it shared no text.
    fn bytes(&self) -> usize {
        // The counters of an `Arc`, and the size classes of the allocator.
        let allocation = |bytes: usize| (bytes + 32) * 5 / 4;
        let optional = [&self.channel, &self.message, &self.event, &self.data];
        let texts = (optional.into_iter().flatten())
            .chain(&self.users)
            .chain(self.channels.iter().map(|ended| &ended.name));
        let parts = [
            size_of::<Self>(),
            self.users.capacity() * size_of::<Arc<str>>(),
            self.channels.capacity() * size_of::<Subscription>(),
        ];
        let sizes = texts.map(|text| text.len()).chain(parts);
        sizes.map(allocation).sum()
    }
}

impl Subscription {
    fn date(&mut self, now: Timestamp, wall: UnixTime) {
        self.since = self.since.map(|since| wall_ms(Timestamp(since), now, wall));
    }
}

impl Connection {
    /// Sets the times that a worker cannot know. `now` and `wall` are the present by both clocks.
    pub fn date(&mut self, now: Timestamp, wall: UnixTime) {
        self.opened_at = wall.millis().saturating_sub(self.age_ms);
        for subscription in &mut self.channels {
            subscription.date(now, wall);
        }
    }

    /// The number of its subscriptions.
    pub fn subscriptions(&self) -> u64 {
        self.channels.len() as u64 + self.channels_left_out
    }

    /// Removes what needs the scope `content:read`.
    pub fn redact(&mut self) {
        self.users.clear();
        self.address = None;
        for subscription in &mut self.channels {
            hide_user(&self.app, &mut subscription.name);
        }
    }
}

fn wall_ms(at: Timestamp, now: Timestamp, wall: UnixTime) -> u64 {
    (wall.millis() + at.0).saturating_sub(now.0)
}

/// The name of a channel for those who may not know its users. `None`: it names none.
pub fn hidden_name(key: &ChannelKey) -> Option<Arc<str>> {
    let mut name = key.channel.clone().into();
    hide_user(key.app.as_str(), &mut name);
    (*name != *key.channel.as_str()).then_some(name)
}

/// Removes the user from the name of a user's own channel, and of a timeline of Mastodon.
fn hide_user(app: &str, channel: &mut Arc<str>) {
    *channel = channel::without_user(channel).into();
    if app == mastodon::app().as_str() {
        if !channel.parse().is_ok_and(|name| mastodon::is_shared(&name)) {
            *channel = channel.replace(|c: char| c.is_ascii_digit(), "").into();
        }
    } else if let Some(mark) = channel.find('#') {
        // Centrifuge lists the users of a channel after this mark.
        *channel = channel[..=mark].into();
    }
}

fn without_credentials(message: &str) -> String {
    let is_separator = |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '_' | '-' | '.');
    let mut kept = String::new();
    for part in message.split_inclusive(is_separator) {
        let (word, separator) = part.split_at(part.trim_end_matches(is_separator).len());
        let is_long = word.len() >= CREDENTIAL_CHARS_MIN;
        kept.extend([if is_long { "…" } else { word }, separator]);
    }
    kept
}

/// An optional value in the form in which clients know it. JavaScript would round its numbers.
pub mod as_text {
    use std::fmt::Display;
    use std::str::FromStr;

    use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

    /// For `#[serde(with)]`.
    pub fn serialize<T: Display, S: Serializer>(
        value: &Option<T>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value.as_ref().map(T::to_string).serialize(to)
    }

    /// For `#[serde(with)]`.
    pub fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Option<T>, D::Error> {
        let text = Option::<String>::deserialize(from)?;
        text.map(|text| text.parse().map_err(de::Error::custom))
            .transpose()
    }
}
