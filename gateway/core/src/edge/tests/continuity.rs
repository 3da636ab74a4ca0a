//! A cluster that is replaced while the gateway runs.

use std::ops::Range;

use super::*;
use crate::edge::ClusterChange;

impl Bench {
    /// Node `a` sends beats for these seconds, and answers requests for its map. Returns the first
    /// change with its second.
    fn beats_of(
        &mut self,
        seconds: Range<u64>,
        cluster: u128,
        incarnation: u64,
        map_version: u64,
    ) -> Option<(u64, ClusterChange)> {
        seconds.into_iter().find_map(|second| {
            let beat = NodeBeat {
                from: NodeRef {
                    incarnation: Incarnation(incarnation),
                    ..node("a")
                },
                cluster: ClusterUuid(cluster),
                map_version,
                namespaces: Namespaces::default().digest(),
                format: Format::One,
            };
            let from = beat.from.clone();
            let effects = self.tell(second * 1_000, Input::Message(Message::NodeBeat(beat)));
            if requests(effects).contains(&("a", &Request::Map { since: 0 })) {
                let replies = Replies {
                    from,
                    to: self.edge.me().incarnation,
                    map_version,
                    replies: vec![whole(&map(map_version, "a", 1))],
                };
                self.tell(second * 1_000, Input::Message(Message::Replies(replies)));
            }
            change(&self.effects).map(|change| (second, change))
        })
    }
}

fn change(effects: &[Effect]) -> Option<ClusterChange> {
    effects.iter().find_map(|effect| match effect {
        Effect::ClusterReplaced(change) => Some(*change),
        _ => None,
    })
}

#[test]
fn only_a_cluster_that_appears_after_the_own_one_replaces_it() {
    let mut bench = Bench::new();
    assert_eq!(bench.beats_of(1..2, 1, 1, 1), None);
    assert_eq!(bench.beats_of(2..5, 2, 1, 1), None);
    assert_eq!(bench.beats_of(5..10, 1, 1, 1), None);
    assert_eq!(bench.beats_of(10..100, 2, 1, 1), None);
    assert_eq!(
        bench.beats_of(100..200, 3, 1, 1),
        Some((120, ClusterChange::Founded))
    );
}

#[test]
fn a_cluster_that_has_taken_the_name_of_a_node_replaces_the_own_one() {
    let mut bench = Bench::new();
    assert_eq!(bench.beats_of(1..5, 1, 1, 1), None);
    assert_eq!(bench.beats_of(5..10, 2, 1, 1), None);
    let last = NodeBeat {
        from: node("b"),
        cluster: ClusterUuid(1),
        map_version: 1,
        namespaces: Namespaces::default().digest(),
        format: Format::One,
    };
    bench.tell(10_000, Input::Message(Message::NodeBeat(last)));
    assert_eq!(
        bench.beats_of(10..100, 2, 1, 1),
        Some((30, ClusterChange::Founded))
    );
}

#[test]
fn a_node_that_stays_behind_its_own_past_was_restored() {
    for (incarnation, map_version) in [(4, 9), (5, 8), (6, 8)] {
        let mut bench = Bench::new();
        assert_eq!(bench.beats_of(1..2, 1, 5, 9), None);
        assert_eq!(bench.beats_of(2..6, 1, incarnation, map_version), None);
        assert_eq!(bench.beats_of(6..7, 1, 5, 9), None);
        assert_eq!(
            bench.beats_of(7..20, 1, incarnation, map_version),
            Some((12, ClusterChange::Restored))
        );
    }
}

#[test]
fn a_node_whose_link_stays_behind_was_restored() {
    let mut bench = Bench::new();
    let mut run = |seconds: Range<u64>, next: u64| {
        seconds.into_iter().find_map(|second| {
            let tail_beat = Batch {
                from: node("a"),
                to: me().incarnation,
                first: next,
                entries: Vec::new(),
            };
            bench.tell(second * 1_000, Input::Message(Message::Batch(tail_beat)));
            bench.beats_of(second..second + 1, 1, node("a").incarnation.0, 1)
        })
    };
    assert_eq!(run(1..10, 100), None);
    assert_eq!(run(10..14, 3), None, "late batches");
    assert_eq!(run(14..15, 100), None);
    assert_eq!(run(15..30, 3), Some((20, ClusterChange::Restored)));
}

#[test]
fn late_batches_of_a_silent_node_are_no_sign_of_a_restore() {
    let (mut bench, incarnation) = (Bench::new(), node("a").incarnation.0);
    assert_eq!(bench.beats_of(0..1, 1, incarnation, 1), None);
    for second in 1..10 {
        let tail_beat = Batch {
            from: node("a"),
            to: me().incarnation,
            first: if second == 1 { 100 } else { 3 },
            entries: Vec::new(),
        };
        bench.tell(second * 1_000, Input::Message(Message::Batch(tail_beat)));
    }
    assert_eq!(bench.beats_of(10..12, 1, incarnation, 1), None);
}

#[test]
fn lasting_refusals_lead_to_a_map_that_shows_whether_the_node_only_lags() {
    let mut bench = Bench::new();
    bench.reply(0, "a", whole(&map(7, "a", 7)));
    let version = bench.follow(0, "c").version;
    let asks = |second: &u64| {
        let result = Err(Refusal::NotOwner {
            owner: node("a"),
            fence: Fence(5),
        });
        let effects = bench.reply(second * 1_000, "a", Reply::Joined { version, result });
        requests(effects).contains(&("a", &Request::Map { since: 0 }))
    };
    assert_eq!((0..10).find(asks), Some(5));
    assert_eq!(
        change(bench.reply(5_000, "a", whole(&map(6, "a", 5)))),
        None
    );
    assert_eq!(
        change(bench.reply(5_000, "a", whole(&map(9, "a", 5)))),
        Some(ClusterChange::Restored)
    );
}

#[test]
fn a_publication_that_the_bus_cannot_take_is_refused() {
    let mut bench = Bench::new();
    let limit = PayloadLimit::new(65_536);
    bench.edge.set_payload_limit(limit);
    let mut publish_bytes = |bytes| {
        let Input::Publish { ticket, mut order } = publish(1) else {
            unreachable!()
        };
        order.action = Action::Publish(Content::new("e", "x".repeat(bytes - 1).as_str()));
        bench.tell(0, Input::Publish { ticket, order })
            == [Effect::PublishReply((ticket, Err(ErrorCode::TooLarge)))]
    };
    assert!(!publish_bytes(limit.content()) && publish_bytes(limit.content() + 1));
}
