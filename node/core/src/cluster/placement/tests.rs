use super::*;
use crate::cluster::destinations::{Placement, PlacementKind};
use crate::cluster::tests::{founding, node, registration};
use crate::cluster::{Command, Outcome, RaftId, Registration, Replica, ReplicaSet, Standby};
use proptest::prelude::*;
use proto::id::NodeId;
use proto::shard::Fence;

pub(super) fn cluster(shards: u16, expect: u16, names: &[&str]) -> Cluster {
    let mut cluster = Cluster::default();
    cluster.apply(1, Command::Found(founding(shards, expect)));
    for (at, name) in names.iter().enumerate() {
        cluster.apply(at as u64 + 2, Command::Register(registration(name, 1)));
    }
    cluster
}

/// The plan while there are neither beats nor leases.
pub(super) fn to_do(cluster: &Cluster) -> Vec<Assignment> {
    let plan = plan(cluster, &LeaderView::nothing());
    assert_eq!(plan.promotions, []);
    plan.afresh
}

fn counts(cluster: &Cluster) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for row in cluster.rows().iter().flatten() {
        *counts.entry(row.owner.id.to_string()).or_default() += 1;
    }
    counts
}

#[test]
fn shards_are_given_out_evenly_when_all_expected_nodes_are_there() {
    let mut cluster = cluster(1_024, 3, &["a", "b"]);
    assert_eq!(to_do(&cluster), []);
    cluster.apply(9, Command::Register(registration("c", 1)));
    let assignments = to_do(&cluster);
    cluster.apply(10, Command::Assign(assignments));
    let counts: Vec<usize> = counts(&cluster).into_values().collect();
    assert_eq!(counts, [342, 341, 341]);
    assert_eq!(to_do(&cluster), [], "afterwards there is nothing to do");
}

#[test]
fn a_witness_counts_as_expected_but_owns_nothing() {
    let mut cluster = cluster(8, 3, &["a", "b"]);
    let witness = Registration {
        witness: true,
        ..registration("w", 1)
    };
    cluster.apply(9, Command::Register(witness));
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    assert_eq!(counts(&cluster), [("a".into(), 4), ("b".into(), 4)].into());
}

#[test]
fn new_node_resets_no_shard_and_restarted_node_gets_its_own() {
    let mut cluster = cluster(8, 2, &["a", "b"]);
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    cluster.apply(11, Command::Register(registration("c", 1)));
    assert_eq!(to_do(&cluster), []);
    cluster.apply(12, Command::Register(registration("a", 2)));
    let assignments = to_do(&cluster);
    assert_eq!(assignments.len(), 4);
    assert!(assignments.iter().all(|assignment| {
        assignment.owner == node("a", 12) && assignment.under == Some(Fence(10))
    }));
    cluster.apply(13, Command::Assign(assignments));
    assert_eq!(to_do(&cluster), []);
    let of_b = cluster.rows().iter().flatten();
    assert_eq!(of_b.filter(|row| row.fence == Fence(10)).count(), 4);
}

#[test]
fn shards_of_a_forgotten_node_wait_for_its_name() {
    let mut cluster = cluster(2, 1, &["a"]);
    cluster.apply(3, Command::Assign(to_do(&cluster)));
    cluster.apply(4, Command::Forget(registration("a", 1).raft_id));
    assert_eq!(to_do(&cluster), []);
    let back = Registration {
        raft_id: 5,
        ..registration("a", 9)
    };
    cluster.apply(5, Command::Register(back));
    assert_eq!(to_do(&cluster).len(), 2);
}

/// A leader that considers these nodes dead, and whether all leases have ended.
fn plan_with(cluster: &Cluster, dead: &[NodeRef], lapsed: &dyn Fn(&NodeRef, u64) -> bool) -> Plan {
    let out = dead_ones(dead);
    plan(
        cluster,
        &LeaderView {
            out,
            lapsed,
            awaited: AwaitedNodes::default(),
        },
    )
}

fn dead_ones(dead: &[NodeRef]) -> Unavailable {
    Unavailable {
        dead: dead.iter().cloned().collect(),
        ..Unavailable::default()
    }
}

