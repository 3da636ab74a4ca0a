//! New leases arrive many times a second, and few shards wait for them. Only those are visited.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::shard::ShardId;
use proto::time::Timestamp;

use super::Shards;
use crate::shard::effect::Effect;
use crate::shard::replication::Leases;
use crate::shard::{Input, Shard};

/// The shards that may wait for a lease or for time to pass.
#[derive(Debug, Default)]
pub(super) struct Unsettled(BTreeSet<ShardId>);

impl Unsettled {
    /// Call this after each change of a shard.
    pub(super) fn update(&mut self, id: ShardId, shard: &Shard) {
        if is_settled(shard) {
            self.0.remove(&id);
        } else {
            self.0.insert(id);
        }
    }
}

fn is_settled(shard: &Shard) -> bool {
    shard.replication().is_settled() && shard.is_presence_settled()
}

impl Shards {
    pub(super) fn set_leases(
        &mut self,
        now: Timestamp,
        leases: Arc<Leases>,
        effects: &mut Vec<Effect>,
    ) {
        debug_assert!(
            self.served
                .iter()
                .all(|(id, it)| is_settled(it) || self.unsettled.0.contains(id))
        );
        let was_unlimited = *std::mem::replace(&mut self.leases, leases) == Leases::unlimited();
        let concerns_all = self.leases.is_any_silent(now)
            || (was_unlimited && *self.leases != Leases::unlimited());
        if concerns_all {
            self.unsettled.0.extend(self.served.keys());
        }
        self.unsettled.0.retain(|id| {
            let Some(shard) = self.served.get_mut(id) else {
                return false;
            };
            if concerns_all || !shard.replication().is_settled() {
                shard.gate(now, &self.leases, &mut self.decisions, effects);
            }
            // Leases come more often than ticks, so members of dead gateways are removed
            // without delay.
            effects.extend(shard.converge(now).map(Effect::Count));
            if shard.has_leaving(now) {
                shard.handle(now, Input::Tick, &mut self.decisions);
                shard.gate(now, &self.leases, &mut self.decisions, effects);
            }
            !is_settled(shard)
        });
    }
}
