//! The snapshot in the data directory. The log is cut only after the snapshot is on disk.
//!
//! A node that is far behind receives a snapshot. `openraft` 0.9 passes it to the task of
//! the state machine, and at the same time removes the entries that it contains from the
//! log in another task:
//!
//! ```text
//!   RaftCore       install ─┬─ purge ··· waits for `SnapshotWatch::covers` ··· cut the log
//!   state machine           └─ keep: write the snapshot ───┘
//! ```
//!
//! If the process were killed after the log was cut and before the snapshot was written,
//! its state would be in neither. The wait cannot cause a deadlock: the task of the state
//! machine never waits for the other one, and if it ends, the wait fails.

use std::sync::{Arc, Mutex, PoisonError};

use openraft::LogId;
use tokio::sync::watch;

use super::state::AppliedState;
use super::store::{self, Store};
use crate::core::cluster::RaftId;

pub(super) const SNAPSHOT: &str = "raft-snapshot";

type LastLogId = Option<LogId<RaftId>>;

/// Writes snapshots. Clones share them.
#[derive(Debug, Clone)]
pub(super) struct Snapshots {
    store: Store,
    /// The last entry in the stored snapshot, except while another one is being written.
    last: Arc<Mutex<LastLogId>>,
    reach: watch::Sender<Result<LastLogId, store::Error>>,
}

/// Reports the last entry in the stored snapshot.
#[derive(Debug, Clone)]
pub(super) struct SnapshotWatch(watch::Receiver<Result<LastLogId, store::Error>>);

impl Snapshots {
    /// Continues with the last snapshot in the store.
    ///
    /// # Errors
    /// [`store::Error`](super::store::Error).
    pub(super) fn open(store: Store) -> Result<(Self, AppliedState), store::Error> {
        let applied = store
            .get_by(SNAPSHOT, AppliedState::decode)?
            .unwrap_or_default();
        let snapshots = Self {
            store,
            last: Arc::new(Mutex::new(applied.last)),
            reach: watch::Sender::new(Ok(applied.last)),
        };
        Ok((snapshots, applied))
    }

    /// For the log.
    pub(super) fn reach(&self) -> SnapshotWatch {
        SnapshotWatch(self.reach.subscribe())
    }

    /// The stored snapshot.
    ///
    /// # Errors
    /// [`store::Error`](super::store::Error).
    pub(super) fn stored(&self) -> Result<Option<AppliedState>, store::Error> {
        self.store.get_by(SNAPSHOT, AppliedState::decode)
    }

    /// Writes a snapshot to disk, unless the stored one contains at least as much. That can
    /// happen when a snapshot is being made while a later one is installed. Waits for the
    /// disk.
    ///
    /// # Errors
    /// [`store::Error`](super::store::Error).
    pub(super) fn save(&self, applied: &AppliedState) -> Result<(), store::Error> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if last.is_some() && *last >= applied.last {
            return Ok(());
        }
        let written = self.store.put_encoded(SNAPSHOT, &applied.encode());
        if written.is_ok() {
            *last = applied.last;
        }
        let now = written.clone().map(|()| *last);
        self.reach.send_modify(|reach| *reach = now);
        written
    }
}

impl SnapshotWatch {
    /// Returns when the stored snapshot contains this entry.
    ///
    /// # Errors
    /// Why there will be no such snapshot; `None`: its task has ended.
    pub(super) async fn covers(
        &mut self,
        entry: LogId<RaftId>,
    ) -> Result<(), Option<store::Error>> {
        let decided = |reach: &Result<LastLogId, store::Error>| match reach {
            Ok(last) => *last >= Some(entry),
            Err(_) => true,
        };
        let reach = self.0.wait_for(decided).await.map_err(|_| None)?;
        match &*reach {
            Ok(_) => Ok(()),
            Err(error) => Err(Some(error.clone())),
        }
    }
}

#[cfg(test)]
mod tests;
