//! Members of channels that only count them.

use proto::position::{Gap, GapReason};
use proto::presence::{Change, Member, User, Users};
use proto::publication::Body;

use super::*;
use crate::protocol::{Encoding, Recover, Subscription};
use crate::step::Resumption;
use crate::workers::Workers;

fn room() -> ChannelKey {
    ChannelKey {
        channel: "presence-room".parse().unwrap(),
        ..key()
    }
}

fn user(id: &str) -> User {
    User {
        id: id.into(),
        info: None,
    }
}

fn join(bench: &mut Bench, client: ConnectionIndex, recover: Recover, id: &str) {
    let subscription = Subscription {
        recover,
        ..Subscription::new(
            allowed(room().channel.as_str()),
            Encoding::named(if recover == Recover::No {
                "pusher"
            } else {
                "pusher-positioned"
            }),
        )
    };
    bench
        .worker
        .perform(client, Task::Join(subscription, user(id)));
    bench.worker.settle(&mut bench.effects);
}

/// A worker with one member, and the socket of the member.
pub(super) fn with_member(slow: Slow) -> (Bench, ConnectionIndex, Socket) {
    with_member_of(slow, Presence::Count)
}

fn with_member_of(slow: Slow, presence: Presence) -> (Bench, ConnectionIndex, Socket) {
    let mut bench = Bench::with_presence(slow, presence);
    let (client, socket) = bench.connect();
    join(&mut bench, client, Recover::OptIn, "me");
    let Some(edge::Input::Follow { worker, follow, .. }) = bench.worker.next_for_edge() else {
        panic!("the edge follows the channel");
    };
    let Some(edge::Input::Attend { place, member, .. } | edge::Input::Enter { place, member, .. }) =
        bench.worker.next_for_edge()
    else {
        panic!("the edge receives the member");
    };
    let attached = Step::Attached {
        worker,
        follow,
        position: at(0),
        kept: None,
    };
    bench.step_of(room(), attached);
    let welcome = Step::Welcome {
        place,
        connection: member.connection,
        position: at(0),
        users: Arc::new([user("me"), user("other")].into_iter().collect::<Users>()),
        count: (presence == Presence::Count).then_some(123_456),
        kept: None,
        missed: None,
    };
    bench.step_of(room(), welcome);
    bench.run();
    (bench, client, socket)
}

#[test]
fn a_member_receives_the_number_and_a_sample() {
    let (_, _, socket) = with_member(Slow::Disconnect);
    let written = socket.take(usize::MAX);
    let presence =
        r#"{\"count\":123456,\"ids\":[\"me\",\"other\"],\"hash\":{\"me\":null,\"other\":null}}"#;
    assert!(written.contains(presence), "{written}");
}