/// Three nodes, `a` (2), `b` (3), `c` (4), with four shards each, and all standbys in
/// place.
pub(in crate::cluster) fn replicated() -> Cluster {
    let mut cluster = cluster(12, 3, &["a", "b", "c"]);
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    stand_by(&mut cluster, 11);
    cluster
}

/// The standby that each shard should have.
fn standbys(cluster: &Cluster, given_up: &BTreeSet<RaftId>) -> BTreeMap<ShardId, NodeRef> {
    let targets = targets(cluster, given_up).into_iter();
    targets
        .filter_map(|(shard, target)| Some((shard, target.standby?)))
        .collect()
}

fn standby_for(cluster: &Cluster, shard: ShardId, given_up: &BTreeSet<RaftId>) -> Option<NodeRef> {
    standbys(cluster, given_up).remove(&shard)
}

/// Gives every living owner the standbys that it should have.
pub(super) fn stand_by(cluster: &mut Cluster, index: u64) {
    let sets = standbys(cluster, &BTreeSet::new()).into_iter();
    let sets = sets.map(|(shard, node)| {
        let row = cluster.rows()[usize::from(shard.0)].clone().unwrap();
        let state = Replica::InSync;
        ReplicaSet {
            shard,
            owner: row.owner,
            fence: row.fence,
            version: row.version,
            standbys: vec![Standby { node, state }],
        }
    });
    cluster.apply(index, Command::Replicas(sets.collect()));
}

#[test]
fn the_standbys_of_a_dead_owner_are_promoted_whatever_lease_it_has() {
    let mut cluster = replicated();
    let never = |_: &NodeRef, _| false;
    let plan = plan_with(&cluster, &[node("a", 2)], &never);
    assert_eq!((plan.promotions.len(), plan.afresh.len()), (4, 0));
    assert_eq!(plan.withhold, [].into());
    cluster.apply(12, Command::Assign(plan.promotions));
    assert_eq!(counts(&cluster), [("b".into(), 6), ("c".into(), 6)].into());
    assert!(plan_with(&cluster, &[node("a", 2)], &never).is_empty());
}

#[test]
fn shards_of_a_restarted_node_go_to_their_standbys() {
    let mut cluster = replicated();
    cluster.apply(12, Command::Register(registration("a", 2)));
    let plan = plan(&cluster, &LeaderView::nothing());
    assert_eq!((plan.promotions.len(), plan.afresh.len()), (4, 0));
}

#[test]
fn without_a_living_standby_a_shard_waits_for_the_lease_of_its_owner() {
    let mut cluster = replicated();
    let dead = [node("a", 2), node("b", 3)];
    let never = |_: &NodeRef, _| false;
    let plan = plan_with(&cluster, &dead, &never);
    assert_eq!((plan.promotions.len(), plan.afresh.len()), (4, 0));
    assert!(plan.promotions.iter().all(|a| a.owner == node("c", 4)));
    cluster.apply(12, Command::Assign(plan.promotions));
    assert!(plan_with(&cluster, &dead, &never).is_empty());
    let only_a = |node: &NodeRef, _| *node == dead[0];
    let plan = plan_with(&cluster, &dead, &only_a);
    assert_eq!(plan.withhold, [node("a", 2)].into());
    cluster.apply(13, Command::Assign(plan.afresh));
    let plan = plan_with(&cluster, &dead, &|_, _| true);
    assert_eq!(plan.withhold, [node("b", 3)].into());
    cluster.apply(14, Command::Assign(plan.afresh));
    assert_eq!(counts(&cluster), [("c".into(), 12)].into());
}

/// The shards of `a` went to their standbys, which died before they proposed anything.
fn orphaned() -> (Cluster, [NodeRef; 2]) {
    let mut cluster = replicated();
    let (a, b) = (node("a", 2), node("b", 3));
    let plan = plan_with(&cluster, std::slice::from_ref(&a), &|_, _| false);
    cluster.apply(12, Command::Assign(plan.promotions));
    (cluster, [a, b])
}

