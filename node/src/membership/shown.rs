//! Publishes the state of the cluster to all parts of the node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::id::{NodeId, NodeRef};
use proto::inspection::NodeInfo;
use proto::node_state::{Liveness, NodeRole, RaftRole, Withdrawal};
use proto::time::UnixTime;
use tokio::sync::watch;

use super::Phase;
use crate::agreement::MapSnapshot;
use crate::core::cluster::agreed::Agreed;
use crate::core::cluster::events;
use crate::core::cluster::gossip::GossipStates;
use crate::core::cluster::placement;
use crate::core::cluster::raft_status::RaftStatus;
use crate::core::cluster::{Cluster, Member, RaftId};

/// The senders of what is watched.
pub(super) struct StatePublisher {
    pub(super) snapshot: watch::Sender<Arc<MapSnapshot>>,
    pub(super) phase: watch::Sender<Phase>,
}

impl StatePublisher {
    /// Replaces the snapshot, if anything has changed.
    pub(super) fn publish(
        &self,
        cluster: &Arc<Cluster>,
        status: &RaftStatus,
        gossip: &GossipStates,
    ) {
        let before = Arc::clone(&self.snapshot.borrow());
        let is_same = Arc::ptr_eq(&before.cluster, cluster);
        let given_up = gossip.iter().filter(|(_, state)| !state.is_seen());
        let given_up: BTreeSet<RaftId> = given_up.map(|(id, _)| *id).collect();
        let members = infos(cluster, status, gossip);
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
            if matches!(*self.phase.borrow(), Phase::Registered(_)) {
                let events = Arc::make_mut(&mut next.events);
                events::record(events, UnixTime::now(), &before.cluster, cluster);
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
        && before.agreed.format == cluster.format();
    if is_same {
        return Arc::clone(&before.agreed);
    }
    Arc::new(Agreed::of(cluster, map))
}

fn role(member: &Member, status: &RaftStatus) -> NodeRole {
    let raft_id = member.registration.raft_id;
    let raft = if status.leader == Some(raft_id) {
        RaftRole::Leader
    } else if status.voters.contains(&raft_id) {
        RaftRole::Voter
    } else {
        RaftRole::Learner
    };
    let withdrawals = [
        member.drains.then_some(Withdrawal::Drains),
        member.off_bus.then_some(Withdrawal::OffBus),
        member.is_stalled.then_some(Withdrawal::DiskStalled),
    ];
    NodeRole {
        raft,
        withdrawals: withdrawals.into_iter().flatten().collect(),
    }
}

/// The members, for operators.
fn infos(cluster: &Cluster, status: &RaftStatus, gossip: &GossipStates) -> Vec<NodeInfo> {
    let mut shards: BTreeMap<&NodeRef, u32> = BTreeMap::new();
    for row in cluster.rows().iter().flatten() {
        *shards.entry(&row.owner).or_default() += 1;
    }
    let info = |(name, member): (&NodeId, &Member)| {
        let registration = &member.registration;
        let raft_id = registration.raft_id;
        let state = gossip.get(&raft_id);
        let own = NodeRef {
            id: name.clone(),
            incarnation: member.incarnation,
        };
        NodeInfo {
            name: name.clone(),
            incarnation: Some(member.incarnation),
            address: registration.address.clone(),
            zone: registration.zone.clone(),
            witness: registration.witness,
            role: role(member, status),
            gossip: state.map_or(Liveness::Unknown, |state| state.state.clone()),
            shards: shards.get(&own).copied().unwrap_or(0),
            version: state
                .and_then(|state| state.report.as_ref())
                .map_or_else(String::new, |report| report.version.clone()),
        }
    };
    cluster.members().iter().map(info).collect()
}
