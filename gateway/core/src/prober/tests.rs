use std::collections::BTreeSet;

use proto::probe::Evidence;

use super::schedule::AWAITED_MAX;
use super::*;

const STEP_MS: u64 = 100;

/// A prober, and owners that answer at once unless they have a fault.
struct Bench {
    prober: Prober,
    rank: Rank,
    now: Timestamp,
    /// By shard.
    owners: Vec<NodeId>,
    /// `None`: the owner is silent.
    faults: BTreeMap<NodeId, Option<Answer>>,
    sent: usize,
    record: Record,
    has_failed: bool,
}

fn node(number: usize) -> NodeId {
    format!("n{number:02}").parse().unwrap()
}

impl Bench {
    /// Each node owns two shards.
    fn new(index: usize, of: usize, nodes: usize) -> Self {
        let mut bench = Self {
            prober: Prober::new(Timestamp(0), 1),
            rank: Rank { index, of },
            now: Timestamp(0),
            owners: Vec::new(),
            faults: BTreeMap::new(),
            sent: 0,
            record: Record::default(),
            has_failed: false,
        };
        bench.assign((0..2 * nodes).map(|shard| shard % nodes));
        bench
    }

    /// A gateway that has probed for a while.
    fn running(index: usize, of: usize, nodes: usize) -> Self {
        let mut bench = Self::new(index, of, nodes);
        bench.pass(10_100);
        bench
    }

    fn assign(&mut self, owners: impl IntoIterator<Item = usize>) {
        self.owners = owners.into_iter().map(node).collect();
        self.prober.set_owners((0..).map(ShardId).zip(&self.owners));
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms / STEP_MS {
            self.now.0 += STEP_MS;
            while self.turn() {}
        }
    }

    /// Returns whether any probe was sent.
    fn turn(&mut self) -> bool {
        let (now, before, mut effects) = (self.now, self.sent, Vec::new());
        self.prober.tick(now, 1, |_| false, &mut effects);
        for effect in effects {
            match effect {
                Effect::Send(number, shard) => {
                    self.sent += 1;
                    let (owner, rank) = (&self.owners[usize::from(shard.0)], self.rank);
                    let ends = &mut Vec::new();
                    match self.faults.get(owner) {
                        None => self
                            .prober
                            .returned(now, owner, Echo { number, rank }, ends),
                        Some(Some(answer)) => self.prober.answered(now, number, *answer, ends),
                        Some(None) => {}
                    }
                }
                Effect::Record(record) => {
                    self.has_failed |= !record.failing.is_empty();
                    self.record = record;
                }
                Effect::Ended(_) => {}
            }
        }
        self.sent > before
    }

    fn evidence(&self) -> Evidence {
        self.record.evidence(self.now)
    }
}

#[test]
fn all_gateways_and_nodes_have_evidence_from_a_number_of_probes_that_is_their_sum() {
    for (gateways, nodes) in [(1, 1), (1, 30), (100, 3), (7, 50), (100, 30)] {
        let new = |index| Bench::new(index, gateways, nodes);
        let mut benches: Vec<_> = (0..gateways).map(new).collect();
        for _ in 0..30 {
            let mut reached = BTreeSet::new();
            for bench in &mut benches {
                bench.pass(1_000);
                let evidence = bench.evidence();
                assert!(!evidence.reached.is_empty() && !bench.has_failed);
                reached.extend(evidence.reached);
            }
            assert_eq!(reached.len(), nodes, "{gateways} gateways");
        }
        let sent: usize = benches.iter().map(|bench| bench.sent).sum();
        assert!(
            sent <= 30 * (gateways + nodes / 2 + 1),
            "{gateways}, {nodes}: {sent}"
        );
    }
}

#[test]
fn many_gateways_of_few_nodes_probe_every_five_seconds() {
    let mut bench = Bench::new(10, 100, 3);
    bench.pass(60_000);
    assert_eq!(bench.sent, 12);
}