#[test]
fn the_number_follows_although_the_app_does_not_count_subscribers() {
    let (mut bench, client, socket) = with_member(Slow::Disconnect);
    socket.take(usize::MAX);
    let count = Step::Count {
        workers: Workers::only(WorkerId(0)),
        position: at(0),
        count: 123_457,
    };
    bench.step_of(room(), count);
    bench.run();
    let written = socket.take(usize::MAX);
    assert!(written.contains(r#"{\"subscription_count\":123457}"#));
    let reported = |bench: &mut Bench| {
        while bench.worker.tick(NOW, 100, &mut bench.effects) {}
        match bench.worker.next_for_edge() {
            Some(edge::Input::Counts { counts, .. }) => {
                Vec::from_iter(counts.into_iter().map(|(key, own)| (key, own.count)))
            }
            other => panic!("numbers are expected, got {other:?}"),
        }
    };
    assert_eq!(reported(&mut bench), [(room(), 1)]);
    let (second, _) = bench.connect();
    join(&mut bench, second, Recover::No, "other");
    bench.worker.next_for_edge();
    assert_eq!(reported(&mut bench), [(room(), 2)]);
    bench.worker.lost(client, &mut bench.effects);
    bench.worker.next_for_edge();
    assert_eq!(reported(&mut bench), [(room(), 1)]);
}

/// A gateway of the preview release, or one with another configuration, reports members.
#[test]
fn a_member_that_has_missed_changes_of_a_list_does_not_receive_them() {
    let (mut bench, client, socket) = with_member(Slow::Gap);
    socket.take(0);
    for offset in 1..=5 {
        bench.publish_to(room(), offset, "x".repeat(500));
    }
    socket.take(usize::MAX);
    bench.worker.writable(client, &mut bench.effects);
    let Some(edge::Input::Resume { cursor, .. }) = bench.worker.next_for_edge() else {
        panic!("the edge is asked for what the member missed");
    };
    socket.take(usize::MAX);
    let member = Member {
        connection: "1.2".parse().unwrap(),
        user: user("other"),
    };
    let change = Change::Came {
        member,
        is_first: true,
    };
    let publication = Publication {
        offset: cursor.offset.next(),
        body: Body::Member(change),
        accepted_at: UnixTime(0),
    };
    let resumed = Step::Resumed {
        worker: WorkerId(0),
        cursor,
        resumption: Resumption::Whole(vec![Arc::new(publication)]),
        changes_after: Offset::ZERO,
    };
    bench.step_of(room(), resumed);
    bench.run();
    let written = socket.take(usize::MAX);
    assert!(written.contains("dunlin:position"), "{written}");
    assert!(!written.contains("member_added"), "{written}");
}

#[test]
fn after_a_gap_only_a_member_with_a_list_is_disconnected() {
    for presence in [Presence::Count, Presence::List] {
        let (mut bench, client, socket) = with_member_of(Slow::Gap, presence);
        socket.take(0);
        for offset in 1..=5 {
            bench.publish_to(room(), offset, "x".repeat(500));
        }
        socket.take(usize::MAX);
        bench.worker.writable(client, &mut bench.effects);
        let Some(edge::Input::Resume { cursor, .. }) = bench.worker.next_for_edge() else {
            panic!("the edge is asked for what the member missed");
        };
        let gap = Gap {
            reason: GapReason::Expired,
            earliest: Offset(5),
            latest: at(5),
        };
        let resumed = Step::Resumed {
            worker: WorkerId(0),
            cursor,
            resumption: Resumption::Gap(gap),
            changes_after: Offset::ZERO,
        };
        bench.step_of(room(), resumed);
        bench.run();
        let has_list = presence == Presence::List;
        assert_eq!(socket.take(usize::MAX).contains("dunlin:gap"), !has_list);
        assert_eq!(
            bench.effects.contains(&Effect::Count(Count::CutOff)),
            has_list
        );
    }
}

/// The change reaches the member at once, and also waits for a sweep.
#[test]
fn a_member_that_catches_up_is_notified_once_of_a_change_of_the_list() {
    let (mut bench, client, socket) = with_member_of(Slow::Gap, Presence::List);
    socket.take(0);
    for offset in 1..=5 {
        bench.publish_to(room(), offset, "x".repeat(500));
    }
    socket.take(usize::MAX);
    bench.worker.writable(client, &mut bench.effects);
    let change = Step::Members {
        workers: Workers::only(WorkerId(0)),
        position: at(5),
        came: Vec::new(),
        went: vec!["other".into()],
    };
    bench.step_of(room(), change);
    for _ in 0..2 {
        let Some(edge::Input::Resume { cursor, .. }) = bench.worker.next_for_edge() else {
            break;
        };
        let gap = Gap {
            reason: GapReason::Forgotten,
            earliest: Offset(5),
            latest: at(5),
        };
        let resumed = Step::Resumed {
            worker: WorkerId(0),
            cursor,
            resumption: Resumption::Gap(gap),
            changes_after: Offset::ZERO,
        };
        bench.step_of(room(), resumed);
        bench.run();
    }
    let written = socket.take(usize::MAX);
    assert_eq!(written.matches("member_removed").count(), 1, "{written}");
    assert!(written.contains("dunlin:gap"), "{written}");
}

#[test]
fn a_list_that_cannot_fit_is_not_encoded_and_operators_learn_of_it() {
    let (mut bench, _, slow) = with_member_of(Slow::Disconnect, Presence::List);
    slow.take(0);
    bench.publish_to(room(), 1, "x");
    let (client, socket) = bench.connect();
    join(&mut bench, client, Recover::No, "late");
    let Some(edge::Input::Enter { place, member, .. }) = bench.worker.next_for_edge() else {
        panic!("the edge receives the member");
    };
    let users = Users::from_iter((0..2_000).map(|number| user(&number.to_string())));
    let reported = Effect::TooLarge(users.bytes());
    let welcome = Step::Welcome {
        place,
        connection: member.connection,
        position: at(1),
        users: Arc::new(users),
        count: None,
        kept: None,
        missed: None,
    };
    bench.step_of(room(), welcome);
    bench.run();
    let written = socket.take(0);
    assert!(written.contains("4100") && !written.contains("subscription_succeeded"));
    assert!(bench.effects.contains(&reported));
}

#[test]
fn only_a_listed_member_needs_joins_and_is_disconnected_without_them() {
    let message =
        |offset| Publication::of_owner(Offset(offset), Body::Message(Content::new("e", "d")));
    // With whether the answer has a hole, and whether the member is disconnected.
    for (presence, has_hole, is_cut_off) in [
        (Presence::List, true, true),
        (Presence::List, false, false),
        (Presence::Count, true, false),
    ] {
        let (mut bench, client, socket) = with_member_of(Slow::Gap, presence);
        socket.take(0);
        (1..=9).for_each(|offset| bench.publish_to(room(), offset, "x".repeat(500)));
        socket.take(usize::MAX);
        bench.worker.writable(client, &mut bench.effects);
        let Some(edge::Input::Resume { cursor, .. }) = bench.worker.next_for_edge() else {
            panic!("the edge is asked for what the member missed");
        };
        let offsets = (cursor.offset.0 + 1..=9).filter(|offset| !has_hole || *offset != 8);
        let resumed = Step::Resumed {
            worker: WorkerId(0),
            cursor,
            resumption: Resumption::Whole(offsets.map(message).map(Arc::new).collect()),
            changes_after: Offset(9),
        };
        bench.step_of(room(), resumed);
        bench.run();
        assert_eq!(
            bench.effects.contains(&Effect::Count(Count::CutOff)),
            is_cut_off
        );
    }
}
