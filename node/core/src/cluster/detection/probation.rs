//! How long a node must be well before it gets shards again.
//!
//! A node without shards has little load, so it may only seem to have recovered. It therefore waits
//! longer each time that its trouble returns soon afterwards.

use std::time::Duration;

use proto::time::Timestamp;

/// The wait grows by this factor if the trouble returns within [`RELAPSE`].
const GROWTH: u32 = 4;
const RELAPSE: Duration = Duration::from_secs(60);
const WAIT_MAX: Duration = Duration::from_secs(600);

/// The past of one node with one kind of trouble.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Probation {
    is_excluded: bool,
    changed_at: Option<Timestamp>,
    relapses: u32,
}

impl Probation {
    /// Takes whether the cluster gives the node no shards. Returns whether that has changed.
    pub(super) fn observe(&mut self, now: Timestamp, is_excluded: bool) -> bool {
        if std::mem::replace(&mut self.is_excluded, is_excluded) == is_excluded {
            return false;
        }
        let before = self.changed_at.replace(now);
        if is_excluded {
            let is_relapse = before.is_some_and(|at| now.since(at) < RELAPSE);
            self.relapses = if is_relapse { self.relapses + 1 } else { 0 };
        }
        true
    }

    /// The wait, if the first one is this long.
    pub(super) fn wait(self, first: Duration) -> Duration {
        WAIT_MAX.min(first.saturating_mul(GROWTH.saturating_pow(self.relapses)))
    }
}
