//! Gateways share their load: the real rebalancers, with models of clients, load balancers and an
//! autoscaler. The day is compressed to an hour, unless `SOAK` is set.

mod day;
mod fleet;

use fleet::{Balancer, Fleet};

const SPREADING: [Balancer; 2] = [Balancer::RoundRobin, Balancer::Random];
const ROOMY: u32 = 20_000;
const SEEDS: u64 = 30;

/// Gateways that have had these clients for a minute.
fn settled(balancer: Balancer, seed: u64, capacities: &[u32], clients: usize) -> Fleet {
    let mut fleet = Fleet::new(balancer, seed);
    for capacity in capacities {
        fleet.start(*capacity);
    }
    fleet.run(5);
    fleet.add_clients(clients);
    fleet.run(60);
    fleet
}

/// Each seed with each load balancer that spreads clients.
fn cases() -> impl Iterator<Item = (Balancer, u64)> {
    (0..SEEDS).flat_map(|seed| SPREADING.map(|balancer| (balancer, seed)))
}

#[test]
fn while_one_gateway_has_room_no_client_is_refused() {
    for (balancer, seed) in cases() {
        for (full, per_s) in [(1, 1), (1, 200), (2, 20)] {
            let mut fleet = settled(balancer, seed, &vec![10; full], 10 * full);
            // The others take as long as their pauses, and are in the next test.
            fleet.backoff_permille = 0;
            fleet.start(ROOMY);
            fleet.run(3);
            let before = fleet.totals;
            for _ in 0..20 {
                fleet.add_clients(per_s);
                fleet.step();
            }
            fleet.run(10);
            let case = format!("{balancer:?}, seed {seed}, {full} full, {per_s} per second");
            assert_eq!(fleet.waiting(), 0, "{case}");
            assert_eq!(fleet.totals.refused, before.refused, "{case}");
            let late = fleet.totals.late - before.late;
            assert!(100 * late <= 20 * per_s as u64, "{case}: {late} late");
        }
    }
}

#[test]
fn clients_that_back_off_get_past_full_gateways() {
    for (balancer, seed) in cases() {
        let mut fleet = settled(balancer, seed, &[10], 10);
        fleet.backoff_permille = 1_000;
        fleet.start(ROOMY);
        fleet.run(3);
        fleet.add_clients(200);
        fleet.run(300);
        assert_eq!(
            (fleet.waiting(), fleet.totals.refused),
            (0, 0),
            "seed {seed}"
        );
    }
}

#[test]
fn added_gateways_get_their_share_within_two_minutes_and_then_no_client_moves() {
    for (balancer, seed) in cases() {
        for (before, after, lag_s, loss_permille) in
            [(2, 4, 0, 0), (2, 3, 0, 0), (2, 8, 0, 0), (2, 4, 3, 20)]
        {
            let mut fleet = settled(balancer, seed, &vec![ROOMY; before], 2_000);
            (fleet.lag_s, fleet.loss_permille) = (lag_s, loss_permille);
            for _ in before..after {
                fleet.start(ROOMY);
                fleet.run(seed % 5);
            }
            fleet.run(120);
            let case = format!(
                "{balancer:?}, seed {seed}, lag {lag_s}: {:?}",
                fleet.spread()
            );
            assert!(fleet.fullest() <= 1.25, "{case}");
            let moved = fleet.totals.moved;
            fleet.run(600);
            assert_eq!(fleet.totals.moved, moved, "{case}");
            assert!(moved <= 2_400, "{case}: {moved} moves");
        }
    }
}

#[test]
fn moved_clients_are_back_within_three_seconds_whatever_their_library() {
    let longest = |seed, hides_libraries| {
        let mut fleet = settled(Balancer::Random, seed, &[ROOMY; 2], 2_000);
        fleet.hides_libraries = hides_libraries;
        fleet.start(ROOMY);
        fleet.start(ROOMY);
        fleet.run(120);
        assert!(fleet.totals.moved >= 800, "seed {seed}: {:?}", fleet.totals);
        fleet.totals.away_ms_max
    };
    for seed in 0..SEEDS {
        assert!(longest(seed, false) <= 3_000, "seed {seed}");
    }
    assert!((0..SEEDS).any(|seed| longest(seed, true) > 5_000));
}

