//! Runs the simulation with many seeds, or repeats and shrinks one scenario. `make sim` and
//! `make reproduce` call it.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: reads the clock, and reads and writes scenarios"
)]

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

use clap::Parser;
use simulation::coverage::Case;
use simulation::mistakes::Mistake;
use simulation::scenario::{Constraints, Scenario};
use simulation::shrink::shrink;
use simulation::sweep::{NO_PANIC, Sweep, guarded, read, sweep};
use simulation::world::World;
use simulation::{Broken, Judgement};
use strum::VariantArray;

/// A sweep of this many seeds has to reach every case that no saved scenario has.
const COVERING_SEEDS: u64 = 2_000;
/// Most seeds that are listed for one group of failures.
const LISTED_MAX: usize = 8;
/// The failures of a sweep are counted for each block of this many seeds.
const BLOCK: u64 = 5_000;

#[derive(Parser)]
struct Arguments {
    /// Run this many seeds.
    #[arg(long, conflicts_with = "minutes", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// Run seeds for this long.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    minutes: u16,
    /// The first seed. By default it is taken from the clock, so that all seeds are new.
    #[arg(long)]
    from: Option<u64>,
    /// Run only this seed, and print all its events.
    #[arg(long, conflicts_with = "scenario")]
    seed: Option<u64>,
    /// Run only the scenario in this file, and print all its events.
    #[arg(long)]
    scenario: Option<PathBuf>,
    /// Give every world this many nodes.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=16))]
    nodes: Option<u8>,
    /// Give every world this many gateways.
    #[arg(long, value_parser = clap::value_parser!(u8).range(1..=16))]
    gateways: Option<u8>,
    /// Plant this mistake.
    #[arg(long, value_parser = |name: &str| serde_json::from_value::<Mistake>(name.into()))]
    mistake: Option<Mistake>,
    /// Shrink one failure of at most this many groups.
    #[arg(long, default_value_t = 5)]
    shrink: usize,
    /// Save the smallest scenario that reaches each of these cases, separated by commas.
    #[arg(long, value_delimiter = ',', value_parser = |name: &str| serde_json::from_value::<Case>(name.into()))]
    save: Vec<Case>,
    /// The folder for the scenarios that fail or are saved.
    #[arg(long, default_value = "target/scenarios")]
    out: PathBuf,
}

type Error = Box<dyn std::error::Error>;

