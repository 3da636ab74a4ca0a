//! The [`Format`] of a data directory, and the one with which a cluster is founded.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use proto::format::Format;
use proto::time::Timestamp;

use super::host::Host;
use super::{Error, TICK};
use crate::raft::Consensus;
use crate::raft::store::{self, Store};

/// The key in the store. A version that does not know its value refuses the directory.
const KEY: &str = "format";
/// How long the first leader waits for a founder that does not answer.
const FOUNDERS_WAIT: Duration = Duration::from_secs(10);

/// The format of a data directory. It is raised before the node writes anything else in the
/// new format. Clones share it.
#[derive(Debug, Clone)]
pub(super) struct StoredFormat {
    store: Store,
    format: Arc<Mutex<Format>>,
}

impl StoredFormat {
    pub(super) fn open(store: Store) -> Result<Self, store::Error> {
        let format = Arc::new(Mutex::new(store.get(KEY)?.unwrap_or_default()));
        Ok(Self { store, format })
    }

    pub(super) fn get(&self) -> Format {
        *self.lock()
    }

    /// Stores a higher format. Waits for the disk.
    pub(super) fn raise(&self, format: Format) -> Result<(), store::Error> {
        if format > self.get() {
            self.store.put(KEY, &format)?;
            *self.lock() = format;
            tracing::info!(%format, "the data directory has a new format; versions without it cannot open the directory");
        }
        Ok(())
    }

    /// Raises the stored format in a separate thread.
    pub(super) async fn follow(&self, format: Format) -> Result<(), Error> {
        if format <= self.get() {
            return Ok(());
        }
        let stored = self.clone();
        let raised = tokio::task::spawn_blocking(move || stored.raise(format)).await;
        Ok(raised.map_err(|error| Error::Failed(error.to_string()))??)
    }

    fn lock(&self) -> MutexGuard<'_, Format> {
        self.format.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The format of a new cluster: the lowest that its nodes report, or that of the single server
/// whose data it takes over.
pub(super) async fn of_founders(host: &Host, consensus: &Consensus) -> Format {
    if host.origin().is_some() {
        return host.format.get();
    }
    let deadline = Timestamp::now() + FOUNDERS_WAIT;
    while Timestamp::now() < deadline {
        let members = consensus.status().members;
        let others = members.iter().filter(|node| **node != host.raft_id());
        let answers = join_all(others.map(|node| host.ask_format(consensus, *node))).await;
        if let Some(formats) = answers.into_iter().collect::<Option<Vec<_>>>() {
            return formats.into_iter().fold(host.config.first_format, Ord::min);
        }
        tokio::time::sleep(TICK).await;
    }
    tracing::warn!(
        "a founding node does not answer, so the cluster begins with format 1; run `dunlin upgrade --finish` when all nodes are running"
    );
    Format::One
}
