//! The memory budget of a node, driven as `node/src/memory.rs` drives it, and an app that floods it.

use std::sync::Arc;

use node_core::budget::{Budget, Pressure, Refused, Schedule, Usage};
use node_core::serving::shards::Input;
use node_core::shard::effect::Effect;
use proto::channel::ChannelKey;
use proto::content::Content;
use proto::id::{AppId, GatewayRef};
use proto::message::{Digest, Idempotency, Join, Publish, Request, SequenceNumber, Since};
use proto::time::{Timestamp, UnixTime};

use super::{Node, WORKERS};
use crate::mistakes::Mistake;
use crate::trace::{Fact, MemorySample, Trace};

/// The app that floods. It has gateways of its own, which receive nothing.
const FLOOD: &str = "flood";

/// The number of the replicator among the tasks that report.
const REPLICATOR: usize = WORKERS;

#[derive(Debug)]
pub(super) struct Memory {
    limit: usize,
    budget: Budget,
    schedules: [Schedule; WORKERS + 1],
    payload: Arc<str>,
    published: u64,
}

impl Memory {
    pub(super) fn new(limit: usize) -> Self {
        let budget = Budget::new(Some(limit));
        Self {
            limit,
            schedules: std::array::from_fn(|_| budget.schedule()),
            budget,
            payload: "x".repeat(16 * 1_024).into(),
            published: 0,
        }
    }
}

pub(super) fn is_flood(app: &AppId) -> bool {
    app.as_str() == FLOOD
}

impl Node {
    /// The flooding app publishes once into a shard of each worker: to a channel that it follows, or
    /// to a new name, with or without a key.
    pub fn flood(&mut self) {
        let Some(memory) = &mut self.memory else {
            return;
        };
        for worker in self.workers.iter_mut().filter(|worker| !worker.is_paused) {
            memory.published += 1;
            let number = memory.published;
            let count = worker.shards.served().count().max(1);
            let Some((shard, served)) = worker
                .shards
                .served()
                .nth(number as usize / WORKERS % count)
            else {
                continue;
            };
            let name = if number.is_multiple_of(3) { number } else { 0 };
            let digest = Digest(u128::from(number) << 64 | u128::from(self.me.incarnation.0));
            let publish = Publish {
                place: SequenceNumber {
                    shard,
                    fence: served.fence(),
                    sequence: number,
                    low_mark: number,
                },
                key: ChannelKey {
                    app: FLOOD.parse().expect("a valid id"),
                    channel: format!("report-{shard}-{name}")
                        .parse()
                        .expect("a valid name"),
                },
                content: Content::new("e", Arc::clone(&memory.payload)),
                accepted_at: UnixTime(0),
                idempotency: number.is_multiple_of(5).then_some(Idempotency {
                    key: digest,
                    body: digest,
                }),
            };
            let from = GatewayRef {
                id: format!("{FLOOD}-{}", self.number)
                    .parse()
                    .expect("a valid id"),
                incarnation: self.me.incarnation,
            };
            let join = (name == 0).then(|| {
                Request::Join(Join {
                    shard,
                    fence: served.fence(),
                    key: publish.key.clone(),
                    count: 1,
                    since: Since::Now,
                    version: number,
                    is_counted: false,
                    bytes_max: None,
                    is_signed: false,
                    counted: 0,
                })
            });
            let requests = join.into_iter().chain([Request::Publish(publish)]);
            let input = |request| Input::Request {
                from: from.clone(),
                shard,
                request,
            };
            worker.mail.push_back(requests.map(input).collect());
        }
    }

    /// Lets all tasks report while memory is short.
    pub(super) fn hurry_reports(&mut self) {
        if let Some(memory) = self
            .memory
            .as_mut()
            .filter(|memory| memory.budget.is_short())
        {
            memory.schedules = std::array::from_fn(|_| memory.budget.schedule());
        }
    }

    pub(super) fn balance_worker(
        &mut self,
        now: Timestamp,
        at: usize,
        effects: &mut Vec<Effect>,
        trace: &mut Trace,
    ) {
        if !self.is_report_due(now, at, self.workers[at].shards.changed_memory()) {
            return;
        }
        let usage = self.workers[at].shards.measure();
        let mut pressure = self.report(at, usage, trace);
        let shards = &mut self.workers[at].shards;
        shards.handle(now, Input::Refuse(pressure.refused), effects);
        shards.handle(now, Input::RefusePartly(pressure.partly), effects);
        shards.evict(now, &mut pressure.eviction, effects);
        self.check_evicted(&pressure.eviction.evicted, trace);
    }

    pub(super) fn balance_replicas(&mut self, now: Timestamp, trace: &mut Trace) {
        if !self.is_report_due(now, REPLICATOR, self.replicator.replicas().changed_memory()) {
            return;
        }
        let measured = self.replicator.replicas_mut().measure();
        let usage = if self.mistake.is(Mistake::ReplicasNotCounted) {
            Usage::default()
        } else {
            measured
        };
        let mut pressure = self.report(REPLICATOR, usage, trace);
        let replicas = self.replicator.replicas_mut();
        replicas.refuse(pressure.refused);
        replicas.evict(&mut pressure.eviction);
        self.check_evicted(&pressure.eviction.evicted, trace);
    }

    fn is_report_due(&mut self, now: Timestamp, task: usize, changed: usize) -> bool {
        let memory = self.memory.as_mut();
        memory.is_some_and(|memory| memory.schedules[task].is_due(now, changed))
    }

    fn report(&mut self, task: usize, usage: Usage, trace: &mut Trace) -> Pressure {
        let memory = self.memory.as_mut().expect("a report was due");
        let mut pressure = memory.budget.report(task, usage);
        if pressure.refused == Refused::All {
            trace.add(Fact::AllRefused { node: self.number });
        }
        if self.mistake.is(Mistake::NeverEvicts) {
            pressure.eviction = Default::default();
        }
        if self.mistake.is(Mistake::AllAppsRefused) && !pressure.refused.is_none() {
            pressure.refused = Refused::All;
        }
        pressure
    }

    fn check_evicted(&self, evicted: &Usage, trace: &mut Trace) {
        if evicted
            .accounts()
            .any(|(app, _)| app.is_some_and(|app| !is_flood(app)))
        {
            trace.add(Fact::SmallAppHit { node: self.number });
        }
    }

    /// Counts the memory again. `None`: the node has no budget, or one of its workers is paused.
    pub fn sample_memory(&self, is_disturbed: bool) -> Option<MemorySample> {
        let memory = self.memory.as_ref()?;
        if self.workers.iter().any(|worker| worker.is_paused) {
            return None;
        }
        // A new standby has its copy before the rows change.
        let is_disturbed = is_disturbed
            || self
                .replicator
                .replicas()
                .shards()
                .any(|(shard, _)| !self.agreed.stands_by(shard, &self.me));
        let (mut counted, mut found) = (Usage::default(), Usage::default());
        for (_, shard) in self
            .workers
            .iter()
            .flat_map(|worker| worker.shards.served())
        {
            shard.measure(&mut counted);
            shard.recount_memory(&mut found);
        }
        for (_, shard) in self.replicator.replicas().shards() {
            if !self.mistake.is(Mistake::ReplicasNotCounted) {
                shard.measure(&mut counted);
            }
            shard.recount_memory(&mut found);
        }
        Some(MemorySample {
            budget: memory.limit,
            total: found.total(),
            pinned: found.pinned(),
            is_exact: counted == found,
            is_disturbed,
        })
    }
}
