//! The pace of joins, with many channels in one shard.

use proto::quota::VISITS_MAX;

use super::restating::sorted;
use super::*;

const CHANNELS: usize = 20_000;

fn map_of(version: u64, owner: &str) -> MapUpdate {
    let mut map = map(version, owner, version);
    map.rows.truncate(1);
    map.sharding.count = 1;
    map.since(0)
}

/// An edge whose channels have just got the owner `b`, with its first joins.
fn moved() -> (Bench, Vec<Join>) {
    let mut bench = Bench::new();
    bench.edge = Edge::new(me(), &map_of(1, "a"), Namespaces::default());
    (0..CHANNELS).for_each(|number| bench.attach(&format!("c{number}"), 1));
    while bench.tell(1_000, Input::Continue).is_empty() && bench.edge.has_more() {}
    let joins = sorted(bench.tell(1_000, Input::Message(Message::Map(map_of(2, "b"))))).0;
    (bench, joins)
}

fn answer(bench: &mut Bench, joins: &[Join]) -> (Vec<Join>, Vec<RestateEnd>) {
    let replies = Replies {
        from: node("b"),
        to: me().incarnation,
        map_version: 2,
        replies: joins
            .iter()
            .map(|join| joined(join.version, Fence(2), 1))
            .collect(),
    };
    sorted(bench.tell(1_000, Input::Message(Message::Replies(replies))))
}

/// Answers joins until none follows. Returns their number, and the ends of restatements.
fn answer_all(bench: &mut Bench, mut joins: Vec<Join>) -> (usize, Vec<RestateEnd>) {
    let (mut count, mut ends) = (0, Vec::new());
    while !joins.is_empty() {
        assert!(joins.len() <= WINDOW && ends.is_empty());
        count += joins.len();
        (joins, ends) = answer(bench, &joins);
    }
    (count, ends)
}

#[test]
fn a_new_owner_gets_each_channel_once_and_the_digest_afterwards() {
    let (mut bench, joins) = moved();
    let restate = Reply::Restate {
        shard: ShardId(0),
        fence: Fence(2),
    };
    assert_eq!(
        bench.reply(1_000, "b", restate),
        [],
        "the digests differ during a rejoin"
    );
    bench.digests.clear();
    bench.tell(1_000, Input::Tick);
    assert_eq!(bench.digests, []);
    assert_eq!(answer_all(&mut bench, joins), (CHANNELS, vec![]));
    bench.tell(1_500, Input::Tick);
    let (owner, beat) = bench.digests.pop().unwrap();
    assert_eq!(
        (owner.as_str(), beat.interest[0].digest.count as usize),
        ("b", CHANNELS)
    );
}

#[test]
fn a_restatement_ends_after_its_last_window() {
    let (mut bench, joins) = moved();
    answer_all(&mut bench, joins);
    bench.reply(
        1_000,
        "b",
        Reply::Restate {
            shard: ShardId(0),
            fence: Fence(2),
        },
    );
    let joins = sorted(bench.tell(1_000, Input::Tick)).0;
    let since = joins[0].version;
    let (count, ends) = answer_all(&mut bench, joins);
    assert_eq!((count, ends.len(), ends[0].since), (CHANNELS, 1, since));
}

#[test]
fn subscribers_do_not_wait_for_a_rejoin() {
    let (mut bench, joins) = moved();
    assert_eq!(joins.len(), WINDOW);
    assert_eq!(bench.follow(1_000, "new").since, Since::Now);
    assert_eq!(delivered_up_to(&bench.follow(1_000, "c0")), 1);
}

#[test]
fn a_silent_owner_gets_one_window_each_second() {
    let (mut bench, _) = moved();
    for at in (2_000..6_000).step_by(1_000) {
        let ticks = (at..at + 1_000).step_by(100);
        let sent: usize = ticks
            .map(|at| sorted(bench.tell(at, Input::Tick)).0.len())
            .sum();
        assert_eq!(sent, WINDOW);
    }
}

#[test]
fn channels_are_left_in_slices() {
    let (mut bench, joins) = moved();
    answer_all(&mut bench, joins);
    for number in 0..CHANNELS {
        let key = key(&format!("c{number}"));
        bench.tell(1_000, Input::Unfollow { worker: W, key });
    }
    let mut slices = vec![requests(bench.tell(6_000, Input::Tick)).len()];
    while bench.edge.has_more() {
        slices.push(requests(bench.tell(6_000, Input::Continue)).len());
    }
    assert!(slices.iter().all(|leaves| *leaves <= VISITS_MAX));
    assert_eq!(slices.iter().sum::<usize>(), CHANNELS);
}
