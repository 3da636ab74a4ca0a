//! When the log is compacted: the state of each shard is appended, and all earlier segments
//! are deleted.

use std::time::Duration;

use proto::time::Timestamp;

const MIB: u64 = 1_024 * 1_024;
/// Outdated bytes that are not worth a compaction while the disk has room.
const SLACK: u64 = 32 * MIB;
/// How often the state is measured while the log does not grow, because histories expire.
const MEASURE: Duration = Duration::from_secs(60);
/// How often the state is measured while the disk has little room.
const MEASURE_TIGHT: Duration = Duration::from_secs(2);

/// The size of the log and the room for it, in bytes.
#[derive(Debug, Clone, Copy)]
pub struct Space {
    /// All segments.
    pub log: u64,
    /// What can still be written, including the reserve and the spare room.
    pub free: u64,
    /// Whether entries were left out because the disk was full or too slow.
    pub has_holes: bool,
}

impl Space {
    fn is_tight(self) -> bool {
        self.free < self.log + SLACK
    }

    /// Whether to compact a log whose state takes this many bytes.
    pub fn wants_compaction(self, state: u64) -> bool {
        let tolerated = if self.is_tight() {
            state / 2 + MIB
        } else {
            state + SLACK
        };
        (self.has_holes || self.log > state + tolerated) && state + MIB < self.free
    }
}

/// Limits how often the state is measured, which visits all publications.
#[derive(Debug, Default)]
pub struct Schedule {
    last: Option<(Timestamp, u64)>,
}

impl Schedule {
    /// Whether to measure now.
    pub fn is_due(&mut self, now: Timestamp, space: Space) -> bool {
        let pause = if space.is_tight() || space.has_holes {
            MEASURE_TIGHT
        } else {
            MEASURE
        };
        let has_changed = |(at, log): (Timestamp, u64)| {
            now.since(at) >= pause || space.log.abs_diff(log) > log / 4
        };
        let is_due = space.wants_compaction(0) && self.last.is_none_or(has_changed);
        if is_due {
            self.last = Some((now, space.log));
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(log: u64, free: u64) -> Space {
        Space {
            log: log * MIB,
            free: free * MIB,
            has_holes: false,
        }
    }

    #[test]
    fn a_log_is_compacted_earlier_on_a_tight_disk_and_only_if_the_state_fits() {
        let wants = |log, free| space(log, free).wants_compaction(100 * MIB);
        assert!(!wants(230, 9_000) && wants(240, 9_000));
        assert!(!wants(150, 150) && wants(160, 150));
        assert!(!wants(900, 100));
    }

    #[test]
    fn the_state_is_measured_after_growth_or_a_minute() {
        let mut schedule = Schedule::default();
        let looks = [(0, 10), (1, 100), (2, 120), (3, 130), (62, 130), (63, 130)];
        let due = looks.map(|(s, log)| schedule.is_due(Timestamp(s * 1_000), space(log, 9_000)));
        assert_eq!(due, [false, true, false, true, false, true]);
    }
}
