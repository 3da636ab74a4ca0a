use super::*;
use crate::cluster::Command;
use crate::cluster::tests::{node, registration};

#[derive(Debug, Clone, Copy, PartialEq)]
enum State {
    Well,
    SlowDisk,
    FullDisk,
    /// No lease with it holds.
    Far,
    Leaseless,
    Dead,
    OffBus,
    Drains,
}
use State::*;

/// The nodes `a`, `b` and `c` are in each of these states for some seconds. Returns the decisions
/// with their times in milliseconds.
fn decisions(format: Format, phases: &[(u64, [State; 3])]) -> Vec<String> {
    let (mut cluster, mut stalls) = (Cluster::default(), Stalls::default());
    let nodes = [node("a", 1), node("b", 2), node("c", 3)];
    for node in &nodes {
        let register = Command::Register(registration(node.id.as_str(), 1));
        cluster.apply(node.incarnation.0, register);
    }
    cluster.apply(4, Command::Format(format));
    let beats = phases
        .iter()
        .flat_map(|(seconds, states)| (0..seconds * 10).map(move |_| states));
    let mut decisions = Vec::new();
    for (now, states) in (0..).step_by(100).map(Timestamp).zip(beats) {
        let all = || nodes.iter().zip(states.iter().copied());
        for (node, state) in all().filter(|(_, state)| *state != Dead) {
            let (hears, who) = (state != OffBus, node.clone());
            cluster.apply(now.0, Command::Bus { node: who, hears });
            if state == Drains {
                cluster.apply(now.0, Command::Drain(node.clone()));
            }
            let mut pairs = PairReport::default();
            for (other, of_other) in all().filter(|(other, _)| *other != node) {
                let has_lapsed = state == Far || matches!(of_other, Far | Dead);
                if has_lapsed {
                    &mut pairs.lapsed
                } else {
                    &mut pairs.kept
                }
                .push(other.incarnation);
            }
            let disk = DiskReport {
                sync_ms: 999 + u64::from(state == SlowDisk),
                is_full: state == FullDisk,
            };
            stalls.report(
                now,
                node,
                Health {
                    disk,
                    lacks_lease: state == Leaseless,
                    pairs,
                },
            );
        }
        let dead = all().filter(|(_, state)| *state == Dead);
        let out = Unavailable {
            dead: dead.map(|(node, _)| node.clone()).collect(),
            ..Unavailable::default()
        };
        stalls.count_failures(now, &out, |_| false);
        for (node, is_stalled) in stalls.changes(now, &cluster) {
            let cause = stalls.cause(&node).filter(|_| is_stalled);
            decisions.push(format!(
                "{} {} {}",
                now.0,
                node.id,
                cause.map_or("well".into(), |cause| format!("{cause:?}"))
            ));
            cluster.apply(
                now.0,
                Command::Disk {
                    node: node.clone(),
                    is_stalled,
                },
            );
            assert_eq!(cluster.gives_away(&node), is_stalled);
        }
        let named = stalls.named(now, &cluster);
        for node in cluster.stalled() {
            let cause = stalls
                .cause(&node)
                .filter(|cause| *cause != StallCause::Disk);
            assert_eq!(
                named.get(&node.id),
                cause.as_ref(),
                "an excluded node is named at {now:?}"
            );
        }
    }
    decisions
}

#[test]
fn a_node_is_stalled_when_its_trouble_has_lasted_until_it_is_well_for_ten_seconds() {
    let all = [
        (SlowDisk, "2000 c Disk"),
        (FullDisk, "2000 c Disk"),
        (Far, "1000 c Pairs"),
        (Leaseless, "3000 c Lease"),
    ];
    for (state, stall) in all {
        let phases = [(5, [Well, Well, state]), (20, [Well; 3])];
        assert_eq!(decisions(Format::Two, &phases), [stall, "15000 c well"]);
        assert_eq!(decisions(Format::One, &phases), [""; 0]);
    }
}

#[test]
fn a_short_delay_is_no_stall() {
    for (seconds, state) in [(2, SlowDisk), (1, Far)] {
        let (slow, fast) = ((seconds, [Well, Well, state]), (1, [Well; 3]));
        assert_eq!(decisions(Format::Two, &[slow, fast, slow]), [""; 0]);
    }
}

#[test]
fn no_node_is_stalled_unless_the_others_are_better_off() {
    for state in [SlowDisk, Far, Leaseless] {
        assert_eq!(decisions(Format::Two, &[(9, [state; 3])]), [""; 0]);
    }
    let phases = [(5, [Well, Well, SlowDisk]), (9, [Well, SlowDisk, SlowDisk])];
    assert_eq!(
        decisions(Format::Two, &phases),
        ["2000 c Disk", "7000 c well"]
    );
}

#[test]
fn one_of_two_nodes_is_stalled_only_while_its_trouble_lasts() {
    let phases = [(5, [Dead, Well, SlowDisk]), (9, [Dead, Well, Well])];
    assert_eq!(
        decisions(Format::Two, &phases),
        ["2000 c Disk", "5000 c well"]
    );
}

