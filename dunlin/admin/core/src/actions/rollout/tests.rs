use super::*;

/// One word for each member, by ordinal: its revision, then `l` (learner), `d` (down),
/// `s` (starts), `u` (serves, but waits for standbys).
fn check(cluster: &str, replicas: u32, revision: Option<&str>) -> Result<(), String> {
    let planned = PlannedPods {
        name: "a-node",
        replicas,
        revision,
        cluster: Some("a"),
    };
    let (mut pods, mut members) = (Pods::new(), Vec::new());
    for (ordinal, word) in (0..).zip(cluster.split_whitespace()) {
        let (revision, flags) = word.split_at(1);
        members.push(Node {
            name: planned.pod(ordinal),
            incarnation: Some(1),
            address: String::new(),
            zone: String::new(),
            witness: false,
            role: if flags.contains('l') {
                "learner"
            } else {
                "voter"
            }
            .into(),
            gossip: if flags.contains('d') { "down" } else { "alive" }.into(),
            shards: 0,
            version: String::new(),
        });
        let pod = Pod {
            revision: revision.into(),
            cluster: "a".into(),
            serves: !flags.contains('s'),
            unready: flags.contains(['s', 'u']).then(|| "why".into()),
        };
        pods.extend((!flags.contains('d')).then_some((ordinal, pod)));
    }
    planned.check(&pods, &members)
}

#[test]
fn safe_changes_and_repairs_pass() {
    for (cluster, replicas, revision, what) in [
        ("", 3, "A", "the first install"),
        ("A", 1, "B", "one node is replaced"),
        ("A A A", 3, "B", "an upgrade"),
        ("A A A", 5, "B", "more nodes with an upgrade"),
        ("A A A A A", 3, "A", "two nodes leave"),
        ("Ad A A", 3, "A", "nothing about nodes changes"),
        ("Ad A A Al", 3, "A", "a learner leaves"),
        ("A A Bd", 3, "A", "a bad value is rolled back"),
        ("A A Bs", 3, "C", "a bad value is corrected"),
        (
            "A Bd B",
            3,
            "B",
            "only the pod below a broken one is outdated",
        ),
        ("B A A", 3, "B", "the end of a repair with OnDelete"),
        ("Ad Ad As", 3, "B", "nothing is served"),
        (
            "A A A Adl Adl",
            3,
            "B",
            "pods that have no vote and do not run",
        ),
    ] {
        assert_eq!(check(cluster, replicas, Some(revision)), Ok(()), "{what}");
    }
    assert_eq!(check("Ad A A", 3, None), Ok(()), "OnDelete");
}

#[test]
fn unsafe_changes_are_refused_with_a_way_out() {
    for (cluster, replicas, revision, expected) in [
        ("A A A", 1, "A", "1 of 3 voters would remain"),
        ("As Ad Ad", 1, "A", "keep at least three"),
        ("Ad A A A A", 3, "A", "2 of 5 voters would run"),
        ("A A A A A Al Al", 3, "A", "Go to 5 nodes first"),
        (
            "A A A A A",
            3,
            "B",
            "a-node-2 would restart while a-node-3, a-node-4 stop",
        ),
        (
            "Ad A A",
            3,
            "B",
            "a-node-0 is not ready (it does not answer)",
        ),
        ("A As A", 3, "B", "delete the pod a-node-1"),
        ("Au Au Au", 3, "B", "a-node-0 is not ready (why)"),
        ("A Bd B", 3, "A", "would restart a-node-2"),
        ("A A A Ad Ad", 3, "B", "nodes remove a-node-3 a-node-4"),
    ] {
        let why = check(cluster, replicas, Some(revision)).expect_err(expected);
        assert!(why.contains(expected), "{why}");
    }
}

#[test]
fn only_pods_of_the_statefulset_are_dropped() {
    let planned = PlannedPods {
        name: "a-node",
        replicas: 3,
        revision: None,
        cluster: None,
    };
    let names = [
        "a-node-2",
        "a-node-3",
        "a-node-10",
        "a-node-03",
        "b-a-node-4",
        "a-node-x-4",
        "witness",
    ];
    let dropped: Vec<&str> = names
        .into_iter()
        .filter(|name| planned.drops(name))
        .collect();
    assert_eq!(dropped, ["a-node-3", "a-node-10"]);
}
