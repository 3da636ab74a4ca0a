//! Gateways, conditions and losses.

use proto::condition::{Condition, Depth, Impact};
use proto::inspection::EventKind;

use super::{Bad, Good, Missed, Served, Slow, Unknown, Wait};
use crate::status::findings::Findings;
use crate::wire::entry::{Entry, EventDetails, GatewayEvent};
use crate::world::{World, before, event, notice};

fn condition(summary: &str, impact: Impact, depth: Depth, subjects: &[&str]) -> Condition {
    let cause = |subject: &&str| ((*subject).to_owned(), "it is broken".to_owned());
    Condition {
        name: summary.to_lowercase(),
        impact,
        depth,
        summary: summary.into(),
        step: "Mend it.".into(),
        alert: None,
        lasted_s: 3,
        count: subjects.len(),
        causes: subjects.iter().map(cause).collect(),
    }
}

impl World {
    /// An event of g3, which has five clients that cannot resume.
    fn happened(&mut self, event: GatewayEvent, incarnation: u64, secs: u64) {
        self.happened_to("g3", event, incarnation, secs);
    }

    fn happened_to(&mut self, name: &str, event: GatewayEvent, incarnation: u64, secs: u64) {
        let notice = notice(name, incarnation, 5).gateway.unwrap();
        let what = EventDetails::Gateway {
            gateway: notice.gateway,
            rebirths: 0,
            event,
            clients: notice.clients,
        };
        self.journal.add(Entry {
            at: before(secs),
            what,
        });
    }
}

#[test]
fn serving_needs_a_ready_gateway_with_room() {
    let mut world = World::new(3, 2);
    world.gateway("g1").is_full = true;
    assert_eq!(world.states(), [Good; 4]);
    world.gateway("g2").not_ready = Some("it has no apps".into());
    assert_eq!(
        world.headline(),
        "All gateways are full. Add a gateway, or raise connections_max."
    );
    world.gateway("g1").drains = true;
    world.expect(Served, Bad, "No: No gateway is ready. g1: it is stopping.");
    world.members.gateways.clear();
    world.expect(
        Served,
        Bad,
        "No: No gateway is running. Clients and backends cannot connect.",
    );
    assert_eq!(world.states()[1], Good, "a node can still be restarted");
}

#[test]
fn a_numeric_app_does_not_look_like_a_count() {
    let mut world = World::new(3, 2);
    let refused = condition("Requests are refused", Impact::Risk, Depth::Cause, &["1"]);
    world.gateway("g1").conditions = vec![refused];
    assert_eq!(
        world.headline(),
        "Requests are refused (id 1 at g1). Mend it."
    );
}

#[test]
fn causes_precede_symptoms_and_risks_only_need_attention() {
    let mut world = World::new(3, 2);
    let expires = condition("A certificate expires", Impact::Risk, Depth::Cause, &[""]);
    world.gateway("g1").conditions = vec![expires.clone()];
    world.gateway("g2").conditions = vec![expires];
    assert_eq!(world.states(), [Good; 4]);
    assert_eq!(
        world.headline(),
        "A certificate expires (at g1 and g2). Mend it."
    );
    let fail = condition(
        "Requests fail",
        Impact::Outage,
        Depth::Symptom,
        &["chat", "shop"],
    );
    world.gateway("g1").conditions.push(fail);
    assert_eq!(world.headline(), "Requests fail (2 in all). Mend it.");
    world.node("n2").conditions = vec![condition(
        "A disk is full",
        Impact::Outage,
        Depth::Cause,
        &["/data"],
    )];
    world.expect(
        Served,
        Bad,
        "No: A disk is full. /data, at n2: it is broken.",
    );
    let conditions = Findings::of(&world.seen()).conditions;
    let lines: Vec<_> = conditions
        .iter()
        .map(|problem| problem.lines.len())
        .collect();
    assert_eq!(lines, [1, 2, 1]);
}

#[test]
fn a_process_names_its_own_outage_although_no_node_answers() {
    let mut world = World::new(3, 2);
    world.conditions = vec![condition(
        "NATS refuses",
        Impact::Outage,
        Depth::Cause,
        &[""],
    )];
    let mut seen = world.seen();
    seen.members = Err("the request timed out");
    let findings = Findings::of(&seen);
    assert_eq!(findings.headline, "NATS refuses (at n1). Mend it.");
    assert_eq!(findings.answers[0].state, Bad);
}

