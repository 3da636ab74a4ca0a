//! A node: its cores, driven task by task, as `node/src/{ingress,worker,replicator,egress,gossip}.rs`
//! drive them. The mailbox of a paused task fills up.

pub mod feed;
mod ingress;
pub(crate) mod inheriting;
mod memory;
mod standing_by;
pub(crate) mod webhooks;
mod writing;

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use node_core::cluster::agreed::Agreed;
use node_core::cluster::gossip::{self, Gossip, GossipStates, NodeReport};
use node_core::cluster::{Cluster, Command};
use node_core::disk::recovery::RecoveredShard;
use node_core::serving::checkpoint::{ShardCheckpoint, latest};
use node_core::serving::ingress::Ingress;
use node_core::serving::outbound::{Outbound, Parcel};
use node_core::serving::replicator::{self, LogUse, Replicator};
use node_core::serving::shards::{Input, Part, Recruiter, Shards};
use node_core::serving::wake::PauseDetector;
use node_core::shard::effect::{Count, Effect, ToEgress, ToReplicator, ToWorker};
use node_core::shard::replication::Leases;
use node_core::shard::work::Meter;
use proto::channel::ChannelKey;
use proto::id::{GatewayRef, NodeRef};
use proto::inspection::{Answer, ChannelState};
use proto::message::Reply;
use proto::position::Position;
use proto::shard::{ShardId, ShardMap};
use proto::time::Timestamp;

use super::Setup;
use super::agreement::State;
use super::coverage::Case;
use super::features::Feature;
use super::mistakes::{Mistake, NodeMistake};
use super::trace::{Fact, Trace};
use super::workload::{channel_of, is_traced, order_of};

/// Tasks that own shards.
const WORKERS: usize = 2;
/// Most mails that a worker takes at one moment. More are an endless loop.
const ROUNDS_MAX: u32 = 100_000;
/// The task that sends messages.
pub const EGRESS: usize = WORKERS;
/// Tasks that can be paused.
pub const TASKS: usize = WORKERS + 1;
/// Batches that may wait for a task, as in the shells.
pub const MAILBOX: usize = 1_024;
/// Rounds of effects that are sent together at most.
const ROUND: usize = 256;
/// A worker without progress for this long stops the beats, as in the shell.
const STALLED: Duration = Duration::from_millis(300);

/// One incarnation of a registered node.
#[derive(Debug)]
pub struct Node {
    /// Its number.
    pub number: u8,
    /// Its name and incarnation.
    pub me: NodeRef,
    /// The map, as the tasks for the bus see it.
    pub map: Arc<ShardMap>,
    /// The processes from which it receives messages.
    pub ingress: Ingress,
    senders: proto::senders::Senders,
    workers: Vec<Worker>,
    outbound: Outbound,
    replicator: Replicator,
    marks: standing_by::Marks,
    /// The leases, as the owners know them.
    leases: Arc<Leases>,
    wakes: PauseDetector,
    renewed_at: Option<Timestamp>,
    agreed: Arc<Agreed>,
    /// The same, as the replicator was told it.
    told: Arc<Agreed>,
    /// The workers do not know this entry yet, nor later leases. Both arrive together, and
    /// messages of other nodes arrive independently.
    workers_lag: bool,
    /// Effects that wait for the egress.
    effects: VecDeque<Vec<ToEgress>>,
    is_egress_paused: bool,
    /// Set while the egress has not taken the latest map: whether this node led when it arrived.
    news_of_map: Option<bool>,
    /// Gossip with other nodes.
    pub gossip: Gossip,
    gossip_effects: Vec<gossip::Effect>,
    /// The states of the other nodes, from gossip.
    pub gossip_states: GossipStates,
    mistake: NodeMistake,
    has_strangers: bool,
    tables_differ: bool,
    webhooks: Option<webhooks::Webhooks>,
    memory: Option<memory::Memory>,
    /// `None`: the cluster serves no Mastodon instance.
    pub subscriber: Option<feed::Subscriber>,
    /// `None`: there are neither durable channels nor webhooks.
    pub log: Option<writing::Log>,
    meter: Meter,
    measured_at: Option<Timestamp>,
    buffer: Vec<Effect>,
}

#[derive(Debug)]
struct Worker {
    shards: Shards,
    mail: VecDeque<Vec<Input>>,
    is_paused: bool,
    paused_at: Timestamp,
    recruiter: Recruiter,
    /// An agreed state that it has not taken yet.
    agreed: Option<Arc<Agreed>>,
    /// Later leases, which it reads when it has mail.
    unread_leases: Option<Arc<Leases>>,
}

