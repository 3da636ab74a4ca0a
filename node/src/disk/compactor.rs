//! Compacts the log while the node serves. The task that has a shard appends its state, so
//! the state is in order with the shard's other entries. Publications wait for one shard's
//! state and one group at most.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use proto::shard::ShardId;
use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};
use tokio::sync::{oneshot, watch};

use super::{GROUP_BYTES, Log, Segments};
use crate::core::disk::Entry;
use crate::core::disk::compaction::Schedule;
use crate::metrics::DiskMetrics;
use crate::{MapSnapshot, Workers, directory, replicator, worker};

/// How often the size of the log is checked.
const CHECK: Duration = Duration::from_secs(1);
/// For how long a failure is reported, unless a later compaction succeeds.
const FAILURE_LASTS: Duration = Duration::from_secs(120);

/// A request for the state of a shard.
#[derive(Debug)]
pub(crate) struct Visit {
    pub(crate) shard: ShardId,
    /// `None`: the state is only measured.
    to: Option<Log>,
    bytes: oneshot::Sender<u64>,
}

impl Visit {
    /// To be called after all earlier entries of the shard have gone to the log.
    pub(crate) fn answer(self, state: Option<Entry>) {
        let bytes = state.as_ref().map_or(0, Entry::bytes);
        if let Some((log, state)) = self.to.zip(state) {
            log.write(vec![state], || {});
        }
        // The compactor has ended if the node stops.
        let _ = self.bytes.send(bytes);
    }
}

/// The task that compacts the log.
pub(crate) struct Compactor {
    pub(crate) log: Log,
    pub(crate) workers: Workers,
    pub(crate) snapshot: watch::Receiver<Arc<MapSnapshot>>,
    pub(crate) metrics: Arc<DiskMetrics>,
}

impl Compactor {
    /// Runs until the node stops.
    pub(crate) async fn run(self, mut shutdown: watch::Receiver<bool>) {
        let mut schedule = Schedule::default();
        loop {
            let round = async {
                tokio::time::sleep(CHECK).await;
                self.compact_if_due(&mut schedule).await
            };
            tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return,
                result = round => if let Err(error) = result {
                    self.report(&error);
                }
            }
        }
    }

    fn report(&self, error: &io::Error) {
        // The monitor reports files that are missing.
        if error.kind() != io::ErrorKind::NotFound {
            let folder = self.log.folder.to_string_lossy();
            conditions::raise_for(FAILURE_LASTS, of_nodes::LOG_NOT_COMPACTED, &folder, error);
        }
    }

    async fn compact_if_due(&self, schedule: &mut Schedule) -> io::Result<()> {
        let has_holes = self.log.progress.has_holes();
        let space = self
            .log
            .with(move |segments| segments.space(has_holes))
            .await?;
        if !schedule.is_due(Timestamp::now(), space) {
            return Ok(());
        }
        if !self
            .visit_all(None)
            .await
            .is_some_and(|state| space.wants_compaction(state))
        {
            return Ok(());
        }
        let first = self.log.with(Segments::rotate).await?;
        self.log.progress.begin_states();
        if self.visit_all(Some(&self.log)).await.is_none() || self.log.progress.has_holes() {
            return Ok(());
        }
        self.log.progress.end_states();
        while let Some(oldest) = self
            .log
            .with(move |segments| Ok(segments.oldest_before(first)))
            .await?
        {
            // Not by the writer, because deleting a large file takes long.
            tokio::task::spawn_blocking(move || directory::remove(&oldest)).await??;
            let forget = |segments: &mut Segments| {
                segments.forget_oldest();
                Ok(())
            };
            self.log.with(forget).await?;
        }
        self.metrics.compactions.inc();
        conditions::clear(
            of_nodes::LOG_NOT_COMPACTED,
            &self.log.folder.to_string_lossy(),
        );
        Ok(())
    }

    /// Returns the size of all shards, when their states are on disk. `None`: the node stops, so
    /// some may be missing.
    async fn visit_all(&self, to: Option<&Log>) -> Option<u64> {
        let Workers {
            mailboxes,
            to_standbys,
            leaves,
        } = &self.workers;
        let count = self.snapshot.borrow().map().sharding.count;
        let (mut total, mut synced) = (0, 0);
        for shard in (0..count).map(ShardId) {
            let visit = || {
                let (bytes, answered) = oneshot::channel();
                (
                    Visit {
                        shard,
                        to: to.cloned(),
                        bytes,
                    },
                    answered,
                )
            };
            // In the order in which a promotion passes the shard on.
            if let Some(replicator) = to_standbys {
                let (visit, answered) = visit();
                replicator
                    .send(vec![replicator::Mail::Visit(visit)])
                    .await
                    .ok()?;
                total += answered.await.ok()?;
            }
            let (visit, answered) = visit();
            let worker = &mailboxes[usize::from(shard.0) % mailboxes.len()];
            worker.send(worker::Mail::Visit(visit)).await.ok()?;
            total += answered.await.ok()?;
            // Small shards share a sync.
            let is_due = total - synced >= GROUP_BYTES || shard.0 + 1 == count;
            if let Some(log) = to.filter(|_| is_due) {
                log.with(|_| Ok(())).await.ok()?;
                synced = total;
            }
        }
        (!*leaves.borrow()).then_some(total)
    }
}
