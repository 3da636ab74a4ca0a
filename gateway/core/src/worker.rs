//! The connections of one core, and all decisions about them: which client receives what,
//! what waits to be written, which client is disconnected and why. The gateway runs one [`Worker`]
//! per thread; the simulation runs the same one. What the bytes of a client mean is decided by its
//! [`Session`](crate::protocol::Session).
//!
//! ```text
//!  bytes of clients ───▶ receive ─┐                      ┌─▶ sockets, written directly
//!  steps of channels ──▶ handle ──┼─▶ the parts ─────────┼─▶ Effect: wait, publish, look up, count
//!  time ───────────────▶ tick ────┘                      └─▶ next_for_edge: edge::Input
//! ```
//!
//! Each part owns its state, and borrows only parts that are listed above it:
//!
//! | part | state |
//! |---|---|
//! | `Clients` | sockets, sessions, outboxes, the budget, the accounts of work, the revocations of users |
//! | `Timers`, `Moving` | when each client is due; recent traffic |
//! | `Channels` | subscriptions, waiting broadcasts, `Counting` |
//! | `Watchlists`, `Presence` | first states of watched users; joins and exits for the edge |
//! | `Reports`, `Tallies` | deliveries for the owners; for operators |
//!
//! What `Clients` needs from another part, it queues as a `Task`. The worker performs all tasks
//! before it returns, so no part is called while it is in the middle of a change.
//!
//! A worker writes to sockets itself, by [`io::Write`], instead of returning an effect for
//! each write: one publication can have 100,000 recipients. The socket must not block.
//!
//! The driver calls the methods in this order, and performs the effects after each call:
//!
//! 1. Any number of inputs: [`open`](Worker::open), [`receive`](Worker::receive),
//!    [`handle`](Worker::handle), [`writable`](Worker::writable), [`tick`](Worker::tick).
//! 2. [`next_for_edge`](Worker::next_for_edge), while the edge has room.
//! 3. [`next_slice`](Worker::next_slice), [`deliver`](Worker::deliver) and
//!    [`finish`](Worker::finish), for as many slices as it has time for.
//! 4. [`flush`](Worker::flush), which writes what has been queued.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::app::Apps;
use proto::channel::ChannelKey;
use proto::console::Subject;
use proto::deliveries::WorkerTally;
use proto::time::{Timestamp, UnixTime};

use crate::admission::users::UserCounts;
use crate::broadcast::Broadcast;
use crate::drain::{Leaving, Pace};
use crate::edge;
use crate::fanout::Slice;
use crate::hub::Role;
use crate::memory::Growth;
use crate::protocol::{Close, CloseReason, Notice, grant_in};
use crate::step::Step;
use crate::websocket::Message;
use crate::workers::{ConnectionIndex, WorkerId};

mod account;
mod beginnings;
mod channels;
mod client;
mod clients;
mod counting;
mod delivery;
mod follows;
mod guarded_session;
mod inspecting;
mod interface;
mod memberships;
mod memory;
mod misses;
mod moving;
mod observed;
mod presence;
mod receiving;
mod reports;
mod resuming;
mod rewinding;
mod rules;
mod tallies;
mod timers;
mod users;
mod watching;
mod writing;

pub use crate::output::Sent;
pub use crate::protocol::Transport;
use channels::Channels;
pub use clients::Remote;
use clients::{Clients, Task};
use delivery::Delivery;
pub use guarded_session::GuardedSession;
pub use inspecting::{Selection, Subscribers};
pub use interface::{
    Config, Count, Counts, Effect, Input, Lookup, NewClient, Opening, Publisher, Rewinder,
};
pub use moving::MoveOrder;
use moving::Moving;
use presence::{Presence, Welcome};
use receiving::Reader;
use reports::Reports;
use tallies::Tallies;
use timers::Timers;
use watching::Watchlists;
use writing::Writer;

/// A larger list of members is written before the next input.
const UNFLUSHED_BYTES_MAX: usize = 16 * 1_024;

