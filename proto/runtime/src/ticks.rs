//! Shell: periodic timers that wake a thread together.
//!
//! Waking a thread costs more than most ticks do. All timers of a process therefore count from
//! one moment, and their periods are multiples of [`STEP`]. Each process has its own moment, so
//! the processes of a cluster do not send their beats at the same time.
//!
//! A [`Ticker`] is fast only while there is a reason, which lasts for a second after a task has
//! marked it:
//!
//! - **Traffic** ([`mark_traffic`]) speeds up the timers that publications depend on: beats to
//!   standbys, and links.
//! - **Trouble** ([`mark_trouble`]) speeds up all timers. Something is late or has changed, so a
//!   deadline may follow.
//!
//! Without both, the process is **quiet**. The state belongs to the process, because its tasks share
//! the threads that are woken. No safety rule may depend on it: a missing mark only makes a tick late.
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
/// For how long a mark lasts, in ms.
const MARK_MS: u64 = 1_000;
/// The time in which the tasks of a tick usually do their work.
const TICK_WORK: Duration = Duration::from_millis(1);

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
static TROUBLE: Mark = Mark(AtomicU64::new(MARK_MS));

/// Trouble sets it too.
static TRAFFIC: Mark = Mark(AtomicU64::new(MARK_MS));

/// Until when the tasks of the last quiet tick work, in µs since [`ORIGIN`].
static TICKING_UNTIL_US: AtomicU64 = AtomicU64::new(0);

/// The time until which a mark lasts, in ms since [`ORIGIN`].
#[derive(Debug)]
struct Mark(AtomicU64);

impl Mark {
    fn set(&self) {
        let until_ms = since_origin_ms(Instant::now()) + MARK_MS;
        // Most calls only read, so that threads do not compete for the cache line.
        if until_ms > self.0.load(Ordering::Relaxed) {
            self.0.fetch_max(until_ms, Ordering::Relaxed);
        }
    }

    fn is_set_at(&self, time: Instant) -> bool {
        since_origin_ms(time) < self.0.load(Ordering::Relaxed)
    }
}

/// Speeds up the tickers for traffic. Those that already sleep notice it at their next tick.
pub fn mark_traffic() {
    TRAFFIC.set();
}

/// Speeds up all tickers.
pub fn mark_trouble() {
    TRAFFIC.set();
    TROUBLE.set();
}

/// Whether the process has had trouble within a second.
pub fn has_trouble() -> bool {
    TROUBLE.is_set_at(Instant::now())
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

/// For the timers of libraries. Without trouble, returns the common tick that follows the
/// deadline within one [`STEP`], if there is one.
pub fn align(deadline: Instant) -> Instant {
    let common = next_multiple(deadline, QUIET_STEP);
    if !has_trouble() && common <= deadline + STEP {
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

/// Like [`every`], but with a longer period while there is no reason for the short one.
#[derive(Debug)]
pub struct Ticker {
    reason: &'static Mark,
    fast: Duration,
    slow: Duration,
    last: Instant,
    /// A tick outside the period.
    extra: Option<Instant>,
    sleep: Pin<Box<Sleep>>,
}

impl Ticker {
    /// Ticks at once, and then fast while there is trouble. Must be called in a runtime.
    pub fn for_trouble(fast: Duration, slow: Duration) -> Self {
        debug_assert!(fast.as_millis().is_multiple_of(STEP.as_millis()));
        debug_assert!(slow.as_millis().is_multiple_of(QUIET_STEP.as_millis()));
        Self {
            reason: &TROUBLE,
            fast,
            slow,
            last: *ORIGIN,
            extra: Some(*ORIGIN),
            sleep: Box::pin(sleep_until(*ORIGIN)),
        }
    }

    /// The same, but also fast while there is traffic.
    pub fn for_traffic(fast: Duration, slow: Duration) -> Self {
        Self {
            reason: &TRAFFIC,
            ..Self::for_trouble(fast, slow)
        }
    }

    /// Whether the long period follows the last tick. Between two ticks it can only become false.
    pub fn is_slow(&self) -> bool {
        !self.reason.is_set_at(self.last)
    }

    /// Adds a tick after this time, in place of the one that was added before.
    pub fn add_tick(&mut self, after: Duration) {
        self.extra = Some(Instant::now() + after);
    }

    /// Waits for the next tick. A call that is cancelled loses none.
    pub async fn tick(&mut self) {
        let period = if self.is_slow() { self.slow } else { self.fast };
        let regular = next_multiple(self.last, period);
        let due = self.extra.map_or(regular, |extra| extra.min(regular));
        if self.sleep.deadline() != due {
            self.sleep.as_mut().reset(due);
        }
        self.sleep.as_mut().await;
        self.last = Instant::now().max(due);
        self.extra.take_if(|extra| *extra <= self.last);
        if is_quiet_at(self.last) {
            TICKING_UNTIL_US.fetch_max(since_origin_us(self.last + TICK_WORK), Ordering::Relaxed);
        }
    }
}

fn is_quiet_at(time: Instant) -> bool {
    !TRAFFIC.is_set_at(time)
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
    async fn traffic_speeds_up_only_its_tickers_and_trouble_all() {
        let slow = QUIET_STEP * 1_000_000;
        let mut for_traffic = Ticker::for_traffic(STEP, slow);
        while !for_traffic.is_slow() {
            for_traffic.tick().await;
        }
        assert!(pause(&mut for_traffic) > QUIET_STEP);
        for_traffic.add_tick(STEP);
        for_traffic.tick().await;
        assert!(pause(&mut for_traffic) > QUIET_STEP, "one tick was added");
        let mut for_trouble = Ticker::for_trouble(STEP, slow);
        for_trouble.tick().await;
        mark_traffic();
        assert!(pause(&mut for_traffic) <= STEP);
        assert!(pause(&mut for_trouble) > QUIET_STEP);
        mark_trouble();
        assert!(pause(&mut for_trouble) <= STEP);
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
