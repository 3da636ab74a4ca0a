//! Nodes that start, stop and restart, maps that arrive in pieces, and nodes of other clusters.

use proto::position::{Gap, GapReason};

use super::*;

/// A later incarnation of a node.
fn reborn(id: &str, incarnation: u64) -> NodeRef {
    NodeRef {
        incarnation: Incarnation(incarnation),
        ..node(id)
    }
}

fn not_owner(owner: NodeRef, fence: u64) -> Refusal {
    Refusal::NotOwner {
        owner,
        fence: Fence(fence),
    }
}

/// A change that gives all shards to one node.
fn update(since: u64, version: u64, owner: &str) -> MapUpdate {
    MapUpdate {
        since,
        ..map(version, owner, version).since(0)
    }
}

fn pushed(update: MapUpdate) -> Input {
    Input::Message(Message::Map(update))
}

fn asks_for_map(effects: &[Effect]) -> bool {
    requests(effects)
        .iter()
        .any(|(_, request)| matches!(request, Request::Map { .. }))
}

#[test]
fn a_restarted_node_gets_everything_again_under_its_new_fence() {
    let mut bench = Bench::new();
    bench.attach("c", 4);
    bench.attach("d", 2);
    let entry = bench.entry("c", FENCE, 5);
    assert_eq!(delivered(bench.batch("a", 1, &[entry])), [5]);
    bench.tell(0, publish(10));
    bench.tell(0, publish(11));
    let back = reborn("a", 2);
    // The first message of the new incarnation answers a publish that was sent again.
    let shard = bench.edge.owners.sharding().shard_of(&key("c"));
    let refusal = Reply::Published {
        shard,
        sequence: 1,
        result: Err(not_owner(back.clone(), 9)),
    };
    let effects = bench.reply_of(600, back.clone(), 9, refusal);
    let sent: Vec<_> = requests(effects)
        .into_iter()
        .map(|(node, request)| match request {
            Request::Publish(publish) => (node, publish.place.sequence, publish.place.fence),
            Request::Join(join) => (node, delivered_up_to(join), join.fence),
            Request::Map { since } => (node, *since, Fence(0)),
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(
        sent,
        [
            ("a", 1, Fence(9)),
            ("a", 2, Fence(9)),
            ("a", 1, Fence(0)),
            ("a", 5, Fence(9))
        ],
        "the publishes with their sequences, a request for the map, and the join with its position"
    );
    let join = match requests(&bench.effects)[3] {
        (_, Request::Join(join)) => join.clone(),
        ref other => panic!("{other:?}"),
    };
    // The earlier publications are lost, and subscribers receive a gap.
    let latest = Position {
        epoch: Epoch(77),
        offset: Offset(0),
    };
    let gap = Gap {
        reason: GapReason::NewEpoch,
        earliest: Offset(1),
        latest,
    };
    let answer = Reply::Joined {
        version: join.version,
        result: Ok(Joined {
            fence: Fence(9),
            position: latest,
            missed: MissedPublications::Gap(gap),
            cached: None,
        }),
    };
    let effects = bench.reply_of(610, back.clone(), 9, answer);
    assert!(
        matches!(effects, [Effect::Step { step: Step::Gap { gap: said, .. }, .. }] if *said == gap),
        "{effects:?}"
    );
    // The link of the new incarnation begins with its first entry.
    let mut entry = bench.entry("c", Fence(9), 1);
    entry.epoch = Epoch(77);
    let batch = |from: NodeRef, first, entry: &Entry| {
        Input::Message(Message::Batch(Batch {
            from,
            to: me().incarnation,
            first,
            entries: vec![codec::encode_entry(entry)],
        }))
    };
    assert_eq!(delivered(bench.tell(620, batch(back, 1, &entry))), [1]);
    // Late entries of the earlier incarnation are ignored, whatever their fence.
    entry.publication = Arc::new(Publication {
        offset: Offset(2),
        ..(*entry.publication).clone()
    });
    assert_eq!(bench.tell(630, batch(node("a"), 2, &entry)), []);
}

/// Each message of an owner raises the floor, including the answer to a publish.
#[test]
fn after_an_answer_under_the_new_fence_the_old_owner_is_not_believed() {
    let mut bench = Bench::new();
    bench.tell(0, publish(10));
    bench.tell(0, publish(11));
    bench.tell(0, pushed(update(1, 2, "b")));
    let effects = bench.reply(10, "b", accepted(1, Fence(2)));
    assert!(matches!(
        effects,
        [Effect::PublishReply((Ticket(10), Ok(_)))]
    ));
    assert_eq!(bench.reply(20, "a", accepted(2, FENCE)), []);
    let effects = bench.reply(30, "b", accepted(2, Fence(2)));
    assert!(matches!(
        effects,
        [Effect::PublishReply((Ticket(11), Ok(_)))]
    ));
}

#[test]
fn an_earlier_incarnation_of_a_node_is_ignored() {
    let mut bench = Bench::new();
    let join = bench.follow(0, "c");
    bench.beat(0, reborn("a", 2), 1);
    assert_eq!(bench.reply(10, "a", joined(join.version, FENCE, 4)), []);
    assert_eq!(bench.beat(10, node("a"), 7), [], "nor believed");
    assert!(asks_for_map(bench.beat(10, reborn("a", 2), 7)));
}

#[test]
fn a_stale_map_is_repaired_within_the_deadline_of_a_request() {
    let mut bench = Bench::new();
    bench.tell(0, publish(10));
    let shard = bench.edge.owners.sharding().shard_of(&key("c"));
    // Each of these nodes has an older map than the next one.
    for (at, from, owner, fence) in [(5, "a", "b", 2), (10, "b", "c", 3)] {
        let refusal = Reply::Published {
            shard,
            sequence: 1,
            result: Err(not_owner(node(owner), fence)),
        };
        let effects = bench.reply(at, from, refusal);
        assert!(
            matches!(requests(effects)[..], [(to, Request::Publish(_))] if to == owner),
            "{effects:?}"
        );
    }
    let effects = bench.reply(15, "c", accepted(1, Fence(3)));
    assert!(matches!(
        effects,
        [Effect::PublishReply((Ticket(10), Ok(_)))]
    ));
}

#[test]
fn a_pushed_map_routes() {
    let mut bench = Bench::new();
    bench.attach("c", 4);
    let effects = bench.tell(0, pushed(update(1, 2, "b")));
    assert!(matches!(requests(effects)[..], [("b", Request::Join(_))]));
    assert_eq!(bench.edge.map_version(), 2);
    assert_eq!(bench.tell(0, pushed(update(1, 2, "c"))), [], "known");
    assert_eq!(bench.tell(0, pushed(update(0, 1, "c"))), [], "older");
}

#[test]
fn a_pushed_map_behind_a_hole_is_not_applied_but_asked_for() {
    let mut bench = Bench::new();
    bench.beat(0, node("b"), 1);
    let effects = bench.tell(10, pushed(update(4, 5, "b")));
    assert_eq!(requests(effects), [("b", &Request::Map { since: 1 })]);
    assert_eq!(bench.edge.map_version(), 1);
    assert_eq!(bench.tell(20, pushed(update(5, 6, "b"))), [], "once");
    // The requested change applies, and so does the next pushed one.
    bench.reply(
        30,
        "b",
        Reply::Map {
            update: update(1, 6, "b"),
            namespaces: Namespaces::default(),
        },
    );
    assert_eq!(bench.edge.map_version(), 6);
    bench.tell(40, pushed(update(6, 7, "c")));
    assert_eq!(bench.edge.map_version(), 7);
}

#[test]
fn a_missed_map_update_is_requested_at_the_next_beat() {
    let mut bench = Bench::new();
    assert_eq!(bench.tell(0, pushed(update(4, 5, "b"))), []);
    assert!(asks_for_map(bench.beat(100, node("b"), 5)));
}

#[test]
fn the_nodes_take_turns_while_a_request_for_the_map_has_no_answer() {
    let (mut bench, mut asked) = (Bench::new(), Vec::new());
    for period in 0..8 {
        for (delay, id) in [(0, "b"), (10, "a"), (20, "c")] {
            let effects = bench.beat(500 * period + delay, node(id), 2);
            for (to, request) in requests(effects) {
                asked.extend(matches!(request, Request::Map { .. }).then(|| to.to_owned()));
            }
        }
    }
    assert_eq!(asked, ["b", "c", "a", "b"]);
}

#[test]
fn a_reply_under_a_newer_map_fetches_it() {
    let mut bench = Bench::new();
    let left = || Reply::Left {
        version: 1,
        result: Ok(()),
    };
    assert_eq!(bench.reply_of(0, node("b"), 1, left()), []);
    let effects = bench.reply_of(0, node("b"), 3, left());
    assert_eq!(requests(effects), [("b", &Request::Map { since: 1 })]);
    assert_eq!(
        bench.reply_of(999, node("b"), 3, left()),
        [],
        "rate limited"
    );
    assert!(asks_for_map(bench.reply_of(1_000, node("b"), 3, left())));
}

#[test]
fn an_invalid_map_is_not_applied() {
    let mut bench = Bench::new();
    let mut strange = update(1, 2, "b");
    strange.rows[5].1.owner = 7;
    assert_eq!(bench.tell(0, pushed(strange)), [Effect::Malformed]);
    assert_eq!(bench.edge.map_version(), 1);
}

#[test]
fn another_cluster_and_another_sharding_are_refused_and_said_now_and_then() {
    let mut bench = Bench::new();
    bench.attach("c", 4);
    let cluster = ClusterUuid(99);
    let beat = || {
        Input::Message(Message::NodeBeat(NodeBeat {
            from: node("x"),
            cluster,
            map_version: 50,
            namespaces: 0,
            format: Format::One,
        }))
    };
    let x = || Some(node("x").id);
    let stranger = |from, cluster, log| [Effect::Stranger { from, cluster, log }];
    assert_eq!(bench.tell(0, beat()), stranger(x(), cluster, true));
    let mut other = update(0, 60, "x");
    other.cluster = cluster;
    assert_eq!(
        bench.tell(9_999, pushed(other.clone())),
        stranger(None, cluster, false),
        "said already"
    );
    assert_eq!(
        bench.tell(10_000, pushed(other)),
        stranger(None, cluster, true)
    );
    let mut resharded = update(0, 60, "x");
    resharded.sharding.seed = 99;
    let reply = Reply::Map {
        update: resharded,
        namespaces: Namespaces::default(),
    };
    assert_eq!(
        bench.reply(20_000, "b", reply),
        stranger(Some(node("b").id), ClusterUuid(1), true)
    );
    assert_eq!(bench.edge.map_version(), 1);
}

#[test]
fn a_stranger_with_the_name_of_our_node_does_not_silence_it() {
    let mut bench = Bench::new();
    let join = bench.follow(0, "c");
    let stranger = reborn("a", 100);
    let beat = NodeBeat {
        from: stranger,
        cluster: ClusterUuid(99),
        map_version: 1,
        namespaces: 0,
        format: Format::One,
    };
    bench.tell(10, Input::Message(Message::NodeBeat(beat)));
    let effects = bench.reply(20, "a", joined(join.version, FENCE, 4));
    assert!(matches!(effects, [Effect::Step { .. }]), "{effects:?}");
}

#[test]
fn namespaces_are_kept_and_named_in_beats() {
    let mut bench = Bench::new();
    let namespaces = Namespaces::new(vec![proto::namespace::Namespace {
        slow: Default::default(),
        presence: Default::default(),
        client_history: Default::default(),
        is_durable: false,
        pattern: "chat-*".into(),
        app: None,
        history: Default::default(),
        standby: Default::default(),
    }]);
    let digest = namespaces.digest();
    let beat = |bench: &mut Bench, at| {
        let beat = NodeBeat {
            from: node("a"),
            cluster: ClusterUuid(1),
            map_version: 1,
            namespaces: digest,
            format: Format::One,
        };
        asks_for_map(bench.tell(at, Input::Message(Message::NodeBeat(beat))))
    };
    assert!(beat(&mut bench, 0), "they differ from ours");
    assert!(!beat(&mut bench, 999), "asked not long ago");
    assert!(beat(&mut bench, 1_000));
    let reply = Reply::Map {
        update: update(1, 1, "a"),
        namespaces: namespaces.clone(),
    };
    bench.reply(10_010, "a", reply);
    assert!(!beat(&mut bench, 30_000));
    assert!(bench.edge.rules().entries().eq(namespaces.iter()));
    bench.tell(30_000, Input::Tick);
    assert_eq!(bench.beats.last().unwrap().namespaces, digest);
}

#[test]
fn the_format_rises_with_the_beats_of_the_own_cluster_and_never_falls() {
    let mut bench = Bench::new();
    for (from, cluster, format, expected) in [
        ("x", 2, Format::Two, Format::One),
        ("a", 1, Format::One, Format::One),
        ("b", 1, Format::Two, Format::Two),
        ("a", 1, Format::One, Format::Two),
    ] {
        let beat = NodeBeat {
            from: node(from),
            cluster: ClusterUuid(cluster),
            map_version: 1,
            namespaces: Namespaces::default().digest(),
            format,
        };
        bench.tell(0, Input::Message(Message::NodeBeat(beat)));
        assert_eq!(bench.edge.format(), expected, "after a beat of {from}");
    }
}
