use super::*;
use crate::feed::Message;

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
    joined(ask(
        shard,
        0,
        gateway(1),
        Request::Join(Join {
            key: timeline(),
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
            message,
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
    shard.handle(Timestamp(0), Input::Forget(gateway(1)), &mut Vec::new());
    follow(&mut shard, 3, Since::Delivered(position));
    assert_eq!(resumed(&mut shard), Some(position.offset));
}
