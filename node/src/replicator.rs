//! Shell: drives the [replicator](crate::core::serving::replicator), with one stream for each pair of
//! nodes.
//!
//! Nothing here waits for a worker or another node. Messages to a worker are bounded by
//! what the worker has sent. A stream whose queue is full is closed, and its records are
//! sent again on the next one.

mod assignment;
mod conditions;
mod logging;
mod memory;
mod streams;
mod takeovers;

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
use runtime::ticks::{self, Ticker};
use streams::Event;
use takeovers::Takeovers;
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use assignment::ShardAssignment;

use crate::agreement::{MapSnapshot, MapWatch};
use crate::core::cluster::Command;
use crate::core::cluster::lease::{PAIR_BEAT_IDLE, RENEW_PACE};
use crate::core::disk::Entry;
use crate::core::serving::checkpoint::ShardCheckpoint;
use crate::core::serving::replicas::Succession;
use crate::core::serving::replicator::{self, DiskState, Effect, Input, LogUse};
use crate::core::serving::shards;
use crate::core::shard::effect::ToReplicator;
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

/// What the data directory had at the start, and its log.
pub(crate) struct Storage {
    pub(crate) saved: SavedShards,
    pub(crate) log: Option<Log>,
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

/// The task that exchanges batches and acks with other nodes.
pub(crate) struct Replicator {
    me: NodeRef,
    agreement: MapWatch,
    core: replicator::Replicator,
    /// Empty between inputs, and reused.
    effects: Vec<Effect>,
    /// The state that the core has followed last.
    known: Arc<MapSnapshot>,
    log: Option<Log>,
    memory: Reporter,
    /// The number of the last write that is on disk.
    synced: watch::Sender<u64>,
    /// The number of streams so far.
    streams: u64,
    outgoing: BTreeMap<NodeRef, StandbyStream>,
    incoming: BTreeMap<NodeId, OwnerStream>,
    workers: Vec<mpsc::UnboundedSender<shards::Input>>,
    assignment: watch::Sender<ShardAssignment>,
    events: mpsc::Sender<Event>,
    inbox: mpsc::Receiver<Event>,
    welcomes: mpsc::Receiver<(NodeId, Stream)>,
    metrics: Arc<Metrics>,
    lease_log: logging::LeaseLog,
}

impl Replicator {
    /// Returns the replicator, to be run, and its assignments for others.
    pub(crate) fn new(
        me: NodeRef,
        namespaces: Arc<Namespaces>,
        agreement: MapWatch,
        storage: Storage,
        workers: Vec<mpsc::UnboundedSender<shards::Input>>,
        metrics: Arc<Metrics>,
        memory: Reporter,
    ) -> (Self, watch::Receiver<ShardAssignment>) {
        let Storage { saved, log } = storage;
        let known = Arc::clone(&agreement.snapshot.borrow());
        let log_use = match &log {
            None => LogUse::None,
            Some(log) if log.is_awaited => LogUse::Durable,
            Some(_) => LogUse::OnDemand,
        };
        let (now, agreed) = (Timestamp::now(), Arc::clone(&known.agreed));
        let mut core = replicator::Replicator::new(now, me.clone(), namespaces, agreed, log_use);
        let (replicas, checkpoint) = (core.replicas_mut(), saved.checkpoint);
        replicas.recover(now, saved.recovered);
        replicas.restore(Timestamp::now(), checkpoint.ago, checkpoint.shards);
        let (assignment, watched) =
            watch::channel(ShardAssignment::before_any_lease(Arc::clone(&known)));
        let (events, inbox) = mpsc::channel(EVENTS);
        let (welcome, welcomes) = mpsc::channel(WELCOMES);
        agreement.accept_stream(welcome);
        let replicator = Self {
            core,
            effects: Vec::new(),
            known,
            log,
            memory,
            synced: watch::Sender::default(),
            streams: 0,
            outgoing: BTreeMap::new(),
            incoming: BTreeMap::new(),
            workers,
            assignment,
            events,
            inbox,
            welcomes,
            metrics,
            lease_log: logging::LeaseLog::default(),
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
        self.core.start(Timestamp::now(), &mut self.effects);
        self.perform(Timestamp::now());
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
                Ok(()) = synced.changed() => {
                    let number = *synced.borrow_and_update();
                    let is_written = self.log.as_ref().is_some_and(Log::is_whole);
                    self.handle(Timestamp::now(), Input::Synced { number, is_written });
                }
                // Only continues writes that a stream had no room for.
                () = poll_fn(|task| {
                    streams::write(&mut self.outgoing, &mut self.incoming, task);
                    Poll::Pending
                }) => {}
                () = tick.tick() => is_due = true,
                _ = renew.tick() => self.renew(Timestamp::now()),
                _ = age.tick() => {
                    let now = Timestamp::now();
                    self.handle(now, Input::Age);
                    conditions::observe(now, &self.core.leases());
                }
                () = tokio::task::yield_now(), if self.core.has_more() => {}
            }
            // First, so that the next ack refuses shards that have another owner.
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
                self.tick(now, tick.is_slow());
            } else if self.core.has_more() {
                self.handle(now, Input::Continue);
            }
            let is_quiet = tick.is_slow();
            self.handle(now, Input::Flush { is_quiet });
            let task = &mut Context::from_waker(Waker::noop());
            streams::write(&mut self.outgoing, &mut self.incoming, task);
        }
    }

    fn follow(&mut self, known: Arc<MapSnapshot>) {
        self.known = Arc::clone(&known);
        self.outgoing
            .retain(|node, _| known.cluster.is_current(node));
        let input = Input::Follow {
            cluster: &known.cluster,
            agreed: &known.agreed,
            applied: known.applied,
            needs_log: (self.log.as_ref()).is_some_and(|log| log.is_needed(&known)),
        };
        self.handle(Timestamp::now(), input);
    }

    fn tick(&mut self, now: Timestamp, is_quiet: bool) {
        self.balance_memory(now, self.memory.is_short());
        let disk = self.log.as_ref().map(|log| DiskState {
            last_sync: log.last_sync(),
            is_full: *log.is_full.borrow(),
        });
        self.handle(now, Input::Tick { is_quiet, disk });
        self.open_streams();
        self.lease_log.observe(now, &self.core);
    }

    fn renew(&mut self, now: Timestamp) {
        let renewal = self.core.renew(now);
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
        for to in self.core.standbys() {
            if self.outgoing.contains_key(to) {
                continue;
            }
            self.streams += 1;
            let number = self.streams;
            let writer = None;
            self.outgoing
                .insert(to.clone(), StandbyStream { number, writer });
            let (agreement, events) = (self.agreement.clone(), self.events.clone());
            tokio::spawn(streams::open(agreement, to.clone(), number, events));
        }
    }

    /// An owner has opened a stream to this node.
    fn take(&mut self, from: NodeId, way: Stream) {
        self.handle(Timestamp::now(), Input::Replaced(&from));
        self.streams += 1;
        let in_use = streams::accept(way.receive, from.clone(), self.streams, self.events.clone());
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
                self.handle(now, Input::Opened(&to));
            }
            Event::Ack { to, number, ack } => {
                let is_present = self.outgoing.get(&to).is_some_and(|w| w.number == number);
                if is_present && ack.from == to {
                    self.handle(now, Input::Ack(ack));
                }
            }
            Event::Broke { to, number } => {
                if self.outgoing.get(&to).is_some_and(|w| w.number == number) {
                    self.outgoing.remove(&to);
                    self.handle(now, Input::Closed(&to));
                }
            }
            Event::Batch {
                from,
                number,
                batch,
            } => {
                // The owner no longer reads acks on an earlier stream.
                let Some(way) = self.incoming.get_mut(&from).filter(|w| w.number == number) else {
                    return;
                };
                if batch.from.id != from {
                    return;
                }
                if !std::mem::replace(&mut way.begun, true) {
                    self.handle(now, Input::Accepted(&batch.from));
                }
                self.handle(now, Input::Batch(batch));
            }
            Event::Left { from, number } => {
                if self.incoming.get(&from).is_some_and(|w| w.number == number) {
                    self.incoming.remove(&from);
                }
            }
            Event::Granted(grant) => self.handle(now, Input::Granted(&grant)),
            Event::Proposed => self.handle(now, Input::Proposed),
        }
    }

    fn take_mail(&mut self, now: Timestamp, mail: Mail) {
        match mail {
            Mail::Effect(effect) => self.handle(now, Input::Shard(effect)),
            Mail::Visit(visit) => {
                let state = self.core.replicas().durable_state(now, visit.shard);
                visit.answer(state);
            }
            Mail::Rest(answer) => {
                // The receiver is gone if the node was stopped by force.
                let _ = answer.send(self.core.replicas_mut().rest(now));
            }
        }
    }

    fn handle(&mut self, now: Timestamp, input: Input<'_>) {
        self.core.handle(now, input, &mut self.effects);
        self.perform(now);
    }

    fn perform(&mut self, now: Timestamp) {
        // Before a worker gets a shard, so that it is not counted twice.
        self.balance_memory(now, false);
        let (mut effects, mut takeovers) =
            (std::mem::take(&mut self.effects), Takeovers::default());
        for effect in effects.drain(..) {
            logging::effect(&effect);
            match effect {
                Effect::Send(batch) => {
                    let way = self.outgoing.get_mut(&batch.to);
                    let writer = way.and_then(|way| way.writer.as_mut());
                    if !writer.is_some_and(|writer| writer.push(&batch)) {
                        tracing::debug!(to = %batch.to.id, "the stream to a standby is full; closing it");
                        self.outgoing.remove(&batch.to);
                        self.handle(now, Input::Closed(&batch.to));
                    }
                }
                Effect::Ack(ack) => {
                    let way = self.incoming.get_mut(&ack.to.id);
                    if !way.is_some_and(|way| way.writer.push(&ack)) {
                        // The owner has to open a new stream.
                        self.incoming.remove(&ack.to.id);
                    }
                }
                Effect::Pair(Some(shard), news) => {
                    self.send_to_worker(shard, shards::Input::Pair(news));
                }
                Effect::Pair(None, news) => {
                    for worker in &self.workers {
                        // The worker has ended if the node stops.
                        let _ = worker.send(shards::Input::Pair(news.clone()));
                    }
                }
                Effect::Begin(succession) => {
                    takeovers.count(&succession);
                    self.begin(succession);
                }
                Effect::Write(entries, number) => self.write(entries, number),
                Effect::Propose(command) => self.propose(command),
                Effect::Assign(leases) => {
                    let snapshot = Arc::clone(&self.known);
                    self.assignment
                        .send_replace(ShardAssignment { snapshot, leases });
                }
                Effect::Extend { leases, is_awaited } => {
                    self.assignment.send_if_modified(|assignment| {
                        assignment.leases = leases;
                        is_awaited || ticks::has_trouble()
                    });
                }
                Effect::Lag(lag) => self.metrics.replication_lag.observe(lag.as_secs_f64()),
                Effect::Traffic => ticks::mark_traffic(),
                Effect::Trouble => ticks::mark_trouble(),
            }
        }
        self.effects = effects;
        takeovers.report(&self.agreement);
    }

    fn begin(&self, succession: Box<Succession>) {
        let shard = succession.tenure.shard;
        let why = if !succession.is_released {
            TakeoverReason::TakenOver(self.agreement.cause(shard))
        } else if self.agreement.is_drained(shard) {
            TakeoverReason::Drained
        } else {
            TakeoverReason::Balanced
        };
        self.metrics.record_takeover(succession.after, why);
        self.send_to_worker(shard, shards::Input::Begin(succession));
    }

    fn write(&self, entries: Vec<Entry>, number: Option<u64>) {
        let Some(log) = &self.log else { return };
        let Some(number) = number else {
            return log.write(entries, || {});
        };
        let synced = self.synced.clone();
        // An entry that is left out overtakes those in the queue.
        log.write(entries, move || {
            synced.send_modify(|synced| *synced = number.max(*synced))
        });
    }

    fn send_to_worker(&self, shard: ShardId, input: shards::Input) {
        let worker = &self.workers[usize::from(shard.0) % self.workers.len()];
        // The worker has ended if the node stops.
        let _ = worker.send(input);
    }

    fn propose(&self, command: Command) {
        let (agreement, events) = (self.agreement.clone(), self.events.clone());
        tokio::spawn(async move {
            agreement.propose(command).await;
            // The replicator has ended if the node stops.
            let _ = events.send(Event::Proposed).await;
        });
    }
}
