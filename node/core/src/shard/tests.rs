mod branches;
mod feeding;
mod memory;
mod probing;
mod revoking;

use std::time::Duration;

use proto::channel::ChannelKey;
use proto::message::{MissedPublications, Published, Reply, Since};
use proto::position::Epoch;

use super::channels::{CHANNELS_MAX, REPAIR_BYTES_MAX};
use super::idempotency;
use super::*;
use crate::budget::Usage;
use proto::content::{Content, Keeping, Publisher};
use proto::id::Incarnation;
use proto::message::{
    Digest, Idempotency, Join, Joined, Leave, Publish, Query, QueryAnswer, QueryKind, RestateEnd,
    SequenceNumber,
};
use proto::namespace::{HistoryLimits, Namespace, Standby};
use proto::position::{GapReason, Offset, Position};
use proto::time::UnixTime;

const SHARD: ShardId = ShardId(7);
const FENCE: Fence = Fence(3);

fn shard_with(history: HistoryLimits) -> Shard {
    let tenure = Tenure {
        shard: SHARD,
        fence: FENCE,
        owner: NodeRef {
            id: "n".parse().unwrap(),
            incarnation: Incarnation(1),
        },
        cluster: ClusterUuid(9),
    };
    let rule = Namespace {
        slow: Default::default(),
        presence: Default::default(),
        client_history: Default::default(),
        is_durable: false,
        pattern: "*".into(),
        app: None,
        history,
        standby: Standby::Prefer,
    };
    Shard::new(tenure, Arc::new(Namespaces::new(vec![rule])))
}

fn shard() -> Shard {
    shard_with(HistoryLimits::default())
}

fn gateway(incarnation: u64) -> GatewayRef {
    GatewayRef {
        id: "g".parse().unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

fn key(channel: &str) -> ChannelKey {
    ChannelKey {
        app: "app".parse().unwrap(),
        channel: channel.parse().unwrap(),
    }
}

fn place(sequence: u64) -> SequenceNumber {
    SequenceNumber {
        shard: SHARD,
        fence: FENCE,
        sequence,
        low_mark: 1,
    }
}

fn publish(channel: &str, sequence: u64) -> Request {
    Request::Publish(Publish {
        place: place(sequence),
        key: key(channel),
        content: Content::new("e", format!("{sequence}")),
        accepted_at: UnixTime(0),
        idempotency: None,
    })
}

fn join(channel: &str, version: u64, have: Option<Position>) -> Request {
    join_since(channel, version, have.map_or(Since::Now, Since::Delivered))
}

fn join_since(channel: &str, version: u64, since: Since) -> Request {
    Request::Join(Join {
        shard: SHARD,
        fence: FENCE,
        key: key(channel),
        count: 1,
        since,
        version,
        is_counted: false,
        bytes_max: None,
        is_signed: false,
        counted: 0,
    })
}

fn leave(channel: &str, version: u64) -> Request {
    Request::Leave(Leave {
        shard: SHARD,
        fence: FENCE,
        key: key(channel),
        version,
        is_unanswered: false,
    })
}

fn ask(shard: &mut Shard, at: u64, from: GatewayRef, request: Request) -> Vec<Decision> {
    let mut effects = Vec::new();
    shard.handle(
        Timestamp(at),
        Input::Request { from, request },
        &mut effects,
    );
    effects
}

fn only_reply(effects: Vec<Decision>) -> Reply {
    match <[Decision; 1]>::try_from(effects) {
        Ok([Decision::Reply { reply, .. } | Decision::Acknowledge { reply, .. }]) => reply,
        other => panic!("one reply expected, got {other:?}"),
    }
}

fn joined(effects: Vec<Decision>) -> Joined {
    match only_reply(effects) {
        Reply::Joined {
            result: Ok(joined), ..
        } => joined,
        other => panic!("a join expected, got {other:?}"),
    }
}

fn accepted(effects: &[Decision]) -> Position {
    match effects.last() {
        Some(Decision::Acknowledge {
            reply:
                Reply::Published {
                    result: Ok(Published::Accepted { position, .. }),
                    ..
                },
            ..
        }) => *position,
        other => panic!("an acknowledgement expected, got {other:?}"),
    }
}

#[test]
fn a_publication_is_delivered_before_it_is_acknowledged() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("c", 1, None));
    let effects = ask(&mut shard, 0, gateway(1), publish("c", 1));
    let [
        Decision::Deliver { to, entry, .. },
        Decision::Acknowledge { .. },
    ] = &effects[..]
    else {
        panic!("deliver, then reply: {effects:?}");
    };
    assert_eq!(to.iter().collect::<Vec<_>>(), [&gateway(1)]);
    assert_eq!(
        (entry.shard, entry.fence, entry.publication.offset),
        (SHARD, FENCE, Offset(1))
    );
    assert_eq!(accepted(&effects).epoch, entry.epoch);
}

