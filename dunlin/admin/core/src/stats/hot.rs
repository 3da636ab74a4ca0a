//! Which channels are hot. An owner knows the publications of a channel, and only the gateways know
//! its deliveries. This joins their lists, and says what is missing.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use proto::channel::ChannelKey;
use proto::deliveries::Spread;
use proto::id::NodeId;
use proto::inspection::{BusyChannel, GatewayInfo, HotReason, publication_load};
use proto::shard::ShardId;
use proto::time::UnixTime;

use crate::stats::cache::{LastStats, StatsCache};
use crate::text::words::{count, names_or_count};
use crate::wire::entry::{Entry, GatewayEvent};
use crate::wire::stats::{DeliveryStats, HEAVIEST_MAX, LARGEST_MAX};

/// A channel with less of all deliveries is not hot for them.
const HOT_RATIO: f64 = 0.01;
/// Nor is one with fewer in a second.
const HOT_DELIVERIES: f64 = 50.0;
/// From this many deliveries in a second, it is news that no channel stands out.
const MANY_DELIVERIES: f64 = 1_000.0;

/// The deliveries of all gateways that have reported them.
#[derive(Debug, Default)]
pub struct Deliveries {
    channels: BTreeMap<ChannelKey, Audience>,
    per_s: f64,
    clients: u64,
    /// The gateways whose deliveries are not known, each with the reason.
    pub missing: Vec<(String, &'static str)>,
    /// When a gateway has last ended, and has taken its largest fan-outs with it.
    last_end: Option<UnixTime>,
}

/// The subscribers of one channel, at the gateways that list it.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Audience {
    pub deliveries_per_s: f64,
    pub subscribers: u32,
    pub gateways: u32,
    /// The part of all connections that one publication reaches.
    pub reach: f64,
    /// The channel's part of all deliveries.
    pub ratio: f64,
    /// Whether a gateway is missing, or has so many heavier channels that it may have left this one out.
    pub is_lower_bound: bool,
    shard: u16,
    /// The part of the deliveries that are joins and leaves.
    joins_per_s: f64,
    publications_per_s: f64,
    bytes_mean: u64,
    /// Those of `gateways` whose list is full.
    full_lists: usize,
}

/// A channel that its owner or a gateway lists.
#[derive(Debug, Clone, PartialEq)]
pub struct ListedChannel {
    /// `None`: the owner does not list it, and `busy` is what the gateways have seen.
    pub owner: Option<NodeId>,
    pub busy: BusyChannel,
    pub audience: Option<Audience>,
}

/// The largest message of a channel in the last 15 minutes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fanout {
    pub key: ChannelKey,
    pub spread: Spread,
    /// Whether a gateway may have had further recipients of it.
    pub is_lower_bound: bool,
}

fn reported(stats_cache: &StatsCache) -> impl Iterator<Item = &DeliveryStats> + Clone {
    let gateways = stats_cache.gateways.values().filter_map(LastStats::fresh);
    gateways.filter_map(|stats| stats.deliveries.as_ref())
}

impl Deliveries {
    /// Adds up the gateways that have reported, and names the members that are missing.
    pub(crate) fn of(
        stats_cache: &StatsCache,
        gateways: &[GatewayInfo],
        journal: &[Entry],
    ) -> Self {
        let missing = gateways.iter().filter_map(|info| {
            let why = match stats_cache
                .gateway(&info.name)
                .map(|stats| &stats.deliveries)
            {
                None => "no figures arrive from it",
                Some(None) => "it runs an earlier release",
                Some(Some(stats)) if stats.period_ms == 0 => "it has just started",
                Some(Some(_)) => return None,
            };
            Some((info.name.to_string(), why))
        });
        let mut all = Self::on(stats_cache);
        all.missing = missing.collect();
        let is_end = |entry: &&Entry| {
            matches!(
                entry.of_gateway(),
                Some((GatewayEvent::Failed | GatewayEvent::Stopped, ..))
            )
        };
        all.last_end = journal.iter().rfind(is_end).map(|entry| entry.at);
        for audience in all.channels.values_mut() {
            audience.is_lower_bound |= !all.missing.is_empty();
        }
        all
    }

