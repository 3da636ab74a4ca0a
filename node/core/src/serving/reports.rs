//! Figures that gateways report about the deliveries of a shard's publications. While
//! gateway, shard and fence stay the same, they only rise. The owner adds the difference to
//! the previous report, so lost or repeated reports do no harm.

use std::collections::BTreeMap;

use proto::deliveries::{Audience, DeliveryDetails};
use proto::id::{GatewayId, GatewayRef, Incarnation};
use proto::message::Fanout;
use proto::shard::{Fence, ShardId};

/// The last report of each gateway's present incarnation about each served shard.
#[derive(Debug, Default)]
pub struct Reports(BTreeMap<ShardId, (Fence, BTreeMap<GatewayId, Report>)>);

#[derive(Debug)]
struct Report {
    incarnation: Incarnation,
    fanout: Fanout,
    latency: Latency,
    audience: Option<Audience>,
}

/// Time from accepting publications until their last write.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Latency {
    /// Sum over publications of the workers that had connections for them.
    pub spreads: u64,
    /// The sum of their latencies, in microseconds.
    pub sum_us: u64,
}

impl Report {
    fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            fanout: Fanout::default(),
            latency: Latency::default(),
            audience: None,
        }
    }
}

impl Reports {
    /// Returns what a report adds to the previous one. Its fence must be the present one.
    pub fn take(
        &mut self,
        shard: ShardId,
        fence: Fence,
        from: &GatewayRef,
        fanout: Fanout,
    ) -> Fanout {
        let Some(last) = self.last(shard, fence, from) else {
            return Fanout::default();
        };
        // A report that was overtaken by a later one adds nothing, and does not replace it.
        let added = fanout.since(last.fanout);
        last.fanout = last.fanout.and(added);
        added
    }

    /// Takes the latencies and subscribers of a report. Returns the latency that is new.
    pub fn take_details(&mut self, from: &GatewayRef, details: &DeliveryDetails) -> Latency {
        let Some(last) = self.last(details.shard, details.fence, from) else {
            return Latency::default();
        };
        if details.spreads < last.latency.spreads {
            return Latency::default();
        }
        let latency = Latency {
            spreads: details.spreads,
            sum_us: details.latency_us,
        };
        let before = std::mem::replace(&mut last.latency, latency);
        last.audience = details.audience.or(last.audience);
        Latency {
            spreads: latency.spreads - before.spreads,
            sum_us: latency.sum_us.saturating_sub(before.sum_us),
        }
    }

    /// The number of subscribers of a channel at these gateways. The channel is given by its
    /// fingerprint. `None`: not all of them have reported it.
    pub fn subscribers<'a>(
        &self,
        shard: ShardId,
        channel: u64,
        gateways: impl Iterator<Item = &'a GatewayRef>,
    ) -> Option<u32> {
        let reports = self.0.get(&shard).map(|(_, reports)| reports);
        let counts = gateways.map(|gateway| {
            let audience = reports?.get(&gateway.id)?.audience;
            let audience = audience.filter(|audience| audience.channel == channel);
            Some(audience?.subscribers)
        });
        counts.sum()
    }

    /// The last report of a gateway. `None`: a later incarnation has reported.
    fn last(&mut self, shard: ShardId, fence: Fence, from: &GatewayRef) -> Option<&mut Report> {
        let none = || (fence, BTreeMap::new());
        let (of, known) = self.0.entry(shard).or_insert_with(none);
        if *of != fence {
            // Gateways count the publications of each owner from zero.
            (*of, *known) = (fence, BTreeMap::new());
        }
        let fresh = || Report::new(from.incarnation);
        let last = known.entry(from.id.clone()).or_insert_with(fresh);
        if last.incarnation < from.incarnation {
            *last = fresh();
        }
        (last.incarnation == from.incarnation).then_some(last)
    }

    /// The node no longer serves a shard.
    pub fn drop_shard(&mut self, shard: ShardId) {
        self.0.remove(&shard);
    }

    /// Drops the reports of a gateway that counts as dead.
    pub fn forget(&mut self, gateway: &GatewayRef) {
        for (_, known) in self.0.values_mut() {
            known.retain(|id, last| *id != gateway.id || last.incarnation > gateway.incarnation);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateway(incarnation: u64) -> GatewayRef {
        GatewayRef {
            id: "g".parse().unwrap(),
            incarnation: Incarnation(incarnation),
        }
    }

    fn fanout(deliveries: u64) -> Fanout {
        Fanout {
            deliveries,
            ..Fanout::default()
        }
    }

    #[test]
    fn each_delivery_is_counted_once_whatever_reports_are_lost_or_repeated() {
        let mut reports = Reports::default();
        let mut counted = 0;
        for reported in [3, 3, 10, 7, 12] {
            let added = reports.take(ShardId(1), Fence(1), &gateway(1), fanout(reported));
            counted += added.deliveries;
        }
        assert_eq!(counted, 12);
    }

    #[test]
    fn a_restarted_gateway_counts_from_the_beginning() {
        let mut reports = Reports::default();
        let mut take = |incarnation, deliveries| {
            let from = gateway(incarnation);
            reports
                .take(ShardId(1), Fence(1), &from, fanout(deliveries))
                .deliveries
        };
        assert_eq!(take(1, 5), 5);
        assert_eq!(take(2, 4), 4);
        assert_eq!(take(1, 9), 0, "an earlier incarnation");
        reports.forget(&gateway(1));
        assert_eq!(reports.0[&ShardId(1)].1.len(), 1);
        reports.forget(&gateway(2));
        assert_eq!(reports.0[&ShardId(1)].1.len(), 0);
    }

    #[test]
    fn a_shard_that_comes_back_is_counted_from_the_beginning() {
        let mut reports = Reports::default();
        reports.take(ShardId(1), Fence(1), &gateway(1), fanout(5));
        reports.drop_shard(ShardId(1));
        let added = reports.take(ShardId(1), Fence(1), &gateway(1), fanout(2));
        assert_eq!(added, fanout(2));
        // The node has got the shard back before it noticed the loss.
        let added = reports.take(ShardId(1), Fence(2), &gateway(1), fanout(1));
        assert_eq!(added, fanout(1));
    }

    #[test]
    fn latencies_are_added_and_subscribers_are_the_last_known() {
        let mut reports = Reports::default();
        let mut take = |spreads, latency_us, subscribers: Option<u32>| {
            let details = DeliveryDetails {
                shard: ShardId(1),
                fence: Fence(1),
                spreads,
                latency_us,
                audience: subscribers.map(|subscribers| Audience {
                    channel: 9,
                    subscribers,
                }),
            };
            let Latency { spreads, sum_us } = reports.take_details(&gateway(1), &details);
            (spreads, sum_us)
        };
        assert_eq!(take(2, 300, Some(4)), (2, 300));
        assert_eq!(take(3, 350, None), (1, 50));
        assert_eq!(take(2, 300, Some(7)), (0, 0), "a late report");
        let subscribers = |channel, gateways: &[GatewayRef]| {
            reports.subscribers(ShardId(1), channel, gateways.iter())
        };
        assert_eq!(subscribers(9, &[gateway(1)]), Some(4));
        assert_eq!(subscribers(8, &[gateway(1)]), None);
        assert_eq!(subscribers(8, &[]), Some(0));
        let mut other = gateway(1);
        other.id = "h".parse().unwrap();
        assert_eq!(subscribers(9, &[gateway(1), other]), None);
    }
}
