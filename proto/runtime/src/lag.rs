//! Shell: measures how long new work waits until a runtime starts it. A publication or a message of
//! a client waits as long.
//!
//! One thread spawns a task in each runtime, and the task measures its own delay. Three rules make
//! this the delay that users meet:
//!
//! - The delay counts from when the measurement was due. A process without CPU stops the thread too.
//! - No measurement is skipped. A pause of a second counts five times, because five were due in it.
//! - The measurements are not periodic, because a CPU limit is, and they would always meet the same
//!   phase of it.
//!
//! A runtime that is late again and again raises [`RUNTIME_LAG`].

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};
use std::{fmt, io};

use tokio::runtime::Handle;

use crate::conditions::{self, of_processes::RUNTIME_LAG};
use crate::ticks;

/// The name and the help text of the histogram. Its label is `runtime`.
pub const METRIC: (&str, &str) = (
    "dunlin_runtime_lag_seconds",
    "Time until a tokio runtime starts a new task, including the time in which the process got no CPU. Measured five times a second, or once without traffic. `main` is the runtime of the process, `worker` a thread that serves connections.",
);
/// Its buckets. From 50 ms to 2.5 s, each is about half as high again as the last.
pub const BUCKETS: [f64; 19] = [
    0.0001, 0.0005, 0.001, 0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.15, 0.25, 0.35, 0.5, 0.7, 1.0,
    1.5, 2.5, 5.0, 10.0,
];

/// The average time between two measurements, and that in a quiet process. Each wakes all runtimes.
const PERIOD: Duration = Duration::from_millis(200);
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// Its multiples spread evenly over a period, and never repeat.
const GOLDEN_RATIO: f64 = 0.618_033_988_749_895;
/// A measurement is late from this delay on. A CPU limit pauses a process for less than 100 ms at a time.
const LATE: Duration = Duration::from_millis(50);
/// The time that the condition judges. A measurement that waits for so long is counted without its task.
const WINDOW: Duration = Duration::from_secs(10);

/// `None`: the thread does not run.
static RUNTIMES: Mutex<Option<Vec<Weak<Runtime>>>> = Mutex::new(None);

/// Measures a runtime until it is dropped.
pub struct Probe {
    _runtime: Arc<Runtime>,
}

struct Runtime {
    handle: Handle,
    observe: Box<dyn Fn(Duration) + Send + Sync>,
    measurements: Mutex<Measurements>,
}

#[derive(Debug, Default)]
struct Measurements {
    /// When those were due that wait for the runtime. One task ends all of them.
    waiting: VecDeque<Instant>,
    /// The end and the delay of those in the last [`WINDOW`].
    ended: VecDeque<(Instant, Duration)>,
}

/// Starts to measure a runtime. `observe` receives each delay.
///
/// # Errors
/// The thread could not be started.
pub fn watch(
    handle: Handle,
    observe: impl Fn(Duration) + Send + Sync + 'static,
) -> io::Result<Probe> {
    let runtime = Arc::new(Runtime {
        handle,
        observe: Box::new(observe),
        measurements: Mutex::default(),
    });
    let mut runtimes = lock(&RUNTIMES);
    if runtimes.is_none() {
        std::thread::Builder::new().name("lag".into()).spawn(run)?;
    }
    runtimes
        .get_or_insert_default()
        .push(Arc::downgrade(&runtime));
    Ok(Probe { _runtime: runtime })
}

/// Ends with the last probe.
fn run() {
    let (mut period_at, mut phase) = (Instant::now(), 0.0_f64);
    let (mut was_late, mut was_raised) = (false, false);
    loop {
        let is_quiet = ticks::is_quiet() && !was_late;
        let period = if is_quiet { QUIET_PERIOD } else { PERIOD };
        let due = period_at + period.mul_f64(phase);
        (period_at, phase) = (period_at + period, (phase + GOLDEN_RATIO).fract());
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        let runtimes = living();
        let mut shortage = None;
        was_late = due.elapsed() >= LATE;
        for runtime in &runtimes {
            runtime.measure(due);
            let measurements = lock(&runtime.measurements);
            was_late |= measurements.late().next().is_some();
            shortage = shortage.max(measurements.shortage());
        }
        if std::mem::replace(&mut was_raised, shortage.is_some()) || shortage.is_some() {
            conditions::set(RUNTIME_LAG, "", shortage);
        }
        if runtimes.is_empty() {
            return;
        }
    }
}