/// The options of a node.
#[derive(Debug)]
pub struct Start {
    /// Its number.
    pub number: u8,
    /// What it reports about itself to other nodes.
    pub news: NodeReport,
    /// The settings of the world.
    pub setup: Setup,
    /// The seed for choices that should differ between nodes.
    pub seed: u64,
    /// The current time.
    pub now: Timestamp,
    /// The checkpoint of its earlier incarnation, and when it was made.
    pub checkpoint: Option<(Timestamp, Vec<ShardCheckpoint>)>,
    /// The shards in its log.
    pub recovered: Vec<RecoveredShard>,
    /// Its memory budget.
    pub budget: Option<usize>,
}

/// Why a node ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Superseded;

/// What a node wants to send.
#[derive(Debug, Default)]
pub struct Outgoing {
    /// Messages for the bus.
    pub parcels: Vec<Parcel>,
    /// Datagrams for other nodes, by their Raft ids.
    pub datagrams: Vec<(u64, Bytes)>,
    /// Batches for standbys.
    pub batches: Vec<(NodeRef, Bytes)>,
    /// Acks for owners.
    pub acks: Vec<(NodeRef, Bytes)>,
    /// Commands to be committed.
    pub proposals: Vec<Command>,
    /// The number of shards that have continued from a partial copy.
    pub partial_shards: u32,
}

impl Node {
    /// A registered node that has not received anything from other nodes.
    pub fn new(start: Start, state: &State, trace: &mut Trace) -> Self {
        let Start {
            number,
            news,
            setup:
                Setup {
                    listed_max: _,
                    features,
                    namespaces,
                    mistake,
                    has_strangers,
                    tables_differ,
                },
            seed,
            now,
            checkpoint,
            recovered,
            budget,
        } = start;
        let State {
            cluster,
            map,
            agreed,
            ..
        } = state;
        let map = Arc::clone(map);
        let me = NodeRef {
            id: news.name.clone(),
            incarnation: news.incarnation,
        };
        let leases = Arc::new(Leases::none());
        let followers_min = if features.has(Feature::SharedLinks) {
            1
        } else {
            usize::MAX
        };
        let had_revocations = recovered.iter().any(|copy| copy.shard.has_revocations());
        let webhooks = features
            .has(Feature::Webhooks)
            .then(|| webhooks::Webhooks::new(seed));
        let needs_log = namespaces.has_durable() || webhooks.is_some() || had_revocations;
        let has_log = needs_log || features.has(Feature::Revocation);
        let log_use = match (namespaces.has_durable(), has_log) {
            (true, _) => LogUse::Durable,
            (false, true) => LogUse::OnDemand,
            (false, false) => LogUse::None,
        };
        let worker = |index| {
            let part = Part { index, of: WORKERS };
            let mut shards = Shards::new(
                me.clone(),
                part,
                Arc::clone(&namespaces),
                Arc::clone(agreed),
                Arc::clone(&leases),
            )
            .sharing_from(followers_min)
            .with_quota(features.quota());
            let limit = Input::PayloadLimit(features.payload_limit());
            shards.handle(now, limit, &mut Vec::new());
            shards.set_disk(has_log);
            if needs_log {
                shards.handle(now, Input::UseDisk, &mut Vec::new());
            }
            if let Some(webhooks) = &webhooks {
                shards.handle(
                    now,
                    Input::Endpoints(Arc::clone(&webhooks.endpoints)),
                    &mut Vec::new(),
                );
            }
            Worker {
                shards,
                mail: VecDeque::new(),
                is_paused: false,
                paused_at: now,
                recruiter: Recruiter::default(),
                agreed: Some(Arc::clone(agreed)),
                unread_leases: None,
            }
        };
        let mut node = Self {
            number,
            senders: Default::default(),
            ingress: Ingress::new(me.clone(), Arc::clone(&namespaces), WORKERS),
            workers: (0..WORKERS).map(worker).collect(),
            leases,
            wakes: PauseDetector::default(),
            outbound: Outbound::new(me.clone(), namespaces.digests(), Arc::clone(&map)),
            replicator: Replicator::new(
                now,
                me.clone(),
                Arc::clone(&namespaces),
                Arc::clone(agreed),
                log_use,
            ),
            marks: standing_by::Marks::new(now),
            renewed_at: None,
            told: Arc::clone(agreed),
            agreed: Arc::clone(agreed),
            workers_lag: false,
            effects: VecDeque::new(),
            is_egress_paused: false,
            news_of_map: None,
            gossip: Gossip::new(news, members(cluster), seed),
            gossip_effects: Vec::new(),
            gossip_states: GossipStates::new(),
            mistake: NodeMistake::new(mistake),
            has_strangers,
            tables_differ,
            webhooks,
            buffer: Vec::new(),
            memory: budget.map(memory::Memory::new),
            subscriber: features
                .has(Feature::Mastodon)
                .then(|| feed::Subscriber::new(seed, now)),
            log: has_log.then(|| writing::Log::new(namespaces.has_durable(), needs_log)),
            meter: Meter::default(),
            measured_at: None,
            me,
            map,
        };
        node.outbound.set_payload_limit(features.payload_limit());
        // As in the shell, this comes first, before there is anything to send.
        for worker in 0..WORKERS {
            node.work(Timestamp(0), worker, trace, &mut Outgoing::default());
        }
        node.effects.clear();
        node.ingress.gateways.lose(&node.agreed.gone);
        let replicas = node.replicator.replicas_mut();
        replicas.recover(now, recovered);
        if let Some((at, kept)) = checkpoint {
            replicas.restore(now, now.since(at), kept);
        }
        let mut effects = Vec::new();
        node.replicator.start(now, &mut effects);
        node.perform(now, effects, trace, &mut Outgoing::default());
        node
    }

