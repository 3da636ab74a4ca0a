use super::super::tests::{cluster, obey, settle, to_do};
use super::super::{moves, targets};
use super::*;
use crate::cluster::tests::node;
use crate::cluster::{Command, Member};
use proptest::prelude::*;
use std::collections::BTreeSet;

const REPORT_EVERY: Duration = Periods::DEFAULT.work_report;

/// One second of a core.
const CORE: u64 = 1_000_000;

/// A cluster of three nodes, whose shards have their standbys.
fn three(shards: u16) -> Cluster {
    let mut cluster = cluster(shards, 3, &["a", "b", "c"]);
    cluster.apply(10, Command::Assign(to_do(&cluster)));
    settle(&mut cluster, 3_000);
    cluster
}

fn owned_by(cluster: &Cluster, node: &NodeRef) -> Vec<ShardId> {
    let own = shards(cluster).filter(|(_, row)| row.is_some_and(|row| row.owner == *node));
    own.map(|(shard, _)| shard).collect()
}

fn counts(cluster: &Cluster) -> Vec<usize> {
    let nodes = cluster.members().values().filter_map(owner);
    nodes.map(|node| owned_by(cluster, &node).len()).collect()
}

/// Whether a node reports its work.
type Reports = fn(&Member) -> bool;

/// A cluster in virtual time: nodes report, and the leader exchanges and moves shards.
struct World {
    cluster: Cluster,
    exchanges: Exchanges,
    now: Timestamp,
    index: u64,
    /// When the exchanges were decided.
    decided: Vec<Timestamp>,
    reports: Reports,
    /// The targets of the present state.
    targets: Targets,
    is_settled: bool,
}

impl World {
    fn new(cluster: Cluster) -> Self {
        Self {
            targets: targets(&cluster, &BTreeSet::new()),
            is_settled: true,
            cluster,
            exchanges: Exchanges::default(),
            now: Timestamp(0),
            index: 100_000,
            decided: Vec::new(),
            reports: |_| true,
        }
    }

    fn run(&mut self, time: Duration, work: impl Fn(Timestamp, ShardId) -> u64) {
        let nothing = Unavailable::default();
        let end = self.now + time;
        while self.now < end {
            self.now = self.now + REPORT_EVERY;
            let now = self.now;
            for member in self.cluster.members().values() {
                let node = owner(member).unwrap();
                let own = owned_by(&self.cluster, &node).into_iter();
                let own = own.map(|shard| (shard, work(now, shard) as u32));
                if (self.reports)(member) {
                    self.exchanges.report(now, 1, node, own.collect());
                }
            }
            let balance = self
                .exchanges
                .next(now, 1, &self.cluster, &self.targets, &nothing);
            if !balance.exchange.is_empty() {
                self.decided.push(now);
                self.apply(Command::place(balance.exchange));
                self.exchanges.observe(now, &self.cluster);
            }
            if !self.is_settled {
                self.move_shards();
            }
        }
    }

    /// One step of the owners, and one of the leader.
    fn move_shards(&mut self) {
        self.index += 1;
        let is_busy = obey(&mut self.cluster, self.index);
        self.targets = targets(&self.cluster, &BTreeSet::new());
        let ready = moves(&self.cluster, &self.targets, &Unavailable::default());
        let is_done = !is_busy && ready.is_empty();
        self.apply(Command::Assign(ready));
        self.is_settled = is_done;
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        self.cluster.apply(self.index, command);
        self.targets = targets(&self.cluster, &BTreeSet::new());
        self.is_settled = false;
    }

    /// The load of the busiest node divided by the mean.
    fn ratio(&self, work: impl Fn(ShardId) -> u64) -> f64 {
        let nodes = self.cluster.members().values().filter_map(owner);
        let load = |node: NodeRef| owned_by(&self.cluster, &node).into_iter().map(&work).sum();
        let loads: Vec<u64> = nodes.map(load).collect();
        let mean = loads.iter().sum::<u64>() as f64 / loads.len() as f64;
        loads.into_iter().max().unwrap() as f64 / mean
    }
}

