//! What a session can read and do during a call.
//!
//! Bytes go into the outbox at once. [`Action`]s are performed after the call, in order, so the
//! worker never calls a session from within a session.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use bytes::Bytes;
use proto::channel::{ChannelKey, ChannelName};
use proto::content::Content;
use proto::outcome::Operation;
use proto::position::Position;
use proto::presence::{Promotion, User};
use proto::rules::{ChannelRules, NamespaceRules};
use proto::time::Timestamp;

use super::{Close, Encoded, Encoding, Note, Opaque, RequestId, SharedFrame};
use crate::access::{self, Authorization, Caller, DenyReason, Principal, SendEvent, Subscribe};
use crate::broadcast::Broadcast;
use crate::connection::{Connection, Limits};
use crate::history::Rewind;
use crate::hub::Span;
use crate::output::{Output, Sent, Write};
use crate::protocol::RefusedRequest;
use crate::websocket::Deflater;
use crate::work::{KEPT_BYTES_MAX, Work};

/// The connection, as its session sees it.
pub struct Context<'a> {
    /// The current time.
    pub now: Timestamp,
    /// The id, the app and the rates of the client.
    pub connection: &'a mut Connection,
    pub(crate) limits: &'a Limits,
    /// The subscriptions of the client. Those of this call are not among them yet.
    pub subscriptions: &'a dyn Subscriptions,
    pub(crate) activity_timeout: Duration,
    pub(crate) namespace_rules: &'a NamespaceRules,
    /// Whether input waits, so that a pong may be unread.
    pub has_held_input: bool,
    /// Whether the connection has room for a call of a proxy. If not, a command that needs one has waited in vain.
    pub may_call_proxy: bool,
    /// The bytes that answers may still take for what could also follow in shared frames.
    pub answer_room: usize,
    /// What the session has reserved for the client.
    pub(crate) kept: usize,
    pub(crate) output: &'a mut Output,
    pub(crate) socket: &'a mut dyn io::Write,
    /// Set if the client has compression.
    pub(crate) deflater: Option<&'a mut Deflater>,
    pub(crate) actions: &'a mut Vec<Action>,
    pub(crate) writes: Writes,
}

/// How a call writes, and what it has written.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// Whether deliveries are written at once instead of queued.
    pub(crate) is_direct: bool,
    /// Whether the outbox must be flushed.
    pub(crate) has_queued: bool,
    /// Whether a write has found the connection lost.
    pub(crate) is_gone: bool,
    pub(crate) delivered: Sent,
    /// Bytes by which compression has shortened the deliveries.
    pub(crate) saved: u64,
    /// The bytes of answers.
    pub(crate) answered: usize,
}

/// The subscriptions of one client, including those that are not acknowledged yet.
pub trait Subscriptions {
    /// Their number.
    fn count(&self) -> usize;

    /// Whether a channel is among them.
    fn contains(&self, key: &ChannelKey) -> bool;

    /// Whether one of them waits for its acknowledgement.
    fn is_pending(&self) -> bool;

    /// How far one has come. `None`: it is not acknowledged.
    fn span(&self, key: &ChannelKey) -> Option<Span>;
}

/// The times on which the timers of a session depend.
#[derive(Debug, Clone, Copy)]
pub struct Activity {
    /// The current time.
    pub now: Timestamp,
    /// When the connection began.
    pub opened_at: Timestamp,
    /// When the client last sent a byte.
    pub heard_at: Timestamp,
    /// When the server last sent or queued something.
    pub written_at: Timestamp,
    /// The silence after which the gateway is configured to ping a client.
    pub timeout: Duration,
    /// Whether the head of a stream is held back.
    pub is_held: bool,
}

