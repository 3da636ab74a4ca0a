//! Mistakes of the leader. Each falsifies what it observes, or what it has withheld.

use node_core::cluster::detection::BeatContent;
use node_core::cluster::raft_status::RaftStatus;
use node_core::cluster::{Cluster, Command, RaftId, Registration, ReplicaSet};
use proto::shard::ShardId;

use super::Mistake;

/// Changes the status of Raft at the node `me`.
pub(crate) fn status(mistake: Option<Mistake>, me: RaftId, status: &mut RaftStatus) {
    match mistake {
        Some(Mistake::MajorityIgnored) if status.leads => status.leader = Some(me),
        // This leader treats itself as the whole cluster.
        Some(Mistake::DeafLeaderJudges) if status.leads => status.voters = [me].into(),
        _ => {}
    }
}

/// Changes a beat. `None`: it is ignored.
pub(crate) fn beat(mistake: Option<Mistake>, content: BeatContent) -> Option<BeatContent> {
    match mistake {
        Some(Mistake::UnreachableForsaken) if !content.has_lease => None,
        Some(Mistake::UnreachableForsaken | Mistake::OneJudges) => Some(BeatContent {
            misses: None,
            ..content
        }),
        _ => Some(content),
    }
}

/// The agreed state as the leader sees it, if that differs.
pub(crate) fn cluster(mistake: Option<Mistake>, cluster: &Cluster) -> Option<Cluster> {
    match mistake? {
        Mistake::VotesIgnoreZones => Some(without_zones(cluster)),
        Mistake::EarlierNotWaited => Some(without_earlier_owners(cluster)),
        _ => None,
    }
}

fn without_zones(cluster: &Cluster) -> Cluster {
    let mut mistaken = cluster.clone();
    for member in cluster.members().values() {
        // A repeated registration keeps its incarnation.
        let registration = Registration {
            zone: String::new(),
            ..member.registration.clone()
        };
        mistaken.apply(member.incarnation.0, Command::Register(registration));
    }
    mistaken
}

fn without_earlier_owners(cluster: &Cluster) -> Cluster {
    let mut mistaken = cluster.clone();
    for (shard, row) in (0..).map(ShardId).zip(cluster.rows().iter().flatten()) {
        // A proposal of the owner empties the list. At this index, the row keeps its version.
        let (owner, standbys) = (row.owner.clone(), row.standbys.clone());
        let set = ReplicaSet {
            shard,
            owner,
            fence: row.fence,
            version: row.version,
            standbys,
        };
        mistaken.apply(row.version, Command::Replicas(vec![set]));
    }
    mistaken
}
