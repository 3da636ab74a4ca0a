//! What a worker and its driver exchange.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use proto::app::App;
use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::id::{AppId, ConnectionId, GatewayRef};
use proto::message::Read;
use proto::outcome::{Operation, Outcome};
use proto::position::GapReason;
use proto::rules::NamespaceRules;
use proto::shard::{Fence, ShardId};
use proto::time::{Timestamp, UnixTime};

use super::{GuardedSession, MoveOrder};
use crate::broadcast::{Broadcast, Content, PLACE_BYTES, RetainedChange};
use crate::connection;
use crate::history::Rewound;
use crate::limits::Limiter;
use crate::output::Sent;
use crate::protocol::{Farewell, Opaque, RequestId, Transport};
use crate::revocations::Revocations;
use crate::step::Step;
use crate::uplink::OwnerRequest;
use crate::work::Work;
use crate::workers::{ConnectionIndex, WorkerId};

/// The configuration of a worker.
#[derive(Debug, Clone)]
pub struct Config {
    /// The gateway, for connection ids.
    pub gateway: GatewayRef,
    /// Silence after which a client is pinged.
    pub activity_timeout: Duration,
    /// Limits of one connection.
    pub limits: connection::Limits,
    /// Bytes that may wait for one client.
    pub outbox_bytes_max: usize,
    /// How long data may wait for one client.
    pub outbox_age_max: Duration,
    /// Bytes that may wait for all clients of this worker.
    pub budget_bytes: usize,
    /// The rules of channels, until [`Input::Rules`].
    pub namespace_rules: Arc<NamespaceRules>,
}

/// A connection that begins.
#[derive(Debug)]
pub struct Opening<S> {
    /// Its socket.
    pub socket: S,
    /// The head of the HTTP response, written before everything else. Empty if the HTTP
    /// server has written it.
    pub head: Bytes,
    /// What becomes of the client.
    pub client: NewClient,
    /// Whether it is a WebSocket whose handshake has agreed on compression.
    pub compresses: bool,
    /// Whether it is a stream whose head announces chunks.
    pub has_chunks: bool,
}

/// What a route has decided about a client.
#[derive(Debug)]
pub enum NewClient {
    /// The client belongs to this app, and speaks the protocol of this session.
    Admitted(Arc<App>, GuardedSession),
    /// The client only receives the reason for its end.
    Refused(Farewell),
}

impl NewClient {
    /// Whether it subscribes without further input, as a stream does.
    pub fn brings_subscriptions(&self) -> bool {
        matches!(self, Self::Admitted(_, session) if session.profile().transport == Transport::Stream)
    }
}

/// What a worker receives from the edge and from shells. The order matters within one channel.
#[derive(Debug, Clone)]
pub enum Input {
    /// A step that concerns all subscribers of a channel. All workers share its encodings.
    Broadcast(Arc<Broadcast>),
    /// A step that answers some clients of a channel.
    Step(ChannelKey, Step),
    /// The message of a client was not published, or the outcome is unknown.
    NotPublished(Publisher, ErrorCode),
    /// The answer to a lookup. It is dropped if the connection has ended.
    Answer(Lookup, Opaque),
    /// A lookup gets no answer because of a bug. Its connection is closed.
    LookupPanicked(Lookup),
    /// The answer to a rewind. After an error, the worker may ask again at once.
    Rewound(Rewinder, Result<Arc<Rewound>, ErrorCode>),
    /// Something that the shell of a protocol tells all its sessions.
    Announcement(Opaque),
    /// The rules of channels have changed.
    Rules(Arc<NamespaceRules>),
    /// The revocations of users, or the leases on them, have changed. No snapshot may be left out.
    Revocations(Arc<Revocations>),
    /// Move this many clients to other gateways, if there are so many that can be moved.
    Move(usize, Arc<MoveOrder>),
}

