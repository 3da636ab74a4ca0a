//! Shell: connects the gateway to the nodes. One task drives [`Edge`] with messages from
//! the bus and with inputs from workers and publishers, and performs the effects. Inputs
//! that arrive during one round are taken together in the next. Before the gateway has a
//! shard map, a [`Seeker`] runs instead.

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use handle::{Caller, Mail};
use proto::channel::ChannelKey;
use proto::codec;
use proto::error::ErrorCode;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, NodeId};
use proto::message::{GatewayBeat, Message, Request, Requests};
use proto::outcome::{Operation, Outcome};
use proto::subject::{Address, ClusterName, Subject};
use proto::time::{Timestamp, UnixTime};
use proto_bus::conditions::{self, of_gateways::FOREIGN_NODES};
use proto_bus::ticks;
use proto_bus::{BusHandle, Subscription, Switcher};
use tokio::sync::{mpsc, watch};

use crate::admission::SharedAdmission;
use crate::config::Config;
use crate::core::attachment::Step;
use crate::core::edge::{Edge, Effect, Input};
use crate::core::requests::batches;
use crate::core::shortcut::Shortcut;
use crate::core::uplink::Ticket;
use crate::core::worker::{self, Publisher};
use crate::error::Error;
use crate::in_flight::Permit;
use crate::metrics::Metrics;
use crate::worker::Mailbox;

mod handle;
mod rebalancing;
mod seeker;

pub(crate) use handle::Handle;
pub(crate) use seeker::Seeker;

/// Inputs of one round at most.
const ROUND: usize = 256;
/// How often time passes for the edge.
const TICK: Duration = ticks::STEP;

/// For how long foreign nodes are shown. The edge reports them every 10 s.
const FOREIGN_SHOWN: Duration = Duration::from_secs(25);

/// All sources of messages and inputs.
struct Inboxes {
    links: Subscription,
    shared: Subscription,
    inbox: Subscription,
    beats: Subscription,
    maps: Subscription,
    mailbox: mpsc::Receiver<Mail>,
}

/// Publishes on the bus, and chooses its server.
struct Output {
    cluster: ClusterName,
    bus: BusHandle,
    switcher: Switcher,
    metrics: Arc<Metrics>,
    format: watch::Sender<Format>,
}

/// The running mesh.
pub(crate) struct Mesh {
    config: Arc<Config>,
    admission: SharedAdmission,
    output: Output,
    inboxes: Inboxes,
    handle: Handle,
    edge: Edge,
    callers: HashMap<Ticket, Caller>,
    /// The permits of unanswered publishes.
    permits: HashMap<Ticket, Arc<Permit>>,
    shortcut: Shortcut,
    /// Turns true when probes end. `None`: none are sent.
    probes_end: Option<watch::Receiver<bool>>,
}

impl Mesh {
    fn new(
        (config, admission): (Arc<Config>, SharedAdmission),
        output: Output,
        inboxes: Inboxes,
        handle: Handle,
        edge: Edge,
    ) -> Self {
        Self {
            config,
            admission,
            output,
            inboxes,
            handle: handle.with_shards(edge.shards()),
            edge,
            callers: HashMap::new(),
            permits: HashMap::new(),
            shortcut: Shortcut::default(),
            probes_end: None,
        }
    }

