use proto::shard::ShardId;

use super::*;
use crate::cluster::ReplicaSet;
use crate::cluster::detection::BeatContent;
use crate::cluster::placement::tests::replicated;
use crate::cluster::tests::{node, registration};

/// The leader `a` of three nodes. It has received nothing from `c` for longer than a lease. One shard
/// of `c` has no standby, and three have one.
struct Leader {
    cluster: Cluster,
    status: RaftStatus,
    leadership: Leadership,
    observations: Observations,
    leases: LeaseTable,
}

const NOW: Timestamp = Timestamp(4_000);

impl Leader {
    fn new() -> Self {
        let mut cluster = replicated();
        let row = cluster.rows()[2].clone().unwrap();
        let set = ReplicaSet {
            shard: ShardId(2),
            owner: node("c", 4),
            fence: row.fence,
            version: row.version,
            standbys: Vec::new(),
        };
        cluster.apply(12, Command::Replicas(vec![set]));
        let voters = BTreeSet::from(["a", "b", "c"].map(|name| registration(name, 1).raft_id));
        let (raft_id, periods) = (registration("a", 1).raft_id, Periods::DEFAULT);
        let status = RaftStatus {
            leader: Some(raft_id),
            leads: true,
            term: 1,
            members: voters.clone(),
            keep_up: voters.clone(),
            voters,
            last_log: 12,
            applied: 12,
            ..RaftStatus::default()
        };
        let mut observations = Observations::new(raft_id, periods);
        for now in (0..=NOW.0).step_by(100).map(Timestamp) {
            observations.observe(now, &cluster, &status);
            for from in [node("a", 2), node("b", 3)] {
                observations.beats.beat(
                    now,
                    &from,
                    BeatContent {
                        has_lease: true,
                        misses: None,
                    },
                );
            }
        }
        let mut leases = LeaseTable::default();
        leases.elected(Timestamp(0));
        let settings = Settings {
            raft_id,
            disk_wait: Duration::ZERO,
            has_durable: false,
            follows_planned_stop: false,
            periods,
        };
        Self {
            cluster,
            status,
            leadership: Leadership::new(settings),
            observations,
            leases,
        }
    }

    fn next(&mut self) -> Option<Decision> {
        let view = View {
            cluster: &self.cluster,
            targets: &Targets::new(),
            status: &self.status,
            given_up: &BTreeSet::new(),
            sole_owner: None,
        };
        self.leadership
            .next(NOW, view, &mut self.observations, &mut self.leases)
    }

    fn finish(&mut self, is_done: bool) {
        self.leadership
            .finished(is_done, &self.status, &mut self.leases);
    }

    /// Commits the promotions, and returns the decision after them.
    fn after_promotions(&mut self) -> Option<Decision> {
        assert!(matches!(self.next(), Some(Decision::Promote(all)) if all.len() == 3));
        self.finish(true);
        self.next()
    }
}

#[test]
fn a_lease_is_withheld_until_the_shard_has_another_owner() {
    let mut leader = Leader::new();
    assert!(matches!(leader.after_promotions(), Some(Decision::StartEmpty(all)) if all.len() == 1));
    assert_eq!(*leader.leases.withheld(), [node("c", 4)].into());
    leader.finish(true);
    assert!(leader.leases.withheld().is_empty());
    assert_eq!(leader.next(), None);
}

#[test]
fn a_lease_stays_withheld_while_a_failed_proposal_may_be_committed() {
    let mut leader = Leader::new();
    leader.after_promotions();
    leader.status.last_log = 14;
    leader.finish(false);
    assert_eq!(leader.next(), None, "the round ends");
    leader.observations.beats.beat(
        NOW,
        &node("c", 4),
        BeatContent {
            has_lease: true,
            misses: None,
        },
    );
    for (applied, withheld) in [(13, 1), (14, 0)] {
        leader.status.applied = applied;
        assert_eq!(leader.next(), None);
        assert_eq!(leader.leases.withheld().len(), withheld);
    }
}

#[test]
fn no_shard_starts_empty_in_a_later_term_than_it_was_planned_in() {
    let mut leader = Leader::new();
    leader.next();
    leader.status.term = 3;
    leader.finish(true);
    assert_eq!(leader.next(), None);
    assert!(leader.leases.withheld().is_empty());
}

#[test]
fn no_shard_starts_empty_while_a_majority_does_not_answer() {
    let mut leader = Leader::new();
    leader.status.leader = None;
    assert_eq!(leader.after_promotions(), None);
}

#[test]
fn an_unfinished_change_of_the_voters_has_a_round_of_its_own() {
    let mut leader = Leader::new();
    leader.status.unfinished = Some([1, 2, 3].into());
    assert_eq!(
        leader.next(),
        Some(Decision::FinishVoters([1, 2, 3].into()))
    );
    leader.finish(true);
    assert_eq!(leader.next(), None);
}

#[test]
fn with_revocations_a_node_that_was_never_heard_is_awaited_like_a_durable_one() {
    let leader = Leader::new();
    let out = Unavailable {
        dead: [node("b", 3), node("c", 4)].into(),
        ..Default::default()
    };
    let seen = NodeObservations {
        out: &out,
        beats: &leader.observations.beats,
        follows_planned_stop: false,
    };
    let disk_wait = Duration::from_secs(600);
    let limits = WaitLimits::new(disk_wait, false, false).with_revocations(disk_wait);
    let mut outages = Outages::default();
    for (after_s, names) in [(0, "bc"), (59, "bc"), (60, "c"), (599, "c"), (600, "")] {
        let now = NOW + Duration::from_secs(after_s);
        let awaited = outages.awaited(now, limits, &leader.cluster, seen).crashed;
        let awaited = String::from_iter(awaited.iter().map(|node| node.id.as_str()));
        assert_eq!(awaited, names, "after {after_s} s");
    }
}
