//! Runs many seeds on all cores.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::coverage::Coverage;
use super::{Options, run};

/// The result of a sweep.
#[derive(Debug)]
pub struct Sweep {
    /// The number of seeds.
    pub seeds: u64,
    /// The duration.
    pub took: Duration,
    /// Failures in the order of their seeds: the seed and its report.
    pub failures: Vec<(u64, String)>,
    /// What has happened in the seeds that have not failed.
    pub coverage: Coverage,
}

/// Runs seeds until one fails, or all of them if `all` is set.
pub fn sweep(first: u64, count: u64, options: &Options, all: bool) -> Sweep {
    let began = Instant::now();
    let next = AtomicU64::new(0);
    let stop = AtomicBool::new(false);
    let failures = Mutex::new(Vec::new());
    let coverage = Mutex::new(Coverage::default());
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while !stop.load(Ordering::Relaxed) {
                    let nth = next.fetch_add(1, Ordering::Relaxed);
                    if nth >= count {
                        return;
                    }
                    let seed = first + nth;
                    match guarded(seed, options) {
                        Ok(cases) => coverage
                            .lock()
                            .expect("no thread panics with it")
                            .add(cases),
                        Err(report) => {
                            stop.store(!all, Ordering::Relaxed);
                            let mut failures = failures.lock().expect("no thread panics with it");
                            failures.push((seed, report));
                        }
                    }
                }
            });
        }
    });
    let mut failures = failures.into_inner().expect("no thread panicked with it");
    failures.sort();
    Sweep {
        seeds: next.into_inner().min(count),
        took: began.elapsed(),
        coverage: coverage.into_inner().expect("no thread panicked with it"),
        failures,
    }
}

/// Runs a seed. A panic in a core is a failure like any other.
fn guarded(seed: u64, options: &Options) -> Result<Coverage, String> {
    match catch_unwind(AssertUnwindSafe(|| run(seed, options))) {
        Ok(Ok(coverage)) => Ok(coverage),
        Ok(Err(failure)) => Err(failure.to_string()),
        Err(panic) => Err(format!(
            "seed {seed} panics: {}\nagain: make reproduce SEED={seed}",
            message(&*panic)
        )),
    }
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    let owned = || panic.downcast_ref::<String>().map(String::as_str);
    text.or_else(owned).unwrap_or("without a word")
}

impl Sweep {
    /// Seeds per second.
    pub fn rate(&self) -> f64 {
        self.seeds as f64 / self.took.as_secs_f64().max(1e-9)
    }
}
