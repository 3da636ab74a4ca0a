//! Metrics of the shards that this node owns.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use prometheus::core::{Collector, Desc};
use prometheus::proto::{Metric, MetricFamily};
use prometheus::{IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts};
use proto::message::Fanout;
use proto::shard::ShardId;

use crate::core::serving::reports::Latency;

use super::summary::{ShardSummaries, ShardSummary};
use super::sums::add_up;

/// In sums, this stands for the shards that have left, so that no counter falls. No shard has this id.
const FORMER: ShardId = ShardId(u16::MAX);

/// The metric families with one series per shard. At any time a shard is in all families or
/// in none, so that they can be joined by shard. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct ShardFamilies {
    publications: IntCounterVec,
    fanout_messages: IntCounterVec,
    copies: IntCounterVec,
    deliveries: IntCounterVec,
    fanout_share: ShardSummaries,
    fanout_seconds: ShardSummaries,
    latency: ShardSummaries,
    bytes: IntCounterVec,
    work: IntCounterVec,
    channels: IntGaugeVec,
    interest: IntGaugeVec,
    idempotency_keys: IntGaugeVec,
    /// Locked while shards are added or removed, and while metrics are collected.
    one_moment: Arc<Mutex<()>>,
    /// Whether only the sum of each family is exported.
    is_summed: Arc<AtomicBool>,
}

/// The handles of one shard.
#[derive(Debug)]
pub struct ShardMetrics {
    publications: IntCounter,
    fanout_messages: IntCounter,
    copies: IntCounter,
    deliveries: IntCounter,
    fanout_share: ShardSummary,
    fanout_seconds: ShardSummary,
    latency: ShardSummary,
    bytes: IntCounter,
    work: IntCounter,
    work_known: u64,
    /// Channels with state.
    pub channels: IntGauge,
    /// Pairs of gateway and channel.
    pub interest: IntGauge,
    /// Idempotency keys that are remembered.
    pub idempotency_keys: IntGauge,
}

impl ShardMetrics {
    /// Counts a publication of this size that goes to this many gateways.
    pub fn publish(&self, gateways: usize, is_shared: bool, bytes: usize) {
        let gateways = gateways as u64;
        self.publications.inc();
        self.fanout_messages.inc_by(gateways);
        self.copies.inc_by(if is_shared { 1 } else { gateways });
        self.bytes.inc_by(bytes as u64);
    }

    /// Adds the work since the last call. Takes all work so far, which begins again at zero
    /// with each fence.
    pub fn set_work(&mut self, units: u64) {
        let added = units.checked_sub(self.work_known).unwrap_or(units);
        self.work_known = units;
        self.work.inc_by(added);
    }

    /// Adds delivery figures to those counted before.
    pub fn spread(&self, fanout: Fanout) {
        self.deliveries.inc_by(fanout.deliveries);
        self.fanout_share.add(fanout.spreads, fanout.share_ppm);
        self.fanout_seconds.add(fanout.spreads, fanout.busy_us);
    }

    /// Adds latencies to those counted before.
    pub fn add_latency(&self, latency: Latency) {
        self.latency.add(latency.spreads, latency.sum_us);
    }
}