    /// Stops serving. Returns the checkpoints of its shards.
    pub fn rest(&mut self, now: Timestamp, trace: &mut Trace) -> Vec<ShardCheckpoint> {
        let replicas = self.replicator.replicas().shards().count();
        let mut kept = self.replicator.replicas_mut().rest(now);
        if kept.len() < replicas {
            trace.count(Case::StoppedWithPartialCopy);
        }
        // A paused task does not answer.
        let workers = self.workers.iter_mut().filter(|worker| !worker.is_paused);
        kept.extend(workers.flat_map(|worker| worker.shards.rest(now, &mut Vec::new())));
        for checkpoint in &kept {
            inheriting::note_checkpoint(&checkpoint.records, trace);
        }
        latest(kept)
    }

    /// There is a new map, or a new leader.
    pub fn follow(
        &mut self,
        now: Timestamp,
        state: &State,
        applied: usize,
        leads: bool,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        let State {
            cluster,
            map,
            agreed,
            ..
        } = state;
        self.gossip(now, gossip::Input::Members(members(cluster)), out);
        self.marks.trouble(now);
        let is_new = !Arc::ptr_eq(agreed, &self.agreed);
        if is_new {
            let has_replicas = self.replicator.replicas().held().next().is_some();
            if has_replicas && !Arc::ptr_eq(&agreed.gone, &self.agreed.gone) {
                trace.count(Case::TablesDropped);
            }
            self.workers_lag = applied.is_multiple_of(2);
            self.agreed = Arc::clone(agreed);
            self.told = self.mistake.agreed(&self.me, agreed);
            self.record_confirmed_inheritances(trace);
            self.ingress.gateways.lose(&agreed.gone);
        }
        if !Arc::ptr_eq(map, &self.map) {
            self.map = Arc::clone(map);
            self.news_of_map = Some(leads);
        }
        let input = replicator::Input::Follow {
            cluster,
            agreed: &Arc::clone(&self.told),
            applied: applied as u64,
            needs_log: self.log.as_ref().is_some_and(|log| log.is_needed),
        };
        self.tell(now, input, trace, out);
        if self.mistake.is(Mistake::NoWait) {
            self.begin_early(now, trace, out);
        }
        if !is_new {
            return self.send_leases();
        }
        if !self.workers_lag {
            self.send_agreed();
        }
        self.run(now, trace, out);
    }

    fn send_agreed(&mut self) {
        self.workers_lag = false;
        for worker in &mut self.workers {
            worker.agreed = Some(Arc::clone(&self.agreed));
        }
        self.send_leases();
    }

    /// A second has passed for the shard workers.
    pub fn tick_workers(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        for worker in &mut self.workers {
            worker.mail.push_back(vec![Input::Tick]);
        }
        self.tell(now, replicator::Input::Age, trace, out);
        self.run(now, trace, out);
        let workers = &self.workers;
        self.mistake.evicted(|key| {
            let all = workers.iter().map(|worker| worker.shards.describe(key));
            let mut here = all.filter_map(|answer| match answer {
                Answer::Channel(info) => Some(info.state.is_none()),
                _ => None,
            });
            here.next() == Some(true)
        });
    }

