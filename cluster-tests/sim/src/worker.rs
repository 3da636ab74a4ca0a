//! A worker of a gateway: the real one, with clients in memory.

mod crowding;
mod operating;
mod verifying;
mod visiting;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gateway_core::access::{Caller, Principal, Proof};
use gateway_core::connection::Limits;
use gateway_core::protocol::centrifuge::{self, Form, questions};
use gateway_core::protocol::mastodon::request::Parameters;
use gateway_core::protocol::mastodon::session::{self, Change};
use gateway_core::protocol::mastodon::stream::{Answer, Question};
use gateway_core::protocol::mastodon::{self, Report};
use gateway_core::protocol::{Opaque, pusher, sse};
use gateway_core::worker::{self, Effect, Input, Lookup, NewClient, Opening, Selection};
use gateway_core::workers::WorkerId;
use gateway_core::{edge, uplink};
use proto::app::App;
use proto::channel::ChannelKey;
use proto::console::Event;
use proto::id::{ConnectionId, GatewayRef};
use proto::position::GapReason;
use proto::position::{Offset, Position};
use proto::rules::NamespaceRules;
use proto::time::{Timestamp, UnixTime};

use super::client::crowd::{self, Guest};
use super::client::visitor::Visitor;
use super::client::{self, Client, Command, Handshake, Peer, Socket, Tokens};
use super::features::Feature;
use super::gateway::Query;
use super::mistakes::Mistake;
use super::trace::{Connection, Fact, Trace};
use super::{Setup, instance};
pub use operating::Operation;

/// Inputs that may wait for a worker, as in the shell.
pub const MAILBOX: usize = 4_096;
/// Inputs taken in one round at most, as in the shell.
const ROUND: usize = 64;
/// Most commands and answers that follow each other at one moment.
const EXCHANGES_MAX: usize = 1_000;
/// How often the worker looks after its clients, as in the shell.
const TICK: Duration = Duration::from_secs(1);

/// A lookup for which a connection waits.
#[derive(Debug, Clone)]
pub struct PendingLookup {
    pub worker: WorkerId,
    pub connection: Connection,
    pub question: Question,
    lookup: Lookup,
}

/// The core of a worker, with its mailbox and the other ends of its sockets.
#[derive(Debug)]
pub struct Worker {
    /// Its number.
    pub id: WorkerId,
    /// Lookups that the database has not taken yet.
    pub lookups: Vec<PendingLookup>,
    /// Streams of Mastodon that have begun or ended, until the filter takes them.
    pub stream_changes: Vec<Change>,
    /// Queries for owners, with their times, until the gateway takes them.
    pub queries: Vec<(Timestamp, Query)>,
    /// The gaps with which clients have resumed.
    pub resume_gaps: Vec<(ChannelKey, GapReason)>,
    /// Events for the record, until the gateway takes them.
    observed: Vec<Event>,
    /// The ids of new connections, until the gateway takes them.
    pub opened: Vec<(Connection, ConnectionId)>,
    /// The orders of clients, until the gateway takes them.
    pub orders: Vec<uplink::OwnerRequest>,
    /// What operators have done since it ran.
    pub operations: Vec<Operation>,
    is_leaving: bool,
    core: worker::Worker<Socket>,
    app: Arc<App>,
    protected_app: Arc<App>,
    /// The rules for event streams, whose route decides.
    namespace_rules: Arc<NamespaceRules>,
    mistake: Option<Mistake>,
    clients: Vec<Client>,
    visitors: Vec<Visitor>,
    guests: Vec<Guest>,
    inputs: VecDeque<Input>,
    effects: Vec<Effect>,
    ticked_at: Timestamp,
}

fn with_list(mut app: App, listed_max: Option<u32>) -> Arc<App> {
    app.bounds.listed_max = listed_max;
    Arc::new(app)
}

