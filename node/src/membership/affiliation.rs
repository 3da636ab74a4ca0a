//! The cluster that this node belongs to, and its pledge to a founder. Both are on disk, so
//! a restart changes neither.

use std::sync::{Mutex, MutexGuard, PoisonError};

use proto::id::ClusterUuid;
use tokio::sync::Notify;

use crate::core::cluster::formation::{Pledge, may_pledge, may_release};
use crate::raft::store::{self, Store};

/// The key of the cluster in the store.
const MEMBER_OF: &str = "member-of";
/// The key of the pledge in the store.
const PLEDGE: &str = "pledge";

/// The cluster to which a data directory belongs or is pledged.
pub(super) struct Affiliation {
    store: Store,
    current: Mutex<AffiliationState>,
    entered: Notify,
}

/// The present state.
#[derive(Debug, Clone, Copy)]
pub(super) struct AffiliationState {
    pub(super) cluster: Option<ClusterUuid>,
    pub(super) pledge: Option<Pledge>,
}

impl Affiliation {
    pub(super) fn open(store: Store) -> Result<Self, store::Error> {
        let current = AffiliationState {
            cluster: store.get(MEMBER_OF)?,
            pledge: store.get(PLEDGE)?,
        };
        Ok(Self {
            store,
            current: Mutex::new(current),
            entered: Notify::new(),
        })
    }

    pub(super) fn current(&self) -> AffiliationState {
        *self.lock()
    }

    /// Waits until the node enters a cluster after this call.
    pub(super) async fn entered(&self) {
        self.entered.notified().await;
    }

    /// Makes the node a member of this cluster for good. `false`: it belongs to another one.
    pub(super) fn enter(&self, cluster: ClusterUuid) -> Result<bool, store::Error> {
        let mut current = self.lock();
        if let Some(known) = current.cluster {
            return Ok(known == cluster);
        }
        self.store.put(MEMBER_OF, &cluster)?;
        current.cluster = Some(cluster);
        self.entered.notify_waiters();
        Ok(true)
    }

    /// Pledges the node to a founder. `false`: it has another pledge or a cluster.
    pub(super) fn pledge(&self, to: Pledge) -> Result<bool, store::Error> {
        let mut current = self.lock();
        if current.cluster.is_some() || !may_pledge(current.pledge, to) {
            return Ok(false);
        }
        self.store.put(PLEDGE, &to)?;
        current.pledge = Some(to);
        Ok(true)
    }

    /// Drops the pledge. `false`: it is not to this founder, or the node has a cluster.
    pub(super) fn release(&self, from: Pledge) -> Result<bool, store::Error> {
        let mut current = self.lock();
        if current.cluster.is_some() || !may_release(current.pledge, from) {
            return Ok(false);
        }
        self.store.remove(PLEDGE)?;
        current.pledge = None;
        Ok(true)
    }

    fn lock(&self) -> MutexGuard<'_, AffiliationState> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether a data directory belongs to a cluster, or has a pledge to a founder.
pub(super) fn is_bound(store: &Store) -> Result<bool, store::Error> {
    let pledge: Option<Pledge> = store.get(PLEDGE)?;
    Ok(is_member(store)? || pledge.is_some())
}

/// Whether a data directory belongs to a cluster.
pub(super) fn is_member(store: &Store) -> Result<bool, store::Error> {
    Ok(store.get::<ClusterUuid>(MEMBER_OF)?.is_some())
}