/// What the driver does for a worker.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Call [`Worker::writable`](super::Worker::writable) as soon as the socket of this client
    /// takes data again.
    AwaitRoom(ConnectionIndex),
    /// Stop reading the socket of this client, but notice its end.
    Pause(ConnectionIndex),
    /// Read it again.
    Resume(ConnectionIndex),
    /// Send an order for a client. The driver sets `accepted_at`. If the edge has no
    /// room, it returns [`Input::NotPublished`].
    Publish(Publisher, OwnerRequest),
    /// Ask the shell of the client's protocol, and return [`Input::Answer`].
    Lookup(Lookup),
    /// Ask the owner for a page, after the worker's news for the edge, and return [`Input::Rewound`].
    Rewind(Rewinder),
    /// This client has left, and needs no answers to its lookups and rewinds.
    Abandon(ConnectionIndex),
    /// Pass this to the shell of the client's protocol.
    Report(Opaque),
    /// Log that this client was disconnected for reading too slowly, with some of its channels.
    TooSlow(ConnectionIndex, Vec<ChannelKey>),
    /// Tell operators that a client with this many bytes was disconnected for lack of memory.
    TooLarge(usize),
    /// Pass this to the record and the traces. It has no time yet, and is not
    /// [dated](proto::console::Event::date).
    Observed(Box<proto::console::Event>),
    /// Update metrics.
    Count(Count),
}

/// A question of a session, and the client that waits for the answer.
#[derive(Debug, Clone, PartialEq)]
pub struct Lookup {
    /// What the shell should find.
    pub question: Opaque,
    /// What it costs.
    pub work: Work,
    /// The client.
    pub index: ConnectionIndex,
    pub(super) connection: ConnectionId,
    pub(super) request: Option<RequestId>,
}

/// A subscription that waits for a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rewinder {
    /// The question for the owner.
    pub read: Read,
    /// The client.
    pub index: ConnectionIndex,
    pub(super) connection: ConnectionId,
    pub(super) number: u64,
}

/// The client that has caused an order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publisher {
    /// Its worker.
    pub worker: WorkerId,
    /// Its place there. Another connection may have that place when the answer arrives.
    pub index: ConnectionIndex,
    /// Its connection.
    pub connection: ConnectionId,
    /// The event of its message. `None`: the worker has made the order, and the client does not
    /// learn of a failure.
    pub event: Option<Arc<str>>,
    /// The request of its message.
    pub request: Option<RequestId>,
}

