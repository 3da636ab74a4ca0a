//! A gateway: discovery, the edge and the workers, driven as `gateway/src/mesh.rs` and its
//! seeker drive them.

mod crowding;
mod database;
mod filter;
mod queries;
mod recorder;
mod revoking;
mod serving;
mod stats;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::Arc;

use admin_core::wire::messages::Report;
use bytes::Bytes;
use gateway_core::discovery::{self, Discovery};
use gateway_core::edge::{Edge, Effect, Input};
use gateway_core::gaps::GapKind;
use gateway_core::requests::batches;
use gateway_core::step::Step;
use gateway_core::uplink;
use gateway_core::workers::Workers;
use proto::channel::ChannelKey;
use proto::codec;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, NodeId};
use proto::message::{Message, Read, Request, Requests};
use proto::senders::Senders;
use proto::shard::ShardMap;
use proto::subject::Address;
use proto::time::Timestamp;

use super::Setup;
use super::client::{Command, Handshake};
use super::features::Feature;
use super::mistakes::{self, Mistake};
use super::network::Subject;
use super::trace::{Answer, Connection, Fact, RequestNumber, Trace};
use super::worker::{Operation, Worker};
use super::workload::Place;
pub use crowding::CrowdInput;
pub use queries::Query;
pub use revoking::RevocableInput;
use serving::Serving;

/// Workers of each gateway.
pub const WORKERS: usize = 2;

/// One incarnation of a gateway.
#[derive(Debug)]
pub struct Gateway {
    /// Its number.
    pub number: u8,
    mistake: Option<Mistake>,
    setup: Setup,
    stage: Stage,
    buffer: Vec<Effect>,
    /// Effects that wait because the process was paused after its decision.
    held: Vec<Effect>,
    holds: bool,
    /// A fault: the leaves of this gateway are lost.
    pub leaves_lost: bool,
    /// The last map of an earlier cluster, if it has run with one.
    pub earlier_map: Option<Arc<ShardMap>>,
    senders: Senders,
}

#[derive(Debug)]
enum Stage {
    Seeking {
        discovery: Discovery,
        /// Messages of subscriptions that are only read later.
        unread: Vec<(Subject, Bytes)>,
    },
    Serving(Box<Serving>),
}

/// What follows from an input to a gateway.
#[derive(Debug, Default)]
pub struct Outgoing {
    /// Messages for the bus.
    pub messages: Vec<(Address, Bytes)>,
    /// Answers for publishers.
    pub answers: Vec<(PublishRequest, Answer)>,
    /// Whether it has received its map.
    pub found: bool,
    /// Workers with something to do.
    pub woken: Workers,
    /// Whether it was declared dead, and continues under a new incarnation.
    pub reborn: bool,
    /// Whether it ends because there is a later incarnation.
    pub superseded: bool,
    /// Whether it starts again, because the nodes were founded again or restored.
    pub is_cluster_replaced: bool,
    /// Connections that the gateway has ended.
    pub ended: Vec<Connection>,
    /// Facts for the trace.
    pub facts: Vec<Fact>,
    /// Whether one of the messages has bytes or tags.
    pub needs_format_2: bool,
}

/// The request of a publisher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PublishRequest {
    /// This request.
    pub order: RequestNumber,
    /// The first request with the same key.
    pub first: RequestNumber,
}

/// What a gateway receives from outside the cluster.
#[derive(Debug, Clone)]
pub enum ClientInput {
    /// A client acts.
    Client(Place, Action),
    /// A publisher publishes.
    Publish(PublishRequest, uplink::OwnerRequest),
    /// A backend reads this page and the following ones.
    Read(Read),
    /// A backend clears a history.
    Clear(ChannelKey),
    /// The backend or a client of the app that revokes tokens acts.
    Revocable(RevocableInput),
    /// A crowd or its backend acts.
    Crowd(CrowdInput),
}

/// What a client does with its connection.
#[derive(Debug, Clone)]
pub enum Action {
    Connect(Handshake),
    Send(Command),
    /// Stops reading, or continues.
    Stall(bool),
    Close,
}

