//! The form of [`GatewayDeliveries`] in format 1, which has only [`GatewayCounts`].
//!
//! The details of a shard follow its counts in the same list, as the counts of a shard whose
//! number is above all others.

use crate::deliveries::{Audience, DeliveryDetails, GatewayDeliveries};
use crate::message::{Fanout, GatewayCounts, ShardCounts};
use crate::shard::ShardId;

/// Added to the number of the shard. No cluster has so many shards.
const ABOVE: u16 = 0x8000;

impl From<&GatewayDeliveries> for GatewayCounts {
    fn from(report: &GatewayDeliveries) -> Self {
        let mut details = report.details.iter().copied().map(ShardCounts::from);
        let pairs = report
            .counts
            .iter()
            .map(|counts| [Some(*counts), details.next()]);
        Self {
            from: report.from.clone(),
            cluster: report.cluster,
            counts: pairs.flatten().flatten().collect(),
        }
    }
}

impl From<GatewayCounts> for GatewayDeliveries {
    fn from(mut report: GatewayCounts) -> Self {
        let details = report
            .counts
            .iter()
            .filter_map(DeliveryDetails::from_counts)
            .collect();
        report.counts.retain(|counts| counts.shard.0 < ABOVE);
        Self {
            from: report.from,
            cluster: report.cluster,
            counts: report.counts,
            details,
        }
    }
}

impl DeliveryDetails {
    /// Reads the details from an element of the list. `None`: the element contains counts.
    fn from_counts(counts: &ShardCounts) -> Option<Self> {
        let shard = ShardId(counts.shard.0.checked_sub(ABOVE)?);
        let Fanout {
            deliveries: channel,
            spreads,
            share_ppm: subscribers,
            busy_us: latency_us,
        } = counts.fanout;
        let subscribers = u32::try_from(subscribers).ok().filter(|count| *count > 0);
        Some(Self {
            shard,
            fence: counts.fence,
            spreads,
            latency_us,
            audience: subscribers.map(|subscribers| Audience {
                channel,
                subscribers,
            }),
        })
    }
}

impl From<DeliveryDetails> for ShardCounts {
    fn from(details: DeliveryDetails) -> Self {
        let audience = details.audience;
        Self {
            shard: ShardId(details.shard.0 | ABOVE),
            fence: details.fence,
            fanout: Fanout {
                deliveries: audience.map_or(0, |audience| audience.channel),
                spreads: details.spreads,
                share_ppm: audience.map_or(0, |audience| audience.subscribers.into()),
                busy_us: details.latency_us,
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::Fence;

    #[test]
    fn details_are_counts_of_a_shard_that_does_not_exist() {
        let mut details = DeliveryDetails {
            shard: ShardId(1_023),
            fence: Fence(7),
            spreads: 3,
            latency_us: 4_000,
            audience: Some(Audience {
                channel: u64::MAX,
                subscribers: 12,
            }),
        };
        for audience in [details.audience, None] {
            details.audience = audience;
            let counts = ShardCounts::from(details);
            assert_eq!(counts.shard, ShardId(33_791));
            assert_eq!(DeliveryDetails::from_counts(&counts), Some(details));
        }
        let counts = ShardCounts {
            shard: ShardId(1_023),
            fence: Fence(7),
            fanout: Fanout::default(),
        };
        assert_eq!(DeliveryDetails::from_counts(&counts), None);
    }
}
