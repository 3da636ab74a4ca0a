//! Owners for which the leader waits, because their shards are on their disks.
//!
//! After a power cut, machines return one after the other. The first majority must not give
//! the shards of the others to new owners, which would begin without their state.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;

use crate::cluster::Cluster;
use crate::cluster::detection::Unavailable;

/// Since when the leader has waited for each owner.
#[derive(Debug, Default)]
pub struct Outages {
    since: BTreeMap<NodeRef, Timestamp>,
}

impl Outages {
    /// The owners that may still claim their shards. A node that `serves` again has claimed all
    /// that it has, and a node with another data directory has none.
    pub fn awaited(
        &mut self,
        now: Timestamp,
        patience: Duration,
        (cluster, out): (&Cluster, &Unavailable),
        serves: impl Fn(&NodeRef) -> bool,
    ) -> BTreeSet<NodeRef> {
        let owners: BTreeSet<&NodeRef> = cluster
            .rows()
            .iter()
            .flatten()
            .map(|row| &row.owner)
            .collect();
        let may_claim =
            |owner: &&NodeRef| match cluster.members().get(&owner.id).and_then(super::owner) {
                Some(latest) if latest == **owner => out.has(owner),
                Some(latest) => cluster.has_ended(owner) && !serves(&latest),
                None => false,
            };
        let since =
            |owner: &NodeRef| (owner.clone(), self.since.get(owner).copied().unwrap_or(now));
        self.since = owners.into_iter().filter(may_claim).map(since).collect();
        let recent = self
            .since
            .iter()
            .filter(|(_, since)| now.since(**since) < patience);
        recent.map(|(owner, _)| owner.clone()).collect()
    }
}