    /// Sends webhooks, and tail beats on idle links.
    pub fn tick_links(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        if let Some(webhooks) = &mut self.webhooks {
            for (shard, input) in webhooks.run(now, &self.map, now < self.leases.node, trace) {
                self.workers[usize::from(shard.0) % WORKERS]
                    .mail
                    .push_back(vec![input]);
            }
        }
        if !self.is_egress_paused {
            self.outbound.tick(now, &mut out.parcels);
            self.check(out);
        }
        if self.workers_lag {
            self.send_agreed();
            self.run(now, trace, out);
        }
    }

    /// Sends a beat.
    pub fn beat(&mut self, out: &mut Outgoing) {
        if !self.is_egress_paused {
            out.parcels.extend(self.outbound.beat());
        }
    }

    /// Passes an input to gossip.
    pub fn gossip(&mut self, now: Timestamp, input: gossip::Input<'_>, out: &mut Outgoing) {
        let mut effects = mem::take(&mut self.gossip_effects);
        self.gossip.handle(now, input, &mut effects);
        for effect in effects.drain(..) {
            match effect {
                gossip::Effect::Send { to, bytes } => out.datagrams.push((to, bytes)),
                gossip::Effect::States(gossip_states) => self.gossip_states = gossip_states,
                gossip::Effect::Address { .. }
                | gossip::Effect::Noticed(_)
                | gossip::Effect::Failed(_) => {}
            }
        }
        self.gossip_effects = effects;
    }

    /// Pauses a task, or lets it continue.
    pub fn stall(&mut self, now: Timestamp, task: usize, is_paused: bool) {
        match self.workers.get_mut(task) {
            Some(worker) => (worker.is_paused, worker.paused_at) = (is_paused, now),
            None => self.is_egress_paused = is_paused,
        }
    }

    /// Whether a worker has made no progress for so long that the node sends no beats.
    pub fn is_stalled(&self, now: Timestamp) -> bool {
        self.workers
            .iter()
            .any(|worker| worker.is_paused && now.since(worker.paused_at) >= STALLED)
    }

    /// The work of its shards per second, once in a period.
    pub fn measure_work(
        &mut self,
        now: Timestamp,
        period: Duration,
    ) -> Option<Vec<(ShardId, u32)>> {
        if self.measured_at.is_some_and(|at| now.since(at) < period) {
            return None;
        }
        self.measured_at = Some(now);
        let served = self
            .workers
            .iter()
            .flat_map(|worker| worker.shards.served());
        Some(self.meter.read(
            now,
            served.map(|(id, shard)| (id, shard.fence(), shard.work())),
        ))
    }

    /// Runs every task until it has nothing to do.
    pub fn run(&mut self, now: Timestamp, trace: &mut Trace, out: &mut Outgoing) {
        for worker in 0..WORKERS {
            self.work(now, worker, trace, out);
        }
        self.flush(now, trace, out);
        // The leases that the replicator has just published may be awaited.
        for worker in 0..WORKERS {
            if !self.workers[worker].mail.is_empty() {
                self.work(now, worker, trace, out);
                self.flush(now, trace, out);
            }
        }
        if self.is_egress_paused {
            return;
        }
        self.outbound.set_format(self.agreed.format);
        self.outbound.lease(Arc::clone(&self.leases));
        self.outbound.lose(Arc::clone(&self.agreed.gone));
        if let Some(leads) = self.news_of_map.take() {
            let map = Arc::clone(&self.map);
            out.parcels.extend(self.outbound.follow(map, leads));
        }
        while !self.effects.is_empty() {
            let round = self.effects.len().min(ROUND);
            let effects = self.effects.drain(..round).flatten();
            self.outbound.send(now, effects, &mut out.parcels);
        }
        for (to, part) in Vec::from_iter(self.outbound.released()) {
            let input = replicator::Input::Shard(ToReplicator::Replicate { to, part });
            self.tell(now, input, trace, out);
            self.flush(now, trace, out);
        }
        self.check(out);
    }

    /// The state of a channel at its owner; `None`: the node does not serve it, or still
    /// holds effects back.
    pub fn describe(&self, shard: ShardId, key: &ChannelKey) -> Option<Option<ChannelState>> {
        let worker = &self.workers[usize::from(shard.0) % WORKERS];
        if worker.is_paused || worker.agreed.is_some() || self.workers_lag {
            return None;
        }
        match worker.shards.describe(key) {
            Answer::Channel(info) => Some(info.state),
            _ => None,
        }
    }