impl Worker {
    /// A worker without connections.
    pub fn new(
        number: u8,
        gateway: GatewayRef,
        now: Timestamp,
        setup: &Setup,
        namespace_rules: &Arc<NamespaceRules>,
    ) -> Self {
        let Setup {
            features, mistake, ..
        } = setup;
        let (counts, mistake) = (features.has(Feature::Counts), *mistake);
        let id = WorkerId(number);
        let config = worker::Config {
            gateway,
            activity_timeout: Duration::from_secs(120),
            limits: Limits::default(),
            outbox_bytes_max: 4 * 1_024,
            outbox_age_max: Duration::from_secs(20),
            budget_bytes: 64 * 1_024,
            namespace_rules: Arc::clone(namespace_rules),
        };
        Self {
            id,
            core: worker::Worker::new(id, config, now),
            app: with_list(client::app(counts), setup.listed_max),
            protected_app: with_list(client::protected_app(counts), setup.listed_max),
            namespace_rules: Arc::clone(namespace_rules),
            mistake,
            queries: Vec::new(),
            resume_gaps: Vec::new(),
            observed: Vec::new(),
            opened: Vec::new(),
            orders: Vec::new(),
            operations: Vec::new(),
            is_leaving: false,
            clients: Vec::new(),
            visitors: Vec::new(),
            guests: Vec::new(),
            lookups: Vec::new(),
            stream_changes: Vec::new(),
            inputs: VecDeque::new(),
            effects: Vec::new(),
            ticked_at: now,
        }
    }

    /// The route has new rules at once, and the worker in the order of its inputs.
    pub fn set_rules(&mut self, namespace_rules: &Arc<NamespaceRules>) {
        self.namespace_rules = Arc::clone(namespace_rules);
        self.push(Input::Rules(Arc::clone(namespace_rules)));
    }

    /// Adds an input.
    pub fn push(&mut self, input: Input) {
        self.inputs.push_back(input);
    }