#[test]
fn lease_of_an_earlier_owner_is_awaited_unless_granted_after_the_fence() {
    let (cluster, [a, b]) = orphaned();
    let of_b = |node: &NodeRef, _| *node == b;
    let dead = [a.clone(), b.clone()];
    let plan = plan_with(&cluster, &dead, &of_b);
    let of_a = |a: &Assignment| a.under == Some(Fence(12));
    assert!(
        !plan.afresh.iter().any(of_a),
        "a may not know that it was replaced"
    );
    let told_a = |node: &NodeRef, told| *node == b || told <= 12;
    let plan = plan_with(&cluster, std::slice::from_ref(&b), &told_a);
    assert_eq!(plan.afresh.len(), 2);
    assert_eq!(plan.withhold, [a, b].into());
}

#[test]
fn lease_is_awaited_unless_its_data_directory_has_restarted() {
    let never = |_: &NodeRef, _| false;
    let mut cluster = cluster(4, 1, &["a"]);
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    cluster.apply(11, Command::Register(registration("b", 1)));
    let before = cluster.clone();
    cluster.apply(12, Command::Register(registration("a", 2)));
    let plan = plan_with(&cluster, &[], &never);
    assert!(plan.afresh.iter().all(|a| a.owner == node("a", 12)));
    assert_eq!(plan.afresh.len(), 4);

    let mut cluster = before;
    cluster.apply(12, Command::Forget(registration("a", 1).raft_id));
    let stranger = Registration {
        raft_id: 5,
        ..registration("a", 9)
    };
    cluster.apply(13, Command::Register(stranger));
    assert!(plan_with(&cluster, &[], &never).is_empty());
    let plan = plan_with(&cluster, &[], &|_, _| true);
    assert!(plan.afresh.iter().all(|a| a.owner == node("a", 13)));
}

#[test]
fn node_given_up_by_gossip_stays_a_standby_but_is_not_chosen() {
    let mut cluster = replicated();
    let shard = ShardId(0);
    let before = standby_for(&cluster, shard, &BTreeSet::new()).unwrap();
    let given_up = [registration(before.id.as_str(), 1).raft_id].into();
    assert_eq!(
        standby_for(&cluster, shard, &given_up),
        Some(before.clone())
    );
    let row = cluster.rows()[0].clone().unwrap();
    let dropped = ReplicaSet {
        shard,
        owner: row.owner,
        fence: row.fence,
        version: row.version,
        standbys: Vec::new(),
    };
    cluster.apply(12, Command::Replicas(vec![dropped]));
    let next = standby_for(&cluster, shard, &given_up).unwrap();
    assert_ne!(next, before);
}

/// Nodes in zones, with all shards assigned.
fn zoned(shards: u16, zones: &[u8]) -> Cluster {
    let mut cluster = cluster(shards, zones.len() as u16, &[]);
    for (at, zone) in zones.iter().enumerate() {
        let registration = Registration {
            raft_id: at as u64,
            zone: format!("zone-{zone}"),
            ..registration(&format!("n{at:02}"), 1)
        };
        cluster.apply(at as u64 + 2, Command::Register(registration));
    }
    cluster.apply(100, Command::Assign(to_do(&cluster)));
    cluster
}

fn zone<'a>(cluster: &'a Cluster, node: &NodeRef) -> &'a str {
    &cluster.members()[&node.id].registration.zone
}