#[test]
fn a_node_that_stalls_again_waits_longer() {
    let (far, well) = ((2, [Well, Well, Far]), |seconds| (seconds, [Well; 3]));
    let expected = [
        "1000 c Pairs",
        "12000 c well",
        "14000 c Pairs",
        "55000 c well",
        "136000 c Pairs",
        "147000 c well",
    ];
    assert_eq!(
        decisions(Format::Two, &[far, well(11), far, well(120), far, well(20)]),
        expected
    );
}

#[test]
fn a_node_that_keeps_failing_is_stalled() {
    let (dead, well) = ((1, [Well, Well, Dead]), |seconds| (seconds, [Well; 3]));
    assert_eq!(
        decisions(Format::Two, &[dead, well(8), dead, well(20), dead, well(8)]),
        [""; 0]
    );
    let phases = [dead, well(8), dead, well(8), dead, well(30)];
    assert_eq!(
        decisions(Format::Two, &phases),
        ["18200 c Failures", "43000 c well"]
    );
}

#[test]
fn a_failing_node_is_not_stalled_while_it_is_the_only_possible_standby() {
    for other in [OffBus, Drains] {
        let (dead, well) = ((1, [other, Well, Dead]), (8, [other, Well, Well]));
        let phases = [dead, well, dead, well, dead, well];
        assert_eq!(decisions(Format::Two, &phases), [""; 0], "{other:?}");
    }
    let (dead, well) = ((1, [Well, Well, Dead]), (2, [Well; 3]));
    let later = (2, [OffBus, Well, Well]);
    assert_eq!(
        decisions(Format::Two, &[dead, well, dead, well, dead, well, later]),
        ["6200 c Failures", "9000 c well"]
    );
}

#[test]
fn a_probation_ends_early_only_while_shards_lack_a_copy() {
    use crate::cluster::tests::{assignment, founding};
    for (is_bare, expected_ms) in [(false, 10_000), (true, 3_000)] {
        let (mut cluster, mut stalls) = (Cluster::default(), Stalls::default());
        let nodes = [node("a", 1), node("b", 2), node("c", 3)];
        cluster.apply(0, Command::Found(founding(1, 3)));
        for node in &nodes {
            let register = Command::Register(registration(node.id.as_str(), 1));
            cluster.apply(node.incarnation.0, register);
        }
        cluster.apply(4, Command::Format(Format::Two));
        if is_bare {
            cluster.apply(5, assignment(0, node("a", 1), None));
        }
        let (node, is_stalled) = (node("c", 3), true);
        cluster.apply(6, Command::Disk { node, is_stalled });
        let is_released = |ms: &u64| {
            for node in &nodes {
                stalls.report(Timestamp(*ms), node, Health::default());
            }
            !stalls.changes(Timestamp(*ms), &cluster).is_empty()
        };
        let released_at = (0..20_000).step_by(100).find(is_released);
        assert_eq!(released_at, Some(expected_ms));
    }
}

#[test]
fn short_lapses_are_failures_only_if_they_cost_a_standby() {
    use crate::cluster::tests::{assignment, founding};
    use crate::cluster::{Replica, Standby};
    for (is_dropped, expected_ms) in [(false, None), (true, Some(4_700))] {
        let (mut cluster, mut stalls) = (Cluster::default(), Stalls::default());
        let nodes = [node("a", 1), node("b", 2), node("c", 3)];
        cluster.apply(0, Command::Found(founding(1, 3)));
        for node in &nodes {
            let register = Command::Register(registration(node.id.as_str(), 1));
            cluster.apply(node.incarnation.0, register);
        }
        cluster.apply(4, Command::Format(Format::Two));
        cluster.apply(5, assignment(0, node("a", 1), None));
        let set = |cluster: &Cluster, standbys| {
            let row = cluster.rows()[0].as_ref().unwrap();
            vec![ReplicaSet {
                shard: proto::shard::ShardId(0),
                owner: row.owner.clone(),
                fence: row.fence,
                version: row.version,
                standbys,
            }]
        };
        for (index, state) in [(6, Replica::Filling), (7, Replica::InSync)] {
            let node = node("c", 3);
            let sets = set(&cluster, vec![Standby { node, state }]);
            cluster.apply(index, Command::Replicas(sets));
        }
        // Every two seconds, `c` is silent for 300 ms.
        let is_stalled = |ms: &u64| {
            let now = Timestamp(*ms);
            for node in &nodes {
                let mut health = Health::default();
                if ms % 2_000 < 300 && node != &nodes[2] {
                    health.pairs.lapsed.push(nodes[2].incarnation);
                    health.pairs.kept.push(Incarnation(3 - node.incarnation.0));
                }
                stalls.report(now, node, health);
            }
            if is_dropped && ms % 2_000 == 400 {
                stalls.review_drops(now, &cluster, &mut set(&cluster, Vec::new()));
            }
            stalls.changes(now, &cluster) == [(nodes[2].clone(), true)]
        };
        assert_eq!((0..20_000).step_by(100).find(is_stalled), expected_ms);
    }
}
