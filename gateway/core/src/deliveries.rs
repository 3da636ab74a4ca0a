//! The deliveries in one shard: how workers report them to the edge, and what the edge
//! passes on to the owner.

use proto::channel::ChannelKey;
use proto::deliveries::Audience;
use proto::message::Fanout;

use crate::workers::{WorkerId, Workers};

/// Deliveries of one worker since its last report.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Deliveries {
    /// The counts for the owner.
    pub fanout: Fanout,
    /// Sum over [`Fanout::spreads`] of the microseconds from accepting a publication until
    /// its last write.
    pub latency_us: u64,
    /// The channel with most of the deliveries.
    pub main: Option<BusiestChannel>,
}

/// The channel with most of a worker's deliveries in a shard. It is certain only if the
/// channel has more deliveries than all others together.
#[derive(Debug, Clone, PartialEq)]
pub struct BusiestChannel {
    /// The channel.
    pub channel: ChannelKey,
    /// Its subscribers at this worker.
    pub subscribers: u32,
    /// Its deliveries, less those of other channels.
    pub lead: u64,
}

impl Deliveries {
    /// Adds later deliveries.
    pub fn add(&mut self, added: Self) {
        self.fanout = self.fanout.and(added.fanout);
        self.latency_us = self.latency_us.saturating_add(added.latency_us);
        let Some(next) = added.main else {
            return;
        };
        match &mut self.main {
            Some(main) if main.channel == next.channel => {
                main.subscribers = next.subscribers;
                main.lead += next.lead;
            }
            Some(main) if main.lead >= next.lead => main.lead -= next.lead,
            main => {
                let lead = next.lead - main.as_ref().map_or(0, |main| main.lead);
                *main = Some(BusiestChannel { lead, ..next });
            }
        }
    }
}

/// Deliveries of all workers under one fence.
#[derive(Debug, Default)]
pub struct Totals {
    /// The counts for the owner.
    pub fanout: Fanout,
    /// As in [`Deliveries`].
    pub latency_us: u64,
    /// The last report of each worker.
    main: Vec<(WorkerId, ChannelKey, u32)>,
}

impl Totals {
    /// Adds the report of a worker.
    pub fn add(&mut self, worker: WorkerId, deliveries: Deliveries) {
        self.fanout = self.fanout.and(deliveries.fanout);
        self.latency_us = self.latency_us.saturating_add(deliveries.latency_us);
        if let Some(main) = deliveries.main {
            self.main.retain(|(known, ..)| *known != worker);
            self.main.push((worker, main.channel, main.subscribers));
        }
    }

    /// The subscribers of the channel with most of the deliveries, if all workers that
    /// follow the channel have reported them. Takes a function that returns these workers.
    pub fn audience(&self, following: impl Fn(&ChannelKey) -> Workers) -> Option<Audience> {
        let complete = self.main.iter().filter_map(|(_, channel, _)| {
            let workers = following(channel);
            let of_channel = |(worker, known, _): &&(WorkerId, ChannelKey, u32)| {
                known == channel && workers.contains(*worker)
            };
            let reports = self.main.iter().filter(of_channel);
            let is_complete = reports.clone().count() == workers.len() as usize;
            let subscribers: u32 = reports.map(|(.., subscribers)| subscribers).sum();
            (is_complete && subscribers > 0).then_some((channel, subscribers))
        });
        let (channel, subscribers) = complete.max_by_key(|(_, subscribers)| *subscribers)?;
        Some(Audience {
            channel: channel.fingerprint(),
            subscribers,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(channel: &str) -> ChannelKey {
        ChannelKey {
            app: "app".parse().unwrap(),
            channel: channel.parse().unwrap(),
        }
    }

    fn to(channel: &str, subscribers: u32) -> Deliveries {
        Deliveries {
            latency_us: 10,
            main: Some(BusiestChannel {
                channel: key(channel),
                subscribers,
                lead: subscribers.into(),
            }),
            ..Deliveries::default()
        }
    }

    #[test]
    fn the_channel_with_most_deliveries_is_found_in_any_order() {
        for order in ["aabab", "baaba", "bbaaa"] {
            let mut all = Deliveries::default();
            for channel in order.chars() {
                all.add(to(&channel.to_string(), 5));
            }
            assert_eq!(all.main.unwrap().channel, key("a"), "{order}");
            assert_eq!(all.latency_us, 50);
        }
    }

    #[test]
    fn subscribers_are_known_when_all_following_workers_have_reported() {
        let mut both = Workers::only(WorkerId(0));
        both.insert(WorkerId(1));
        let audience = |channel: &str, subscribers| {
            let channel = key(channel).fingerprint();
            Some(Audience {
                channel,
                subscribers,
            })
        };
        let mut totals = Totals::default();
        totals.add(WorkerId(0), to("a", 5));
        assert_eq!(totals.audience(|_| both), None);
        totals.add(WorkerId(1), to("a", 6));
        assert_eq!(totals.audience(|_| both), audience("a", 11));
        // The subscribers of one worker have left, which it does not report.
        let one = |_: &ChannelKey| Workers::only(WorkerId(1));
        assert_eq!(totals.audience(one), audience("a", 6));
        totals.add(WorkerId(1), to("b", 1));
        assert_eq!(totals.audience(one), audience("b", 1));
        assert_eq!(totals.audience(|_| Workers::default()), None);
    }
}
