//! The table of clients, and the life of a connection: it opens, its session is called, it closes.
//!
//! This part changes no subscription. It queues a [`Task`] for each change that a session asks for,
//! and for each client that leaves. So a client can be closed in the middle of a sweep.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use proto::app::App;
use proto::channel::{ChannelKey, ChannelName};
use proto::id::ConnectionId;
use proto::outcome::{Operation, Outcome};
use proto::position::Position;
use proto::presence::{Promotion, User};
use proto::time::Timestamp;
use slab::Slab;

use super::client::{Client, OpenClient, Stage};
use super::guarded_session::PanicWatch;
use super::{Config, Count, Effect, NewClient, Opening};
use crate::broadcast::Broadcast;
use crate::budget::Budget;
use crate::connection::Connection;
use crate::hub::Hub;
use crate::output::Output;
use crate::protocol::{
    Action, Encoded, Encoding, Farewell, Messages, Profile, Subscription, Transport,
};
use crate::websocket::{Deflater, Inflater};
use crate::workers::{ConnectionIndex, WORKERS_MAX, WorkerId};

mod accounting;
mod apps;
mod closing;
mod deadlines;
mod memory;
mod observing;
mod sessions;
mod turns;
mod users;

pub(super) use closing::{CLIENT_CLOSED, SHUTDOWN};
use deadlines::Deadlines;
use memory::Sizes;
pub(super) use observing::Ending;
use observing::Observer;
pub use observing::Remote;
use turns::Turns;
pub(super) use users::Caller;
use users::Users;

/// Connections for which memory is kept in any case.
const KEPT_CONNECTIONS: usize = 1_024;

#[derive(Debug)]
pub(super) struct Clients<S> {
    pub(super) worker: WorkerId,
    pub(super) config: Config,
    pub(super) now: Timestamp,
    /// Bytes that wait for all clients.
    pub(super) budget: Budget,
    /// For the driver, at the end of the current call.
    pub(super) effects: Vec<Effect>,
    pub(super) observer: Observer,
    pub(super) inflater: Inflater,
    deflater: Deflater,
    sizes: Sizes,
    /// By [`ConnectionIndex`].
    table: Slab<Client<S>>,
    /// The id of the latest connection. Numbers are unique among the workers of the gateway.
    last_id: ConnectionId,
    /// Clients with queued data that has not been offered to the socket yet.
    dirty: Vec<ConnectionIndex>,
    turns: Turns,
    users: Users,
    deadlines: Deadlines,
    tasks: VecDeque<(ConnectionIndex, Task)>,
    /// Reused for each call of a session.
    actions: Vec<Action>,
    panics: PanicWatch,
}

/// What another part must do for a client. The client may have left meanwhile.
#[derive(Debug)]
pub(super) enum Task {
    Subscribe(Subscription),
    Join(Subscription, User),
    Enter(ChannelName, User, Promotion),
    Attend(ChannelName),
    Listen(ChannelName),
    Filter(ChannelName, Encoding),
    Identify(ChannelName),
    /// With whether the client is going to subscribe again.
    Unsubscribe(ChannelName, bool),
    Watch(Watchlist),
    /// The session waits no longer, and the client has sent more.
    HeldCommand,
    /// The client may not resume this channel, and goes on at this position after a gap.
    Forbid(ChannelKey, Position),
    /// The client has fallen behind, and has room again.
    CatchUp,
    /// The app of the client has begun to count subscribers.
    Recount(Arc<App>),
    /// The lists of the client's app have another length.
    Relist,
    /// A timer of the client may be due earlier than planned.
    Schedule,
    /// The session has ended.
    Depart(Departure),
}

/// The fields of [`Action::Watch`].
#[derive(Debug)]
pub(super) struct Watchlist {
    pub(super) own: ChannelName,
    pub(super) users: Vec<Arc<str>>,
    pub(super) encoding: Encoding,
}

/// What the other parts need to know about a client that has left.
#[derive(Debug)]
pub(super) struct Departure {
    pub(super) connection: ConnectionId,
    pub(super) app: Arc<App>,
    /// The label of its end.
    pub(super) reason: &'static str,
    pub(super) ending: Box<Ending>,
}