proptest! {
    /// Owner and standby are on different nodes, and in different zones if there are any.
    /// The standbys of one node's shards are spread evenly over all possible nodes.
    #[test]
    fn standbys_are_apart_and_spread(zones in prop::collection::vec(0_u8..3, 1..14)) {
        let mut cluster = zoned(256, &zones);
        let mut chosen = standbys(&cluster, &BTreeSet::new());
        prop_assert_eq!(chosen.len(), if zones.len() == 1 { 0 } else { 256 });
        let mut pairs: BTreeMap<NodeRef, BTreeMap<NodeRef, usize>> = BTreeMap::new();
        for (shard, standby) in &chosen {
            let owner = &cluster.rows()[usize::from(shard.0)].as_ref().unwrap().owner;
            prop_assert_ne!(owner, standby);
            *pairs.entry(owner.clone()).or_default().entry(standby.clone()).or_default() += 1;
        }
        for (owner, standbys) in &pairs {
            let others = cluster.members().len() - 1;
            let elsewhere = cluster.members().values();
            let elsewhere = elsewhere.filter(|m| m.registration.zone != zone(&cluster, owner)).count();
            let able = if elsewhere == 0 { others } else { elsewhere };
            prop_assert!(standbys.len() >= able.min(SPREAD));
            prop_assert!(standbys.values().max().unwrap() - standbys.values().min().unwrap() <= 1);
            let together = standbys.keys().any(|s| zone(&cluster, s) == zone(&cluster, owner));
            prop_assert!(!together || elsewhere == 0);
        }
        // Existing standbys stay.
        stand_by(&mut cluster, 101);
        prop_assert_eq!(&standbys(&cluster, &BTreeSet::new()), &chosen);
        chosen.retain(|_, node| node.id.as_str() != "n00");
        let given_up = [0].into();
        let later = standbys(&cluster, &given_up);
        prop_assert!(chosen.iter().all(|(shard, node)| later.get(shard) == Some(node)));
    }

    /// Whichever nodes die: only their shards get new owners, there is nothing left to do
    /// after the plan was applied, and the load stays sufficiently even.
    #[test]
    fn plans_move_as_little_as_they_can(
        zones in prop::collection::vec(0_u8..3, 2..10),
        which in any::<prop::sample::Index>(),
        in_sync in any::<bool>(),
    ) {
        let mut cluster = zoned(128, &zones);
        if in_sync {
            stand_by(&mut cluster, 101);
        }
        let before = cluster.clone();
        let dead = node(&format!("n{:02}", which.index(zones.len())), which.index(zones.len()) as u64 + 2);
        let dead = [dead];
        let plan = plan_with(&cluster, &dead, &|_, _| true);
        prop_assert_eq!(plan.promotions.is_empty(), !in_sync);
        for (at, entry) in plan.entries().enumerate() {
            cluster.apply(102 + at as u64, Command::Assign(entry));
        }
        prop_assert!(plan_with(&cluster, &dead, &|_, _| true).is_empty());
        for (old, new) in before.rows().iter().flatten().zip(cluster.rows().iter().flatten()) {
            prop_assert_eq!(old.owner == new.owner, old.owner != dead[0]);
        }
        let counts = counts(&cluster);
        prop_assert_eq!(counts.values().sum::<usize>(), 128);
        if !in_sync {
            prop_assert!(counts.values().max().unwrap() - counts.values().min().unwrap() <= 1);
        }
    }
}

/// Owners follow the targets: they add standbys, drop others once a target is `InSync`, and
/// report that they serve. Returns whether there was anything to do.
pub(super) fn obey(cluster: &mut Cluster, index: u64) -> bool {
    let targets = targets(cluster, &BTreeSet::new());
    let sets = targets.iter().filter_map(|(shard, target)| {
        let row = cluster.rows()[usize::from(shard.0)].clone().unwrap();
        let mut standbys = row.standbys.clone();
        standbys.retain(|standby| cluster.may_hold(&standby.node));
        let wanted: Vec<&NodeRef> = target.standbys().collect();
        if standbys
            .iter()
            .any(|standby| wanted.contains(&&standby.node))
        {
            standbys.retain(|standby| wanted.contains(&&standby.node));
        } else {
            standbys.truncate(1);
        }
        for node in wanted {
            let is_new = standbys.iter().all(|standby| standby.node != *node);
            if is_new && standbys.len() < 2 {
                standbys.push(Standby {
                    node: node.clone(),
                    state: Replica::InSync,
                });
            }
        }
        let is_news = standbys != row.standbys || !row.earlier.is_empty();
        is_news.then_some(ReplicaSet {
            shard: *shard,
            owner: row.owner,
            fence: row.fence,
            version: row.version,
            standbys,
        })
    });
    let sets: Vec<ReplicaSet> = sets.collect();
    let is_busy = !sets.is_empty();
    cluster.apply(index, Command::Replicas(sets));
    is_busy
}

