//! Shell: a task that owns some of the node's shards and drives them.

mod logging;
mod memory;
mod reporting;

use std::collections::{BTreeMap, HashMap};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::deliveries::DeliveryDetails;
use proto::id::{AppId, GatewayRef};
use proto::inspection::Answer;
use proto::message::{Request, ShardCounts};
use proto::namespace::Namespaces;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};
use runtime::ticks::{self, Ticker};
use tokio::sync::{mpsc, oneshot, watch};

use crate::beats::Progress;
use crate::core::busiest::{self, Counter};
use crate::core::disk::{Entry, Receipt};
use crate::core::feed::{self, FeedItem};
use crate::core::serving::checkpoint::ShardCheckpoint;
use crate::core::serving::reports::Reports;
use crate::core::serving::shards::{Input, Lease, Part, Recruiter, Shards};
use crate::core::shard::effect::{Effect, ToEgress, ToWorker};
use crate::core::shard::work::Work;
use crate::core::webhooks::dispatcher;
use crate::disk::Log;
use crate::disk::compactor::Visit;
use crate::lease_clock::LeaseClock;
use crate::memory::Reporter;
use crate::metrics::{Metrics, ShardMetrics};
use crate::replicator::{self, ShardAssignment};
use crate::turn::Turn;
use crate::{Config, View, webhooks};

/// Most batches that wait for a worker. Beyond it, the ingress waits.
pub(crate) const MAILBOX: usize = 1_024;
/// Most news of one round.
const NEWS_MAX: usize = 4_096;

/// How often shards without traffic process the passing of time.
const TICK: Duration = Duration::from_secs(1);
/// How often a worker checks its leases while there is trouble, and reports that it is not stuck.
const CHECK: Duration = Duration::from_millis(50);
/// How often a worker with traffic compares the standbys of its shards with the targets.
const RECRUIT: Duration = Duration::from_millis(250);
/// What other tasks send to a worker.
#[derive(Debug)]
pub(crate) enum Mail {
    /// Inputs for the shards, in order.
    Inputs(Vec<Input>),
    /// Publish messages from Redis. Return those whose shards are not served.
    Feed(Vec<FeedItem>, oneshot::Sender<Vec<FeedItem>>),
    /// A gateway reports how it has delivered publications.
    Counts(GatewayRef, Vec<ShardCounts>, Vec<DeliveryDetails>),
    /// Return the state of a channel.
    Describe(ChannelKey, oneshot::Sender<Answer>),
    /// Return the latest publications of a channel.
    Latest(ChannelKey, oneshot::Sender<Answer>),
    /// Return the state of a shard.
    DescribeShard(ShardId, oneshot::Sender<Answer>),
    /// Return the work for each shard since this node became its owner.
    Work(oneshot::Sender<Vec<(ShardId, Fence, Work)>>),
    /// Measure or write the state of a shard.
    Visit(Visit),
    /// Stop serving, return the state of all shards, and end.
    Rest(oneshot::Sender<Vec<ShardCheckpoint>>),
}

/// The queue of [`Inboxes::news`]. Its senders must not wait, because the worker waits for them.
#[expect(
    clippy::disallowed_methods,
    reason = "bound: it answers only the records, writes and jobs that the shards hold"
)]
pub(crate) fn news() -> (mpsc::UnboundedSender<Input>, mpsc::UnboundedReceiver<Input>) {
    mpsc::unbounded_channel()
}

/// For how long status says that revocations may be lost.
const LOSS_SHOWN: Duration = Duration::from_secs(3_600);

/// Shows that revocations may be lost.
pub(crate) fn report_lost_revocations(cause: &str) {
    conditions::raise_for(LOSS_SHOWN, of_nodes::REVOCATIONS_AT_RISK, "", cause);
}

/// The receivers of a worker.
pub(crate) struct Inboxes {
    pub(crate) mail: mpsc::Receiver<Mail>,
    /// Confirmations and other news from standbys.
    pub(crate) news: mpsc::UnboundedReceiver<Input>,
    pub(crate) turned: Progress,
}