/// What metrics count.
#[derive(Debug, Clone, PartialEq)]
pub enum Count {
    /// A client was connected.
    Connected(AppId, Transport),
    /// A client was disconnected.
    Disconnected {
        /// Its app.
        app: AppId,
        /// Its transport.
        transport: Transport,
        /// The label of the metric.
        reason: &'static str,
        /// How long it was connected.
        lasted: Duration,
        /// Whether it had a subscription that it cannot resume.
        is_plain: bool,
        /// Whether its attempt to connect had succeeded.
        was_accepted: bool,
    },
    /// A client has its first subscription that it cannot resume.
    Plain,
    /// A subscription was acknowledged, and its channel is not internal.
    Subscribed,
    /// A request of a client has ended.
    Concluded {
        /// The app of the client.
        app: AppId,
        /// How it is connected.
        transport: Transport,
        /// What it has asked for.
        operation: Operation,
        /// The result.
        outcome: Outcome,
        /// Who it is, if the request was refused.
        caller: Option<proto::outcome::Refused>,
        /// Whether status has counted enough refusals of this client.
        is_repeated: bool,
    },
    /// A session has refused a publish of its client. The shell counts all others.
    RefusedPublish(Outcome),
    /// A subscription that was counted has ended, and its connection stays.
    Unsubscribed {
        /// Whether the client has asked for that.
        is_by_client: bool,
    },
    /// This many subscriptions ended with their connection.
    LostSubscriptions(usize),
    /// A client sent a command. Contains the label of the metric.
    Received(Transport, &'static str),
    /// A WebSocket client sent a compressed message.
    Inflated {
        /// Bytes by which it was shorter than the plain message.
        saved: u64,
    },
    /// A WebSocket client sent invalid input. Contains the label of the metric.
    Invalid(&'static str),
    /// A signature was refused. Contains the label of the metric.
    AuthFailed(&'static str),
    /// A client exceeded a limit.
    Limited(Limiter),
    /// A client was disconnected because it reads too slowly.
    CutOff,
    /// A connection has ended with a panic in its session, its lookup or its encoder.
    Panicked,
    /// A client was disconnected so that it connects to another gateway.
    Moved {
        /// Whether it can resume all its channels. If not, it may miss publications.
        resumes: bool,
    },
    /// A client resumed a channel without a gap.
    Resumed {
        /// Whether it had missed publications.
        missed: bool,
    },
    /// A client wanted to resume a channel from a position that its session cannot use.
    NotResumed,
    /// A client resumed a channel with a gap.
    ResumedWithGap(ChannelKey, GapReason),
    /// Deliveries in a channel of this app.
    Delivered(AppId, Counts),
    /// A publication has reached all its recipients.
    Swept {
        /// Connections that it was sent to.
        recipients: usize,
        /// Their share of all connections of the worker.
        share: f64,
        /// When the publication was accepted.
        accepted_at: UnixTime,
    },
}

/// Deliveries of one slice.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Messages that were written or queued.
    pub delivered: u64,
    /// Clients that were left out because they are being disconnected.
    pub closing: u64,
    /// Clients whose connection was lost.
    pub gone: u64,
    /// Clients that fell behind.
    pub fell_behind: u64,
    /// Publications that were left out for them.
    pub left_out: u64,
    /// Bytes by which compression has shortened the deliveries.
    pub saved: u64,
    /// By [`Transport`], in the order of its variants.
    pub sent: [Sent; 2],
}

impl Counts {
    pub(super) fn add(&mut self, transport: Transport, sent: Sent, saved: u64) {
        self.saved += saved;
        self.delivered += sent.messages;
        self.sent[transport as usize].messages += sent.messages;
        self.sent[transport as usize].bytes += sent.bytes;
    }
}

impl Input {
    /// The [places](Broadcast::places) that it takes in a queue.
    pub fn places(&self) -> usize {
        let missed = match self {
            Self::Broadcast(broadcast) => return broadcast.places(),
            Self::Step(_, step) => step.missed(),
            _ => &[],
        };
        1 + missed.iter().map(|it| it.bytes()).sum::<usize>() / PLACE_BYTES
    }

    /// The input for one step. `origin` returns the channel's shard, and the fence under
    /// which its publications arrive.
    pub fn from_step(
        now: Timestamp,
        namespace_rules: &NamespaceRules,
        key: ChannelKey,
        step: Step,
        origin: impl FnOnce(&ChannelKey) -> (ShardId, Fence),
    ) -> Self {
        let rules = namespace_rules.rules(&key);
        let broadcast = match step {
            Step::Deliver {
                epoch, publication, ..
            } => {
                let (shard, fence) = origin(&key);
                let keeps = if rules.is_cache && publication.is_cached() {
                    RetainedChange::Itself(now)
                } else if publication.is_clear() {
                    RetainedChange::Other(None)
                } else {
                    RetainedChange::AsBefore
                };
                let broadcast = Broadcast::publication(key, epoch, publication);
                broadcast.from(shard, fence).keeping(keeps)
            }
            Step::Gap { gap, kept, .. } => {
                let kept = kept.map(|kept| Broadcast::kept(key.clone(), kept));
                Broadcast::gap(key, gap).keeping(RetainedChange::Other(kept))
            }
            Step::Members {
                position,
                came,
                went,
                ..
            } => Broadcast::new(key, position, Content::Members { came, went }),
            Step::Count {
                position, count, ..
            } => Broadcast::new(key, position, Content::Count(count)),
            answer => return Self::Step(key, answer),
        };
        Self::Broadcast(Arc::new(broadcast.under(&rules)))
    }
}