#[test]
fn a_channel_without_followers_has_no_recipients() {
    let mut shard = shard();
    let effects = ask(&mut shard, 0, gateway(1), publish("c", 1));
    assert!(matches!(&effects[0], Decision::Deliver { to, .. } if to.iter().next().is_none()));
}

#[test]
fn offsets_are_contiguous_per_channel() {
    let mut shard = shard();
    let channels = ["a", "b", "a", "a", "b"];
    let offsets: Vec<u64> = (1..)
        .zip(channels)
        .map(|(sequence, channel)| {
            accepted(&ask(&mut shard, 0, gateway(1), publish(channel, sequence)))
                .offset
                .0
        })
        .collect();
    assert_eq!(offsets, [1, 1, 2, 3, 2]);
}

#[test]
fn a_repeated_publish_is_answered_like_the_first_and_delivered_once() {
    let mut shard = shard();
    let first = ask(&mut shard, 0, gateway(1), publish("c", 1));
    let again = ask(&mut shard, 0, gateway(1), publish("c", 1));
    assert_eq!(again[..], first[1..]);
}

#[test]
fn a_skip_closes_its_place() {
    let mut shard = shard();
    let skipped = only_reply(ask(&mut shard, 0, gateway(1), Request::Skip(place(1))));
    assert_eq!(
        skipped,
        Reply::Published {
            shard: SHARD,
            sequence: 1,
            result: Ok(Published::Skipped)
        }
    );
    // The skipped publish arrives later, and stays skipped.
    let late = only_reply(ask(&mut shard, 0, gateway(1), publish("c", 1)));
    assert_eq!(late, skipped);
    assert_eq!(
        accepted(&ask(&mut shard, 0, gateway(1), publish("c", 2))).offset,
        Offset(1)
    );
}

#[test]
fn a_stale_fence_is_refused_with_the_right_one() {
    let mut shard = shard();
    let mut request = publish("c", 1);
    if let Request::Publish(publish) = &mut request {
        publish.place.fence = Fence(2);
    }
    let Reply::Published {
        result: Err(Refusal::NotOwner { owner, fence }),
        ..
    } = only_reply(ask(&mut shard, 0, gateway(1), request))
    else {
        panic!("refused");
    };
    assert_eq!((owner.id.as_str(), fence), ("n", FENCE));
    assert_eq!(shard.channels(), 0, "nothing was published");
}

#[test]
fn a_join_returns_missed_publications_and_the_link_delivers_the_rest() {
    let mut shard = shard();
    let start = joined(ask(&mut shard, 0, gateway(1), join("c", 1, None)));
    assert_eq!(start.position.offset, Offset::ZERO);
    assert_eq!(start.missed, MissedPublications::Publications(vec![]));
    for sequence in 1..=3 {
        ask(&mut shard, 0, gateway(1), publish("c", sequence));
    }
    let have = Position {
        offset: Offset(1),
        ..start.position
    };
    let again = joined(ask(&mut shard, 0, gateway(1), join("c", 2, Some(have))));
    let MissedPublications::Publications(missed) = again.missed else {
        panic!("recovered")
    };
    assert_eq!(
        missed.iter().map(|p| p.offset.0).collect::<Vec<_>>(),
        [2, 3]
    );
    assert_eq!(again.position.offset, Offset(3));
}

/// The gap in the answer to a join: reason, earliest, latest.
fn gap(effects: Vec<Decision>) -> (GapReason, u64, u64) {
    match joined(effects).missed {
        MissedPublications::Gap(gap) => (gap.reason, gap.earliest.0, gap.latest.offset.0),
        MissedPublications::Publications(all) => panic!("a gap expected, got {all:?}"),
    }
}

fn missed(effects: Vec<Decision>) -> Vec<u64> {
    match joined(effects).missed {
        MissedPublications::Publications(all) => all.iter().map(|p| p.offset.0).collect(),
        MissedPublications::Gap(gap) => panic!("publications expected, got {gap:?}"),
    }
}

#[test]
fn missing_publications_are_a_gap_with_its_reason() {
    let mut shard = shard_with(HistoryLimits {
        publications: 2,
        ..HistoryLimits::default()
    });
    let start = joined(ask(&mut shard, 0, gateway(1), join("c", 1, None))).position;
    for sequence in 1..=5 {
        ask(&mut shard, 0, gateway(1), publish("c", sequence));
    }
    let mut reason = |version, cursor| {
        let join = join_since("c", version, Since::Cursor(cursor));
        gap(ask(&mut shard, 0, gateway(1), join))
    };
    assert_eq!(reason(2, start), (GapReason::Expired, 4, 5));
    let ahead = Position {
        offset: Offset(6),
        ..start
    };
    assert_eq!(reason(3, ahead), (GapReason::Ahead, 4, 5));
    let other = Position {
        epoch: Epoch(1),
        offset: Offset(5),
    };
    // A client with an earlier epoch gets everything of this one.
    assert_eq!(reason(4, other), (GapReason::NewEpoch, 4, 3));
}