    /// The configuration, with the incarnation that discovery has chosen.
    pub(crate) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config)
    }

    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Admits clients.
    pub(crate) fn admission(&self) -> SharedAdmission {
        self.admission.clone()
    }

    /// Makes the mesh send probes until this signal.
    pub(crate) fn probing_until(self, end: watch::Receiver<bool>) -> Self {
        Self {
            probes_end: Some(end),
            ..self
        }
    }

    /// Runs until shutdown.
    pub(crate) async fn run(
        mut self,
        workers: Vec<Mailbox>,
        mut shutdown: watch::Receiver<bool>,
    ) -> Result<(), Error> {
        let mut tick = ticks::every(TICK);
        let (mut rebalance, mut turn) = (ticks::every(crate::core::rebalance::TICK), 0);
        let mut mail = Vec::with_capacity(ROUND);
        let mut effects = Vec::new();
        let mut map_version = self.edge.map_version();
        if let Some(instance) = &self.config.mastodon {
            instance.rechecking.reach(workers.clone());
        }
        if self.probes_end.is_some() {
            self.edge
                .handle(Timestamp::now(), Input::Probe(true), &mut effects);
            self.perform(&mut effects, &workers).await?;
        }
        let mut stopped = pin!(async { drop(shutdown.wait_for(|stop| *stop).await) });
        loop {
            // Not biased: otherwise a busy source would delay all sources after it.
            tokio::select! {
                () = &mut stopped => return Ok(()),
                _ = tick.tick() => {
                    if self.probes_end.take_if(|end| *end.borrow()).is_some() {
                        self.edge.handle(Timestamp::now(), Input::Probe(false), &mut effects);
                    }
                    self.edge.handle(Timestamp::now(), Input::Tick, &mut effects);
                    let silent = self.edge.silent_nodes();
                    self.output.metrics.nodes_silent.set(silent as i64);
                    let ours = Some(self.edge.cluster());
                    self.output.switcher.tick(Timestamp::now(), ours, || self.edge.owners());
                }
                _ = rebalance.tick(), if self.config.rebalance.is_some() => self.rebalance(&workers, &mut turn),
                Some(bytes) = self.inboxes.inbox.next() => self.receive(bytes, Source::Inbox, &mut effects),
                Some(bytes) = self.inboxes.links.next() => self.receive(bytes, Source::Links, &mut effects),
                Some(bytes) = self.inboxes.shared.next() => self.receive(bytes, Source::Shared, &mut effects),
                Some(bytes) = self.inboxes.beats.next() => self.receive(bytes, Source::Beats, &mut effects),
                Some(bytes) = self.inboxes.maps.next() => self.receive(bytes, Source::Maps, &mut effects),
                count = self.inboxes.mailbox.recv_many(&mut mail, ROUND) => {
                    if count == 0 {
                        return Ok(());
                    }
                    self.take(mail.drain(..), &mut effects);
                }
            }
            self.perform(&mut effects, &workers).await?;
            if std::mem::replace(&mut map_version, self.edge.map_version()) != map_version {
                self.doubt_tokens();
            }
        }
    }

    /// Takes a message and those that are queued behind it.
    fn receive(&mut self, first: bytes::Bytes, source: Source, effects: &mut Vec<Effect>) {
        let now = Timestamp::now();
        let mut next = Some(first);
        let mut room = ROUND;
        while let Some(bytes) = next {
            self.receive_one(now, &bytes, &source, effects);
            room -= 1;
            next = match source {
                _ if room == 0 => None,
                Source::Inbox => self.inboxes.inbox.try_next(),
                Source::Links => self.inboxes.links.try_next(),
                Source::Shared => self.inboxes.shared.try_next(),
                Source::Beats => self.inboxes.beats.try_next(),
                Source::Maps => self.inboxes.maps.try_next(),
            };
        }
    }

    fn receive_one(
        &mut self,
        now: Timestamp,
        bytes: &[u8],
        source: &Source,
        effects: &mut Vec<Effect>,
    ) {
        match codec::decode(bytes) {
            Ok(message) => {
                self.output.metrics.count_received(&message);
                if let Message::NodeBeat(beat) = &message {
                    self.output
                        .switcher
                        .beat(now, Some(self.edge.cluster()), beat);
                }
                self.edge.handle(now, Input::Message(message), effects);
            }
            Err(error) => {
                self.output.metrics.bus_malformed.inc();
                tracing::warn!(gateway = %self.config.gateway.id, ?source, %error, "dropped a message from the bus");
            }
        }
    }

    fn take(&mut self, mail: impl Iterator<Item = Mail>, effects: &mut Vec<Effect>) {
        let now = Timestamp::now();
        for Mail {
            input,
            caller,
            permit,
        } in mail
        {
            let ticket = caller.as_ref().map(|(ticket, _)| *ticket);
            self.permits.extend(ticket.zip(permit));
            self.callers.extend(caller);
            self.edge.handle(now, input, effects);
        }
    }

    async fn perform(
        &mut self,
        effects: &mut Vec<Effect>,
        workers: &[Mailbox],
    ) -> Result<(), Error> {
        self.output.set_format(self.edge.format());
        let mut requests: BTreeMap<NodeId, Vec<Request>> = BTreeMap::new();
        self.shortcut.begin_round(Timestamp::now(), effects.len());
        for effect in effects.drain(..) {
            match effect {
                Effect::Request { node, request } => {
                    if matches!(request, Request::RestateEnd(_)) {
                        self.output.metrics.interest_restated.inc();
                    }
                    requests.entry(node).or_default().push(request);
                }
                Effect::PublishReply((ticket, result)) => match self.end_publish(ticket) {
                    Some(Caller::Backend(answer)) => {
                        let _ = answer.send(result);
                    }
                    Some(Caller::Client(publisher, app)) => {
                        let outcome = result
                            .as_ref()
                            .map_or_else(|code| Outcome::from(*code), |_| Outcome::ACCEPTED);
                        self.output
                            .metrics
                            .outcomes
                            .count(Some(&app), Operation::Publish, outcome);
                        if let Err(code) = result {
                            reject(publisher, code, workers);
                        }
                    }
                    _ => {}
                },
                Effect::QueryReply { ticket, result } => {
                    if let Some(Caller::Query(answer)) = self.callers.remove(&ticket) {
                        let _ = answer.send(result);
                    }
                }
                Effect::InspectReply { ticket, answer } => {
                    if let Some(Caller::Inspector(inspector)) = self.callers.remove(&ticket) {
                        let _ = inspector.send(answer);
                    }
                }
                Effect::Beat(beat) => self.beat(beat),
                Effect::Counts(counts) => {
                    self.output.metrics.bus_gateway_beats.inc();
                    self.output
                        .publish(Address::GatewayBeats, &Message::GatewayDeliveries(counts));
                }
                Effect::Step { key, step } => self.send_to_workers(key, step, workers).await,
                Effect::LinkGap { node, link, missed } => {
                    self.output.metrics.links.of(link).gaps.inc();
                    tracing::debug!(%node, link = link.as_str(), missed, "the link has lost entries; requesting them again");
                }
                Effect::LinkRepaired { link, entries } => {
                    self.output.metrics.links.of(link).repaired.inc_by(entries);
                }
                Effect::LinkFallback { node, link, lost } => {
                    self.output.metrics.links.of(link).fallbacks.inc();
                    tracing::warn!(%node, link = link.as_str(), lost, "the link has lost entries that cannot be repaired; requesting the channels of the node by position");
                }
                Effect::SharedEntries { followed, other } => {
                    self.output.metrics.shared_entries.followed.inc_by(followed);
                    self.output.metrics.shared_entries.other.inc_by(other);
                }
                Effect::Silence { node, silent } => {
                    if silent {
                        tracing::warn!(%node, "the node is silent: no batch and no beat for 2 s");
                    } else {
                        tracing::info!(%node, "the node sends again");
                        self.doubt_tokens();
                    }
                }
                Effect::Stranger { from, cluster, log } => {
                    self.output.metrics.stranger_nodes.inc();
                    if log {
                        self.report_foreign_node(from, cluster);
                    }
                }
                Effect::Probed(outcome) => self.output.metrics.count_probe(outcome),
                Effect::Probes(record) => self.output.metrics.set_probes(record),
                Effect::Malformed => self.output.metrics.bus_malformed.inc(),
                Effect::Reborn { incarnation } => {
                    requests.clear();
                    self.output.metrics.lives_begun.inc();
                    tracing::warn!(gateway = %self.config.gateway.id, incarnation = incarnation.0, "the cluster had declared this gateway dead, because it was silent for too long; it continues with a new incarnation, and joins its channels again. Unanswered publishes get unknown_outcome");
                }
                Effect::Superseded { newer } => {
                    let id = self.config.gateway.id.clone();
                    tracing::debug!(gateway = %id, newer = newer.0, "another process has this id and a higher incarnation");
                    return Err(Error::Superseded(id));
                }
            }
        }
        for (node, requests) in requests {
            self.send(&node, requests);
        }
        Ok(())
    }

    /// An owner is new or was out of reach, so a `kill` of Mastodon may have been lost.
    fn doubt_tokens(&self) {
        if let Some(instance) = &self.config.mastodon {
            instance.rechecking.doubt();
        }
    }

    /// Frees the room of a publish, and returns its caller.
    fn end_publish(&mut self, ticket: Ticket) -> Option<Caller> {
        self.permits.remove(&ticket);
        self.callers.remove(&ticket)
    }

    /// Waits while the mailbox of a worker is full. The queue of the bus then fills and
    /// drops messages, which the link notices and repairs.
    async fn send_to_workers(&mut self, key: ChannelKey, step: Step, workers: &[Mailbox]) {
        let metrics = &self.output.metrics;
        match &step {
            Step::Gap { gap, .. } => metrics.count_live_gap(&key, gap.reason),
            Step::Deliver { publication, .. } => {
                metrics
                    .tracer
                    .arrived(&key, publication.accepted_at, UnixTime::now);
            }
            _ => {}
        }
        let to = step.workers();
        let place_of = |key: &ChannelKey| self.edge.place_of(key);
        let input = worker::Input::from_step(Timestamp::now(), key, step, place_of);
        let mailboxes = || to.iter().filter_map(|it| workers.get(usize::from(it.0)));
        if let (Some(instance), worker::Input::Broadcast(broadcast)) =
            (&self.config.mastodon, &input)
            && instance.takes(broadcast, mailboxes().cloned())
        {
            return;
        }
        for mailbox in mailboxes() {
            if !mailbox.bypass(&input, &mut self.shortcut) {
                mailbox.send(input.clone()).await;
            }
        }
    }

    fn send(&self, node: &NodeId, requests: Vec<Request>) {
        let map_version = self.edge.map_version();
        for batch in batches(requests) {
            self.output
                .request(self.edge.me(), map_version, node, batch);
        }
    }

    fn beat(&self, mut beat: GatewayBeat) {
        beat.connections = u32::try_from(self.admission.connections()).unwrap_or(u32::MAX);
        self.output.metrics.bus_gateway_beats.inc();
        self.output
            .publish(Address::GatewayBeats, &Message::GatewayBeat(beat));
    }

    fn report_foreign_node(&self, from: Option<NodeId>, cluster: ClusterUuid) {
        let node = from.as_ref().map_or("a node", NodeId::as_str);
        let cause = if cluster == self.edge.cluster() {
            format!(
                "{node} sends a map with other shards, which is ignored; was the cluster formed twice?"
            )
        } else {
            format!(
                "{node} belongs to another cluster with the same name on this bus, and is ignored"
            )
        };
        conditions::raise_for(FOREIGN_SHOWN, FOREIGN_NODES, &cluster.to_string(), cause);
    }
}

