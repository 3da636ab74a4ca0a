use super::*;
use crate::feed::{FeedEvent, Message};

fn timeline() -> ChannelKey {
    ChannelKey {
        app: proto::mastodon::app(),
        channel: "private-1".parse().unwrap(),
    }
}

fn follow(shard: &mut Shard, version: u64, since: Since) -> Joined {
    let Request::Join(join) = join_since("any", version, since) else {
        unreachable!()
    };
    let fence = shard.fence();
    joined(ask(
        shard,
        0,
        gateway(1),
        Request::Join(Join {
            key: timeline(),
            fence,
            ..join
        }),
    ))
}

/// Returns the position of what the gateway receives, and whether it is blank.
fn feed(shard: &mut Shard, message: Option<Message>) -> (Position, bool) {
    let (fed, mut decisions) = (
        FeedItem {
            shard: SHARD,
            key: timeline(),
            event: message.map_or(FeedEvent::Gap, FeedEvent::Message),
        },
        Vec::new(),
    );
    shard.handle(Timestamp(0), Input::Feed(fed), &mut decisions);
    let [Decision::Deliver { to, entry, .. }] = &decisions[..] else {
        panic!("{decisions:?}")
    };
    assert_eq!(to.len(), 1);
    (
        Position {
            epoch: entry.epoch,
            offset: entry.publication.offset,
        },
        entry.publication.is_blank(),
    )
}

#[test]
fn a_gap_of_the_feed_is_a_new_epoch_with_the_same_followers() {
    let mut shard = shard();
    let message = Some(Message {
        event: "e".into(),
        payload: "1".into(),
        received_at: UnixTime(0),
    });
    follow(&mut shard, 1, Since::Now);
    let (before, _) = feed(&mut shard, message.clone());
    let (first, is_blank) = feed(&mut shard, None);
    assert!(is_blank && first.epoch != before.epoch);
    assert_eq!(
        feed(&mut shard, message),
        (
            Position {
                offset: Offset(2),
                ..first
            },
            false
        )
    );

    let MissedPublications::Gap(gap) = follow(&mut shard, 2, Since::Delivered(before)).missed
    else {
        panic!("a gap expected")
    };
    assert_eq!(
        (gap.reason, gap.latest),
        (
            GapReason::NewEpoch,
            Position {
                offset: Offset::ZERO,
                ..first
            }
        )
    );
    let (mut counted, mut found) = (Usage::default(), Usage::default());
    shard.measure(&mut counted);
    shard.recount_memory(&mut found);
    assert_eq!(counted, found);
}

#[test]
fn only_a_gateway_that_begins_to_follow_resumes() {
    let resumed = |shard: &mut Shard| {
        shard
            .feeding
            .demands
            .drain(..)
            .find_map(|demand| demand.resumes)
    };
    let mut shard = shard();
    let position = follow(&mut shard, 1, Since::Now).position;
    follow(&mut shard, 2, Since::Delivered(position));
    assert_eq!(resumed(&mut shard), None);
    let mut shard = next_owner(&shard, true);
    follow(&mut shard, 3, Since::Delivered(position));
    assert_eq!(resumed(&mut shard), Some(position.offset));
}

fn next_owner(previous: &Shard, is_released: bool) -> Shard {
    let mut next = shard();
    for record in previous.checkpoint(Timestamp(0)) {
        next.replay(Timestamp(0), record);
    }
    let mut tenure = previous.tenure.clone();
    tenure.fence.0 += 1;
    next.succeed(tenure, None);
    next.set_released(is_released);
    next.listen(Timestamp(0), Arc::default());
    next
}

#[test]
fn a_later_owner_lets_no_gateway_resume_across_a_time_without_a_listener() {
    for (is_dropped, is_released, has_gap) in [
        (false, true, false),
        (true, true, true),
        (false, false, true),
    ] {
        let mut first = shard();
        let position = follow(&mut first, 1, Since::Now).position;
        if is_dropped {
            first.handle(Timestamp(0), Input::Forget(gateway(1)), &mut Vec::new());
        }
        let mut second = next_owner(&first, is_released);
        follow(&mut second, 2, Since::Now);
        let mut third = next_owner(&second, true);
        let missed = follow(&mut third, 3, Since::Delivered(position)).missed;
        assert_eq!(matches!(missed, MissedPublications::Gap(_)), has_gap);
    }
}

#[test]
fn a_later_owner_knows_where_an_earlier_one_began_to_listen() {
    for (has_mark, expected) in [(false, true), (true, false)] {
        let mut first = shard();
        first.write_in(Format::Three);
        let mut position = follow(&mut first, 1, Since::Now).position;
        let start = FeedItem {
            shard: SHARD,
            key: timeline(),
            event: FeedEvent::Start,
        };
        first.handle(Timestamp(0), Input::Feed(start), &mut Vec::new());
        position.offset.0 += u64::from(has_mark);
        let mut second = next_owner(&first, true);
        follow(&mut second, 2, Since::Delivered(position));
        let mut demands = second.feeding.demands.iter();
        assert_eq!(demands.any(|demand| demand.is_before_start), expected);
    }
}