#[test]
fn the_gap_of_one_client_does_not_include_a_cursor_that_can_resume() {
    let mut shard = shard();
    let start = joined(ask(&mut shard, 0, gateway(1), join("c", 1, None))).position;
    for sequence in 1..=3 {
        let mut request = publish("c", sequence);
        if let Request::Publish(publish) = &mut request {
            publish.content = publish.content.clone().with_keeping(Keeping {
                is_transient: sequence > 1,
                version: None,
            });
        }
        ask(&mut shard, 0, gateway(1), request);
    }
    let later = Timestamp(0) + HistoryLimits::default().age * 2;
    shard.handle(later, Input::Tick, &mut Vec::new());
    let mut resume = |version, offset| {
        let join = join_since("c", version, Since::Cursor(Position { offset, ..start }));
        ask(&mut shard, later.0, gateway(1), join)
    };
    assert_eq!(gap(resume(2, Offset(0))), (GapReason::Expired, 2, 3));
    assert_eq!(missed(resume(3, Offset(1))), [2, 3]);
}

/// The repair log covers ten seconds, only for gateways. Clients get what the namespace
/// keeps.
#[test]
fn a_gateway_is_given_what_left_the_history_for_ten_seconds_and_a_client_is_not() {
    let mut shard = shard_with(HistoryLimits {
        publications: 1,
        ..HistoryLimits::default()
    });
    let start = joined(ask(&mut shard, 0, gateway(1), join("c", 1, None))).position;
    for sequence in 1..=3 {
        ask(&mut shard, 0, gateway(1), publish("c", sequence));
    }
    let mut since = |at, version, since| {
        let join = join_since("c", version, since);
        ask(&mut shard, at, gateway(1), join)
    };
    let cursor = since(9_999, 2, Since::Cursor(start));
    assert_eq!(gap(cursor), (GapReason::Expired, 3, 3));
    let delivered = since(9_999, 3, Since::Delivered(start));
    assert_eq!(missed(delivered), [1, 2, 3]);
    shard.handle(Timestamp(10_000), Input::Tick, &mut Vec::new());
    let join = join_since("c", 4, Since::Delivered(start));
    let delivered = ask(&mut shard, 10_000, gateway(1), join);
    assert_eq!(gap(delivered), (GapReason::Expired, 3, 3));
}

#[test]
fn a_full_repair_log_covers_less_time() {
    let mut shard = shard_with(HistoryLimits {
        publications: 0,
        ..HistoryLimits::default()
    });
    let start = joined(ask(&mut shard, 0, gateway(1), join("c", 1, None))).position;
    let large = 100 * 1_024;
    let published = 2 * REPAIR_BYTES_MAX / large;
    for sequence in 1..=published as u64 {
        let mut request = publish("c", sequence);
        if let Request::Publish(publish) = &mut request {
            publish.content.data = "x".repeat(large).into();
            publish.place.low_mark = sequence;
        }
        ask(&mut shard, 0, gateway(1), request);
    }
    assert!(shard.channels.repair_log().bytes() <= REPAIR_BYTES_MAX);
    let last = |behind| Position {
        offset: Offset(published as u64 - behind),
        ..start
    };
    let mut since = |version, position| {
        let join = join_since("c", version, Since::Delivered(position));
        joined(ask(&mut shard, 0, gateway(1), join)).missed
    };
    assert!(matches!(since(2, start), MissedPublications::Gap(_)));
    assert!(matches!(since(3, last(3)), MissedPublications::Publications(all) if all.len() == 3));
}

#[test]
fn a_large_answer_is_split_and_the_gateway_requests_the_rest() {
    let limits = HistoryLimits {
        publications: 10,
        bytes: 10_000_000,
        ..HistoryLimits::default()
    };
    let mut shard = shard_with(limits);
    let start = joined(ask(&mut shard, 0, gateway(1), join("c", 1, None))).position;
    for sequence in 1..=3 {
        let mut request = publish("c", sequence);
        if let Request::Publish(publish) = &mut request {
            publish.content.data = "x".repeat(300_000).into();
        }
        ask(&mut shard, 0, gateway(1), request);
    }
    let mut offsets = Vec::new();
    let mut have = start;
    for version in 2..=4 {
        let part = joined(ask(
            &mut shard,
            0,
            gateway(1),
            join("c", version, Some(have)),
        ));
        assert_eq!(
            part.position.offset,
            Offset(3),
            "the gateway sees that there is more"
        );
        let MissedPublications::Publications(missed) = part.missed else {
            panic!("recovered")
        };
        have.offset = missed.last().expect("at least one").offset;
        offsets.extend(missed.iter().map(|p| p.offset.0));
    }
    assert_eq!(offsets, [1, 2, 3]);
}

