//! The memory of a shard: the sum of its channels, its idempotency keys and its revocations.

use std::sync::Arc;

use proto::time::Timestamp;

use super::Shard;
use super::record::Record;
use crate::budget::{Account, Eviction, Kind, Usage};

impl Shard {
    /// The memory of the shard, in bytes.
    pub fn memory(&self) -> usize {
        self.channels.memory() + self.keys.usage().total() + self.revocations.usage().total()
    }

    /// Adds the memory of the shard to a sum.
    pub fn measure(&self, sum: &mut Usage) {
        self.channels.measure(sum);
        sum.merge(self.keys.usage());
        sum.merge(self.revocations.usage());
        self.measure_filling(sum);
    }

    /// What [`Self::measure`] must find, from a visit of everything. For tests.
    pub fn recount_memory(&self, sum: &mut Usage) {
        self.channels.recount(sum);
        self.keys.recount(sum);
        self.revocations.recount(sum);
        self.measure_filling(sum);
    }

    /// What a new standby has not received stays in memory, also if its history has dropped it.
    fn measure_filling(&self, sum: &mut Usage) {
        sum.add(
            None,
            &Account::of(Kind::Repair, self.replication.filling_memory()),
        );
    }

    /// Evicts at a standby, which removes no channel. Returns the record for its log.
    pub(crate) fn evict(&mut self, eviction: &mut Eviction) -> Option<Arc<Record>> {
        self.channels.evict_halves(eviction).take_record()
    }

    /// Evicts at the owner.
    pub(crate) fn evict_as_owner(&mut self, now: Timestamp, eviction: &mut Eviction) {
        self.channels
            .evict_as_owner(now, eviction, &mut self.replication);
    }
}
