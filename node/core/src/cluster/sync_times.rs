//! How long the writes of Raft take on this node, and the deadlines that follow from it.
//!
//! With a fast disk all deadlines keep their fixed values. With a slow disk they grow, so that
//! the cluster decides more slowly instead of repeating attempts that cannot finish in time.

use std::time::Duration;

use proto::time::Timestamp;

/// A write hangs when it takes this long, and [`HANG_FACTOR`] times as long as the last sync.
const HANG_MIN: Duration = Duration::from_secs(3);
const HANG_FACTOR: u32 = 3;
/// Longest sync that extends deadlines. A disk that once hung must not extend them without limit.
const SYNC_MAX: Duration = Duration::from_secs(4);

/// The writes of Raft. There is one at a time.
#[derive(Debug, Clone, Copy, Default)]
pub struct SyncTimes {
    writing_since: Option<Timestamp>,
    written_at: Option<Timestamp>,
    last_sync: Duration,
}

impl SyncTimes {
    /// Records that a write begins.
    pub fn begin_write(&mut self, now: Timestamp) {
        self.writing_since = Some(now);
    }

    /// Records the end of the write. Only a write with a sync shows the speed of the disk.
    pub fn end_write(&mut self, now: Timestamp, was_synced: bool) {
        if was_synced {
            self.last_sync = self.write_age(now);
        }
        self.writing_since = None;
        self.written_at = Some(now);
    }

    /// Whether a write is in progress.
    pub fn is_writing(&self) -> bool {
        self.writing_since.is_some()
    }

    /// The longer of the last sync and the age of the write in progress.
    pub fn sync_time(&self, now: Timestamp) -> Duration {
        self.last_sync.max(self.write_age(now))
    }

    /// The time to allow for `count` syncs in a row, on this disk or a similar one.
    pub fn allowance(&self, now: Timestamp, count: u32) -> Duration {
        self.sync_time(now).min(SYNC_MAX) * count
    }

    /// Whether the write in progress takes so long that another node should lead.
    pub fn hangs(&self, now: Timestamp) -> bool {
        self.write_age(now) >= HANG_MIN.max(self.last_sync.min(SYNC_MAX) * HANG_FACTOR)
    }

    /// Whether a write is in progress, or ended less than `count` syncs ago.
    pub fn has_written_within(&self, now: Timestamp, count: u32) -> bool {
        let is_recent = |at| now.since(at) < self.allowance(now, count);
        self.is_writing() || self.written_at.is_some_and(is_recent)
    }

    fn write_age(&self, now: Timestamp) -> Duration {
        self.writing_since
            .map_or(Duration::ZERO, |since| now.since(since))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A disk that has synced once, between these times.
    pub(in crate::cluster) fn synced(from: u64, to: u64) -> SyncTimes {
        let mut disk = SyncTimes::default();
        disk.begin_write(Timestamp(from));
        disk.end_write(Timestamp(to), true);
        disk
    }

    #[test]
    fn sync_time_is_the_last_sync_or_the_age_of_a_longer_write() {
        let mut disk = synced(0, 300);
        disk.begin_write(Timestamp(1_000));
        assert_eq!(disk.sync_time(Timestamp(1_100)).as_millis(), 300);
        assert_eq!(disk.sync_time(Timestamp(1_900)).as_millis(), 900);
    }

    #[test]
    fn a_write_without_a_sync_does_not_make_the_disk_look_fast() {
        let mut disk = synced(0, 300);
        disk.begin_write(Timestamp(1_000));
        disk.end_write(Timestamp(1_001), false);
        assert_eq!(disk.sync_time(Timestamp(2_000)).as_millis(), 300);
    }

    #[test]
    fn a_write_hangs_later_on_a_disk_that_is_known_to_be_slow() {
        for (last_sync, limit) in [(1, 3_000), (2_000, 6_000), (60_000, 12_000)] {
            let mut disk = synced(0, last_sync);
            assert!(!disk.hangs(Timestamp(100_000)), "nothing is written");
            disk.begin_write(Timestamp(100_000));
            assert!(!disk.hangs(Timestamp(100_000 + limit - 1)));
            assert!(disk.hangs(Timestamp(100_000 + limit)));
        }
    }
}
