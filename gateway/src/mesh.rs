//! Shell: connects the gateway to the nodes. One task drives [`Edge`] with messages from
//! the bus and with inputs from workers and publishers, and performs the effects. Inputs
//! that arrive during one round are taken together in the next. Before the gateway has a
//! shard map, a [`Seeker`] runs instead.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use callers::Callers;
use handle::Mail;
use output::Output;
use proto::channel::ChannelKey;
use proto::id::{ClusterUuid, NodeId};
use proto::message::{GatewayBeat, Message, Request, SharedBatch};
use proto::rules::NamespaceRules;
use proto::senders::Senders;
use proto::subject::Address;
use proto::time::{Timestamp, UnixTime};
use proto::{codec, probe};
use revocations::RevocationsOutput;
use runtime::Subscription;
use runtime::conditions;
use runtime::conditions::of_gateways::{CHANNELS_BEHIND, FOREIGN_NODES};
use runtime::ticks::{self, Ticker};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::admission::SharedAdmission;
use crate::budget::{self, Budget};
use crate::config::Config;
use crate::core::edge::{BEAT, Edge, Effect, Input};
use crate::core::requests::batches;
use crate::core::revocations::Revocations;
use crate::core::shortcut::Shortcut;
use crate::core::step::Step;
use crate::core::uplink::Ticket;
use crate::core::worker;
use crate::error::Error;
use crate::protocol::{Frontends, Recipients};
use crate::worker::Mailbox;

mod callers;
mod handle;
mod logging;
mod output;
mod rebalancing;
mod revocations;
mod seeker;

pub(crate) use handle::Handle;
pub(crate) use seeker::Seeker;

/// After this many inputs, a round takes no further mail or message.
const ROUND: usize = 256;
/// How often time passes for the edge, while there is traffic.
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

/// The running mesh.
pub(crate) struct Mesh {
    config: Arc<Config>,
    admission: SharedAdmission,
    output: Output,
    inboxes: Inboxes,
    handle: Handle,
    edge: Edge,
    memory: budget::Part,
    senders: Senders,
    /// The rules that the workers have.
    namespace_rules: Arc<NamespaceRules>,
    revocations: RevocationsOutput,
    callers: Callers,
    /// Those of the present round.
    requests: BTreeMap<NodeId, Vec<Request>>,
    /// Empty in a gateway without clients.
    frontends: Frontends,
    shortcut: Shortcut,
    /// Since when the bus has been away.
    without_bus: Option<Timestamp>,
    /// Turns true when probes end. `None`: none are sent.
    probes_end: Option<watch::Receiver<bool>>,
}

impl Mesh {
    /// The configuration, with the incarnation that discovery has chosen.
    pub(crate) fn config(&self) -> Arc<Config> {
        Arc::clone(&self.config)
    }

    pub(crate) fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// The revocations of users.
    pub(crate) fn revocations(&self) -> watch::Receiver<Arc<Revocations>> {
        self.revocations.subscribe()
    }

    /// The budget of the gateway.
    pub(crate) fn budget(&self) -> Budget {
        self.memory.budget().clone()
    }

    /// Admits clients.
    pub(crate) fn admission(&self) -> SharedAdmission {
        self.admission.clone()
    }

    /// Lets these protocols see broadcasts before the workers.
    pub(crate) fn serving(self, frontends: Frontends) -> Self {
        Self { frontends, ..self }
    }

    /// Makes the mesh send probes until this signal.
    pub(crate) fn probing_until(self, end: watch::Receiver<bool>) -> Self {
        Self {
            probes_end: Some(end),
            ..self
        }
    }

