//! The latest stats of all processes, at a process with an open dashboard. Nothing is added
//! up by a deadline: a silent process keeps its last figures, with their age.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::{GatewayId, NodeId};
use proto::time::Timestamp;
use proto::timing::Timing;

use crate::stats::delays::{Slowness, median, stands_out};
use crate::stats::hot::{Deliveries, ListedChannel};
use crate::stats::meter::{PERIOD, POINTS, extend};
use crate::wire::messages::{Report, TRACED_MAX};
use crate::wire::stats::{BUSY_MAX, GatewayStats, NodeStats, Trend};

/// Older stats do not count for answers.
const FRESH: Duration = Duration::from_millis(2_500);
/// Most nodes, and most gateways.
const PROCESSES_MAX: usize = 1_024;
/// Most channels in the list of busy ones.
pub(crate) const LISTED_MAX: usize = 50;
/// For how long a channel is measured after an operator has looked at it. Behind a load
/// balancer, only some of the requests of a dashboard reach this process.
const OPENED: Duration = Duration::from_secs(15);

/// The latest stats of all processes, and the traces of open channels.
#[derive(Debug, Default)]
pub struct StatsCache {
    pub nodes: BTreeMap<NodeId, LastStats<NodeStats>>,
    pub gateways: BTreeMap<GatewayId, LastStats<GatewayStats>>,
    pub traces: BTreeMap<ChannelKey, Trace>,
    opened: BTreeMap<ChannelKey, Timestamp>,
}

/// The last stats of a process.
#[derive(Debug, Clone)]
pub struct LastStats<T> {
    pub stats: T,
    /// At the last tick.
    pub age: Duration,
    at: Timestamp,
}

impl<T> LastStats<T> {
    /// The stats, unless they are old.
    pub fn fresh(&self) -> Option<&T> {
        (self.age <= FRESH).then_some(&self.stats)
    }
}

/// The delays of one channel, since it has been measured.
#[derive(Debug, Default)]
pub struct Trace {
    /// Sums over the last ten seconds.
    pub gateways: BTreeMap<GatewayId, Timing>,
    /// The mean delay at the slowest gateway, with one point for each tick.
    pub slowest: Trend,
    /// The mean delay at the median gateway, with one point for each tick.
    pub median: Trend,
    pub(crate) slowness: Slowness,
    reports: VecDeque<(Timestamp, GatewayId, Timing)>,
}

impl Trace {
    /// The gateway with the longest mean delay.
    pub fn slowest_gateway(&self) -> Option<(&GatewayId, &Timing)> {
        let measured = self.gateways.iter().filter(|(_, timing)| timing.sweeps > 0);
        measured.max_by_key(|(_, timing)| timing.mean_us())
    }

    /// The mean delay at the slowest gateway.
    pub fn delay_us(&self) -> Option<u32> {
        mean_us(self.slowest_gateway()?.1)
    }

    fn tick(&mut self, now: Timestamp) {
        self.reports.retain(|(at, ..)| now.since(*at) < PERIOD);
        self.gateways.clear();
        for (_, gateway, timing) in &self.reports {
            *self.gateways.entry(gateway.clone()).or_default() += *timing;
        }
        let slowest = self.delay_us().unwrap_or(0);
        if slowest == 0 && self.slowest.is_empty() {
            return;
        }
        extend(&mut self.slowest, slowest);
        let median = median(self.gateways.values().filter_map(mean_us));
        extend(&mut self.median, median.unwrap_or(0));
    }
}

pub(crate) fn mean_us(timing: &Timing) -> Option<u32> {
    timing
        .mean_us()
        .map(|mean| u32::try_from(mean).unwrap_or(u32::MAX))
}

impl StatsCache {
    /// Takes a report.
    pub fn receive(&mut self, now: Timestamp, report: Report) {
        match report {
            Report::Node(name, stats) => keep(&mut self.nodes, now, name, stats),
            Report::Gateway(name, mut stats) => {
                for (key, timing) in stats.timings.drain(..).take(TRACED_MAX) {
                    let trace = self.traces.get_mut(&key);
                    if let Some(trace) =
                        trace.filter(|trace| trace.reports.len() < 16 * PROCESSES_MAX)
                    {
                        trace.reports.push_back((now, name.clone(), timing));
                    }
                }
                keep(&mut self.gateways, now, name, stats);
            }
            Report::Done { .. } => {}
        }
    }

    /// An operator looks at a channel, so gateways should measure it.
    pub fn open(&mut self, now: Timestamp, key: ChannelKey) {
        if self.opened.len() < TRACED_MAX / 2 || self.opened.contains_key(&key) {
            self.opened.insert(key, now);
        }
    }

