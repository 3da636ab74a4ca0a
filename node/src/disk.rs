//! Shell: the log in the folder `log` of the data directory. [`crate::core::disk`] decides
//! what is in it. One thread writes, and all others reach it through a [`Log`].

pub(crate) mod compactor;
mod end;
mod identity;
pub(crate) mod monitor;
mod progress;
mod reading;
mod room;
mod segments;
mod writer;

use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use tokio::sync::{oneshot, watch};

use crate::core::disk::Entry;
use crate::core::disk::confirmations::LastSync;
use crate::metrics::DiskMetrics;
use crate::{Config, Error, MapSnapshot};
use progress::Progress;
pub(crate) use segments::Segments;
use writer::Writer;

/// A group takes no further entries beyond this size.
const GROUP_BYTES: u64 = 1_024 * 1_024;
/// What a write takes in the queue in addition to its records.
const WRITE_BYTES: u64 = 128;

/// Called on the writer's thread when entries are on disk.
type SyncCallback = Box<dyn FnOnce(&mut Segments) + Send>;

/// An item of the writer's queue.
struct Write {
    entries: Vec<Entry>,
    bytes: u64,
    then: SyncCallback,
}

/// The way to the writer.
#[derive(Debug, Clone)]
pub(crate) struct Log {
    folder: Arc<Path>,
    writes: mpsc::Sender<Write>,
    progress: Arc<Progress>,
    /// Why the writer has ended.
    failure: watch::Receiver<Option<String>>,
    /// Whether publications to durable channels have to be refused.
    pub(crate) is_full: watch::Receiver<bool>,
    /// Whether any channel is durable.
    pub(crate) is_awaited: bool,
    /// Whether the node has found revocations in the log at its start.
    had_revocations: bool,
}

impl Log {
    /// Starts the writer. It ends with the last clone of the result.
    pub(crate) fn start(
        segments: Segments,
        had_revocations: bool,
        config: &Config,
        snapshot: watch::Receiver<Arc<MapSnapshot>>,
        metrics: Arc<DiskMetrics>,
    ) -> std::io::Result<Self> {
        #[expect(
            clippy::disallowed_methods,
            reason = "bound: the decisions that shards may hold, or else the bytes in `Progress`"
        )]
        let (writes, queue) = mpsc::channel();
        let (is_full, watched) = watch::channel(false);
        let (fail, failure) = watch::channel(None);
        let (incarnation, namespaces) = (config.node.incarnation, &config.namespaces);
        let (rules, is_awaited) = (namespaces.durable_digest(), namespaces.has_durable());
        let progress = Arc::new(Progress::default());
        let folder = segments.folder().into();
        let mut writer = Writer {
            is_awaited,
            segments,
            incarnation,
            rules,
            snapshot,
            progress: Arc::clone(&progress),
            is_full,
            metrics,
        };
        let run = move || {
            if let Err(error) = writer.run(&queue) {
                let folder = writer.segments.folder().display();
                fail.send_replace(Some(format!("{folder}: {error}")));
            }
        };
        std::thread::Builder::new().name("log".into()).spawn(run)?;
        Ok(Self {
            folder,
            writes,
            progress,
            failure,
            is_full: watched,
            is_awaited,
            had_revocations,
        })
    }

    /// Whether all shards are written. Otherwise a task begins to write with its first revocation.
    pub(crate) fn is_needed(&self, snapshot: &MapSnapshot) -> bool {
        self.is_awaited || self.had_revocations || snapshot.needs_log()
    }

    /// Whether no entry is missing that was left out.
    pub(crate) fn is_whole(&self) -> bool {
        self.progress.is_whole()
    }

    /// Appends entries, and calls `synced` when they and all earlier ones are on disk. If nothing
    /// waits for the log and too much is queued, the entries are left out, and it is called at once.
    pub(crate) fn write(&self, entries: Vec<Entry>, synced: impl FnOnce() + Send + 'static) {
        if self.is_awaited || !self.progress.is_queue_full() {
            return self.send(entries, Box::new(|_| synced()));
        }
        self.progress.leave_out();
        synced();
    }

    /// The longer of the last completed sync and the age of the one in progress.
    pub(crate) fn sync_time(&self) -> Duration {
        self.progress.sync_age().max(self.last_sync().duration)
    }

    pub(crate) fn last_sync(&self) -> LastSync {
        self.progress.last_sync()
    }

    /// Clears [`Segments::has_lost_end`], also for later starts, when all earlier writes are on
    /// disk.
    pub(crate) async fn forget_lost_end(&self) -> std::io::Result<()> {
        self.with(Segments::forget_lost_end).await
    }

    /// Runs until shutdown.
    ///
    /// # Errors
    /// [`Error::Disk`].
    pub(crate) async fn watch(mut self, mut shutdown: watch::Receiver<bool>) -> Result<(), Error> {
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => Ok(()),
            failure = self.failure.wait_for(Option::is_some) => {
                let problem = failure.ok().and_then(|problem| problem.clone());
                Err(Error::Disk(problem.unwrap_or_else(|| "its thread has ended".into())))
            }
        }
    }

    /// Uses the segments when everything so far is on disk.
    async fn with<T: Send + 'static>(
        &self,
        act: impl FnOnce(&mut Segments) -> std::io::Result<T> + Send + 'static,
    ) -> std::io::Result<T> {
        let (answer, answered) = oneshot::channel();
        let then = |segments: &mut Segments| drop(answer.send(act(segments)));
        self.send(Vec::new(), Box::new(then));
        answered.await.map_err(std::io::Error::other)?
    }

    fn send(&self, entries: Vec<Entry>, then: SyncCallback) {
        let bytes = WRITE_BYTES + entries.iter().map(Entry::bytes).sum::<u64>();
        self.progress.enqueue(bytes);
        // Without the writer nothing is confirmed, which is safe.
        let _ = self.writes.send(Write {
            entries,
            bytes,
            then,
        });
    }
}
