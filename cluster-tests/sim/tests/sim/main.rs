//! The simulation: the promises hold for fixed seeds and for the saved scenarios, every case is reached,
//! and every planted mistake is found. `SEEDS=n` sets the number of seeds. `make sim` runs new ones.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: reads the numbers of seeds and faults"
)]

mod costs;
mod mistakes;
mod power_cuts;
mod search;

use std::sync::Mutex;

use simulation::scenario::{Constraints, Scenario};
use simulation::sweep::{Sweep, saved, sweep};
use simulation::trace::{Claim, Fact};
use simulation::world::World;

/// Default number of seeds.
const SEEDS: u64 = 200;
/// With the saved scenarios, these seeds reach every case.
const COVERING_SEEDS: u64 = 400;
/// A saved scenario may need this many seeds to reach its case again, because any change of a core
/// changes the details of a run.
const RESEEDS: u64 = 60;

#[track_caller]
fn assert_none_failed(swept: &Sweep) {
    if let Some((scenario, broken)) = swept.failures.values().flatten().next() {
        panic!(
            "{}\n{scenario}\nSave this as a file, and shrink it: make reproduce SCENARIO=file",
            broken.report(scenario)
        );
    }
}

#[track_caller]
fn keep_the_promises(seeds: u64) -> Sweep {
    let scenarios = (0..seeds).map(|seed| Scenario::draw(seed, &Constraints::default()));
    let swept = sweep(scenarios, |_, judgement| !judgement.broken.is_empty());
    println!("{} seeds, {:.1} per second", swept.runs, swept.rate());
    assert_none_failed(&swept);
    swept
}

#[test]
fn no_seed_breaks_a_promise() {
    let seeds =
        std::env::var("SEEDS").map_or(SEEDS, |seeds| seeds.parse().expect("SEEDS is a number"));
    keep_the_promises(seeds);
}

#[test]
fn further_seeds_break_no_promise_and_all_together_reach_every_case() {
    let missing = keep_the_promises(COVERING_SEEDS).missing().unwrap();
    assert!(
        missing.is_empty(),
        "neither a seed nor a saved scenario has {missing:?}"
    );
}

/// In rounds, so that the seeds that run do not depend on the speed of threads.
#[test]
fn each_saved_scenario_reaches_its_case_and_keeps_the_promises() {
    let mut left = saved().unwrap();
    for _ in 0..RESEEDS {
        let reaching = Mutex::new(Vec::new());
        let scenarios = left.iter().map(|(_, scenario)| scenario.clone());
        assert_none_failed(&sweep(scenarios, |scenario, judgement| {
            if (scenario.reaches).is_some_and(|case| judgement.coverage.count(case) > 0) {
                reaching.lock().unwrap().push(scenario.to_string());
            }
            false
        }));
        let reaching = reaching.into_inner().unwrap();
        left.retain(|(_, scenario)| !reaching.contains(&scenario.to_string()));
        left.iter_mut().for_each(|(_, scenario)| scenario.seed += 1);
    }
    let paths = Vec::from_iter(left.into_iter().map(|(path, _)| path));
    assert!(paths.is_empty(), "{paths:?} name or reach no case");
}

#[test]
fn the_console_rarely_lacks_an_answer_without_faults() {
    let (mut unknown, mut unidentified, mut all) = (0, 0, 0);
    for seed in 0..20 {
        let mut scenario = Scenario::draw(seed, &Constraints::default());
        scenario.faults.clear();
        let mut world = World::new(&scenario);
        world.run(u64::MAX);
        for entry in &world.trace.entries {
            if let Fact::Explained { claim, .. } = entry.fact {
                unknown += u32::from(claim == Claim::Nothing);
                unidentified += u32::from(matches!(claim, Claim::WrittenTo(_)));
                all += 1;
            }
        }
    }
    println!(
        "{all} answers: {unknown} not known, {unidentified} about a connection without a user"
    );
    assert!(all > 1_000 && unknown * 20 <= all, "{unknown} of {all}");
}

#[test]
fn a_scenario_is_the_same_run_again() {
    for seed in 0..6 {
        let run = || {
            let mut world = World::new(&Scenario::draw(seed, &Constraints::default()));
            world.run(u64::MAX);
            world.trace.entries
        };
        let (first, second) = (run(), run());
        assert_eq!(
            first.iter().zip(&second).find(|(this, that)| this != that),
            None,
            "seed {seed}"
        );
        assert_eq!(first.len(), second.len(), "seed {seed}");
    }
}