/// The tasks to which a worker sends.
pub(crate) struct Outputs {
    pub(crate) egress: mpsc::Sender<Vec<ToEgress>>,
    /// `None`: the node has no cluster.
    pub(crate) replicator: Option<mpsc::Sender<Vec<replicator::Mail>>>,
}

pub(crate) struct Worker {
    shards: Shards,
    assignments: watch::Receiver<ShardAssignment>,
    known: ShardAssignment,
    clock: LeaseClock,
    /// Emptied by each round of inputs, and reused.
    effects: Vec<Effect>,
    /// What this round sends to the replicator.
    for_replicator: Vec<replicator::Mail>,
    /// The log, and the way by which its receipts return.
    disk: Option<(Log, mpsc::UnboundedSender<Input>)>,
    /// What this round sends to the log.
    for_disk: (Vec<Entry>, Vec<Receipt>),
    /// The data directory is a copy. Until this time, a gateway that shows that it has a revocable app
    /// makes that a condition.
    reports_copy_until: Option<Timestamp>,
    jobs: webhooks::Mailbox,
    /// `None`: the node has no Redis.
    pub(crate) feed: Option<crate::feed::Mailbox>,
    metrics: Arc<Metrics>,
    by_shard: BTreeMap<ShardId, ShardMetrics>,
    /// The numbers of members that the gauges include, by app.
    members: HashMap<AppId, i64>,
    memory: Reporter,
    reports: Reports,
    recruiter: Recruiter,
    counter: Counter,
    /// The busiest channels of the last period, for the ingress.
    busiest: watch::Sender<Arc<busiest::Period>>,
    /// When the leases were last checked.
    checked_at: Timestamp,
    /// The number of ticks for which each shard has lacked a standby.
    lacking: BTreeMap<ShardId, u32>,
}

impl Worker {
    pub(crate) fn new(
        config: &Config,
        part: Part,
        namespaces: Arc<Namespaces>,
        mut assignments: watch::Receiver<ShardAssignment>,
        jobs: webhooks::Mailbox,
        metrics: Arc<Metrics>,
        memory: Reporter,
    ) -> Self {
        let known = assignments.borrow_and_update().clone();
        let agreed = Arc::clone(&known.snapshot.agreed);
        let shards = Shards::new(
            config.node.clone(),
            part,
            namespaces,
            agreed,
            Arc::clone(&known.leases),
        )
        .minting_from(proto::random::number());
        Self {
            shards,
            assignments,
            clock: LeaseClock::new(Arc::clone(&known.leases)),
            known,
            effects: Vec::new(),
            for_replicator: Vec::new(),
            disk: None,
            feed: None,
            reports_copy_until: None,
            jobs,
            for_disk: Default::default(),
            metrics,
            by_shard: BTreeMap::new(),
            members: HashMap::new(),
            memory,
            reports: Reports::default(),
            recruiter: Recruiter::default(),
            counter: Counter::new(Timestamp::now()),
            busiest: watch::Sender::default(),
            checked_at: Timestamp::now(),
            lacking: BTreeMap::new(),
        }
    }

    /// Begins to serve, with the saved shards of a node that has no cluster.
    pub(crate) fn begin(
        &mut self,
        disk: Option<(Log, mpsc::UnboundedSender<Input>)>,
        saved: impl Iterator<Item = Input>,
    ) {
        self.shards.set_disk(disk.is_some());
        self.disk = disk;
        let agreed = Input::Agreed(Arc::clone(&self.known.snapshot.agreed));
        self.handle(self.endpoints().chain(saved).chain([agreed]));
    }

    /// The data directory is a copy, so it may be a backup that lacks revocations.
    pub(crate) fn note_copied_directory(&mut self) {
        self.reports_copy_until = Some(Timestamp::now() + LOSS_SHOWN);
    }

    /// The busiest channels of the last period.
    pub(crate) fn busiest(&self) -> watch::Receiver<Arc<busiest::Period>> {
        self.busiest.subscribe()
    }