#[test]
fn gateways_of_different_sizes_get_clients_in_proportion() {
    for (balancer, seed) in cases() {
        let mut fleet = settled(balancer, seed, &[2_000, 2_000], 3_000);
        fleet.start(8_000);
        fleet.session_s = Some(3_600);
        fleet.run(1_800);
        let spread = fleet.spread();
        assert!(spread[0].max(spread[1]) <= 625, "seed {seed}: {spread:?}");
        assert!(fleet.totals.moved <= 6_000, "{:?}", fleet.totals);
    }
}

#[test]
fn with_sticky_sessions_all_clients_get_in_and_moving_stops() {
    for seed in 0..SEEDS {
        let mut fleet = settled(Balancer::Sticky, seed, &[ROOMY; 2], 2_000);
        fleet.start(ROOMY);
        fleet.start(ROOMY);
        fleet.session_s = Some(4 * 3_600);
        fleet.run(2 * 3_600);
        let totals = fleet.totals;
        assert_eq!((totals.late, totals.refused), (0, 0), "seed {seed}");
        assert!(totals.moved <= 1_500, "seed {seed}: {totals:?}");
    }
}

#[test]
fn clients_that_stick_to_a_full_gateway_try_about_once_a_second() {
    let mut fleet = settled(Balancer::Sticky, 0, &[10, ROOMY], 0);
    fleet.backoff_permille = 0;
    fleet.add_clients(200);
    fleet.run(60);
    let (waiting, before) = (fleet.waiting() as u64, fleet.totals.attempts);
    assert!(waiting > 50, "{waiting}");
    fleet.run(100);
    let per_s = (fleet.totals.attempts - before) / 100;
    assert!((waiting..=waiting + 5).contains(&per_s), "{per_s}");
}

#[test]
fn a_gateway_that_the_load_balancer_cannot_reach_harms_no_client() {
    for (balancer, seed) in cases().take(10) {
        for session_s in [None, Some(3_600)] {
            let mut fleet = settled(balancer, seed, &[ROOMY; 3], 3_000);
            fleet.start(ROOMY).reachable_from_s = u64::MAX;
            fleet.session_s = session_s;
            fleet.run(6 * 3_600);
            let totals = fleet.totals;
            assert_eq!((totals.late, totals.refused), (0, 0), "seed {seed}");
            assert!(totals.moved <= 1_500, "seed {seed}: {totals:?}");
        }
    }
}

#[test]
fn a_gateway_that_the_load_balancer_notices_late_gets_its_share() {
    for (balancer, seed) in cases() {
        let mut fleet = settled(balancer, seed, &[ROOMY; 2], 2_000);
        let from_s = fleet.now_s + 60;
        fleet.start(ROOMY).reachable_from_s = from_s;
        fleet.run(180);
        assert!(fleet.fullest() <= 1.25, "seed {seed}: {:?}", fleet.spread());
    }
}

#[test]
fn no_client_is_moved_during_a_rollout_or_an_outage() {
    for (balancer, seed) in cases() {
        let mut fleet = settled(balancer, seed, &[ROOMY; 4], 4_000);
        for _ in 0..4 {
            fleet.start(ROOMY);
            fleet.run(10);
            fleet.stop(0);
            fleet.run(40);
        }
        fleet.start(ROOMY);
        fleet.start(ROOMY);
        fleet.is_troubled = true;
        fleet.run(300);
        assert_eq!(fleet.totals.moved, 0, "{balancer:?}, seed {seed}");
        fleet.is_troubled = false;
        fleet.run(180);
        assert!(fleet.fullest() <= 1.25, "seed {seed}: {:?}", fleet.spread());
    }
}

fn a_day(balancer: Balancer) -> day::Day {
    let hours = std::env::var_os("SOAK").map_or(1, |_| 24);
    let day = day::run(balancer, hours * 3_600);
    println!("{balancer:?}, {hours} h: {day:?}");
    assert!(day.gateways_max >= 90, "{day:?}");
    assert!(day.moves_per_client <= 2.0, "{day:?}");
    assert_eq!((day.turns, day.refused), (1, 0), "{day:?}");
    day
}

#[test]
fn a_day_of_100_gateways_costs_a_client_at_most_two_moves() {
    let day = a_day(Balancer::Random);
    assert!(day.uneven <= 0.1, "{day:?}");
}

#[test]
fn a_day_with_sticky_sessions_costs_no_more() {
    a_day(Balancer::Sticky);
}
