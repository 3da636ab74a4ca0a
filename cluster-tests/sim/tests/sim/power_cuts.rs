//! A durable server on a simulated disk that loses power. `SOAK` runs more seeds.

use simulation::power::{self, Mistake};

#[test]
fn simulated_power_cuts_lose_nothing_and_mistakes_are_found() {
    for seed in 0..std::env::var_os("SOAK").map_or(4, |_| 200) {
        let published = power::run(seed, None).unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        assert!(published > 4_000);
    }
    for mistake in [Mistake::ConfirmsEarly, Mistake::DeletesEarly] {
        assert!(power::run(0, Some(mistake)).is_err(), "{mistake:?}");
    }
    let found = power::run(1, Some(Mistake::EpochsContinue)).unwrap_err();
    assert!(found.contains("names two publications"), "{found}");
}