#[test]
fn certain_and_possible_losses_are_told_apart() {
    let mut world = World::new(3, 2);
    world.node("n1").conditions = vec![condition(
        "Redis stalled",
        Impact::PossibleLoss,
        Depth::Cause,
        &[""],
    )];
    world.expect(Missed, Bad, "Possibly: Redis stalled. At n1: it is broken.");
    world.gateway("g1").last_hour.plain_slow = 2;
    let slow = "2 clients read too slowly and missed messages. They cannot resume, and g1 disconnected them in the last hour.";
    world.expect(
        Missed,
        Bad,
        &format!("Yes: Redis stalled. At n1: it is broken. {slow}"),
    );
    world.node("n1").conditions.clear();
    world.expect(Missed, Good, &format!("Yes: {slow}"));
}

#[test]
fn silent_gateway_is_named_until_its_clients_are_at_other_gateways() {
    let mut world = World::new(3, 2);
    world.happened(GatewayEvent::Failed, 1, 30);
    for name in ["g1", "g2"] {
        let gateway = world.gateway(name);
        gateway.clients_trend = vec![gateway.clients; 20];
    }
    assert_eq!(world.states()[0], Unknown);
    world.gateway("g1").clients += 5;
    assert_eq!(world.states()[0], Good);
    // They have left again.
    let gateway = world.gateway("g1");
    gateway.clients_trend.push(gateway.clients);
    gateway.clients -= 5;
    assert_eq!(world.states()[0], Good);
}

#[test]
fn a_node_that_has_just_started_misses_the_gateways_of_its_journal() {
    let served = |gateway: &str, node_started_s| {
        let mut world = World::new(3, 2);
        world.happened_to(gateway, GatewayEvent::Started, 1, 500);
        (world.journal).add_event(&event(EventKind::Started, "", "n1", node_started_s));
        world.states()[0]
    };
    assert_eq!(served("g3", 1), Unknown);
    assert_eq!(served("g2", 1), Good);
    assert_eq!(served("g3", 60), Good, "it would have recorded a failure");
}

#[test]
fn silent_gateway_is_a_possible_loss_until_it_is_replaced() {
    let after = |events: &[(GatewayEvent, u64, u64)]| {
        let mut world = World::new(3, 2);
        for (event, incarnation, secs) in events {
            world.happened(*event, *incarnation, *secs);
        }
        let answers = Findings::of(&world.seen()).answers;
        (answers[0].state, answers[2].state, answers[2].say.clone())
    };
    let failed = |secs| (GatewayEvent::Failed, 1, secs);
    let possibly = || "Possibly".to_owned();
    assert_eq!(after(&[failed(599)]), (Unknown, Bad, possibly()));
    assert_eq!(after(&[failed(600)]), (Good, Bad, possibly()));
    assert_eq!(
        after(&[failed(9), (GatewayEvent::Started, 2, 5)]),
        (Good, Bad, possibly())
    );
    assert_eq!(
        after(&[failed(9), (GatewayEvent::Returned, 1, 5)]),
        (Good, Good, "No".into())
    );
    assert_eq!(after(&[failed(3_600)]), (Good, Good, "No".into()));
    assert_eq!(
        after(&[(GatewayEvent::Stopped, 1, 5)]),
        (Good, Good, possibly())
    );
}

#[test]
fn a_long_delay_is_never_called_not_slow() {
    let mut world = World::new(3, 2);
    world.gateway("g1").delay_p99_us = Some(2_500_000);
    world.expect(
        Slow,
        Good,
        "Briefly: Deliveries took up to 2.5 s in the last 10 seconds. That has not lasted.",
    );
}

#[test]
fn long_names_are_counted_in_the_headline_and_listed_below() {
    let mut world = World::new(3, 3);
    for (number, gateway) in world.members.gateways.iter_mut().enumerate().skip(1) {
        gateway.name = format!("dunlin-gateway-664447648c-76fk{number}")
            .parse()
            .unwrap();
        gateway.heard_ms = 2_500;
    }
    let findings = Findings::of(&world.seen());
    assert_eq!(findings.headline, "No beats arrive from 2 gateways.");
    assert!(
        findings.answers[3]
            .why
            .ends_with("76fk1 and dunlin-gateway-664447648c-76fk2.")
    );
}