impl<S: io::Write> Clients<S> {
    pub(super) fn new(worker: WorkerId, config: Config, now: Timestamp) -> Self {
        Self {
            worker,
            now,
            budget: Budget::new(config.budget_bytes),
            effects: Vec::new(),
            observer: Observer::default(),
            inflater: Inflater::default(),
            deflater: Deflater::default(),
            sizes: Sizes::default(),
            table: Slab::new(),
            last_id: ConnectionId {
                gateway: ConnectionId::gateway_half(&config.gateway),
                number: worker.0.into(),
            },
            dirty: Vec::new(),
            turns: Turns::among(1),
            users: Users::default(),
            deadlines: Deadlines::default(),
            tasks: VecDeque::new(),
            actions: Vec::new(),
            panics: PanicWatch::default(),
            config,
        }
    }

    pub(super) fn open(
        &mut self,
        hub: &Hub,
        Opening {
            socket,
            head,
            client,
            compresses,
            has_chunks,
        }: Opening<S>,
        remote: &Remote,
    ) -> ConnectionIndex {
        let now = self.now;
        let output = Output::new(has_chunks, now);
        let index = match client {
            NewClient::Admitted(app, session) => {
                let Profile {
                    transport,
                    accepts_itself,
                    messages,
                    ..
                } = session.profile();
                self.count(Count::Connected(app.id.clone(), transport));
                self.last_id.number += WORKERS_MAX as u64;
                let connection = Connection::new(self.last_id, app, &self.config.limits, now);
                let stage = Stage::Open(OpenClient::new(connection, session));
                let mut client = Client::new(socket, transport, compresses, output, stage);
                if let Some(websocket) = client
                    .websocket
                    .as_mut()
                    .filter(|_| messages == Messages::Batches)
                {
                    websocket.accept_batches();
                }
                let index = self.insert(hub, client, head);
                self.observe_open(index, remote);
                if !accepts_itself {
                    self.conclude(index, Operation::Connect, Outcome::ACCEPTED);
                }
                self.call(hub, index, |session, context| session.open(context));
                index
            }
            NewClient::Refused(farewell) => {
                let transport = match farewell {
                    Farewell::WebSocket { .. } => Transport::WebSocket,
                    Farewell::Stream(_) | Farewell::BrokenStream(_) => Transport::Stream,
                };
                let stage = Stage::Closing { since: now };
                let client = Client::new(socket, transport, compresses, output, stage);
                let index = self.insert(hub, client, head);
                self.send_farewell(index, farewell);
                index
            }
        };
        self.queue(index, Task::Schedule);
        index
    }

    fn insert(&mut self, hub: &Hub, mut client: Client<S>, head: Bytes) -> ConnectionIndex {
        let is_held = client.transport() == Transport::Stream && client.open().is_some();
        if is_held {
            client.output.hold(head);
        } else if !head.is_empty() {
            client.output.push_head(head);
        }
        let index = u32::try_from(self.table.insert(client))
            .expect("a worker has fewer than 2^32 connections");
        let index = ConnectionIndex(index);
        assert!(
            self.tasks.is_empty(),
            "no task is left for an earlier client in this place"
        );
        assert_eq!(
            hub.subscriptions_of(index),
            0,
            "a client leaves with its subscriptions"
        );
        if !is_held {
            self.mark_dirty(index);
        }
        index
    }

    /// The number of connections, including those that are being closed.
    pub(super) fn len(&self) -> usize {
        self.table.len()
    }

    pub(super) fn get(&self, index: ConnectionIndex) -> Option<&Client<S>> {
        self.table.get(index.0 as usize)
    }

    pub(super) fn get_mut(&mut self, index: ConnectionIndex) -> Option<&mut Client<S>> {
        self.table.get_mut(index.0 as usize)
    }

    /// A client, and the deflater if the client has compression.
    pub(super) fn recipient(
        &mut self,
        index: ConnectionIndex,
    ) -> Option<(&mut Client<S>, Option<&mut Deflater>)> {
        let client = self.table.get_mut(index.0 as usize)?;
        let deflater = client.compresses.then_some(&mut self.deflater);
        Some((client, deflater))
    }

    /// `None`: the client has left, or is being closed.
    pub(super) fn open_mut(&mut self, index: ConnectionIndex) -> Option<&mut OpenClient> {
        self.get_mut(index)?.open_mut()
    }

    /// `None`: the client has left, or is being closed.
    pub(super) fn connection(&self, index: ConnectionIndex) -> Option<&Connection> {
        Some(&self.get(index)?.open()?.connection)
    }

    /// Whether this connection still has this place. Every late answer must ask.
    pub(super) fn is_connected(&self, index: ConnectionIndex, id: ConnectionId) -> bool {
        self.connection(index)
            .is_some_and(|connection| connection.id() == id)
    }

