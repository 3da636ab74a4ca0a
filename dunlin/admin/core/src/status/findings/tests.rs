use proto::timing::Timing;

use super::Question::{Missed, Restart, Served, Slow};
use super::State::{Bad, Good, Unknown, Wait};
use super::*;
use crate::status::channel::ChannelFindings;
use crate::text::words::{duration, list, shards};
use crate::wire::stats::MemoryStats;
use crate::world::{World, before, busy, event, key};

mod truth;

impl World {
    fn headline(&self) -> String {
        Findings::of(&self.seen()).headline
    }

    fn states(&self) -> Vec<State> {
        Findings::of(&self.seen())
            .answers
            .iter()
            .map(|answer| answer.state)
            .collect()
    }

    #[track_caller]
    fn expect(&self, question: Question, state: State, text: &str) {
        let findings = Findings::of(&self.seen());
        let answer = findings.answer(question).unwrap();
        let said = format!("{}: {}", answer.say, answer.why);
        assert_eq!((answer.state, said.as_str()), (state, text));
    }
}

#[test]
fn a_healthy_cluster_needs_no_attention() {
    let mut world = World::new(3, 2);
    world.gateway("g2").delay_p99_us = Some(4_200);
    assert_eq!(world.headline(), "Nothing needs attention.");
    world.expect(Served, Good, "Yes: 3 nodes serve all 12 shards.");
    world.expect(
        Restart,
        Good,
        "Yes, any one: Every shard has two copies, and the other voters are a majority.",
    );
    world.expect(
        Missed,
        Good,
        "No: No gap was announced in the last hour, and no client that cannot resume was \
         disconnected.",
    );
    world.expect(
        Slow,
        Good,
        "No: 99% of the deliveries take less than 4.2 ms.",
    );
}

#[test]
fn shards_of_a_dead_node_wait_for_another_owner() {
    let mut world = World::new(3, 2);
    world.kill(2);
    world.expect(
        Served,
        Wait,
        "Not yet: Shards have no owner. 4 shards are waiting, because n3 cannot be reached.",
    );
    world.expect(Restart, Wait, "Not yet: First, all shards must be served.");
    assert_eq!(world.headline(), "Shards have no owner.");
}

#[test]
fn a_failover_shows_a_death_before_gossip_does() {
    let mut world = World::new(3, 2);
    for (_, row) in &mut world.members.map.rows {
        row.owner %= 2;
    }
    world.members.nodes[2].shards = 0;
    world
        .journal
        .add_event(&event(EventKind::FailedOver, "n3", "n1", 4));
    world.pass(4, "n3");
    world.expect(
        Restart,
        Bad,
        "No: The next node that fails stops the cluster. 2 of 3 voters can be reached. Start n3.",
    );
    assert_eq!(
        world.headline(),
        "n3 failed 4 s ago. Other nodes serve its shards."
    );
    assert_eq!(world.states(), [Good, Bad, Good, Good]);
    world.gateway("g1").delay_trend = vec![300_000; 3];
    assert_eq!(
        world.headline(),
        "g1 is slow. n3 failed 4 s ago. Other nodes serve its shards."
    );
    world.gateway("g1").delay_trend = Default::default();
    world.members.nodes[2].shards = 4;
    world.pass(1, "");
    assert_eq!(world.headline(), "Nothing needs attention.");
}

/// n3 has begun to drain so long ago, and has handed over its shards.
fn drained(secs: u64) -> World {
    let mut world = World::new(3, 2);
    for (_, row) in &mut world.members.map.rows {
        row.owner %= 2;
    }
    world.members.nodes[2].shards = 0;
    world.members.nodes[2].role = "voter, drains".into();
    world
        .journal
        .add_event(&event(EventKind::Drains, "n3", "", secs));
    world
}