/// The clients of one thread, with sockets of type `S`.
#[derive(Debug)]
pub struct Worker<S> {
    id: WorkerId,
    clients: Clients<S>,
    channels: Channels,
    presence: Presence,
    growth: Growth,
    watchlists: Watchlists,
    timers: Timers,
    moving: Moving,
    reports: Reports,
    tallies: Tallies,
    /// Set while the gateway disconnects its clients.
    leaving: Option<Leaving>,
}

impl<S: io::Write> Worker<S> {
    /// A worker without clients.
    pub fn new(id: WorkerId, config: Config, now: Timestamp) -> Self {
        Self {
            id,
            channels: Channels::new(Arc::clone(&config.namespace_rules)),
            clients: Clients::new(id, config, now),
            presence: Presence::default(),
            growth: Growth::default(),
            watchlists: Watchlists::default(),
            timers: Timers::new(now),
            moving: Moving::default(),
            reports: Reports::default(),
            tallies: Tallies::default(),
            leaving: None,
        }
    }

    /// Sets the number of workers that share the pace of connections that are closed in turn.
    #[must_use]
    pub fn among(mut self, workers: usize) -> Self {
        self.clients.share_turns(workers);
        self
    }

    /// Sets whether each connection and subscription is [reported](Effect::Observed), for the log.
    #[must_use]
    pub fn logged(mut self, is_logged: bool) -> Self {
        self.clients.observer.is_logged = is_logged;
        self
    }

    /// Sets the [places](Input::places) of the publications that may wait for their delivery.
    #[must_use]
    pub fn with_places(mut self, places: usize) -> Self {
        self.channels.fanout.waiting_max = Some(places);
        self
    }

    /// Sets the counts of users' connections, which all workers of a gateway share.
    #[must_use]
    pub fn with_user_counts(mut self, counts: UserCounts) -> Self {
        self.clients.share_counts(counts);
        self
    }

    /// Takes a new connection.
    pub fn open(
        &mut self,
        now: Timestamp,
        opening: Opening<S>,
        effects: &mut Vec<Effect>,
    ) -> ConnectionIndex {
        self.open_from(now, opening, &Remote::default(), effects)
    }

    /// Takes a new connection, and what operators see of its request.
    pub fn open_from(
        &mut self,
        now: Timestamp,
        opening: Opening<S>,
        remote: &Remote,
        effects: &mut Vec<Effect>,
    ) -> ConnectionIndex {
        self.advance(now);
        let client = self.clients.open(&self.channels.hub, opening, remote);
        self.settle(effects);
        client
    }

    /// Takes bytes from a client. Returns whether it is still connected.
    pub fn receive(
        &mut self,
        now: Timestamp,
        client: ConnectionIndex,
        bytes: &[u8],
        effects: &mut Vec<Effect>,
    ) -> bool {
        self.advance(now);
        let waiting = self.clients.waiting_frames(client);
        self.clients.observer.before_input = waiting.map(|frames| (client, frames));
        let (events, violation) = self.reader(client).decode(bytes);
        for event in events {
            let message = self.reader(client).accept(event);
            let mut rest = message.as_ref().map(Message::frame);
            while let Some(frame) = rest {
                rest = self.reader(client).command(frame);
                self.settle(effects);
            }
        }
        if let Some(close) = violation {
            self.reader(client).reject(close);
        }
        self.timers.schedule_session(&mut self.clients, client);
        self.settle(effects);
        self.clients.recount(client);
        self.clients.observer.before_input = None;
        self.clients.get(client).is_some()
    }

