//! The replicas and the memory budget.

use proto::time::Timestamp;

use super::Replicator;

impl Replicator {
    /// Reports the memory of the replicas if that is due, and evicts as the budget decides.
    pub(super) fn balance_memory(&mut self, is_urgent: bool) {
        let now = Timestamp::now();
        if self.memory.is_due(now, self.replicas.changed_memory()) || is_urgent {
            let mut pressure = self.memory.report(now, self.replicas.measure());
            self.replicas.refuse(pressure.refused);
            self.replicas.evict(&mut pressure.eviction);
            self.memory.count_evicted(&pressure.eviction.evicted);
        }
    }
}