#[test]
fn a_late_join_after_a_leave_is_not_answered() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("c", 1, None));
    let left = only_reply(ask(&mut shard, 0, gateway(1), leave("c", 2)));
    assert_eq!(
        left,
        Reply::Left {
            version: 2,
            result: Ok(())
        }
    );
    assert_eq!(ask(&mut shard, 0, gateway(1), join("c", 1, None)), []);
    assert_eq!(shard.interest(), 0);
}

#[test]
fn a_leave_without_an_answer_gets_none() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("c", 1, None));
    let Request::Leave(mut silent) = leave("c", 2) else {
        panic!("a leave");
    };
    silent.is_unanswered = true;
    let silent = Request::Leave(silent);
    assert_eq!(ask(&mut shard, 0, gateway(1), silent), []);
    assert_eq!(shard.interest(), 0);
}

#[test]
fn a_leave_that_overtakes_its_join_wins() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), leave("c", 2));
    assert_eq!(ask(&mut shard, 0, gateway(1), join("c", 1, None)), []);
    assert_eq!(shard.interest(), 0);
}

#[test]
fn a_new_gateway_incarnation_replaces_the_old_one_in_all_channels() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("a", 1, None));
    ask(&mut shard, 0, gateway(1), join("b", 2, None));
    ask(&mut shard, 0, gateway(1), publish("a", 1));
    ask(&mut shard, 0, gateway(2), join("a", 1, None));
    assert_eq!(shard.interest(), 1);
    let gone = only_reply(ask(&mut shard, 0, gateway(1), join("b", 3, None)));
    assert_eq!(
        gone,
        Reply::Gone {
            newer: Incarnation(2)
        }
    );
    // Its sequence starts again.
    assert_eq!(
        accepted(&ask(&mut shard, 0, gateway(2), publish("a", 1))).offset,
        Offset(2)
    );
}

fn short_history() -> Shard {
    shard_with(HistoryLimits {
        age: Duration::from_secs(10),
        ..HistoryLimits::default()
    })
}

fn tick(shard: &mut Shard, at: u64) {
    shard.handle(Timestamp(at), Input::Tick, &mut Vec::new());
}

/// A client that reconnects to a quiet channel has missed nothing, or learns of the gap.
#[test]
fn an_idle_channel_goes_and_comes_back_where_it_stood() {
    let mut shard = short_history();
    let first = accepted(&ask(&mut shard, 0, gateway(1), publish("c", 1)));
    let second = accepted(&ask(&mut shard, 0, gateway(1), publish("c", 2)));
    tick(&mut shard, 9_999);
    assert_eq!(shard.channels(), 1);
    tick(&mut shard, 10_000);
    tick(&mut shard, 11_000);
    assert_eq!(shard.channels(), 0);
    let resume = join_since("c", 1, Since::Cursor(second));
    let back = joined(ask(&mut shard, 12_000, gateway(1), resume));
    assert_eq!(back.position, second);
    assert_eq!(back.missed, MissedPublications::Publications(vec![]));
    let resume = join_since("c", 2, Since::Cursor(first));
    let late = ask(&mut shard, 12_000, gateway(1), resume);
    assert_eq!(gap(late), (GapReason::Expired, 3, 2));
    let next = accepted(&ask(&mut shard, 12_000, gateway(1), publish("c", 3)));
    assert_eq!((next.epoch, next.offset), (first.epoch, Offset(3)));
}

#[test]
fn dropped_channels_return_their_memory() {
    let mut shard = short_history();
    for number in 0..500 {
        let publish = publish(&format!("c{number}"), number + 1);
        ask(&mut shard, 0, gateway(1), publish);
    }
    assert!(shard.channels.capacity() >= 500);
    tick(&mut shard, 10_000);
    tick(&mut shard, 11_000);
    assert_eq!((shard.channels(), shard.channels.capacity()), (0, 0));
}

#[test]
fn a_channel_that_was_forgotten_comes_back_under_a_new_epoch_and_says_so() {
    let mut shard = short_history();
    let before = accepted(&ask(&mut shard, 0, gateway(1), publish("c", 1)));
    tick(&mut shard, 10_000);
    tick(&mut shard, 11_000);
    assert_eq!(shard.channels(), 0);
    let next_day = 11_000 + 24 * 60 * 60 * 1_000;
    tick(&mut shard, next_day);
    let after = accepted(&ask(&mut shard, next_day, gateway(1), publish("c", 2)));
    assert_ne!(before.epoch, after.epoch);
    assert_eq!(after.offset, Offset(1));
    let resume = join_since("c", 1, Since::Cursor(before));
    let late = ask(&mut shard, next_day, gateway(1), resume);
    assert_eq!(gap(late), (GapReason::Forgotten, 1, 0));
}

