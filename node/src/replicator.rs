//! Shell: replication between nodes, as owner and as standby, and the node's leases. One
//! task, so that an echo never overtakes an earlier refusal.
//!
//! ```text
//!   workers ──records, proposals──▶ Replicator ◀──batches, echoes──▶ other nodes
//!      ▲  ▲                         │  Pairs     (one stream per pair of nodes)
//!      │  └───confirmations─────────┤  Replicas
//!      └──────assignment (watched)──┘  NodeLease ◀── renewals ──▶ leader
//! ```
//!
//! Nothing here waits for a worker or another node. Messages to a worker are bounded by
//! what the worker has sent. A stream whose queue is full is closed, and its records are
//! sent again on the next one.

mod assignment;
mod conditions;
mod memory;
mod ways;
mod writing;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use proto::id::{NodeId, NodeRef};
use proto::namespace::Namespaces;
use proto::shard::ShardId;
use proto::time::Timestamp;
use proto_bus::ticks::{self, Ticker};
use tokio::sync::{mpsc, oneshot, watch};
use ways::Event;

pub(crate) use assignment::ShardAssignment;

use crate::agreement::{MapSnapshot, MapWatch};
use crate::core::cluster::lease::{NodeLease, PAIR_BEAT_IDLE, RENEW_PACE};
use crate::core::cluster::{Replica, ReplicaSet, Standby};
use crate::core::disk::confirmations::Confirmations;
use crate::core::serving::checkpoint::ShardCheckpoint;
use crate::core::serving::pairs::{self, Pairs};
use crate::core::serving::replicas::{self, Replicas};
use crate::core::serving::shards::Input;
use crate::core::shard::effect::{Proposal, ToReplicator};
use crate::disk::Log;
use crate::disk::compactor::Visit;
use crate::memory::Reporter;
use crate::metrics::{Metrics, TakeoverReason};
use crate::peers::streams::{Stream, Writer};
use crate::saved::SavedShards;
use crate::turn::Turn;

/// Most rounds of mail that wait for the replicator. Beyond it, workers wait.
pub(crate) const MAILBOX: usize = 1_024;
/// Most rounds of mail that are processed together.
const ROUND: usize = 256;
/// Most events that wait for the replicator. Beyond it, the streams wait.
const EVENTS: usize = 1_024;
/// Most incoming streams that wait for the replicator.
const WELCOMES: usize = 64;
/// The precision of beats to standbys, while there is traffic.
const TICK: Duration = ticks::STEP;
/// How often replicas drop old state.
const AGE: Duration = Duration::from_secs(1);

/// What workers and the egress send to the replicator.
#[derive(Debug)]
pub(crate) enum Mail {
    /// An effect of a shard.
    Effect(ToReplicator),
    /// Measure or write the state of a replica.
    Visit(Visit),
    /// Stop taking over shards, and return the state of the replicas.
    Rest(oneshot::Sender<Vec<ShardCheckpoint>>),
}

/// A stream to a standby, which may still be opening.
struct StandbyStream {
    number: u64,
    /// Set when the stream is open.
    writer: Option<Writer>,
}

/// The latest stream from an owner.
struct OwnerStream {
    number: u64,
    /// Whether a batch has arrived on it.
    begun: bool,
    writer: Writer,
    /// Its reader ends when this is dropped.
    _in_use: Arc<()>,
}

/// The task that exchanges batches and echoes with other nodes.
pub(crate) struct Replicator {
    me: NodeRef,
    agreement: MapWatch,
    pairs: Pairs,
    replicas: Replicas,
    /// Both are empty between calls, and reused.
    pair_effects: Vec<pairs::Effect>,
    replica_effects: Vec<replicas::Effect>,
    log: Option<Log>,
    confirmations: Confirmations,
    memory: Reporter,
    /// The number of the last write that is on disk.
    synced: watch::Sender<u64>,
    lease: NodeLease,
    applied: u64,
    /// When the leases were last published.
    leases_at: Timestamp,
    /// The number of streams so far.
    streams: u64,
    outgoing: BTreeMap<NodeRef, StandbyStream>,
    incoming: BTreeMap<NodeId, OwnerStream>,
    proposals: BTreeMap<ShardId, Proposal>,
    is_proposing: bool,
    workers: Vec<mpsc::UnboundedSender<Input>>,
    assignment: watch::Sender<ShardAssignment>,
    events: mpsc::Sender<Event>,
    inbox: mpsc::Receiver<Event>,
    welcomes: mpsc::Receiver<(NodeId, Stream)>,
    metrics: Arc<Metrics>,
}

