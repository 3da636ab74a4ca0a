//! The connections of one core, and all decisions about them: which client receives what,
//! what waits to be written, which client is disconnected and why. The gateway runs one [`Worker`]
//! per thread; the simulation runs the same one.
//!
//! ```text
//!  bytes of clients ───▶ receive ─┐                      ┌─▶ sockets, written directly
//!  steps of channels ──▶ handle ──┼─▶ Hub, Fanout, ──────┼─▶ Effect: wait, publish, count
//!  time ───────────────▶ tick ────┘   clients            └─▶ next_for_edge: edge::Input
//! ```
//!
//! A worker writes to sockets itself, by [`io::Write`], instead of returning an effect for
//! each write: one publication can have 100,000 recipients. The socket must not block.
//!
//! The driver calls the methods in this order:
//!
//! 1. Any number of inputs: [`open`](Worker::open), [`receive`](Worker::receive),
//!    [`handle`](Worker::handle), [`writable`](Worker::writable), [`tick`](Worker::tick).
//! 2. [`next_for_edge`](Worker::next_for_edge), while the edge has room.
//! 3. [`next_slice`](Worker::next_slice), [`deliver`](Worker::deliver) and
//!    [`finish`](Worker::finish), for as many slices as it has time for.
//! 4. [`flush`](Worker::flush), which writes what has been queued.
//!
//! It performs the effects after each call, in order.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::id::{AppId, ConnectionId, GatewayRef};
use proto::namespace::Namespaces;
use proto::outcome::Outcome;
use proto::shard::{Fence, ShardId};
use proto::time::{Timestamp, UnixTime};
use slab::Slab;

use super::attachment::Step;
use super::broadcast::{Broadcast, Keeps};
use super::budget::Budget;
use super::connection;
use super::deliveries::Deliveries;
use super::edge;
use super::fanout::Fanout;
use super::hub::{ConnectionIndex, Hub};
use super::leaving::Leaving;
use super::limits::Limiter;
use super::uplink::Order;
use super::wheel::Wheel;
use super::workers::WorkerId;
use crate::protocol::mastodon::session::Change;
use crate::protocol::mastodon::stream::Answer;
use crate::protocol::mastodon::{TokenId, recheck};
use crate::protocol::session;

mod apps;
mod care;
mod channels;
mod client;
mod closing;
mod counting;
mod delivery;
mod mastodon;
mod moving;
mod presence;
mod receiving;
mod reloading;
mod resuming;
mod watching;
mod writing;

use channels::PendingFollow;
use client::Client;
pub use client::{NewClient, Opening, Transport};
pub use delivery::Counts;
pub use mastodon::Lookup;
pub use moving::MoveOrder;
use reloading::Reloading;

/// What a worker receives from the edge. The order matters within one channel.
#[derive(Debug, Clone)]
pub enum Input {
    /// A step that concerns all subscribers of a channel. All workers share its encodings.
    Broadcast(Arc<Broadcast>),
    /// A step that answers some clients of a channel.
    Step(ChannelKey, Step),
    /// The event of a client was not published, or the outcome is unknown.
    NotPublished(Publisher, ErrorCode),
    /// Mastodon's database has answered.
    LookedUp(Lookup, Answer),
    /// These tokens of Mastodon are no longer valid. They are sorted.
    Revoked(Arc<[TokenId]>),
    /// Move this many clients to other gateways, if there are so many that can be moved.
    Move(usize, Arc<MoveOrder>),
}

