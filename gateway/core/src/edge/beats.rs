//! Beats of this gateway, and its reports to the owners of shards.
//!
//! Each beat goes to all nodes, and is small. At every eighth, an owner also receives a digest of
//! the followed channels for each of its shards. An owner with a different digest asks for a
//! restatement. The counts of deliveries go with the digests, if they have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::deliveries::{DeliveryDetails, GatewayDeliveries};
use proto::id::{GatewayRef, NodeId};
use proto::message::{Fanout, GatewayBeat, ShardCounts, ShardInterest};
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::channels::Channels;
use super::cluster::Cluster;
use super::effect::Effect;
use super::owners::Owners;
use super::passes::{Kind, Passes};
use crate::attachment::Attachment;
use crate::deliveries::{Deliveries, Totals};
use crate::workers::{WorkerId, Workers};

/// How often the gateway sends a beat.
pub const BEAT: Duration = Duration::from_millis(500);
/// Beats until every owner has had its turn.
const ROTATION: u64 = 8;

/// Rotations after which unchanged counts are sent again, because the last ones may be lost.
const REPEAT_AFTER: u64 = 16;

/// Most shards in one message, which then fits the smallest limit of the bus.
const SHARDS_MAX: usize = 128;

#[derive(Debug)]
pub(super) struct Beats {
    due: Timestamp,
    /// The number of beats so far.
    sent: u64,
    /// By shard.
    deliveries: Vec<ShardDeliveries>,
}

/// The deliveries in a shard under the highest fence so far.
#[derive(Debug)]
struct ShardDeliveries {
    shard: ShardId,
    fence: Fence,
    totals: Totals,
    /// Whether they have changed since the last report.
    is_changed: bool,
}

/// What a gateway says about itself in its beats.
pub(super) struct Sender<'a> {
    pub(super) me: &'a GatewayRef,
    pub(super) cluster: &'a Cluster,
    pub(super) owners: &'a Owners,
    pub(super) channels: &'a Channels,
}

impl Beats {
    pub(super) fn new(shards: u16) -> Self {
        let deliveries = (0..shards).map(|shard| ShardDeliveries {
            shard: ShardId(shard),
            fence: Fence(0),
            totals: Totals::default(),
            is_changed: false,
        });
        Self {
            due: Timestamp(0),
            sent: 0,
            deliveries: deliveries.collect(),
        }
    }

    pub(super) fn is_due(&self, now: Timestamp) -> bool {
        now >= self.due
    }

    pub(super) fn send(
        &mut self,
        now: Timestamp,
        sender: Sender<'_>,
        passes: &mut Passes,
        effects: &mut Vec<Effect>,
    ) {
        let Sender {
            me,
            cluster,
            owners,
            channels,
        } = sender;
        let beat = |interest| GatewayBeat {
            from: me.clone(),
            cluster: cluster.uuid,
            map_version: cluster.map_version(),
            namespaces: cluster.tables.digest(),
            connections: 0,
            interest,
        };
        effects.push(Effect::Beat(beat(Vec::new())));
        for (owner, shards) in self.shards_in_turn(now, owners, passes) {
            for shards in shards.chunks(SHARDS_MAX) {
                // Shards without channels are included, because an owner may still have interest of
                // this gateway.
                let settled = shards
                    .iter()
                    .filter(|shard| passes.kind(**shard) != Some(Kind::Rejoin));
                let digest = |&shard| ShardInterest {
                    shard,
                    digest: channels.digest(shard),
                };
                let interest = Vec::from_iter(settled.map(digest));
                if !interest.is_empty() {
                    effects.push(Effect::Digests(owner.clone(), beat(interest)));
                }
                let reports = shards
                    .iter()
                    .filter_map(|shard| self.report(*shard, channels));
                let (counts, details): (Vec<_>, Vec<_>) = reports.unzip();
                if !counts.is_empty() {
                    let report = GatewayDeliveries {
                        from: me.clone(),
                        cluster: cluster.uuid,
                        counts,
                        details,
                    };
                    effects.push(Effect::Counts(owner.clone(), report));
                }
            }
        }
        (self.due, self.sent) = (now + BEAT, self.sent + 1);
    }

    /// The shards that this beat reports, by owner. The first beat has all, and each beat has those
    /// whose new owners wait for a digest.
    fn shards_in_turn<'a>(
        &self,
        now: Timestamp,
        owners: &'a Owners,
        passes: &mut Passes,
    ) -> BTreeMap<&'a NodeId, Vec<ShardId>> {
        // By its name, so that the turn of an owner stays when others come and go.
        let turn_of =
            |owner: &NodeId| owner.as_str().bytes().map(u64::from).sum::<u64>() % ROTATION;
        let rejoined = BTreeSet::from_iter(passes.rejoined(now));
        let mut shards: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for route in owners.iter() {
            let owner = &route.owner.id;
            if self.sent == 0
                || turn_of(owner) == self.sent % ROTATION
                || rejoined.contains(&route.shard)
            {
                shards.entry(owner).or_default().push(route.shard);
            }
        }
        shards
    }

    /// The deliveries in a shard, if its owner should receive them now.
    fn report(
        &mut self,
        shard: ShardId,
        channels: &Channels,
    ) -> Option<(ShardCounts, DeliveryDetails)> {
        let known = &mut self.deliveries[usize::from(shard.0)];
        let is_repeated = (self.sent / ROTATION + u64::from(shard.0)).is_multiple_of(REPEAT_AFTER);
        let is_due = std::mem::take(&mut known.is_changed) || is_repeated;
        (is_due && known.totals.fanout != Fanout::default()).then(|| known.report(channels))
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
            known.is_changed = true;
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
            ..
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