#[test]
fn a_total_outage_fails_within_four_seconds_and_does_not_multiply_probes() {
    let mut bench = Bench::running(0, 100, 30);
    bench.faults = (0..30).map(|number| (node(number), None)).collect();
    bench.pass(4_000);
    assert!(bench.has_failed);
    bench.pass(60_000);
    assert!(
        bench.record.failing.len() <= AWAITED_MAX + 1,
        "{:?}",
        bench.record
    );

    bench.faults.clear();
    bench.pass(5_000);
    assert_eq!(bench.record.failing, BTreeMap::new());
}

#[test]
fn one_of_thirty_nodes_fails_within_ten_seconds_with_its_cause() {
    let full = Answer::Failed(ErrorCode::DiskFull);
    for (fault, cause) in [
        (None, "publishes get no answer"),
        (Some(full), "publishes are refused with disk_full"),
        (
            Some(Answer::Accepted),
            "publications are acknowledged, but not delivered",
        ),
    ] {
        let mut bench = Bench::running(0, 1, 30);
        bench.faults.insert(node(17), fault);
        bench.pass(10_000);
        assert_eq!(
            bench.evidence().failing,
            [(node(17), cause.to_owned())].into()
        );

        bench.faults.clear();
        bench.pass(5_000);
        let evidence = bench.evidence();
        assert_eq!((evidence.failing.len(), evidence.reached.len()), (0, 30));
    }
}

#[test]
fn a_probe_that_is_lost_when_its_shard_moves_fails_nothing() {
    for kept in 0..2 {
        let mut bench = Bench::running(0, 1, 2);
        bench.faults.insert(node(1), None);
        bench.pass(2_000);
        bench.faults.clear();
        // Node 1 loses the shard of the probe, and keeps its other one or none.
        let probed = usize::from(bench.prober.owners[&node(1)].shards[0].0);
        bench.assign((0..4).map(|shard| if shard == probed { 0 } else { shard % 2 * kept }));
        bench.pass(20_000);
        assert!(!bench.has_failed);
        assert_eq!(bench.evidence().reached.len(), 1 + kept);
    }
}

#[test]
fn owners_that_send_no_echo_give_evidence_by_their_answer() {
    let mut bench = Bench::new(0, 1, 3);
    bench.faults = (0..3)
        .map(|number| (node(number), Some(Answer::Skipped)))
        .collect();
    bench.pass(STEP_MS);
    assert_eq!(bench.evidence().reached, [node(0), node(1), node(2)]);
}

#[test]
fn a_start_has_more_timeout_but_no_evidence() {
    let mut bench = Bench::new(0, 1, 1);
    bench.faults.insert(node(0), None);
    bench.pass(9_000);
    let evidence = bench.evidence();
    assert!(!bench.has_failed && !evidence.is_starting && evidence.reached.is_empty());
    bench.pass(2_000);
    assert!(bench.has_failed);
}

#[test]
fn a_paused_gateway_loses_its_evidence_and_blames_no_node() {
    let mut bench = Bench::running(0, 1, 1);
    bench.faults.insert(node(0), None);
    bench.pass(1_000);
    bench.now.0 += 10_000;
    assert_eq!(bench.evidence().reached, []);
    bench.faults.clear();
    bench.pass(STEP_MS);
    assert_eq!(
        (bench.has_failed, bench.evidence().reached),
        (false, vec![node(0)])
    );
}

#[test]
fn a_silent_owner_is_the_next_of_the_walk() {
    let mut bench = Bench::running(60, 100, 30);
    let mut effects = Vec::new();
    let is_silent = |owner: &NodeId| *owner == node(29);
    for ms in [500, 1_000] {
        bench
            .prober
            .tick(Timestamp(bench.now.0 + ms), 1, is_silent, &mut effects);
    }
    assert!(
        matches!(effects[..], [Effect::Send(_, ShardId(29))]),
        "{effects:?}"
    );
}
