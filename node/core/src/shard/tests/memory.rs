use proto::channel::ChannelName;

use super::*;
use crate::budget::{Budget, Kind, PartlyRefused, Refused};

fn usage(shard: &Shard) -> Usage {
    let (mut counted, mut found) = (Usage::default(), Usage::default());
    shard.measure(&mut counted);
    shard.recount_memory(&mut found);
    assert_eq!(counted, found);
    assert_eq!(counted.total(), shard.memory());
    counted
}

fn tick(shard: &mut Shard, at: u64) {
    shard.handle(Timestamp(at), Input::Tick, &mut Vec::new());
}

/// Evicts until a tiny budget is satisfied.
fn evict_all(shard: &mut Shard, at: u64) {
    let mut budget = Budget::new(Some(10));
    for _ in 0..10 {
        let mut pressure = budget.report(0, usage(shard));
        shard.evict_as_owner(Timestamp(at), &mut pressure.eviction);
    }
}

fn refuse_all(shard: &mut Shard) {
    let refusals = Refusals {
        own: Refused::All,
        ..Refusals::default()
    };
    shard.handle(
        Timestamp(0),
        Input::Refusals(Arc::new(refusals)),
        &mut Vec::new(),
    );
}

#[test]
fn refused_clients_create_no_channel_by_joining_or_leaving_but_users_connect() {
    let mut shard = shard();
    let refusals = Refusals {
        partly: PartlyRefused {
            anonymous: Refused::All,
            ..PartlyRefused::default()
        },
        ..Refusals::default()
    };
    shard.handle(
        Timestamp(0),
        Input::Refusals(Arc::new(refusals)),
        &mut Vec::new(),
    );
    ask(&mut shard, 0, gateway(1), join("c", 1, None));
    ask(&mut shard, 0, gateway(1), leave("c", 2));
    assert_eq!(usage(&shard).of(Some(&key("c").app)).get(Kind::Channels), 0);
    ask(
        &mut shard,
        0,
        gateway(1),
        join("#server-to-user-42", 3, None),
    );
    ask(&mut shard, 0, gateway(1), publish("of-backend", 1));
    let Request::Join(usual) = join("signed", 4, None) else {
        unreachable!()
    };
    let is_signed = true;
    ask(
        &mut shard,
        0,
        gateway(1),
        Request::Join(Join { is_signed, ..usual }),
    );
    for name in ["#server-to-user-42", "of-backend", "signed"] {
        assert!(shard.channels.get(&key(name)).is_some(), "{name}");
    }
}

#[test]
fn commands_are_refused_only_for_their_own_allowance_and_are_in_no_checkpoint() {
    let session = ChannelKey {
        channel: ChannelName::of_hashed_session([7; 64]),
        ..key("c")
    };
    for (anonymous, commands, is_kept) in [
        (Refused::All, Refused::None, true),
        (Refused::None, Refused::All, false),
    ] {
        let mut shard = shard();
        let Request::Join(usual) = join("c", 1, None) else {
            unreachable!()
        };
        let key = session.clone();
        ask(
            &mut shard,
            0,
            gateway(1),
            Request::Join(Join { key, ..usual }),
        );
        let refusals = Arc::new(Refusals {
            partly: PartlyRefused {
                anonymous,
                commands,
                ..PartlyRefused::default()
            },
            ..Refusals::default()
        });
        shard.handle(Timestamp(0), Input::Refusals(refusals), &mut Vec::new());
        let command = Request::Publish(Publish {
            place: place(1),
            key: session.clone(),
            content: Content::new("e", "a token"),
            accepted_at: UnixTime(0),
            idempotency: None,
        });
        ask(&mut shard, 0, gateway(1), command);
        let account = usage(&shard).of(Some(&session.app));
        assert_eq!(account.get(Kind::Commands) > 0, is_kept);
        assert_eq!(account.get(Kind::Repair), 0);
        let written = rmp_serde::to_vec(&shard.checkpoint(Timestamp(0))).unwrap();
        assert!(!String::from_utf8_lossy(&written).contains("a token"));
    }
}

#[test]
fn the_counters_return_to_zero() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("c", 1, None));
    ask(&mut shard, 0, gateway(1), publish("c", 1));
    ask(&mut shard, 0, gateway(1), publish("cache-c", 2));
    keyed(&mut shard, 0, 1, 3, 1, 0);
    let account = usage(&shard).of(Some(&key("c").app));
    for kind in [
        Kind::History,
        Kind::Repair,
        Kind::Keys,
        Kind::Cache,
        Kind::Channels,
    ] {
        assert!(account.get(kind) > 0, "{kind:?}");
    }
    ask(&mut shard, 0, gateway(1), leave("c", 2));
    for hours in [1, 2, 30] {
        tick(&mut shard, hours * 3_600_000);
    }
    assert_eq!(usage(&shard), Usage::default());
}

#[test]
fn the_repair_log_is_evicted_only_where_no_gateway_follows() {
    let mut shard = shard();
    let start = joined(ask(&mut shard, 0, gateway(1), join("followed", 1, None))).position;
    ask(&mut shard, 0, gateway(1), publish("followed", 1));
    ask(&mut shard, 0, gateway(1), publish("unfollowed", 2));
    evict_all(&mut shard, 1);
    let missed = |shard: &Shard| {
        shard
            .since(&key("followed"), Since::Delivered(start))
            .unwrap()
            .1
    };
    assert!(matches!(missed(&shard), MissedPublications::Publications(all) if all.len() == 1));
    assert_eq!(
        (shard.channels(), shard.channels.repair_log().count()),
        (1, 1)
    );

    tick(&mut shard, 11_000);
    evict_all(&mut shard, 11_000);
    assert!(
        matches!(missed(&shard), MissedPublications::Gap(gap) if gap.reason == GapReason::Expired)
    );
}

#[test]
fn a_full_node_refuses_only_what_is_new() {
    let mut shard = shard();
    let position = accepted(&ask(&mut shard, 0, gateway(1), publish("old", 1)));
    refuse_all(&mut shard);
    let counted = Decision::Count(Count::MemoryRefused(key("c").app));
    for request in [publish("old", 2), join("new", 1, None)] {
        assert_eq!(ask(&mut shard, 0, gateway(1), request)[0], counted);
    }
    assert_eq!(
        accepted(&ask(&mut shard, 0, gateway(1), publish("old", 1))),
        position
    );
    assert_eq!(
        joined(ask(&mut shard, 0, gateway(1), join("old", 2, None))).position,
        position
    );
    joined(ask(
        &mut shard,
        0,
        gateway(1),
        join("restated", 3, Some(position)),
    ));
    assert_eq!(shard.channels(), 2);
}