impl ShardFamilies {
    pub(super) fn new() -> Result<Self, prometheus::Error> {
        let counters =
            |name: &str, help: &str| IntCounterVec::new(Opts::new(name, help), &["shard"]);
        let gauges = |name: &str, help: &str| IntGaugeVec::new(Opts::new(name, help), &["shard"]);
        Ok(Self {
            publications: counters(
                "dunlin_shard_publications_total",
                "Publications of a shard. Only its owner exports them.",
            )?,
            fanout_messages: counters(
                "dunlin_shard_fanout_messages_total",
                "Link messages of a shard: publications times following gateways.",
            )?,
            copies: counters(
                "dunlin_shard_copies_total",
                "Copies of a shard's publications that its owner has sent: one on the shared link, or one for each following gateway.",
            )?,
            deliveries: counters(
                "dunlin_shard_deliveries_total",
                "Publications of a shard times the connections that they were written to or queued for. Reported by gateways while this node owns the shard, some seconds late. Deliveries to clients that resumed are not included.",
            )?,
            fanout_share: ShardSummaries::new(
                "dunlin_shard_fanout_share_ratio",
                "Fraction of a gateway worker's connections that received a publication of the shard, over all publications and the workers that had receivers.",
            )?,
            fanout_seconds: ShardSummaries::new(
                "dunlin_shard_fanout_seconds",
                "Time that a gateway worker needed to send a publication of the shard to its connections, over all publications and the workers that had receivers.",
            )?,
            latency: ShardSummaries::new(
                "dunlin_shard_e2e_latency_seconds",
                "Time from accepting a publication of the shard until a gateway worker has written it to the last of its clients, over all publications and the workers that had receivers.",
            )?,
            bytes: counters(
                "dunlin_shard_bytes_total",
                "Bytes of event data published in a shard.",
            )?,
            work: counters(
                "dunlin_shard_work_total",
                "Estimated work of a shard's owner, in units of about 1 µs of CPU time. Includes requests, copies for gateways, and bytes.",
            )?,
            channels: gauges("dunlin_shard_channels", "Channels of a shard with state.")?,
            interest: gauges(
                "dunlin_shard_interest",
                "Pairs of gateway and followed channel in a shard.",
            )?,
            idempotency_keys: gauges(
                "dunlin_shard_idempotency_keys",
                "Idempotency keys that a shard remembers.",
            )?,
            one_moment: Arc::default(),
            is_summed: Arc::default(),
        })
    }

    /// From now on, exports only the sum of each family.
    pub(super) fn sum(&self) {
        self.is_summed.store(true, Ordering::Relaxed);
    }

    /// Begins to export a shard, and returns its handles.
    pub(super) fn add(&self, shard: ShardId) -> ShardMetrics {
        let _held = self.lock_families();
        let label = shard.to_string();
        let label = [label.as_str()];
        ShardMetrics {
            publications: self.publications.with_label_values(&label),
            fanout_messages: self.fanout_messages.with_label_values(&label),
            copies: self.copies.with_label_values(&label),
            deliveries: self.deliveries.with_label_values(&label),
            fanout_share: self.fanout_share.of(shard),
            fanout_seconds: self.fanout_seconds.of(shard),
            latency: self.latency.of(shard),
            bytes: self.bytes.with_label_values(&label),
            work: self.work.with_label_values(&label),
            work_known: 0,
            channels: self.channels.with_label_values(&label),
            interest: self.interest.with_label_values(&label),
            idempotency_keys: self.idempotency_keys.with_label_values(&label),
        }
    }

    /// Stops exporting a shard.
    pub(super) fn remove(&self, shard: ShardId) {
        let _held = self.lock_families();
        let label = shard.to_string();
        let label = [label.as_str()];
        let counters = [
            &self.publications,
            &self.fanout_messages,
            &self.copies,
            &self.deliveries,
            &self.bytes,
            &self.work,
        ];
        let summaries = [&self.fanout_share, &self.fanout_seconds, &self.latency];
        if self.is_summed.load(Ordering::Relaxed) {
            let former = FORMER.to_string();
            for counter in counters {
                let count = counter.with_label_values(&label).get();
                counter.with_label_values(&[&former]).inc_by(count);
            }
            for summary in summaries {
                summary.carry_over(shard, FORMER);
            }
        }
        for counter in counters {
            // It was never exported.
            let _ = counter.remove_label_values(&label);
        }
        for gauge in [&self.channels, &self.interest, &self.idempotency_keys] {
            let _ = gauge.remove_label_values(&label);
        }
        for summary in summaries {
            summary.remove(shard);
        }
    }

    pub(super) fn publications(&self) -> Vec<(ShardId, u64)> {
        by_shard(&self.publications)
    }