/// What the worker does for a session.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Subscribe to a channel. [`Notice::Subscribed`](super::Notice::Subscribed) follows as soon as
    /// the gateway follows the channel.
    Subscribe(Subscription),
    /// Subscribe as a member. [`Notice::Joined`](super::Notice::Joined) or
    /// [`Notice::NotJoined`](super::Notice::NotJoined) follows.
    Join(Subscription, User),
    /// Become a member of a channel without its list of users. [`Notice::Entered`](super::Notice::Entered)
    /// or [`Notice::NotJoined`](super::Notice::NotJoined) follows. [`Self::Unsubscribe`] ends it.
    Enter(Authorization<Subscribe>, User, Promotion),
    /// Be counted among the members of a channel, and never listed. [`Self::Unsubscribe`] ends it.
    Attend(Authorization<Subscribe>),
    /// Receive the joins and leaves of a subscribed channel from now on.
    Listen(ChannelName),
    /// Pass each later step of a subscribed channel to [`Session::filter`](super::Session::filter), in
    /// this form and with its position.
    Filter(ChannelName, Encoding),
    /// If the app has a time for that, end the connection unless it shows a token or a signature.
    AwaitCredential,
    /// The client has proved to be the user of this channel. The channel is acknowledged as soon as the
    /// backend can reach the client, and its steps pass [`Session::filter`](super::Session::filter).
    Identify(ChannelName),
    /// The route has verified who the client is. The worker need not follow the user's channel.
    Authenticate {
        /// The channel of the user.
        user: ChannelName,
        /// The `iat` of the token, if it is one that a backend can revoke.
        issued_at: Option<u64>,
    },
    /// Handle a message that the client has sent by another way.
    Receive(Bytes),
    /// End a subscription, if there is one. The worker goes on following the channel of the user.
    Unsubscribe(ChannelName),
    /// End a subscription that the client is going to repeat. Its membership waits for that.
    Interrupt(ChannelName),
    /// Report when users go online or offline.
    Watch {
        /// The channel of the client's own user, who is online.
        own: ChannelName,
        /// The ids of the users.
        users: Vec<Arc<str>>,
        /// The form of the changes after the first states.
        encoding: Encoding,
    },
    /// Publish a message. A notice follows only if that fails.
    Publish {
        /// The right to it.
        authorization: Authorization<SendEvent>,
        /// The message.
        content: Content,
        /// Returns with the failure.
        request: Option<RequestId>,
    },
    /// Ask the shell of the protocol. [`Notice::Answer`](super::Notice::Answer) follows.
    Lookup {
        /// What the shell should find.
        question: Opaque,
        /// Returns with the answer.
        request: Option<RequestId>,
        /// What it costs the connection.
        work: Work,
    },
    /// Tell the shell of the protocol something that needs no answer.
    Report(Opaque),
    /// Ask [`Session::due`](super::Session::due) again, after a notice or a broadcast has started a timer.
    Schedule,
    /// A request has succeeded. The worker knows that itself of subscriptions, and of [`Self::Publish`].
    Accept(Operation),
    /// See [`Context::refuse`].
    Refuse(Box<RefusedRequest>),
    /// The session keeps this many bytes for the client from now on.
    Keep(usize),
    /// Update a metric.
    Count(Metric),
    /// Keep something for operators.
    Note(Note),
    /// End the connection.
    Close(Close),
    /// End the connection when its turn has come. A gateway ends only a few such connections in
    /// each second, because their return is expensive. Until then the client goes on receiving.
    CloseInTurn(Close),
}

/// A channel, and how a client receives it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// The channel, and the rights in it.
    pub authorization: Authorization<Subscribe>,
    /// The form of its broadcasts.
    pub encoding: Encoding,
    /// Whether each broadcast passes [`Session::filter`](super::Session::filter). If not, the
    /// worker writes the shared bytes.
    pub is_filtered: bool,
    /// Whether it receives joins and leaves, although it gets no list.
    pub is_listener: bool,
    /// Whether the client resumes.
    pub recover: Recover,
    /// Returns with the acknowledgement.
    pub request: Option<RequestId>,
}

/// Whether a subscriber can resume after a lost connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Recover {
    /// It cannot.
    #[default]
    No,
    /// It can resume later, so it receives the position of each publication.
    OptIn,
    /// It resumes from this position now, and can resume again later. Without the right to the past,
    /// it begins with a gap.
    From(Position),
    /// It first receives some earlier messages, and can resume later.
    Rewind(Rewind),
}

