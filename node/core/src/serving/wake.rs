//! Detects that the machine was paused. Leases use the boot-time clock, which continues
//! while a machine sleeps. But it may stop while a host pauses or moves a virtual
//! machine, or while a container is saved. The node then continues with leases that have
//! expired for all others.
//!
//! Such a pause becomes visible when the wall clock is corrected: it jumps ahead of the
//! boot-time clock. Leases that were requested before the jump are void. A wall clock
//! that was set ahead looks the same, and only costs the time until there are new
//! leases. If both clocks stopped, the pause cannot be detected: see
//! docs/operating/failures.md.
//!
//! Only the holder of a lease applies this rule, because a wall clock that is set ahead must not
//! shorten the wait of a grantor. Asking the standby before each answer would cover every pause,
//! but add a round trip to each subscription and query.

use std::sync::Arc;
use std::time::Duration;

use proto::time::{Timestamp, UnixTime};

use crate::cluster::lease::NODE_LEASE;
use crate::shard::replication::Leases;

/// How far the wall clock must get ahead to count as a jump, in milliseconds. A standby
/// waits this much longer than its lease lasts.
const JUMP_MS: i64 = 5;

/// The clocks of one task.
#[derive(Debug, Default)]
pub struct PauseDetector {
    /// How far the wall clock was ahead of the boot-time clock, in milliseconds.
    ahead: Option<i64>,
    woke: Option<Timestamp>,
}

impl PauseDetector {
    /// Takes both clocks, read at the same time, before each action that needs a lease.
    /// Returns how far the wall clock has jumped ahead.
    pub fn read_clocks(&mut self, now: Timestamp, wall: UnixTime) -> Option<Duration> {
        let ahead = (wall.0 / 1_000) as i64 - now.0 as i64;
        // After this time, all earlier leases have expired by this clock, too.
        self.woke.take_if(|woke| now > *woke + NODE_LEASE);
        let jump = ahead - self.ahead.replace(ahead)?;
        if jump < JUMP_MS {
            return None;
        }
        self.woke = Some(now);
        Some(Duration::from_millis(jump.unsigned_abs()))
    }

    /// The leases that were requested after the last jump.
    pub fn valid(&self, leases: &Arc<Leases>) -> Arc<Leases> {
        let Some(woke) = self.woke else {
            return Arc::clone(leases);
        };
        let mut left = Leases::clone(leases);
        if left.node <= woke + NODE_LEASE {
            left.node = Timestamp(0);
        }
        for pair in left.pairs.values_mut() {
            pair.forget(woke);
        }
        if left == **leases {
            return Arc::clone(leases);
        }
        Arc::new(left)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proto::id::{Incarnation, NodeRef};

    use super::*;
    use crate::cluster::lease::PairLease;

    const BOOT: u64 = 1_000_000;
    const WALL: u64 = 1_800_000_000_000;

    /// Reads both clocks, this many milliseconds after the beginning.
    fn read_clocks(wakes: &mut PauseDetector, boot: u64, wall: u64) -> Option<u64> {
        let wall = UnixTime((WALL + wall) * 1_000 + 999);
        let jump = wakes.read_clocks(Timestamp(BOOT + boot), wall);
        jump.map(|jump| jump.as_millis() as u64)
    }

    #[test]
    fn a_wall_clock_that_gets_ahead_is_noticed_once() {
        let mut wakes = PauseDetector::default();
        for (boot, wall, jump) in [
            (0, 0, None),
            (10, 11, None),
            (20, 20, None),
            (20, 5_020, Some(5_000)),
            (30, 5_030, None),
            // The wall clock was set back, and the machine was paused after that.
            (40, 40, None),
            (41, 100, Some(59)),
        ] {
            assert_eq!(read_clocks(&mut wakes, boot, wall), jump, "{boot} {wall}");
        }
    }

    #[test]
    fn leases_that_were_asked_for_before_a_pause_are_void() {
        let standby = NodeRef {
            id: "n2".parse().unwrap(),
            incarnation: Incarnation(1),
        };
        let leases = |asked: u64| {
            let asked = Timestamp(BOOT + asked);
            let mut pair = PairLease::new(asked);
            pair.ack(asked, asked);
            Arc::new(Leases {
                node: asked + NODE_LEASE,
                pairs: BTreeMap::from([(standby.clone(), pair)]),
            })
        };
        let mut wakes = PauseDetector::default();
        read_clocks(&mut wakes, 0, 0);
        let earlier = leases(100);
        let now = Timestamp(BOOT + 101);
        assert!(wakes.valid(&earlier).hold(now, [&standby]));
        read_clocks(&mut wakes, 100, 9_000);
        let left = wakes.valid(&earlier);
        assert!(!left.hold(now, []) && !left.hold(now, [&standby]));
        assert!(!left.is_any_silent(now), "the standby has time to answer");
        let later = leases(101);
        assert!(Arc::ptr_eq(&wakes.valid(&later), &later));
        let alone = Arc::new(Leases::unlimited());
        assert!(Arc::ptr_eq(&wakes.valid(&alone), &alone));
    }
}