    /// Runs until `shutdown` returns. If that returns a time, leaving members may keep it running until then.
    pub(crate) async fn run(
        mut self,
        workers: Vec<Mailbox>,
        shutdown: impl Future<Output = Option<Instant>>,
    ) -> Result<(), Error> {
        let mut tick = Ticker::for_traffic(TICK, ticks::QUIET_STEP);
        let (mut rebalance, mut turn) = (ticks::every(crate::core::rebalance::TICK), 0);

        self.edge = self.edge.with_workers(workers.len());
        let mut effects = Vec::new();
        let mut map_version = self.edge.map_version();

        self.follow_settings();
        if self.probes_end.is_some() {
            self.edge
                .handle(Timestamp::now(), Input::Probe(true), &mut effects);
            self.perform(&mut effects, &workers).await?;
        }
        let mut stopped = pin!(shutdown);
        let mut deadline = None;
        loop {
            // After the shutdown, only members that may return keep it.
            let is_needed = || self.edge.has_leaving_members() || !self.inboxes.mailbox.is_empty();
            if deadline.is_some_and(|end| end <= Instant::now() || !is_needed()) {
                return Ok(());
            }
            // Not biased: otherwise a busy source would delay all sources after it.
            tokio::select! {
                end = &mut stopped, if deadline.is_none() => match end {
                    Some(end) => deadline = Some(end),
                    None => return Ok(()),
                },
                () = tick.tick() => {
                    if self.probes_end.take_if(|end| *end.borrow()).is_some() {
                        self.edge.handle(Timestamp::now(), Input::Probe(false), &mut effects);
                    }
                    self.follow_settings();
                    self.edge.handle(Timestamp::now(), Input::Tick, &mut effects);
                    let silent = self.edge.silent_nodes();
                    self.output.metrics.mesh.nodes_silent.set(silent as i64);
                    let ours = Some(self.edge.cluster());
                    self.output.switcher.tick(Timestamp::now(), ours, || self.edge.owners());
                }
                () = tokio::task::yield_now(), if self.edge.has_more() => self.edge.handle(Timestamp::now(), Input::Continue, &mut effects),
                _ = rebalance.tick(), if self.config.rebalance.is_some() => self.rebalance(&workers, &mut turn),
                Some(bytes) = self.inboxes.inbox.next() => self.receive(bytes, Source::Inbox, &mut effects),
                Some(bytes) = self.inboxes.links.next() => self.receive(bytes, Source::Links, &mut effects),
                Some(bytes) = self.inboxes.shared.next() => self.receive(bytes, Source::Shared, &mut effects),
                Some(bytes) = self.inboxes.beats.next() => self.receive(bytes, Source::Beats, &mut effects),
                Some(bytes) = self.inboxes.maps.next() => self.receive(bytes, Source::Maps, &mut effects),
                mail = self.inboxes.mailbox.recv() => {
                    let Some(mail) = mail else { return Ok(()) };
                    ticks::mark_traffic();
                    self.take(mail, &mut effects);
                }
            }
            if !effects.iter().all(is_routine) {
                ticks::mark_traffic();
            } else if effects
                .iter()
                .any(|effect| matches!(effect, Effect::Beat(_)))
            {
                // A regular tick that comes a moment too early would delay the beat by a period.
                tick.add_tick(BEAT);
            }
            if effects.iter().any(|it| matches!(it, Effect::Beat(_))) {
                self.show_channels_behind();
            }
            self.perform(&mut effects, &workers).await?;
            if std::mem::replace(&mut map_version, self.edge.map_version()) != map_version {
                tracing::debug!(version = map_version, "follows another shard map");
                ticks::mark_trouble();
                self.suspect_loss();
            }
        }
    }

    fn show_channels_behind(&self) {
        let behind = self.edge.channels_behind(Timestamp::now());
        let cause = (behind > 0).then(|| format!("channels that wait: {behind}"));
        conditions::set(CHANNELS_BEHIND, "", cause);
    }

    fn show_cluster(&self, now: Timestamp) {
        let (uuid, format) = (self.edge.cluster(), self.edge.format());
        let own = self.senders.own_cluster(now, uuid, format);
        self.output
            .own_cluster
            .send_if_modified(|shown| std::mem::replace(shown, own) != own);
    }

    /// Passes on what the bus and the apps have set.
    fn follow_settings(&mut self) {
        self.revocations.follow_apps(&mut self.edge);
        self.edge.set_payload_limit(self.output.bus.payload_limit());
    }