    /// Adds the answer to a query. It overtakes the mailbox, as in the shell.
    pub fn push_answer(&mut self, input: Input) {
        self.inputs.push_front(input);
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
    pub fn accept(
        &mut self,
        now: Timestamp,
        connection: Connection,
        handshake: &Handshake,
        trace: &mut Trace,
    ) {
        let app = Arc::clone(match handshake.bearer() {
            Some(_) => &self.protected_app,
            None => &self.app,
        });
        let client = match handshake {
            Handshake::Centrifuge(_) => {
                let opening = centrifuge::Opening::default();
                NewClient::Admitted(app, centrifuge::session(Form::WebSocket, opening).into())
            }
            Handshake::Pusher(_) => NewClient::Admitted(app, pusher::session().into()),
            Handshake::EventStream(subscriptions, rewind, bearer) => {
                let error = u64::from(self.mistake == Some(Mistake::CursorMisread));
                let read = |cursor: Position| Position {
                    offset: Offset(cursor.offset.0.saturating_sub(error)),
                    ..cursor
                };
                // The token of a stream names all its channels.
                let caller = Caller {
                    proof: Proof::Approval,
                    ..Caller::new(&app, &self.namespace_rules, Principal::Client)
                };
                let authorize = |key: &ChannelKey| {
                    caller
                        .require(&key.channel)
                        .expect("the backend has agreed")
                };
                let (channels, cursor) = subscriptions
                    .iter()
                    .map(|(key, cursor)| (authorize(key), cursor.map(read)))
                    .unzip();
                let request = sse::Request {
                    channels,
                    cursor,
                    envelope: subscriptions.len() > 1,
                    rewind: *rewind,
                    user: None,
                    counts: false,
                    valid_for: bearer
                        .map(|bearer| Tokens::new(connection, bearer).of_stream(now, trace)),
                };
                NewClient::Admitted(app, sse::session(request).into())
            }
            Handshake::Mastodon(account) => {
                let viewer = Arc::new(instance::viewer(*account));
                let opening = session::Opening::websocket(viewer, &Parameters::default());
                let app = Arc::new(App::new(proto::mastodon::app(), "", ""));
                NewClient::Admitted(app, mastodon::session(opening).into())
            }
        };
        // The worker holds an event stream back with its head. The client reads this one as a comment.
        let head = match handshake {
            Handshake::EventStream(..) => Bytes::from_static(client::HEAD.as_bytes()),
            _ => Bytes::new(),
        };
        let (socket, peer) = Peer::pair();
        let index = self.core.open(
            now,
            Opening {
                socket,
                head,
                client,
                compresses: false,
                has_chunks: false,
            },
            &mut self.effects,
        );
        let described = self
            .core
            .inspect(&Selection::Any(None), index.0..index.0 + 1);
        let ids = described
            .into_iter()
            .flatten()
            .flat_map(|open| open.id.parse());
        self.opened.extend(ids.map(|id| (connection, id)));
        self.clients
            .push(Client::new(now, connection, index, peer, handshake, trace));
        self.flush(now, trace);
    }

    /// A client loses its connection.
    pub fn remove(&mut self, connection: Connection) {
        if let Some(at) = self.find(connection) {
            let client = self.clients.remove(at);
            self.core.lost(client.index, &mut self.effects);
        }
    }

    /// The events for the record. The shell records the end of a client before it answers any question,
    /// so they do not wait for the next run.
    pub fn take_observed(&mut self) -> Vec<Event> {
        let is_event = |effect: &mut Effect| matches!(effect, Effect::Observed(_));
        for effect in self.effects.extract_if(.., is_event) {
            if let Effect::Observed(event) = effect {
                self.observed.push(*event);
            }
        }
        std::mem::take(&mut self.observed)
    }

    /// A client sends a command.
    pub fn send(
        &mut self,
        now: Timestamp,
        connection: Connection,
        command: Command,
        trace: &mut Trace,
    ) {
        let Some(at) = self.find(connection) else {
            return;
        };
        let client = &mut self.clients[at];
        let bytes = client.send(now, command, trace);
        if !bytes.is_empty() {
            self.core
                .receive(now, client.index, &bytes, &mut self.effects);
        }
        self.flush(now, trace);
    }

    /// The database answers a lookup.
    pub fn answer(
        &mut self,
        now: Timestamp,
        pending: PendingLookup,
        answer: Answer,
        trace: &mut Trace,
    ) {
        let input = Input::Answer(pending.lookup, Opaque::new(answer));
        self.core.handle(now, input, &mut self.effects);
        self.flush(now, trace);
    }

    fn find(&self, connection: Connection) -> Option<usize> {
        self.connections().position(|open| open == connection)
    }

    /// Whether the worker should look after its clients.
    pub fn is_due(&self, now: Timestamp) -> bool {
        now.since(self.ticked_at) >= TICK || self.is_leaving || !self.operations.is_empty()
    }

    /// A client cannot tell that it is beyond a list, so its welcome tells the trace.
    fn note_counted(&self, input: &Input, trace: &mut Trace) {
        if let Input::Step(
            key,
            gateway_core::step::Step::Welcome {
                place,
                count: Some(_),
                ..
            },
        ) = input
            && self.app.bounds.listed_max.is_some()
            && let Some(client) = self.clients.iter().find(|it| it.index == place.index)
        {
            trace.add_counted(
                client.connection,
                crate::workload::channel_number(key.channel.as_str()),
            );
        }
    }

    /// Takes inputs and delivers some publications. Returns whether more is to be done.
    pub fn run(&mut self, now: Timestamp, slices: usize, trace: &mut Trace) -> bool {
        self.operate(now, trace);
        if now.since(self.ticked_at) >= TICK {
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
            self.note_counted(&input, trace);
            self.core.handle(now, input, &mut self.effects);
        }
        for _ in 0..slices {
            let Some(slice) = self.core.next_slice() else {
                break;
            };
            let deliveries = self.core.deliver(&slice, &mut self.effects);
            let (busy, now) = (Duration::ZERO, UnixTime(0));
            self.core
                .finish(&slice, deliveries, busy, now, &mut self.effects);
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
        for _ in 0..EXCHANGES_MAX {
            self.core.flush(&mut self.effects);
            let mut has_input = false;
            for at in 0..self.clients.len() {
                has_input |= self.read(now, at, trace);
            }
            self.visitors.iter().for_each(|visitor| visitor.read(trace));
            self.guests.iter_mut().for_each(Guest::read);
            has_input |= self.perform(now, trace);
            if !has_input {
                return;
            }
        }
        panic!("a client and its session answer each other without end");
    }

    /// A client reads. Returns whether it has answered.
    fn read(&mut self, now: Timestamp, at: usize, trace: &mut Trace) -> bool {
        let client = &mut self.clients[at];
        let answer = client.read(now, trace);
        if !answer.is_empty() {
            self.core
                .receive(now, client.index, &answer, &mut self.effects);
        }
        !answer.is_empty()
    }

    /// Performs the effects. Returns whether the core has received an answer.
    fn perform(&mut self, now: Timestamp, trace: &Trace) -> bool {
        let mut has_answered = false;
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Count(worker::Count::Panicked) => {
                    panic!("a session or an encoder has panicked")
                }
                Effect::Count(worker::Count::ResumedWithGap(key, reason)) if !crowd::owns(&key) => {
                    self.resume_gaps.push((key, reason))
                }
                // The worker holds what arrives meanwhile, as a full socket would.
                Effect::Pause(_) | Effect::Resume(_) => {}
                // A client that reads again makes room.
                Effect::AwaitRoom(_) | Effect::Count(_) => {}
                Effect::TooSlow(..) | Effect::TooLarge(_) | Effect::Abandon(_) => {}
                Effect::Observed(event) => self.observed.push(*event),
                Effect::Report(report) => {
                    if let Some(Report::Stream(_, change)) = report.get() {
                        self.stream_changes.push(change.clone());
                    }
                }
                Effect::Lookup(lookup) => has_answered |= self.look_up(now, lookup, trace),
                Effect::Rewind(rewinder) => {
                    self.queries.push((now, Query::Rewind(self.id, rewinder)))
                }
                Effect::Publish(_, order) => self.orders.push(order),
            }
        }
        has_answered
    }