    /// Runs until shutdown or until the node ends.
    pub(crate) async fn run(
        mut self,
        inboxes: Inboxes,
        outputs: Outputs,
        mut shutdown: watch::Receiver<bool>,
    ) {
        let mut tick = ticks::every(TICK);
        let mut turn = Turn::default();
        let mut check = Ticker::for_trouble(CHECK, ticks::QUIET_STEP);
        let mut recruit = Ticker::for_traffic(RECRUIT, TICK);
        let Inboxes {
            mut mail,
            mut news,
            turned,
        } = inboxes;
        let mut is_full = self
            .disk
            .as_ref()
            .map_or_else(|| watch::channel(false).1, |(log, _)| log.is_full.clone());
        let mut stopped = pin!(async { drop(shutdown.wait_for(|stop| *stop).await) });
        let answer = loop {
            turn.end_round(!mail.is_empty() || !news.is_empty()).await;
            turned.record(Timestamp::now());
            let mut effects = tokio::select! {
                biased;
                () = &mut stopped => return,
                // Before the mail, so that a shard that has moved away is not served.
                () = View::changed(&mut self.assignments) => self.follow(),
                () = View::changed(&mut is_full) => {
                    let is_full = *is_full.borrow_and_update();
                    self.handle([Input::DiskFull(is_full)])
                }
                // Also before the mail, so that a busy worker ticks, too.
                _ = tick.tick() => self.tick(),
                () = check.tick() => self.check_leases(),
                () = recruit.tick() => {
                    let targets = &self.known.snapshot.targets;
                    self.recruiter.plan(Timestamp::now(), &self.shards, targets);
                    self.recruit()
                }
                Some(input) = news.recv() => {
                    let more = std::iter::from_fn(|| news.try_recv().ok()).take(NEWS_MAX);
                    let mut effects = self.handle(std::iter::once(input).chain(more));
                    effects.extend(self.recruit());
                    effects
                }
                mail = mail.recv() => match mail {
                    Some(Mail::Inputs(inputs)) => self.handle(inputs),
                    Some(Mail::Feed(mut all, answer)) => {
                        let late = all.extract_if(.., |message| self.shards.fence(message.shard).is_none());
                        let _ = answer.send(late.collect());
                        self.handle(all.into_iter().map(Input::Feed))
                    }
                    Some(Mail::Counts(from, counts, details)) => {
                        self.take_counts(&from, &counts, &details);
                        continue;
                    }
                    Some(Mail::Describe(key, answer)) => {
                        // The receiver may have given up.
                        let _ = answer.send(self.shards.describe(&key));
                        continue;
                    }
                    Some(Mail::Latest(key, answer)) => {
                        let _ = answer.send(self.shards.latest(Timestamp::now(), &key));
                        continue;
                    }
                    Some(Mail::DescribeShard(shard, answer)) => {
                        let now = Timestamp::now();
                        let _ = answer.send(self.shards.describe_shard(now, shard));
                        continue;
                    }
                    Some(Mail::Work(answer)) => {
                        let served = self.shards.served();
                        let work = served.map(|(id, shard)| (id, shard.fence(), shard.work()));
                        let _ = answer.send(work.collect());
                        continue;
                    }
                    Some(Mail::Visit(visit)) => {
                        // The shard may be on its way from the replicator.
                        let effects = self.handle(std::iter::from_fn(|| news.try_recv().ok()));
                        let state = self.shards.durable_state(Timestamp::now(), visit.shard);
                        visit.answer(state);
                        effects
                    }
                    Some(Mail::Rest(answer)) => break answer,
                    None => return,
                },
                () = tokio::task::yield_now(), if self.shards.has_more() => Vec::new(),
            };
            if self.shards.has_more() {
                effects.extend(self.handle([Input::Continue]));
            }
            // Before the egress, because held decisions wait for the standbys.
            if let Some(to) = &outputs.replicator
                && !self.for_replicator.is_empty()
            {
                let all = std::mem::take(&mut self.for_replicator);
                if to.send(all).await.is_err() {
                    return;
                }
            }
            if !effects.is_empty() && outputs.egress.send(effects).await.is_err() {
                return;
            }
        };
        let mut effects = std::mem::take(&mut self.effects);
        let kept = self.shards.rest(Timestamp::now(), &mut effects);
        // The node stops, so the receivers may have ended.
        let _ = outputs.egress.send(self.perform(&mut effects)).await;
        let _ = answer.send(kept);
    }