    /// The clients that are not being closed.
    pub(super) fn iter_open(&self) -> impl Iterator<Item = (ConnectionIndex, &Client<S>)> {
        let open = self
            .table
            .iter()
            .filter(|(_, client)| client.open().is_some());
        open.map(|(index, client)| (ConnectionIndex(index as u32), client))
    }

    /// The places of the clients that are not being closed.
    pub(super) fn staying(&self) -> impl Iterator<Item = ConnectionIndex> {
        self.iter_open().map(|(index, _)| index)
    }

    /// Queues bytes that do not come from the session.
    pub(super) fn send(&mut self, index: ConnectionIndex, bytes: Bytes) {
        let now = self.now;
        if let Some(client) = self.get_mut(index).filter(|_| !bytes.is_empty()) {
            client.output.push(bytes, now);
            self.mark_dirty(index);
        }
    }

    /// Queues the frame of a broadcast, if its subscribers receive one.
    pub(super) fn send_shared(
        &mut self,
        index: ConnectionIndex,
        broadcast: &Broadcast,
        encoding: Encoding,
    ) {
        match broadcast.try_encoded(encoding) {
            Some(Encoded::Frame(frame)) => {
                let now = self.now;
                if let Some(client) = self.get_mut(index) {
                    client.output.push_shared(frame, None, now);
                    self.mark_dirty(index);
                }
            }
            Some(_) => {}
            None => self.close_after_panic(index),
        }
    }

    pub(super) fn mark_dirty(&mut self, index: ConnectionIndex) {
        if let Some(client) = self.get_mut(index)
            && !std::mem::replace(&mut client.is_dirty, true)
        {
            self.dirty.push(index);
        }
    }

    /// Takes a client from the list of those to be flushed. It may have left.
    pub(super) fn next_dirty(&mut self) -> Option<ConnectionIndex> {
        self.dirty.pop()
    }

    /// A subscription of this client may wait for its acknowledgement from now on.
    pub(super) fn set_pending(&mut self, index: ConnectionIndex) {
        let now = self.now;
        if let Some(open) = self.open_mut(index) {
            open.pending_since = Some(now);
            self.queue(index, Task::Schedule);
        }
    }

    /// The subscriptions of this client make progress, so the time for them begins again.
    pub(super) fn renew_timeout(&mut self, index: ConnectionIndex) {
        let now = self.now;
        if let Some(since) = self
            .open_mut(index)
            .and_then(|it| it.pending_since.as_mut())
        {
            *since = now;
        }
    }

    pub(super) fn queue(&mut self, index: ConnectionIndex, task: Task) {
        self.tasks.push_back((index, task));
    }

    /// Whether the last call of a session has ended a subscription, which the hub still has.
    pub(super) fn has_just_unsubscribed(
        &self,
        index: ConnectionIndex,
        channel: &ChannelName,
    ) -> bool {
        let mut latest = self.tasks.iter().rev().take_while(|(of, _)| *of == index);
        latest.any(|(_, task)| matches!(task, Task::Unsubscribe(ended, _) if ended == channel))
    }

    pub(super) fn has_tasks(&self) -> bool {
        !self.tasks.is_empty()
    }

    pub(super) fn next_task(&mut self) -> Option<(ConnectionIndex, Task)> {
        self.tasks.pop_front()
    }

    pub(super) fn count(&mut self, count: Count) {
        self.effects.push(Effect::Count(count));
    }

    /// Updates the budget with what waits for one client.
    pub(super) fn count_waiting(&mut self, index: ConnectionIndex) {
        if let Some(client) = self.table.get_mut(index.0 as usize) {
            self.budget
                .recount(&mut client.counted, client.output.outbox.bytes());
        }
    }

    pub(super) fn check_budget(&self) {
        debug_assert_eq!(
            self.budget.waiting(),
            self.table
                .iter()
                .map(|(_, client)| client.counted)
                .sum::<usize>(),
            "the budget equals the outboxes"
        );
    }

    /// Frees memory after most clients have left. Returns whether they have.
    pub(super) fn shrink(&mut self) -> bool {
        self.tasks.shrink_to(KEPT_CONNECTIONS);
        let room = self.table.capacity();
        let is_sparse = room > KEPT_CONNECTIONS && self.table.len() < room / 4;
        if is_sparse {
            self.table.shrink_to_fit();
            self.observer.shrink_to(self.table.capacity());
            self.sizes.shrink_to(self.table.capacity());
        }
        is_sparse
    }
}