fn main() -> ExitCode {
    // A panic is reported as the failure of its scenario. With a backtrace, it also names its line.
    if std::env::var("RUST_BACKTRACE")
        .ok()
        .is_none_or(|value| value == "0")
    {
        std::panic::set_hook(Box::new(|_| {}));
    }
    match run(&Arguments::parse()) {
        Ok(is_kept) => ExitCode::from(u8::from(!is_kept)),
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

/// Returns whether all promises are kept.
fn run(arguments: &Arguments) -> Result<bool, Error> {
    let Arguments {
        nodes,
        gateways,
        mistake,
        ..
    } = *arguments;
    let constraints = Constraints {
        nodes,
        gateways,
        mistake,
        ..Constraints::default()
    };
    if let Some(path) = &arguments.scenario {
        return reproduce(arguments, &read(path)?);
    }
    if let Some(seed) = arguments.seed {
        return reproduce(arguments, &Scenario::draw(seed, &constraints));
    }
    // No machine runs a thousand seeds per second, so a later sweep has other seeds.
    let first = arguments
        .from
        .unwrap_or(SystemTime::UNIX_EPOCH.elapsed()?.as_millis() as u64);
    let deadline = Instant::now() + Duration::from_secs(60 * u64::from(arguments.minutes));
    let seeds = (first..u64::MAX).take_while(|seed| {
        arguments
            .seeds
            .map_or(Instant::now() < deadline, |count| seed - first < count)
    });
    println!("seeds from {first}");
    let reaching = Vec::from_iter(arguments.save.iter().map(|case| (*case, OnceLock::new())));
    let swept = sweep(
        seeds.map(|seed| Scenario::draw(seed, &constraints)),
        |scenario, judgement| {
            judgement
                .broken
                .iter()
                .take(1)
                .for_each(|broken| println!("seed {}: {}", scenario.seed, broken.group()));
            for (case, found) in reaching
                .iter()
                .filter(|(case, _)| reaches(judgement, *case))
            {
                found.get_or_init(|| {
                    println!("seed {}: reaches {case:?}", scenario.seed);
                    scenario.clone()
                });
            }
            !reaching.is_empty() && reaching.iter().all(|(_, found)| found.get().is_some())
        },
    );
    for (case, found) in reaching {
        found
            .get()
            .into_iter()
            .try_for_each(|scenario| save(scenario, case, &arguments.out))?;
    }
    for (index, group) in swept.failures.values().enumerate() {
        let (scenario, broken) = group
            .iter()
            .min_by_key(|(scenario, _)| scenario.faults.len())
            .expect("no group is empty");
        println!(
            "\n{}",
            explain(scenario, broken, index < arguments.shrink, &arguments.out)?
        );
    }
    let is_unconstrained = nodes.is_none() && gateways.is_none() && mistake.is_none();
    summarise(&swept, first, is_unconstrained)
}

fn summarise(swept: &Sweep, first: u64, is_unconstrained: bool) -> Result<bool, Error> {
    println!("\nseeds with each case:");
    for case in Case::VARIANTS {
        println!("{:>8} {case:?}", swept.coverage.count(*case));
    }
    for (group, failures) in &swept.failures {
        let seeds = Vec::from_iter(
            failures
                .iter()
                .take(LISTED_MAX)
                .map(|(scenario, _)| scenario.seed),
        );
        println!("FAILED, in {} seeds: {group} {seeds:?}", failures.len());
    }
    let mut blocks = vec![0; swept.runs.div_ceil(BLOCK) as usize];
    swept
        .failures
        .values()
        .flatten()
        .for_each(|(scenario, _)| blocks[((scenario.seed - first) / BLOCK) as usize] += 1);
    let missing = swept.missing()?;
    let lacks_case = is_unconstrained && swept.runs >= COVERING_SEEDS && !missing.is_empty();
    if lacks_case {
        println!("FAILED: no seed has {missing:?}");
    }
    println!(
        "{} seeds from {first} in {:.0} s: {:.1} per second; failures in each {BLOCK}: {blocks:?}",
        swept.runs,
        swept.took.as_secs_f64(),
        swept.rate()
    );
    Ok(swept.failures.is_empty() && !lacks_case)
}

fn reproduce(arguments: &Arguments, scenario: &Scenario) -> Result<bool, Error> {
    let (judgement, mut out) = (guarded(scenario), std::io::stdout().lock());
    let mut world = World::new(scenario);
    let ran = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| world.run(u64::MAX)));
    assert_eq!(
        ran.is_err(),
        judgement
            .broken
            .iter()
            .any(|broken| broken.promise == NO_PANIC),
        "the run differs"
    );
    for entry in &world.trace.entries {
        writeln!(out, "{entry}")?;
    }
    let missing = scenario
        .reaches
        .filter(|case| judgement.coverage.count(*case) == 0);
    match judgement.broken.first() {
        Some(broken) => writeln!(
            out,
            "{}",
            explain(scenario, broken, arguments.shrink > 0, &arguments.out)?
        )?,
        None => {
            writeln!(out, "{scenario}\nbreaks no promise")?;
            if arguments.seed.is_some() {
                let path = write(scenario, &arguments.out, &scenario.seed.to_string())?;
                writeln!(out, "saved {}", path.display())?;
            }
        }
    }
    if let Some(case) = missing {
        writeln!(out, "the run does not reach {case:?}")?;
    }
    for case in &arguments.save {
        if !reaches(&judgement, *case) {
            return Err(format!("the run does not reach {case:?}, or breaks a promise").into());
        }
        save(scenario, *case, &arguments.out)?;
    }
    Ok(judgement.broken.is_empty() && missing.is_none())
}

fn reaches(judgement: &Judgement, case: Case) -> bool {
    judgement.broken.is_empty() && judgement.coverage.count(case) > 0
}

fn save(scenario: &Scenario, case: Case, folder: &Path) -> Result<(), Error> {
    let smallest = Scenario {
        reaches: Some(case),
        ..shrink(scenario.clone(), |smaller| reaches(&guarded(smaller), case))
    };
    println!(
        "saved {}",
        write(&smallest, folder, &format!("{case:?}"))?.display()
    );
    Ok(())
}

fn write(scenario: &Scenario, folder: &Path, name: &str) -> Result<PathBuf, Error> {
    let path = folder.join(format!("{name}.json"));
    let written = std::fs::create_dir_all(folder)
        .and_then(|()| std::fs::write(&path, format!("{scenario}\n")));
    written.map_err(|error| format!("could not write {}: {error}", path.display()))?;
    Ok(path)
}

/// Saves the scenario of a failure, and describes both.
fn explain(
    scenario: &Scenario,
    broken: &Broken,
    shrinks: bool,
    folder: &Path,
) -> Result<String, Error> {
    let same = |scenario: &Scenario| {
        guarded(scenario)
            .broken
            .into_iter()
            .next()
            .filter(|first| first.group() == broken.group())
    };
    let smallest = if shrinks {
        shrink(scenario.clone(), |smaller| same(smaller).is_some())
    } else {
        scenario.clone()
    };
    let report = same(&smallest)
        .ok_or("the same scenario has given another run")?
        .report(&smallest);
    let path = write(&smallest, folder, &scenario.seed.to_string())?;
    Ok(format!(
        "{report}\n{smallest}\nagain: make reproduce SCENARIO={}",
        path.display()
    ))
}
