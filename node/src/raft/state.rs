//! The state machine of `openraft`: it applies entries to the [`Cluster`] and publishes it.
//! The state is in memory, and restored from the last snapshot and the log.

use std::io::Cursor;
use std::sync::Arc;

use openraft::storage::{RaftStateMachine, Snapshot};
use openraft::{
    AnyError, EntryPayload, LogId, OptionalSend, RaftSnapshotBuilder, SnapshotMeta, StorageError,
    StorageIOError, StoredMembership,
};
use rmp_serde::decode;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use super::snapshots::Snapshots;
use super::store;
use super::{Entry, Peer, Types};
use crate::core::cluster::{Cluster, Outcome, RaftId};
use crate::core::wire::unpack;
use crate::metrics::RaftMetrics;

/// The last applied entry and the state after it. It is encoded by [`Self::encode`], on disk
/// and for other nodes.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct AppliedState {
    pub(super) last: Option<LogId<RaftId>>,
    pub(super) membership: StoredMembership<RaftId, Peer>,
    pub(super) cluster: Cluster,
}

impl AppliedState {
    /// The snapshot. The destinations of shards follow as a second value, the catalog of apps
    /// as a third, and in format 4 whether there were revocations. Empty values at the end are left out.
    pub(super) fn encode(&self) -> Vec<u8> {
        let expected = "our types always encode into memory";
        let mut bytes = rmp_serde::to_vec(self).expect(expected);
        let destinations = self.cluster.destinations();
        let catalog = &self.cluster.catalog;
        let has_revocations = self.cluster.has_revocations;
        let has_catalog = catalog.version > 0 || has_revocations;
        if !destinations.is_empty() || has_catalog {
            rmp_serde::encode::write(&mut bytes, destinations).expect(expected);
        }
        if has_catalog {
            rmp_serde::encode::write(&mut bytes, catalog).expect(expected);
        }
        if has_revocations {
            rmp_serde::encode::write(&mut bytes, &true).expect(expected);
        }
        bytes
    }

    /// Decodes a snapshot with one to four values.
    ///
    /// # Errors
    /// If the bytes are no snapshot.
    pub(super) fn decode(mut bytes: &[u8]) -> std::result::Result<Self, decode::Error> {
        let mut applied: Self = rmp_serde::from_read(&mut bytes)?;
        if !bytes.is_empty() {
            let destinations = rmp_serde::from_read(&mut bytes)?;
            applied.cluster = applied.cluster.with_destinations(destinations);
        }
        if !bytes.is_empty() {
            applied.cluster.catalog = rmp_serde::from_read(&mut bytes)?;
        }
        if !bytes.is_empty() {
            applied.cluster.has_revocations = unpack(bytes)?;
        }
        Ok(applied)
    }
}

#[derive(Debug, Clone)]
pub(super) struct State {
    snapshots: Snapshots,
    applied: AppliedState,
    shown: watch::Sender<Arc<Cluster>>,
    metrics: RaftMetrics,
}

type Result<T> = std::result::Result<T, StorageError<RaftId>>;

fn failed(error: store::Error) -> StorageError<RaftId> {
    StorageIOError::read_state_machine(AnyError::new(&error)).into()
}

impl State {
    /// Begins with the state of the last snapshot. `openraft` then applies the committed
    /// entries after it.
    pub(super) fn new(
        snapshots: Snapshots,
        applied: AppliedState,
        shown: watch::Sender<Arc<Cluster>>,
        metrics: RaftMetrics,
    ) -> Self {
        shown.send_replace(Arc::new(applied.cluster.clone()));
        Self {
            snapshots,
            applied,
            shown,
            metrics,
        }
    }

    /// Writes a snapshot in a separate thread, because this waits for the disk.
    async fn save(&self, applied: AppliedState) -> Result<()> {
        let snapshots = self.snapshots.clone();
        match tokio::task::spawn_blocking(move || snapshots.save(&applied)).await {
            Ok(written) => written.map_err(failed),
            Err(error) => Err(StorageIOError::write(AnyError::new(&error)).into()),
        }
    }

    fn measure_snapshot(&self, last: Option<LogId<RaftId>>, bytes: usize) {
        let index = last.map_or(0, |last| last.index as i64);
        self.metrics.snapshot_index.set(index);
        self.metrics.snapshot_bytes.set(bytes as i64);
    }

    fn snapshot(applied: &AppliedState) -> Snapshot<Types> {
        let bytes = applied.encode();
        let index = applied.last.map_or(0, |last| last.index);
        Snapshot {
            meta: SnapshotMeta {
                last_log_id: applied.last,
                last_membership: applied.membership.clone(),
                snapshot_id: format!("{index}"),
            },
            snapshot: Box::new(Cursor::new(bytes)),
        }
    }
}

impl RaftSnapshotBuilder<Types> for State {
    async fn build_snapshot(&mut self) -> Result<Snapshot<Types>> {
        let timer = self.metrics.snapshot_duration.start_timer();
        let snapshot = Self::snapshot(&self.applied);
        let (index, bytes) = (self.applied.last, snapshot.snapshot.get_ref().len());
        self.save(self.applied.clone()).await?;
        timer.observe_duration();
        self.metrics.snapshots_built.inc();
        self.measure_snapshot(index, bytes);
        Ok(snapshot)
    }
}

impl RaftStateMachine<Types> for State {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId<RaftId>>, StoredMembership<RaftId, Peer>)> {
        Ok((self.applied.last, self.applied.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcome>>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut outcomes = Vec::new();
        for entry in entries {
            let log_id = entry.log_id;
            self.applied.last = Some(log_id);
            outcomes.push(match entry.payload {
                EntryPayload::Blank => Outcome::Done,
                EntryPayload::Normal(command) => self.applied.cluster.apply(log_id.index, command),
                EntryPayload::Membership(membership) => {
                    self.applied.membership = StoredMembership::new(Some(log_id), membership);
                    Outcome::Done
                }
            });
        }
        if *self.shown.borrow().as_ref() != self.applied.cluster {
            self.shown
                .send_replace(Arc::new(self.applied.cluster.clone()));
        }
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta<RaftId, Peer>,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<()> {
        let bytes = snapshot.into_inner();
        self.measure_snapshot(meta.last_log_id, bytes.len());
        let applied = AppliedState::decode(&bytes).map_err(|error| {
            StorageIOError::read_snapshot(Some(meta.signature()), AnyError::new(&error))
        })?;
        self.save(applied.clone()).await?;
        self.metrics.snapshots_installed.inc();
        self.shown.send_replace(Arc::new(applied.cluster.clone()));
        self.applied = applied;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<Types>>> {
        let kept = self.snapshots.stored().map_err(failed)?;
        Ok(kept.as_ref().map(Self::snapshot))
    }
}
