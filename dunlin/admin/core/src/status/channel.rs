//! Why a channel is hot or slow, and where the time of its publications goes.
//!
//! The stages are means at the slowest gateway, because means add up to the delay and
//! percentiles do not. The ways to the owner and from there to the gateway are one stage:
//! they take less time than the clocks of two machines differ.

use std::collections::BTreeMap;

use proto::channel::ChannelKey;
use proto::id::NodeId;
use proto::inspection::{BusyChannel, HotReason};
use proto::timing::Timing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::stats::cache::{StatsCache, Trace, mean_us};
use crate::stats::hot::{Deliveries, ListedChannel};
use crate::text::words::{count, counted, duration};
use crate::wire::api::contents::{Members, RecentPublication};
use crate::wire::api::inspect::Channel;
use crate::wire::stats::Trend;

/// State, delays and latest publications of a channel.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ChannelDetails {
    pub channel: Channel,
    pub findings: ChannelFindings,
    /// `None` if the owner has not answered.
    pub latest: Option<Vec<RecentPublication>>,
    pub members: Option<Members>,
}

/// What is known about one channel, apart from its state at the owner.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelFindings {
    /// The verdict in a few words.
    pub say: String,
    /// The reason, and what to do.
    pub why: String,
    pub is_slow: bool,
    #[serde(default)]
    pub is_hot: bool,
    /// Empty without deliveries in the last ten seconds.
    pub path: Vec<Stage>,
    pub gateways: BTreeMap<String, GatewayShare>,
    /// The mean delay at the slowest and at the median gateway, for each second.
    pub slowest_us: Trend,
    pub median_us: Trend,
}

/// One part of the way from the publisher to the last subscriber.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Stage {
    pub name: String,
    pub mean_us: u64,
}

/// A channel at one gateway.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GatewayShare {
    pub subscribers: Option<u64>,
    pub delay_us: Option<u32>,
}

/// For each stage, the reason in a list and the advice, if it takes most of the time.
const CAUSES: [(&str, &str); 3] = [
    (
        "slow owner or NATS",
        "Check the CPU of the owner and its standby, the network between the nodes, NATS, and the clocks of the gateways.",
    ),
    (
        "busy gateway",
        "Its workers are busy with other publications. Add gateways or workers.",
    ),
    (
        "crowded gateway",
        "It has many subscribers of this channel. Add gateways, or check how the load balancer chooses.",
    ),
];

/// The mean time of each stage, in the order of [`CAUSES`].
fn stages(timing: &Timing) -> [u64; 3] {
    let delay = timing.mean_us().unwrap_or(0);
    let writing = timing
        .writing_us
        .checked_div(timing.sweeps)
        .unwrap_or(0)
        .min(delay);
    let arrival = timing
        .arrival_us
        .checked_div(timing.arrivals)
        .unwrap_or(0)
        .min(delay - writing);
    [arrival, delay - writing - arrival, writing]
}

/// The reason and the advice, if the channel is slow.
fn cause(trace: &Trace) -> Option<(&'static str, &'static str)> {
    let (_, timing) = trace
        .slowest_gateway()
        .filter(|_| trace.slowness.is_slow())?;
    let causes = stages(timing).into_iter().zip(CAUSES);
    causes.max().map(|(_, cause)| cause)
}

/// The reason and the advice for a hot channel.
fn heat(reason: HotReason) -> (&'static str, &'static str) {
    match reason {
        HotReason::Publications => (
            "many publications",
            "If its node is short of CPU, publish several changes in one event.",
        ),
        HotReason::Gateways => (
            "many gateways",
            "Its subscribers are everywhere, which is no problem.",
        ),
        HotReason::Size => (
            "large messages",
            "If the network is busy, send a reference and let clients fetch the rest.",
        ),
        HotReason::Subscribers => (
            "many subscribers",
            "Gateways do this work; add some if they are short of CPU.",
        ),
        HotReason::Joins => (
            "many joins",
            "Each join is sent to all listed members. With more than 1,000 of them, set listed_max for the app, such as 500.",
        ),
    }
}

/// Why a channel is in the list of busy ones.
pub(crate) fn reason(stats_cache: &StatsCache, busy: &BusyChannel) -> &'static str {
    let slow = stats_cache.traces.get(&busy.key).and_then(cause);
    slow.or(busy.reason.map(heat))
        .map_or("", |(reason, _)| reason)
}

/// The mean number of subscribers that a publication had at a gateway.
pub(crate) fn subscribers(timing: &Timing) -> Option<u64> {
    timing
        .recipients
        .saturating_add(timing.arrivals / 2)
        .checked_div(timing.arrivals)
}

