//! What a worker tells operators about its shards: metrics and conditions.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use proto::deliveries::DeliveryDetails;
use proto::id::{AppId, GatewayRef};
use proto::message::{Published, Reply, ShardCounts};
use proto::probe;
use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};

use super::Worker;
use crate::core::shard::effect::{Count, ToEgress};

/// After this time, the worker logs what a blocked shard waits for.
const BLOCKED: Duration = Duration::from_secs(1);
/// After this time, a blocked shard is a condition.
const BLOCKED_LONG: Duration = Duration::from_secs(5);
/// For how long a condition lasts that each tick raises again.
const RAISED: Duration = Duration::from_millis(2_500);
/// After this number of ticks, the worker reports that shards lack a standby.
const LACKS_STANDBY: u32 = 10;

impl Worker {
    /// Updates the gauges of members. Several workers share them, so each adds only its own
    /// changes.
    pub(super) fn count_members(&mut self) {
        let mut members: HashMap<AppId, i64> = HashMap::new();
        for (app, count) in self.shards.served().flat_map(|(_, shard)| shard.members()) {
            match members.get_mut(app) {
                Some(known) => *known += count as i64,
                None => drop(members.insert(app.clone(), count as i64)),
            }
        }
        let gauges = &self.metrics.presence_members;
        for (app, before) in &self.members {
            let now = members.get(app).copied().unwrap_or_default();
            gauges.with_label_values(&[app.as_str()]).add(now - before);
        }
        for (app, count) in &members {
            if !self.members.contains_key(app) {
                gauges.with_label_values(&[app.as_str()]).add(*count);
            }
        }
        self.members = members;
    }

    /// Counts what a gateway reports about publications of this owner. Reports about an
    /// earlier owner are for that one.
    pub(super) fn take_counts(
        &mut self,
        from: &GatewayRef,
        counts: &[ShardCounts],
        details: &[DeliveryDetails],
    ) {
        let metrics_of = |shard, fence| {
            let is_current = self.shards.fence(shard) == Some(fence);
            self.by_shard.get(&shard).filter(|_| is_current)
        };
        for count in counts {
            if let Some(metrics) = metrics_of(count.shard, count.fence) {
                metrics.spread(
                    self.reports
                        .take(count.shard, count.fence, from, count.fanout),
                );
            }
        }
        for details in details {
            if let Some(metrics) = metrics_of(details.shard, details.fence) {
                metrics.add_latency(self.reports.take_details(from, details));
            }
        }
    }

    /// Reports that shards have lacked a standby for long.
    pub(super) fn report_lacking(&mut self) {
        let targets = &self.known.snapshot.targets;
        let lacking = &mut self.lacking;
        let mut first = None;
        let (mut all, before) = (BTreeMap::new(), std::mem::take(lacking));
        for (id, shard) in self.shards.served() {
            let is_wanted = targets
                .get(&id)
                .is_some_and(|target| target.standby.is_some());
            let mut standbys = shard.replication().standbys();
            if is_wanted && !standbys.any(|(_, counts)| counts) {
                let ticks = before.get(&id).copied().unwrap_or_default() + 1;
                all.insert(id, ticks);
                if ticks >= LACKS_STANDBY {
                    first.get_or_insert_with(|| (id, shard.replication().progress()));
                }
            }
        }
        *lacking = all;
        if let Some((shard, standbys)) = first {
            let cause = format!("the standbys of shard {shard}, for example: {standbys}");
            conditions::raise_for(RAISED, of_nodes::STANDBY_LATE, "", cause);
        }
    }

    /// Reports what blocked shards wait for.
    pub(super) fn report_blocked(&self) {
        let now = Timestamp::now();
        let leases = &self.known.leases;
        let mut reasons: BTreeMap<String, (u32, Duration)> = BTreeMap::new();
        for (_, shard) in self.shards.served() {
            let replication = shard.replication();
            let waited = replication.waiting_time(now);
            if waited >= BLOCKED
                && let Some(reason) = replication.waits_for(now, leases)
            {
                let (shards, longest) = reasons.entry(reason).or_default();
                (*shards, *longest) = (*shards + 1, waited.max(*longest));
            }
        }
        for (reason, (shards, longest)) in &reasons {
            if *longest < BLOCKED_LONG {
                tracing::warn!(shards, "requests are blocked, waiting for {reason}");
            } else {
                let cause = format!("shards have waited for it for {} s", longest.as_secs());
                conditions::raise_for(RAISED, of_nodes::REQUESTS_BLOCKED, reason, cause);
            }
        }
    }

    /// Counts publications and acknowledgements on their way to the egress.
    pub(super) fn count_messages(&mut self, effect: &ToEgress) {
        match effect {
            ToEgress::Deliver { to, is_wide, entry } if !probe::is_echo(entry) => {
                let gateways = to.len();
                self.counter.count(entry, gateways, *is_wide);
                if let Some(metrics) = self.by_shard.get(&entry.shard) {
                    let bytes = entry.publication.data().len();
                    metrics.publish(gateways, *is_wide, bytes);
                }
            }
            ToEgress::Reply {
                reply:
                    Reply::Published {
                        result:
                            Ok(Published::Accepted {
                                copies, position, ..
                            }),
                        ..
                    },
                ..
            } if *position != probe::POSITION => {
                let acks = &self.metrics.acks;
                let counter = if *copies > 1 {
                    &acks.replicated
                } else {
                    &acks.alone
                };
                counter.inc();
            }
            ToEgress::Leased(leased) => {
                for effect in &leased.effects {
                    self.count_messages(effect);
                }
            }
            _ => {}
        }
    }

    pub(super) fn count(&self, count: Count) {
        match count {
            Count::MemoryRefused(app) => self.metrics.memory.count_refusal(&app),
            Count::InterestHealed => self.metrics.interest_healed.inc(),
            Count::PresenceConverged(took) => {
                let took = took.as_secs_f64();
                self.metrics.presence_convergence.observe(took);
            }
            Count::PublishRepeated => self.metrics.publishes_repeated.inc(),
            Count::KeyRefused { full: true } => self.metrics.idempotency_full.inc(),
            Count::KeyRefused { full: false } => self.metrics.idempotency_mismatch.inc(),
            Count::Unroutable => self.metrics.malformed.inc(),
        }
    }
}