    /// Adds up the periods of the gateways.
    pub(crate) fn on(stats_cache: &StatsCache) -> Self {
        let gateways = stats_cache.gateways.values().filter_map(LastStats::fresh);
        let mut all = Self {
            clients: gateways.map(|stats| u64::from(stats.clients)).sum(),
            ..Self::default()
        };
        let mut full_lists = 0;
        for stats in reported(stats_cache).filter(|stats| stats.period_ms > 0) {
            let per_s = |count: u64| count as f64 * 1e3 / stats.period_ms as f64;
            let is_full = usize::from(stats.may_lack_channels());
            all.per_s += per_s(stats.deliveries);
            full_lists += is_full;
            for channel in stats.channels.iter().take(HEAVIEST_MAX) {
                let sum = all.channels.entry(channel.key.clone()).or_default();
                sum.deliveries_per_s += per_s(channel.deliveries);
                sum.joins_per_s += per_s(channel.joins);
                sum.subscribers = sum.subscribers.saturating_add(channel.subscribers);
                sum.gateways += 1;
                sum.full_lists += is_full;
                sum.publications_per_s =
                    (sum.publications_per_s).max(per_s(channel.publications.into()));
                (sum.shard, sum.bytes_mean) = (channel.shard.0, channel.bytes_mean);
            }
        }
        for audience in all.channels.values_mut() {
            audience.is_lower_bound = audience.full_lists < full_lists;
            audience.ratio = audience.deliveries_per_s / all.per_s.max(f64::MIN_POSITIVE);
            // Clients may have left since.
            let clients = all.clients.max(audience.subscribers.into()).max(1);
            audience.reach = f64::from(audience.subscribers) / clients as f64;
        }
        all
    }

    /// The channels of the owners and of the gateways, by deliveries plus load.
    pub fn join(&self, of_owners: Vec<(NodeId, BusyChannel)>) -> Vec<ListedChannel> {
        let mut unlisted = BTreeMap::from_iter(&self.channels);
        let mut all = Vec::new();
        for (owner, busy) in of_owners {
            unlisted.remove(&busy.key);
            let audience = self.channels.get(&busy.key).copied();
            all.push(ListedChannel::new(Some(owner), busy, audience));
        }
        all.extend(unlisted.into_iter().map(|(key, audience)| {
            ListedChannel::new(None, audience.as_busy(key), Some(*audience))
        }));
        all.sort_by(|this, other| other.weight().total_cmp(&this.weight()));
        all
    }

    /// Sentences for below a list of hot channels.
    pub fn notes(&self) -> Vec<String> {
        let stands_out = self.channels.values().any(|one| one.ratio >= HOT_RATIO);
        let spread_out = (self.per_s >= MANY_DELIVERIES && !stands_out).then(|| {
            format!(
                "{} deliveries a second are spread over many channels, and none has 1% of them.",
                count(self.per_s as u64)
            )
        });
        let mut by_reason = BTreeMap::<_, Vec<_>>::new();
        for (name, why) in &self.missing {
            by_reason.entry(why).or_default().push(name.as_str());
        }
        let missing = by_reason.into_iter().map(|(why, names)| {
            let names = names_or_count(&names, "gateway");
            format!("Without the deliveries of {names}: {why}.")
        });
        spread_out.into_iter().chain(missing).collect()
    }
}

impl Audience {
    fn is_hot(&self) -> bool {
        self.ratio >= HOT_RATIO && self.deliveries_per_s >= HOT_DELIVERIES
    }

    /// What the owner would list, as far as gateways see it.
    fn as_busy(&self, key: &ChannelKey) -> BusyChannel {
        let load = publication_load(self.gateways, self.bytes_mean) as f64;
        BusyChannel {
            key: key.clone(),
            shard: ShardId(self.shard),
            publications_per_s: self.publications_per_s,
            gateways: self.gateways,
            subscribers: None,
            bytes_mean: self.bytes_mean,
            is_shared: false,
            load_per_s: self.publications_per_s * load,
            load_ratio: 0.0,
            reason: None,
        }
    }
}