impl Output {
    fn set_format(&self, format: Format) {
        if *self.format.borrow() != format {
            self.format.send_replace(format);
        }
    }

    fn request(&self, from: &GatewayRef, map_version: u64, node: &NodeId, requests: Vec<Request>) {
        if proto::probe::are_probes(&requests) {
            self.metrics.bus_gateway_beats.inc();
        } else {
            self.metrics.bus_requests.inc();
        }
        let message = Message::Requests(Requests {
            from: from.clone(),
            map_version,
            requests,
        });

        self.publish(Address::Node(node.clone()), &message);
    }

    fn publish(&self, address: Address, message: &Message) {
        let subject = Subject {
            cluster: self.cluster.clone(),
            address,
        };
        let payload = codec::encode(*self.format.borrow(), message);
        if let Err(error) = self.bus.publish(&subject, payload) {
            self.metrics.bus_refused.inc();
            tracing::warn!(%subject, %error, "the bus did not take a message");
        }
    }
}

/// Which subscription a message came by.
#[derive(Debug)]
enum Source {
    Inbox,
    Links,
    Shared,
    Beats,
    Maps,
}

/// Informs a client that its event was not published.
fn reject(publisher: Publisher, code: ErrorCode, workers: &[Mailbox]) {
    tracing::debug!(connection = %publisher.connection, event = %publisher.event, code = code.as_str(), "an event of a client was not published");
    if let Some(worker) = workers.get(usize::from(publisher.worker.0)) {
        worker.offer(worker::Input::NotPublished(publisher, code));
    }
}
