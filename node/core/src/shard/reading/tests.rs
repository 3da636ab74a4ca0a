use proptest::prelude::*;
use proto::channel::ChannelKey;
use proto::content::Content;
use proto::namespace::HistoryLimits;
use proto::publication::Body;

use super::*;
use crate::shard::channel::Channel;
use crate::shard::history::UNCOUNTED_MAX;

const EPOCH: Epoch = Epoch(1);

fn at(offset: u64) -> Position {
    Position {
        epoch: EPOCH,
        offset: Offset(offset),
    }
}

fn message(bytes: usize) -> Body {
    Body::Message(Content::new("e", "x".repeat(bytes)))
}

/// Entry n is appended at n seconds.
fn append(channel: &mut Channel, kept: u32, bodies: impl IntoIterator<Item = Body>) {
    let limits = HistoryLimits {
        publications: kept,
        age: Duration::from_secs(1_000_000),
        bytes: u32::MAX,
        ages_from_latest: false,
    };
    for body in bodies {
        let now = Timestamp(channel.position().offset.next().0 * 1_000);
        channel.append(now, &limits, |offset| Publication::of_owner(offset, body));
    }
}

fn channel(kept: u32, bodies: impl IntoIterator<Item = Body>) -> Channel {
    let mut channel = Channel::new(EPOCH, false);
    append(&mut channel, kept, bodies);
    channel
}

fn page(channel: &Channel, from: ReadFrom, limit: u16) -> HistoryPage {
    let key = ChannelKey {
        app: "a".parse().unwrap(),
        channel: "c".parse().unwrap(),
    };
    let now = Timestamp(channel.position().offset.0 * 1_000);
    let points = channel.latest().filter_map(|(_, publication)| {
        let (epoch, offset) = (publication.branch()?, publication.offset);
        Some(Position { epoch, offset })
    });
    let mut points = Vec::from_iter(points);
    points.reverse();
    channel
        .reader(&points)
        .page(now, Fence(1), &Read { key, from, limit })
}

fn offsets(page: &HistoryPage) -> Vec<u64> {
    page.iter().map(|(position, _)| position.offset.0).collect()
}

#[test]
fn the_page_that_crosses_the_lost_end_of_a_log_has_a_gap() {
    for (epoch, gap) in [
        (Epoch(9), None),
        (Epoch(9).truncated(), Some(GapReason::Expired)),
    ] {
        let channel = channel(5, [message(1), Body::Branch(epoch), message(1)]);
        for from in [ReadFrom::Oldest, ReadFrom::Newest] {
            assert_eq!(page(&channel, from, 1).gap, None);
            let whole = page(&channel, from, 2);
            assert_eq!((offsets(&whole), whole.gap), (vec![1, 3], gap));
        }
    }
}

#[test]
fn messages_before_a_lost_end_have_its_epoch_despite_an_earlier_branch() {
    let (early, lost, late) = (Epoch(7), Epoch(8).truncated(), Epoch(9));
    let bodies = [early, lost, late].map(|epoch| [message(1), Body::Branch(epoch)]);
    let channel = channel(9, bodies.into_iter().flatten());
    let whole = page(&channel, ReadFrom::Newest, 9);
    let epochs = Vec::from_iter(whole.iter().map(|(position, _)| position.epoch));
    assert_eq!(epochs, [lost, lost, late]);
}

#[test]
fn each_gap_is_announced() {
    use GapReason::{Ahead, Expired, NewEpoch};
    use ReadFrom::{After, Before, Newest, Oldest, Younger};
    let channel = channel(5, vec![message(1); 10]);
    let foreign = Position {
        epoch: Epoch(9),
        ..at(7)
    };
    for (from, limit, expected, next, gap) in [
        (Newest, 2, vec![9, 10], Some(9), None),
        (Newest, 5, vec![6, 7, 8, 9, 10], None, Some(Expired)),
        (Newest, 0, vec![], None, None),
        (Oldest, 2, vec![6, 7], Some(7), None),
        (Younger(2_500), 9, vec![8, 9, 10], None, None),
        (Younger(5_000), 9, vec![6, 7, 8, 9, 10], None, None),
        (Younger(5_001), 9, vec![6, 7, 8, 9, 10], None, Some(Expired)),
        (Younger(5_001), 2, vec![9, 10], Some(9), None),
        (After(at(5)), 2, vec![6, 7], Some(7), None),
        (After(at(4)), 2, vec![6, 7], Some(7), Some(Expired)),
        (After(at(10)), 2, vec![], None, None),
        (After(at(u64::MAX)), 1, vec![6], Some(6), Some(Ahead)),
        (After(foreign), 1, vec![6], Some(6), Some(NewEpoch)),
        (Before(at(11)), 1, vec![10], Some(10), None),
        (Before(at(12)), 1, vec![], None, Some(Ahead)),
        (Before(at(7)), 2, vec![6], None, Some(Expired)),
        (Before(at(3)), 2, vec![], None, Some(Expired)),
        (Before(at(1)), 2, vec![], None, None),
        (Before(at(0)), 2, vec![], None, None),
        (Before(foreign), 2, vec![], None, Some(NewEpoch)),
    ] {
        let page = page(&channel, from, limit);
        assert_eq!(
            (offsets(&page), page.next, page.gap, page.position),
            (expected, next.map(at), gap, at(10)),
            "{from:?} {limit}"
        );
    }
}

