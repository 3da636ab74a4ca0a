//! The sync time that a node reports in its beats.
//!
//! A node with a stalled disk loses its shards, and then writes nothing. Its last sync would stay
//! the slow one forever. So while the last sync was slow, the node probes its disk with a small
//! write each second, and the newer of the two results counts.

use std::time::Duration;

use proto::time::Timestamp;

use super::stalls::SLOW_SYNC;

/// The time from the start of one probe to the start of the next.
const PROBE_EVERY: Duration = Duration::from_secs(1);

/// Combines the syncs of a node's real writes with those of its probes.
#[derive(Debug, Default)]
pub struct SyncTime {
    measured: Duration,
    /// The result of the last probe, unless `measured` has changed since its start.
    probed: Option<Duration>,
    /// When the last probe began.
    began: Option<Timestamp>,
    is_probing: bool,
    /// Whether `measured` has changed since `began`.
    has_changed: bool,
}

impl SyncTime {
    /// Takes the longer of the last real sync and the one in progress. Returns the time to report.
    pub fn observe(&mut self, now: Timestamp, measured: Duration) -> Duration {
        if std::mem::replace(&mut self.measured, measured) != measured {
            self.probed = None;
            self.has_changed = true;
        }
        let in_progress = self.began.filter(|_| self.is_probing);
        let in_progress = in_progress.map_or(Duration::ZERO, |began| now.since(began));
        self.probed.unwrap_or(measured).max(in_progress)
    }

    /// Whether a probe begins now. [`Self::end_probe`] must follow.
    pub fn begin_probe(&mut self, now: Timestamp) -> bool {
        let is_due = self.began.is_none_or(|at| now.since(at) >= PROBE_EVERY);
        let begins = self.measured >= SLOW_SYNC && is_due && !self.is_probing;
        if begins {
            self.began = Some(now);
            self.is_probing = true;
            self.has_changed = false;
        }
        begins
    }

    /// Records the end of the probe. One that has failed says nothing about the speed of the disk.
    pub fn end_probe(&mut self, now: Timestamp, has_succeeded: bool) {
        self.is_probing = false;
        let counts = has_succeeded && !self.has_changed;
        self.probed = self.began.filter(|_| counts).map(|began| now.since(began));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_fast_probe_replaces_an_old_slow_sync() {
        let mut time = SyncTime::default();
        assert_eq!(time.observe(Timestamp(0), ms(5)), ms(5));
        assert!(!time.begin_probe(Timestamp(0)));
        assert_eq!(time.observe(Timestamp(100), ms(1_500)), ms(1_500));
        assert!(time.begin_probe(Timestamp(100)));
        time.end_probe(Timestamp(103), true);
        assert_eq!(time.observe(Timestamp(200), ms(1_500)), ms(3));
        assert!(!time.begin_probe(Timestamp(200)));
        assert!(time.begin_probe(Timestamp(1_100)));
        assert_eq!(time.observe(Timestamp(4_100), ms(1_500)), ms(3_000));
        assert!(!time.begin_probe(Timestamp(4_100)), "one probe at a time");
    }

    #[test]
    fn a_probe_does_not_hide_a_sync_that_hangs() {
        let mut time = SyncTime::default();
        time.observe(Timestamp(0), ms(1_000));
        assert!(time.begin_probe(Timestamp(0)));
        time.end_probe(Timestamp(3), true);
        assert_eq!(time.observe(Timestamp(100), ms(1_100)), ms(1_100));
    }
}