    pub(super) fn deliveries(&self) -> Vec<(ShardId, u64)> {
        by_shard(&self.deliveries)
    }

    fn lock_families(&self) -> std::sync::MutexGuard<'_, ()> {
        self.one_moment
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn families(&self) -> [&dyn Collector; 12] {
        [
            &self.publications,
            &self.fanout_messages,
            &self.copies,
            &self.deliveries,
            &self.fanout_share,
            &self.fanout_seconds,
            &self.latency,
            &self.bytes,
            &self.work,
            &self.channels,
            &self.interest,
            &self.idempotency_keys,
        ]
    }
}

fn by_shard(counters: &IntCounterVec) -> Vec<(ShardId, u64)> {
    let families = counters.collect();
    let series = families.iter().flat_map(|family| family.get_metric());
    let count = |series: &Metric| {
        let shard = series.get_label().first()?.value().parse().ok()?;
        Some((ShardId(shard), series.get_counter().get_value() as u64))
    };
    series
        .filter_map(count)
        .filter(|(shard, _)| *shard != FORMER)
        .collect()
}

impl Collector for ShardFamilies {
    fn desc(&self) -> Vec<&Desc> {
        self.families()
            .iter()
            .flat_map(|each| each.desc())
            .collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _held = self.lock_families();
        let mut families: Vec<_> = self
            .families()
            .iter()
            .flat_map(|each| each.collect())
            .collect();
        if self.is_summed.load(Ordering::Relaxed) {
            families.iter_mut().for_each(add_up);
        }
        families
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn shards_of(family: &MetricFamily) -> Vec<&str> {
        let metrics = family.get_metric().iter();
        let mut shards: Vec<_> = metrics.map(|one| one.get_label()[0].value()).collect();
        shards.sort_unstable();
        shards
    }

    #[test]
    fn sums_keep_the_counts_of_shards_that_have_left() {
        let families = ShardFamilies::new().unwrap();
        families.sum();
        for shard in [1, 2] {
            let metrics = families.add(ShardId(shard));
            metrics.publish(1, false, 10 * usize::from(shard));
            metrics.add_latency(Latency {
                spreads: 2,
                sum_us: 250_000,
            });
            metrics.channels.set(shard.into());
        }
        families.remove(ShardId(1));
        let page = prometheus::TextEncoder::new()
            .encode_to_string(&families.collect())
            .unwrap();
        for (name, value) in [
            ("bytes_total", 30.0),
            ("e2e_latency_seconds_count", 4.0),
            ("e2e_latency_seconds_sum", 0.5),
            ("channels", 2.0),
        ] {
            let line = format!("dunlin_shard_{name}{{shard=\"all\"}} {value}\n");
            assert!(page.contains(&line), "{line}{page}");
        }
        assert_eq!(families.publications(), [(ShardId(2), 1)]);
    }

    #[test]
    fn a_shard_is_in_all_families_or_in_none() {
        let families = ShardFamilies::new().unwrap();
        let ends = AtomicBool::new(false);
        let (mut last, mut changes) = (0, 0);
        std::thread::scope(|scope| {
            scope.spawn(|| {
                while !ends.load(Ordering::Relaxed) {
                    for shard in 0..20 {
                        families.add(ShardId(shard));
                    }
                    for shard in 0..20 {
                        families.remove(ShardId(shard));
                    }
                }
            });
            for _ in 0..1_000_000 {
                let collected = families.collect();
                let shards = shards_of(&collected[0]);
                let differs = collected.iter().find(|one| shards_of(one) != shards);
                if let Some(differs) = differs {
                    ends.store(true, Ordering::Relaxed);
                    panic!("{shards:?}, and {:?}", shards_of(differs));
                }
                changes += usize::from(shards.len() != last);
                last = shards.len();
                if changes == 100 {
                    break;
                }
            }
            ends.store(true, Ordering::Relaxed);
        });
        assert_eq!(changes, 100, "collected while shards are added and removed");
    }
}