impl Replicator {
    /// Returns the replicator, to be run, and its assignments for others.
    pub(crate) fn new(
        me: NodeRef,
        namespaces: Arc<Namespaces>,
        agreement: MapWatch,
        (saved, log): (SavedShards, Option<Log>),
        workers: Vec<mpsc::UnboundedSender<Input>>,
        (metrics, memory): (Arc<Metrics>, Reporter),
    ) -> (Self, watch::Receiver<ShardAssignment>) {
        let known = Arc::clone(&agreement.snapshot.borrow());
        let mut replicas = Replicas::new(me.clone(), namespaces, Arc::clone(&known.agreed));
        if log.as_ref().is_some_and(|log| log.is_awaited) {
            replicas.use_disk(Timestamp::now());
        }
        replicas.recover(Timestamp::now(), saved.recovered);
        replicas.restore(
            Timestamp::now(),
            saved.checkpoint.ago,
            saved.checkpoint.shards,
        );
        let (assignment, watched) =
            watch::channel(ShardAssignment::before_any_lease(Arc::clone(&known)));
        let (events, inbox) = mpsc::channel(EVENTS);
        let (welcome, welcomes) = mpsc::channel(WELCOMES);
        agreement.accept_stream(welcome);
        let replicator = Self {
            pairs: Pairs::new(me.clone()),
            replicas,
            pair_effects: Vec::new(),
            replica_effects: Vec::new(),
            log,
            confirmations: Confirmations::default(),
            memory,
            synced: watch::Sender::default(),
            lease: NodeLease::default(),
            applied: known.applied,
            leases_at: Timestamp(0),
            streams: 0,
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
            proposals: BTreeMap::new(),
            is_proposing: false,
            workers,
            assignment,
            events,
            inbox,
            welcomes,
            metrics,
            me,
            agreement,
        };
        (replicator, watched)
    }

    /// Runs until shutdown.
    pub(crate) async fn run(
        mut self,
        mut mailbox: mpsc::Receiver<Vec<Mail>>,
        mut shutdown: watch::Receiver<bool>,
    ) {
        let mut known = self.agreement.snapshot.clone();
        known.mark_changed();
        // The cluster may have given back shards already.
        let agreed = Arc::clone(&self.assignment.borrow().snapshot.agreed);
        let mut effects = std::mem::take(&mut self.replica_effects);
        self.replicas.follow(Timestamp::now(), agreed, &mut effects);
        self.perform_replicas(effects);
        let mut tick = Ticker::for_traffic(TICK, PAIR_BEAT_IDLE);
        let mut renew = ticks::every(RENEW_PACE);
        let mut age = ticks::every(AGE);
        let mut mail = Vec::with_capacity(ROUND);
        let mut events = Vec::with_capacity(ROUND);
        let mut synced = self.synced.subscribe();
        let mut stopped = pin!(async { drop(shutdown.wait_for(|stop| *stop).await) });
        let mut turn = Turn::default();
        loop {
            turn.end_round(!self.inbox.is_empty() || !mailbox.is_empty())
                .await;
            let mut is_due = false;
            tokio::select! {
                () = &mut stopped => return,
                Ok(()) = known.changed() => known.mark_changed(),
                Some((from, way)) = self.welcomes.recv() => self.take(from, way),
                _ = self.inbox.recv_many(&mut events, ROUND) => {}
                count = mailbox.recv_many(&mut mail, ROUND) => {
                    if count == 0 {
                        return;
                    }
                }
                Ok(()) = synced.changed() => self.confirm(),
                // Only continues writes that a stream had no room for.
                () = poll_fn(|task| {
                    ways::write(&mut self.outgoing, &mut self.incoming, task);
                    Poll::Pending
                }) => {}
                () = tick.tick() => is_due = true,
                _ = renew.tick() => self.renew(Timestamp::now()),
                _ = age.tick() => {
                    let now = Timestamp::now();
                    self.replicas.tick(now, self.lease.holds(now, self.applied));
                    conditions::observe(now, &self.leases());
                }
                () = tokio::task::yield_now(), if self.replicas.has_more() => {}
            }
            // First, so that the next echo refuses shards that have another owner.
            if known.has_changed().unwrap_or(false) {
                let known = Arc::clone(&known.borrow_and_update());
                self.follow(known);
            }
            let now = Timestamp::now();
            for event in events.drain(..) {
                self.take_event(now, event);
            }
            for mail in mail.drain(..).flatten() {
                self.take_mail(now, mail);
            }
            if is_due {
                self.tick(now, &tick);
            } else if self.replicas.has_more() {
                let mut effects = std::mem::take(&mut self.replica_effects);
                self.replicas.resume(now, &mut effects);
                self.perform_replicas(effects);
            }
            let mut effects = std::mem::take(&mut self.pair_effects);
            self.pairs.flush(now, &mut effects);
            self.perform_pairs(effects);
            let task = &mut Context::from_waker(Waker::noop());
            ways::write(&mut self.outgoing, &mut self.incoming, task);
            self.propose();
            self.publish_leases(now, tick.is_slow());
        }
    }

