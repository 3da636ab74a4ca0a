//! The pace at which shards get new standbys.

use super::*;
use crate::cluster::placement::{Target, Targets};

const NOW: Timestamp = Timestamp(1_000);

/// A worker with four shards, each of which alone fills the smallest window.
struct Bench {
    shards: Shards,
    recruiter: Recruiter,
    targets: Targets,
}

impl Bench {
    fn wanting(standbys: [&str; SHARDS as usize]) -> Self {
        let mut shards = shards(ALL);
        let map = map(1, [(&node("a", 1), 1); SHARDS as usize]);
        told(&mut shards, agreed(&map));
        let mut targets = Targets::new();
        for (shard, standby) in (0..).map(ShardId).zip(standbys) {
            let publish = Publish {
                place: SequenceNumber {
                    shard,
                    fence: Fence(1),
                    sequence: 1,
                    low_mark: 1,
                },
                key: key(),
                content: Content::new("e", "x".repeat(262_000).as_str()),
                accepted_at: UnixTime(0),
                idempotency: None,
            };
            ask(&mut shards, gateway(1), shard.0, Request::Publish(publish));
            let (owner, standby) = (None, Some(node(standby, 1)));
            targets.insert(shard, Target::new(owner, standby));
        }
        let recruiter = Recruiter::default();
        Self {
            shards,
            recruiter,
            targets,
        }
    }

    /// A round in which the acks of node `b` are this late. Returns the shards that recruit.
    fn round(&mut self, delay_ms: u64) -> Vec<u16> {
        let mut pair = PairLease::new(Timestamp(0));
        pair.ack(Timestamp(NOW.0 - delay_ms), Timestamp(NOW.0 - delay_ms));
        let mut leases = Leases::unlimited();
        leases.pairs.insert(node("b", 1), pair);
        told(&mut self.shards, Input::Leases(Arc::new(leases)));
        self.recruiter.plan(NOW, &self.shards, &self.targets);
        self.recruit()
    }

    fn confirm(&mut self, shard: u16) -> Vec<u16> {
        let all = pairs::Confirmation {
            shard: ShardId(shard),
            fence: Fence(1),
            fill: 1,
            number: u64::MAX,
        };
        let news = pairs::Effect::Confirmed(node("b", 1), all);
        told(&mut self.shards, Input::Pair(news));
        self.recruit()
    }

    fn recruit(&mut self) -> Vec<u16> {
        let mut recruiting = Vec::new();
        while let Some(want) = self.recruiter.next(NOW, &self.shards) {
            if let Input::Want { shard, .. } = &want {
                recruiting.push(shard.0);
            }
            told(&mut self.shards, want);
        }
        recruiting
    }
}

#[test]
fn a_shard_waits_until_its_own_standby_has_room() {
    let mut bench = Bench::wanting(["b", "b", "b", "c"]);
    assert_eq!(bench.round(100), [0, 3]);
    assert!(bench.round(100).is_empty());
    assert_eq!(bench.confirm(0), [1]);
}

#[test]
fn the_window_follows_the_delay_of_acks() {
    let mut bench = Bench::wanting(["b"; 4]);
    assert_eq!(bench.round(10), [0]);
    assert_eq!(bench.round(10), [1]);
    assert!(bench.round(200).is_empty());
    assert!(bench.confirm(0).is_empty());
    assert_eq!(bench.confirm(1), [2]);
}

#[test]
fn a_silent_node_is_not_recruited() {
    let mut bench = Bench::wanting(["b", "b", "b", "c"]);
    assert_eq!(bench.round(500), [3]);
    assert_eq!(bench.round(10), [0]);
}

#[test]
fn a_standby_that_stays_silent_is_replaced_by_another_node() {
    let mut bench = Bench::wanting(["b", "b", "b", "c"]);
    bench.round(500);
    let all = pairs::Confirmation {
        shard: ShardId(3),
        fence: Fence(1),
        fill: 1,
        number: u64::MAX,
    };
    told(
        &mut bench.shards,
        Input::Pair(pairs::Effect::Confirmed(node("c", 1), all)),
    );
    let mut wanted = |ms| {
        let now = Timestamp(NOW.0 + ms);
        bench.recruiter.plan(now, &bench.shards, &bench.targets);
        match bench.recruiter.next(now, &bench.shards) {
            Some(Input::Want { shard, standbys }) => Some((shard.0, standbys)),
            _ => None,
        }
    };
    assert_eq!(wanted(1_999), None);
    assert_eq!(wanted(2_000), Some((0, vec![node("c", 1)])));
}