#[test]
fn a_followed_channel_stays_however_quiet_it_is() {
    let mut shard = shard_with(HistoryLimits {
        age: Duration::from_secs(10),
        ..HistoryLimits::default()
    });
    ask(&mut shard, 0, gateway(1), join("c", 1, None));
    ask(&mut shard, 0, gateway(1), publish("c", 1));
    shard.handle(Timestamp(1_000_000), Input::Tick, &mut Vec::new());
    assert_eq!(shard.channels(), 1);
    ask(&mut shard, 1_000_000, gateway(1), leave("c", 2));
    shard.handle(Timestamp(1_029_000), Input::Tick, &mut Vec::new());
    assert_eq!(shard.channels(), 1, "the tombstone stays for 30 s");
    shard.handle(Timestamp(1_040_000), Input::Tick, &mut Vec::new());
    assert_eq!(shard.channels(), 0);
}

fn restate_end(fence: Fence, since: u64) -> Request {
    Request::RestateEnd(RestateEnd {
        shard: SHARD,
        fence,
        since,
    })
}

fn digest(channels: &[&str]) -> InterestDigest {
    let mut digest = InterestDigest::default();
    for channel in channels {
        digest.insert(&key(channel));
    }
    digest
}

fn beat(shard: &mut Shard, incarnation: u64, channels: &[&str]) -> Vec<Decision> {
    let mut effects = Vec::new();
    let input = Input::Beat {
        from: gateway(incarnation),
        digest: digest(channels),
    };
    shard.handle(Timestamp(0), input, &mut effects);
    effects
}

fn restate() -> Vec<Decision> {
    let reply = Reply::Restate {
        shard: SHARD,
        fence: FENCE,
    };
    let to = gateway(1);
    vec![Decision::Reply { to, reply }]
}

#[test]
fn two_beats_reveal_a_lost_join_and_a_restatement_heals_it() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("a", 1, None));
    // The join of b, version 2, was lost.
    assert_eq!(beat(&mut shard, 1, &["a", "b"]), []);
    assert_eq!(beat(&mut shard, 1, &["a", "b"]), restate());
    assert_eq!(beat(&mut shard, 1, &["a", "b"]), restate());
    assert_eq!(
        ask(&mut shard, 0, gateway(1), join("a", 3, None)).len(),
        1,
        "not yet healed"
    );
    let effects = ask(&mut shard, 0, gateway(1), join("b", 4, None));
    assert_eq!(effects[0], Decision::Count(Count::InterestHealed));
    assert_eq!(
        ask(&mut shard, 0, gateway(1), restate_end(FENCE, 3)),
        [],
        "no answer"
    );
    assert_eq!(beat(&mut shard, 1, &["a", "b"]), []);
    assert_eq!(shard.interest(), 2);
}

#[test]
fn two_beats_reveal_a_lost_leave_and_a_restatement_heals_it() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("a", 1, None));
    ask(&mut shard, 0, gateway(1), join("b", 2, None));
    assert_eq!(beat(&mut shard, 1, &["a"]), []);
    assert_eq!(beat(&mut shard, 1, &["a"]), restate());
    ask(&mut shard, 0, gateway(1), join("a", 4, None));
    assert_eq!(
        ask(&mut shard, 0, gateway(1), restate_end(FENCE, 4)),
        [Decision::Count(Count::InterestHealed)]
    );
    assert_eq!(shard.interest(), 1);
    let effects = ask(&mut shard, 0, gateway(1), publish("b", 1));
    assert!(matches!(&effects[0], Decision::Deliver { to, .. } if to.iter().next().is_none()));
}

#[test]
fn late_joins_do_not_undo_a_restatement() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("a", 10, None));
    ask(&mut shard, 0, gateway(1), restate_end(FENCE, 10));
    // A join and a leave that the restatement has overtaken change nothing.
    assert_eq!(ask(&mut shard, 0, gateway(1), join("b", 9, None)), []);
    assert_eq!(ask(&mut shard, 0, gateway(1), join("a", 8, None)), []);
    let left = only_reply(ask(&mut shard, 0, gateway(1), leave("a", 9)));
    assert_eq!(
        left,
        Reply::Left {
            version: 9,
            result: Ok(())
        },
        "the gateway need not repeat it"
    );
    assert_eq!(beat(&mut shard, 1, &["a"]), []);
    assert_eq!((shard.interest(), shard.channels()), (1, 1));
    // The end of an older restatement changes nothing.
    ask(&mut shard, 0, gateway(1), restate_end(FENCE, 5));
    assert_eq!(ask(&mut shard, 0, gateway(1), join("b", 9, None)), []);
    // Later joins are valid.
    joined(ask(&mut shard, 0, gateway(1), join("b", 11, None)));
    assert_eq!(shard.interest(), 2);
    // Another incarnation counts its versions from the beginning.
    joined(ask(&mut shard, 0, gateway(2), join("b", 1, None)));
    assert_eq!(shard.interest(), 1);
}