    /// A shard, if the node serves it and can answer for it.
    pub fn readable(&self, shard: ShardId) -> Option<&node_core::shard::Shard> {
        let worker = &self.workers[usize::from(shard.0) % WORKERS];
        let mut served = worker.shards.served().filter(|_| !worker.is_paused);
        served.find(|(id, _)| *id == shard).map(|(_, shard)| shard)
    }

    /// Whether the worker of a shard is between two slices of its work.
    pub fn has_more(&self, shard: ShardId) -> bool {
        let worker = &self.workers[usize::from(shard.0) % WORKERS];
        worker.shards.has_more()
    }

    /// The live gateways, as the node knows them.
    pub fn gateways(&self, now: Timestamp) -> Vec<GatewayRef> {
        let known = self.ingress.gateways.describe(now).into_iter();
        let life = |known: proto::inspection::GatewayInfo| GatewayRef {
            id: known.name,
            incarnation: known.incarnation,
        };
        known.map(life).collect()
    }

    /// Whether a gateway was declared dead, as far as the node knows.
    pub fn is_gone(&self, gateway: &GatewayRef) -> bool {
        self.agreed.gone.contains(gateway)
    }

    /// Panics if a shard or a replica is inconsistent.
    pub fn check_invariants(&self) {
        let served = self.workers.iter().flat_map(|it| it.shards.served());
        served.for_each(|(_, shard)| shard.check_invariants());
        self.replicator.replicas().check_invariants();
    }

