//! Turns the totals of a process, read once a second, into rates, percentiles and trends.
//! A process measures all the time, so that the first look already shows 15 minutes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::payload::PayloadLimit;
use proto::shard::ShardId;
use proto::time::Timestamp;

use crate::wire::messages::{TRACED_MAX, Watch};
use crate::wire::stats::{ClientProblems, GatewayStats, MemoryStats, NodeStats, ShardStats, Trend};

/// The time that rates and percentiles cover, and that one point of a trend stands for.
pub const PERIOD: Duration = Duration::from_secs(10);
/// Most points of a trend.
pub const POINTS: usize = 90;
/// For how long one request for stats holds.
const WATCHED: Duration = Duration::from_secs(3);
/// For how long an eviction is reported. Evictions can be minutes apart, because each frees a tenth
/// of the budget.
const EVICTED: Duration = Duration::from_secs(600);
const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3_600);

/// Totals of the last [`PERIOD`].
#[derive(Debug, Default)]
pub struct Window<T>(VecDeque<(Timestamp, T)>);

impl<T> Window<T> {
    /// Adds the present totals. Returns the oldest ones, and their age in seconds.
    pub fn add(&mut self, now: Timestamp, totals: T) -> (&T, f64) {
        self.add_within(PERIOD, now, totals)
    }

    fn add_within(&mut self, period: Duration, now: Timestamp, totals: T) -> (&T, f64) {
        self.0.push_back((now, totals));
        while self
            .0
            .get(1)
            .is_some_and(|(at, _)| now.since(*at) >= period)
        {
            self.0.pop_front();
        }
        let (at, oldest) = &self.0[0];
        (oldest, now.since(*at).as_secs_f64().max(1.0))
    }
}

/// A histogram of durations since the start of a process.
#[derive(Debug, Clone, Default)]
pub struct Durations {
    /// Upper bounds in seconds, with the number of durations up to each.
    pub buckets: Vec<(f64, u64)>,
    pub count: u64,
    pub seconds: f64,
}

impl Durations {
    /// Interpolates within a bucket, as Prometheus does. Beyond the last bucket, it is the mean of the
    /// durations there, if all others were as long as their buckets allow.
    fn p99_us(&self, before: &Self) -> Option<u32> {
        let all = self.count_since(before)?;
        let rank = 0.99 * all;
        let (mut lower, mut below) = (0.0, 0.0);
        let mut beyond = self.seconds - before.seconds;
        for ((upper, count), (_, earlier)) in self.buckets.iter().zip(&before.buckets) {
            let count = count.saturating_sub(*earlier) as f64;
            if count >= rank {
                return Some(micros(
                    lower + (upper - lower) * (rank - below) / (count - below),
                ));
            }
            beyond -= upper * (count - below);
            (lower, below) = (*upper, count);
        }
        Some(micros(lower.max(beyond / (all - below))))
    }

    fn mean_us(&self, before: &Self) -> Option<u32> {
        Some(micros(
            (self.seconds - before.seconds) / self.count_since(before)?,
        ))
    }

    fn count_since(&self, before: &Self) -> Option<f64> {
        (self.count > before.count).then(|| (self.count - before.count) as f64)
    }
}

fn micros(seconds: f64) -> u32 {
    (seconds * 1e6).round() as u32
}

fn per_second(now: u64, before: u64, seconds: f64) -> f32 {
    (now.saturating_sub(before) as f64 / seconds) as f32
}

/// Adds a point, and drops the oldest one of a full trend.
pub(crate) fn extend(trend: &mut Trend, point: u32) {
    if trend.len() >= POINTS {
        trend.remove(0);
    }
    trend.push(point);
}

/// Whether a period has passed since the last point.
fn is_due(last: &mut Option<Timestamp>, now: Timestamp) -> bool {
    let last = last.get_or_insert(now);
    let periods = now.since(*last).as_secs() / PERIOD.as_secs();
    *last = *last + PERIOD * periods as u32;
    periods > 0
}

/// The totals of a node.
#[derive(Debug, Clone, Default)]
pub struct NodeTotals {
    pub published: u64,
    pub standby: Durations,
    pub paused_seconds: f64,
    /// Shards of the cluster that have no standby now.
    pub one_copy: u32,
}