#[test]
fn a_channel_without_its_history_has_lost_only_what_is_older_than_the_limit() {
    let history = History::default();
    let gap = |head, age_ms| {
        let key = ChannelKey {
            app: "a".parse().unwrap(),
            channel: "c".parse().unwrap(),
        };
        let (from, limit) = (ReadFrom::Younger(age_ms), 9);
        let reader = Reader::new(&history, at(head), &[], GapReason::NewEpoch);
        let reader = reader.keeping_for(Duration::from_secs(300));
        reader
            .page(Timestamp(1), Fence(1), &Read { key, from, limit })
            .gap
    };
    assert_eq!(
        [gap(7, 300_000), gap(7, 300_001), gap(0, 300_001)],
        [None, Some(GapReason::Expired), None]
    );
}

#[test]
fn a_page_ends_at_its_bytes_and_at_its_work() {
    let large = channel(9, vec![message(400 * 1_024); 2]);
    let first = page(&large, ReadFrom::Oldest, 9);
    assert_eq!((offsets(&first), first.next), (vec![1], Some(at(1))));

    let sparse = channel(30_000, vec![Body::Blank; 25_001]);
    let first = page(&sparse, ReadFrom::Oldest, 9);
    assert_eq!((offsets(&first), first.next), (vec![], Some(at(25_000))));
}

#[test]
fn one_page_reaches_the_messages_behind_all_leaves_of_a_history() {
    let leave = Body::Member(proto::presence::Change::Went {
        connection: "1.2".parse().unwrap(),
        user: "42".into(),
        is_last: true,
        infos: None,
    });
    let most = usize::from(PAGE_MESSAGES_MAX);
    let bodies = [vec![message(1); most], vec![leave; UNCOUNTED_MAX as usize]];
    let channel = channel(PAGE_MESSAGES_MAX.into(), bodies.concat());
    let newest = page(&channel, ReadFrom::Newest, PAGE_MESSAGES_MAX);
    assert_eq!((newest.messages.len(), newest.next), (most, None));
}

#[test]
fn a_message_that_the_bus_cannot_take_is_a_gap() {
    let channel = channel(9, [message(1), message(90_000), message(1)]);
    let key = ChannelKey {
        app: "a".parse().unwrap(),
        channel: "c".parse().unwrap(),
    };
    let (from, limit) = (ReadFrom::Oldest, 9);
    let reader = channel.reader(&[]).within(PayloadLimit::new(65_536));
    let page = reader.page(Timestamp(3_000), Fence(1), &Read { key, from, limit });
    assert_eq!(
        (offsets(&page), page.gap),
        (vec![1, 3], Some(GapReason::Expired))
    );
}

#[test]
fn nothing_before_a_clear_is_read() {
    let channel = channel(9, [message(1), message(1), Body::Clear, message(1)]);
    assert_eq!(offsets(&page(&channel, ReadFrom::Oldest, 9)), [4]);
    let after = |offset| page(&channel, ReadFrom::After(at(offset)), 9).gap;
    assert_eq!((after(1), after(2)), (Some(GapReason::Expired), None));
}

#[test]
fn messages_before_a_branch_keep_their_epoch() {
    let mut channel = channel(9, [message(1), message(1)]);
    channel.replace_epoch(Epoch(2));
    append(&mut channel, 9, [Body::Branch(EPOCH), message(1)]);
    let rest = page(&channel, ReadFrom::After(at(1)), 9);
    let positions: Vec<_> = rest.iter().map(|(position, _)| position).collect();
    assert_eq!(
        (positions, rest.gap),
        (vec![at(2), channel.position()], None)
    );
    let lost = page(&channel, ReadFrom::After(at(3)), 9);
    assert_eq!(lost.gap, Some(GapReason::NewEpoch));
}

proptest! {
    #[test]
    fn following_next_gives_each_kept_message_once(
        are_messages in prop::collection::vec(any::<bool>(), 0..40),
        kept in 0_u32..50,
        limit in 1_u16..8,
        is_forward: bool,
    ) {
        let body = |is_message: &bool| if *is_message { message(1) } else { Body::Blank };
        let channel = channel(kept, are_messages.iter().map(body));
        let all = page(&channel, ReadFrom::Oldest, 1_000);
        let mut from = Some(if is_forward { ReadFrom::Oldest } else { ReadFrom::Newest });
        let mut read = Vec::new();
        for _ in 0..=are_messages.len() {
            let Some(one) = from.map(|from| page(&channel, from, limit)) else { break };
            from = one.next.map(if is_forward { ReadFrom::After } else { ReadFrom::Before });
            let place = if is_forward { read.len() } else { 0 };
            read.splice(place..place, offsets(&one));
        }
        prop_assert_eq!(from, None);
        prop_assert_eq!(read, offsets(&all));
    }
}

fn transient() -> Body {
    let keeping = proto::content::Keeping {
        is_transient: true,
        version: Some(("".into(), 5)),
    };
    Body::Message(Content::new("e", "x").with_keeping(keeping))
}

#[test]
fn only_a_gateway_reads_what_no_history_keeps() {
    for kept in [0, 5] {
        let channel = channel(kept, [message(1), transient(), message(1)]);
        let missed = page(&channel, ReadFrom::Delivered(at(1)), 10);
        assert_eq!((offsets(&missed), missed.gap), (vec![2, 3], None));
        assert!(!offsets(&page(&channel, ReadFrom::After(at(1)), 10)).contains(&2));
        assert!(!channel.has_version(&("".into(), 5)));
    }
    let mut channel = channel(0, [message(1), message(1)]);
    channel.release();
    let late = page(&channel, ReadFrom::Delivered(at(0)), 10);
    assert_eq!(late.gap, Some(GapReason::Expired));
}