    /// The real worker, for the questions of operators.
    pub fn core(&self) -> &worker::Worker<Socket> {
        &self.core
    }

    /// Whether its account of work is not empty.
    pub fn has_open_work(&self) -> bool {
        self.core.has_open_work()
    }

    /// Returns whether the lookup is answered at once.
    fn look_up(&mut self, now: Timestamp, lookup: Lookup, trace: &Trace) -> bool {
        if let Some(answer) = verifying::answer(now, trace.now(), &lookup.question, self.mistake) {
            self.core
                .handle(now, Input::Answer(lookup, answer), &mut self.effects);
            return true;
        }
        if let Some(&question) = lookup.question.get::<Question>() {
            let client = self.clients.iter().find(|it| it.index == lookup.index);
            self.lookups.extend(client.map(|client| PendingLookup {
                worker: self.id,
                connection: client.connection,
                question,
                lookup,
            }));
            return false;
        }
        let question = lookup.question.get::<questions::Question>();
        match question.map(|question| (question, &question.ask)) {
            Some((_, questions::Ask::Presence(authorization, _))) => {
                let key = authorization.key().clone();
                let query = Query::Presence(self.id, lookup, key);
                self.queries.push((now, query));
            }
            // Visitors do not read the reply, so it does not wait for the owner.
            Some((question, questions::Ask::Publish(authorization, content, _))) => {
                self.orders.push(uplink::OwnerRequest::unchecked(
                    authorization.key().clone(),
                    uplink::Action::Publish(content.clone()),
                    UnixTime(0),
                ));
                let answer = Opaque::new(questions::Answer {
                    now: UnixTime(0),
                    result: Ok(questions::Found::Reply(question.encode(Default::default()))),
                });
                self.push_answer(Input::Answer(lookup, answer));
            }
            _ => unreachable!("no client causes {lookup:?}"),
        }
        false
    }

    /// Removes the clients whose connection the gateway has ended.
    pub fn take_ended(&mut self, trace: &mut Trace) -> Vec<Connection> {
        self.end_visits(trace);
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
        let Some(at) = self.find(connection) else {
            return;
        };
        let client = &mut self.clients[at];
        client.peer.set_stalls(stalls);
        if !stalls {
            let index = client.index;
            self.read(now, at, trace);
            self.core.writable(index, &mut self.effects);
            self.flush(now, trace);
        }
    }
}
