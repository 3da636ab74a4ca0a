//! Shell: sends beats to all voters. A task sends them at the common tick, so that they share
//! packets with the other beats. If it is late, a thread sends them, so that neither a busy runtime
//! nor a long task makes the node look dead. If a shard worker makes no progress, its shards are
//! not served. Both then stop sending, so that other nodes take over.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;
use runtime::ticks::{self, Ticker};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::agreement::MapWatch;
use crate::core::cluster::detection::NODE_BEAT;
use crate::core::cluster::detection::pairs::PairReport;
use crate::core::cluster::detection::stalls::DiskReport;
use crate::disk::Log;
use crate::peers::wire::Beat;
use crate::replicator::ShardAssignment;

/// The pause after each of the last beats.
const FAREWELL_PAUSE: Duration = Duration::from_millis(10);
/// How often the last beat is sent, because it may be lost.
const FAREWELLS: usize = 3;
/// The thread sends a beat after this time without one.
const OVERDUE: Duration = NODE_BEAT.saturating_add(ticks::STEP);
/// A worker without progress for this long stops the beats.
const STALLED: Duration = Duration::from_millis(300);

/// When a worker, or the sending of beats, made progress last. Clones share the time.
#[derive(Debug, Clone, Default)]
pub(crate) struct Progress(Arc<AtomicU64>);

impl Progress {
    /// There was progress.
    pub(crate) fn record(&self, now: Timestamp) {
        self.0.store(now.0, Ordering::Relaxed);
    }

    fn age(&self, now: Timestamp) -> Duration {
        now.since(Timestamp(self.0.load(Ordering::Relaxed)))
    }
}

/// The inputs of the task and the thread.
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
    /// signals are gone. A node that leaves announces its end, so that no other node has
    /// to wait for its silence. One that has failed only falls silent: after an announcement,
    /// the leader would wait for a checkpoint that was never written.
    ///
    /// # Errors
    /// The system cannot create a thread.
    pub(crate) fn spawn(
        self,
        shutdown: watch::Receiver<bool>,
        leaves: watch::Receiver<bool>,
    ) -> std::io::Result<JoinHandle<()>> {
        let runtime = Handle::current();
        let builder = std::thread::Builder::new().name("beats".into());
        builder.spawn(move || {
            let _context = runtime.enter();
            let (beats, sent) = (Arc::new(self), Progress::default());
            let task =
                Arc::clone(&beats).beat_at_ticks(sent.clone(), shutdown.clone(), leaves.clone());
            let thread = std::thread::current();
            runtime.spawn(async move {
                task.await;
                thread.unpark();
            });
            let is_told = |by: &watch::Receiver<bool>| *by.borrow() || by.has_changed().is_err();
            while !is_told(&shutdown) && !is_told(&leaves) {
                if sent.age(Timestamp::now()) >= OVERDUE {
                    beats.beat_unless_stalled(&sent);
                }
                let left = OVERDUE.saturating_sub(sent.age(Timestamp::now()));
                std::thread::park_timeout(if left.is_zero() { ticks::STEP } else { left });
            }
            if !*leaves.borrow() {
                return;
            }
            for _ in 0..FAREWELLS {
                beats.beat(true);
                std::thread::sleep(FAREWELL_PAUSE);
            }
        })
    }

    /// Returns at the first of the two signals.
    async fn beat_at_ticks(
        self: Arc<Self>,
        sent: Progress,
        mut shutdown: watch::Receiver<bool>,
        mut leaves: watch::Receiver<bool>,
    ) {
        let mut tick = Ticker::for_trouble(NODE_BEAT, NODE_BEAT);
        loop {
            tokio::select! {
                biased;
                _ = shutdown.wait_for(|stop| *stop) => return,
                _ = leaves.wait_for(|leaves| *leaves) => return,
                () = tick.tick() => self.beat_unless_stalled(&sent),
            }
        }
    }

    fn beat_unless_stalled(&self, sent: &Progress) {
        let now = Timestamp::now();
        if self.workers.iter().all(|worker| worker.age(now) < STALLED) {
            sent.record(now);
            self.beat(false);
        }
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
        let (now, leases) = (Timestamp::now(), Arc::clone(&self.duty.borrow().leases));
        let beat = Beat {
            from: self.me.clone(),
            leaves,
            has_lease: now < leases.node,
            pairs: PairReport::of(now, &leases.pairs),
            misses: None,
            disk: Some(DiskReport {
                sync_ms: sync_time.as_millis() as u64,
                is_full,
            }),
        };
        self.agreement.beat(beat);
    }
}