    /// Takes an input from the edge or from a shell.
    pub fn handle(&mut self, now: Timestamp, input: Input, effects: &mut Vec<Effect>) {
        self.advance(now);
        // Each member gets its own copy of a list. Only a flush counts it, and makes room.
        let is_large = matches!(&input, Input::Step(_, Step::Welcome { users, .. })
            if users.bytes() > UNFLUSHED_BYTES_MAX);
        let (clients, hub) = (&mut self.clients, &self.channels.hub);
        match input {
            Input::Broadcast(broadcast) => self.broadcast(broadcast),
            Input::Step(key, step) => self.step(&key, step),
            Input::NotPublished(
                Publisher {
                    index,
                    connection,
                    event,
                    request,
                    ..
                },
                code,
            ) => {
                if let Some(event) = &event
                    && clients.is_connected(index, connection)
                {
                    clients.notify(
                        hub,
                        index,
                        Notice::NotPublished {
                            event,
                            code,
                            request,
                        },
                    );
                }
            }
            Input::Answer(lookup, answer) => {
                if clients.is_connected(lookup.index, lookup.connection) {
                    let (question, request) = (&lookup.question, lookup.request);
                    if let Some(account) = clients.account(lookup.index) {
                        account.end(lookup.work);
                    }
                    clients.check_lease(lookup.index);
                    if let Some(grant) = grant_in(&answer).filter(|grant| grant.user.is_some()) {
                        clients.show_token(lookup.index, grant.issued_at);
                    }
                    clients.notify(
                        hub,
                        lookup.index,
                        Notice::Answer {
                            question,
                            answer: &answer,
                            request,
                        },
                    );
                    self.timers.schedule_session(clients, lookup.index);
                    clients.recount(lookup.index);
                }
            }
            Input::LookupPanicked(lookup) => {
                if clients.is_connected(lookup.index, lookup.connection) {
                    clients.close_after_panic(lookup.index);
                }
            }
            Input::Rewound(rewinder, page) => {
                let (channels, presence) = (&mut self.channels, &mut self.presence);
                rewinding::answer(clients, channels, presence, rewinder, page);
            }
            Input::Announcement(announcement) => {
                for client in clients.staying().collect::<Vec<_>>() {
                    clients.notify(hub, client, Notice::Announcement(&announcement));
                }
            }
            Input::Rules(namespace_rules) => {
                rules::replace(clients, &mut self.channels, namespace_rules)
            }
            Input::Revocations(revocations) => clients.set_revocations(revocations),
            Input::Move(most, order) => self.moving.move_clients(clients, hub, most, &order),
        }
        self.settle(effects);
        if is_large {
            self.flush(effects);
        }
    }

    /// Sets the time for inputs that have none.
    pub fn advance(&mut self, now: Timestamp) {
        self.clients.now = now;
    }

    /// A client has closed its connection, or the connection is lost.
    pub fn lost(&mut self, client: ConnectionIndex, effects: &mut Vec<Effect>) {
        self.clients.lose(client);
        self.settle(effects);
    }

    /// Input of this client has made the worker panic.
    pub fn panicked(&mut self, client: ConnectionIndex, effects: &mut Vec<Effect>) {
        self.clients.close_after_panic(client);
        self.settle(effects);
    }

    /// The socket of a client takes data again. Returns whether it is still full, so that
    /// the driver must wait again.
    pub fn writable(&mut self, client: ConnectionIndex, effects: &mut Vec<Effect>) -> bool {
        let is_full = self.writer().writable(client);
        self.clients.recount(client);
        self.settle(effects);
        is_full
    }

    /// Checks the timers of the clients that are due, but of at most `most`. Returns whether there
    /// are more. To be called about once per second.
    pub fn tick(&mut self, now: Timestamp, most: usize, effects: &mut Vec<Effect>) -> bool {
        self.advance(now);
        let has_more = self
            .timers
            .tick(&mut self.clients, &self.channels.hub, most);
        self.settle(effects);
        if !has_more {
            self.reports.is_due = true;
            self.clients.check_budget();
            if self.clients.shrink() {
                self.channels.hub.shrink();
            }
            self.channels.hub.shrink_channels();
            self.presence.shrink();
        }
        has_more
    }

    /// The apps have changed: clients continue with the new settings of their app, or are
    /// disconnected if it was removed or disabled.
    pub fn replace_apps(&mut self, now: Timestamp, apps: &Apps, effects: &mut Vec<Effect>) {
        for client in self.clients.staying().collect::<Vec<_>>() {
            self.check_app(now, client, apps, effects);
        }
    }

