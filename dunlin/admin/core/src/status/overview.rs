//! The state of the cluster as the dashboard and `dunlin top` read it. Rows are members of
//! objects, so that a [patch](crate::status::patch) has only the figures that have changed.

use std::collections::{BTreeMap, BTreeSet};

use proto::id::{AppId, NodeId};
use proto::inspection::{GatewayInfo, NodeInfo};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::events::incidents::{self, Incident};
use crate::stats::cache::{LastStats, StatsCache, combine};
use crate::stats::meter::{PERIOD, POINTS};
use crate::status::cluster_view::{ClusterView, Members, drains, is_off_bus, is_stalled};
use crate::status::findings::missed::RECENT;
use crate::status::findings::{Findings, gateways, slow};
use crate::wire::api::inspect::FanoutRow;
use crate::wire::stats::{ClientProblems, MemoryStats, Process, Requests, Trend};

mod channels;

pub use channels::{ChannelRow, ShardRow, largest};

/// The state of the whole cluster, as the first page of the dashboard shows it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Overview {
    /// Milliseconds since 1970.
    pub at: u64,
    pub seen_by: String,
    pub findings: Findings,
    pub nodes: BTreeMap<String, NodeRow>,
    pub gateways: BTreeMap<String, GatewayRow>,
    pub shards: Shards,
    pub hot: BTreeMap<String, ChannelRow>,
    pub events: Vec<Incident>,
    pub apps: BTreeSet<AppId>,
    pub published_per_s: Figure,
    pub one_copy: Figure,
    pub clients: Figure,
    /// Gaps, and disconnected clients that cannot resume. `now` covers the last hour.
    #[serde(default)]
    pub missed: Figure,
    /// The 99th percentile at the slowest gateway.
    pub delay_us: Figure,
    #[serde(default)]
    pub delivered_per_s: Figure,
    /// Sentences about the list of hot channels.
    #[serde(default)]
    pub hot_notes: Vec<String>,
    /// The largest fan-outs of the last 15 minutes, the largest first.
    #[serde(default)]
    pub largest: Vec<FanoutRow>,
    /// The shards with most deliveries, most first.
    #[serde(default)]
    pub top_shards: Vec<ShardRow>,
}

