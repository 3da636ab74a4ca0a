//! Beats of this gateway, with a digest of the followed channels per shard. Each beat
//! covers an eighth of all shards. An owner with a different digest asks for a restatement.
//! The deliveries in the same shards are sent along, for the owners to count.

use std::time::Duration;

use proto::channel::ChannelKey;
use proto::deliveries::{DeliveryDetails, GatewayDeliveries};
use proto::message::{Fanout, GatewayBeat, ShardCounts, ShardInterest, Subscribers};
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::{Edge, Effect, Shard};
use crate::attachment::Ask;
use crate::deliveries::{Deliveries, Totals};
use crate::workers::{WorkerId, Workers};

/// How often the gateway sends a beat.
const BEAT: Duration = Duration::from_millis(500);
/// Beats until every shard was included.
const ROTATION: u16 = 8;

impl Edge {
    pub(super) fn tick_beat(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        if now < self.beat_at {
            return;
        }
        self.beat_at = now + BEAT;
        self.state_counts();
        let count = self.shards.len();
        let share = self.sharding.count.div_ceil(ROTATION);
        let first = usize::from(self.beat_from);
        let in_turn = (0..usize::from(share)).map(|step| &self.shards[(first + step) % count]);
        // Shards without channels are included, because an owner may still have interest of
        // this gateway.
        let interest = in_turn.clone().map(|shard| ShardInterest {
            shard: shard.id,
            digest: shard.digest,
        });
        effects.push(Effect::Beat(GatewayBeat {
            from: self.me.clone(),
            cluster: self.cluster,
            map_version: self.map_version,
            namespaces: self.namespaces_digest,
            connections: 0,
            interest: interest.collect(),
        }));
        let counted = in_turn.filter(|shard| shard.spread.1.fanout != Fanout::default());
        let (counts, details): (Vec<_>, Vec<_>) = counted.map(Shard::deliveries).unzip();
        if !counts.is_empty() {
            effects.push(Effect::Counts(GatewayDeliveries {
                from: self.me.clone(),
                cluster: self.cluster,
                counts,
                details,
            }));
        }
        self.beat_from = ((first + usize::from(share)) % count) as u16;
    }

    /// Sets the number of subscribers of a worker. The owner receives it with the next
    /// beat.
    pub(super) fn count(&mut self, worker: WorkerId, key: ChannelKey, count: u32) {
        let shard = self.shard_of(&key);
        let id = shard.id;
        let attachment = shard.channels.get_mut(&key);
        if attachment.is_some_and(|attachment| attachment.set_count(worker, count)) {
            self.recount.insert((id, key));
        }
    }

    /// Owners receive the numbers with joins, which are repeated until they are answered.
    fn state_counts(&mut self) {
        for (id, key) in std::mem::take(&mut self.recount) {
            let attachment = self.shard(id).channels.get(&key);
            if attachment.is_some_and(|it| it.owes_count()) {
                self.refresh_later(id, key);
            }
        }
    }

    /// An owner has sent the number of subscribers of a channel.
    pub(super) fn counted(
        &mut self,
        now: Timestamp,
        subscribers: Subscribers,
        effects: &mut Vec<Effect>,
    ) {
        let Subscribers {
            fence, key, count, ..
        } = subscribers;
        let shard = self.shard_of(&key);
        if fence < shard.floor {
            return;
        }
        let id = shard.id;
        self.change(now, id, &key, effects, |attachment, steps| {
            attachment.count(count, steps);
            Ask::No
        });
    }

    /// A new fence starts from zero: each owner counts only what it has sent.
    pub(super) fn spread(
        &mut self,
        worker: WorkerId,
        shard: ShardId,
        fence: Fence,
        deliveries: Deliveries,
    ) {
        let Some(shard) = self.shards.get_mut(usize::from(shard.0)) else {
            return;
        };
        let (of, totals) = &mut shard.spread;
        if fence > *of {
            (*of, *totals) = (fence, Totals::default());
        }
        if fence == *of {
            totals.add(worker, deliveries);
        }
    }
}

impl Shard {
    /// The deliveries for the owner.
    fn deliveries(&self) -> (ShardCounts, DeliveryDetails) {
        let (fence, totals) = &self.spread;
        let following = |channel: &ChannelKey| {
            let attachment = self.channels.get(channel);
            attachment.map_or_else(Workers::default, |it| it.workers())
        };
        let counts = ShardCounts {
            shard: self.id,
            fence: *fence,
            fanout: totals.fanout,
        };
        let details = DeliveryDetails {
            shard: self.id,
            fence: *fence,
            spreads: totals.fanout.spreads,
            latency_us: totals.latency_us,
            audience: totals.audience(following),
        };
        (counts, details)
    }
}