/// What the driver does for a worker.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// Call [`Worker::writable`] as soon as the socket of this client takes data again.
    AwaitRoom(ConnectionIndex),
    /// Publish the event of a client. The driver sets `accepted_at`. If the edge has no
    /// room, it returns [`Input::NotPublished`].
    Publish(Publisher, Order),
    /// Ask Mastodon's database, and return [`Input::LookedUp`].
    LookUp(Lookup),
    /// A stream of Mastodon has begun or ended.
    Stream(Transport, Change),
    /// Pass this on to the check of Mastodon's tokens.
    Recheck(recheck::Input),
    /// Count: a client of Mastodon has lost events.
    Reload,
    /// Log that this client was disconnected for reading too slowly, with some of its channels.
    TooSlow(ConnectionIndex, Vec<ChannelKey>),
    /// Update metrics.
    Count(Count),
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
    },
    /// A client has its first subscription that it cannot resume.
    Plain,
    /// A client of this app subscribed to a channel.
    Subscribed(AppId),
    /// A subscription of a client of this app was refused.
    SubscriptionRefused(AppId, Outcome),
    /// Clients ended this many subscriptions.
    Unsubscribed(usize),
    /// This many subscriptions ended with their connection.
    LostSubscriptions(usize),
    /// A WebSocket client sent a command. Contains the label of the metric.
    Received(&'static str),
    /// A WebSocket client sent invalid input. Contains the label of the metric.
    Invalid(&'static str),
    /// A signature was refused. Contains the label of the metric.
    AuthFailed(&'static str),
    /// A client exceeded a limit.
    Limited(Limiter),
    /// A client was disconnected because it reads too slowly.
    CutOff,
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
    /// A client resumed a channel with a gap. Contains the label of the metric.
    ResumedWithGap(&'static str),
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

/// A client that has published an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publisher {
    /// Its worker.
    pub worker: WorkerId,
    /// Its place there. Another connection may have that place when the answer arrives.
    pub index: ConnectionIndex,
    /// Its connection.
    pub connection: ConnectionId,
    /// The name of the event.
    pub event: Arc<str>,
}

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
    /// What happens to slow clients, by channel.
    pub namespaces: Namespaces,
}

/// See the [module](self).
#[derive(Debug)]
pub struct Worker<S> {
    id: WorkerId,
    config: Config,
    /// The first half of all connection ids.
    gateway_half: u64,
    /// Connections admitted so far.
    admitted: u64,
    now: Timestamp,
    hub: Hub,
    fanout: Fanout,
    /// By [`ConnectionIndex`].
    clients: Slab<Client<S>>,
    /// When each client needs attention.
    wheel: Wheel,
    /// Bytes that wait for all clients.
    budget: Budget,
    /// Clients with queued data that has not been offered to the socket yet.
    dirty: Vec<usize>,
    /// Set while the gateway disconnects its clients.
    leaving: Option<Leaving>,
    reloading: Reloading,
    /// Set while the gateway moves clients.
    traffic: Option<moving::Traffic>,
    /// A second, and the empty cache channels that were reported in it.
    misses: (u64, BTreeSet<ChannelKey>),
    /// Follows that the edge does not know yet. Bounded by the channels.
    pending_follows: BTreeMap<ChannelKey, PendingFollow>,
    /// Joins and exits of members that the edge does not know yet, in order. Bounded by the
    /// members.
    memberships: VecDeque<edge::Input>,
    /// Channels whose number of subscribers has changed, in apps that count them.
    recount: BTreeSet<ChannelKey>,
    /// Subscribers at all gateways, as far as they are known.
    counts: HashMap<ChannelKey, u32>,
    /// Deliveries that the edge does not know yet, by shard.
    deliveries: Vec<(Fence, Deliveries)>,
    /// The shards with an entry in `deliveries`.
    delivered_in: Vec<ShardId>,
    /// Counts and deliveries are reported to the edge once per second.
    reports: bool,
    effects: Vec<Effect>,
    /// Reused for each command of a client.
    commands: Vec<session::Effect>,
}

/// Gauges of a worker.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Gauges {
    /// Subscriptions of all clients.
    pub subscriptions: usize,
    /// Channels with subscribers.
    pub channels: usize,
    /// Bytes that wait for clients.
    pub waiting_bytes: usize,
}

impl<S: io::Write> Worker<S> {
    /// A worker without clients.
    pub fn new(id: WorkerId, config: Config, now: Timestamp) -> Self {
        Self {
            id,
            gateway_half: ConnectionId::gateway_half(&config.gateway),
            admitted: 0,
            now,
            hub: Hub::default(),
            fanout: Fanout::default(),
            clients: Slab::new(),
            wheel: Wheel::new(now),
            budget: Budget::new(config.budget_bytes),
            dirty: Vec::new(),
            leaving: None,
            reloading: Reloading::among(1),
            traffic: None,
            misses: Default::default(),
            pending_follows: BTreeMap::new(),
            memberships: VecDeque::new(),
            recount: BTreeSet::new(),
            counts: HashMap::new(),
            deliveries: Vec::new(),
            delivered_in: Vec::new(),
            reports: false,
            effects: Vec::new(),
            commands: Vec::new(),
            config,
        }
    }

    /// Takes an input from the edge.
    pub fn handle(&mut self, now: Timestamp, input: Input, effects: &mut Vec<Effect>) {
        self.now = now;
        match input {
            Input::Broadcast(broadcast) => self.broadcast(broadcast),
            Input::Step(key, step) => self.step(&key, step),
            Input::LookedUp(lookup, answer) => self.looked_up(lookup, answer),
            Input::Revoked(tokens) => self.revoke(&tokens),
            Input::Move(clients, order) => self.move_clients(clients, &order),
            Input::NotPublished(publisher, code) => self.not_published(&publisher, code),
        }
        effects.append(&mut self.effects);
    }

    fn step(&mut self, key: &ChannelKey, step: Step) {
        match step {
            Step::Attached {
                follow,
                position,
                kept,
                ..
            } => self.attached(key, follow, position, kept),
            Step::Resumed {
                cursor, resumption, ..
            } => self.resumed(key, cursor, &resumption),
            Step::Welcome {
                place,
                connection,
                position,
                users,
                count,
                kept,
                missed,
            } => {
                let member = (place.index, connection);
                self.welcome_member(key, member, (position, missed), (users, count), kept);
            }
            Step::Refused {
                place,
                connection,
                code,
            } => self.refuse_member(key, (place.index, connection), code),
            Step::Deliver { .. }
            | Step::Gap { .. }
            | Step::Members { .. }
            | Step::Count { .. }
            | Step::Kept { .. } => unreachable!("it concerns all subscribers, or only the edge"),
        }
    }

    fn broadcast(&mut self, broadcast: Arc<Broadcast>) {
        self.tell_waiting_members(&broadcast);
        self.take_count(&broadcast);
        if let Some(channel) = self.hub.live(&broadcast.key) {
            self.measure(channel, &broadcast);
            let audience = self.hub.audience(channel);
            self.fanout.push(channel, broadcast, audience);
        }
    }

    /// The number of connections, including those that are being closed.
    pub fn connections(&self) -> usize {
        self.clients.len()
    }

    /// The socket of a client.
    pub fn socket(&mut self, client: ConnectionIndex) -> Option<&mut S> {
        let client = self.clients.get_mut(client.0 as usize)?;
        Some(&mut client.socket)
    }

    /// Whether so many publications wait that the worker should take no more inputs.
    pub fn is_full(&self) -> bool {
        self.fanout.is_full()
    }

    /// Whether publications wait for delivery.
    pub fn has_work(&self) -> bool {
        !self.fanout.is_idle()
    }

    /// The number of subscribers that a sweep of this channel would visit.
    pub fn audience(&self, key: &ChannelKey) -> usize {
        self.hub.live(key).map_or(0, |it| self.hub.audience(it))
    }

    /// The current gauges.
    pub fn gauges(&self) -> Gauges {
        Gauges {
            subscriptions: self.hub.subscriptions(),
            channels: self.hub.channels(),
            waiting_bytes: self.budget.waiting(),
        }
    }

    fn count(&mut self, count: Count) {
        self.effects.push(Effect::Count(count));
    }
}

impl Input {
    /// The input for one step. `origin` returns the channel's shard, and the fence under
    /// which its publications arrive.
    pub fn from_step(
        now: Timestamp,
        key: ChannelKey,
        step: Step,
        origin: impl FnOnce(&ChannelKey) -> (ShardId, Fence),
    ) -> Self {
        let broadcast = match step {
            Step::Deliver {
                epoch, publication, ..
            } => {
                let (shard, fence) = origin(&key);
                let keeps = if key.channel.is_cache() && publication.is_cached() {
                    Keeps::Itself(now)
                } else {
                    Keeps::AsBefore
                };
                let broadcast = Broadcast::publication(key, epoch, publication);
                broadcast.from(shard, fence).keeping(keeps)
            }
            Step::Gap { gap, kept, .. } => {
                let kept = kept.map(|kept| Broadcast::kept(key.clone(), kept));
                Broadcast::gap(key, gap).keeping(Keeps::Other(kept))
            }
            Step::Members {
                position,
                came,
                went,
                ..
            } => Broadcast::members(key, position, came, went),
            Step::Count {
                position, count, ..
            } => Broadcast::count(key, position, count),
            answer => return Self::Step(key, answer),
        };
        Self::Broadcast(Arc::new(broadcast))
    }
}

#[cfg(test)]
mod tests;
