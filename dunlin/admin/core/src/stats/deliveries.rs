//! The deliveries of one gateway by channel: its heaviest channels, and its largest fan-outs.
//!
//! The recipients of a message are spread over workers and gateways, and no process keeps all
//! messages. So each keeps two messages of a channel for each minute: the first, which is the same
//! everywhere, and the one with most recipients. Only the recipients of one message are added up,
//! so a client that changes its gateway is not counted twice.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::deliveries::{Spread, Tally, WorkerTally};
use proto::position::Offset;
use proto::shard::ShardId;
use proto::time::{Timestamp, UnixTime};

use crate::stats::meter::PERIOD;
use crate::wire::stats::{DeliveredChannel, DeliveryStats, HEAVIEST_MAX, LARGEST_MAX};

/// For how long a fan-out is listed.
const KEPT: Duration = Duration::from_secs(15 * 60);
/// In this time all workers have reported a message.
const SETTLES: Duration = Duration::from_secs(3);
/// Most minutes. They come from the clocks of other processes, which can be wrong.
const MINUTES_MAX: usize = 32;

/// Adds up the tallies of the workers.
#[derive(Debug, Default)]
pub struct DeliveryMeter {
    /// The tallies of the period, each with the time since which they have counted.
    period: VecDeque<(Timestamp, Vec<WorkerTally>)>,
    measured_at: Option<Timestamp>,
    /// Messages that some workers may not have reported yet, with the time of the first report.
    recent: BTreeMap<(ChannelKey, (UnixTime, Offset)), (Timestamp, Spread)>,
    minutes: BTreeMap<u64, Minute>,
}

/// The largest fan-outs among the messages that were accepted in one minute.
#[derive(Debug)]
struct Minute {
    changed_at: Timestamp,
    /// The first message, and the largest.
    channels: BTreeMap<ChannelKey, [Spread; 2]>,
}

impl DeliveryMeter {
    /// Has to be called once a second, with the tallies since the last call.
    pub fn measure(&mut self, now: Timestamp, tallies: Vec<WorkerTally>) {
        for of_worker in &tallies {
            for (key, tally) in &of_worker.channels {
                let largest = tally
                    .largest
                    .filter(|largest| Some(*largest) != tally.first);
                for spread in tally.first.into_iter().chain(largest) {
                    self.recent
                        .entry((key.clone(), spread.id()))
                        .and_modify(|(_, known)| known.add(&spread))
                        .or_insert((now, spread));
                }
            }
        }
        self.settle(now);
        if let Some(since) = self.measured_at.replace(now) {
            self.period.push_back((since, tallies));
        }
        while (self.period.get(1)).is_some_and(|(since, _)| now.since(*since) >= PERIOD) {
            self.period.pop_front();
        }
    }

    /// The period, and the largest fan-outs.
    pub fn stats(&self) -> DeliveryStats {
        let mut by_channel = BTreeMap::<&ChannelKey, Vec<Spread>>::new();
        for (key, spreads) in self.minutes.values().flat_map(|minute| &minute.channels) {
            by_channel.entry(key).or_default().extend(spreads);
        }
        let mut largest = Vec::from_iter(by_channel);
        largest.sort_by_cached_key(|(_, spreads)| Reverse(spreads.iter().map(Spread::size).max()));
        let largest = largest.into_iter().map(|(key, mut spreads)| {
            spreads.dedup_by_key(|spread| spread.id());
            (key.clone(), spreads)
        });
        let since = self.period.front().map(|(since, _)| *since);
        let length = since.zip(self.measured_at).map(|(from, to)| to.since(from));
        DeliveryStats {
            period_ms: length.unwrap_or_default().as_millis() as u64,
            deliveries: self.tallies().map(|of_worker| of_worker.deliveries).sum(),
            channels: self.heaviest(),
            largest: largest.take(LARGEST_MAX).collect(),
            is_cut: false,
        }
    }

    fn tallies(&self) -> impl Iterator<Item = &WorkerTally> {
        self.period.iter().flat_map(|(_, tallies)| tallies)
    }

    fn heaviest(&self) -> Vec<DeliveredChannel> {
        let mut by_channel = BTreeMap::<_, BTreeMap<u8, Tally>>::new();
        for of_worker in self.tallies() {
            for (key, added) in &of_worker.channels {
                let sum = by_channel.entry(key).or_default().entry(of_worker.worker);
                sum.and_modify(|sum| {
                    sum.deliveries += added.deliveries;
                    sum.joins += added.joins;
                    sum.publications += added.publications;
                    sum.bytes += added.bytes;
                    sum.subscribers = added.subscribers;
                })
                .or_insert(*added);
            }
        }
        let channel = |(key, workers): (&ChannelKey, BTreeMap<u8, Tally>)| {
            let tallies = workers.values();
            // Each worker with subscribers has had the same messages.
            let longest = tallies.clone().max_by_key(|tally| tally.publications)?;
            Some(DeliveredChannel {
                key: key.clone(),
                shard: ShardId(longest.shard),
                deliveries: tallies.clone().map(|tally| tally.deliveries).sum(),
                joins: tallies.clone().map(|tally| tally.joins).sum(),
                publications: longest.publications,
                bytes_mean: longest.bytes.checked_div(longest.publications.into())?,
                subscribers: tallies.map(|tally| tally.subscribers).sum(),
            })
        };
        let mut channels = Vec::from_iter(by_channel.into_iter().filter_map(channel));
        channels.sort_unstable_by(|a, b| (b.deliveries, &a.key).cmp(&(a.deliveries, &b.key)));
        channels.truncate(HEAVIEST_MAX);
        channels
    }