/// Runs owners and leader until there is nothing left to do. Returns the number of moves.
pub(super) fn settle(cluster: &mut Cluster, from: u64) -> usize {
    let mut moved = 0;
    for index in (from..from + 1_000).step_by(2) {
        let is_busy = obey(cluster, index);
        let targets = targets(cluster, &BTreeSet::new());
        let moving = targets.values().filter(|target| target.owner.is_some());
        assert!(moving.count() <= MOVES_MAX);
        let moves = moves(cluster, &targets, &Unavailable::default());
        if !is_busy && moves.is_empty() {
            return moved;
        }
        moved += moves.len();
        cluster.apply(index + 1, Command::Assign(moves));
    }
    panic!("it does not converge");
}

/// Whether every shard is in two processes.
fn is_protected(cluster: &Cluster) -> bool {
    let mut rows = cluster.rows().iter().flatten();
    rows.all(|row| row.in_sync().next().is_some())
}

proptest! {
    #[test]
    fn a_new_node_takes_its_share_and_a_drained_one_is_left_with_nothing(
        zones in prop::collection::vec(0_u8..3, 3..8),
        which in any::<prop::sample::Index>(),
    ) {
        let mut cluster = zoned(128, &zones);
        stand_by(&mut cluster, 101);
        prop_assert_eq!(settle(&mut cluster, 3_000), 0, "everything is in place");
        let newcomer = Registration {
            raft_id: 50,
            zone: "zone-0".into(),
            ..registration("new", 1)
        };
        cluster.apply(4_500, Command::Register(newcomer));
        let moved = settle(&mut cluster, 5_000);
        prop_assert_eq!(moved, 128 / (zones.len() + 1), "as few as it can");
        let even = |cluster: &Cluster| {
            let counts = counts(cluster);
            (counts.len(), counts.values().max().unwrap() - counts.values().min().unwrap())
        };
        prop_assert!(even(&cluster).1 <= 1);
        prop_assert!(is_protected(&cluster));

        let mut all = cluster.members().clone().into_iter();
        let (name, member) = all.nth(which.index(zones.len() + 1)).unwrap();
        let leaves = NodeRef { id: name, incarnation: member.incarnation };
        let of_it = |row: &&Row| row.owner == leaves;
        let owned = cluster.rows().iter().flatten().filter(of_it).count();
        cluster.apply(6_500, Command::Drain(leaves.clone()));
        prop_assert!(remaining(&cluster, &BTreeSet::new(), &leaves) >= owned);
        prop_assert!(settle(&mut cluster, 7_000) >= owned);
        prop_assert!(is_protected(&cluster));
        prop_assert_eq!(even(&cluster).0, zones.len());
        prop_assert!(even(&cluster).1 <= 1, "{:?} \
            {:?}", counts(&cluster), targets(&cluster, &BTreeSet::new()).values().filter(|t| t.owner.is_some()).count());
        for row in cluster.rows().iter().flatten() {
            prop_assert!(row.owner != leaves && !row.is_in_sync(&leaves));
        }
        prop_assert_eq!(remaining(&cluster, &BTreeSet::new(), &leaves), 0);
        prop_assert_eq!(unsettled(&cluster, &targets(&cluster, &BTreeSet::new())), 0);
    }
}

#[test]
fn of_two_nodes_one_can_be_drained_and_nothing_moves_to_spread_the_load() {
    let mut cluster = cluster(8, 2, &["a", "b"]);
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    assert_eq!(settle(&mut cluster, 9_000), 0);
    assert!(is_protected(&cluster));
    cluster.apply(500, Command::Drain(node("a", 2)));
    assert_eq!(settle(&mut cluster, 11_000), 4);
    assert_eq!(counts(&cluster), [("b".into(), 8)].into());
    // No other node can be the standby.
    assert_eq!(remaining(&cluster, &BTreeSet::new(), &node("a", 2)), 0);
    cluster.apply(2_500, Command::Register(registration("a", 2)));
    assert_eq!(settle(&mut cluster, 13_000), 0);
    assert!(is_protected(&cluster));
    assert_eq!(counts(&cluster), [("b".into(), 8)].into());
}

