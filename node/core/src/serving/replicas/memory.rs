//! The replicas of a node and the memory budget. A standby never refuses a record; it asks its
//! owners to refuse requests.

use std::time::Duration;

use proto::id::NodeRef;
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::Replicas;
use crate::budget::{Account, Eviction, Kind, Refused, Usage};
use crate::disk::Entry;
use crate::serving::pairs::Confirmation;
use crate::shard::Shard;

/// How often an owner is asked about replicas that are not recorded as in sync.
const ASK_EVERY: Duration = Duration::from_secs(2);

impl Replicas {
    /// Drops the publish tables of dead gateways. A promotion does that too, but may never come.
    pub fn drop_tables(&mut self) {
        for replica in self.replicas.values_mut() {
            replica.shard.drop_tables(&self.agreed.gone);
        }
    }

    /// By how many bytes the replicas have changed since they were measured. After an eviction it
    /// is the highest number, because more may be left to evict.
    pub fn changed_memory(&self) -> usize {
        self.changed_memory
    }

    /// The memory of all replicas.
    pub fn measure(&mut self) -> Usage {
        self.changed_memory = 0;
        let mut sum = Usage::default();
        for replica in self.replicas.values() {
            replica.shard.measure(&mut sum);
            // They cannot be evicted before their channel is complete.
            sum.add(
                None,
                &Account::of(Kind::Channels, replica.fragments.memory()),
            );
        }
        sum.in_format(self.agreed.format)
    }

    /// The state of all replicas.
    pub fn shards(&self) -> impl Iterator<Item = (ShardId, &Shard)> {
        self.replicas
            .iter()
            .map(|(id, replica)| (*id, &replica.shard))
    }

    /// Evicts history and tombstones. Channels stay until the owner removes them.
    pub fn evict(&mut self, eviction: &mut Eviction) {
        if eviction.is_done() {
            return;
        }
        self.round
            .run(&mut self.replicas, eviction, |shard, replica, eviction| {
                if let Some(record) = replica.shard.evict(eviction)
                    && let Some(unwritten) = &mut self.unwritten
                {
                    let (fence, records) = (replica.fence, vec![record]);
                    unwritten.push(Entry {
                        shard,
                        fence,
                        records,
                    });
                }
            });
        if eviction.evicted.total() > 0 {
            self.changed_memory = usize::MAX;
        }
    }

    /// Sets the apps for which this node has no more memory. Format 1 cannot tell the owners.
    pub fn refuse(&mut self, refused: Refused) {
        if !self.agreed.format.is_one() {
            self.refused_apps = refused;
        }
    }

    /// Confirms again, now and then, the replicas of an owner that are not recorded as in sync. The
    /// owner dismisses those that it no longer fills.
    pub(super) fn unrecorded_confirmations(
        &mut self,
        now: Timestamp,
        from: &NodeRef,
    ) -> Vec<Confirmation> {
        let owner = self.owners.entry(from.clone()).or_default();
        let asked_at = *owner.asked_at.get_or_insert(now);
        if self.agreed.format.is_one() || now.since(asked_at) < ASK_EVERY {
            return Vec::new();
        }
        owner.asked_at = Some(now);
        let replicas = self.replicas.iter();
        replicas
            .filter(|(id, replica)| {
                replica.owner == *from && !self.agreed.stands_by(**id, &self.me)
            })
            .map(|(id, replica)| Confirmation {
                shard: *id,
                fence: replica.fence,
                fill: replica.fill,
                number: replica.received,
            })
            .collect()
    }
}
