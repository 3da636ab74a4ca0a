//! Shell: periodic timers that wake a thread together.
//!
//! Waking a thread costs more than most ticks do. All timers of a process therefore count from
//! one moment, and their periods are multiples of [`STEP`]. Each process has its own moment, so
//! the processes of a cluster do not send their beats at the same time.

use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at};

/// The shortest period.
pub const STEP: Duration = Duration::from_millis(25);

static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// Ticks at once, and then at each multiple of `period`. Missed ticks are skipped.
pub fn every(period: Duration) -> Interval {
    debug_assert!(period.as_millis().is_multiple_of(STEP.as_millis()));
    let mut ticks = interval_at(*ORIGIN, period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    ticks
}

#[cfg(test)]
mod tests {
    use super::*;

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