#[test]
fn a_node_that_has_announced_its_stop_restarts() {
    let mut world = drained(10);
    world
        .journal
        .add_event(&event(EventKind::FailedOver, "n3", "n1", 480));
    world.members.standbys[3].in_sync.clear();
    assert_eq!(world.headline(), "n3 hands over its shards.");
    world.pass(4, "n3");
    for gossip in ["alive", "down"] {
        world.members.nodes[2].gossip = gossip.into();
        assert_eq!(
            world.headline(),
            "n3 restarts. Other nodes serve all shards."
        );
        assert_eq!(world.states(), [Good, Wait, Good, Good]);
        world.expect(
            Restart,
            Wait,
            "Not yet: n3 restarts. 2 of 3 voters can be reached.",
        );
    }
    world.members.nodes[2].role = "voter".into();
    world
        .journal
        .add_event(&event(EventKind::Started, "", "n3", 1));
    assert_eq!(
        world.headline(),
        "n3 restarts. Other nodes serve all shards."
    );
    world.members.nodes[2].gossip = "alive".into();
    world.pass(1, "");
    assert_eq!(world.headline(), "n3 has restarted. Shards are moving.");
    world
        .journal
        .add_event(&event(EventKind::Drains, "n1", "", 90));
    world
        .journal
        .add_event(&event(EventKind::Started, "", "n1", 80));
    assert_eq!(world.headline(), "n3 has restarted. Shards are moving.");
}

#[test]
fn a_node_that_has_just_handed_over_its_shards_delays_the_next_restart() {
    drained(9).expect(Restart, Wait, "Not yet: n3 may be stopping.");
    assert_eq!(drained(10).states(), [Good; 4]);
}

#[test]
fn an_election_after_a_planned_stop_is_expected_for_ten_seconds() {
    for (secs, headline, state) in [
        (9, "n3 hands over its shards.", Good),
        (10, "The nodes have no leader.", Unknown),
    ] {
        let mut world = drained(60);
        world
            .journal
            .add_event(&event(EventKind::Moved, "n3", "n1", secs));
        world.members.nodes[0].role = "voter".into();
        assert_eq!(
            (world.headline().as_str(), world.states()[0]),
            (headline, state)
        );
    }
}

#[test]
fn a_node_that_stays_away_after_its_stop_does_not_respond() {
    let mut world = drained(180);
    world.kill(2);
    assert_eq!(
        world.headline(),
        "n3 does not respond. Other nodes serve all shards."
    );
    assert_eq!(world.states()[1], Bad);
}

#[test]
fn a_single_copy_or_a_move_delays_a_restart() {
    let mut world = World::new(3, 2);
    world.members.standbys[4].moves_to = Some("n1".parse().unwrap());
    world.expect(Restart, Wait, "Not yet: 1 shard is moving to another node.");
    world.members.standbys[3].in_sync.clear();
    world.expect(Restart, Wait, "Not yet: Some shards are in one process only. 1 shard has one copy; the nodes are making the second one.");
}

#[test]
fn a_minority_serves_nothing() {
    let mut world = World::new(3, 2);
    world.kill(1);
    world.kill(2);
    world.expect(Served, Bad, "No: The nodes have no leader. Only 1 of 3 voters can be reached, and nodes do not serve without a majority. Start n2 and n3.");
}

#[test]
fn a_lost_majority_is_reported_before_gossip_has_given_up_all_its_nodes() {
    let mut world = World::new(3, 2);
    world.kill(2);
    world.pass(4, "n2");
    assert_eq!(world.states()[0], Wait, "the leader has a majority");
    world.members.nodes[0].role = "voter".into();
    world.expect(Served, Bad, "No: The nodes have no leader. Only 1 of 3 voters can be reached, and nodes do not serve without a majority. Start n2 and n3.");
}

#[test]
fn slow_clients_are_reported_with_their_gateways() {
    let mut world = World::new(3, 2);
    world.gateway("g2").last_hour.slow_clients = 3;
    world.expect(Slow, Good, "No: Nothing was delivered in the last 10 seconds. 3 clients of g2 read too slowly in the last hour; the log there has the channels of those that were disconnected.");
}

/// The answer about a restart, when each node has this many MiB of a budget of 100.
fn restart_with(nodes: u16, history_mib: u64, pinned_mib: u64) -> (State, String) {
    let mut world = World::new(nodes, 1);
    let used = [("history", history_mib), ("keys", pinned_mib)];
    for number in 1..=nodes {
        world.node(&format!("n{number}")).memory = Some(MemoryStats {
            budget_bytes: 100 << 20,
            used_bytes: used.map(|(kind, mib)| (kind.to_owned(), mib << 20)).into(),
            pinned_bytes: pinned_mib << 20,
            ..MemoryStats::default()
        });
    }
    let findings = Findings::of(&world.seen());
    let answer = findings.answer(Restart).unwrap();
    (answer.state, answer.why.clone())
}

