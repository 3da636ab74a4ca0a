//! The shards of a worker and the memory budget.

use std::sync::Arc;

use proto::id::NodeRef;
use proto::time::Timestamp;

use super::Shards;
use crate::budget::{Eviction, Refusals, Refused, Usage};
use crate::shard::Input;
use crate::shard::effect::Effect;

impl Shards {
    /// By how many bytes the shards have grown since they were measured. After an eviction it is
    /// the highest number, because more may be left to evict.
    pub fn changed_memory(&self) -> usize {
        self.changed_memory
    }

    /// The memory of all shards.
    pub fn measure(&mut self) -> Usage {
        self.changed_memory = 0;
        let mut sum = Usage::default();
        self.served
            .values()
            .for_each(|shard| shard.measure(&mut sum));
        sum.in_format(self.agreed.format)
    }

    /// Evicts history and tombstones.
    pub fn evict(&mut self, now: Timestamp, eviction: &mut Eviction, effects: &mut Vec<Effect>) {
        if eviction.is_done() {
            return;
        }
        self.round
            .run(&mut self.served, eviction, |id, shard, eviction| {
                shard.evict_as_owner(now, eviction);
                shard.gate(now, &self.leases, &mut self.decisions, effects);
                self.unsettled.update(id, shard);
            });
        if eviction.evicted.total() > 0 {
            self.changed_memory = usize::MAX;
        }
    }

    /// Sets the apps for which this node, or else a standby, has no more memory.
    pub(super) fn refuse(
        &mut self,
        now: Timestamp,
        standby: Option<NodeRef>,
        refused: Refused,
        effects: &mut Vec<Effect>,
    ) {
        let mut refusals = Refusals::clone(&self.refusals);
        match standby {
            None => refusals.own = refused,
            Some(node) if refused.is_none() => drop(refusals.by_standby.remove(&node)),
            Some(node) => drop(refusals.by_standby.insert(node, refused)),
        }
        self.set_refusals(now, refusals, effects);
    }

    pub(super) fn set_refusals(
        &mut self,
        now: Timestamp,
        refusals: Refusals,
        effects: &mut Vec<Effect>,
    ) {
        if refusals != *self.refusals {
            let refusals = Arc::new(refusals);
            self.refusals = Arc::clone(&refusals);
            self.all(now, || Input::Refusals(Arc::clone(&refusals)), effects);
        }
    }
}