impl ListedChannel {
    fn new(owner: Option<NodeId>, mut busy: BusyChannel, mut audience: Option<Audience>) -> Self {
        if let Some(audience) = &mut audience {
            audience.is_lower_bound |= audience.gateways < busy.gateways;
            let of_owner = busy.subscribers.filter(|_| audience.is_lower_bound);
            let subscribers = of_owner.unwrap_or_default().max(audience.subscribers);
            let factor = f64::from(subscribers) / f64::from(audience.subscribers.max(1));
            (busy.subscribers, audience.reach) =
                (Some(subscribers), (audience.reach * factor).min(1.0));
        }
        let mut listed = Self {
            owner,
            busy,
            audience,
        };
        // The gateways may know more subscribers than the owner.
        let joins = audience.filter(|it| it.joins_per_s > it.deliveries_per_s / 2.0);
        let reason = joins
            .map(|_| HotReason::Joins)
            .or(listed.busy.highest_figure());
        listed.busy.reason = reason.filter(|_| listed.is_hot());
        listed
    }

    /// Whether it causes much of the work of its owner, or of the gateways.
    pub fn is_hot(&self) -> bool {
        self.busy.is_hot_at_owner() || self.audience.is_some_and(|audience| audience.is_hot())
    }

    fn weight(&self) -> f64 {
        let deliveries = self.audience.map(|audience| audience.deliveries_per_s);
        self.busy.load_per_s + deliveries.unwrap_or_default()
    }
}

/// The channels with the largest fan-outs, each with its largest message.
pub fn largest(stats_cache: &StatsCache, deliveries: &Deliveries) -> Vec<Fanout> {
    let mut sums = BTreeMap::<_, Spread>::new();
    for (key, spreads) in
        reported(stats_cache).flat_map(|stats| stats.largest.iter().take(LARGEST_MAX))
    {
        for spread in spreads {
            sums.entry((key, spread.id()))
                .and_modify(|sum| sum.add(spread))
                .or_insert(*spread);
        }
    }
    let mut by_channel = BTreeMap::new();
    for ((key, _), spread) in sums {
        let known = by_channel.entry(key).or_insert(spread);
        *known = std::cmp::max_by_key(*known, spread, Spread::size);
    }
    let mut all = Vec::from_iter(by_channel);
    all.sort_by_key(|(_, spread)| Reverse(spread.size()));
    let fanout = |(key, spread): (&ChannelKey, Spread)| {
        let may_lack =
            |stats: &DeliveryStats| match stats.largest.iter().find(|(listed, _)| listed == key) {
                Some((_, spreads)) => spreads.iter().all(|one| one.id() != spread.id()),
                None => stats.may_lack_fanouts(),
            };
        let is_partial = !deliveries.missing.is_empty() || deliveries.last_end >= Some(spread.at);
        Fanout {
            key: key.clone(),
            spread,
            is_lower_bound: is_partial || reported(stats_cache).any(may_lack),
        }
    };
    all.into_iter().take(LARGEST_MAX).map(fanout).collect()
}

#[cfg(test)]
mod tests {
    use proto::deliveries::WorkerTally;

    use super::*;
    use crate::stats::deliveries::tests::{after, post};
    use crate::status::overview::Overview;
    use crate::world::{World, busy, key};

    /// Two gateways with 5,000 clients each, which have had these tallies for 20 s.
    fn world(tallies: impl Fn(usize, u64) -> Vec<WorkerTally>) -> World {
        let mut world = World::new(3, 2);
        for (number, name) in ["g1", "g2"].into_iter().enumerate() {
            world.gateway(name).clients = 5_000;
            world.gateway(name).deliveries = Some(after(20, |second| tallies(number, second)));
        }
        world
    }