/// What only a session can count. The texts are labels of metrics.
#[derive(Debug, Clone, PartialEq)]
pub enum Metric {
    /// The client sent this command.
    Received(&'static str),
    /// The client has a position from which it cannot resume, and begins without it.
    NotResumed,
    /// The client sent something that is no command.
    Malformed,
}

impl Action {
    /// The channel of the user that the client has proved to be.
    pub(crate) fn user(&self) -> Option<&ChannelName> {
        match self {
            Self::Identify(user) | Self::Authenticate { user, .. } => Some(user),
            Self::Join(subscription, _) => {
                Some(subscription.authorization.channel()).filter(|it| it.user().is_some())
            }
            _ => None,
        }
    }
}

impl Context<'_> {
    /// Queues bytes for the client. For a WebSocket they must be whole frames. They are never
    /// compressed, because that would cost time for each client.
    pub fn send(&mut self, bytes: Bytes) {
        self.output.push(bytes, self.now);
        self.writes.has_queued = true;
    }

    /// Queues bytes that many clients receive, and that are no message.
    pub fn send_shared(&mut self, frame: &SharedFrame) {
        (self.output).push_shared(frame, self.deflater.as_deref_mut(), self.now);
        self.writes.has_queued = true;
    }

    /// Queues a ping or a pong. It is written during a suspension too, so it must say nothing about
    /// any channel.
    pub fn send_keepalive(&mut self, bytes: Bytes) {
        self.output.push_keepalive(bytes, self.now);
        self.writes.has_queued = true;
    }

    /// Whether the client's socket has been full since the last call, so that a ping may wait in a queue: in
    /// the outbox, or in the kernel. A client that reads nothing is closed for the age of its outbox.
    pub fn may_be_reading(&mut self) -> bool {
        self.output.take_was_blocked()
    }

    /// Whether all output except keep-alives waits, because the revocation state of the user is not known.
    pub fn is_suspended(&self) -> bool {
        self.output.is_suspended()
    }

    /// Queues the answer to a request. It can be long, and does not count as slow reading.
    pub fn send_answer(&mut self, bytes: Bytes) {
        self.writes.answered += bytes.len();
        self.send(bytes);
        self.output.outbox.owe();
    }

    /// Counts a part of an answer that is sent later.
    pub fn take_answer_room(&mut self, bytes: usize) {
        self.writes.answered += bytes;
    }

    /// Queues the retained message of a cache channel, if it has a shared frame, and counts it.
    pub fn send_broadcast(&mut self, broadcast: &Broadcast, encoding: Encoding) {
        if let Encoded::Frame(frame) = broadcast.encoded(encoding) {
            let (sent, saved) = frame.for_client(self.output.coding(self.deflater.as_deref_mut()));
            self.writes.delivered.add(sent);
            self.writes.saved += saved;
            let deflater = self.deflater.as_deref_mut();
            self.output.push_shared(frame, deflater, self.now);
            self.writes.has_queued = true;
        }
    }

    /// Counts a message that the session sends by itself, such as in a reply.
    pub fn count_delivery(&mut self, bytes: &Bytes) {
        self.writes.delivered.add(bytes);
    }

    /// Sends a publication from a filter, and counts it.
    pub fn deliver(&mut self, frame: &SharedFrame) {
        let (frame, saved) = frame.for_client(self.output.coding(self.deflater.as_deref_mut()));
        match self
            .output
            .offer(self.socket, frame, self.writes.is_direct, self.now)
        {
            Write::Gone => self.writes.is_gone = true,
            written => {
                self.writes.has_queued |= written == Write::Blocked;
                self.writes.delivered.add(frame);
                self.writes.saved += saved;
            }
        }
    }

    /// Sends a publication from a filter as shared bytes and a trailer for this client, in one
    /// write. Only the shared bytes are counted.
    pub fn deliver_with(&mut self, shared: &SharedFrame, trailer: String) {
        self.writes.delivered.add(shared.plain());
        let (frame, _) = shared.for_client(self.output.coding(self.deflater.as_deref_mut()));
        self.output.outbox.push_publication(frame.clone());
        self.output.push(trailer, self.now);
        self.writes.has_queued = true;
    }