    /// Applies the apps to one client. New clients also need this: the apps can change between
    /// their admission and [`open`](Self::open).
    pub fn check_app(
        &mut self,
        now: Timestamp,
        client: ConnectionIndex,
        apps: &Apps,
        effects: &mut Vec<Effect>,
    ) {
        self.advance(now);
        self.clients.check_app(client, apps);
        self.settle(effects);
    }

    /// Whether [`Self::next_for_edge`] may have an input.
    pub fn has_news(&self) -> bool {
        self.channels.has_news()
            || self.presence.has_news()
            || self.reports.is_due
            || self.channels.counting.is_large()
            || self.clients.has_applied_revocations()
    }

    /// The next input for the edge. Call it only if the edge has room.
    pub fn next_for_edge(&mut self) -> Option<edge::Input> {
        if let Some(number) = self.clients.take_applied_revocations() {
            let worker = self.id;
            return Some(edge::Input::RevocationsApplied { worker, number });
        }
        // Channels first: a client can only be a member of a channel that is followed.
        let news = self.channels.next_for_edge(self.id);
        let news = news.or_else(|| self.presence.next_for_edge());
        self.reports.is_due |= self.channels.counting.is_large();
        if news.is_some() || !self.reports.is_due {
            return news;
        }
        let report = self.reports.take(self.id);
        let report = report.or_else(|| self.channels.counting.take(self.id, &self.channels.hub));
        self.reports.is_due = report.is_some();
        report
    }

    /// The next publications and the subscribers that receive them: some of a channel.
    pub fn next_slice(&mut self) -> Option<Slice> {
        self.channels.fanout.next(&mut self.channels.hub)
    }

    /// Sends the publications of a slice to its subscribers. Returns the number of
    /// deliveries.
    pub fn deliver(&mut self, slice: &Slice, effects: &mut Vec<Effect>) -> u64 {
        let deliveries = self.delivery().sweep(slice);
        self.settle(effects);
        deliveries
    }

    /// A slice has been delivered, in this time and until now.
    pub fn finish(
        &mut self,
        slice: &Slice,
        deliveries: u64,
        busy: Duration,
        now: UnixTime,
        effects: &mut Vec<Effect>,
    ) {
        let total = reports::measure(&mut self.clients, slice, deliveries, busy, now);
        self.reports.add(slice, total);
        if slice.last {
            let listeners = self.channels.hub.listeners(slice.channel);
            self.tallies.add(slice, listeners, now);
        }
        self.channels.finish(slice);
        self.settle(effects);
    }

    /// What was delivered in which channels since the last call. `None`: nothing.
    pub fn take_tally(&mut self) -> Option<WorkerTally> {
        self.tallies.take(self.id)
    }

    /// Writes all that has been queued.
    pub fn flush(&mut self, effects: &mut Vec<Effect>) {
        self.clients.close_turns();
        self.writer().flush();
        // A written answer lets held commands go on, which can write in turn.
        while self.clients.has_tasks() {
            self.settle(effects);
            self.writer().flush();
        }
        if !self.clients.observer.deliveries.is_empty() {
            self.clients.emit_deliveries(None);
        }
        self.settle(effects);
    }

    /// Begins to disconnect all clients at this pace. `workers`: the number of workers that
    /// share the pace.
    pub fn begin_to_leave(&mut self, now: Timestamp, pace: Pace, workers: usize) {
        self.leaving = Some(Leaving::begin(
            now,
            self.clients.staying().count(),
            pace,
            workers,
        ));
    }

    /// Disconnects the clients that are due. Returns whether none is left.
    pub fn leave_on(&mut self, now: Timestamp, effects: &mut Vec<Effect>) -> bool {
        self.advance(now);
        let staying = self.clients.staying().count();
        let due = self
            .leaving
            .as_mut()
            .map_or(0, |leaving| leaving.due(now, staying));
        self.clients.send_away(due, CloseReason::GoingAway);
        self.settle(effects);
        staying == due
    }

