//! The thread that writes the log. It takes all entries that have arrived during the last sync and
//! syncs them together.
//!
//! A write that lacks room is repeated until it succeeds, and no later one is confirmed before. A
//! log without durable channels, for which no publication waits, is synced less often; a write that lacks
//! room is left out, and a compaction makes up for it. Other errors end the writer and the node.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use proto::id::Incarnation;
use proto::time::UnixTime;
use runtime::conditions::{self, of_nodes};
use tokio::sync::watch;

use super::progress::Progress;
use super::{GROUP_BYTES, Segments, Write, room};
use crate::MapSnapshot;
use crate::core::disk::Entry;
use crate::core::disk::format::Stamp;
use crate::metrics::DiskMetrics;

/// How soon a disk that is full or has failed is tried again.
const RETRY: Duration = Duration::from_millis(200);
/// Attempts after which a disk has failed.
const ATTEMPTS: u32 = 3;
/// The pause between the syncs of a log for which nothing waits.
const LEISURE: Duration = Duration::from_millis(50);

pub(super) struct Writer {
    pub(super) is_awaited: bool,
    pub(super) segments: Segments,
    pub(super) incarnation: Incarnation,
    pub(super) rules: u64,
    /// For the format of the cluster. Senders of entries learn it from here too, never earlier.
    pub(super) snapshot: watch::Receiver<Arc<MapSnapshot>>,
    pub(super) progress: Arc<Progress>,
    pub(super) is_full: watch::Sender<bool>,
    pub(super) metrics: Arc<DiskMetrics>,
}

impl Writer {
    /// Runs until the node ends. An error means that the disk has failed.
    pub(super) fn run(&mut self, queue: &Receiver<Write>) -> io::Result<()> {
        let (mut group, mut waiting) = (Vec::new(), Vec::new());
        loop {
            let timeout = if *self.is_full.borrow() {
                RETRY
            } else {
                Duration::MAX
            };
            let first = match queue.recv_timeout(timeout) {
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
                first => first.ok(),
            };
            let mut bytes = 0;
            for write in first.into_iter().chain(queue.try_iter()) {
                bytes += write.bytes;
                group.extend(write.entries);
                waiting.push(write.then);
                if bytes >= GROUP_BYTES {
                    break;
                }
            }
            self.progress.dequeue(bytes);
            while let Some(shortage) = self.attempt(|writer| writer.append(&group))? {
                self.report(Some(shortage));
                if !self.is_awaited {
                    self.progress.leave_out();
                    break;
                }
                if self.is_full.is_closed() {
                    return Ok(());
                }
                self.attempt(|writer| writer.segments.spare.release())?;
                std::thread::sleep(RETRY);
            }
            waiting.drain(..).for_each(|then| then(&mut self.segments));
            // A compaction waits for the states of the shards.
            let is_urgent = group.is_empty() || group.iter().any(Entry::is_state);
            group.clear();
            let shortage = self.attempt(|writer| writer.segments.reserve(writer.is_awaited))?;
            self.report(shortage);
            self.metrics.bytes.set(self.segments.bytes() as i64);
            if !self.is_awaited && !is_urgent && bytes < GROUP_BYTES {
                std::thread::sleep(LEISURE);
            }
        }
    }

    /// Returns a shortage as a value, and any other error after [`ATTEMPTS`] attempts.
    fn attempt(
        &mut self,
        act: impl Fn(&mut Self) -> io::Result<()>,
    ) -> io::Result<Option<io::Error>> {
        let mut attempts = 1;
        loop {
            match act(self)
                .map_err(|error| runtime::permissions::explain(self.segments.folder(), error))
            {
                Ok(()) => return Ok(None),
                Err(error) if room::is_shortage(&error) => return Ok(Some(error)),
                Err(error) if attempts == ATTEMPTS => return Err(error),
                Err(error) => tracing::warn!(%error, "could not write the log; trying again"),
            }
            attempts += 1;
            std::thread::sleep(RETRY);
        }
    }

    fn append(&mut self, group: &[Entry]) -> io::Result<()> {
        if group.is_empty() {
            return Ok(());
        }
        let stamp = Stamp {
            at: UnixTime::now(),
            incarnation: self.incarnation,
            rules: self.rules,
        };
        let format = self.snapshot.borrow().agreed.format;
        let _timer = self.metrics.sync_duration.start_timer();
        self.progress
            .measure(|| self.segments.append(format, stamp, group))
    }

    fn report(&self, shortage: Option<io::Error>) {
        if *self.is_full.borrow() == shortage.is_some() {
            return;
        }
        self.is_full.send_replace(shortage.is_some());
        self.metrics.full.set(shortage.is_some().into());
        if self.is_awaited {
            let folder = self.segments.folder().to_string_lossy();
            let cause = shortage.map(|error| {
                format!(
                    "{error}; publications to durable channels are refused until the disk has room"
                )
            });
            conditions::set(of_nodes::LOG_UNWRITABLE, &folder, cause);
        }
    }
}
