use super::*;
use proto::shard::{Fence, ShardId};

pub(crate) fn founding(shards: u16, expect: u16) -> Founding {
    Founding {
        uuid: ClusterUuid(7),
        sharding: Sharding {
            seed: 1,
            count: shards,
        },
        expect,
    }
}

pub(crate) fn registration(name: &str, start: u64) -> Registration {
    Registration {
        raft_id: name.bytes().map(u64::from).sum(),
        name: name.parse().unwrap(),
        start,
        address: format!("{name}:1"),
        zone: String::new(),
        witness: false,
        kept: Vec::new(),
    }
}

pub(crate) fn node(name: &str, incarnation: u64) -> NodeRef {
    NodeRef {
        id: name.parse().unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

pub(crate) fn assignment(shard: u16, owner: NodeRef, under: Option<u64>) -> Command {
    Command::Assign(vec![Assignment {
        shard: ShardId(shard),
        owner,
        under: under.map(Fence),
        version: None,
        how: AssignmentKind::Fresh,
    }])
}

#[test]
fn repeated_registration_keeps_its_log_index_as_incarnation() {
    let mut cluster = Cluster::default();
    let register = |start| Command::Register(registration("a", start));
    let is = |index| Outcome::Registered(Incarnation(index));
    assert_eq!(cluster.apply(5, register(1)), is(5));
    assert_eq!(cluster.apply(6, register(1)), is(5));
    assert_eq!(cluster.apply(9, register(2)), is(9));
}

#[test]
fn a_name_belongs_to_one_data_directory_until_it_is_forgotten() {
    let mut cluster = Cluster::default();
    cluster.apply(1, Command::Register(registration("a", 1)));
    let stranger = Registration {
        raft_id: 99,
        ..registration("a", 2)
    };
    let register = Command::Register(stranger);
    assert!(matches!(
        cluster.apply(2, register.clone()),
        Outcome::Refused(_)
    ));
    cluster.apply(3, Command::Forget(registration("a", 1).raft_id));
    assert_eq!(
        cluster.apply(4, register),
        Outcome::Registered(Incarnation(4))
    );
}

#[test]
fn replaced_incarnation_fails_its_check() {
    let mut cluster = Cluster::default();
    let raft_id = registration("a", 1).raft_id;
    cluster.apply(2, Command::Register(registration("a", 1)));
    assert_eq!(cluster.check_incarnation(raft_id, &node("a", 2)), Ok(()));
    // A late copy of an earlier registration, after another process has registered.
    cluster.apply(3, Command::Register(registration("a", 2)));
    let why = cluster
        .check_incarnation(raft_id, &node("a", 2))
        .unwrap_err();
    assert!(why.contains("replaced"), "{why}");
    cluster.apply(4, Command::Forget(raft_id));
    let why = cluster
        .check_incarnation(raft_id, &node("a", 3))
        .unwrap_err();
    assert!(why.contains("not a member"), "{why}");
    let stranger = Registration {
        raft_id: 99,
        ..registration("a", 3)
    };
    cluster.apply(5, Command::Register(stranger));
    let why = cluster
        .check_incarnation(raft_id, &node("a", 3))
        .unwrap_err();
    assert!(why.contains("taken"), "{why}");
}

#[test]
fn a_cluster_is_founded_once() {
    let mut cluster = Cluster::default();
    assert_eq!(
        cluster.apply(1, Command::Found(founding(4, 1))),
        Outcome::Done
    );
    let other = Founding {
        uuid: ClusterUuid(8),
        ..founding(4, 1)
    };
    assert!(matches!(
        cluster.apply(2, Command::Found(other)),
        Outcome::Refused(_)
    ));
    assert_eq!(cluster.map().unwrap().cluster, ClusterUuid(7));
}

#[test]
fn a_row_changes_only_under_the_fence_it_was_decided_under() {
    let mut cluster = Cluster::default();
    cluster.apply(1, Command::Found(founding(1, 1)));
    cluster.apply(2, Command::Register(registration("a", 1)));
    cluster.apply(3, Command::Register(registration("b", 1)));
    cluster.apply(4, assignment(0, node("a", 2), None));
    cluster.apply(5, assignment(0, node("b", 3), None));
    let map = cluster.map().unwrap();
    assert_eq!(map.owner(ShardId(0)), Some((&node("a", 2), Fence(4))));
    assert_eq!(map.version, 4, "the late decision changed nothing");
    cluster.apply(6, assignment(0, node("b", 3), Some(4)));
    let map = cluster.map().unwrap();
    assert_eq!(map.owner(ShardId(0)), Some((&node("b", 3), Fence(6))));
    assert_eq!(map.version, 6);
}

#[test]
fn ended_incarnation_gets_no_shards() {
    let mut cluster = Cluster::default();
    cluster.apply(1, Command::Found(founding(1, 1)));
    cluster.apply(2, Command::Register(registration("a", 1)));
    cluster.apply(3, Command::Register(registration("a", 2)));
    cluster.apply(4, assignment(0, node("a", 2), None));
    assert_eq!(cluster.rows(), [None]);
    cluster.apply(5, assignment(7, node("a", 3), None));
    assert_eq!(cluster.rows(), [None], "there is no shard 7");
}

#[test]
fn the_map_has_rows_when_every_shard_has_an_owner() {
    let mut cluster = Cluster::default();
    assert_eq!(cluster.map(), None);
    cluster.apply(1, Command::Found(founding(2, 1)));
    cluster.apply(2, Command::Register(registration("a", 1)));
    cluster.apply(3, assignment(0, node("a", 2), None));
    let map = cluster.map().unwrap();
    assert_eq!((map.version, map.rows.len()), (0, 0));
    cluster.apply(4, assignment(1, node("a", 2), None));
    let map = cluster.map().unwrap();
    assert!(map.is_sound());
    assert_eq!(map.nodes, [node("a", 2)]);
}

/// `a` owns shard 0; `b` (3) and `c` (4) are `InSync` standbys since entry 11. `w` (5) is a
/// witness.
fn replicated() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.apply(1, Command::Found(founding(2, 1)));
    for (at, name) in ["a", "b", "c", "w"].into_iter().enumerate() {
        let registration = Registration {
            witness: name == "w",
            ..registration(name, 1)
        };
        cluster.apply(at as u64 + 2, Command::Register(registration));
    }
    cluster.apply(10, assignment(0, node("a", 2), None));
    let set = replicas(10, &[("b", 3, Replica::InSync), ("c", 4, Replica::InSync)]);
    cluster.apply(11, set);
    assert_eq!(row(&cluster).version, 11);
    cluster
}

fn row(cluster: &Cluster) -> &Row {
    cluster.rows()[0].as_ref().unwrap()
}

fn standby((name, incarnation, state): (&str, u64, Replica)) -> Standby {
    let node = node(name, incarnation);
    Standby { node, state }
}

/// `a` changes the standbys of shard 0.
fn replicas(version: u64, standbys: &[(&str, u64, Replica)]) -> Command {
    Command::Replicas(vec![ReplicaSet {
        shard: ShardId(0),
        owner: node("a", 2),
        fence: Fence(10),
        version,
        standbys: standbys.iter().copied().map(standby).collect(),
    }])
}

fn assign(owner: NodeRef, under: u64, version: Option<u64>, how: AssignmentKind) -> Command {
    Command::Assign(vec![Assignment {
        shard: ShardId(0),
        owner,
        under: Some(Fence(under)),
        version,
        how,
    }])
}

#[test]
fn new_standbys_change_the_row_but_not_the_map() {
    let cluster = replicated();
    assert_eq!(row(&cluster).fence, Fence(10));
    let in_sync: Vec<_> = row(&cluster).in_sync().cloned().collect();
    assert_eq!(in_sync, [node("b", 3), node("c", 4)]);
    assert_eq!((cluster.map_version, cluster.rows_version()), (10, 11));
}

#[test]
fn standbys_change_only_with_current_owner_fence_and_version() {
    let before = replicated();
    let set = |owner, fence, version| {
        Command::Replicas(vec![ReplicaSet {
            shard: ShardId(0),
            owner,
            fence: Fence(fence),
            version,
            standbys: Vec::new(),
        }])
    };
    for command in [
        set(node("a", 2), 10, 10),
        set(node("a", 2), 9, 11),
        set(node("b", 3), 10, 11),
    ] {
        let mut cluster = before.clone();
        assert_eq!(cluster.apply(12, command), Outcome::Done);
        assert_eq!(cluster, before);
    }
    let mut cluster = before;
    cluster.apply(12, set(node("a", 2), 10, 11));
    assert_eq!(row(&cluster).standbys, []);
}

#[test]
fn invalid_standbys_are_refused() {
    let before = replicated();
    let filling = |name, incarnation| (name, incarnation, Replica::Filling);
    for standbys in [
        &[filling("a", 2)][..],
        &[filling("b", 3), filling("b", 3)],
        &[filling("b", 4)],
        &[filling("w", 5)],
        &[filling("x", 6)],
        &[filling("b", 3), filling("c", 4), filling("a", 2)],
    ] {
        let mut cluster = before.clone();
        cluster.apply(12, replicas(11, standbys));
        assert_eq!(cluster, before, "{standbys:?}");
    }
}

#[test]
fn a_standby_in_sync_is_promoted_and_may_keep_another() {
    let before = replicated();
    let promote = |keep| AssignmentKind::Promote { keep };
    let mut cluster = before.clone();
    cluster.apply(12, assign(node("b", 3), 10, Some(11), promote(None)));
    let mut after = Row {
        owner: node("b", 3),
        fence: Fence(12),
        version: 12,
        standbys: Vec::new(),
        earlier: vec![node("a", 2)],
        promoted: true,
        claimed: None,
    };
    assert_eq!(row(&cluster), &after);
    assert_eq!((cluster.map_version, cluster.rows_version()), (12, 12));
    let mut cluster = before.clone();
    let keep = promote(Some(node("c", 4)));
    cluster.apply(12, assign(node("b", 3), 10, Some(11), keep));
    after.standbys = vec![standby(("c", 4, Replica::InSync))];
    assert_eq!(row(&cluster), &after);
    for (owner, version, keep) in [
        (node("b", 3), 10, None),
        (node("a", 2), 11, None),
        (node("b", 3), 11, Some(node("b", 3))),
        (node("b", 3), 11, Some(node("a", 2))),
    ] {
        let mut cluster = before.clone();
        let command = assign(owner, 10, Some(version), promote(keep));
        cluster.apply(12, command);
        assert_eq!(cluster, before);
    }
}

#[test]
fn filling_standby_is_not_promoted() {
    let mut cluster = replicated();
    cluster.apply(12, replicas(11, &[("b", 3, Replica::Filling)]));
    let before = cluster.clone();
    let promote = AssignmentKind::Promote { keep: None };
    cluster.apply(13, assign(node("b", 3), 10, None, promote));
    assert_eq!(cluster, before);
}

#[test]
fn earlier_owners_are_kept_until_the_owner_proposes() {
    let mut cluster = replicated();
    let promote = AssignmentKind::Promote { keep: None };
    cluster.apply(12, assign(node("b", 3), 10, None, promote));
    cluster.apply(13, assign(node("c", 4), 12, None, AssignmentKind::Fresh));
    assert_eq!(row(&cluster).earlier, [node("a", 2), node("b", 3)]);
    assert!(!row(&cluster).promoted);
    let first = ReplicaSet {
        shard: ShardId(0),
        owner: node("c", 4),
        fence: Fence(13),
        version: 13,
        standbys: Vec::new(),
    };
    cluster.apply(14, Command::Replicas(vec![first]));
    assert_eq!(row(&cluster).earlier, []);
    assert_eq!(
        (row(&cluster).fence, row(&cluster).version),
        (Fence(13), 14)
    );
}

#[test]
fn rows_stay_small_over_many_restarts() {
    let mut cluster = replicated();
    for at in 0..20 {
        let index = 20 + 2 * at;
        cluster.apply(index, Command::Register(registration("a", index)));
        let under = row(&cluster).fence.0;
        let back = assign(node("a", index), under, None, AssignmentKind::Fresh);
        cluster.apply(index + 1, back);
    }
    assert_eq!(row(&cluster).owner, node("a", 58));
    assert_eq!(row(&cluster).earlier, [node("a", 56)]);
}

#[test]
fn only_a_restart_of_its_directory_ends_an_incarnation() {
    let mut cluster = replicated();
    assert!(!cluster.has_ended(&node("a", 2)));
    cluster.apply(20, Command::Register(registration("a", 2)));
    cluster.apply(21, Command::Register(registration("a", 3)));
    assert!(cluster.has_ended(&node("a", 2)) && cluster.has_ended(&node("a", 20)));
    assert!(!cluster.has_ended(&node("a", 21)));
    cluster.apply(22, Command::Forget(registration("a", 1).raft_id));
    assert!(!cluster.has_ended(&node("a", 2)));
    let stranger = Registration {
        raft_id: 99,
        ..registration("a", 9)
    };
    cluster.apply(23, Command::Register(stranger));
    assert!(
        !cluster.has_ended(&node("a", 21)),
        "it may be running elsewhere"
    );
}

/// `a` starts again, with a checkpoint under this fence.
fn back(start: u64, fence: u64) -> Command {
    Command::Register(Registration {
        kept: vec![(Fence(fence), vec![ShardId(0), ShardId(1), ShardId(9)])],
        ..registration("a", start)
    })
}

#[test]
fn restarted_node_gets_back_its_claimed_shards() {
    let mut cluster = replicated();
    cluster.apply(20, back(2, 10));
    let expected = Row {
        owner: node("a", 20),
        fence: Fence(20),
        version: 20,
        standbys: Vec::new(),
        earlier: vec![node("a", 2)],
        promoted: true,
        claimed: Some(Fence(10)),
    };
    assert_eq!(*row(&cluster), expected);
    assert_eq!(
        (cluster.map().unwrap().version, &cluster.rows()[1]),
        (0, &None)
    );
    assert_eq!(cluster.members()[&expected.owner.id].registration.kept, []);
    // The answer was lost, so the registration is repeated.
    cluster.apply(21, back(2, 10));
    assert_eq!(*row(&cluster), expected);
    // The node stopped before it used the checkpoint, so it does not know the newer fence.
    cluster.apply(22, back(3, 10));
    assert_eq!(row(&cluster).owner, node("a", 22));
    assert_eq!(row(&cluster).claimed, Some(Fence(10)));
    // Once an owner has proposed something, the checkpoint is outdated.
    let set = ReplicaSet {
        shard: ShardId(0),
        owner: node("a", 22),
        fence: Fence(22),
        version: 22,
        standbys: Vec::new(),
    };
    cluster.apply(23, Command::Replicas(vec![set]));
    let said = row(&cluster).clone();
    cluster.apply(24, back(4, 10));
    assert_eq!(*row(&cluster), said);
}

#[test]
fn claim_is_void_after_another_owner() {
    let mut cluster = replicated();
    let how = AssignmentKind::Promote { keep: None };
    cluster.apply(12, assign(node("b", 3), 10, None, how));
    let taken = row(&cluster).clone();
    cluster.apply(20, back(2, 10));
    assert_eq!(*row(&cluster), taken);
    // Not even with the fence of the other owner, or when the node owns the shard again.
    cluster.apply(21, back(3, 12));
    assert_eq!(*row(&cluster), taken);
    cluster.apply(22, assign(node("a", 21), 12, None, AssignmentKind::Fresh));
    let again = row(&cluster).clone();
    cluster.apply(23, back(4, 10));
    assert_eq!(*row(&cluster), again);
}

fn gateway(id: &str, incarnation: u64) -> GatewayRef {
    GatewayRef {
        id: id.parse().unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

#[test]
fn gateways_are_declared_gone_together_and_once() {
    let mut cluster = Cluster::default();
    let both = || vec![gateway("g", 3), gateway("h", 1)];
    let declare = |cluster: &mut Cluster, index| {
        assert_eq!(
            cluster.apply(index, Command::GatewaysGone(both())),
            Outcome::Done
        );
        Arc::clone(cluster.gone())
    };
    let gone = declare(&mut cluster, 5);
    assert!(both().iter().all(|gateway| gone.contains(gateway)));
    let again = declare(&mut cluster, 6);
    assert!(Arc::ptr_eq(&gone, &again), "watchers are not notified");
}