    /// Disconnects all clients at once.
    pub fn leave_now(&mut self, now: Timestamp, reason: CloseReason, effects: &mut Vec<Effect>) {
        self.advance(now);
        self.clients.send_away(usize::MAX, reason);
        self.settle(effects);
    }

    /// Closes the connections that an operator sees for a subject. Returns their number.
    pub fn disconnect(
        &mut self,
        now: Timestamp,
        subject: &Subject,
        effects: &mut Vec<Effect>,
    ) -> usize {
        self.advance(now);
        let closed = users::disconnect(&mut self.clients, subject);
        self.settle(effects);
        closed
    }

    /// Whether the socket of a client is [paused](Effect::Pause).
    pub fn is_paused(&self, client: ConnectionIndex) -> bool {
        let account = self
            .clients
            .get(client)
            .and_then(|client| client.open()?.account.as_deref());
        account.is_some_and(|account| account.is_paused)
    }

    /// Whether a question of a session is unanswered, or input is held.
    pub fn has_open_work(&self) -> bool {
        self.clients.has_open_work()
    }

    /// The number of connections, including those that are being closed.
    pub fn connections(&self) -> usize {
        self.clients.len()
    }

    /// The socket of a client.
    pub fn socket(&mut self, client: ConnectionIndex) -> Option<&mut S> {
        Some(&mut self.clients.get_mut(client)?.socket)
    }

    /// Whether so many publications wait that the worker should take no more inputs.
    pub fn is_full(&self) -> bool {
        self.channels.fanout.is_full()
    }

    /// Whether publications wait for delivery.
    pub fn has_work(&self) -> bool {
        !self.channels.fanout.is_idle()
    }

    /// The number of subscribers that a sweep of this channel would visit.
    pub fn audience(&self, key: &ChannelKey) -> usize {
        let hub = &self.channels.hub;
        hub.live(key).map_or(0, |channel| hub.audience(channel))
    }

    /// All subscriptions, also those that are pending or internal.
    pub fn subscriptions(&self) -> usize {
        self.channels.hub.subscriptions()
    }

    /// The bytes that wait for clients.
    pub fn waiting_bytes(&self) -> usize {
        self.clients.budget.waiting()
    }

    fn broadcast(&mut self, broadcast: Arc<Broadcast>) {
        self.delivery().inform_waiting_members(&broadcast);
        self.delivery().end_waiting_users(&broadcast);
        let Channels {
            hub,
            fanout,
            counting,
            ..
        } = &mut self.channels;
        counting.observe(hub, &broadcast);
        if let Some(channel) = hub.live(&broadcast.key) {
            self.moving.measure(self.clients.now, channel, &broadcast);
            fanout.push(channel, broadcast, hub.audience(channel));
        }
    }

    fn step(&mut self, key: &ChannelKey, step: Step) {
        match step {
            Step::Attached {
                follow,
                position,
                kept,
                ..
            } => {
                self.channels
                    .attached(&mut self.clients, key, follow, position, kept);
            }
            Step::Resumed {
                cursor,
                resumption,
                changes_after,
                ..
            } => self
                .delivery()
                .resume(key, cursor, &resumption, changes_after),
            Step::Welcome {
                place,
                connection,
                position,
                users,
                count,
                kept,
                missed,
            } => {
                if self.clients.is_connected(place.index, connection) {
                    self.presence.welcomed(place.index, key);
                    let welcome = Welcome {
                        position,
                        users,
                        count,
                        kept,
                        missed,
                    };
                    welcome.send(&mut self.delivery(), place.index, key);
                }
            }
            Step::Registered {
                place,
                connection,
                result,
            } => {
                if self.clients.is_connected(place.index, connection) {
                    let (clients, hub) = (&mut self.clients, &self.channels.hub);
                    self.presence
                        .registered(clients, hub, place.index, key, result);
                    self.timers.schedule_session(clients, place.index);
                }
            }
            Step::Displaced { place, connection } => {
                if self.clients.is_connected(place.index, connection) {
                    let message = "the list of members has filled meanwhile; connect again";
                    let close = Close::new(CloseReason::GoingAway, message);
                    self.clients.close(place.index, &close);
                }
            }
            Step::Refused {
                place,
                connection,
                code,
            } => {
                if self.clients.is_connected(place.index, connection) {
                    self.presence.refused(place.index, key);
                    self.channels
                        .refuse(&mut self.clients, place.index, key, code);
                }
            }
            Step::Delayed { cause, .. } => self.channels.delayed(&mut self.clients, key, cause),
            Step::Deliver { .. }
            | Step::Gap { .. }
            | Step::Members { .. }
            | Step::Count { .. }
            | Step::Stored { .. } => {
                unreachable!("it concerns all subscribers, or only the edge")
            }
        }
    }