    fn follow(&mut self, known: Arc<MapSnapshot>) {
        let now = Timestamp::now();
        if self.log.is_some() && !known.endpoints.is_empty() {
            self.replicas.use_disk(now);
        }
        self.applied = known.applied;
        let mut effects = std::mem::take(&mut self.pair_effects);
        self.pairs.follow(now, &known.cluster, &mut effects);
        self.perform_pairs(effects);
        self.outgoing
            .retain(|node, _| known.cluster.is_current(node));
        let mut effects = std::mem::take(&mut self.replica_effects);
        if !Arc::ptr_eq(&known.agreed, &self.assignment.borrow().snapshot.agreed) {
            let agreed = Arc::clone(&known.agreed);
            self.replicas.follow(now, agreed, &mut effects);
            if !Arc::ptr_eq(
                &known.agreed.gone,
                &self.assignment.borrow().snapshot.agreed.gone,
            ) {
                self.replicas.drop_tables();
            }
        }
        let leases = Arc::new(self.leases());
        self.leases_at = now;
        self.assignment.send_replace(ShardAssignment {
            snapshot: known,
            leases,
        });
        // After the snapshot, because a new owner has to know its standbys.
        self.perform_replicas(effects);
    }

    fn tick(&mut self, now: Timestamp, ticker: &Ticker) {
        if self.pairs.is_any_late(now) || !self.lease.holds(now, self.applied) {
            ticks::mark_trouble();
        }
        self.check_disk(now);
        self.balance_memory(self.memory.is_short());
        let mut effects = std::mem::take(&mut self.pair_effects);
        if ticker.is_slow() {
            self.pairs.tick_idle(now, &mut effects);
        } else {
            self.pairs.tick(now, &mut effects);
        }
        self.perform_pairs(effects);
        let mut effects = std::mem::take(&mut self.replica_effects);
        self.replicas.begin(now, &mut effects);
        self.perform_replicas(effects);
        self.open_streams();
    }

    fn renew(&mut self, now: Timestamp) {
        let renewal = self.lease.renew(now);
        let (me, agreement) = (self.me.clone(), self.agreement.clone());
        let events = self.events.clone();
        tokio::spawn(async move {
            if let Some(grant) = agreement.renew(me, renewal).await {
                // The replicator has ended if the node stops.
                let _ = events.send(Event::Granted(grant)).await;
            }
        });
    }

