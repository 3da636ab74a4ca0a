//! The state that a protocol keeps for one connection, and the calls that the worker makes to it.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelName;
use proto::rules::ChannelRules;
use proto::time::Timestamp;

use super::{Acknowledgement, Activity, Close, Context, Farewell, Notice, Opaque};
use crate::broadcast::Broadcast;

/// The protocol of one connection. No call may wait: a session that needs an answer from outside
/// asks with [`Action::Lookup`](super::Action::Lookup).
pub trait Session: fmt::Debug + Send {
    /// The properties of the connection. They never change.
    fn profile(&self) -> Profile;

    /// The name of the protocol, for operators.
    fn protocol(&self) -> &'static str;

    /// Whether its [`filter`](Self::filter) may withhold messages of a channel, for operators.
    fn withholds(&self, _channel: &ChannelName) -> bool {
        false
    }

    /// The connection has begun. This is the first call with a context.
    fn open(&mut self, context: &mut Context<'_>);

    /// Handles the first command in a frame, which can contain anything. Returns the rest of the
    /// frame if it has more. The worker performs the actions of each command before it passes the
    /// next, and counts each against the message rate.
    fn receive<'f>(&mut self, _frame: Frame<'f>, _context: &mut Context<'_>) -> Option<Frame<'f>> {
        None
    }

    /// Whether a frame has only a ping or a pong. [`receive`](Self::receive) then gets it during a
    /// suspension too, even while the session [waits](Self::is_waiting).
    fn is_keepalive(&self, _frame: Frame<'_>) -> bool {
        false
    }

    /// The memory that has grown with what the client has asked for, except what it has
    /// [reserved](Context::reserve). The worker asks whenever it asks for [`due`](Self::due).
    fn bytes(&self) -> usize {
        0
    }

    /// The bytes of the frames that it holds back. They limit a replay, as those in the outbox do.
    fn held_bytes(&self) -> usize {
        0
    }

    /// Whether the next command must wait for a notice. The worker holds the client's input until then,
    /// beginning with what [`receive`](Self::receive) has returned.
    fn is_waiting(&self) -> bool {
        false
    }

    /// Handles the result of an action, or news for the client.
    fn notify(&mut self, notice: Notice<'_>, context: &mut Context<'_>);

    /// Acknowledges a subscription. Returns how many of the first `missed` steps the acknowledgement
    /// includes. The others follow as deliveries.
    fn acknowledge(
        &mut self,
        acknowledgement: Acknowledgement<'_>,
        _missed: &[Arc<Broadcast>],
        context: &mut Context<'_>,
    ) -> usize {
        self.notify(Notice::Subscribed(acknowledgement), context);
        0
    }

    /// Chooses what the client receives of a broadcast, and [delivers](Context::deliver) it. Only
    /// called for filtered subscriptions, and for [parsed](super::Encoded::Parsed) forms.
    fn filter(&mut self, _broadcast: &Broadcast, _context: &mut Context<'_>) {}

    /// The time until the next [`tick`](Self::tick). The worker asks again after each tick,
    /// frame and answer.
    fn due(&self, activity: &Activity) -> Duration;

    /// Checks the timers. The call can come early, and up to a second late.
    fn tick(&mut self, context: &mut Context<'_>);

    /// When the access of a client that has connected at `opened_at` ends, unless it shows a new token.
    /// The worker closes the connection then. It asks whenever it asks for [`due`](Self::due).
    fn expires_at(&self, _opened_at: Timestamp) -> Option<Timestamp> {
        None
    }

    /// Whether the client should have sent a new token for its connection by now, for operators.
    fn awaits_token(&self, _now: Timestamp) -> bool {
        false
    }

    /// Whether the client would resume each channel in which it has a position.
    fn resumes(&self) -> bool {
        true
    }

    /// The last bytes of a connection that the server ends.
    fn farewell(&self, close: &Close) -> Farewell;

    /// The connection has ended, for any reason. Returns the last reports for the shell.
    fn end(self: Box<Self>) -> Vec<Opaque> {
        Vec::new()
    }
}

/// What the worker and its driver need to know about a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Profile {
    /// How the client is connected.
    pub transport: Transport,
    /// What the client may send. Anything else ends the connection.
    pub messages: Messages,
    /// Whether the client connects again after it was refused during a restart. Other clients are
    /// admitted, and disconnected when the gateway stops.
    pub retries_after_refusal: bool,
    /// Whether the session itself [accepts](super::Action::Accept) the connection and its subscriptions. The client
    /// is connected only after a command, and has subscriptions for which it has not asked.
    pub accepts_itself: bool,
    /// Whether commands above the message rate wait. If not, they are ignored.
    pub delays_commands: bool,
    /// When a subscriber of a cache channel is sent its retained publication.
    pub gets_cached: GetsCached,
    /// Whether its app is part of the protocol, so that changes of the configured apps do not
    /// concern it.
    pub has_builtin_app: bool,
}

impl Profile {
    /// A WebSocket of a configured app, with text frames.
    pub const WEBSOCKET: Self = Self {
        transport: Transport::WebSocket,
        messages: Messages::Text,
        retries_after_refusal: true,
        accepts_itself: false,
        delays_commands: false,
        gets_cached: GetsCached::AtStart,
        has_builtin_app: false,
    };

    /// A stream of a configured app. Browsers give up on a stream that was refused.
    pub const STREAM: Self = Self {
        transport: Transport::Stream,
        retries_after_refusal: false,
        ..Self::WEBSOCKET
    };
}

/// The messages of a WebSocket that a session takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Messages {
    /// Only text.
    Text,
    /// Text or binary.
    Any,
    /// Also [larger ones](crate::websocket::BATCH_BYTES_MAX) with many commands. The session limits each command.
    Batches,
}

/// When a client gets the retained publication of a cache channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GetsCached {
    /// For the clients of an app from Centrifugo, `cache-` is an ordinary name.
    Never,
    /// With a new subscription. Outside presence channels, its programs rely on a gap that comes alone.
    AtStart,
    /// Also when it cannot resume.
    AlsoAfterGap,
}

impl GetsCached {
    /// Whether the retained publication follows a subscription that begins with a gap. Counted members
    /// get it as listed ones do.
    pub fn follows_gap(self, rules: &ChannelRules<'_>) -> bool {
        self == Self::AlsoAfterGap || rules.presence.is_some()
    }
}

/// How a client is connected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// By a WebSocket.
    WebSocket,
    /// By the body of an HTTP response. The client sends nothing, and the head of the response is
    /// held back until the session [releases](Context::release_head) it.
    Stream,
}

/// A message of a WebSocket client, or the part of it that is not handled yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Frame<'a> {
    /// Valid UTF-8.
    Text(&'a str),
    /// Any bytes.
    Binary(&'a [u8]),
}

impl<'a> Frame<'a> {
    /// The text or the bytes.
    pub fn bytes(self) -> &'a [u8] {
        match self {
            Self::Text(text) => text.as_bytes(),
            Self::Binary(bytes) => bytes,
        }
    }

    /// What follows the first bytes. A length in a binary encoding can end inside a character, so
    /// the rest of a text may be no text.
    pub fn after(self, handled: usize) -> Self {
        let text = match self {
            Self::Text(text) => text.get(handled..),
            Self::Binary(_) => None,
        };
        text.map_or_else(|| Self::Binary(&self.bytes()[handled..]), Self::Text)
    }
}

/// The number that a client has given to a command. It returns with the result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId(pub u32);
