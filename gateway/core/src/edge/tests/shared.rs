//! Publications that arrive by the shared link of a node.

use proto::message::{LinkKind, ReadShared, Repair, SharedBatch, Span};

use super::*;

impl Bench {
    fn shared(&mut self, at: u64, first: u64, entries: &[Entry]) -> &[Effect] {
        self.shared_of(at, ClusterUuid(1), first, entries)
    }

    fn shared_of(
        &mut self,
        at: u64,
        cluster: ClusterUuid,
        first: u64,
        entries: &[Entry],
    ) -> &[Effect] {
        let batch = Batch {
            from: node("a"),
            to: Incarnation(0),
            first,
            entries: entries.iter().map(codec::encode_entry).collect(),
        };
        let shared = SharedBatch { cluster, batch };
        self.tell(at, Input::Message(Message::Shared(shared)))
    }

    fn asks_at(&mut self, at: u64) -> Vec<Request> {
        let effects = self.tell(at, Input::Tick);
        let requests = requests(effects).into_iter();
        requests.map(|(_, request)| request.clone()).collect()
    }
}

fn reads(request: &Request) -> Option<ReadShared> {
    match request {
        Request::ReadShared(it) => Some(*it),
        _ => None,
    }
}

fn is_join(request: &Request) -> bool {
    matches!(request, Request::Join(_))
}

#[test]
fn both_links_together_bring_a_channel_in_order() {
    let mut bench = Bench::new();
    bench.attach("c", 10);
    let entries: Vec<Entry> = (11..=13).map(|n| bench.entry("c", FENCE, n)).collect();
    assert!(delivered(bench.shared(0, 7, &entries[1..2])).is_empty());
    assert_eq!(
        bench
            .asks_at(10)
            .iter()
            .filter(|entry| is_join(entry))
            .count(),
        0,
        "the other link may bring what is missing"
    );
    assert_eq!(delivered(bench.batch("a", 1, &entries[..1])), [11, 12]);
    let second_copy = bench.batch("a", 2, &entries[1..2]);
    assert!(delivered(second_copy).is_empty());
    assert_eq!(delivered(bench.shared(20, 8, &entries[2..])), [13]);
    assert!(!bench.asks_at(100).iter().any(is_join));
}

#[test]
fn what_no_link_brings_is_requested_by_position() {
    let mut bench = Bench::new();
    bench.attach("c", 10);
    let late = bench.entry("c", FENCE, 12);
    bench.shared(0, 7, &[late]);
    assert!(!bench.asks_at(19).iter().any(is_join));
    assert!(bench.asks_at(20).iter().any(is_join));
}

#[test]
fn the_gateway_says_that_it_reads_after_it_has_begun_to_count() {
    let mut bench = Bench::new();
    bench.beat(0, node("a"), 1);
    assert!(bench.asks_at(0).iter().find_map(reads).is_none());
    bench.shared(5, 7, &[]);
    let request = bench.asks_at(20).iter().find_map(reads).unwrap();
    assert_eq!((request.node, request.reads), (Incarnation(1), true));
    let effects = bench.shared(30, 9, &[]);
    let missing = Request::Repair(Repair {
        node: Incarnation(1),
        spans: vec![Span { first: 7, count: 2 }],
        link: LinkKind::Shared,
    });
    assert_eq!(requests(effects), [("a", &missing)]);
}

#[test]
fn entries_that_cannot_be_repaired_are_requested_by_position() {
    let mut bench = Bench::new();
    bench.attach("c", 10);
    bench.shared(0, 7, &[]);
    bench.shared(0, 9, &[]);
    let lost = Reply::Unrepairable {
        below: 9,
        link: LinkKind::Shared,
    };
    bench.reply(5, "a", lost);
    assert!(bench.asks_at(20).iter().any(is_join));
}

#[test]
fn the_shared_link_of_another_cluster_is_ignored() {
    let mut bench = Bench::new();
    bench.attach("c", 10);
    let next = bench.entry("c", FENCE, 11);
    assert_eq!(bench.shared_of(0, ClusterUuid(2), 7, &[next]), []);
    assert!(bench.asks_at(20).iter().find_map(reads).is_none());
}

#[test]
fn entries_of_other_channels_are_counted() {
    let mut bench = Bench::new();
    bench.attach("c", 10);
    let entries = [bench.entry("c", FENCE, 11), bench.entry("d", FENCE, 1)];
    let counted = Effect::SharedEntries {
        followed: 1,
        other: 1,
    };
    assert!(bench.shared(0, 7, &entries).contains(&counted));
}
