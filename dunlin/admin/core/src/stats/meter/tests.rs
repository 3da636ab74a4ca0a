use super::*;
use crate::world::key;

fn second(second: u64) -> Timestamp {
    Timestamp(second * 1_000)
}

#[test]
fn rates_and_delays_cover_ten_seconds_and_trends_a_quarter_of_an_hour() {
    let mut meter = GatewayMeter::default();
    for at in 0..=1_000_u64 {
        // All deliveries are fast, except in the last ten seconds.
        let (all, fast) = (100 * at, 100 * at.min(990));
        let delay = Durations {
            buckets: vec![(0.001, fast), (0.101, all)],
            count: all,
            seconds: 0.0,
        };
        let totals = GatewayTotals {
            clients: at as u32,
            delivered: all,
            delay,
            ..GatewayTotals::default()
        };
        meter.measure(second(at), &totals);
    }
    let stats = meter.stats;
    assert_eq!(
        (stats.delivered_per_s, stats.delay_p99_us),
        (100.0, Some(100_000))
    );
    assert_eq!(stats.delay_trend[88..], [990, 100_000]);
    assert_eq!(stats.clients_trend[..2], [110, 120]);
}

#[test]
fn a_gap_is_reported_for_an_hour() {
    let mut meter = GatewayMeter::default();
    let mut totals = GatewayTotals::default();
    let mut reported = Vec::new();
    for at in 0..4_000 {
        totals.troubles.gaps_expired = u32::from(at >= 3);
        meter.measure(second(at), &totals);
        if meter.stats.last_hour.gaps_expired == 1 {
            reported.push(at);
        }
    }
    assert_eq!(reported, (3..3_610).collect::<Vec<_>>());
}

#[test]
fn a_refusal_is_reported_for_ten_seconds_and_an_eviction_for_ten_minutes() {
    let mut meter = NodeMeter::default();
    let (mut refusing, mut evicting) = (Vec::new(), Vec::new());
    for at in 0..700_u64 {
        let totals = MemoryStats {
            evicted_bytes: u64::from(at >= 3),
            refusals: u64::from(at >= 3),
            ..MemoryStats::default()
        };
        meter.measure_memory(second(at), totals);
        let memory = meter.stats.memory.as_ref().unwrap();
        refusing.extend((memory.refusals == 1).then_some(at));
        evicting.extend((memory.evicted_bytes == 1).then_some(at));
    }
    assert_eq!(refusing, (3..13).collect::<Vec<u64>>());
    assert_eq!(evicting, (3..603).collect::<Vec<u64>>());
}

#[test]
fn the_load_of_a_shard_is_one_digit() {
    let mut meter = NodeMeter::default();
    let shards = |totals: [u64; 3]| {
        [1, 3, 9]
            .map(ShardId)
            .into_iter()
            .zip(totals)
            .collect::<Vec<_>>()
    };
    meter.measure_shards(second(0), &shards([50, 0, 7]));
    meter.measure_shards(second(10), &shards([51, 1_000, 7]));
    assert_eq!(meter.stats.loads, "010a");
}

#[test]
fn a_request_expires_and_each_dashboard_gets_its_first_channels() {
    let mut demand = Demand::default();
    assert!(!demand.is_watched(second(0)));
    for viewer in ["a", "z"] {
        let channels = (0..100).map(|n| key(&format!("{viewer}{n}"))).collect();
        demand.add(
            second(1),
            Watch {
                first: false,
                channels,
            },
        );
    }
    let channels = demand.channels(second(3));
    assert_eq!(
        (channels.len(), &channels[..2]),
        (TRACED_MAX, &[key("a0"), key("z0")][..])
    );
    assert!(demand.is_watched(second(3)) && !demand.is_watched(second(4)));
    assert_eq!(demand.channels(second(4)), []);
}

#[test]
fn refusals_of_a_full_gateway_form_periods_that_last_an_hour() {
    let (mut meter, mut totals) = (GatewayMeter::default(), GatewayTotals::default());
    let mut periods = |at, refused| {
        totals.refused_full += refused;
        meter.measure(second(at), &totals);
        meter.stats.full_periods.clone()
    };
    assert_eq!(periods(0, 0), []);
    assert_eq!(periods(10, 3), [(0, 0)]);
    assert_eq!(periods(69, 1), [(59, 0)]);
    assert_eq!(periods(200, 1), [(190, 131), (0, 0)]);
    assert_eq!(periods(3_669, 0), [(3_469, 3_469)]);
}

#[test]
fn a_delay_beyond_the_last_bucket_is_not_cut_to_it() {
    let before = Durations {
        buckets: vec![(0.5, 0), (2.5, 0)],
        ..Durations::default()
    };
    for (seconds, expected) in [(42.0, 20_000_000), (5.5, 2_500_000)] {
        let two_of_six_are_long = Durations {
            buckets: vec![(0.5, 4), (2.5, 4)],
            count: 6,
            seconds,
        };
        assert_eq!(two_of_six_are_long.p99_us(&before), Some(expected));
    }
}

#[test]
fn a_crash_confirms_only_the_unknown_epochs_that_follow_it_soon() {
    let mut meter = GatewayMeter::default();
    for (gaps, follows_crash) in [(3, true), (5, false)] {
        let troubles = ClientProblems {
            gaps_expired: gaps,
            resumes_expired: gaps,
            ..Default::default()
        };
        meter.measure(
            second(0),
            &GatewayTotals {
                troubles,
                follows_crash,
                ..Default::default()
            },
        );
        assert_eq!(meter.stats.last_hour.without_unknown_epochs().losses(), 3);
    }
}