/// The runtimes that have a probe. Without any, the next probe starts another thread.
fn living() -> Vec<Arc<Runtime>> {
    let mut runtimes = lock(&RUNTIMES);
    let living = Vec::from_iter(runtimes.iter().flatten().filter_map(Weak::upgrade));
    *runtimes = (!living.is_empty()).then(|| living.iter().map(Arc::downgrade).collect());
    living
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Runtime {
    fn measure(self: &Arc<Self>, due: Instant) {
        let mut measurements = lock(&self.measurements);
        let has_task = !measurements.waiting.is_empty();
        measurements.end(Instant::now(), WINDOW, &self.observe);
        measurements.waiting.push_back(due);
        drop(measurements);
        if !has_task {
            let runtime = Arc::clone(self);
            self.handle.spawn(async move {
                lock(&runtime.measurements).end(Instant::now(), Duration::ZERO, &runtime.observe);
            });
        }
    }
}

impl Measurements {
    /// Ends those that have waited for at least this time.
    fn end(&mut self, now: Instant, waited: Duration, observe: impl Fn(Duration)) {
        while let Some(lag) = self.waiting.front().map(|due| now.duration_since(*due))
            && lag >= waited
        {
            self.waiting.pop_front();
            self.ended.push_back((now, lag));
            observe(lag);
        }
        let is_old = |(at, _): &(Instant, Duration)| now.duration_since(*at) >= WINDOW;
        while self.ended.front().is_some_and(is_old) {
            self.ended.pop_front();
        }
    }

    fn late(&self) -> impl Iterator<Item = &(Instant, Duration)> {
        self.ended.iter().filter(|(_, lag)| *lag >= LATE)
    }

    /// A fifth of the measurements is late, and has ended over three seconds or more. So a single
    /// pause is none, however long it is.
    fn shortage(&self) -> Option<Shortage> {
        let (first, last) = (self.late().next()?.0, self.late().last()?.0);
        let percent = 100 * self.late().count() / self.ended.len();
        let longest = self.late().map(|(_, lag)| *lag).max()?;
        (percent >= 20 && last - first >= Duration::from_secs(3))
            .then_some(Shortage { percent, longest })
    }
}

/// The late measurements of one runtime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Shortage {
    percent: usize,
    longest: Duration,
}

impl fmt::Display for Shortage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}% of its new work waits for more than {} ms, and some for {} ms",
            self.percent,
            LATE.as_millis(),
            self.longest.as_millis()
        )
    }
}

impl fmt::Debug for Probe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Probe").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Measures every 100 ms for 10 s. `runs_at`: when the runtime can next start a task, in ms.
    fn measured(runs_at: impl Fn(u64) -> u64) -> (Vec<u128>, Option<Shortage>) {
        let (mut measurements, lags) = (Measurements::default(), RefCell::new(Vec::new()));
        let (start, observe) = (Instant::now(), |lag: Duration| {
            lags.borrow_mut().push(lag.as_millis());
        });
        for ms in (0..10_000).step_by(100) {
            let now = start + Duration::from_millis(ms);
            measurements.waiting.push_back(now);
            if runs_at(ms) == ms {
                measurements.end(now, Duration::ZERO, observe);
            }
        }
        (lags.take(), measurements.shortage())
    }

    #[test]
    fn each_measurement_in_a_pause_counts_from_when_it_was_due() {
        let (lags, shortage) = measured(|ms| ms.next_multiple_of(400));
        assert_eq!(lags[..9], [0, 300, 200, 100, 0, 300, 200, 100, 0]);
        assert_eq!(
            shortage.unwrap().to_string(),
            "74% of its new work waits for more than 50 ms, and some for 300 ms"
        );
    }

    #[test]
    fn one_long_pause_or_a_few_short_ones_are_no_shortage() {
        let (lags, shortage) = measured(|ms| if ms < 1_000 { ms } else { ms.max(9_000) });
        assert_eq!((lags.iter().max(), shortage), (Some(&8_000), None));
        let (lags, shortage) = measured(|ms| ms + 100 * u64::from(ms % 2_000 == 0));
        assert_eq!((lags.iter().max(), shortage), (Some(&100), None));
    }

    #[test]
    fn a_runtime_that_hangs_is_measured_without_its_task() {
        let (mut measurements, start) = (Measurements::default(), Instant::now());
        for second in 0..100 {
            let now = start + Duration::from_secs(second);
            measurements.end(now, WINDOW, |lag| assert_eq!(lag, WINDOW));
            measurements.waiting.push_back(now);
        }
        assert_eq!(measurements.waiting.len(), 10);
        assert_eq!(measurements.shortage().unwrap().percent, 100);
    }
}
