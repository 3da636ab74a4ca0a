//! A worker of a gateway: the real one, with clients in memory.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use gateway_core::connection::Limits;
use gateway_core::edge;
use gateway_core::protocol::Protocol;
use gateway_core::worker::{self, Effect, Input, NewClient, Opening};
use gateway_core::workers::WorkerId;
use proto::app::App;
use proto::channel::ChannelKey;
use proto::id::GatewayRef;
use proto::position::Position;
use proto::time::{Timestamp, UnixTime};

use super::client::{self, Client, Line, Socket};
use super::trace::{Connection, Fact, Trace, User};
use super::workload;

/// Inputs that may wait for a worker, as in the shell.
pub const MAILBOX: usize = 4_096;
/// Inputs taken in one round at most, as in the shell.
const ROUND: usize = 64;
/// How often the worker looks after its clients, as in the shell.
const TICK: Duration = Duration::from_secs(1);

/// See the [module](self).
#[derive(Debug)]
pub struct Worker {
    /// Its number.
    pub id: WorkerId,
    core: worker::Worker<Socket>,
    app: Arc<App>,
    clients: Vec<Client>,
    inputs: VecDeque<Input>,
    effects: Vec<Effect>,
    ticked_at: Timestamp,
}

impl Worker {
    /// A worker without connections.
    pub fn new(number: u8, gateway: GatewayRef, now: Timestamp, counts: bool) -> Self {
        let id = WorkerId(number);
        let config = worker::Config {
            gateway,
            activity_timeout: Duration::from_secs(120),
            limits: Limits::default(),
            outbox_bytes_max: 4 * 1_024,
            outbox_age_max: Duration::from_secs(20),
            budget_bytes: 64 * 1_024,
            namespaces: workload::namespaces(),
        };
        Self {
            id,
            core: worker::Worker::new(id, config, now),
            app: Arc::new(client::app(counts)),
            clients: Vec::new(),
            inputs: VecDeque::new(),
            effects: Vec::new(),
            ticked_at: now,
        }
    }

    /// Adds an input.
    pub fn push(&mut self, input: Input) {
        self.inputs.push_back(input);
    }

    /// The number of inputs that wait.
    pub fn waiting(&self) -> usize {
        self.inputs.len()
    }

    /// The connections of its clients.
    pub fn connections(&self) -> impl Iterator<Item = Connection> {
        self.clients.iter().map(|client| client.connection)
    }

    /// A client connects.
    pub fn accept(&mut self, now: Timestamp, connection: Connection, trace: &mut Trace) {
        let (socket, line) = Line::new();
        let opening = Opening {
            socket,
            head: bytes::Bytes::new(),
            client: NewClient::WebSocket(Protocol::PUSHER, Arc::clone(&self.app)),
        };
        let index = self.core.open(now, opening, &mut self.effects);
        self.clients.push(Client::new(connection, index, line));
        self.flush(now, trace);
    }

    /// A client loses its connection.
    pub fn remove(&mut self, connection: Connection) {
        let at = self
            .clients
            .iter()
            .position(|it| it.connection == connection);
        if let Some(at) = at {
            let client = self.clients.remove(at);
            self.core.lost(client.index, &mut self.effects);
        }
    }

    /// A client subscribes to a channel.
    pub fn subscribe(
        &mut self,
        now: Timestamp,
        connection: Connection,
        channel: &ChannelKey,
        cursor: Option<Position>,
        trace: &mut Trace,
    ) {
        let command = |client: &Client| client.subscribe(channel, cursor);
        self.send(now, connection, command, trace);
    }

    /// A client enters a presence channel.
    pub fn enter(
        &mut self,
        now: Timestamp,
        connection: Connection,
        channel: &ChannelKey,
        user: User,
        trace: &mut Trace,
    ) {
        self.send(now, connection, |client| client.enter(channel, user), trace);
    }

    /// A client unsubscribes from a channel, or exits it.
    pub fn unsubscribe(
        &mut self,
        now: Timestamp,
        connection: Connection,
        channel: &ChannelKey,
        trace: &mut Trace,
    ) {
        self.send(now, connection, |client| client.unsubscribe(channel), trace);
    }

    fn send(
        &mut self,
        now: Timestamp,
        connection: Connection,
        command: impl FnOnce(&Client) -> Vec<u8>,
        trace: &mut Trace,
    ) {
        let client = self.clients.iter().find(|it| it.connection == connection);
        if let Some(client) = client {
            let bytes = command(client);
            self.core
                .receive(now, client.index, &bytes, &mut self.effects);
            self.flush(now, trace);
        }
    }

    /// Whether the worker should look after its clients.
    pub fn is_due(&self, now: Timestamp) -> bool {
        now.since(self.ticked_at) >= TICK
    }

    /// Takes inputs and delivers some publications. Returns whether more is to be done.
    pub fn run(&mut self, now: Timestamp, slices: usize, trace: &mut Trace) -> bool {
        if self.is_due(now) {
            self.ticked_at = now;
            self.core.tick(now, usize::MAX, &mut self.effects);
        }
        for _ in 0..ROUND {
            if self.core.is_full() {
                break;
            }
            let Some(input) = self.inputs.pop_front() else {
                break;
            };
            self.core.handle(now, input, &mut self.effects);
        }
        for _ in 0..slices {
            let Some(slice) = self.core.next_slice() else {
                break;
            };
            let deliveries = self.core.deliver(&slice, &mut self.effects);
            let time = (Duration::ZERO, UnixTime(0));
            self.core
                .finish(&slice, deliveries, time, &mut self.effects);
        }
        self.flush(now, trace);
        !self.inputs.is_empty() || self.core.has_work()
    }

    /// The next input for the edge.
    pub fn next_for_edge(&mut self) -> Option<edge::Input> {
        self.core.next_for_edge()
    }

    /// Writes to all clients, which read and answer.
    fn flush(&mut self, now: Timestamp, trace: &mut Trace) {
        self.core.flush(&mut self.effects);
        for client in &mut self.clients {
            let answer = client.read(trace);
            if !answer.is_empty() {
                self.core
                    .receive(now, client.index, &answer, &mut self.effects);
            }
        }
        for effect in self.effects.drain(..) {
            match effect {
                // A client that reads again makes room.
                Effect::AwaitRoom(_) | Effect::Count(_) => {}
                Effect::TooSlow(..) => {}
                Effect::LookUp(_) | Effect::Stream(..) | Effect::Recheck(_) | Effect::Reload => {
                    unreachable!("no client speaks Mastodon")
                }
                Effect::Publish(..) => unreachable!("backends publish here, not clients"),
            }
        }
    }

    /// Removes the clients whose connection the gateway has ended.
    pub fn take_ended(&mut self, trace: &mut Trace) -> Vec<Connection> {
        let mut ended = Vec::new();
        let (core, effects) = (&mut self.core, &mut self.effects);
        self.clients.retain(|client| {
            if client.is_ended() {
                core.lost(client.index, effects);
                ended.push(client.connection);
            }
            !client.is_ended()
        });
        for connection in &ended {
            let connection = *connection;
            trace.add(Fact::Closed { connection });
        }
        ended
    }

    /// A client stops reading, or continues.
    pub fn stall(
        &mut self,
        now: Timestamp,
        connection: Connection,
        stalls: bool,
        trace: &mut Trace,
    ) {
        let client = self
            .clients
            .iter_mut()
            .find(|it| it.connection == connection);
        let Some(client) = client else {
            return;
        };
        client.set_stalls(stalls);
        if !stalls {
            client.read(trace);
            self.core.writable(client.index, &mut self.effects);
            self.flush(now, trace);
        }
    }
}
