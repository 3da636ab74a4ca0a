//! Publishes the state of the cluster to all parts of the node.

use std::sync::Arc;

use proto::time::UnixTime;
use tokio::sync::watch;

use super::Phase;
use crate::agreement::MapSnapshot;
use crate::core::cluster::agreed::Agreed;
use crate::core::cluster::events;
use crate::core::cluster::gossip::{GossipStates, given_up};
use crate::core::cluster::placement;
use crate::core::cluster::raft_status::RaftStatus;
use crate::core::cluster::{Cluster, Registration, inspection};

/// The senders of what is watched.
pub(super) struct StatePublisher {
    pub(super) snapshot: watch::Sender<Arc<MapSnapshot>>,
    pub(super) phase: watch::Sender<Phase>,
}

impl StatePublisher {
    /// Replaces the snapshot, if anything has changed. `starting` is the node whose losses count before
    /// its phase is `Registered`.
    pub(super) fn publish(
        &self,
        cluster: &Arc<Cluster>,
        status: &RaftStatus,
        gossip: &GossipStates,
        starting: Option<Registration>,
    ) {
        let before = Arc::clone(&self.snapshot.borrow());
        let is_same = Arc::ptr_eq(&before.cluster, cluster);
        let given_up = given_up(gossip);
        let members = inspection::members(cluster, status, gossip);
        let mut next = MapSnapshot {
            leads: status.leads,
            has_leader: status.leader.is_some(),
            cluster: Arc::clone(cluster),
            applied: status.applied,
            voters: status.voters.clone(),
            ..MapSnapshot::clone(&before)
        };
        if *before.members != members {
            next.members = Arc::new(members);
        }
        if !is_same || before.given_up != given_up {
            next.targets = Arc::new(placement::targets(cluster, &given_up));
            next.given_up = given_up;
        }
        if !is_same {
            next.set_catalog(&cluster.catalog);
            next.agreed = agreed(&before, cluster);
            // Operators see only the events since the registration.
            let (events, now) = (Arc::make_mut(&mut next.events), UnixTime::now());
            if matches!(*self.phase.borrow(), Phase::Registered(_)) {
                events::record(events, now, &before.cluster, cluster);
            } else if let Some(me) = starting {
                events::record_early_losses(events, now, &before.cluster, cluster, &me);
            }
        }
        let is_unchanged = is_same
            && Arc::ptr_eq(&before.members, &next.members)
            && Arc::ptr_eq(&before.targets, &next.targets)
            && (before.leads, before.has_leader) == (next.leads, next.has_leader)
            && (before.applied, &before.voters) == (next.applied, &next.voters);
        if !is_unchanged {
            self.snapshot.send_replace(Arc::new(next));
        }
    }
}

/// The state that shards depend on. Returns the previous value if only other parts of the cluster
/// have changed.
fn agreed(before: &MapSnapshot, cluster: &Cluster) -> Arc<Agreed> {
    let known = before.map();
    let map = match cluster.map() {
        Some(map) if map != **known => {
            tracing::info!(version = map.version, "the shard map has changed");
            Arc::new(map)
        }
        _ => Arc::clone(known),
    };
    let is_same = before.cluster.rows_version() == cluster.rows_version()
        && Arc::ptr_eq(&before.agreed.gone, cluster.gone())
        && Arc::ptr_eq(known, &map)
        && before.agreed.format == cluster.format()
        && before.cluster.has_revocations == cluster.has_revocations;
    if is_same {
        return Arc::clone(&before.agreed);
    }
    Arc::new(Agreed::of(cluster, map))
}