    fn follow(&mut self) -> Vec<ToEgress> {
        let assignment = self.assignments.borrow_and_update().clone();
        let before = std::mem::replace(&mut self.known, assignment);
        let agreed = Arc::clone(&self.known.snapshot.agreed);
        let is_same = Arc::ptr_eq(&before.snapshot.endpoints, &self.known.snapshot.endpoints);
        let endpoints = (!is_same).then(|| self.endpoints()).into_iter().flatten();
        let before = &before.snapshot.agreed;
        if !Arc::ptr_eq(&agreed.gone, &before.gone) {
            let gone = agreed.gone.since(&before.gone);
            gone.for_each(|gateway| self.reports.forget(&gateway));
        }
        let news = (!Arc::ptr_eq(&agreed, before)).then_some(Input::Agreed(agreed));
        let leases = Input::Leases(Arc::clone(&self.known.leases));
        self.handle(endpoints.chain(news).chain([leases]))
    }

    /// The inputs for the present endpoints. The first webhook begins the log.
    fn endpoints(&self) -> impl Iterator<Item = Input> + use<> {
        let endpoints = Arc::clone(&self.known.snapshot.endpoints);
        let log = self
            .disk
            .as_ref()
            .filter(|(log, _)| log.is_needed(&self.known.snapshot));
        log.map(|_| Input::UseDisk)
            .into_iter()
            .chain([Input::Endpoints(endpoints)])
    }

    fn dispatch(&self, input: dispatcher::Input) {
        // The receiver has ended if the node stops.
        let _ = self.jobs.send(webhooks::Mail::Input(input));
    }

    fn send_to_feed(&self, input: feed::Input) {
        static COMPLAINT: std::sync::Once = std::sync::Once::new();
        match (&self.feed, input) {
            // The receiver has ended if the node stops.
            (Some(feed), input) => drop(feed.send(input)),
            (None, feed::Input::Demand(_)) => COMPLAINT.call_once(|| {
                let cause = "gateways follow its channels, but it has no Redis";
                conditions::raise(of_nodes::REDIS_NOT_CONFIGURED, "", cause);
            }),
            (None, _) => {}
        }
    }

    /// Time alone ends leases, and shows which standbys are silent.
    fn check_leases(&mut self) -> Vec<ToEgress> {
        let now = Timestamp::now();
        let since = now.since(self.checked_at).as_secs_f64();
        self.checked_at = now;
        self.known.extend(&self.assignments);
        let mut effects = self.handle([Input::Leases(Arc::clone(&self.known.leases))]);
        match self.shards.missing_lease(now) {
            Some(Lease::Node) => self.metrics.paused.node.inc_by(since),
            Some(Lease::Pair) => self.metrics.paused.pair.inc_by(since),
            None => {}
        }
        if self.memory.is_short() {
            ticks::mark_trouble();
            let mut of_eviction = Vec::new();
            self.balance_memory(now, &mut of_eviction);
            effects.extend(self.perform(&mut of_eviction));
        }
        effects
    }

    /// Tells shards which standbys they should have, as far as these have room.
    fn recruit(&mut self) -> Vec<ToEgress> {
        let (now, mut effects) = (Timestamp::now(), Vec::new());
        while let Some(want) = self.recruiter.next(now, &self.shards) {
            effects.extend(self.handle([want]));
        }
        effects
    }

    fn tick(&mut self) -> Vec<ToEgress> {
        let effects = self.handle([Input::Tick]);
        self.report_blocked();
        self.report_lacking();
        for (id, shard) in self.shards.served() {
            if let Some(metrics) = self.by_shard.get_mut(&id) {
                metrics.measure(shard);
            }
        }
        self.count_members();
        let (shards, reports) = (&self.shards, &self.reports);
        let subscribers = |shard, key: &ChannelKey| {
            let followers = shards.followers(shard, key);
            reports.subscribers(shard, key.fingerprint(), followers)
        };
        if let Some(period) = self.counter.end_period(Timestamp::now(), subscribers) {
            self.busiest.send_replace(Arc::new(period));
        }
        effects
    }