    /// Takes a message and those that are queued behind it.
    fn receive(&mut self, first: bytes::Bytes, source: Source, effects: &mut Vec<Effect>) {
        let mut next = Some(first);
        let mut room = ROUND;
        while let Some(bytes) = next {
            // For each message, because the process can be frozen between two, and its leases end.
            let now = Timestamp::now();
            self.edge.set_clock(now, UnixTime::now);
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
        match codec::decode_named(bytes) {
            Ok((named, message)) => {
                self.output.metrics.mesh.count_received(&message);
                let ours = Some(self.edge.cluster());
                if !self.senders.admit(now, ours, named, &message) {
                    return;
                }
                // A publication may have to wait for an earlier one, without any effect.
                if let Message::Batch(batch) | Message::Shared(SharedBatch { batch, .. }) = &message
                    && !probe::are_echoes(&batch.entries)
                {
                    ticks::mark_traffic();
                }
                if let Message::NodeBeat(beat) = &message {
                    self.output.switcher.beat(now, ours, beat);
                    self.show_cluster(now);
                }
                self.edge.handle(now, Input::Message(message), effects);
            }
            Err(error) => {
                self.output.metrics.mesh.malformed.inc();
                tracing::warn!(gateway = %self.config.gateway.id, ?source, %error, "dropped a message from the bus");
            }
        }
    }

    /// Takes a mail and those that are queued behind it.
    fn take(&mut self, first: Mail, effects: &mut Vec<Effect>) {
        let now = Timestamp::now();
        let (mut next, mut inputs) = (Some(first), 0);
        while let Some(mail) = next {
            inputs += mail.inputs();
            match mail {
                Mail::News(input, _place) => self.take_input(now, input, effects),
                Mail::Input(input, ticket, caller) => {
                    self.callers.insert(ticket, caller);
                    self.take_input(now, input, effects);
                }
                Mail::Orders(first, orders, backend) => {
                    self.callers.insert_request(first, orders.len(), backend);
                    for (ticket, order) in (first.0..).map(Ticket).zip(orders) {
                        self.take_input(now, Input::Publish { ticket, order }, effects);
                    }
                }
            }
            next = (inputs < ROUND)
                .then(|| self.inboxes.mailbox.try_recv().ok())
                .flatten();
        }
    }

    fn take_input(&mut self, now: Timestamp, input: Input, effects: &mut Vec<Effect>) {
        if let Input::Publish { ticket, order } = &input
            && let Some(event) = self.output.metrics.recorder.observe_publish(order)
        {
            self.callers.trace(*ticket, event);
        }
        self.edge.handle(now, input, effects);
    }

    async fn perform(
        &mut self,
        effects: &mut Vec<Effect>,
        workers: &[Mailbox],
    ) -> Result<(), Error> {
        self.output.set_format(self.edge.format());
        self.memory.set(self.edge.memory());
        if !Arc::ptr_eq(&self.namespace_rules, self.edge.rules()) {
            self.namespace_rules = Arc::clone(self.edge.rules());
            self.output.set_namespace_rules(&self.namespace_rules);
            for mailbox in workers {
                mailbox
                    .send(worker::Input::Rules(Arc::clone(&self.namespace_rules)))
                    .await;
            }
        }
        (self
            .revocations
            .pass(&self.edge, workers, &self.output.metrics))
        .await;
        let subscriptions = &self.output.metrics.subscriptions;
        subscriptions
            .active_channels
            .set(self.edge.active_channels() as i64);
        subscriptions
            .users
            .store(self.edge.users(), std::sync::atomic::Ordering::Relaxed);
        self.shortcut.begin_round(Timestamp::now(), effects.len());
        for effect in effects.drain(..) {
            match effect {
                Effect::Request { node, request } => {
                    if matches!(request, Request::RestateEnd(_)) {
                        self.output.metrics.mesh.interest_restated.inc();
                    }
                    logging::request(&node, &request);
                    self.requests.entry(node).or_default().push(request);
                }
                Effect::PublishReply((ticket, result)) => {
                    let metrics = &self.output.metrics;
                    self.callers
                        .answer_publish(ticket, result, metrics, workers);
                }
                Effect::QueryReply { ticket, result } => self.callers.answer_query(ticket, result),
                Effect::InspectReply { ticket, answer } => {
                    self.callers.answer_inspector(ticket, answer)
                }
                Effect::Beat(beat) => self.beat(Address::GatewayBeats, beat),
                Effect::Digests(owner, beat) => self.beat(Address::Node(owner), beat),
                Effect::Counts(owner, counts) => {
                    self.output.metrics.mesh.beats_sent.inc();
                    self.output
                        .publish(Address::Node(owner), &Message::GatewayDeliveries(counts));
                }
                Effect::Step { key, step } => self.send_to_workers(key, step, workers).await,
                Effect::LinkGap { node, link, missed } => {
                    self.output.metrics.mesh.links.of(link).gaps.inc();
                    tracing::debug!(%node, link = link.as_str(), missed, "the link has lost entries; requesting them again");
                }
                Effect::LinkRepaired { link, entries } => {
                    tracing::debug!(
                        link = link.as_str(),
                        entries,
                        "the link has repaired entries"
                    );
                    self.output
                        .metrics
                        .mesh
                        .links
                        .of(link)
                        .repaired
                        .inc_by(entries);
                }
                Effect::LinkFallback { node, link, lost } => {
                    self.output.metrics.mesh.links.of(link).fallbacks.inc();
                    tracing::warn!(%node, link = link.as_str(), lost, "the link has lost entries that cannot be repaired; requesting the channels of the node by position");
                }
                Effect::SharedEntries { followed, other } => {
                    self.output.metrics.mesh.shared_followed.inc_by(followed);
                    self.output.metrics.mesh.shared_other.inc_by(other);
                }
                Effect::Silence {
                    node,
                    silent,
                    is_awaited,
                } => {
                    if is_awaited {
                        tracing::warn!(%node, "the node is silent: no batch and no beat for 2 s");
                    } else if silent {
                        tracing::info!(%node, "the node is silent, and owns no shard");
                    } else {
                        tracing::info!(%node, "the node sends again");
                        self.suspect_loss();
                    }
                }
                Effect::Stranger { from, cluster, log } => {
                    self.output.metrics.mesh.foreign_beats.inc();
                    if log {
                        self.report_foreign_node(from, cluster);
                    }
                }
                Effect::Probed(outcome) => self.output.metrics.probes.count(outcome),
                Effect::Probes(record) => self.output.metrics.probes.replace(record),
                Effect::ListExceeded(key) => show_exceeded_list(&key),
                Effect::Malformed => self.output.metrics.mesh.malformed.inc(),
                Effect::Reborn { incarnation } => {
                    self.requests.clear();
                    self.output.metrics.mesh.declared_gone.inc();
                    tracing::warn!(gateway = %self.config.gateway.id, incarnation = incarnation.0, "the cluster had declared this gateway dead, because it was silent for too long; it continues with a new incarnation, and joins its channels again. Unanswered publishes get unknown_outcome");
                }
                Effect::ClusterReplaced(change) => return Err(Error::ClusterReplaced(change)),
                Effect::Superseded { newer } => {
                    let id = self.config.gateway.id.clone();
                    tracing::debug!(gateway = %id, newer = newer.0, "another process has this id and a higher incarnation");
                    return Err(Error::Superseded(id));
                }
            }
        }
        while let Some((node, requests)) = self.requests.pop_first() {
            self.send(&node, requests);
        }
        Ok(())
    }

    fn suspect_loss(&self) {
        for frontend in self.frontends.iter() {
            frontend.suspect_loss();
        }
    }

    /// Waits while the mailbox of a worker is full. The queue of the bus then fills and
    /// drops messages, which the link notices and repairs.
    async fn send_to_workers(&mut self, key: ChannelKey, step: Step, workers: &[Mailbox]) {
        logging::step(&key, &step);
        let metrics = &self.output.metrics;
        match &step {
            Step::Gap { gap, .. } => metrics.subscriptions.count_live_gap(&key, gap.reason),
            Step::Deliver { publication, .. } => {
                metrics
                    .tracer
                    .arrived(&key, publication.accepted_at, UnixTime::now);
            }
            _ => {}
        }
        let recipients = Recipients {
            workers: step.workers(),
            mailboxes: workers,
        };
        let place_of = |key: &ChannelKey| self.edge.place_of(key);
        let input =
            worker::Input::from_step(Timestamp::now(), &self.namespace_rules, key, step, place_of);
        if let worker::Input::Broadcast(broadcast) = &input
            && self
                .frontends
                .iter()
                .any(|frontend| frontend.intercept(broadcast, recipients))
        {
            return;
        }
        for mailbox in recipients.iter() {
            if !mailbox.bypass(&input, &mut self.shortcut) {
                mailbox.send(input.clone()).await;
            }
        }
    }

    fn send(&self, node: &NodeId, requests: Vec<Request>) {
        let map_version = self.edge.map_version();
        for batch in batches(requests, self.edge.payload_limit()) {
            self.output
                .request(self.edge.me(), map_version, node, batch);
        }
    }

    fn beat(&self, to: Address, mut beat: GatewayBeat) {
        beat.connections = u32::try_from(self.admission.connections()).unwrap_or(u32::MAX);
        self.output.metrics.mesh.beats_sent.inc();
        self.output.publish(to, &Message::GatewayBeat(beat));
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

/// Whether a gateway without any traffic has this effect, too.
fn is_routine(effect: &Effect) -> bool {
    match effect {
        Effect::Request { request, .. } => probe::are_probes(std::slice::from_ref(request)),
        Effect::Beat(_)
        | Effect::Digests(..)
        | Effect::Counts(..)
        | Effect::Probed(_)
        | Effect::Probes(_) => true,
        _ => false,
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

/// For how long status shows a channel after a member has found its list full.
const EXCEEDED_SHOWN: Duration = Duration::from_secs(60);

fn show_exceeded_list(key: &ChannelKey) {
    // Only such names can name users.
    let name = Some(key.channel.as_str()).filter(|name| !name.contains('#'));
    let cause = format!("the list of {} is full", name.unwrap_or("a channel"));
    conditions::raise_for(
        EXCEEDED_SHOWN,
        conditions::of_gateways::LIST_EXCEEDED,
        key.app.as_str(),
        cause,
    );
}