/// Measures a node.
#[derive(Debug, Default)]
pub struct NodeMeter {
    pub stats: NodeStats,
    totals: Window<NodeTotals>,
    shards: Window<BTreeMap<ShardId, u64>>,
    fanouts: Window<BTreeMap<ShardId, [u64; 2]>>,
    evicted_bytes: Window<u64>,
    refusals: Window<u64>,
    paused_seconds: f64,
    one_copy_max: u32,
    point_at: Option<Timestamp>,
}

impl NodeMeter {
    /// Takes the present totals.
    pub fn measure(&mut self, now: Timestamp, totals: &NodeTotals) {
        let stats = &mut self.stats;
        let (before, seconds) = self.totals.add(now, totals.clone());
        stats.published_per_s = per_second(totals.published, before.published, seconds);
        stats.standby_p99_us = totals.standby.p99_us(&before.standby);
        stats.standby_mean_us = totals.standby.mean_us(&before.standby);
        stats.is_paused = totals.paused_seconds - self.paused_seconds > 0.8;
        self.paused_seconds = totals.paused_seconds;
        self.one_copy_max = self.one_copy_max.max(totals.one_copy);
        if is_due(&mut self.point_at, now) {
            extend(
                &mut stats.published_trend,
                stats.published_per_s.ceil() as u32,
            );
            extend(&mut stats.standby_trend, stats.standby_p99_us.unwrap_or(0));
            extend(
                &mut stats.one_copy_trend,
                std::mem::take(&mut self.one_copy_max),
            );
        }
    }

    /// Takes the present memory, with evictions and refusals since the start of the process.
    pub fn measure_memory(&mut self, now: Timestamp, mut memory: MemoryStats) {
        let (before, _) = self
            .evicted_bytes
            .add_within(EVICTED, now, memory.evicted_bytes);
        memory.evicted_bytes = memory.evicted_bytes.saturating_sub(*before);
        let (before, _) = self.refusals.add(now, memory.refusals);
        memory.refusals = memory.refusals.saturating_sub(*before);
        self.stats.memory = Some(memory);
    }

    /// Whether [`Self::measure_fanouts`] needs totals. Reading them is too slow for each second.
    pub fn needs_fanouts(&self, now: Timestamp) -> bool {
        let last = self.fanouts.0.back();
        last.is_none_or(|(at, _)| now.since(*at) >= PERIOD)
    }

    /// Takes the publications and the deliveries of each shard.
    pub fn measure_fanouts(
        &mut self,
        now: Timestamp,
        publications: &[(ShardId, u64)],
        deliveries: &[(ShardId, u64)],
        limit: PayloadLimit,
    ) {
        let mut totals = BTreeMap::<_, [u64; 2]>::new();
        for (place, counts) in [publications, deliveries].into_iter().enumerate() {
            for (shard, count) in counts.iter().filter(|(_, count)| *count > 0) {
                totals.entry(*shard).or_default()[place] = *count;
            }
        }
        let (before, seconds) = self.fanouts.add_within(MINUTE, now, totals.clone());
        let counts = totals.into_iter().filter_map(|(shard, now)| {
            // A shard that has left and returned counts from zero.
            let before = before
                .get(&shard)
                .filter(|old| old[0] <= now[0] && old[1] <= now[1]);
            let before = before.copied().unwrap_or_default();
            (before != now).then(|| (shard, now[0] - before[0], now[1] - before[1]))
        });
        let shards = self.stats.shards.insert(ShardStats {
            seconds,
            counts: counts.collect(),
            is_cut: false,
        });
        shards.fit(limit);
    }

    /// Takes the publications of each shard, while a dashboard is open.
    pub fn measure_shards(&mut self, now: Timestamp, totals: &[(ShardId, u64)]) {
        // Totals from an earlier look would hide what happens now.
        self.shards.0.retain(|(at, _)| now.since(*at) <= 2 * PERIOD);
        let (before, seconds) = self.shards.add(now, totals.iter().copied().collect());
        let mut digits = Vec::new();
        for (shard, total) in totals {
            let rate = per_second(*total, before.get(shard).copied().unwrap_or(0), seconds);
            let in_period = (rate * PERIOD.as_secs_f32()).ceil() as u32;
            if let Some(bits) = in_period.checked_ilog2() {
                let place = usize::from(shard.0);
                digits.resize(digits.len().max(place + 1), '0');
                digits[place] = char::from_digit(bits + 1, 36).unwrap_or('z');
            }
        }
        self.stats.loads = digits.into_iter().collect();
    }
}