    /// Applies inputs, and returns the effects for the egress.
    fn handle(&mut self, inputs: impl IntoIterator<Item = Input>) -> Vec<ToEgress> {
        let (now, woke) = self.clock.read_clocks();
        let mut effects = std::mem::take(&mut self.effects);
        if let Some((_, leases)) = woke {
            ticks::mark_trouble();
            self.shards.handle(now, Input::Leases(leases), &mut effects);
        }
        let extended = self.known.extend(&self.assignments).map(Input::Leases);
        for input in extended.into_iter().chain(inputs) {
            logging::input(&input);
            if let Input::Request {
                request: Request::Revocations(_),
                ..
            } = &input
                && self
                    .reports_copy_until
                    .take()
                    .is_some_and(|until| now < until)
            {
                report_lost_revocations(
                    "the data directory is a copy; if it is a backup, it lacks the later ones",
                );
            }
            let input = match input {
                Input::Synced(receipts) if self.disk.iter().any(|(log, _)| !log.is_whole()) => {
                    Input::LeftOut(receipts)
                }
                Input::Leases(leases) => Input::Leases(self.clock.lease(leases)),
                other => other,
            };
            self.shards.handle(now, input, &mut effects);
            if self.memory.is_due(now, self.shards.changed_memory()) {
                self.balance_memory(now, &mut effects);
            }
        }
        let for_egress = self.perform(&mut effects);
        self.effects = effects;
        for_egress
    }

    /// Gives each effect to the part that performs it, and returns those for the egress.
    fn perform(&mut self, effects: &mut Vec<Effect>) -> Vec<ToEgress> {
        let is_for_egress = |effect: &&Effect| matches!(effect, Effect::Egress(_));
        let mut for_egress = Vec::with_capacity(effects.iter().filter(is_for_egress).count());
        for effect in effects.drain(..) {
            logging::effect(&effect, &self.shards);
            match effect {
                Effect::Egress(effect) => {
                    self.count_messages(&effect);
                    for_egress.push(effect);
                }
                Effect::Replicator(effect) => {
                    self.for_replicator.push(replicator::Mail::Effect(effect));
                }
                Effect::Worker(effect) => self.note(effect),
                Effect::Count(count) => self.count(count),
            }
        }
        if let Some((log, news)) = self.disk.as_ref().filter(|_| !self.for_disk.0.is_empty()) {
            let ((entries, receipts), news) = (std::mem::take(&mut self.for_disk), news.clone());
            // The worker has ended if the node stops.
            log.write(entries, move || drop(news.send(Input::Synced(receipts))));
        }
        for_egress
    }

    fn note(&mut self, effect: ToWorker) {
        match effect {
            ToWorker::Write(entry, receipt) => self.for_disk.extend([(entry, receipt)]),
            ToWorker::Offer(offer) => self.dispatch(dispatcher::Input::Offer(offer)),
            ToWorker::Demand(demand) => self.send_to_feed(feed::Input::Demand(demand)),
            ToWorker::Dropped(fed) => self.send_to_feed(feed::Input::Dropped(fed)),
            ToWorker::Started(shard) => {
                self.send_to_feed(feed::Input::Started(shard));
                self.by_shard.insert(shard, self.metrics.shards.add(shard));
                self.metrics.shards_owned.inc();
            }
            ToWorker::RevocationsUnknown => {
                report_lost_revocations("shards have lost their last copy")
            }
            ToWorker::Released(shard) => self.send_to_feed(feed::Input::Released(shard)),
            ToWorker::Stopped(shard) => {
                self.send_to_feed(feed::Input::Stopped(shard));
                self.dispatch(dispatcher::Input::Stopped(shard));
                self.by_shard.remove(&shard);
                self.metrics.shards.remove(shard);
                self.reports.drop_shard(shard);
                self.metrics.shards_owned.dec();
            }
            ToWorker::Forget(gateway) => self.reports.forget(&gateway),
        }
    }
}