#[test]
fn clients_may_have_missed_messages_if_gateways_were_full_after_the_end_of_theirs() {
    let is_named = |period| {
        let mut world = World::new(3, 2);
        world.happened(GatewayEvent::Stopped, 1, 1_000);
        world.gateway("g1").full_periods = vec![period];
        let named = world.headline()
            == "Clients lost g3 16 min ago, and other gateways then refused clients for lack of room.";
        assert_eq!(
            world.states()[2],
            if named { Wait } else { Good },
            "{}",
            world.headline()
        );
        named
    };
    let periods = [
        (2_000, 1_001),
        (2_000, 1_000),
        (990, 0),
        (700, 600),
        (699, 0),
    ];
    assert_eq!(periods.map(is_named), [false, true, true, true, false]);
}

#[test]
fn a_gateway_that_stops_or_has_just_started_owes_no_figures() {
    let calm = "Nothing needs attention.";
    for (event, secs, headline) in [
        (GatewayEvent::Stopped, 200, calm),
        (GatewayEvent::Started, 4, calm),
        (GatewayEvent::Started, 5, "No figures arrive from g3."),
    ] {
        let mut world = World::new(3, 3);
        world.happened(event, 1, secs);
        world.members.gateways[2].heard_ms = if event == GatewayEvent::Stopped {
            3_000
        } else {
            0
        };
        world.pass(4, "g3");
        assert_eq!(world.headline(), headline, "{event:?}");
    }
}

#[test]
fn earlier_settings_are_expected_only_while_a_rollout_goes_on() {
    let alarm = "restart_needed (at g1). Mend it.";
    let calm = "Processes restart. Some still have the earlier settings.";
    for (secs, headline) in [(119, calm), (120, alarm)] {
        let mut world = World::new(3, 2);
        world.happened(GatewayEvent::Stopped, 1, secs);
        world.gateway("g1").conditions = vec![condition(
            "restart_needed",
            Impact::Risk,
            Depth::Cause,
            &[""],
        )];
        assert_eq!(world.headline(), headline);
        assert_eq!(Findings::of(&world.seen()).conditions.len(), 1);
    }
}

#[test]
fn the_headline_names_the_gateway_and_the_node_of_a_lost_machine() {
    let mut world = World::new(3, 2);
    world.happened(GatewayEvent::Failed, 1, 10);
    let of_gateway = world.headline();
    assert!(of_gateway.starts_with("g3 fell silent"), "{of_gateway}");
    for (_, row) in &mut world.members.map.rows {
        row.owner %= 2;
    }
    world.members.nodes[2].shards = 0;
    world.members.nodes[2].gossip = "down".into();
    assert_eq!(world.headline(), of_gateway + " n3 fell silent too.");
}

#[test]
fn an_earlier_loss_does_not_hide_the_death_of_a_node() {
    let mut world = World::new(3, 2);
    world.happened(GatewayEvent::Failed, 1, 1_800);
    let of_loss = world.headline();
    assert!(of_loss.starts_with("5 clients may have"), "{of_loss}");
    for (_, row) in &mut world.members.map.rows {
        row.owner %= 2;
    }
    world.members.nodes[2].shards = 0;
    world.members.nodes[2].gossip = "down".into();
    assert_eq!(
        world.headline(),
        of_loss + " n3 does not respond. Other nodes serve all shards."
    );
}

#[test]
fn an_earlier_loss_hides_no_condition_and_the_headline_repeats_none() {
    let expires = condition("A certificate expires", Impact::Risk, Depth::Cause, &[""]);
    let lags = Condition {
        name: "runtime_lag".into(),
        ..condition("A process lags", Impact::Risk, Depth::Cause, &[""])
    };
    let (of_expiry, of_lag) = (
        " A certificate expires (at g1). Mend it.",
        " A process lags (at g1). Mend it.",
    );
    for (conditions, rest) in [
        (vec![expires.clone()], of_expiry.to_owned()),
        (vec![lags.clone()], of_lag.to_owned()),
        (vec![lags, expires], format!("{of_lag}{of_expiry}")),
    ] {
        let mut world = World::new(3, 2);
        world.happened(GatewayEvent::Failed, 1, 1_800);
        let of_loss = world.headline();
        world.gateway("g1").conditions = conditions;
        assert_eq!(world.headline(), of_loss + &rest);
    }
}

#[test]
fn silent_gateways_are_named_in_the_order_of_their_names() {
    for names in [["g3", "g4"], ["g4", "g3"]] {
        let mut world = World::new(3, 2);
        for name in names {
            world.happened_to(name, GatewayEvent::Failed, 1, 10);
        }
        let headline = world.headline();
        assert!(headline.starts_with("g3 and g4 fell silent"), "{headline}");
        assert!(headline.contains("whether they have"), "{headline}");
    }
}