/// The totals of a gateway.
#[derive(Debug, Clone, Default)]
pub struct GatewayTotals {
    pub clients: u32,
    pub delivered: u64,
    pub delay: Durations,
    /// Clients that were refused because the gateway or their app was full.
    pub refused_full: u64,
    /// These may wrap around.
    pub troubles: ClientProblems,
    /// Whether this is a single server that reports a recent crash.
    pub follows_crash: bool,
}

/// Measures a gateway.
#[derive(Debug, Default)]
pub struct GatewayMeter {
    pub stats: GatewayStats,
    totals: Window<GatewayTotals>,
    troubles: Window<ClientProblems>,
    an_hour_ago: ClientProblems,
    at_last_point: ClientProblems,
    /// The resumes with an unknown epoch that a crash confirms as losses.
    confirmed: ClientProblems,
    refused_full: u64,
    /// The first and the last refusal of each period. Periods are at least a minute apart.
    full_periods: VecDeque<(Timestamp, Timestamp)>,
    point_at: Option<Timestamp>,
}

impl GatewayMeter {
    /// Takes the present totals.
    pub fn measure(&mut self, now: Timestamp, totals: &GatewayTotals) {
        if totals.follows_crash {
            self.confirmed.resumes_reset = totals.troubles.resumes_reset;
            self.confirmed.resumes_expired = totals.troubles.resumes_expired;
        }
        let troubles = totals.troubles.since(self.confirmed);
        let stats = &mut self.stats;
        let (before, seconds) = self.totals.add(now, totals.clone());
        stats.clients = totals.clients;
        stats.delivered_per_s = per_second(totals.delivered, before.delivered, seconds);
        stats.delay_p99_us = totals.delay.p99_us(&before.delay);
        if self.point_at.is_none() {
            self.troubles
                .add_within(HOUR, now, ClientProblems::default());
        }
        if is_due(&mut self.point_at, now) {
            extend(&mut stats.clients_trend, totals.clients);
            extend(
                &mut stats.delivered_trend,
                stats.delivered_per_s.ceil() as u32,
            );
            let before = std::mem::replace(&mut self.at_last_point, troubles);
            extend(&mut stats.missed_trend, troubles.since(before).missed());
            extend(&mut stats.delay_trend, stats.delay_p99_us.unwrap_or(0));
            self.an_hour_ago = *self.troubles.add_within(HOUR, now, troubles).0;
        }
        stats.last_hour = troubles.since(self.an_hour_ago);
        self.measure_refusals(now, totals.refused_full);
    }

    fn measure_refusals(&mut self, now: Timestamp, total: u64) {
        let periods = &mut self.full_periods;
        if std::mem::replace(&mut self.refused_full, total) != total {
            match periods.back_mut() {
                Some((_, last)) if now.since(*last) < MINUTE => *last = now,
                _ => periods.push_back((now, now)),
            }
        }
        periods.retain(|(_, last)| now.since(*last) < HOUR);
        let age_s = |at: &Timestamp| now.since(*at).as_secs() as u32;
        let ages = periods
            .iter()
            .map(|(first, last)| (age_s(first), age_s(last)));
        self.stats.full_periods = ages.collect();
    }
}

/// The requests for stats that a process has received.
#[derive(Debug, Default)]
pub struct Demand {
    asked_at: Option<Timestamp>,
    /// With the time and the place of the last request.
    channels: BTreeMap<ChannelKey, (Timestamp, usize)>,
}

impl Demand {
    /// Takes a request.
    pub fn add(&mut self, now: Timestamp, watch: Watch) {
        self.asked_at = Some(now);
        self.channels.retain(|_, (at, _)| now.since(*at) < WATCHED);
        for (place, key) in watch.channels.into_iter().take(TRACED_MAX).enumerate() {
            self.channels.insert(key, (now, place));
        }
        let kept = self.channels(now);
        self.channels.retain(|key, _| kept.contains(key));
    }

    /// Whether a dashboard is open.
    pub fn is_watched(&self, now: Timestamp) -> bool {
        self.asked_at.is_some_and(|at| now.since(at) < WATCHED)
    }

    /// The channels to measure: the first ones of each request.
    pub fn channels(&self, now: Timestamp) -> Vec<ChannelKey> {
        let current = self
            .channels
            .iter()
            .filter(|(_, (at, _))| now.since(*at) < WATCHED);
        let mut current: Vec<_> = current.collect();
        current.sort_by_key(|(_, (_, place))| *place);
        current
            .into_iter()
            .take(TRACED_MAX)
            .map(|(key, _)| key.clone())
            .collect()
    }
}

#[cfg(test)]
mod tests;