#[test]
fn shards_of_an_unreachable_node_go_to_a_standby_or_wait() {
    let mut cluster = replicated();
    let (a, b, c) = (node("a", 2), node("b", 3), node("c", 4));
    let plan_with = |cluster: &Cluster, dead: &[&NodeRef], unreachable: &NodeRef| {
        let out = Unavailable {
            dead: dead.iter().copied().cloned().collect(),
            unreachable: [unreachable.clone()].into(),
        };
        let lapsed = &|_: &NodeRef, _| true;
        plan(
            cluster,
            &LeaderView {
                out,
                lapsed,
                awaited: AwaitedNodes::default(),
            },
        )
    };
    // All leases have ended, but no shard begins without its state.
    let of_a = plan_with(&cluster, &[], &a);
    assert_eq!((of_a.promotions.len(), of_a.afresh.len()), (4, 0));
    cluster.apply(500, Command::Assign(of_a.promotions));
    // Each of the others has two of its four shards, and no other replicas exist.
    let of_b = plan_with(&cluster, &[&c], &b);
    let lost = |row: &&Row| row.owner == c && !row.is_in_sync(&a) && !row.is_in_sync(&b);
    let lost = cluster.rows().iter().flatten().filter(lost).count();
    assert_eq!(of_b.afresh.len(), lost, "of the dead one");
    assert!(of_b.promotions.iter().all(|to| to.owner == a));
    let waits = |row: &&Row| row.owner == b && !row.is_in_sync(&a);
    let waits = cluster.rows().iter().flatten().filter(waits).count();
    assert!(waits > 0 && lost > 0);
    // An unreachable standby has the state, too.
    let of_both = plan_with(&replicated(), &[&a, &c], &b);
    let rows = replicated();
    let only_b = |row: &&Row| row.owner != b && row.is_in_sync(&b);
    assert!(rows.rows().iter().flatten().any(|row| only_b(&row)));
    for anew in &of_both.afresh {
        let row = rows.rows()[usize::from(anew.shard.0)].as_ref().unwrap();
        assert!(row.owner != b && !row.is_in_sync(&b));
    }
}

#[test]
fn removal_needs_the_current_incarnation_without_shards() {
    let mut cluster = cluster(8, 2, &["a", "b"]);
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    settle(&mut cluster, 9_000);
    let refused = |outcome: Outcome, text: &str| match outcome {
        Outcome::Refused(why) => assert!(why.contains(text), "{why}"),
        other => panic!("not refused: {other:?}"),
    };
    let (a, b) = (node("a", 2), node("b", 3));
    let both = "owns 4 shards and is the standby of 4";
    refused(cluster.apply(10_500, Command::Remove(a.clone())), both);
    cluster.apply(10_501, Command::Drain(a.clone()));
    settle(&mut cluster, 11_000);
    refused(
        cluster.apply(12_500, Command::Remove(b)),
        "owns 8 shards and is the standby of 0",
    );
    refused(
        cluster.apply(12_501, Command::Remove(node("a", 1))),
        "restarted since",
    );
    // No other node can be the standby, until the owner drops it.
    refused(
        cluster.apply(12_502, Command::Remove(a.clone())),
        "owns 0 shards and is the standby of",
    );
    let rows = cluster.rows().iter().flatten().zip(0..);
    let alone = rows.map(|(row, shard)| ReplicaSet {
        shard: ShardId(shard),
        owner: row.owner.clone(),
        fence: row.fence,
        version: row.version,
        standbys: Vec::new(),
    });
    let alone = Command::Replicas(alone.collect());
    cluster.apply(12_503, alone);
    assert_eq!(
        cluster.apply(12_504, Command::Remove(a.clone())),
        Outcome::Done
    );
    assert_eq!(cluster.members().len(), 1);
    refused(cluster.apply(12_505, Command::Remove(a)), "not a member");
    cluster.apply(12_506, Command::Register(registration("a", 2)));
    assert_eq!(settle(&mut cluster, 13_000), 0);
    assert!(is_protected(&cluster), "it is back and gets standbys");
}

/// The number of standbys of each node's shards at each other node.
fn pairs(cluster: &Cluster) -> BTreeMap<(NodeId, NodeId), usize> {
    let owners = || cluster.members().values().filter_map(owner);
    let none = owners().flat_map(|one| owners().map(move |other| ((one.id.clone(), other.id), 0)));
    let mut pairs: BTreeMap<_, _> = none.filter(|((one, other), _)| one != other).collect();
    for row in cluster.rows().iter().flatten() {
        for standby in row.in_sync() {
            *pairs
                .entry((row.owner.id.clone(), standby.id.clone()))
                .or_default() += 1;
        }
    }
    pairs
}