    /// Moves the messages that all workers have reported to their minutes.
    fn settle(&mut self, now: Timestamp) {
        let settled = self
            .recent
            .extract_if(.., |_, (at, _)| now.since(*at) >= SETTLES);
        for ((key, _), (_, spread)) in settled {
            let minute = self.minutes.entry(spread.at.secs() / 60);
            let minute = minute.or_insert_with(|| Minute {
                changed_at: now,
                channels: BTreeMap::new(),
            });
            minute.changed_at = now;
            minute.add(key, spread);
        }
        self.minutes
            .retain(|_, minute| now.since(minute.changed_at) <= KEPT);
        while self.minutes.len() > MINUTES_MAX {
            self.minutes.pop_first();
        }
    }
}

impl Minute {
    fn add(&mut self, key: ChannelKey, spread: Spread) {
        if let Some([first, largest]) = self.channels.get_mut(&key) {
            // A worker has reported late.
            let mut whole = spread;
            if let Some(known) = [*first, *largest]
                .iter()
                .find(|one| one.id() == spread.id())
            {
                whole.add(known);
            }
            if whole.id() <= first.id() {
                *first = whole;
            }
            *largest = std::cmp::max_by_key(*largest, whole, Spread::size);
            return;
        }
        self.channels.insert(key, [spread; 2]);
        if self.channels.len() > LARGEST_MAX {
            let smallest = self
                .channels
                .iter()
                .min_by_key(|(_, [_, largest])| largest.size());
            let smallest = smallest.map(|(key, _)| key.clone());
            self.channels
                .retain(|key, _| Some(key) != smallest.as_ref());
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::world::key;
    use proto::payload::PayloadLimit;

    /// A worker has delivered one message, which was accepted in this second.
    pub(crate) fn post(worker: u8, channel: &str, second: u64, recipients: u32) -> WorkerTally {
        let spread = Some(Spread {
            at: UnixTime(second * 1_000_000),
            offset: Offset(second),
            recipients,
            lasted_us: recipients,
        });
        let tally = Tally {
            shard: 3,
            deliveries: recipients.into(),
            publications: 1,
            bytes: 100,
            subscribers: recipients,
            first: spread,
            largest: spread,
            joins: 0,
        };
        WorkerTally {
            worker,
            deliveries: tally.deliveries,
            channels: vec![(key(channel), tally)],
        }
    }

    /// The stats after this many seconds, each with its tallies.
    pub(crate) fn after(seconds: u64, tallies: impl Fn(u64) -> Vec<WorkerTally>) -> DeliveryStats {
        let mut meter = DeliveryMeter::default();
        for second in 0..=seconds {
            meter.measure(Timestamp(second * 1_000), tallies(second));
        }
        meter.stats()
    }

    fn sizes(stats: &DeliveryStats) -> Vec<(&str, u32)> {
        let largest = stats.largest.iter().map(|(key, spreads)| {
            let recipients = spreads.iter().map(|spread| spread.recipients);
            (key.channel.as_str(), recipients.max().unwrap())
        });
        largest.collect()
    }

    #[test]
    fn a_message_counts_once_however_many_workers_deliver_it() {
        let stats = after(20, |second| {
            vec![post(0, "news", second, 30), post(1, "news", second, 12)]
        });
        let news = &stats.channels[0];
        assert_eq!(
            (news.publications, news.subscribers, news.deliveries),
            (10, 42, 420)
        );
        assert_eq!(sizes(&stats), [("news", 42)]);
    }

    #[test]
    fn the_heaviest_channels_stay_if_the_bus_takes_only_small_messages() {
        let name = |n| format!("{n:0200}");
        let whole = after(20, |second| {
            (1..=20).map(|n| post(0, &name(n), second, n)).collect()
        });
        assert_eq!(whole.clone().fit(PayloadLimit::default()), whole);
        assert!(!whole.may_lack_channels());
        let cut = whole.fit(PayloadLimit::new(16 << 10));
        assert!(cut.may_lack_channels() && cut.may_lack_fanouts());
        assert_eq!((cut.channels[0].subscribers, sizes(&cut)[0].1), (20, 20));
        assert!(serde_json::json!(cut).to_string().len() <= 4 << 10);
    }

    #[test]
    fn a_late_worker_adds_its_recipients() {
        for late in [1, 2, 9] {
            let stats = after(20, |second| match second {
                0 => vec![post(0, "news", 0, 30)],
                _ if second == late => vec![post(1, "news", 0, 12)],
                _ => Vec::new(),
            });
            assert_eq!(sizes(&stats), [("news", 42)], "{late}");
        }
    }

    #[test]
    fn a_single_post_is_listed_for_15_minutes_among_others() {
        let tallies = |second| match second {
            0 => (0..40)
                .map(|n| post(0, &format!("early{n}"), 0, 9_000))
                .collect(),
            600 => vec![post(0, "famous", 600, 4_000)],
            _ => vec![
                post(0, "famous", second, 1),
                post(0, &format!("c{second}"), second, 2),
            ],
        };
        assert_eq!(sizes(&after(890, tallies))[9].1, 9_000);
        assert_eq!(sizes(&after(1_490, tallies))[0], ("famous", 4_000));
        assert_eq!(sizes(&after(1_570, tallies))[0].1, 2);
    }
}
