//! When a standby becomes the owner: not before every earlier owner has stopped, or has lost its lease.

use std::sync::Arc;

use proto::id::NodeRef;
use proto::quota::Quota;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::{Effect, FORGET, PendingTakeover, Replica, Replicas, Succession};
use crate::cluster::agreed::Agreed;
use crate::cluster::lease::may_serve_from;
use crate::serving::handoff::HANDOFF_TIMEOUT;
use crate::shard::Tenure;

impl Replicas {
    /// The cluster has agreed on other owners or standbys.
    pub fn follow(&mut self, now: Timestamp, agreed: Arc<Agreed>, effects: &mut Vec<Effect>) {
        if agreed.format != self.agreed.format {
            for replica in self.replicas.values_mut() {
                replica.shard.write_in(agreed.format);
            }
        }
        self.agreed = agreed;
        if self.rests {
            return;
        }
        let agreed = Arc::clone(&self.agreed);
        for (number, replicas) in agreed.shards.iter().enumerate() {
            let id = ShardId(number as u16);
            let Some((owner, fence)) = agreed.map.owner(id) else {
                continue;
            };
            if *owner != self.me {
                self.coming.remove(&id);
                // A copy that is recorded as in sync can be promoted at any time, so it must stay.
                let stays = agreed.stands_by(id, &self.me);
                // A copy from this node's own disk has no owner that could dismiss it.
                let is_over = |replica: &Replica| {
                    (replica.fence < fence || replica.owner == self.me) && !stays
                };
                if self
                    .replicas
                    .get(&id)
                    .is_some_and(|replica| is_over(replica))
                {
                    self.drop_replica(id);
                }
            } else if !replicas.promoted {
                self.drop_replica(id);
            } else if self.begun.get(&id).is_none_or(|begun| *begun < fence) {
                self.begun.insert(id, fence);
                let until = |owner: &NodeRef| {
                    let acked = self.owners.get(owner)?.acked?;
                    Some((owner.clone(), may_serve_from(acked)))
                };
                let kept = self.replicas.get(&id);
                let own = kept.and_then(|kept| Some((self.me.clone(), kept.waits_until?)));
                // Not only the last owner can have a lease from this node: after two quick
                // failovers, the one before may not know of either. The ends are fixed now, because
                // the next ack tells each of them that the shard has a later owner.
                let earlier = replicas.earlier.iter().filter_map(until);
                let coming = PendingTakeover {
                    fence,
                    earlier: earlier.chain(own).collect(),
                    in_sync: replicas.row.in_sync.clone(),
                    since: now,
                    silent_since: kept.map_or(now, |kept| self.last_batch(now, &kept.owner)),
                };
                self.coming.insert(id, coming);
            }
        }
        self.begin(now, effects);
    }

    /// When an owner has last sent a batch, at the latest. Unknown for a copy from this node's own disk.
    fn last_batch(&self, now: Timestamp, owner: &NodeRef) -> Timestamp {
        match self.owners.get(owner).and_then(|owner| owner.acked) {
            Some(acked) => acked,
            None if *owner == self.me => now,
            None => Timestamp(now.0.saturating_sub(FORGET.as_millis() as u64)),
        }
    }

    /// Takes over the shards for which no earlier owner can have a lease any more. To be
    /// called often, because leases end without an event.
    pub fn begin(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let coming: Vec<ShardId> = self.coming.keys().copied().collect();
        let mut quota = Quota::default();
        for id in coming {
            let (channels, before) = (
                self.replicas
                    .get(&id)
                    .map_or(0, |replica| replica.shard.channels()),
                effects.len(),
            );
            if !quota.is_spent() {
                self.begin_one(now, id, effects);
            }
            quota.spend(if effects.len() > before { channels } else { 0 });
        }
        self.has_due_takeovers = quota.is_spent();
    }

    /// Whether work is left for [`Self::resume`].
    pub fn has_more(&self) -> bool {
        self.has_due_takeovers || !self.unaged.is_empty()
    }

    /// Does the next slice of the work that is left.
    pub fn resume(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        if self.has_due_takeovers {
            self.begin(now, effects);
        } else {
            self.age(now);
        }
    }

    pub(super) fn begin_one(&mut self, now: Timestamp, id: ShardId, effects: &mut Vec<Effect>) {
        let Some(coming) = self.coming.get(&id) else {
            return;
        };
        let replica = self.replicas.get(&id);
        let released = replica.and_then(|replica| Some((replica, replica.released.as_ref()?)));
        let is_on_disk = replica.is_some_and(|replica| replica.is_on_disk);
        let is_partial = replica.is_none_or(|replica| replica.is_partial);
        let is_released = released.is_some();
        let by = released.map(|(replica, _)| &replica.owner);
        // An owner that has released the shard has stopped, so its lease does not matter. That of
        // any other earlier owner still does.
        let mut others = coming.earlier.iter().filter(|(owner, _)| Some(owner) != by);
        if others.any(|(_, until)| now < *until) || self.awaits_handoff(now, id, coming) {
            return;
        }
        let held = released.into_iter().flat_map(|(_, held)| held);
        // A standby that is not in the new row may have dropped its copy.
        let mut stay = held.filter(|held| coming.in_sync.contains(&held.node));
        let stays = stay.next().cloned();
        let tenure = Tenure {
            shard: id,
            fence: coming.fence,
            owner: self.me.clone(),
            cluster: self.agreed.map.cluster,
        };
        assert_eq!(
            self.begun.get(&id),
            Some(&coming.fence),
            "shard {id} is taken over under a fence that is not its latest"
        );
        let after = now.since(if is_released {
            coming.since
        } else {
            coming.silent_since
        });
        self.coming.remove(&id);
        let shard = self.replicas.remove(&id).map(|replica| {
            let mut shard = replica.shard;
            self.changed_memory = self.changed_memory.saturating_add(shard.memory());
            shard.succeed(tenure.clone(), stays);
            shard
        });
        effects.push(Effect::Begin(Box::new(Succession {
            tenure,
            shard,
            is_released,
            after,
            is_on_disk,
            is_partial,
        })));
    }

    /// Whether the previous owner lives, and has yet to send something without which clients get a gap.
    /// A slow disk or an overload can delay that beyond its lease.
    fn awaits_handoff(&self, now: Timestamp, id: ShardId, coming: &PendingTakeover) -> bool {
        let Some(replica) = self.replicas.get(&id).filter(|it| it.released.is_none()) else {
            return false;
        };
        let is_needed = replica.shard.has_fed_channels()
            || self.namespaces.has_unreplicated() && !replica.has_unreplicated;
        let acked = self.owners.get(&replica.owner).and_then(|it| it.acked);
        is_needed
            && acked.is_some_and(|at| now < may_serve_from(at))
            && now.since(coming.since) < HANDOFF_TIMEOUT
    }
}
