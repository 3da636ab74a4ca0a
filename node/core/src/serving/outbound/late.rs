//! Effects that reached the egress after their lease had expired. They wait, in order,
//! until the leases hold again. They are dropped when the node no longer serves the
//! shard, or when the map has a higher fence: later leases do not cover them.
//!
//! A shard releases nothing while its leases do not hold. So all waiting effects were
//! released under one lease, and no further ones arrive until there is a new one.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::id::NodeRef;
use proto::shard::{Fence, ShardId, ShardMap};
use proto::time::Timestamp;

use crate::shard::effect::{Leased, ToEgress};
use crate::shard::replication::Leases;

/// The effects that wait for a lease, by shard and fence.
#[derive(Debug, Default)]
pub(super) struct LateEffects(BTreeMap<(ShardId, Fence), WaitingEffects>);

#[derive(Debug)]
struct WaitingEffects {
    standbys: Arc<[NodeRef]>,
    effects: Vec<ToEgress>,
}

fn is_over(map: &ShardMap, shard: ShardId, fence: Fence) -> bool {
    map.owner(shard).is_some_and(|(_, known)| known > fence)
}

impl LateEffects {
    /// Takes effects of an owner. Returns those that may be performed now.
    pub(super) fn admit(
        &mut self,
        now: Timestamp,
        leased: Leased,
        leases: &Leases,
        map: &ShardMap,
    ) -> Vec<ToEgress> {
        let Leased {
            shard,
            fence,
            standbys,
            effects,
        } = leased;
        if is_over(map, shard, fence) {
            self.0.remove(&(shard, fence));
            return Vec::new();
        }
        let holds = leases.hold(now, &*standbys);
        let waiting = self.0.remove(&(shard, fence));
        if holds && waiting.is_none() {
            return effects;
        }
        let mut all = waiting.map_or_else(Vec::new, |waiting| waiting.effects);
        all.extend(effects);
        if holds {
            return all;
        }
        let effects = all;
        let waiting = WaitingEffects { standbys, effects };
        self.0.insert((shard, fence), waiting);
        Vec::new()
    }

    /// The waiting effects whose leases hold again.
    pub(super) fn due(&mut self, now: Timestamp, leases: &Leases) -> Vec<ToEgress> {
        let holds = |waiting: &mut WaitingEffects| leases.hold(now, &*waiting.standbys);
        let due = self.0.extract_if(.., |_, waiting| holds(waiting));
        due.flat_map(|(_, waiting)| waiting.effects).collect()
    }

    /// The node no longer serves a shard.
    pub(super) fn stopped(&mut self, shard: ShardId) {
        self.0.retain(|(of, _), _| *of != shard);
    }

    /// There is a new map.
    pub(super) fn follow(&mut self, map: &ShardMap) {
        self.0
            .retain(|(shard, fence), _| !is_over(map, *shard, *fence));
    }
}
