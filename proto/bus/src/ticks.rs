//! Shell: periodic timers that wake a thread together.
//!
//! Waking a thread costs more than most ticks do. All timers of a process therefore count from
//! one moment, and their periods are multiples of [`STEP`]. Each process has its own moment, so
//! the processes of a cluster do not send their beats at the same time.
//!
//! A process is **busy** for a second after any of its tasks has called [`mark_busy`], because it
//! has traffic or waits for a deadline. Otherwise it is **quiet**, and its [`Ticker`]s slow down.
//! The state belongs to the process, because its tasks share the threads that are woken. No safety
//! rule may depend on it: a missing mark only makes a tick late.
//!
//! Slow ticks at all times would need no state, but leases would end after a shorter stall just on
//! the loaded machines that stall. Even fewer beats would make each failover longer.

use std::pin::Pin;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep, interval_at, sleep_until};

/// The shortest period.
pub const STEP: Duration = Duration::from_millis(25);
/// The shortest period of a quiet process.
pub const QUIET_STEP: Duration = Duration::from_millis(100);
/// For how long a process stays busy after a mark, in ms.
const BUSY_MS: u64 = 1_000;
/// The time in which the tasks of a tick usually do their work.
const TICK_WORK: Duration = Duration::from_millis(1);

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
/// In ms since [`ORIGIN`].
static BUSY_UNTIL_MS: AtomicU64 = AtomicU64::new(BUSY_MS);
/// Until when the tasks of the last quiet tick work, in µs since [`ORIGIN`].
static TICKING_UNTIL_US: AtomicU64 = AtomicU64::new(0);

/// Keeps the process busy for a second. Tickers that already sleep notice it at their next tick.
pub fn mark_busy() {
    let until_ms = since_origin_ms(Instant::now()) + BUSY_MS;
    // Most calls only read, so that threads do not compete for the cache line.
    if until_ms > BUSY_UNTIL_MS.load(Ordering::Relaxed) {
        BUSY_UNTIL_MS.fetch_max(until_ms, Ordering::Relaxed);
    }
}

/// Whether the process has had no traffic and no trouble for a second.
pub fn is_quiet() -> bool {
    is_quiet_at(Instant::now())
}

/// Waits for a millisecond if a quiet process has just ticked, so that its other tasks can finish.
pub async fn after_tick() {
    let now = Instant::now();
    if is_quiet_at(now) && since_origin_us(now) < TICKING_UNTIL_US.load(Ordering::Relaxed) {
        sleep_until(now + TICK_WORK).await;
    }
}

/// The time until the next measurement of a runtime's lag, each of which wakes two threads.
pub fn lag_period() -> Duration {
    Duration::from_millis(if is_quiet() { 1_000 } else { 200 })
}

/// For the timers of libraries. In a quiet process, returns the common tick that follows the
/// deadline within one [`STEP`], if there is one.
pub fn align(deadline: Instant) -> Instant {
    let common = next_multiple(deadline, QUIET_STEP);
    if is_quiet() && common <= deadline + STEP {
        common
    } else {
        deadline
    }
}

/// Ticks at once, and then at each multiple of `period`. Missed ticks are skipped.
pub fn every(period: Duration) -> Interval {
    debug_assert!(period.as_millis().is_multiple_of(STEP.as_millis()));
    let mut ticks = interval_at(*ORIGIN, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

/// Like [`every`], but with a longer period while the process is quiet.
#[derive(Debug)]
pub struct Ticker {
    busy: Duration,
    quiet: Duration,
    last: Instant,
    /// A tick outside the period.
    extra: Option<Instant>,
    sleep: Pin<Box<Sleep>>,
}

impl Ticker {
    /// Ticks at once, and then with the period for the state of the process. Must be called in a
    /// runtime.
    pub fn new(busy: Duration, quiet: Duration) -> Self {
        debug_assert!(busy.as_millis().is_multiple_of(STEP.as_millis()));
        debug_assert!(quiet.as_millis().is_multiple_of(QUIET_STEP.as_millis()));
        Self {
            busy,
            quiet,
            last: *ORIGIN,
            extra: Some(*ORIGIN),
            sleep: Box::pin(sleep_until(*ORIGIN)),
        }
    }

    /// Whether the long period follows the last tick. Between two ticks it can only become false.
    pub fn is_quiet(&self) -> bool {
        is_quiet_at(self.last)
    }

    /// Adds a tick after this time, in place of the one that was added before.
    pub fn add_tick(&mut self, after: Duration) {
        self.extra = Some(Instant::now() + after);
    }

    /// Waits for the next tick. A call that is cancelled loses none.
    pub async fn tick(&mut self) {
        let period = if self.is_quiet() {
            self.quiet
        } else {
            self.busy
        };
        let regular = next_multiple(self.last, period);
        let due = self.extra.map_or(regular, |extra| extra.min(regular));
        if self.sleep.deadline() != due {
            self.sleep.as_mut().reset(due);
        }
        self.sleep.as_mut().await;
        self.last = Instant::now().max(due);
        self.extra.take_if(|extra| *extra <= self.last);
        if self.is_quiet() {
            TICKING_UNTIL_US.fetch_max(since_origin_us(self.last + TICK_WORK), Ordering::Relaxed);
        }
    }
}

fn is_quiet_at(time: Instant) -> bool {
    since_origin_ms(time) >= BUSY_UNTIL_MS.load(Ordering::Relaxed)
}

fn since_origin_ms(time: Instant) -> u64 {
    since_origin_us(time) / 1_000
}

fn since_origin_us(time: Instant) -> u64 {
    time.duration_since(*ORIGIN).as_micros() as u64
}

fn next_multiple(after: Instant, period: Duration) -> Instant {
    let period_ms = period.as_millis() as u64;
    *ORIGIN + Duration::from_millis((since_origin_ms(after) / period_ms + 1) * period_ms)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    /// The time from the last tick to the next one.
    fn pause(ticker: &mut Ticker) -> Duration {
        let last = ticker.last;
        let _ = ticker.tick().now_or_never();
        ticker.sleep.deadline() - last
    }

    #[tokio::test]
    async fn ticker_is_slow_only_while_the_process_is_quiet() {
        let mut ticker = Ticker::new(STEP, QUIET_STEP * 1_000_000);
        while !ticker.is_quiet() {
            ticker.tick().await;
        }
        assert!(pause(&mut ticker) > QUIET_STEP);
        ticker.add_tick(STEP);
        ticker.tick().await;
        assert!(pause(&mut ticker) > QUIET_STEP, "one tick was added");
        mark_busy();
        assert!(pause(&mut ticker) <= STEP);
    }

    #[tokio::test]
    async fn timers_that_start_at_different_times_tick_together() {
        let first = every(STEP).tick().await;
        let pause = std::future::pending::<()>();
        let _ = tokio::time::timeout(STEP / 3, pause).await;
        let mut later = every(STEP * 2);
        later.tick().await;
        assert_eq!((later.tick().await - first).as_nanos() % STEP.as_nanos(), 0);
    }
}