#[test]
fn standbys_are_spread_after_a_rolling_restart() {
    let mut cluster = cluster(96, 3, &["a", "b", "c"]);
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    stand_by(&mut cluster, 11);
    for (turn, (name, life)) in [("a", 2), ("b", 3), ("c", 4)].into_iter().enumerate() {
        let index = 10_000 * (turn as u64 + 1);
        cluster.apply(index, Command::Drain(node(name, life)));
        settle(&mut cluster, index + 1);
        cluster.apply(index + 5_000, Command::Register(registration(name, 2)));
        settle(&mut cluster, index + 5_001);
        assert!(is_protected(&cluster));
    }
    assert!(
        counts(&cluster)
            .values()
            .all(|owns| (31..=33).contains(owns))
    );
    let pairs = pairs(&cluster);
    assert!(
        pairs.values().all(|stands_by| *stands_by >= 14),
        "{pairs:?}"
    );
}

#[test]
fn shard_moves_again_only_after_its_owner_serves() {
    let mut cluster = replicated();
    let moving = |cluster: &Cluster| {
        let targets = targets(cluster, &BTreeSet::new());
        moves(cluster, &targets, &Unavailable::default())
    };
    cluster.apply(500, Command::Drain(node("a", 2)));
    obey(&mut cluster, 501);
    cluster.apply(502, Command::Assign(moving(&cluster)));
    cluster.apply(503, Command::Drain(node("b", 3)));
    // `c` is the standby of the shards that moved to `b`, and would have to wait for `a`.
    let anew = |moves: Vec<Assignment>| {
        let anew = |to: &&Assignment| to.under == Some(Fence(502));
        moves.iter().filter(anew).count()
    };
    assert_eq!(anew(moving(&cluster)), 0);
    obey(&mut cluster, 504);
    assert_eq!(anew(moving(&cluster)), 2);
}

#[test]
fn shard_moves_only_to_a_live_standby_in_sync() {
    let mut cluster = replicated();
    cluster.apply(500, Command::Drain(node("a", 2)));
    let ready = |cluster: &Cluster, dead: &[NodeRef]| {
        let out = dead_ones(dead);
        moves(cluster, &targets(cluster, &BTreeSet::new()), &out).len()
    };
    assert_eq!(ready(&cluster, &[]), 0, "there is no other standby yet");
    obey(&mut cluster, 501);
    assert_eq!(ready(&cluster, &[]), 4);
    assert_eq!(ready(&cluster, &[node("b", 3)]), 0);
    assert_eq!(
        ready(&cluster, &[node("a", 2)]),
        0,
        "this is a different case"
    );
    // A restart ends the drain.
    cluster.apply(502, Command::Register(registration("a", 2)));
    assert!(!cluster.gives_away(&node("a", 502)));
    let stale = Command::Drain(node("a", 2));
    assert!(matches!(cluster.apply(503, stale), Outcome::Refused(_)));
}

/// The cluster after an operator has decided this about a shard.
fn placed(cluster: &Cluster, shard: ShardId, to: &str, kind: PlacementKind) -> Cluster {
    let mut cluster = cluster.clone();
    let member = &cluster.members()[&to.parse().unwrap()];
    let node = owner(member).unwrap();
    cluster.apply(20_000, Command::place([Placement { shard, node, kind }]));
    settle(&mut cluster, 20_001);
    cluster
}

fn owner_of(cluster: &Cluster, shard: ShardId) -> &str {
    let row = cluster.rows()[usize::from(shard.0)].as_ref().unwrap();
    row.owner.id.as_str()
}

