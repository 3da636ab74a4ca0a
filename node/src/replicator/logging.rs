//! What the log says at level `debug` about leases and standbys. Renewals are left out.

use std::collections::BTreeSet;

use proto::id::NodeRef;
use proto::time::Timestamp;
use tracing::{Level, debug};

use crate::core::serving::pairs;
use crate::core::serving::replicator::{Effect, Replicator};

/// The leases that the log has shown as held.
#[derive(Default)]
pub(super) struct LeaseLog {
    has_node_lease: bool,
    pairs: BTreeSet<NodeRef>,
}

impl LeaseLog {
    /// A lease ends without an event, so each tick looks.
    pub(super) fn observe(&mut self, now: Timestamp, core: &Replicator) {
        if !tracing::enabled!(Level::DEBUG) {
            return;
        }
        let leases = core.leases();
        let has_node_lease = now < leases.node;
        match (self.has_node_lease, has_node_lease) {
            (false, true) => debug!("has the node lease"),
            (true, false) => debug!("the node lease has ended; its shards pause"),
            _ => {}
        }
        let held = leases.pairs.iter().filter(|(_, pair)| pair.holds(now));
        let pairs = BTreeSet::from_iter(held.map(|(node, _)| node.clone()));
        for node in pairs.difference(&self.pairs) {
            debug!(standby = %node.id, "has a pair lease");
        }
        for node in self.pairs.difference(&pairs) {
            debug!(standby = %node.id, "a pair lease has ended");
        }
        *self = Self {
            has_node_lease,
            pairs,
        };
    }
}

pub(super) fn effect(effect: &Effect) {
    match effect {
        Effect::Begin(succession) => debug!(
            shard = succession.tenure.shard.0,
            fence = succession.tenure.fence.0,
            is_released = succession.is_released,
            after_ms = succession.after.as_millis(),
            "takes over the shard"
        ),
        Effect::Pair(_, pairs::Effect::Lost(node, shard, _)) => {
            debug!(standby = %node.id, shard = shard.0, "a standby has lost its copy");
        }
        Effect::Pair(_, pairs::Effect::Reopened(node)) => {
            debug!(standby = %node.id, "has a new stream to a standby");
        }
        _ => {}
    }
}