    fn open_streams(&mut self) {
        for to in self.pairs.standbys() {
            if self.outgoing.contains_key(to) {
                continue;
            }
            self.streams += 1;
            let number = self.streams;
            let writer = None;
            self.outgoing
                .insert(to.clone(), StandbyStream { number, writer });
            let (agreement, events) = (self.agreement.clone(), self.events.clone());
            tokio::spawn(ways::open(agreement, to.clone(), number, events));
        }
    }

    /// An owner has opened a stream to this node.
    fn take(&mut self, from: NodeId, way: Stream) {
        self.streams += 1;
        let in_use = ways::accept(way.receive, from.clone(), self.streams, self.events.clone());
        self.incoming.insert(
            from,
            OwnerStream {
                number: self.streams,
                begun: false,
                writer: Writer::new(way.send),
                _in_use: in_use,
            },
        );
    }

    fn take_event(&mut self, now: Timestamp, event: Event) {
        match event {
            Event::Opened { to, number, send } => {
                let Some(way) = self.outgoing.get_mut(&to).filter(|w| w.number == number) else {
                    return;
                };
                way.writer = Some(Writer::new(send));
                let mut effects = std::mem::take(&mut self.pair_effects);
                self.pairs.opened(now, &to, &mut effects);
                self.perform_pairs(effects);
            }
            Event::Echo { to, number, echo } => {
                let is_present = self.outgoing.get(&to).is_some_and(|w| w.number == number);
                if is_present && echo.from == to {
                    if !echo.confirmed.is_empty() && echo.sent_at > 0 {
                        let lag = now.since(Timestamp(echo.sent_at));
                        self.metrics.replication_lag.observe(lag.as_secs_f64());
                    }
                    let mut effects = std::mem::take(&mut self.pair_effects);
                    self.pairs.echo(now, echo, &mut effects);
                    self.perform_pairs(effects);
                }
            }
            Event::Broke { to, number } => {
                if self.outgoing.get(&to).is_some_and(|w| w.number == number) {
                    self.outgoing.remove(&to);
                    self.pairs.closed(&to);
                }
            }
            Event::Batch {
                from,
                number,
                batch,
            } => {
                // The owner no longer reads echoes on an earlier stream.
                let Some(way) = self.incoming.get_mut(&from).filter(|w| w.number == number) else {
                    return;
                };
                if batch.from.id != from {
                    return;
                }
                if !std::mem::replace(&mut way.begun, true) {
                    self.replicas.opened(&batch.from);
                }
                let mut effects = std::mem::take(&mut self.replica_effects);
                self.replicas.batch(now, batch, &mut effects);
                self.perform_replicas(effects);
            }
            Event::Left { from, number } => {
                if self.incoming.get(&from).is_some_and(|w| w.number == number) {
                    self.incoming.remove(&from);
                }
            }
            Event::Granted(grant) => {
                if grant.node == self.me {
                    self.lease.granted(grant.renewal, grant.applied);
                }
            }
            Event::Proposed => self.is_proposing = false,
        }
    }

    fn take_mail(&mut self, now: Timestamp, mail: Mail) {
        match mail {
            Mail::Effect(ToReplicator::Replicate { to, part }) => {
                if !part.are_probes() {
                    ticks::mark_traffic();
                }
                self.pairs.push(now, to, part);
            }
            Mail::Effect(ToReplicator::Propose(proposal)) => {
                ticks::mark_trouble();
                self.proposals.insert(proposal.shard, proposal);
            }
            Mail::Visit(visit) => {
                let state = self.replicas.durable_state(now, visit.shard);
                visit.answer(state);
            }
            Mail::Rest(answer) => {
                // The receiver is gone if the node was stopped by force.
                let _ = answer.send(self.replicas.rest(now));
            }
        }
    }