impl Gateway {
    /// A gateway that has just started.
    pub fn new(number: u8, me: GatewayRef, now: Timestamp, setup: Setup) -> Self {
        Self {
            number,
            mistake: setup.mistake,
            setup,
            stage: Stage::Seeking {
                discovery: Discovery::new(me, now),
                unread: Vec::new(),
            },
            buffer: Vec::new(),
            held: Vec::new(),
            holds: false,
            leaves_lost: false,
            earlier_map: None,
            senders: Senders::default(),
        }
    }

    /// Whether clients can connect.
    pub fn serves(&self) -> bool {
        matches!(self.stage, Stage::Serving(_))
    }

    /// Its current incarnation; `None` while it looks for the map.
    pub fn me(&self) -> Option<&GatewayRef> {
        match &self.stage {
            Stage::Serving(serving) => Some(&serving.me),
            Stage::Seeking { .. } => None,
        }
    }

    /// Whether it knows that the cluster has format 2.
    pub fn has_format_2(&self) -> bool {
        matches!(&self.stage, Stage::Serving(serving) if !serving.edge.format().is_one())
    }

    /// Its first incarnation, and how often it was declared dead.
    pub fn notice(&self) -> Option<(GatewayRef, u64)> {
        let Stage::Serving(serving) = &self.stage else {
            return None;
        };
        let (mut first, rebirths) = (serving.me.clone(), serving.rebirths);
        first.incarnation = serving.first_incarnation;
        Some((first, rebirths))
    }

    /// What it reports to status.
    pub fn stats(&self, now: Timestamp) -> Option<Report> {
        let Stage::Serving(serving) = &self.stage else {
            return None;
        };
        let mut stats = serving.stats.report(now, serving.edge.channels_behind(now));
        for (key, reason) in serving
            .workers
            .iter()
            .flat_map(|worker| &worker.resume_gaps)
        {
            let kind = GapKind::of(serving.edge.rules(), key, *reason, true);
            stats::count_gap(&mut stats.last_hour, kind, true);
        }
        if self.mistake == Some(Mistake::FailuresHidden) {
            (stats.conditions, stats.probes) = (Vec::new(), None);
        }
        Some(Report::Gateway(serving.me.id.clone(), stats))
    }

    /// Whether its latest probes have all succeeded.
    pub fn passes_probes(&self, now: Timestamp) -> bool {
        matches!(self.stats(now), Some(Report::Gateway(_, stats)) if stats.probes.is_some() && stats.conditions.is_empty())
    }

    /// Whether it follows a channel.
    pub fn wants(&self, key: &ChannelKey) -> bool {
        match &self.stage {
            Stage::Serving(serving) => serving.edge.follows(key),
            Stage::Seeking { .. } => false,
        }
    }

    /// Panics if a followed channel is inconsistent.
    pub fn check_invariants(&self) {
        if let Stage::Serving(serving) = &self.stage {
            serving.edge.check_invariants();
        }
    }

    /// The owners in its map.
    pub fn owners(&self) -> BTreeSet<NodeId> {
        match &self.stage {
            Stage::Serving(serving) => serving.edge.owners(),
            Stage::Seeking { .. } => BTreeSet::new(),
        }
    }

    /// A message has arrived from the bus.
    pub fn receive(&mut self, now: Timestamp, subject: Subject, bytes: Bytes, out: &mut Outgoing) {
        match &mut self.stage {
            Stage::Seeking { discovery, unread } => {
                if matches!(subject, Subject::Links | Subject::Shared | Subject::Maps) {
                    unread.push((subject, bytes));
                    return;
                }
                let (_, message) = decode(&bytes);
                let mut effects = Vec::new();
                discovery.handle(now, discovery::Input::Message(message), &mut effects);
                self.discover(now, effects, out);
            }
            Stage::Serving(serving) => {
                let ((named, message), ours) = (decode(&bytes), serving.edge.cluster());
                if self.senders.admit(now, Some(ours), named, &message) {
                    self.handle(now, Input::Message(message), out);
                }
            }
        }
    }

