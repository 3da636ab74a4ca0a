//! Limits how often something happens, such as a log message.

use std::time::Duration;

use crate::time::Timestamp;

/// Allows one, and then none until some time has passed.
#[derive(Debug)]
pub struct Pace {
    every: Duration,
    last: Option<Timestamp>,
}

impl Pace {
    /// Allows at most one in this time.
    pub fn new(every: Duration) -> Self {
        Self { every, last: None }
    }

    /// Whether it may happen now. If so, the pause begins.
    pub fn allows(&mut self, now: Timestamp) -> bool {
        let allowed = self.last.is_none_or(|last| now.since(last) >= self.every);
        if allowed {
            self.last = Some(now);
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pace_allows_one_event_per_interval() {
        let mut pace = Pace::new(Duration::from_secs(10));
        let allowed = [5, 6, 15_004, 15_005, 15_006].map(|at| pace.allows(Timestamp(at)));
        assert_eq!(allowed, [true, false, true, false, false]);
    }
}