#[test]
fn a_restatement_for_another_owner_is_ignored() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("a", 1, None));
    for fence in [Fence(2), Fence(4)] {
        assert_eq!(ask(&mut shard, 0, gateway(1), restate_end(fence, 9)), []);
    }
    assert_eq!(shard.interest(), 1);
    joined(ask(&mut shard, 0, gateway(1), join("b", 2, None)));
}

#[test]
fn a_restatement_changes_only_its_own_gateway() {
    let mut shard = shard();
    let other = GatewayRef {
        id: "other".parse().unwrap(),
        incarnation: Incarnation(1),
    };
    ask(&mut shard, 0, other.clone(), join("a", 1, None));
    ask(&mut shard, 0, gateway(1), join("a", 1, None));
    ask(&mut shard, 0, gateway(1), restate_end(FENCE, 9));
    let effects = ask(&mut shard, 0, gateway(1), publish("a", 1));
    let Decision::Deliver { to, .. } = &effects[0] else {
        panic!("delivered")
    };
    assert_eq!(to.iter().collect::<Vec<_>>(), [&other]);
}

#[test]
fn a_beat_of_a_new_incarnation_replaces_the_old_one_whose_beats_are_ignored() {
    let mut shard = shard();
    ask(&mut shard, 0, gateway(1), join("a", 1, None));
    assert_eq!(beat(&mut shard, 2, &[]), []);
    assert_eq!(shard.interest(), 0);
    for _ in 0..3 {
        assert_eq!(beat(&mut shard, 1, &["a"]), []);
    }
    assert_eq!(beat(&mut shard, 2, &[]), []);
}

/// There may be thousands of gateways, and each one sends beats about every shard.
#[test]
fn a_gateway_that_follows_nothing_here_is_not_recorded() {
    let mut shard = shard();
    shard.handle(Timestamp(0), Input::Met(gateway(1)), &mut Vec::new());
    beat(&mut shard, 1, &[]);
    assert_eq!(shard.gateways.sizes().0, 0);
}

#[test]
fn channels_without_followers_are_dropped() {
    let tick = |shard: &mut Shard| shard.handle(Timestamp(1_000), Input::Tick, &mut Vec::new());
    let ends: [fn(&mut Shard); 4] = [
        |shard| drop(ask(shard, 0, gateway(1), restate_end(FENCE, 9))),
        |shard| drop(ask(shard, 0, gateway(2), Request::Skip(place(1)))),
        |shard| shard.handle(Timestamp(0), Input::Met(gateway(2)), &mut Vec::new()),
        |shard| shard.handle(Timestamp(0), Input::Forget(gateway(1)), &mut Vec::new()),
    ];
    for end in ends {
        let mut shard = shard();
        ask(&mut shard, 0, gateway(1), join("a", 1, None));
        tick(&mut shard);
        assert_eq!(shard.channels(), 1);
        end(&mut shard);
        tick(&mut shard);
        assert_eq!((shard.channels(), shard.interest()), (0, 0));
    }
}

const FULL_KEYS: u128 = idempotency::KEYS_MAX as u128;

/// A publish of the gateway with this number, with a key and a body.
fn keyed(
    shard: &mut Shard,
    at: u64,
    gateway: u64,
    sequence: u64,
    key: u128,
    body: u128,
) -> Vec<Decision> {
    let mut request = publish("c", sequence);
    if let Request::Publish(publish) = &mut request {
        publish.place.low_mark = sequence;
        publish.idempotency = Some(Idempotency {
            key: Digest(key),
            body: Digest(body),
        });
    }
    let from = GatewayRef {
        id: format!("g{gateway}").parse().unwrap(),
        incarnation: Incarnation(1),
    };
    ask(shard, at, from, request)
}

fn refusal(effects: &[Decision]) -> &Refusal {
    match effects.last() {
        Some(Decision::Reply {
            reply:
                Reply::Published {
                    result: Err(refusal),
                    ..
                },
            ..
        }) => refusal,
        other => panic!("a refusal expected, got {other:?}"),
    }
}

#[test]
fn a_known_key_returns_the_first_result_through_any_gateway() {
    let mut shard = shard();
    let first = accepted(&keyed(&mut shard, 0, 1, 1, 7, 1));
    for (gateway, sequence) in [(1, 2), (2, 1)] {
        let again = keyed(&mut shard, 1, gateway, sequence, 7, 1);
        assert_eq!(again[0], Decision::Count(Count::PublishRepeated));
        assert_eq!((again.len(), accepted(&again)), (2, first), "not delivered");
    }
    let other = keyed(&mut shard, 1, 2, 2, 8, 1);
    assert_eq!(accepted(&other).offset, Offset(2), "another key");
}