#[test]
fn a_restart_needs_room_for_the_shards_of_the_node() {
    let refusal = |needed: &str, result: &str| {
        (
            Bad,
            format!(
                "The nodes have no room for the shards of another. Without n3, n1 would need {needed} MiB of its budget of 100.0 MiB, and {result}. Raise --memory-budget or add a node."
            ),
        )
    };
    assert_eq!(restart_with(3, 70, 10), refusal("120.0", "evict history"));
    assert_eq!(restart_with(3, 0, 60), refusal("90.0", "refuse requests"));
    assert_eq!(restart_with(3, 16, 50).0, Good);
    assert_eq!(restart_with(6, 70, 10).0, Good);
}

#[test]
fn incomplete_view_gives_no_positive_answer() {
    let after = |change: fn(&mut World)| {
        let mut world = World::new(3, 2);
        change(&mut world);
        world.states()
    };
    assert_eq!(
        after(|world| world.members.nodes[0].role = "voter".into()),
        [Unknown, Unknown, Good, Good]
    );
    assert_eq!(after(|world| world.has_bus = false), [Unknown; 4]);
    assert_eq!(
        after(|world| world.pass(3, "g2")),
        [Unknown, Good, Unknown, Unknown]
    );
    assert_eq!(
        after(|world| world.members.map.rows.clear()),
        [Wait, Wait, Good, Good]
    );
    assert_eq!(
        after(|world| world.node("n2").is_paused = true),
        [Wait, Wait, Good, Good]
    );
    let suspect = |world: &mut World| {
        world.members.nodes[1].gossip = "suspect".into();
        world.pass(3, "n2");
    };
    assert_eq!(after(suspect), [Good, Unknown, Good, Unknown]);
    let world = World::new(3, 2);
    let nothing = Findings::of(&ClusterView {
        members: Err("it is starting"),
        ..world.seen()
    });
    assert!(nothing.answers.iter().all(|answer| answer.state == Unknown));
}

#[test]
fn the_only_node_cannot_be_restarted_without_a_pause() {
    let mut world = World::new(1, 1);
    world.members.standbys.clear();
    assert_eq!(world.states(), [Good, Bad, Good, Good]);
    assert_eq!(world.headline(), "Nothing needs attention.");
}

#[test]
fn lost_state_is_reported_for_an_hour() {
    let mut world = World::new(3, 2);
    world
        .journal
        .add_event(&event(EventKind::StateLost, "n3", "n1", 3_601));
    assert_eq!(world.states(), [Good; 4]);
    world
        .journal
        .add_event(&event(EventKind::StateLost, "n3", "n1", 300));
    world.expect(Missed, Bad, "Yes: Channels have lost their history. All copies of 4 shards were lost 5 min ago. Subscribers received a gap.");
}

#[test]
fn gaps_are_expected_only_if_the_configuration_explains_them() {
    let mut world = World::new(3, 2);
    world.gateway("g1").last_hour.late_resumes = 3;
    world.expect(
        Missed,
        Good,
        "Only by choice: 3 subscribers came back later than the history reaches, in the last hour.",
    );
    world.gateway("g1").last_hour.late_resumes = 0;
    world.gateway("g2").last_hour.gaps_reset = 2;
    world.gateway("g2").gap_in = Some(key("cursors"));
    let gaps = "g2 announced 2 gaps in the last hour, for example in cursors.";
    world.expect(
        Missed,
        Bad,
        &format!("Yes: Subscribers have missed messages. {gaps}"),
    );
    world
        .journal
        .add_event(&event(EventKind::FailedOver, "n3", "n1", 60));
    let by_choice =
        format!("Channels with ack = \"owner\" were reset when their node failed. {gaps}");
    world.expect(Missed, Good, &format!("Only by choice: {by_choice}"));
    world.gateway("g1").last_hour.gaps_expired = 1;
    world.expect(Missed, Bad, &format!("Yes: Subscribers have missed messages. g1 announced 1 gap in the last hour. {by_choice}"));
}

