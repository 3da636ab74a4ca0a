//! What the replicator publishes for the workers and the egress.
//!
//! Leases are extended many times a second, and few tasks wait for that. So an extension wakes
//! no task, and each [reads it](ShardAssignment::extend) when it has work.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::time::Timestamp;
use proto_bus::ticks;
use tokio::sync::watch;

use super::Replicator;
use crate::agreement::MapSnapshot;
use crate::core::shard::replication::Leases;

/// The snapshot with the leases that were granted for it, as workers and the egress read
/// them. Replaced as a whole, so no lease is used with an older snapshot.
#[derive(Debug, Clone)]
pub(crate) struct ShardAssignment {
    pub(crate) snapshot: Arc<MapSnapshot>,
    pub(crate) leases: Arc<Leases>,
}

impl ShardAssignment {
    /// For a node without a cluster, which needs no leases.
    pub(crate) fn alone(snapshot: Arc<MapSnapshot>) -> Self {
        Self {
            snapshot,
            leases: Arc::new(Leases::unlimited()),
        }
    }

    pub(super) fn before_any_lease(snapshot: Arc<MapSnapshot>) -> Self {
        Self {
            snapshot,
            leases: Arc::new(Leases {
                node: Timestamp(0),
                pairs: BTreeMap::new(),
            }),
        }
    }

    /// Takes and returns later leases for the same snapshot. A later snapshot wakes the task.
    pub(crate) fn extend(&mut self, published: &watch::Receiver<Self>) -> Option<Arc<Leases>> {
        let latest = published.borrow();
        if !Arc::ptr_eq(&latest.snapshot, &self.snapshot)
            || Arc::ptr_eq(&latest.leases, &self.leases)
        {
            return None;
        }
        self.leases = Arc::clone(&latest.leases);
        Some(Arc::clone(&self.leases))
    }
}

impl Replicator {
    pub(super) fn leases(&self) -> Leases {
        Leases {
            node: self.lease.until(self.applied).unwrap_or(Timestamp(0)),
            pairs: self.pairs.leases(),
        }
    }

    /// Publishes the leases: at once if the published ones have expired, otherwise from
    /// time to time. A quiet node publishes them after the last echo of each tick, because its next
    /// tick is far away.
    pub(super) fn publish_leases(&mut self, now: Timestamp, is_quiet: bool) {
        let is_complete = is_quiet && self.pairs.are_all_echoed();
        let is_soon = now.since(self.leases_at) < ticks::STEP && !is_complete;
        let hold = |leases: &Leases, at| leases.hold(at, leases.pairs.keys());
        if is_soon && hold(&self.assignment.borrow().leases, now) {
            return;
        }
        let leases = self.leases();
        self.leases_at = now;
        self.assignment.send_if_modified(|assignment| {
            if *assignment.leases == leases {
                return false;
            }
            let before = std::mem::replace(&mut assignment.leases, Arc::new(leases));
            // A task may have read the old leases a moment ago, so they need a margin.
            let is_awaited = !hold(&before, now + ticks::STEP)
                || !before.pairs.keys().eq(assignment.leases.pairs.keys());
            is_awaited || ticks::has_trouble()
        });
    }
}
