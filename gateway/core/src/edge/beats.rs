//! Beats of this gateway, with a digest of the followed channels per shard. Each beat
//! covers an eighth of all shards, and those whose owners still lack a digest. An owner with a different digest asks for a restatement.
//! The deliveries in the same shards are sent along, for the owners to count.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::deliveries::{DeliveryDetails, GatewayDeliveries};
use proto::id::GatewayRef;
use proto::message::{Fanout, GatewayBeat, ShardCounts, ShardInterest};
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::channels::Channels;
use super::cluster::Cluster;
use super::effect::Effect;
use super::passes::{Kind, Passes};
use crate::attachment::Attachment;
use crate::deliveries::{Deliveries, Totals};
use crate::workers::{WorkerId, Workers};

/// How often the gateway sends a beat.
pub const BEAT: Duration = Duration::from_millis(500);
/// Beats until every shard was included.
const ROTATION: usize = 8;
/// Most shards that a beat has out of their turn.
const ADDED_MAX: usize = 1_024;

#[derive(Debug)]
pub(super) struct Beats {
    due: Timestamp,
    /// The shard with which the next beat begins.
    next_shard: usize,
    is_first: bool,
    /// By shard.
    deliveries: Vec<ShardDeliveries>,
}

/// The deliveries in a shard under the highest fence so far.
#[derive(Debug)]
struct ShardDeliveries {
    shard: ShardId,
    fence: Fence,
    totals: Totals,
}

impl Beats {
    pub(super) fn new(shards: u16) -> Self {
        let deliveries = (0..shards).map(|shard| ShardDeliveries {
            shard: ShardId(shard),
            fence: Fence(0),
            totals: Totals::default(),
        });
        Self {
            due: Timestamp(0),
            next_shard: 0,
            is_first: true,
            deliveries: deliveries.collect(),
        }
    }

    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        now >= self.due
    }

    pub(super) fn send(
        &mut self,
        now: Timestamp,
        me: &GatewayRef,
        cluster: &Cluster,
        (channels, passes): (&Channels, &mut Passes),
        effects: &mut Vec<Effect>,
    ) {
        let (first, count) = (self.next_shard, self.deliveries.len());
        let end = first + count.div_ceil(ROTATION);
        let added: Vec<_> = match self.is_first {
            true => self
                .deliveries
                .iter()
                .map(|known| known.shard)
                .take(ADDED_MAX)
                .collect(),
            false => passes.rejoined(now).take(ADDED_MAX).collect(),
        };
        (self.due, self.next_shard, self.is_first) = (now + BEAT, end % count, false);
        let in_turn = (first..end).map(|at| &self.deliveries[at % count]);
        // Shards without channels are included, because an owner may still have interest of
        // this gateway.
        let shards = BTreeSet::from_iter(in_turn.clone().map(|known| known.shard).chain(added));
        let interest = shards
            .into_iter()
            .filter(|shard| passes.kind(*shard) != Some(Kind::Rejoin))
            .map(|shard| ShardInterest {
                shard,
                digest: channels.digest(shard),
            });
        effects.push(Effect::Beat(GatewayBeat {
            from: me.clone(),
            cluster: cluster.uuid,
            map_version: cluster.map_version(),
            namespaces: cluster.namespaces_digest(),
            connections: 0,
            interest: interest.collect(),
        }));
        let counted = in_turn.filter(|shard| shard.totals.fanout != Fanout::default());
        let (counts, details): (Vec<_>, Vec<_>) =
            counted.map(|shard| shard.report(channels)).unzip();
        if !counts.is_empty() {
            effects.push(Effect::Counts(GatewayDeliveries {
                from: me.clone(),
                cluster: cluster.uuid,
                counts,
                details,
            }));
        }
    }

    /// Adds deliveries of a worker. A new fence starts from zero: each owner counts only what it
    /// has sent.
    pub(super) fn count(
        &mut self,
        worker: WorkerId,
        shard: ShardId,
        fence: Fence,
        deliveries: Deliveries,
    ) {
        let Some(known) = self.deliveries.get_mut(usize::from(shard.0)) else {
            return;
        };
        if fence > known.fence {
            (known.fence, known.totals) = (fence, Totals::default());
        }
        if fence == known.fence {
            known.totals.add(worker, deliveries);
        }
    }

    /// Announces a new incarnation of this gateway at once. It counts from zero, because owners
    /// add the numbers of all incarnations.
    pub(super) fn begin_life(&mut self, now: Timestamp) {
        self.due = now;
        for shard in &mut self.deliveries {
            shard.totals = Totals::default();
        }
    }
}

impl ShardDeliveries {
    fn report(&self, channels: &Channels) -> (ShardCounts, DeliveryDetails) {
        let Self {
            shard,
            fence,
            ref totals,
        } = *self;
        let following = |key: &ChannelKey| {
            channels
                .get(shard, key)
                .map_or_else(Workers::default, Attachment::workers)
        };
        let counts = ShardCounts {
            shard,
            fence,
            fanout: totals.fanout,
        };
        let details = DeliveryDetails {
            shard,
            fence,
            spreads: totals.fanout.spreads,
            latency_us: totals.latency_us,
            audience: totals.audience(following),
        };
        (counts, details)
    }
}