#[test]
fn an_unknown_epoch_is_a_loss_only_if_a_record_confirms_it() {
    let mut world = World::new(3, 2);
    let problems = &mut world.gateway("g1").last_hour;
    (problems.gaps_reset, problems.resumes_reset) = (2, 2);
    (problems.gaps_expired, problems.resumes_expired) = (3, 3);
    let gaps = |count| format!("g1 announced {count} gaps in the last hour.");
    let doubt = |count| {
        format!(
            "Clients resumed with an unknown epoch. Their positions may be from before a loss of history, or from another installation. {}",
            gaps(count)
        )
    };
    world.expect(Missed, Good, &format!("Possibly: {}", doubt(5)));
    assert_eq!(world.headline(), "Nothing needs attention.");

    world.gateway("g1").last_hour.gaps_expired += 4;
    let loss = |count| format!("Subscribers have missed messages. {}", gaps(count));
    world.expect(Missed, Bad, &format!("Yes: {} {}", loss(4), doubt(5)));

    (world.journal).add_event(&event(EventKind::FailedOver, "n3", "n1", 400));
    let choice = format!(
        "Channels with ack = \"owner\" were reset when their node failed. {}",
        gaps(2)
    );
    world.expect(
        Missed,
        Bad,
        &format!("Yes: {} {} {choice}", loss(4), doubt(3)),
    );

    (world.journal).add_event(&event(EventKind::StateLost, "n3", "n1", 300));
    let record = "Channels have lost their history. All copies of 4 shards were lost 5 min ago. Subscribers received a gap.";
    world.expect(Missed, Bad, &format!("Yes: {record} {} {choice}", loss(7)));
}

fn after_the_stop_of_a_gateway(clients: crate::wire::messages::Clients) -> World {
    let mut world = World::new(3, 2);
    world.journal.add(Entry {
        at: event(EventKind::FailedOver, "", "", 30).at,
        what: crate::wire::entry::EventDetails::Gateway {
            gateway: proto::id::GatewayRef {
                id: "g9".parse().unwrap(),
                incarnation: proto::id::Incarnation(1),
            },
            rebirths: 0,
            event: crate::wire::entry::GatewayEvent::Stopped,
            clients,
        },
    });
    world
}

#[test]
fn gaps_of_resumes_outlive_their_gateway() {
    let world = after_the_stop_of_a_gateway(crate::wire::messages::Clients {
        resume_gaps: 2,
        ..Default::default()
    });
    world.expect(
        Missed,
        Good,
        "Possibly: 2 subscribers resumed with a gap, at gateways that have ended.",
    );
}

#[test]
fn resets_stay_a_choice_when_their_gateway_has_ended() {
    let mut world = after_the_stop_of_a_gateway(crate::wire::messages::Clients {
        losses: 4,
        resets: 4,
        ..Default::default()
    });
    let loss = "Yes: Clients missed messages 4 times, at gateways that have ended.";
    world.expect(Missed, Wait, loss);
    (world.journal).add_event(&event(EventKind::FailedOver, "n3", "n1", 60));
    world.expect(Missed, Good, "Only by choice: Channels with ack = \"owner\" were reset when their node failed. Gateways that have ended since announced 4 gaps.");
}

#[test]
fn a_return_from_disk_explains_resets() {
    let mut world = World::new(3, 2);
    world.gateway("g1").last_hour.gaps_reset = 1;
    (world.journal).add_event(&event(EventKind::Restored, "n1", "n1", 60));
    world.expect(Missed, Good, "Only by choice: Channels with ack = \"owner\" were reset when their node failed. g1 announced 1 gap in the last hour.");
}

#[test]
fn the_start_of_a_single_server_explains_resets() {
    let mut world = World::new(1, 1);
    world.members.standbys.clear();
    world.gateway("g1").last_hour.gaps_reset = 3;
    world.expect(Missed, Good, "Only by choice: Channels with ack = \"owner\" were reset when their node failed. g1 announced 3 gaps in the last hour.");
}

#[test]
fn gaps_after_a_failover_to_a_partial_copy_are_not_by_choice() {
    let mut world = World::new(3, 2);
    let failover = event(EventKind::FailedOver, "n3", "n1", 60);
    world.journal.add_event(&failover);
    let loss = Entry::partial_copy(failover.at, failover.to.unwrap(), 4);
    world.journal.add(loss);
    world.gateway("g2").last_hour.gaps_reset = 2;
    world.expect(Missed, Bad, "Yes: Channels have lost their history. Only a partial copy of 4 shards was left 60 s ago. Subscribers of the lost channels received a gap. Subscribers have missed messages. g2 announced 2 gaps in the last hour.");
}