    /// Time has passed for the mesh.
    pub fn tick(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        match &mut self.stage {
            Stage::Seeking { discovery, .. } => {
                let mut effects = Vec::new();
                discovery.handle(now, discovery::Input::Tick, &mut effects);
                self.discover(now, effects, out);
            }
            Stage::Serving(serving) => {
                let workers = serving.workers.iter();
                for worker in workers.filter(|worker| worker.is_due(now)) {
                    out.woken.insert(worker.id);
                }
                serving.stats.tick(now);
                serving.tick_queries(now, trace, out);
                self.handle(now, Input::Tick, out);
                self.send_queries(now, trace, out);
            }
        }
    }

    /// An operator acts. The workers learn it with the next tick.
    pub fn operate(&mut self, operation: Operation) {
        if let Stage::Serving(serving) = &mut self.stage {
            let workers = serving.workers.iter_mut();
            workers.for_each(|worker| worker.operations.push(operation));
        }
    }

    /// A client or a publisher acts.
    pub fn submit(
        &mut self,
        now: Timestamp,
        input: ClientInput,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        let Stage::Serving(serving) = &mut self.stage else {
            return;
        };
        if let Some(input) = serving.submit(now, input, trace, out) {
            self.handle(now, input, out);
        }
    }

    /// A worker runs. Returns whether it has more to do.
    pub fn work(
        &mut self,
        now: Timestamp,
        worker: u8,
        slices: usize,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) -> bool {
        let Stage::Serving(serving) = &mut self.stage else {
            return false;
        };
        let at = usize::from(worker);
        let worker = &mut serving.workers[at];
        let more = worker.run(now, slices, trace);
        out.ended.extend(worker.take_ended(trace));
        serving.queries.planned.append(&mut worker.queries);
        while let Stage::Serving(serving) = &mut self.stage {
            let news = serving.workers[at].next_for_edge();
            let Some(mut input) = news.or_else(|| serving.take_order(at, trace)) else {
                break;
            };
            if self.mistake == Some(Mistake::AppliedNotReported)
                && matches!(input, Input::RevocationsApplied { .. })
            {
                continue;
            }
            if self.mistake == Some(Mistake::WindowUnattached) {
                input = serving.windows.answer(input, &mut serving.workers[at]);
            }
            self.handle(now, input, out);
        }
        self.send_queries(now, trace, out);
        more
    }

    fn send_queries(&mut self, now: Timestamp, trace: &Trace, out: &mut Outgoing) {
        while let Stage::Serving(serving) = &mut self.stage
            && let Some(input) = serving.queries.next_for_edge(now, trace)
        {
            self.handle(now, input, out);
        }
    }

    /// Stops performing effects, or performs them again.
    pub fn hold(&mut self, now: Timestamp, holds: bool, out: &mut Outgoing) {
        self.holds = holds;
        if !holds {
            let mut effects = mem::take(&mut self.held);
            self.perform(now, &mut effects, out);
        }
    }

    /// The connections of all clients.
    pub fn connections(&self) -> Vec<Connection> {
        match &self.stage {
            Stage::Serving(serving) => {
                let workers = serving.workers.iter();
                workers.flat_map(Worker::connections).collect()
            }
            Stage::Seeking { .. } => Vec::new(),
        }
    }

    /// Whether the account of work of any worker is not empty.
    pub fn has_open_work(&self) -> bool {
        matches!(&self.stage, Stage::Serving(serving) if serving.workers.iter().any(Worker::has_open_work))
    }

    /// The longest mailbox of a worker.
    pub fn waiting(&self) -> usize {
        match &self.stage {
            Stage::Serving(serving) => {
                let waiting = serving.workers.iter().map(Worker::waiting);
                waiting.max().unwrap_or(0)
            }
            Stage::Seeking { .. } => 0,
        }
    }

