//! A worker and the memory budget.

use proto::time::Timestamp;

use super::Worker;
use crate::core::serving::shards::Input;
use crate::core::shard::effect::Effect;

impl Worker {
    /// Reports the memory of the shards, and evicts and refuses as the budget decides.
    pub(super) fn balance_memory(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let mut pressure = self.memory.report(now, self.shards.measure());
        self.shards
            .handle(now, Input::Refuse(pressure.refused), effects);
        self.shards
            .handle(now, Input::RefusePartly(pressure.partly), effects);
        self.shards.evict(now, &mut pressure.eviction, effects);
        self.memory.count_evicted(&pressure.eviction.evicted);
    }
}
