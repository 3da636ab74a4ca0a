//! New leases arrive many times a second, and few shards wait for them. Only those are visited.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::Shards;
use crate::shard::effect::Effect;
use crate::shard::replication::Leases;
use crate::shard::{Input, Shard};

/// A lease that an owner lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lease {
    /// The lease of the cluster's leader.
    Node,
    /// The lease of a standby.
    Pair,
}

/// The shards that may wait for a lease or for time to pass.
#[derive(Debug, Default)]
pub(super) struct UnsettledShards(BTreeSet<ShardId>);

impl UnsettledShards {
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
    /// The shards for which this node may act as the owner now, with their fences.
    pub fn acting(&self, now: Timestamp) -> impl Iterator<Item = (ShardId, Fence)> {
        let acts = move |shard: &Shard| shard.replication().acts(now, &self.leases);
        let served = self.served();
        let acting = served.filter(move |(_, shard)| acts(shard));
        acting.map(|(id, shard)| (id, shard.fence()))
    }

    /// The lease without which this node may not act as the owner of a shard that it
    /// serves. `None`: it has all leases.
    pub fn missing_lease(&self, now: Timestamp) -> Option<Lease> {
        if self.served.is_empty() {
            return None;
        }
        if now >= self.leases.node {
            return Some(Lease::Node);
        }
        // Usually all leases hold, and the shards need not be checked.
        let mut pairs = self.leases.pairs.values();
        let are_all_held = pairs.all(|pair| pair.holds(now));
        let mut served = self.served().map(|(_, shard)| shard);
        let waits = |shard: &Shard| !shard.replication().acts(now, &self.leases);
        (!are_all_held && served.any(waits)).then_some(Lease::Pair)
    }

    pub(super) fn set_leases(
        &mut self,
        now: Timestamp,
        leases: Arc<Leases>,
        effects: &mut Vec<Effect>,
    ) {
        debug_assert!(
            self.served
                .iter()
                .all(|(id, shard)| is_settled(shard) || self.unsettled.0.contains(id))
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
                shard.handle_within(now, Input::Tick, &mut self.quota, &mut self.decisions);
                self.unfinished.extend(shard.has_more().then_some(*id));
                shard.gate(now, &self.leases, &mut self.decisions, effects);
            }
            !is_settled(shard)
        });
    }
}
