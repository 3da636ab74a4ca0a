//! The rows about channels and their fan-out. All viewers get the same rows, so they name no user.

use std::collections::BTreeMap;

use proto::channel::ChannelKey;
use proto::console::hidden_name;
use proto::id::NodeId;
use proto::shard::ShardId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::rounded;
use crate::stats::cache::{LISTED_MAX, StatsCache, Trace};
use crate::stats::hot::{self, Deliveries, ListedChannel};
use crate::status::channel;
use crate::status::cluster_view::ClusterView;
use crate::text::words;
use crate::wire::api::inspect::{ChannelName, FanoutRow, ShardFanout};
use crate::wire::stats::ShardStats;

/// Most shards in the list of those with most deliveries.
const SHARDS_MAX: usize = 20;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelRow {
    /// Slow channels come first, then the others by deliveries plus load.
    pub rank: usize,
    pub app: String,
    pub channel: String,
    /// The channel of a user, whose name is left out.
    pub is_hidden: bool,
    pub node: String,
    pub published_per_s: f64,
    pub subscribers: Option<u64>,
    /// The mean at the slowest gateway.
    pub delay_us: Option<u32>,
    pub is_slow: bool,
    pub why: String,
    pub gateways: Option<u32>,
    /// `None`: no gateway lists the channel.
    pub deliveries_per_s: Option<f64>,
    /// The part of all connections that one publication reaches.
    pub reach: Option<f64>,
    /// Whether subscribers and deliveries may lack those of a gateway.
    #[serde(default)]
    pub is_lower_bound: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ShardRow {
    pub shard: u16,
    pub node: NodeId,
    #[serde(flatten)]
    pub fanout: ShardFanout,
    /// `None`: no list of the last ten seconds has a channel of this shard.
    pub busiest: Option<ChannelName>,
}

impl ChannelName {
    fn of(key: &ChannelKey) -> Self {
        let hidden = hidden_name(key);
        let channel = hidden.as_deref().filter(|_| key.channel.user().is_none());
        Self {
            app: key.app.to_string(),
            channel: channel.unwrap_or(words::channel(key)).into(),
            is_hidden: hidden.is_some(),
        }
    }
}

impl ShardFanout {
    /// `None`: the owner has not reported this shard.
    pub fn of(stats_cache: &StatsCache, owner: &NodeId, shard: ShardId) -> Option<Self> {
        let stats = stats_cache.node(owner)?.shards.as_ref()?;
        let counts = stats.counts.iter().find(|(its, ..)| *its == shard);
        let counts = counts.copied().or((!stats.is_cut).then_some((shard, 0, 0)));
        Some(Self::new(stats, &counts?))
    }

    fn new(stats: &ShardStats, &(_, publications, deliveries): &(ShardId, u64, u64)) -> Self {
        let per_s = |count| rounded(count as f64 / stats.seconds.max(1.0));
        Self {
            publications_per_s: per_s(publications),
            deliveries_per_s: per_s(deliveries),
            recipients_per_publication: (publications > 0)
                .then(|| rounded(deliveries as f64 / publications as f64)),
        }
    }
}

pub(super) fn hot(
    seen: &ClusterView<'_>,
    listed: &[ListedChannel],
) -> BTreeMap<String, ChannelRow> {
    let stats_cache = seen.stats_cache;
    let trace = |listed: &ListedChannel| stats_cache.traces.get(&listed.busy.key);
    let is_slow = |listed| trace(listed).is_some_and(|trace| trace.slowness.is_slow());
    let mut hot = Vec::from_iter(listed.iter().filter(|one| one.is_hot() || is_slow(one)));
    hot.sort_by_key(|listed| !is_slow(listed));
    let rows = hot
        .into_iter()
        .take(LISTED_MAX)
        .enumerate()
        .map(|(rank, listed)| {
            let ListedChannel { busy, audience, .. } = listed;
            let owner = listed
                .owner
                .as_ref()
                .or_else(|| seen.members.ok()?.owner(busy.shard));
            let measured = trace(listed)
                .into_iter()
                .flat_map(|trace| trace.gateways.values());
            let measured = measured
                .filter_map(channel::subscribers)
                .reduce(u64::saturating_add);
            let name = ChannelName::of(&busy.key);
            let id = if name.is_hidden {
                rank as u64
            } else {
                busy.key.fingerprint()
            };
            let row = ChannelRow {
                rank,
                app: name.app,
                channel: name.channel,
                is_hidden: name.is_hidden,
                node: owner.map(ToString::to_string).unwrap_or_default(),
                published_per_s: rounded(busy.publications_per_s),
                subscribers: busy.subscribers.map(u64::from).or(measured),
                delay_us: trace(listed).and_then(Trace::delay_us),
                is_slow: is_slow(listed),
                why: channel::reason(stats_cache, busy).into(),
                gateways: Some(busy.gateways),
                deliveries_per_s: audience.map(|audience| rounded(audience.deliveries_per_s)),
                reach: audience.map(|audience| (audience.reach * 1e4).round() / 1e4),
                is_lower_bound: audience.is_some_and(|audience| audience.is_lower_bound),
            };
            (format!("{id:x}"), row)
        });
    rows.collect()
}

/// The largest fan-outs of the last 15 minutes.
pub fn largest(stats_cache: &StatsCache, deliveries: &Deliveries) -> Vec<FanoutRow> {
    let fanouts = hot::largest(stats_cache, deliveries);
    let rows = fanouts.into_iter().map(|fanout| FanoutRow {
        name: ChannelName::of(&fanout.key),
        at: fanout.spread.at.millis(),
        recipients: fanout.spread.recipients,
        lasted_us: fanout.spread.lasted_us,
        is_lower_bound: fanout.is_lower_bound,
    });
    rows.collect()
}

pub(super) fn top_shards(seen: &ClusterView<'_>, listed: &[ListedChannel]) -> Vec<ShardRow> {
    let mut all = Vec::new();
    for (node, heard) in &seen.stats_cache.nodes {
        let Some(stats) = heard.fresh().and_then(|stats| stats.shards.as_ref()) else {
            continue;
        };
        let is_owned = |shard| seen.members.is_ok_and(|all| all.owner(shard) == Some(node));
        let owned = stats.counts.iter().filter(|(shard, ..)| is_owned(*shard));
        all.extend(owned.map(|counts| (counts.0, node, ShardFanout::new(stats, counts))));
    }
    all.retain(|(.., fanout)| fanout.publications_per_s + fanout.deliveries_per_s > 0.0);
    all.sort_by(|(.., this), (.., other)| {
        let deliveries = other.deliveries_per_s.total_cmp(&this.deliveries_per_s);
        deliveries.then(other.publications_per_s.total_cmp(&this.publications_per_s))
    });
    let rows = all
        .into_iter()
        .take(SHARDS_MAX)
        .map(|(shard, node, fanout)| {
            let busiest = listed.iter().find(|listed| listed.busy.shard == shard);
            ShardRow {
                shard: shard.0,
                node: node.clone(),
                fanout,
                busiest: busiest.map(|listed| ChannelName::of(&listed.busy.key)),
            }
        });
    rows.collect()
}
