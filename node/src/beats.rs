//! Shell: sends beats to all voters, from a thread of its own, so that neither a busy
//! runtime nor a long task makes the node look dead. If a shard worker makes no progress,
//! its shards are not served. The thread then stops sending, so that other nodes take over.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use proto::id::NodeRef;
use proto::time::Timestamp;
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::agreement::MapWatch;
use crate::core::cluster::detection::NODE_BEAT;
use crate::core::cluster::detection::stalls::DiskReport;
use crate::disk::Log;
use crate::peers::wire::Beat;
use crate::replicator::ShardAssignment;

/// The pause after each of the last beats.
const FAREWELL_PAUSE: Duration = Duration::from_millis(10);
/// How often the last beat is sent, because it may be lost.
const FAREWELLS: usize = 3;
/// A worker without progress for this long stops the beats.
const STALLED: Duration = Duration::from_millis(300);

/// When a worker made progress last. Clones share the time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress(Arc<AtomicU64>);

impl Progress {
    /// The worker has made progress.
    pub(crate) fn record(&self, now: Timestamp) {
        self.0.store(now.0, Ordering::Relaxed);
    }

    fn is_stalled(&self, now: Timestamp) -> bool {
        now.since(Timestamp(self.0.load(Ordering::Relaxed))) >= STALLED
    }
}

/// The inputs of the thread.
pub(crate) struct Beats {
    pub(crate) me: NodeRef,
    pub(crate) agreement: MapWatch,
    pub(crate) workers: Vec<Progress>,
    pub(crate) duty: watch::Receiver<ShardAssignment>,
    /// `None`: no channel is durable.
    pub(crate) log: Option<Log>,
}

impl Beats {
    /// Sends beats until shutdown, until the node leaves, or until the senders of both
    /// signals are gone. Then it announces the end of the node, so that no other node has
    /// to wait for its silence.
    ///
    /// # Errors
    /// The system cannot create a thread.
    pub(crate) fn spawn(
        self,
        shutdown: watch::Receiver<bool>,
        leaves: watch::Receiver<bool>,
    ) -> std::io::Result<JoinHandle<()>> {
        let runtime = Handle::current();
        let beats = std::thread::Builder::new().name("beats".into());
        beats.spawn(move || {
            let _context = runtime.enter();
            for mut signal in [shutdown.clone(), leaves.clone()] {
                let thread = std::thread::current();
                runtime.spawn(async move {
                    let _ = signal.wait_for(|is_set| *is_set).await;
                    thread.unpark();
                });
            }
            let is_told = |by: &watch::Receiver<bool>| *by.borrow() || by.has_changed().is_err();
            let ends = || is_told(&shutdown) || is_told(&leaves);
            let mut next = Instant::now();
            while !ends() {
                if Instant::now() >= next {
                    next = Instant::now() + NODE_BEAT;
                    let now = Timestamp::now();
                    if !self.workers.iter().any(|worker| worker.is_stalled(now)) {
                        self.beat(false);
                    }
                }
                std::thread::park_timeout(next.saturating_duration_since(Instant::now()));
            }
            for _ in 0..FAREWELLS {
                self.beat(true);
                std::thread::sleep(FAREWELL_PAUSE);
            }
        })
    }

    /// The longest sync time of the node's logs, and whether the log of durable channels is full.
    /// Must not wait for the disk.
    fn measure_disk(&self) -> (Duration, bool) {
        let raft = self
            .agreement
            .host
            .consensus()
            .map(|consensus| consensus.sync_time());
        let log = self.log.as_ref();
        let longest = raft.max(log.map(Log::sync_time)).unwrap_or_default();
        (longest, log.is_some_and(|log| *log.is_full.borrow()))
    }

    fn beat(&self, leaves: bool) {
        let (measured, is_full) = self.measure_disk();
        let sync_time = self.agreement.host.disk_probe.sync_time(measured);
        let beat = Beat {
            from: self.me.clone(),
            leaves,
            has_lease: Timestamp::now() < self.duty.borrow().leases.node,
            misses: None,
            disk: Some(DiskReport {
                sync_ms: sync_time.as_millis() as u64,
                is_full,
            }),
        };
        self.agreement.beat(beat);
    }
}