#[test]
fn a_pinned_shard_follows_its_node_and_balancing_takes_others() {
    let mut cluster = cluster(96, 3, &["a", "b", "c"]);
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    settle(&mut cluster, 3_000);
    let own = |cluster: &Cluster, node: &str| -> Vec<ShardId> {
        let all = (0..96).map(ShardId);
        all.filter(|shard| owner_of(cluster, *shard) == node)
            .collect()
    };
    let shard = own(&cluster, "a")[0];
    let cluster = placed(&cluster, shard, "b", PlacementKind::Pin);
    assert_eq!(owner_of(&cluster, shard), "b");
    assert!(counts(&cluster).values().all(|owns| *owns == 32));
    assert!(is_protected(&cluster));
    let mut drained = cluster.clone();
    drained.apply(30_000, Command::Drain(node("b", 3)));
    settle(&mut drained, 30_001);
    assert_ne!(owner_of(&drained, shard), "b");
    drained.apply(40_000, Command::Register(registration("b", 2)));
    settle(&mut drained, 40_001);
    assert_eq!(owner_of(&drained, shard), "b");
    let mut killed = cluster.clone();
    let plan = plan_with(&killed, &[node("b", 3)], &|_, _| false);
    killed.apply(30_000, Command::Assign(plan.promotions));
    assert_ne!(owner_of(&killed, shard), "b");
    killed.apply(30_001, Command::Register(registration("b", 2)));
    settle(&mut killed, 30_002);
    assert_eq!(owner_of(&killed, shard), "b");
    // Half of all shards are pinned to one node. The two others share the rest.
    let mut cluster = cluster;
    let kind = PlacementKind::Pin;
    let pin = |shard| Placement {
        shard: ShardId(shard),
        node: node("a", 2),
        kind,
    };
    cluster.apply(50_000, Command::place((0..48).map(pin)));
    settle(&mut cluster, 50_001);
    let counts = counts(&cluster);
    assert_eq!((counts["a"], counts["b"], counts["c"]), (48, 24, 24));
}

#[test]
fn with_two_nodes_no_shard_moves_to_a_destination() {
    let mut cluster = cluster(8, 2, &["a", "b"]);
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    settle(&mut cluster, 3_000);
    let shard = ShardId(0);
    let from = owner_of(&cluster, shard);
    let to = if from == "a" { "b" } else { "a" };
    let after = placed(&cluster, shard, to, PlacementKind::Move);
    assert_eq!(owner_of(&after, shard), from);
}

#[test]
fn a_shard_that_moves_keeps_its_standby_in_the_other_zone() {
    let mut cluster = zoned(1, &[0, 0, 1, 2]);
    let [owner, near, far, next] = [0, 1, 2, 3].map(|at| node(&format!("n{at:02}"), at + 2));
    let set = ReplicaSet {
        shard: ShardId(0),
        owner,
        fence: Fence(100),
        version: 100,
        standbys: Vec::from([near, far.clone()].map(|node| Standby {
            node,
            state: Replica::InSync,
        })),
    };
    cluster.apply(101, Command::Replicas(vec![set]));
    let pin = Placement {
        shard: ShardId(0),
        node: next.clone(),
        kind: PlacementKind::Pin,
    };
    cluster.apply(102, Command::place([pin]));
    let target = &targets(&cluster, &BTreeSet::new())[&ShardId(0)];
    assert_eq!((&target.owner, &target.standby), (&Some(next), &Some(far)));
}

#[test]
fn a_standby_that_drains_is_not_promoted_just_after_its_owner_has_stopped() {
    let (mut cluster, owner) = (replicated(), node("a", 2));
    cluster.apply(12, Command::Drain(node("b", 3)));
    let promoted = |is_recent: bool| {
        let awaited = AwaitedNodes {
            stopped: [owner.clone()].into(),
            just_stopped: is_recent.then(|| owner.clone()).into_iter().collect(),
            ..AwaitedNodes::default()
        };
        let out = dead_ones(std::slice::from_ref(&owner));
        let plan = plan(
            &cluster,
            &LeaderView {
                out,
                awaited,
                lapsed: &|_, _| true,
            },
        );
        assert_eq!(plan.afresh, []);
        BTreeSet::from_iter(plan.promotions.iter().map(|to| to.owner.id.to_string()))
    };
    assert_eq!(promoted(true), ["c".into()].into());
    assert_eq!(promoted(false), ["b".into(), "c".into()].into());
}