    /// Lets the response of a stream begin, with all that was queued so far.
    pub fn release_head(&mut self) {
        self.output.release_head();
        self.writes.has_queued = true;
    }

    /// Asks the worker for an action.
    pub fn act(&mut self, action: Action) {
        self.actions.push(action);
    }

    /// Updates a metric.
    pub fn count(&mut self, metric: Metric) {
        self.act(Action::Count(metric));
    }

    /// The client for a decision about access, before its credentials are added.
    pub fn caller<'c>(&'c self, principal: Principal<'c>) -> Caller<'c> {
        Caller::new(self.connection.app(), self.namespace_rules, principal)
    }

    /// Checks that the client may have this many subscriptions.
    ///
    /// # Errors
    /// They are too many.
    pub fn check_subscriptions(
        &self,
        principal: Principal<'_>,
        count: usize,
    ) -> Result<(), DenyReason> {
        access::check_subscriptions(self.connection.app(), principal, self.limits, count)
    }

    /// Reserves bytes that the client has chosen, and that the session keeps. `false`: there is no room.
    pub fn reserve(&mut self, bytes: usize) -> bool {
        let has_room = self.kept + bytes <= KEPT_BYTES_MAX;
        if has_room {
            self.set_kept(self.kept + bytes);
        }
        has_room
    }

    /// Returns bytes that were reserved.
    pub fn release(&mut self, bytes: usize) {
        self.set_kept(self.kept - bytes);
    }

    fn set_kept(&mut self, bytes: usize) {
        if std::mem::replace(&mut self.kept, bytes) != bytes {
            self.act(Action::Keep(bytes));
        }
    }

    /// The rules of a channel in the client's app.
    pub fn rules(&self, channel: &ChannelName) -> ChannelRules<'_> {
        self.namespace_rules
            .rules(&self.connection.key(channel.clone()))
    }

    /// Whether the client has subscribed to a channel.
    pub fn is_subscribed(&self, channel: &ChannelName) -> bool {
        self.subscriptions
            .contains(&self.connection.key(channel.clone()))
    }

    /// The times of the connection.
    pub fn activity(&self) -> Activity {
        Activity::of(
            self.connection,
            self.output,
            self.activity_timeout,
            self.now,
        )
    }
}

impl fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("connection", &self.connection)
            .finish_non_exhaustive()
    }
}

impl Activity {
    pub(crate) fn of(
        connection: &Connection,
        output: &Output,
        timeout: Duration,
        now: Timestamp,
    ) -> Self {
        Self {
            now,
            opened_at: connection.opened_at(),
            heard_at: connection.heard_at(),
            written_at: output.written_at(),
            timeout,
            is_held: output.is_held(),
        }
    }

    /// The time until `duration` has passed since `begin`.
    pub fn until(&self, begin: Timestamp, duration: Duration) -> Duration {
        duration.saturating_sub(self.now.since(begin))
    }

    /// The time until a stream must release its head, even without its channels: proxies and
    /// browsers give up on a response that does not begin. `None`: the head is not held.
    pub fn until_head(&self) -> Option<Duration> {
        const HEAD_TIMEOUT: Duration = Duration::from_secs(5);
        self.is_held
            .then(|| self.until(self.opened_at, HEAD_TIMEOUT))
    }
}

impl Subscription {
    /// The position from which the client resumes, if it may. Otherwise neither the window nor the owner
    /// sees it.
    pub(crate) fn cursor(&self) -> Option<Position> {
        self.recover
            .cursor()
            .filter(|_| self.authorization.rights().past.is_ok())
    }

    /// A subscription without filter, position and request.
    pub fn new(authorization: Authorization<Subscribe>, encoding: Encoding) -> Self {
        Self {
            authorization,
            encoding,
            is_filtered: false,
            is_listener: false,
            recover: Recover::No,
            request: None,
        }
    }
}

impl Recover {
    /// The position from which the client resumes now.
    pub fn cursor(self) -> Option<Position> {
        match self {
            Self::From(cursor) => Some(cursor),
            Self::No | Self::OptIn | Self::Rewind(_) => None,
        }
    }
}
