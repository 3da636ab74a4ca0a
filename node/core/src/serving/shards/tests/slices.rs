//! No call changes more channels than its quota allows.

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
