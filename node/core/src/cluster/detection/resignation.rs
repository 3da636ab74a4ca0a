//! When a leader that has a majority resigns in favour of a voter with better paths.
//!
//! Only the leader sends the log. A node without a path to it learns no decisions: it takes over no
//! shard, and finds no standby among nodes that have restarted. If the leader's path is the only broken
//! one, any other leader mends that.
//!
//! A leader grants no leases while it resigns, and no other voter may be able to win. So each attempt
//! is short, and the pauses between them grow.

use std::time::Duration;

use proto::time::Timestamp;

/// For how long another voter must have had better paths until the first attempt.
const BETTER_FOR: Duration = Duration::from_secs(5);
/// The next attempt begins after this multiple of that time.
const GROWTH: u32 = 4;
/// How long the leader waits for a successor: longer than an election, and shorter than its leases.
const ATTEMPT: Duration = Duration::from_secs(2);

/// Since when this node has led, although another voter has better paths.
#[derive(Debug, Default)]
pub struct Resignation(Option<Timestamp>);

impl Resignation {
    /// Takes whether that is so now.
    pub fn observe(&mut self, now: Timestamp, is_another_better: bool) {
        self.0 = is_another_better.then(|| self.0.unwrap_or(now));
    }

    /// Whether the leader should let another node be elected now.
    pub fn is_due(&self, now: Timestamp) -> bool {
        let lasted = self.0.map_or(Duration::ZERO, |since| now.since(since));
        std::iter::successors(Some(BETTER_FOR), |begin| begin.checked_mul(GROWTH))
            .take_while(|begin| *begin <= lasted)
            .any(|begin| lasted < begin + ATTEMPT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_resigns_briefly_and_ever_less_often_for_a_voter_that_stays_better() {
        let mut resignation = Resignation::default();
        let is_due = |s: &u64| {
            let now = Timestamp(s * 1_000);
            resignation.observe(now, *s != 4);
            resignation.is_due(now)
        };
        let seconds = Vec::from_iter((0..600).filter(is_due));
        assert_eq!(seconds, [10, 11, 25, 26, 85, 86, 325, 326]);
    }
}
