//! Runs the simulation with many seeds, or prints all events of one:
//!
//! - `cargo run --release -p simulation --example sim -- --seeds 1000`
//! - `… -- --reproduce 17`
//! - `… -- --seeds 1000 --mistake NoRound`

use std::process::ExitCode;

use simulation::coverage::Case;
use simulation::mistakes::Mistake;
use simulation::sweep::sweep;
use simulation::world::World;
use simulation::{Options, run};

#[derive(Default)]
struct Arguments {
    seeds: Option<u64>,
    first: u64,
    reproduce: Option<u64>,
    options: Options,
}

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match wanted(&arguments) {
        Some(Arguments {
            reproduce: Some(seed),
            options,
            ..
        }) => reproduce(seed, &options),
        Some(Arguments {
            seeds: Some(count),
            first,
            options,
            ..
        }) => seeds(first, count, &options),
        _ => {
            eprintln!(
                "usage: sim (--seeds COUNT [--from SEED] | --reproduce SEED) \
                 [--nodes COUNT] [--gateways COUNT] [--mistake NAME]"
            );
            ExitCode::from(2)
        }
    }
}

fn wanted(arguments: &[String]) -> Option<Arguments> {
    let mut wanted = Arguments::default();
    for pair in arguments.chunks(2) {
        let [name, value] = pair else {
            return None;
        };
        match name.as_str() {
            "--seeds" => wanted.seeds = Some(value.parse().ok()?),
            "--from" => wanted.first = value.parse().ok()?,
            "--reproduce" => wanted.reproduce = Some(value.parse().ok()?),
            "--nodes" => wanted.options.nodes = value.parse().ok()?,
            "--gateways" => wanted.options.gateways = value.parse().ok()?,
            "--mistake" => wanted.options.mistake = Some(planted(value)?),
            _ => return None,
        }
    }
    Some(wanted)
}

fn planted(name: &str) -> Option<Mistake> {
    let mut all = Mistake::ALL.iter().copied();
    all.find(|mistake| format!("{mistake:?}") == name)
}

fn seeds(first: u64, count: u64, options: &Options) -> ExitCode {
    let swept = sweep(first, count, options, true);
    for (_, report) in &swept.failures {
        println!("{report}\n");
    }
    for case in Case::BASIC.into_iter().chain(Case::EXTENDED) {
        println!("{case:?}: {}", swept.coverage.count(case));
    }
    println!(
        "{} seeds in {:.1} s: {:.1} per second, {} failed",
        swept.seeds,
        swept.took.as_secs_f64(),
        swept.rate(),
        swept.failures.len()
    );
    if swept.failures.is_empty() {
        ExitCode::SUCCESS
    } else {
        let failed: Vec<String> = swept.failures.iter().map(|f| f.0.to_string()).collect();
        println!("failed: {}", failed.join(" "));
        ExitCode::FAILURE
    }
}

fn reproduce(seed: u64, options: &Options) -> ExitCode {
    let mut world = World::new(seed, options);
    world.run(u64::MAX);
    for entry in &world.trace.entries {
        println!("{entry}");
    }
    match run(seed, options) {
        Ok(_) => {
            println!("seed {seed} ({:?}) keeps every promise", world.profile());
            ExitCode::SUCCESS
        }
        Err(failure) => {
            println!("{failure}");
            ExitCode::FAILURE
        }
    }
}