    /// Has to be called once a second. Returns the channels that gateways should measure.
    pub fn tick(&mut self, now: Timestamp) -> Vec<ChannelKey> {
        age(&mut self.nodes, now);
        age(&mut self.gateways, now);
        self.opened.retain(|_, at| now.since(*at) < OPENED);
        let listed = self.busy(&Deliveries::on(self));
        let busy = listed
            .iter()
            .take(LISTED_MAX)
            .map(|channel| &channel.busy.key);
        let busy = busy.filter(|key| !self.opened.contains_key(key));
        let wanted: Vec<_> = self
            .opened
            .keys()
            .chain(busy)
            .take(TRACED_MAX)
            .cloned()
            .collect();
        self.traces.retain(|key, _| wanted.contains(key));
        for key in &wanted {
            self.traces.entry(key.clone()).or_default().tick(now);
        }
        let delays: Vec<_> = self.traces.values().map(Trace::delay_us).collect();
        for (place, trace) in self.traces.values_mut().enumerate() {
            trace.slowness.observe(now, stands_out(&delays, place));
        }
        wanted
    }

    /// The busiest channels of the owners and the gateways, by deliveries plus load.
    pub fn busy(&self, deliveries: &Deliveries) -> Vec<ListedChannel> {
        // New owners take up to two periods to list the channels of a dead node. If all nodes
        // are silent, the list stays as it was.
        let youngest = self
            .nodes
            .values()
            .map(|heard| heard.age)
            .min()
            .unwrap_or_default();
        let recent = self
            .nodes
            .iter()
            .filter(|(_, heard)| heard.age <= youngest + 2 * PERIOD);
        let mut all = Vec::new();
        for (name, heard) in recent {
            all.extend(
                heard
                    .stats
                    .busy
                    .iter()
                    .take(BUSY_MAX)
                    .map(|channel| (name, channel)),
            );
        }
        all.sort_by(|(_, this), (_, other)| other.load_per_s.total_cmp(&this.load_per_s));
        let mut listed = BTreeSet::new();
        all.retain(|(_, channel)| listed.insert(&channel.key));
        let all = all
            .into_iter()
            .map(|(owner, channel)| (owner.clone(), channel.clone()));
        deliveries.join(all.collect())
    }

    /// The publications per second of all nodes. A node that has fallen silent counts for its
    /// part of the period, so that a failover does not look like a drop.
    pub(crate) fn published_per_s(&self) -> Option<f32> {
        self.nodes.values().find_map(LastStats::fresh)?;
        let rates = self.nodes.values().map(|heard| {
            let silent = heard.fresh().map_or(heard.age, |_| Duration::ZERO);
            heard.stats.published_per_s * PERIOD.saturating_sub(silent).div_duration_f32(PERIOD)
        });
        Some(rates.sum())
    }

    /// The stats of a node, unless they are old.
    pub fn node(&self, name: &NodeId) -> Option<&NodeStats> {
        self.nodes.get(name)?.fresh()
    }

    /// The stats of a gateway, unless they are old.
    pub fn gateway(&self, name: &GatewayId) -> Option<&GatewayStats> {
        self.gateways.get(name)?.fresh()
    }
}

fn keep<K: Ord, T>(all: &mut BTreeMap<K, LastStats<T>>, at: Timestamp, name: K, stats: T) {
    if all.len() < PROCESSES_MAX || all.contains_key(&name) {
        let age = Duration::ZERO;
        all.insert(name, LastStats { stats, age, at });
    }
}

/// A process is forgotten when its last point has left the trends.
fn age<K: Ord, T>(all: &mut BTreeMap<K, LastStats<T>>, now: Timestamp) {
    all.retain(|_, heard| {
        heard.age = now.since(heard.at);
        heard.age < PERIOD * POINTS as u32
    });
}

/// One trend for many processes. The trend of a silent process ends where it fell silent.
pub(crate) fn combine<K, T>(
    all: &BTreeMap<K, LastStats<T>>,
    trend: impl Fn(&T) -> &Trend,
    add: impl Fn(u32, u32) -> u32,
) -> Trend {
    let mut latest_first = Vec::new();
    for heard in all.values() {
        let missing = (heard.age.as_secs() / PERIOD.as_secs()) as usize;
        for (place, point) in (missing..POINTS).zip(trend(&heard.stats).iter().rev()) {
            latest_first.resize(latest_first.len().max(place + 1), 0);
            latest_first[place] = add(latest_first[place], *point);
        }
    }
    latest_first.reverse();
    latest_first
}