    fn crowd(second: u64, channels: u32, recipients: u32) -> Vec<WorkerTally> {
        let post = |n| post(0, &format!("c{n}"), second, recipients);
        (0..channels).map(post).collect()
    }

    #[test]
    fn followers_make_a_channel_hot_that_its_owner_does_not_list() {
        let mut world = world(|_, second| vec![post(0, "famous", second, 2_000)]);
        world.node("n1").busy = (0..8).map(|n| busy(key(&format!("c{n}")), 100.0)).collect();
        let overview = Overview::of(&world.seen());
        let row = overview.hot.values().find(|row| row.rank == 0).unwrap();
        assert_eq!(
            (&*row.channel, &*row.why, &*row.node, row.published_per_s),
            ("famous", "many subscribers", "n1", 1.0)
        );
        assert_eq!(
            (
                row.subscribers,
                row.gateways,
                row.deliveries_per_s,
                row.reach
            ),
            (Some(4_000), Some(2), Some(4_000.0), Some(0.4))
        );
        assert!(!row.is_lower_bound && overview.hot_notes.is_empty());
    }

    #[test]
    fn a_hot_channel_that_reaches_no_mark_is_listed_without_a_reason() {
        // The owner calls these publications many, as nodes of 0.3.0 do.
        let mut at_owner = world(|_, _| Vec::new());
        at_owner.node("n1").busy = vec![busy(key("news"), 3.6)];
        let at_gateways = world(|_, second| (0..20).map(|_| post(0, "news", second, 3)).collect());
        for world in [at_owner, at_gateways] {
            let hot = Overview::of(&world.seen()).hot;
            let rows = Vec::from_iter(hot.values().map(|row| (&*row.channel, &*row.why)));
            assert_eq!(rows, [("news", "")]);
        }
    }

    #[test]
    fn a_sum_that_may_lack_a_gateway_is_a_lower_bound() {
        let famous = |second| vec![post(0, "famous", second, 2_000)];
        let displaced = world(|gateway, second| match gateway {
            0 => famous(second),
            _ => crowd(second, 50, 1),
        });
        let mut older = world(|_, second| famous(second));
        older.gateway("g2").deliveries = None;
        for (world, notes) in [(displaced, 0), (older, 1)] {
            let overview = Overview::of(&world.seen());
            let row = overview.hot.values().find(|row| row.rank == 0).unwrap();
            assert_eq!((row.subscribers, row.is_lower_bound), (Some(2_000), true));
            assert!(overview.largest[0].is_lower_bound);
            assert_eq!(overview.hot_notes.len(), notes);
        }
    }

    #[test]
    fn many_deliveries_without_a_hot_channel_are_named() {
        let world = world(|_, second| crowd(second, 150, 10));
        let overview = Overview::of(&world.seen());
        assert!(overview.hot.is_empty());
        assert!(overview.hot_notes[0].starts_with("3,000 deliveries a second are spread"));
    }

    #[test]
    fn clients_that_change_their_gateway_count_once() {
        let world = world(|gateway, second| {
            let moved = 200 * second.min(10) as u32;
            let recipients = [3_000 - moved, 1_000 + moved][gateway];
            vec![post(0, "famous", second, recipients)]
        });
        let after_an_end = Deliveries {
            last_end: Some(UnixTime(60_000_000)),
            ..Deliveries::default()
        };
        assert!(largest(&world.stats_cache, &after_an_end)[0].is_lower_bound);
        let found = largest(&world.stats_cache, &Deliveries::default());
        assert_eq!(
            (found[0].spread.recipients, found[0].is_lower_bound),
            (4_000, false)
        );
    }

    #[test]
    fn the_users_of_a_channel_are_not_named() {
        let world = world(|_, second| vec![post(0, "#server-to-user-ada", second, 2_000)]);
        let overview = Overview::of(&world.seen());
        assert_eq!((overview.hot.len(), overview.largest.len()), (1, 1));
        assert!(!serde_json::json!(overview).to_string().contains("ada"));
    }
}