#[test]
fn a_known_key_with_another_body_is_refused() {
    let mut shard = shard();
    keyed(&mut shard, 0, 1, 1, 7, 1);
    for _ in 0..2 {
        let refused = keyed(&mut shard, 0, 1, 2, 7, 2);
        assert_eq!(*refusal(&refused), Refusal::IdempotencyMismatch);
    }
    assert_eq!(
        accepted(&keyed(&mut shard, 0, 1, 3, 9, 2)).offset,
        Offset(2)
    );
}

/// The sequence number is checked first: a repeated publish gets its first result, even
/// if its key has expired meanwhile.
#[test]
fn a_resend_needs_no_key() {
    let mut shard = shard();
    let first = keyed(&mut shard, 0, 1, 1, 7, 1);
    let later = 10 * 60 * 1_000;
    shard.handle(Timestamp(later), Input::Tick, &mut Vec::new());
    assert_eq!(shard.idempotency_keys(), 0);
    let again = keyed(&mut shard, later, 1, 1, 7, 1);
    assert_eq!(again[..], first[1..]);
}

#[test]
fn a_refused_publish_may_be_repeated_with_its_key() {
    let mut shard = shard();
    for number in 0..CHANNELS_MAX {
        let key = key(&format!("c{number}"));
        shard
            .channels
            .open(&key, &shard.tenure, &mut shard.replication)
            .unwrap();
    }
    let refused = keyed(&mut shard, 0, 1, 1, 7, 1);
    assert_eq!(*refusal(&refused), Refusal::Overloaded);
    shard.channels.discard(&[key("c0")]);
    assert_eq!(shard.channels(), CHANNELS_MAX - 1);
    assert_eq!(
        accepted(&keyed(&mut shard, 0, 1, 2, 7, 1)).offset,
        Offset(1)
    );
}

#[test]
fn a_full_table_refuses_only_publishes_with_keys() {
    let mut shard = shard();
    let position = Position {
        epoch: Epoch(1),
        offset: Offset(1),
    };
    for key in 0..FULL_KEYS {
        let known = Idempotency {
            key: Digest(key),
            body: Digest(0),
        };
        let first = idempotency::FirstResult {
            position,
            is_unreplicated: false,
        };
        shard.keys.remember(Timestamp(0), &known, first, None);
    }
    let refused = keyed(&mut shard, 0, 1, 1, FULL_KEYS, 0);
    assert_eq!(
        refused[0],
        Decision::Count(Count::KeyRefused { full: true })
    );
    assert_eq!(*refusal(&refused), Refusal::IdempotencyFull);
    assert_eq!(
        accepted(&keyed(&mut shard, 0, 1, 2, 3, 0)),
        position,
        "known"
    );
    let unkeyed = ask(&mut shard, 0, gateway(1), publish("c", 1));
    assert_eq!(accepted(&unkeyed).offset, Offset(1));
    // The refusal is the result of this sequence number. The next attempt has a new one.
    let later = 120_000;
    assert_eq!(
        accepted(&keyed(&mut shard, later, 1, 3, FULL_KEYS, 0)).offset,
        Offset(2)
    );
}

#[test]
fn a_skip_that_meets_a_performed_publish_gets_its_result() {
    let mut shard = shard();
    let first = ask(&mut shard, 0, gateway(1), publish("c", 1));
    let skipped = ask(&mut shard, 0, gateway(1), Request::Skip(place(1)));
    assert_eq!(skipped[..], first[1..]);
}

#[test]
fn an_unknown_gateway_begins_at_its_low_mark() {
    let mut shard = shard();
    let mut sixth = publish("c", 6);
    if let Request::Publish(publish) = &mut sixth {
        publish.place.low_mark = 5;
    }
    let hole = ask(&mut shard, 0, gateway(1), sixth.clone());
    assert_eq!(*refusal(&hole), Refusal::OutOfSequence { expected: 5 });
    let fifth = Request::Skip(SequenceNumber {
        low_mark: 5,
        ..place(5)
    });
    ask(&mut shard, 0, gateway(1), fifth);
    assert_eq!(
        accepted(&ask(&mut shard, 0, gateway(1), sixth)).offset,
        Offset(1)
    );
}

