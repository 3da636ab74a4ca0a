//! No call changes more channels than its quota allows.

use proto::id::ConnectionId;
use proto::message::Enter;
use proto::presence::{Member, User};
use proto::quota::VISITS_MAX;

use super::*;

const CHANNELS: usize = 3 * VISITS_MAX + 5;

/// Applies an input, and continues until no work is left. Returns what is counted then.
fn in_slices(
    shards: &mut Shards,
    ms: u64,
    input: Input,
    count: impl Fn(&Shards) -> usize,
) -> usize {
    let (mut input, mut before) = (input, count(shards));
    for _ in 0..100 {
        shards.handle(Timestamp(ms), input, &mut Vec::new());
        let after = count(shards);
        assert!(before - after <= VISITS_MAX, "from {before} to {after}");
        if !shards.has_more() {
            return after;
        }
        (input, before) = (Input::Continue, after);
    }
    panic!("the work does not end")
}

#[test]
fn the_death_of_a_gateway_and_the_expiry_of_its_channels_take_several_calls() {
    let (mut shards, a) = (shards(ALL), node("a", 1));
    told(&mut shards, agreed(&map(1, [(&a, 1); 4])));
    let channel = |number: usize| {
        let channel = format!("room-{number}").parse().unwrap();
        (
            ShardId(number as u16 % SHARDS),
            ChannelKey { channel, ..key() },
        )
    };
    let channels = Vec::from_iter((0..CHANNELS).map(channel));
    for (version, (shard, key)) in (1..).zip(channels.clone()) {
        let Request::Join(join) = join(shard.0, 1, version) else {
            unreachable!()
        };
        ask(
            &mut shards,
            gateway(1),
            shard.0,
            Request::Join(Join { key, ..join }),
        );
    }
    let followed = |shards: &Shards| {
        let followers =
            |(shard, key): &(ShardId, ChannelKey)| shards.followers(*shard, key).count();
        channels.iter().map(followers).sum()
    };
    let kept = |shards: &Shards| {
        let is_kept =
            |(shard, key): &&(ShardId, ChannelKey)| shards.served[shard].describe(key).is_some();
        channels.iter().filter(is_kept).count()
    };
    assert_eq!((followed(&shards), kept(&shards)), (CHANNELS, CHANNELS));
    assert_eq!(
        in_slices(&mut shards, 0, Input::Forget(gateway(1)), followed),
        0
    );
    let after_hours = |hours: u64| in_slices(&mut shards, hours * 3_600_000, Input::Tick, kept);
    assert_eq!((1..4).map(after_hours).last(), Some(0));
}

/// A worker in whose shards one gateway has a member in each of many channels.
fn with_members() -> Shards {
    let (mut shards, a) = (shards(ALL), node("a", 1));
    told(&mut shards, agreed(&map(1, [(&a, 1); 4])));
    for number in 0..CHANNELS as u64 {
        let (shard, sequence) = (number as u16 % SHARDS, number / u64::from(SHARDS) + 1);
        let enter = Enter {
            place: SequenceNumber {
                shard: ShardId(shard),
                fence: Fence(1),
                sequence,
                low_mark: sequence,
            },
            key: ChannelKey {
                channel: format!("presence-{number}").parse().unwrap(),
                ..key()
            },
            member: Member {
                connection: ConnectionId { gateway: 1, number },
                user: User {
                    id: "7".into(),
                    info: None,
                },
            },
            users_max: None,
        };
        ask(&mut shards, gateway(1), shard, Request::Enter(enter));
    }
    assert_eq!(members(&shards), CHANNELS);
    shards
}

fn members(shards: &Shards) -> usize {
    let by_app = shards.served().flat_map(|(_, shard)| shard.members());
    by_app.map(|(_, members)| members).sum()
}

#[test]
fn the_members_of_a_silent_gateway_are_removed_in_several_calls() {
    assert_eq!(
        in_slices(&mut with_members(), 0, Input::Forget(gateway(1)), members),
        0
    );
}

#[test]
fn a_silent_gateway_that_returns_keeps_its_remaining_members() {
    let mut shards = with_members();
    told(&mut shards, Input::Forget(gateway(1)));
    let remaining = members(&shards);
    assert!((1..CHANNELS).contains(&remaining));
    for shard in 0..SHARDS {
        ask(&mut shards, gateway(1), shard, join(shard, 1, 1));
    }
    assert_eq!(
        in_slices(&mut shards, 0, Input::Continue, members),
        remaining
    );
}