/// A figure of the whole cluster.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Figure {
    pub now: Option<u64>,
    pub trend: Trend,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct NodeRow {
    /// What needs attention; empty if nothing does.
    pub note: String,
    pub responds: bool,
    pub can_own: bool,
    pub role: String,
    pub zone: String,
    pub address: String,
    pub version: String,
    pub shards: u32,
    /// The age of the following figures, if they are old.
    pub age_s: Option<u64>,
    pub process: Option<Process>,
    pub published_per_s: Option<f64>,
    pub standby_us: Option<u32>,
    pub memory: Option<MemoryStats>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayRow {
    /// What needs attention; empty if nothing does.
    pub note: String,
    pub clients: u32,
    /// The age of the following figures, if they are old.
    pub age_s: Option<u64>,
    pub process: Option<Process>,
    pub delivered_per_s: Option<f64>,
    pub delay_us: Option<u32>,
    pub waiting_bytes: Option<u64>,
    pub last_hour: Option<ClientProblems>,
    pub clients_max: Option<u32>,
    /// Requests of the last ten seconds that have failed by the cluster's fault.
    pub failed: Option<u64>,
    /// Those that were wrong, or exceeded a limit.
    pub refused: Option<u64>,
    #[serde(default)]
    pub requests: Vec<Requests>,
}

/// All shards, by number.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ShardSummary")]
pub struct Shards {
    pub version: u64,
    /// `owners` and `standbys` are places in this list.
    pub nodes: Vec<NodeId>,
    pub owners: Vec<Option<usize>>,
    /// Empty if nothing is replicated.
    pub standbys: Vec<Option<usize>>,
    /// A digit for each shard, from 0 (no publications) to 4 (the busiest).
    pub loads: String,
    pub moves: BTreeMap<u16, NodeId>,
    pub pins: BTreeMap<u16, NodeId>,
}

impl Overview {
    /// Everything that a process knows.
    pub fn of(seen: &ClusterView<'_>) -> Self {
        let (stats_cache, members) = (seen.stats_cache, seen.members.ok());
        let (slow_nodes, slow_gateways) = (slow::nodes(seen).0, slow::gateways(seen).0);
        let nodes = members.into_iter().flat_map(|members| &members.nodes);
        let gateways = members.into_iter().flat_map(|members| &members.gateways);
        let gateways: BTreeMap<_, _> = gateways
            .map(|info| (info.name.to_string(), gateway(seen, info, &slow_gateways)))
            .collect();
        let delays = stats_cache
            .gateways
            .values()
            .filter_map(|heard| heard.fresh()?.delay_p99_us);
        let deliveries = seen.deliveries();
        let listed = stats_cache.busy(&deliveries);
        let delivered = stats_cache.gateways.values().filter_map(LastStats::fresh);
        let delivered = delivered.map(|stats| stats.delivered_per_s);
        let published = combine(
            &stats_cache.nodes,
            |stats| &stats.published_trend,
            u32::saturating_add,
        );
        Self {
            at: seen.now.0 / 1_000,
            seen_by: seen.by.into(),
            findings: Findings::of(seen),
            nodes: nodes.map(|info| (info.name.to_string(), node(seen, info, &slow_nodes))).collect(),
            shards: members.map(|members| shards(stats_cache, members)).unwrap_or_default(),
            hot: channels::hot(seen, &listed),
            hot_notes: deliveries.notes(),
            largest: largest(stats_cache, &deliveries),
            top_shards: channels::top_shards(seen, &listed),
            delivered_per_s: Figure {
                now: delivered.reduce(|sum, rate| sum + rate).map(|rate| rate.ceil() as u64),
                trend: combine(&stats_cache.gateways, |stats| &stats.delivered_trend, u32::saturating_add),
            },
            events: incidents::from_journal(seen.journal),
            apps: stats_cache.gateways.values().flat_map(|heard| heard.stats.apps.clone()).collect(),
            published_per_s: Figure {
                now: stats_cache.published_per_s().map(|rate| rate.ceil() as u64),
                trend: published,
            },
            one_copy: Figure {
                now: members.map(|members| if members.standbys.is_empty() { members.map.rows.len() } else { members.one_copy() } as u64),
                trend: combine(&stats_cache.nodes, |stats| &stats.one_copy_trend, u32::max),
            },
            clients: Figure {
                now: members.filter(|_| seen.has_bus).map(|_| gateways.values().map(|row| u64::from(row.clients)).sum()),
                trend: combine(&stats_cache.gateways, |stats| &stats.clients_trend, u32::saturating_add),
            },
            missed: missed(seen),
            delay_us: Figure {
                now: delays.max().map(u64::from),
                trend: combine(&stats_cache.gateways, |stats| &stats.delay_trend, u32::max),
            },
            gateways,
        }
    }
}

fn missed(seen: &ClusterView<'_>) -> Figure {
    let running = seen.stats_cache.gateways.values();
    let mut now: u64 = running
        .map(|heard| u64::from(heard.stats.last_hour.missed()))
        .sum();
    let mut trend = combine(
        &seen.stats_cache.gateways,
        |stats| &stats.missed_trend,
        u32::saturating_add,
    );
    for ended in gateways::ended(seen, RECENT) {
        now += u64::from(ended.clients.plain) + u64::from(ended.clients.losses);
        let back = (seen.now.since(ended.at).as_secs() / PERIOD.as_secs()) as usize;
        if back < POINTS {
            let missing = (back + 1).saturating_sub(trend.len());
            trend.splice(..0, vec![0; missing]);
            let place = trend.len() - 1 - back;
            trend[place] = trend[place].saturating_add(ended.clients.plain);
        }
    }
    Figure {
        now: Some(now).filter(|_| seen.has_bus),
        trend,
    }
}

/// With one decimal below ten.
pub(crate) fn rounded(rate: f64) -> f64 {
    if rate < 10.0 {
        (rate * 10.0).round() / 10.0
    } else {
        rate.round()
    }
}

fn age_s<T>(heard: &LastStats<T>) -> Option<u64> {
    heard.fresh().is_none().then_some(heard.age.as_secs())
}

/// The first note that applies.
fn note<const N: usize>(notes: [(bool, &str); N]) -> String {
    let first = notes.into_iter().find(|(applies, _)| *applies);
    first.map(|(_, note)| note.to_owned()).unwrap_or_default()
}

fn node(seen: &ClusterView<'_>, info: &NodeInfo, slow: &[&str]) -> NodeRow {
    let responds = seen.responds(info);
    let heard = seen.stats_cache.nodes.get(&info.name);
    let stats = heard.map(|heard| &heard.stats);
    let role = info.role.raft.as_str();
    NodeRow {
        note: note([
            (!responds, "does not respond"),
            (is_off_bus(info), "has lost NATS"),
            (is_stalled(info), "is stalled"),
            (
                drains(info),
                if info.shards > 0 {
                    "is draining"
                } else {
                    "is drained"
                },
            ),
            (
                heard
                    .and_then(LastStats::fresh)
                    .is_some_and(|stats| stats.is_paused),
                "waits for a lease",
            ),
            (slow.contains(&info.name.as_str()), "has slow standbys"),
        ]),
        responds,
        can_own: seen.can_own(info),
        role: if info.witness {
            format!("{role}, witness")
        } else {
            role.into()
        },
        zone: info.zone.clone(),
        address: info.address.clone(),
        version: info.version.clone(),
        shards: info.shards,
        age_s: heard.and_then(age_s),
        process: stats.map(|stats| stats.process.clone()),
        published_per_s: stats.map(|stats| rounded(stats.published_per_s.into())),
        standby_us: stats.and_then(|stats| stats.standby_p99_us),
        memory: stats.and_then(|stats| stats.memory.clone()),
    }
}

fn gateway(seen: &ClusterView<'_>, info: &GatewayInfo, slow: &[&str]) -> GatewayRow {
    let heard = seen.stats_cache.gateways.get(&info.name);
    let stats = heard.map(|heard| &heard.stats);
    let with_outcomes = stats.filter(|stats| stats.clients_max.is_some());
    GatewayRow {
        note: note([
            (info.heard_ms >= slow::SILENT_MS, "is silent"),
            (stats.is_some_and(|stats| stats.drains), "is draining"),
            (
                stats.is_some_and(|stats| stats.not_ready.is_some()),
                "is not ready",
            ),
            (stats.is_some_and(|stats| stats.is_full), "is full"),
            (slow.contains(&info.name.as_str()), "is slow"),
        ]),
        clients: heard
            .and_then(LastStats::fresh)
            .map_or(info.connections, |stats| stats.clients),
        age_s: heard.and_then(age_s),
        process: stats.map(|stats| stats.process.clone()),
        delivered_per_s: stats.map(|stats| rounded(stats.delivered_per_s.into())),
        delay_us: stats.and_then(|stats| stats.delay_p99_us),
        waiting_bytes: stats.map(|stats| stats.waiting_bytes),
        last_hour: stats.map(|stats| stats.last_hour),
        clients_max: stats.and_then(|stats| stats.clients_max),
        failed: with_outcomes.map(|stats| stats.failed),
        refused: with_outcomes.map(|stats| stats.refused),
        requests: stats
            .map(|stats| stats.requests.clone())
            .unwrap_or_default(),
    }
}

fn shards(stats_cache: &StatsCache, members: &Members) -> Shards {
    let nodes: Vec<_> = members.nodes.iter().map(|node| node.name.clone()).collect();
    let places: BTreeMap<_, _> = nodes.iter().zip(0..).collect();
    let count = usize::from(members.map.sharding.count);
    let (mut owners, mut levels) = (vec![None; count], vec![0; count]);
    for (shard, row) in &members.map.rows {
        let number = usize::from(shard.0);
        if let Some(owner) = members.map.owner(row).filter(|_| number < count) {
            owners[number] = places.get(&owner.id).copied();
            let digit = stats_cache
                .nodes
                .get(&owner.id)
                .and_then(|heard| heard.stats.loads.as_bytes().get(number));
            levels[number] = digit
                .and_then(|digit| char::from(*digit).to_digit(36))
                .unwrap_or(0);
        }
    }
    let mut standbys = vec![
        None;
        if members.standbys.is_empty() {
            0
        } else {
            count
        }
    ];
    let mut moves = BTreeMap::new();
    for known in &members.standbys {
        if let Some(standby) = standbys.get_mut(usize::from(known.shard.0)) {
            *standby = known
                .in_sync
                .first()
                .and_then(|node| places.get(node))
                .copied();
        }
        moves.extend(known.moves_to.clone().map(|node| (known.shard.0, node)));
    }
    // Each step is a quarter of the one above, so that equal loads look equal.
    let highest = levels.iter().copied().max().unwrap_or(0);
    let step = |level: &u32| match level {
        0 => '0',
        level => ['4', '3', '2', '1'][((highest - level) / 2).min(3) as usize],
    };
    Shards {
        version: members.map.version,
        owners,
        standbys,
        loads: levels.iter().map(step).collect(),
        moves,
        pins: members
            .pins
            .iter()
            .map(|(shard, node)| (shard.0, node.clone()))
            .collect(),
        nodes,
    }
}

#[cfg(test)]
mod tests;