/// Requests may be delayed on the bus for longer than a silent gateway is remembered.
#[test]
fn a_forgotten_gateway_cannot_publish_the_same_twice() {
    let mut shard = shard();
    let first = ask(&mut shard, 0, gateway(1), publish("c", 1));
    shard.handle(
        Timestamp(60_000),
        Input::Forget(gateway(1)),
        &mut Vec::new(),
    );
    let again = ask(&mut shard, 60_000, gateway(1), publish("c", 1));
    assert_eq!(*refusal(&again), Refusal::Forgotten);
    let next = accepted(&ask(&mut shard, 60_000, gateway(1), publish("c", 2)));
    assert_eq!(
        (next.epoch, next.offset),
        (accepted(&first).epoch, Offset(2))
    );
    // Another incarnation counts from one.
    shard.handle(
        Timestamp(60_000),
        Input::Forget(gateway(1)),
        &mut Vec::new(),
    );
    let other = ask(&mut shard, 60_000, gateway(2), publish("c", 1));
    assert_eq!(accepted(&other).offset, Offset(3));
}

/// The last publication of a backend outlives the history, is replicated, and expires
/// after half an hour. Publications of clients do not replace it.
#[test]
fn a_cache_channel_keeps_its_last_publication_for_half_an_hour() {
    let mut owner = shard();
    let cached = |shard: &mut Shard, at: u64, version: u64| {
        let joined = joined(ask(shard, at, gateway(1), join("cache-x", version, None)));
        ask(shard, at, gateway(1), leave("cache-x", version + 1));
        let cached = joined.cached?;
        Some((cached.publication.offset.0, cached.age_ms))
    };
    assert_eq!(cached(&mut owner, 0, 1), None);
    let mut by_client = publish("cache-x", 3);
    if let Request::Publish(publish) = &mut by_client {
        publish.content = Content::new("client-e", "").with_publisher(Publisher::default());
    }
    ask(&mut owner, 0, gateway(1), publish("cache-x", 1));
    ask(&mut owner, 0, gateway(1), publish("cache-x", 2));
    ask(&mut owner, 0, gateway(1), by_client);
    assert_eq!(cached(&mut owner, 1_000, 3), Some((2, 1_000)));
    ask(&mut owner, 1_000, gateway(1), publish("other", 4));
    let other = joined(ask(&mut owner, 1_000, gateway(1), join("other", 5, None)));
    assert_eq!(other.cached, None);

    let (half, over) = (900_000, 1_800_000);
    owner.handle(Timestamp(half), Input::Tick, &mut Vec::new());
    assert_eq!(owner.describe(&key("cache-x")).unwrap().kept, 0);
    let mut next = shard();
    for record in owner.checkpoint(Timestamp(half)) {
        next.replay(Timestamp(half), record);
    }
    for shard in [&mut owner, &mut next] {
        assert_eq!(cached(shard, over - 1, 7), Some((2, over - 1)));
        shard.handle(Timestamp(over), Input::Tick, &mut Vec::new());
        assert_eq!(cached(shard, over, 9), None);
    }
}

#[test]
fn occupied_channels_are_listed_by_name_in_pages() {
    let mut owner = shard();
    let names = |shard: &mut Shard, prefix: &str, after: Option<&str>| {
        let query = Request::Query(Query {
            id: 1,
            shard: SHARD,
            fence: FENCE,
            what: QueryKind::Channels {
                app: key("c").app,
                prefix: prefix.into(),
                after: after.map(|after| after.parse().unwrap()),
            },
            bytes_max: None,
        });
        match only_reply(ask(shard, 0, gateway(1), query)) {
            Reply::Queried {
                result: Ok(QueryAnswer::Channels(page)),
                ..
            } => {
                let names = page.channels.into_iter().map(|(name, _)| name.to_string());
                (names.collect::<Vec<_>>(), page.more)
            }
            other => panic!("a page expected, got {other:?}"),
        }
    };
    ask(&mut owner, 0, gateway(1), publish("a-nobody", 1));
    for (version, name) in (1..).zip(["b-2", "a-1", "b-1"]) {
        ask(&mut owner, 0, gateway(1), join(name, version, None));
    }
    let told = |names: &[&str], more| (names.iter().map(|name| (*name).into()).collect(), more);
    assert_eq!(
        names(&mut owner, "", None),
        told(&["a-1", "b-1", "b-2"], false)
    );
    assert_eq!(names(&mut owner, "b-", None), told(&["b-1", "b-2"], false));
    assert_eq!(names(&mut owner, "", Some("b-1")), told(&["b-2"], false));
    for number in 0..1_500 {
        let name = format!("many-{number:04}");
        ask(&mut owner, 0, gateway(1), join(&name, 10 + number, None));
    }
    let (first, more) = names(&mut owner, "many-", None);
    assert_eq!((first.len(), more), (1_000, true));
    let (rest, more) = names(&mut owner, "many-", first.last().map(String::as_str));
    assert_eq!((rest.len(), more), (500, false));
    assert_eq!(rest[0], "many-1000");
}