    /// The state in one line, for reports.
    pub fn state(&self) -> String {
        match &self.stage {
            Stage::Seeking { .. } => "looks for the map".into(),
            Stage::Serving(serving) => format!(
                "incarnation {}, map {}, {} channels, {} publishes unanswered",
                serving.me.incarnation.0,
                serving.edge.map_version(),
                serving.edge.channels(),
                serving.orders.len()
            ),
        }
    }

    fn discover(&mut self, now: Timestamp, effects: Vec<discovery::Effect>, out: &mut Outgoing) {
        let Stage::Seeking { discovery, .. } = &self.stage else {
            return;
        };
        let (format, cluster) = (discovery.format(), discovery.cluster());
        for effect in effects {
            match effect {
                discovery::Effect::Request { node, me, request } => {
                    let message = Message::Requests(Requests {
                        from: me,
                        map_version: 0,
                        requests: vec![request],
                    });
                    let bytes = codec::encode(format, cluster.unwrap_or(ClusterUuid(0)), &message);
                    out.messages.push((Address::Node(node), bytes));
                }
                discovery::Effect::Raised { .. } | discovery::Effect::Complain(_) => {}
                discovery::Effect::Malformed => panic!("a gateway was sent what makes no sense"),
                discovery::Effect::Found(found) => {
                    self.serve(now, found, format, out);
                    return;
                }
            }
        }
    }

    fn serve(
        &mut self,
        now: Timestamp,
        found: discovery::Found,
        format: Format,
        out: &mut Outgoing,
    ) {
        let discovery::Found {
            me,
            map,
            namespaces,
        } = found;
        let format = match self.mistake {
            Some(Mistake::FormatAssumedByGateway) => Format::Two,
            _ => format,
        };
        self.senders = Senders::of_map(now, &map);
        let mut edge = Edge::new(me.clone(), &map, namespaces)
            .with_format(format)
            .with_workers(WORKERS)
            .with_own_namespaces((*self.setup.namespaces).clone());
        if self.setup.features.has(Feature::SmallLimits) {
            edge = edge.with_slices(self.setup.features.quota(), 4);
        }
        edge.set_payload_limit(self.setup.features.payload_limit());
        let serving = Serving::new(now, self.number, me, edge, &self.setup);
        let before = mem::replace(&mut self.stage, Stage::Serving(Box::new(serving)));
        out.found = true;
        self.handle(now, Input::Probe(true), out);
        if let Stage::Seeking { unread, .. } = before {
            for (subject, bytes) in unread {
                self.receive(now, subject, bytes, out);
            }
        }
    }

    fn handle(&mut self, now: Timestamp, input: Input, out: &mut Outgoing) {
        let Stage::Serving(serving) = &mut self.stage else {
            return;
        };
        let mut effects = mem::take(&mut self.buffer);
        if let Input::Message(Message::Replies(replies)) = &input
            && replies.to == serving.me.incarnation
        {
            serving.unanswered.answered(&replies.replies);
        }
        match &input {
            Input::Message(Message::Batch(batch) | Message::Repair(batch))
                if self.mistake == Some(Mistake::LinkOrder) =>
            {
                serving.by_link_order(now, batch, &mut effects);
            }
            Input::Message(Message::Repair(batch))
                if self.mistake == Some(Mistake::RepairUnordered) =>
            {
                serving.at_once(&batch.entries, &mut effects);
            }
            _ => {}
        }
        let by_edge = effects.len();
        serving.edge.handle(now, input, &mut effects);
        if serving.edge.has_more() {
            serving.edge.handle(now, Input::Continue, &mut effects);
        }
        serving.pass_rules(out);
        serving.pass_revocations(out);
        if self.mistake == Some(Mistake::LinkOrder) {
            let decided = effects.split_off(by_edge);
            let is_delivery = |effect: &Effect| {
                matches!(
                    effect,
                    Effect::Step {
                        step: Step::Deliver { .. },
                        ..
                    }
                )
            };
            effects.extend(decided.into_iter().filter(|effect| !is_delivery(effect)));
        }
        self.perform(now, &mut effects, out);
        self.buffer = effects;
    }

