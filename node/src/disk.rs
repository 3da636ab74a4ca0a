//! Shell: the log in the folder `log` of the data directory. [`crate::core::disk`] decides
//! what is in it.
//!
//! One thread writes. It takes all entries that have arrived during the last sync and syncs
//! them together. A write that fails is repeated until it succeeds, and no later one is
//! confirmed before. A log with only webhook jobs, for which nothing waits, is synced less often;
//! a write that fails is left out, and a compaction makes up for it.

pub(crate) mod compactor;
mod segments;

use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use proto::id::Incarnation;
use proto::namespace::Namespaces;
use proto::time::UnixTime;
use tokio::sync::{oneshot, watch};

use crate::core::disk::Entry;
use crate::core::disk::format::Stamp;
use crate::metrics::DiskMetrics;
pub(crate) use segments::Segments;

/// How soon a disk that is full or has failed is tried again.
const RETRY: Duration = Duration::from_millis(200);
/// The pause between the syncs of a log for which nothing waits.
const LEISURE: Duration = Duration::from_millis(50);
/// A group takes no further entries beyond this size.
const GROUP_BYTES: u64 = 1_024 * 1_024;

/// Called on the writer's thread when entries are on disk.
type Then = Box<dyn FnOnce(&mut Segments) + Send>;

/// The way to the writer.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    writes: mpsc::Sender<(Vec<Entry>, Then)>,
    /// Whether publications to durable channels have to be refused.
    pub(crate) is_full: watch::Receiver<bool>,
    /// Whether any channel is durable.
    pub(crate) is_awaited: bool,
}

struct Writer {
    is_awaited: bool,
    segments: Segments,
    incarnation: Incarnation,
    rules: u64,
    is_full: watch::Sender<bool>,
    metrics: Arc<DiskMetrics>,
}

impl Log {
    /// Starts the writer. It ends with the last clone of the result.
    pub(crate) fn start(
        segments: Segments,
        incarnation: Incarnation,
        namespaces: &Namespaces,
        metrics: Arc<DiskMetrics>,
    ) -> std::io::Result<Self> {
        #[expect(
            clippy::disallowed_methods,
            reason = "bound: the decisions that shards may hold"
        )]
        let (writes, queue) = mpsc::channel();
        let (is_full, watched) = watch::channel(false);
        let (rules, is_awaited) = (namespaces.durable_digest(), namespaces.has_durable());
        let writer = Writer {
            is_awaited,
            segments,
            incarnation,
            rules,
            is_full,
            metrics,
        };
        std::thread::Builder::new()
            .name("log".into())
            .spawn(move || writer.run(&queue))?;
        Ok(Self {
            writes,
            is_full: watched,
            is_awaited,
        })
    }

    /// Appends entries, and calls `synced` when they and all earlier ones are on disk.
    pub(crate) fn write(&self, entries: Vec<Entry>, synced: impl FnOnce() + Send + 'static) {
        // Without the writer nothing is confirmed, which is safe.
        let _ = self.writes.send((entries, Box::new(|_| synced())));
    }

    /// Uses the segments when everything so far is on disk.
    async fn with<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Segments) -> std::io::Result<T> + Send + 'static,
    ) -> std::io::Result<T> {
        let (answer, answered) = oneshot::channel();
        let then = |segments: &mut Segments| drop(answer.send(act(segments)));
        let _ = self.writes.send((Vec::new(), Box::new(then)));
        answered.await.map_err(std::io::Error::other)?
    }
}

impl Writer {
    fn run(mut self, queue: &mpsc::Receiver<(Vec<Entry>, Then)>) {
        let (mut group, mut waiting) = (Vec::new(), Vec::new());
        loop {
            let patience = if *self.is_full.borrow() {
                RETRY
            } else {
                Duration::MAX
            };
            let first = match queue.recv_timeout(patience) {
                Err(RecvTimeoutError::Disconnected) => return,
                first => first.ok(),
            };
            let mut bytes = 0;
            for (entries, then) in first.into_iter().chain(queue.try_iter()) {
                bytes += entries.iter().map(Entry::bytes).sum::<u64>();
                group.extend(entries);
                waiting.push(then);
                if bytes >= GROUP_BYTES {
                    break;
                }
            }
            while let Err(error) = self.append(&group) {
                self.report(Err(error));
                if !self.is_awaited {
                    self.segments.has_holes = true;
                    break;
                }
                if self.is_full.is_closed() {
                    return;
                }
                std::thread::sleep(RETRY);
            }
            waiting.drain(..).for_each(|then| then(&mut self.segments));
            // A compaction waits for the state of each shard.
            let is_urgent = group.is_empty() || group.iter().any(Entry::is_state);
            group.clear();
            let reserved = self.segments.reserve();
            self.report(reserved);
            self.metrics.bytes.set(self.segments.bytes() as i64);
            if !self.is_awaited && !is_urgent && bytes < GROUP_BYTES {
                std::thread::sleep(LEISURE);
            }
        }
    }

    fn append(&mut self, group: &[Entry]) -> std::io::Result<()> {
        if group.is_empty() {
            return Ok(());
        }
        let stamp = Stamp {
            at: UnixTime::now(),
            incarnation: self.incarnation,
            rules: self.rules,
        };
        let _timer = self.metrics.sync_duration.start_timer();
        self.segments.append(stamp, group)
    }

    fn report(&self, result: std::io::Result<()>) {
        if *self.is_full.borrow() == result.is_err() {
            return;
        }
        self.is_full.send_replace(result.is_err());
        self.metrics.full.set(result.is_err().into());
        let folder = self.segments.folder().display();
        match result {
            Ok(()) => tracing::info!(%folder, "the log can be written again"),
            Err(error) => {
                tracing::error!(%folder, %error, "the log cannot grow: publications to durable channels are refused until the disk has room")
            }
        }
    }
}