    /// The length of each queue.
    pub fn queues(&self) -> [(&'static str, usize); 2] {
        let mail = self.workers.iter().map(|worker| worker.mail.len()).max();
        [
            ("the mailbox of a shard worker", mail.unwrap_or(0)),
            ("the mailbox of the egress", self.effects.len()),
        ]
    }

    /// The state in one line, for reports.
    pub fn state(&self) -> String {
        let served = self
            .workers
            .iter()
            .flat_map(|worker| worker.shards.served());
        let served: Vec<String> = served
            .map(|(id, shard)| {
                let replication = shard.replication();
                let standbys: Vec<String> = replication
                    .standbys()
                    .map(|(node, counts)| format!("{}{}", node.id, if counts { "" } else { "?" }))
                    .collect();
                let held = match replication.held() {
                    0 => String::new(),
                    held => format!("!{held}"),
                };
                format!("{id}@{}{held}({})", shard.fence(), standbys.join(" "))
            })
            .collect();
        format!(
            "incarnation {}, lease until {}, map {}, serves {}",
            self.me.incarnation.0,
            self.replicator.leases().node.0,
            self.map.version,
            served.join(" ")
        )
    }

    fn check(&self, out: &mut Outgoing) {
        out.parcels.retain(|parcel| self.mistake.sends(parcel));
    }

    /// Runs a shard worker. A new map comes first.
    fn work(&mut self, now: Timestamp, at: usize, trace: &mut Trace, out: &mut Outgoing) {
        let worker = &mut self.workers[at];
        if worker.is_paused {
            return;
        }
        let mut effects = mem::take(&mut self.buffer);
        if let Some(agreed) = worker.agreed.take() {
            let agreed = self.mistake.known(&self.me, agreed, &worker.shards);
            let input = Input::Agreed(agreed);
            worker.shards.handle(now, input, &mut effects);
        }
        // One slice, so that other inputs come between two of them.
        if worker.shards.has_more() {
            worker.mail.push_back(vec![Input::Continue]);
        }
        for round in 0.. {
            assert!(
                round < ROUNDS_MAX,
                "a worker does not come to rest: {effects:?}"
            );
            self.balance_worker(now, at, &mut effects, trace);
            if !effects.is_empty() {
                let mut round = Vec::new();
                for effect in effects.drain(..) {
                    match effect {
                        Effect::Egress(mut effect) => {
                            self.record(&mut effect, trace);
                            round.push(effect);
                        }
                        Effect::Replicator(effect) => self.replicate(now, effect, trace, out),
                        Effect::Worker(ToWorker::Write(mut entry, receipt)) => {
                            let log = self.log.as_mut().expect("only a node with a log writes");
                            inheriting::note_records(&entry.records, trace);
                            self.mistake.lose_written(&mut entry.records);
                            log.next.entries.push(entry);
                            log.next.receipts.push(receipt);
                        }
                        Effect::Worker(effect) => self.record_serving(&effect, trace),
                        Effect::Count(Count::MemoryRefused(app)) if !memory::is_flood(&app) => {
                            trace.add(Fact::SmallAppHit { node: self.number });
                        }
                        // Every process here has a map of this cluster.
                        Effect::Count(Count::Unroutable) => {
                            panic!("n{} got a request for an unknown shard", self.number)
                        }
                        Effect::Count(_) => {}
                    }
                }
                if !round.is_empty() {
                    self.effects.push_back(round);
                }
            }
            // A worker waits for room in the mailbox of the egress. The other tasks send little.
            if self.is_egress_paused && self.effects.len() >= MAILBOX - ROUND {
                break;
            }
            let worker = &mut self.workers[at];
            let want =
                |worker: &mut Worker| Some(vec![worker.recruiter.next(now, &worker.shards)?]);
            let Some(inputs) = worker.mail.pop_front().or_else(|| want(worker)) else {
                break;
            };
            let extended = worker.unread_leases.take().map(Input::Leases);
            for input in extended.into_iter().chain(inputs) {
                worker.shards.handle(now, input, &mut effects);
            }
        }
        self.buffer = effects;
    }

    /// Records the facts in an effect.
    fn record(&mut self, effect: &mut ToEgress, trace: &mut Trace) {
        let node = self.number;
        self.mistake.effect(effect);
        match effect {
            ToEgress::Deliver { entry, .. } if !is_traced(&entry.key) => {}
            ToEgress::Deliver { entry, .. } => {
                let position = Position {
                    epoch: entry.epoch,
                    offset: entry.publication.offset,
                };
                if let Some(from) = entry.publication.branch() {
                    trace.branch(Some(from), position, entry.fence.0);
                } else if entry.publication.content().is_none() {
                    trace.skip(
                        channel_of(&entry.key),
                        position,
                        &entry.publication,
                        entry.fence.0,
                    );
                } else if !trace.is_inherited(&position) {
                    let first = trace.entries.len();
                    trace.add(Fact::Published {
                        node,
                        fence: entry.fence.0,
                        channel: channel_of(&entry.key),
                        position,
                        order: order_of(&entry.publication),
                    });
                    // It has aged while it waited for a standby or a disk.
                    let recorded = trace.recorded.get(&position);
                    if recorded.is_some_and(|(known, _)| *known == entry.publication) {
                        trace.backdate(first, position);
                    }
                }
            }
            ToEgress::Reply {
                reply: Reply::Joined {
                    result: Ok(joined), ..
                },
                ..
            } => trace.add(Fact::PositionSent {
                node,
                fence: joined.fence.0,
                position: joined.position,
            }),
            ToEgress::Leased(leased) => {
                if let Some(log) = self.log.as_mut().filter(|_| !leased.effects.is_empty())
                    && let Some(inherited) = log.inherited.remove(&(leased.shard, leased.fence))
                {
                    inherited.record(node, trace);
                }
                for effect in &mut leased.effects {
                    self.record(effect, trace);
                }
            }
            ToEgress::Reply { .. }
            | ToEgress::Repair { .. }
            | ToEgress::ReadShared { .. }
            | ToEgress::Forget(_)
            | ToEgress::Stopped(_)
            | ToEgress::Release { .. } => {}
        }
    }

    /// Records which shards the node serves.
    fn record_serving(&mut self, effect: &ToWorker, trace: &mut Trace) {
        if let Some(subscriber) = &mut self.subscriber {
            subscriber.observe(effect);
        }
        match (effect, &mut self.webhooks) {
            (ToWorker::Offer(offer), Some(webhooks)) => webhooks.offer(offer.clone(), trace),
            (ToWorker::Stopped(shard), Some(webhooks)) => webhooks.stop(*shard),
            _ => {}
        }
        let (shard, begins) = match effect {
            ToWorker::Started(shard) => (shard, true),
            ToWorker::Stopped(shard) => (shard, false),
            ToWorker::Forget(_)
            | ToWorker::RevocationsUnknown
            | ToWorker::Released(_)
            | ToWorker::Write(..)
            | ToWorker::Offer(_)
            | ToWorker::Dropped(_)
            | ToWorker::Demand(_) => return,
        };
        trace.add(Fact::Serves {
            node: self.number,
            shard: shard.0,
            begins,
        });
    }
}

fn members(cluster: &Cluster) -> gossip::Members {
    let members = cluster.members().values();
    members
        .map(|member| (member.registration.raft_id, member.incarnation))
        .collect()
}
