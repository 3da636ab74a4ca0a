//! Runs many scenarios on all cores, and groups their failures. Reads saved scenarios.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::coverage::{Case, Coverage};
use crate::scenario::Scenario;
use crate::{Broken, Judgement, judge};

/// The promise that a panic breaks.
pub const NO_PANIC: &str = "no_panic";

/// The result of a sweep.
#[derive(Debug, Default)]
pub struct Sweep {
    /// The number of scenarios.
    pub runs: u64,
    pub took: Duration,
    /// The scenarios that have failed, by [`Broken::group`], each in the order of their seeds.
    pub failures: BTreeMap<String, Vec<(Scenario, Broken)>>,
    /// What has happened in all runs.
    pub coverage: Coverage,
}

/// Runs scenarios until there are no more, or until `ends` returns true for one.
pub fn sweep(
    scenarios: impl Iterator<Item = Scenario> + Send,
    ends: impl Fn(&Scenario, &Judgement) -> bool + Sync,
) -> Sweep {
    let began = Instant::now();
    let shared = Mutex::new((Some(scenarios), Sweep::default()));
    let lock = || shared.lock().expect("no thread panics with the lock");
    let next = || lock().0.as_mut()?.next();
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(scenario) = next() {
                    let judgement = guarded(&scenario);
                    let (scenarios, swept) = &mut *lock();
                    if ends(&scenario, &judgement) {
                        *scenarios = None;
                    }
                    swept.add(scenario, judgement);
                }
            });
        }
    });
    let mut swept = std::mem::take(&mut lock().1);
    swept
        .failures
        .values_mut()
        .for_each(|group| group.sort_by_key(|(scenario, _)| scenario.seed));
    Sweep {
        took: began.elapsed(),
        ..swept
    }
}

/// Runs and judges a scenario. A panic in a core is a failure like any other.
pub fn guarded(scenario: &Scenario) -> Judgement {
    catch_unwind(AssertUnwindSafe(|| judge(scenario))).unwrap_or_else(|panic| {
        let broken = Broken {
            promise: NO_PANIC,
            what: message(&*panic).into(),
            entry: None,
        };
        Judgement {
            broken: vec![broken],
            ..Judgement::default()
        }
    })
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    let owned = || panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(owned).unwrap_or("without a message")
}

/// Reads the scenario in a file.
///
/// # Errors
/// If the file cannot be read, or is no valid scenario.
pub fn read(path: &Path) -> Result<Scenario, String> {
    let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
    text.and_then(|text| text.parse())
        .map_err(|error| format!("could not read {}: {error}", path.display()))
}

/// The scenarios in the folder `scenarios`, with their files.
///
/// # Errors
/// As [`read`].
pub fn saved() -> Result<Vec<(PathBuf, Scenario)>, String> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
    let unreadable = |error| format!("could not read {}: {error}", folder.display());
    let files = std::fs::read_dir(&folder).map_err(unreadable)?;
    let paths = files.map(|file| file.map(|file| file.path()).map_err(unreadable));
    paths
        .map(|path| path.and_then(|path| read(&path).map(|scenario| (path, scenario))))
        .collect()
}

impl Sweep {
    /// The cases that neither this sweep nor a saved scenario reaches.
    ///
    /// # Errors
    /// As [`read`].
    pub fn missing(&self) -> Result<Vec<Case>, String> {
        let (mut missing, saved) = (self.coverage.missing(), saved()?);
        missing.retain(|case| {
            saved
                .iter()
                .all(|(_, scenario)| scenario.reaches != Some(*case))
        });
        Ok(missing)
    }

    /// Scenarios per second.
    pub fn rate(&self) -> f64 {
        self.runs as f64 / self.took.as_secs_f64().max(1e-9)
    }

    fn add(&mut self, scenario: Scenario, judgement: Judgement) {
        self.runs += 1;
        self.coverage.add(judgement.coverage);
        if let Some(first) = judgement.broken.into_iter().next() {
            self.failures
                .entry(first.group())
                .or_default()
                .push((scenario, first));
        }
    }
}
