//! Whether Redis answers, and when to connect again.

use std::time::Duration;

use runtime::conditions::{self, of_nodes};

use super::link::STALL_TIMEOUT;

/// Ticks without an answer after which Redis counts as stalled. Ticks are counted instead of
/// time, so that a pause of the node itself is not taken for a stall.
const STALLED: u32 = 3;
/// The first pause before a new connection. It doubles with each failure.
const RECONNECT: Duration = Duration::from_millis(50);
const RECONNECT_MAX: Duration = Duration::from_millis(400);

#[derive(Debug, Default)]
pub(super) struct Health {
    silent_ticks: u32,
    pause: Duration,
}

impl Health {
    pub(super) fn is_stalled(&self) -> bool {
        self.silent_ticks >= STALLED
    }

    /// A second has passed with a connection.
    pub(super) fn tick(&mut self) {
        self.silent_ticks += 1;
        if self.silent_ticks == STALLED {
            let cause = format!(
                "its events are delayed, and the connection is kept for {} s",
                STALL_TIMEOUT.as_secs()
            );
            conditions::raise(of_nodes::REDIS_STALLED, "", cause);
        }
    }

    /// A message has arrived.
    pub(super) fn heard(&mut self) {
        self.end_silence();
    }

    fn end_silence(&mut self) {
        if self.is_stalled() {
            conditions::clear(of_nodes::REDIS_STALLED, "");
        }
        self.silent_ticks = 0;
    }

    /// Redis has done what it was asked. A connection alone does not show that.
    pub(super) fn worked(&mut self) {
        self.heard();
        self.pause = Duration::ZERO;
    }

    /// There is no connection. Returns the pause before the next attempt.
    pub(super) fn failed(&mut self) -> Duration {
        self.end_silence();
        self.pause = (2 * self.pause).clamp(RECONNECT, RECONNECT_MAX);
        self.pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_grow_until_a_connection_has_worked() {
        let mut health = Health::default();
        let pauses = [(); 5].map(|()| health.failed().as_millis());
        assert_eq!(pauses, [50, 100, 200, 400, 400]);
        health.worked();
        assert_eq!(health.failed().as_millis(), 50);
    }
}