    fn perform(&mut self, now: Timestamp, effects: &mut Vec<Effect>, out: &mut Outgoing) {
        if self.holds {
            self.held.append(effects);
            return;
        }
        let Stage::Serving(serving) = &mut self.stage else {
            return;
        };
        let mut requests: BTreeMap<NodeId, Vec<Request>> = BTreeMap::new();
        for effect in effects.drain(..) {
            match effect {
                Effect::Request { node, mut request } => {
                    serving.statements.ask(self.mistake, &mut request);
                    mistakes::asked(self.mistake, &mut request);
                    serving.first_joins.ask(self.mistake, &mut request);
                    serving.last_read.ask(self.mistake, &node, &request);
                    out.needs_format_2 |= matches!(&request, Request::Publish(publish) if !publish.content.format().is_one());
                    let lost = self.leaves_lost && matches!(request, Request::Leave(_));
                    if !lost && mistakes::asks(self.mistake, &request) {
                        if self.mistake == Some(Mistake::ResentInNextLife) {
                            serving.unanswered.asked(&node, &request);
                        }
                        requests.entry(node).or_default().push(request);
                    }
                }
                Effect::PublishReply(answer) => serving.published(now, answer, out),
                Effect::QueryReply { ticket, result } => serving.queried(now, ticket, result, out),
                Effect::Beat(beat) => {
                    let beat = Message::GatewayBeat(beat);
                    out.send(Address::GatewayBeats, &serving.edge, &beat);
                    if let Some((node, request)) = serving.last_read.0.clone() {
                        requests.entry(node).or_default().push(request);
                    }
                }
                Effect::Digests(owner, mut beat) => {
                    mistakes::beat(self.mistake, &mut beat);
                    out.send(
                        Address::Node(owner),
                        &serving.edge,
                        &Message::GatewayBeat(beat),
                    );
                }
                Effect::Step { key, step } => {
                    serving.windows.see(self.mistake, &key, &step);
                    serving.step(now, key, step, out);
                }
                Effect::ListExceeded(_) => {}
                Effect::Probes(record) => serving.stats.probes = record,
                // The simulation does not count deliveries.
                Effect::Counts(..)
                | Effect::LinkGap { .. }
                | Effect::SharedEntries { .. }
                | Effect::LinkRepaired { .. }
                | Effect::LinkFallback { .. }
                | Effect::Silence { .. }
                | Effect::Probed(_)
                | Effect::InspectReply { .. } => {}
                Effect::Stranger { .. } if self.earlier_map.is_some() => {}
                // There is only one cluster on this bus, with one version.
                Effect::Stranger { .. } | Effect::Malformed => {
                    panic!("g{} was sent what makes no sense", self.number)
                }
                Effect::Reborn { incarnation } => {
                    serving.me.incarnation = incarnation;
                    serving.rebirths += 1;
                    out.reborn = true;
                    requests.clear();
                    for (node, request) in serving.unanswered.begin_life() {
                        requests.entry(node).or_default().push(request);
                    }
                }
                Effect::ClusterReplaced(_) => {
                    out.is_cluster_replaced = true;
                    return;
                }
                Effect::Superseded { .. } => {
                    out.superseded = true;
                    return;
                }
            }
        }
        for (node, requests) in requests {
            for batch in batches(requests, serving.edge.payload_limit()) {
                let message = Message::Requests(Requests {
                    from: serving.me.clone(),
                    map_version: serving.edge.map_version(),
                    requests: batch,
                });
                out.send(Address::Node(node.clone()), &serving.edge, &message);
            }
        }
    }
}

impl Outgoing {
    fn send(&mut self, to: Address, edge: &Edge, message: &Message) {
        let bytes = codec::encode(edge.format(), edge.cluster(), message);
        self.messages.push((to, bytes));
    }
}

fn decode(bytes: &[u8]) -> (Option<ClusterUuid>, Message) {
    codec::decode_named(bytes).expect("processes of one version understand each other")
}