/// A number below 1,000 that depends on both arguments only.
fn noise(now: Timestamp, shard: ShardId) -> u64 {
    let mixed = (now.0 ^ (u64::from(shard.0) << 40)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    (mixed >> 32) % 1_000
}

#[test]
fn ten_busy_shards_of_one_node_are_spread_in_half_an_hour_and_then_nothing_moves() {
    let cluster = three(1_024);
    let hot: BTreeSet<ShardId> = owned_by(&cluster, &node("a", 2))
        .into_iter()
        .take(10)
        .collect();
    let work = |shard: ShardId| match hot.contains(&shard) {
        true => CORE / 10,
        false => CORE / 1_014,
    };
    let before = counts(&cluster);
    let mut world = World::new(cluster);
    assert!(world.ratio(work) > 1.9);
    // Every report differs by up to a fifth.
    let report = |now, shard| work(shard) * (900 + noise(now, shard) / 5) / 1_000;
    world.run(Duration::from_secs(30 * 60), report);
    assert!(world.ratio(work) <= 1.25, "{}", world.ratio(work));
    let exchanges = world.decided.len();
    world.run(Duration::from_secs(2 * 3_600), report);
    assert_eq!(world.decided.len(), exchanges, "{:?}", world.decided);
    assert_eq!(counts(&world.cluster), before);
}

#[test]
fn a_shard_that_outweighs_all_others_stays_and_its_node_gives_others_away() {
    let cluster = three(96);
    let own = owned_by(&cluster, &node("a", 2));
    let (giant, busy) = (own[0], &own[1..5]);
    let work = |shard: ShardId| match shard {
        shard if shard == giant => CORE,
        shard if busy.contains(&shard) => CORE / 10,
        shard if own.contains(&shard) => 0,
        _ => CORE / 64,
    };
    let mut world = World::new(cluster);
    world.run(Duration::from_secs(3_600), |_, shard| work(shard));
    let left = owned_by(&world.cluster, &node("a", 2));
    assert!(left.contains(&giant));
    assert!(!busy.iter().any(|shard| left.contains(shard)), "{left:?}");
    assert_eq!(world.decided.len(), busy.len());
}

#[test]
fn changing_load_causes_few_exchanges_and_a_shard_stays_for_an_hour() {
    let cluster = three(96);
    let own = owned_by(&cluster, &node("a", 2));
    let mut world = World::new(cluster);
    // Another fifth of the shards is busy every ten minutes.
    let work = |now: Timestamp, shard: ShardId| {
        let turn = now.0 / 600_000;
        let is_busy = u64::from(shard.0 / 5) % 5 == turn % 5 && own.contains(&shard);
        if is_busy { CORE / 5 } else { 1_000 }
    };
    let mut last: BTreeMap<ShardId, Timestamp> = BTreeMap::new();
    for _ in 0..(4 * 360) {
        let before = world.cluster.clone();
        world.run(REPORT_EVERY, work);
        for (shard, row) in shards(&world.cluster) {
            if row.map(|row| &row.owner)
                != before.rows()[usize::from(shard.0)]
                    .as_ref()
                    .map(|row| &row.owner)
            {
                let earlier = last.insert(shard, world.now);
                assert!(earlier.is_none_or(|at| world.now.since(at) >= REST - REPORT_EVERY * 10));
            }
        }
    }
    assert!(world.decided.len() > EXCHANGES_MAX, "{:?}", world.decided);
    for window in world.decided.windows(EXCHANGES_MAX + 1) {
        assert!(window[EXCHANGES_MAX].since(window[0]) >= EXCHANGES_IN);
    }
}

#[test]
fn nothing_is_exchanged_while_a_node_does_not_report() {
    let cluster = three(12);
    let own = owned_by(&cluster, &node("a", 2));
    let work = |_, shard| if own.contains(&shard) { CORE / 4 } else { 0 };
    let mut world = World::new(cluster);
    world.reports = |member| member.registration.name.as_str() != "c";
    world.run(Duration::from_secs(1_200), work);
    assert_eq!(world.decided, []);
    world.reports = |_| true;
    world.run(Duration::from_secs(1_200), work);
    assert_ne!(world.decided, []);
}

#[test]
fn a_move_to_a_dead_node_or_without_an_end_is_cancelled() {
    let mut cluster = three(12);
    let (a, b) = (node("a", 2), node("b", 3));
    let shard = owned_by(&cluster, &a)[0];
    let kind = PlacementKind::Move;
    let node = b.clone();
    cluster.apply(9_999, Command::place([Placement { shard, node, kind }]));
    let mut exchanges = Exchanges::default();
    exchanges.observe(Timestamp(0), &cluster);
    let cancelled = |now, dead: &[NodeRef]| {
        let dead = dead.iter().cloned().collect();
        let unreachable = BTreeSet::new();
        let out = Unavailable { dead, unreachable };
        exchanges.to_cancel(now, &cluster, &out).len()
    };
    assert_eq!(cancelled(Timestamp(0), &[a]), 0);
    assert_eq!(cancelled(Timestamp(0), &[b]), 1);
    assert_eq!(cancelled(Timestamp(0) + MOVE, &[]), 1);
}

proptest! {
    /// Exchanges end under any constant load, and the number of shards per node stays the
    /// same.
    #[test]
    fn exchanges_end_and_keep_the_numbers_of_shards(
        works in prop::collection::vec(prop_oneof![0..CORE / 100, 0..CORE], 24),
    ) {
        let mut cluster = three(24);
        let before = counts(&cluster);
        let work: BTreeMap<ShardId, u64> = (0..).map(ShardId).zip(works).collect();
        let squares = |loads: &NodeLoads| loads.values().map(|load| u128::from(*load).pow(2)).sum::<u128>();
        let mut index = 10_000;
        for turn in 0.. {
            prop_assert!(turn < 40, "it does not end");
            let loads = node_loads(&cluster, &Unavailable::default(), &work).unwrap();
            let Some(exchange) = choose(&cluster, &loads, &work, |_| false) else {
                break;
            };
            cluster.apply(index, Command::place(exchange));
            index += 2_000;
            prop_assert_eq!(settle(&mut cluster, index), 2);
            prop_assert_eq!(&counts(&cluster), &before);
            let after = node_loads(&cluster, &Unavailable::default(), &work).unwrap();
            prop_assert!(squares(&after) < squares(&loads));
            index += 2_000;
        }
    }
}