    /// Performs the queued tasks, and those that they cause. Then hands the effects out.
    fn settle(&mut self, effects: &mut Vec<Effect>) {
        loop {
            while let Some((client, task)) = self.clients.next_task() {
                self.perform(client, task);
                self.clients.recount(client);
            }
            if !self.clients.close_panicked() {
                break;
            }
        }
        effects.append(&mut self.clients.effects);
    }

    fn perform(&mut self, client: ConnectionIndex, task: Task) {
        let Self {
            clients,
            channels,
            presence,
            watchlists,
            timers,
            ..
        } = self;
        match task {
            Task::Subscribe(subscription) => channels.subscribe(clients, client, &subscription),
            Task::Join(subscription, user) => {
                users::before_join(clients, channels, client, &subscription, &user.id);
                presence.join(clients, channels, client, &subscription, user)
            }
            Task::Enter(channel, user, promotion) => {
                presence.register(clients, channels, client, channel, Some((user, promotion)))
            }
            Task::Attend(channel) => presence.register(clients, channels, client, channel, None),
            Task::Listen(channel) => {
                if let Some(connection) = clients.connection(client) {
                    (channels.hub).set_role(client, &connection.key(channel), Role::Listener);
                }
            }
            Task::Filter(channel, encoding) => {
                if let Some(connection) = clients.connection(client) {
                    (channels.hub).filter(client, &connection.key(channel), encoding);
                }
            }
            Task::Identify(channel) => users::follow(clients, channels, client, channel),
            Task::Unsubscribe(channel, _) if channel.user().is_some() => {}
            Task::Unsubscribe(channel, is_repeated) => {
                if let Some(connection) = clients.connection(client) {
                    let key = connection.key(channel);
                    let (now, connection) = (clients.now, connection.id());
                    presence.exit(now, channels, client, connection, &key, is_repeated);
                    channels.unsubscribe(clients, client, &key);
                }
            }
            Task::Watch(watchlist) => {
                watchlists.watch(clients, channels, presence, client, &watchlist)
            }
            Task::HeldCommand => {
                self.reader(client).held_command();
                self.timers.schedule_session(&mut self.clients, client);
            }
            Task::Forbid(key, position) => self.delivery().forbid(client, &key, position),
            Task::CatchUp => channels.catch_up(client),
            Task::Recount(app) => channels.begin_counting(clients, client, &app),
            Task::Relist => presence.relist(clients, channels, client),
            Task::Schedule => timers.schedule(clients, client),
            Task::Depart(departure) => {
                presence.exit_all(channels, client, &departure);
                watchlists.remove(client);
                channels.observe_close(clients, client, *departure.ending);
                channels.remove(clients, client, &departure.app);
            }
        }
    }

    fn reader(&mut self, client: ConnectionIndex) -> Reader<'_, S> {
        Reader {
            clients: &mut self.clients,
            hub: &self.channels.hub,
            index: client,
        }
    }

    fn writer(&mut self) -> Writer<'_, S> {
        Writer {
            clients: &mut self.clients,
            hub: &self.channels.hub,
        }
    }

    fn delivery(&mut self) -> Delivery<'_, S> {
        Delivery {
            clients: &mut self.clients,
            channels: &mut self.channels,
            watchlists: &mut self.watchlists,
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