impl ChannelFindings {
    /// Judges a channel.
    pub fn of(stats_cache: &StatsCache, key: &ChannelKey, owner: &NodeId) -> Self {
        let unmeasured = Trace::default();
        let trace = stats_cache.traces.get(key).unwrap_or(&unmeasured);
        let mut listed = stats_cache.busy(&Deliveries::on(stats_cache)).into_iter();
        let listed = listed.find(|listed| listed.busy.key == *key);
        let (say, why) = verdict(listed.as_ref(), owner, trace);
        let path = trace.slowest_gateway().map(|(gateway, timing)| {
            let names = [
                format!("Through {owner} to {gateway}"),
                "Waits for a worker".into(),
                "To the last client".into(),
            ];
            let stages = names.into_iter().zip(stages(timing));
            stages
                .map(|(name, mean_us)| Stage { name, mean_us })
                .collect()
        });
        let gateways = trace.gateways.iter().map(|(name, timing)| {
            (
                name.to_string(),
                GatewayShare {
                    subscribers: subscribers(timing),
                    delay_us: mean_us(timing),
                },
            )
        });
        Self {
            say,
            why,
            is_slow: trace.slowness.is_slow(),
            is_hot: listed.is_some_and(|listed| listed.is_hot()),
            path: path.unwrap_or_default(),
            gateways: gateways.collect(),
            slowest_us: trace.slowest.clone(),
            median_us: trace.median.clone(),
        }
    }
}

fn verdict(listed: Option<&ListedChannel>, owner: &NodeId, trace: &Trace) -> (String, String) {
    let delay = match trace.slowest_gateway().zip(trace.delay_us()) {
        Some(((gateway, _), delay)) => format!(
            "A publication reaches the last client of {gateway} after {}.",
            duration(delay.into())
        ),
        None => "No delivery was measured in the last 10 seconds.".into(),
    };
    if let Some((reason, advice)) = cause(trace) {
        let seconds = trace.slowness.lasted.as_secs();
        return (
            format!("Slow for {seconds} s: {reason}"),
            format!("{delay} {advice}"),
        );
    }
    let Some(listed) = listed.filter(|listed| listed.is_hot()) else {
        return ("Not among the hot channels".into(), delay);
    };
    let busy = &listed.busy;
    let link = if busy.is_shared {
        "the shared link, because most gateways need them"
    } else {
        "direct links"
    };
    let at_owner = listed.owner.is_some().then(|| {
        format!(
            "{} publications a second go to {} over {link}: {:.0}% of the load of {owner}. ",
            rate(busy.publications_per_s),
            counted(busy.gateways.into(), "gateway"),
            100.0 * busy.load_ratio,
        )
    });
    let at_gateways = listed.audience.map(|audience| {
        format!(
            "It has {}{} deliveries a second, {:.0}% of all. ",
            if audience.is_lower_bound {
                "at least "
            } else {
                ""
            },
            rate(audience.deliveries_per_s),
            100.0 * audience.ratio,
        )
    });
    let figures: String = at_gateways.into_iter().chain(at_owner).collect();
    match busy.reason.map(heat) {
        Some((reason, advice)) => (
            format!("Hot: {reason}"),
            format!("{figures}{delay} {advice}"),
        ),
        None => ("Among the hot channels".into(), format!("{figures}{delay}")),
    }
}

fn rate(per_s: f64) -> String {
    match per_s {
        ..10.0 => format!("{per_s:.1}"),
        _ => count(per_s.round() as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::overview::Overview;
    use crate::world::{World, busy, key};

    #[test]
    fn the_list_and_the_verdict_agree_on_what_is_hot() {
        let mut world = World::new(3, 1);
        let quiet = BusyChannel {
            reason: None,
            ..busy(key("quiet"), 0.2)
        };
        world.node("n1").busy = vec![busy(key("ticker"), 100.0), busy(key("news"), 3.6), quiet];
        let mut listed = Vec::from_iter(Overview::of(&world.seen()).hot.into_values());
        listed.sort_by_key(|row| row.rank);
        let names = Vec::from_iter(listed.iter().map(|row| &row.channel));
        assert_eq!(names, ["ticker", "news"]);
        let owner = "n1".parse().unwrap();
        let say = |name| ChannelFindings::of(&world.stats_cache, &key(name), &owner).say;
        assert_eq!(say("ticker"), "Hot: many publications");
        assert_eq!(say("news"), "Among the hot channels");
        assert_eq!(say("quiet"), "Not among the hot channels");
    }
}
