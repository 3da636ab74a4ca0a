//! Deliveries, as the gateway reports them to the owners of the shards.

use proto::deliveries::{Audience, DeliveryDetails};
use proto::message::{Fanout, ShardCounts};

use super::*;
use crate::deliveries::BusiestChannel;

const LATER: Fence = Fence(2);

fn deliveries(deliveries: u64) -> Fanout {
    Fanout {
        deliveries,
        ..Fanout::default()
    }
}

impl Bench {
    fn spread(&mut self, shard: ShardId, fence: Fence, count: u64) {
        let deliveries = Deliveries {
            fanout: deliveries(count),
            ..Deliveries::default()
        };
        self.tell_deliveries(shard, fence, deliveries);
    }

    fn tell_deliveries(&mut self, shard: ShardId, fence: Fence, deliveries: Deliveries) {
        let input = Input::Delivered {
            worker: WorkerId(0),
            shards: vec![(shard, fence, deliveries)],
        };
        self.tell(0, input);
    }

    /// The counts in eight beats, beginning at this time.
    fn counted(&mut self, from: u64) -> Vec<ShardCounts> {
        let reports = self.reported(from).into_iter();
        reports.flat_map(|report| report.counts).collect()
    }

    fn reported(&mut self, from: u64) -> Vec<GatewayDeliveries> {
        let mut all = Vec::new();
        for at in (from..from + 4_000).step_by(20) {
            for effect in self.tell(at, Input::Tick) {
                if let Effect::Counts(owner, counts) = effect {
                    assert_eq!(owner.as_str(), "a");
                    assert_eq!((&counts.from, counts.cluster), (&me(), ClusterUuid(1)));
                    all.push(counts.clone());
                }
            }
        }
        all
    }
}

#[test]
fn deliveries_are_reported_after_a_change_and_then_once_a_minute() {
    let mut bench = Bench::new();
    assert_eq!(bench.counted(0), []);
    let (shard, other) = (ShardId(7), ShardId(900));
    bench.spread(shard, FENCE, 3);
    bench.spread(shard, FENCE, 2);
    bench.spread(other, FENCE, 1);
    let counts = |shard, fence, count| ShardCounts {
        shard,
        fence,
        fanout: deliveries(count),
    };
    let told = [counts(shard, FENCE, 5), counts(other, FENCE, 1)];
    let mut first = bench.counted(4_000);
    first.sort_by_key(|counts| counts.shard);
    assert_eq!(first, told);
    // The counts are sent repeatedly, because a message can be lost.
    let mut repeated = Vec::from_iter((2..18).flat_map(|round| bench.counted(round * 4_000)));
    repeated.sort_by_key(|counts| counts.shard);
    assert_eq!(repeated, told);
    bench.spread(shard, LATER, 4);
    // One count is too late, and the other is for a shard that does not exist.
    bench.spread(shard, FENCE, 9);
    bench.spread(ShardId(u16::MAX), FENCE, 9);
    assert_eq!(bench.counted(72_000), [counts(shard, LATER, 4)]);
}

#[test]
fn a_new_incarnation_counts_deliveries_from_zero() {
    let mut bench = Bench::new();
    bench.spread(ShardId(7), FENCE, 3);
    let through = me().incarnation;
    bench.reply(0, "a", Reply::DeclaredGone { through });
    bench.spread(ShardId(7), FENCE, 2);
    let all = (0..4_000).step_by(20).flat_map(|at| {
        let effects = bench.tell(at, Input::Tick);
        let counts = effects.iter().filter_map(|effect| match effect {
            Effect::Counts(_, counts) => Some(counts.clone()),
            _ => None,
        });
        counts.collect::<Vec<_>>()
    });
    let all: Vec<_> = all.collect();
    let [told] = &all[..] else {
        panic!("told once: {all:?}");
    };
    assert_eq!(told.from.incarnation.0, through.0 + 1);
    assert_eq!(told.counts[0].fanout, deliveries(2));
}

#[test]
fn the_place_of_a_channel_is_the_one_whose_owner_has_spoken() {
    let mut bench = Bench::new();
    assert_eq!(bench.edge.place_of(&key("c")).1, Fence(0));
    bench.attach("c", 5);
    let shard = bench.edge.owners.sharding().shard_of(&key("c"));
    assert_eq!(bench.edge.place_of(&key("c")), (shard, FENCE));
    let entry = bench.entry("c", LATER, 6);
    bench.batch("b", 1, &[entry]);
    assert_eq!(bench.edge.place_of(&key("c")), (shard, LATER));
}

#[test]
fn the_owner_receives_latencies_and_the_subscribers_of_the_main_channel() {
    let mut bench = Bench::new();
    bench.attach("c", 5);
    let shard = bench.edge.owners.sharding().shard_of(&key("c"));
    let delivered = Deliveries {
        fanout: Fanout {
            spreads: 2,
            ..deliveries(24)
        },
        latency_us: 700,
        main: Some(BusiestChannel {
            channel: key("c"),
            subscribers: 12,
            lead: 24,
        }),
    };
    bench.tell_deliveries(shard, FENCE, delivered);
    let reported = bench.reported(4_000);
    let details = reported.into_iter().flat_map(|report| report.details);
    let expected = DeliveryDetails {
        shard,
        fence: FENCE,
        spreads: 2,
        latency_us: 700,
        audience: Some(Audience {
            channel: key("c").fingerprint(),
            subscribers: 12,
        }),
    };
    assert_eq!(details.collect::<Vec<_>>(), [expected]);
}