    fn perform_pairs(&mut self, mut effects: Vec<pairs::Effect>) {
        for effect in effects.drain(..) {
            let shard = match &effect {
                pairs::Effect::Send(batch) => {
                    let way = self.outgoing.get_mut(&batch.to);
                    let writer = way.and_then(|way| way.writer.as_mut());
                    if !writer.is_some_and(|writer| writer.push(batch)) {
                        tracing::debug!(to = %batch.to.id, "the stream to a standby is full; closing it");
                        self.outgoing.remove(&batch.to);
                        self.pairs.closed(&batch.to);
                    }
                    continue;
                }
                pairs::Effect::Confirmed(_, confirmed) => confirmed.shard,
                pairs::Effect::Refused(_, shard, _) | pairs::Effect::Lost(_, shard, _) => *shard,
                pairs::Effect::Reopened(_)
                | pairs::Effect::Ended(_)
                | pairs::Effect::RefusedApps(..) => {
                    for worker in &self.workers {
                        // The worker has ended if the node stops.
                        let _ = worker.send(Input::Pair(effect.clone()));
                    }
                    continue;
                }
            };
            self.send_to_worker(shard, Input::Pair(effect));
        }
        self.pair_effects = effects;
    }

    fn perform_replicas(&mut self, mut effects: Vec<replicas::Effect>) {
        self.write();
        // Before a worker gets a shard, so that it is not counted twice.
        self.balance_memory(false);
        let (mut taken_over, mut moved, mut partial) = (0, 0, 0);
        for effect in effects.drain(..) {
            match effect {
                replicas::Effect::Echo(mut echo) => {
                    self.confirmations.hold(Timestamp::now(), &mut echo);
                    self.echo(&echo);
                }
                replicas::Effect::Begin(succession) => {
                    let tenure = &succession.tenure;
                    let counted = if succession.is_partial {
                        &mut partial
                    } else if succession.is_released {
                        &mut moved
                    } else {
                        &mut taken_over
                    };
                    *counted += 1;
                    let shard = tenure.shard;
                    let why = if !succession.is_released {
                        TakeoverReason::TakenOver(self.agreement.cause(shard))
                    } else if self.agreement.is_drained(shard) {
                        TakeoverReason::Drained
                    } else {
                        TakeoverReason::Balanced
                    };
                    self.metrics.record_takeover(succession.after, why);
                    self.send_to_worker(tenure.shard, Input::Begin(succession));
                }
            }
        }
        self.replica_effects = effects;
        if partial > 0 {
            tracing::warn!(
                shards = partial,
                "shards continue from a partial copy, because no node has a complete one: channels that the log lacks have lost their history, and their subscribers receive a gap"
            );
            self.agreement.count_partial(partial);
        }
        if taken_over > 0 {
            tracing::info!(shards = taken_over, "takes over shards as their standby");
        }
        if moved > 0 {
            tracing::info!(shards = moved, "serves shards that were moved to this node");
        }
    }

    fn echo(&mut self, echo: &pairs::Echo) {
        let way = self.incoming.get_mut(&echo.to.id);
        if !way.is_some_and(|way| way.writer.push(echo)) {
            // The owner has to open a new stream.
            self.incoming.remove(&echo.to.id);
        }
    }

    fn send_to_worker(&self, shard: ShardId, input: Input) {
        let worker = &self.workers[usize::from(shard.0) % self.workers.len()];
        // The worker has ended if the node stops.
        let _ = worker.send(input);
    }

    /// Makes one proposal at a time, with everything that shards have proposed since the
    /// last one.
    fn propose(&mut self) {
        if self.is_proposing || self.proposals.is_empty() {
            return;
        }
        self.is_proposing = true;
        let proposals = std::mem::take(&mut self.proposals).into_values();
        let sets = proposals.map(|proposal| ReplicaSet {
            shard: proposal.shard,
            owner: self.me.clone(),
            fence: proposal.fence,
            version: proposal.version,
            standbys: proposal.in_sync.into_iter().map(in_sync).collect(),
        });
        let sets = sets.collect();
        let (agreement, events) = (self.agreement.clone(), self.events.clone());
        tokio::spawn(async move {
            agreement.propose(sets).await;
            // The replicator has ended if the node stops.
            let _ = events.send(Event::Proposed).await;
        });
    }
}

fn in_sync(node: NodeRef) -> Standby {
    Standby {
        node,
        state: Replica::InSync,
    }
}
