//! The timeouts of all connections in a timing wheel with one level (Varghese and Lauck, "Hashed
//! and Hierarchical Timing Wheels", 1987). A worker checks a connection only when a timeout may
//! have passed. This costs eight bytes per connection instead of a timer.
//!
//! Entries are never removed early. If a connection needs an earlier check, it gets a second
//! entry. Each connection knows the second of its next check, and the worker ignores entries of
//! other seconds.

use std::time::Duration;

use proto::time::Timestamp;

/// Slots of the wheel, one per second. Connections with later timeouts are also checked in between.
const SLOTS: u64 = 256;

/// A number of seconds since the same moment as [`Timestamp`]. It lasts for 36 years of uptime.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Second(u32);

impl Second {
    /// The connection has no entry.
    pub const NEVER: Self = Self(u32::MAX);
}

/// Connections by the second of their next check.
#[derive(Debug)]
pub struct Wheel {
    slots: Vec<Vec<u32>>,
    /// The second whose slot is being emptied. All earlier slots are empty.
    at: u64,
}

impl Wheel {
    /// A wheel without entries.
    pub fn new(now: Timestamp) -> Self {
        Self {
            slots: vec![Vec::new(); SLOTS as usize],
            at: now.0 / 1_000,
        }
    }

    /// Adds an entry for a connection. Returns the second of the check. It is not before `after`
    /// has passed, unless that is longer than a turn of the wheel.
    pub fn put(&mut self, now: Timestamp, after: Duration, connection: u32) -> Second {
        let second = self.second(now, after);
        self.slots[(u64::from(second.0) % SLOTS) as usize].push(connection);
        second
    }

    fn second(&self, now: Timestamp, after: Duration) -> Second {
        let due = (now + after).0.div_ceil(1_000);
        Second(due.clamp(self.at + 1, self.at + SLOTS - 1) as u32)
    }

    /// Whether a check after this time would be earlier than the planned one.
    pub fn is_before(&self, now: Timestamp, after: Duration, than: Second) -> bool {
        self.second(now, after) < than
    }

    /// Removes the next entry that is due. Call it until it returns `None`.
    pub fn due(&mut self, now: Timestamp) -> Option<(u32, Second)> {
        loop {
            let slot = &mut self.slots[(self.at % SLOTS) as usize];
            if let Some(connection) = slot.pop() {
                return Some((connection, Second(self.at as u32)));
            }
            if self.at >= now.0 / 1_000 {
                return None;
            }
            // Frees memory that a burst of connections needed.
            *slot = Vec::new();
            self.at += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const START: u64 = 5_000_000;

    #[test]
    fn a_distant_timeout_is_checked_once_per_turn() {
        let mut wheel = Wheel::new(Timestamp(START));
        let hour = Duration::from_secs(3_600);
        let second = wheel.put(Timestamp(START), hour, 7);
        let turn = Timestamp(START + (SLOTS - 1) * 1_000);
        assert_eq!(wheel.due(Timestamp(turn.0 - 1)), None);
        assert_eq!(wheel.due(turn), Some((7, second)));
        assert_eq!(wheel.due(turn), None);
    }

    proptest! {
        /// Each entry is returned once, not early, and at most a second late, however often
        /// the wheel is polled.
        #[test]
        fn each_entry_is_due_in_its_second(
            steps in prop::collection::vec((0_u64..4_000, 0_u64..200_000), 1..200),
        ) {
            let mut wheel = Wheel::new(Timestamp(START));
            let mut now = Timestamp(START);
            let mut awaited: Vec<Timestamp> = Vec::new();
            let ask = |wheel: &mut Wheel, now: Timestamp, awaited: &mut Vec<Timestamp>| {
                let mut seen = Vec::new();
                while let Some((connection, _)) = wheel.due(now) {
                    seen.push(connection as usize);
                }
                for at in seen {
                    assert!(awaited[at] <= now, "{} is early at {}", awaited[at].0, now.0);
                    awaited[at] = Timestamp(u64::MAX);
                }
                let late = |due: &&Timestamp| due.0 != u64::MAX && due.0 + 1_000 <= now.0;
                assert_eq!(awaited.iter().find(late), None, "at {}", now.0);
            };
            for (pause, after) in steps {
                wheel.put(now, Duration::from_millis(after), awaited.len() as u32);
                awaited.push(now + Duration::from_millis(after));
                now = now + Duration::from_millis(pause);
                ask(&mut wheel, now, &mut awaited);
            }
            now = now + Duration::from_secs(SLOTS);
            ask(&mut wheel, now, &mut awaited);
            prop_assert!(awaited.iter().all(|due| due.0 == u64::MAX));
        }
    }
}