#[test]
fn a_silent_gateway_is_named() {
    let mut world = World::new(3, 2);
    world.members.gateways[0].heard_ms = 2_500;
    world.expect(
        Slow,
        Bad,
        "One gateway: No beats arrive from g1. Clients there receive nothing.",
    );
}

#[test]
fn a_gateway_without_stats_is_not_known_to_serve_before_it_is_declared_dead() {
    for heard_ms in [100, 1_500, 2_500] {
        let mut world = World::new(3, 2);
        world.pass(3, "g2");
        world.members.gateways[1].heard_ms = heard_ms;
        let findings = Findings::of(&world.seen());
        assert_eq!(
            findings.answer(Served).unwrap().state,
            Unknown,
            "{heard_ms}"
        );
    }
}

#[test]
fn outlying_delay_is_slow_after_thirty_seconds() {
    let headline = |first: [u32; 3], second: u32| {
        let mut world = World::new(3, 2);
        world.gateway("g1").delay_trend = first.map(|ms| ms * 1_000).into();
        world.gateway("g2").delay_trend = vec![second * 1_000; 3];
        world.headline()
    };
    assert_eq!(headline([38, 38, 38], 9), "g1 is slow.");
    assert_eq!(headline([300, 300, 300], 300), "g1 and g2 are slow.");
    for (first, second) in [([9, 38, 38], 9), ([38; 3], 20), ([24; 3], 1), ([38; 3], 0)] {
        assert_eq!(headline(first, second), "Nothing needs attention.");
    }
    let mut world = World::new(3, 2);
    world.node("n1").standby_trend = vec![1_000; 3];
    world.node("n2").standby_trend = vec![60_000; 3];
    world.expect(
        Slow,
        Bad,
        "One node: Standbys confirm slowly. Publications of n2 wait up to 60 ms.",
    );
}

#[test]
fn a_slow_channel_is_explained_by_its_longest_stage() {
    let mut world = World::new(3, 2);
    world.node("n1").busy = vec![busy(key("ticker"), 12.0), busy(key("chat"), 500.0)];
    world.node("n1").standby_mean_us = Some(1_000);
    let timing = |writing_ms: u64, subscribers| {
        let (mut timing, ms) = (Timing::default(), Duration::from_millis);
        timing.arrive(ms(3));
        timing.sweep(ms(4 + writing_ms), ms(writing_ms), subscribers);
        timing
    };
    for second in 0..32 {
        assert_eq!(world.states()[3], Good, "after {second} s");
        world.gateway("g1").timings = vec![
            (key("ticker"), timing(34, 40_000)),
            (key("chat"), timing(1, 9)),
        ];
        world.gateway("g2").timings = vec![(key("ticker"), timing(5, 6_000))];
        world.pass(1, "");
    }
    world.expect(
        Slow,
        Bad,
        "One channel: ticker is slow. Deliveries take up to 38 ms.",
    );
    let of =
        |channel| ChannelFindings::of(&world.stats_cache, &key(channel), &"n1".parse().unwrap());
    let ticker = of("ticker");
    assert_eq!(ticker.say, "Slow for 30 s: crowded gateway");
    let stages: Vec<_> = ticker.path.iter().map(|stage| stage.mean_us).collect();
    assert_eq!(stages, [3_000, 1_000, 34_000]);
    assert_eq!(ticker.gateways["g2"].subscribers, Some(6_000));
    assert_eq!(of("chat").say, "Hot: many publications");
}

#[test]
fn numbers_and_names_are_readable() {
    assert_eq!(
        [1, 100, 1_234_567].map(shards),
        ["1 shard", "100 shards", "1,234,567 shards"]
    );
    assert_eq!(
        [420, 38_400, 1_240_000].map(duration),
        ["0.4 ms", "38 ms", "1.2 s"]
    );
    assert_eq!(
        list(&["a", "b", "c", "d", "e", "f"]),
        "a, b, c, d and 2 more"
    );
    assert_eq!(ago(before(0), before(7_300)), "2 h ago");
}
