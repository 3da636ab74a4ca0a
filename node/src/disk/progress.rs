//! What other threads know about the writer. They never wait for it, because its disk may hang.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use proto::time::Timestamp;

use crate::core::disk::confirmations::LastSync;

/// Bytes that may wait for the writer of a log for which nothing waits.
const QUEUED_BYTES_MAX: u64 = 32 * 1_024 * 1_024;

/// The writer's queue and syncs. Times are in milliseconds.
#[derive(Debug, Default)]
pub(super) struct Progress {
    queued_bytes: AtomicU64,
    /// Whether entries were left out since the last compaction began.
    has_holes: AtomicBool,
    /// Whether a compaction that makes up for earlier holes has yet to end.
    is_repairing: AtomicBool,
    is_syncing: AtomicBool,
    began_at: AtomicU64,
    ended_at: AtomicU64,
    duration: AtomicU64,
}

impl Progress {
    pub(super) fn is_queue_full(&self) -> bool {
        self.queued_bytes.load(SeqCst) >= QUEUED_BYTES_MAX
    }

    pub(super) fn enqueue(&self, bytes: u64) {
        self.queued_bytes.fetch_add(bytes, SeqCst);
    }

    pub(super) fn dequeue(&self, bytes: u64) {
        self.queued_bytes.fetch_sub(bytes, SeqCst);
    }

    pub(super) fn has_holes(&self) -> bool {
        self.has_holes.load(SeqCst)
    }

    pub(super) fn is_whole(&self) -> bool {
        !self.has_holes() && !self.is_repairing.load(SeqCst)
    }

    pub(super) fn leave_out(&self) {
        self.has_holes.store(true, SeqCst);
    }

    /// A compaction begins to write the states of all shards.
    pub(super) fn begin_states(&self) {
        if self.has_holes() {
            self.is_repairing.store(true, SeqCst);
            self.has_holes.store(false, SeqCst);
        }
    }

    /// The states of all shards are on disk.
    pub(super) fn end_states(&self) {
        self.is_repairing.store(false, SeqCst);
    }

    /// Measures a sync. One that fails does not count as completed.
    pub(super) fn measure<E>(&self, sync: impl FnOnce() -> Result<(), E>) -> Result<(), E> {
        let began_at = Timestamp::now();
        self.began_at.store(began_at.0, SeqCst);
        self.is_syncing.store(true, SeqCst);
        let result = sync();
        if result.is_ok() {
            let now = Timestamp::now();
            self.duration
                .store(now.0.saturating_sub(began_at.0), SeqCst);
            self.ended_at.store(now.0, SeqCst);
        }
        self.is_syncing.store(false, SeqCst);
        result
    }

    pub(super) fn last_sync(&self) -> LastSync {
        LastSync {
            ended_at: Timestamp(self.ended_at.load(SeqCst)),
            duration: Duration::from_millis(self.duration.load(SeqCst)),
        }
    }

    /// The age of the sync in progress, or zero.
    pub(super) fn sync_age(&self) -> Duration {
        if !self.is_syncing.load(SeqCst) {
            return Duration::ZERO;
        }
        Timestamp::now().since(Timestamp(self.began_at.load(SeqCst)))
    }
}
