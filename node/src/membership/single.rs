//! The data directory of `dunlin server`, which has no cluster and no Raft log. It can become
//! the directory of a cluster's first node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use proto::catalog::Catalog;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, Incarnation};
use proto::namespace::Namespaces;
use proto::random;
use proto::time::UnixTime;
use runtime::conditions::{self, of_nodes};
use serde::{Deserialize, Serialize};

use super::Error;
use super::affiliation::is_bound;
use super::format::StoredFormat;
use crate::checkpoint::Writer;
use crate::core::serving::checkpoint::ShardCheckpoint;
use crate::raft::store::{self, Store};
use crate::saved::{self, SavedShards};

/// The key of the [`Origin`] in the store.
const ORIGIN: &str = "single-server";
/// The key of its catalog of apps.
const CATALOG: &str = "catalog";
/// True until the first start that gets as far as its shards.
const IS_UNUSED: &str = "is-unused";
/// For how long a crash is a condition.
const CRASH_SHOWN: Duration = Duration::from_secs(600);

/// What a single server remembers about itself.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Origin {
    /// Decides which channel is in which shard.
    pub(super) seed: u64,
    incarnation: Incarnation,
}

impl Origin {
    /// `None`: the directory does not have the shards of a single server.
    pub(super) fn read(store: &Store) -> Result<Option<Self>, store::Error> {
        store.get(ORIGIN)
    }

    /// A cluster has taken over the shards.
    pub(super) fn remove(store: &Store) -> Result<(), store::Error> {
        store.remove(ORIGIN)?;
        store.remove(CATALOG)
    }

    pub(super) fn catalog(store: &Store) -> Result<Catalog, store::Error> {
        Ok(store.get(CATALOG)?.unwrap_or_default())
    }

    pub(super) fn writer(self) -> Writer {
        Writer {
            cluster: ClusterUuid(self.seed.into()),
            node: Single::NAME.parse().expect("a valid name"),
        }
    }

    pub(super) fn gateway(self) -> GatewayRef {
        GatewayRef {
            id: Single::NAME.parse().expect("a valid name"),
            incarnation: self.incarnation,
        }
    }
}

/// The open data directory of a single server.
#[derive(Debug, Clone)]
pub struct Single {
    data: PathBuf,
    store: Store,
    origin: Origin,
    pub(super) format: StoredFormat,
}

impl Single {
    /// The name of its node and of its gateway.
    pub const NAME: &str = "server";

    /// Opens a data directory, or creates it with `first_format`.
    ///
    /// # Errors
    /// [`Error::Store`], and [`Error::Refused`] if the directory belongs to a cluster.
    pub fn open(data: &Path, first_format: Format) -> Result<Self, Error> {
        let store = Store::open(data)?;
        if is_bound(&store)? {
            return Err(Error::Refused(format!(
                "the data directory {} belongs to a node of a cluster: start it with `dunlin node`, or use another --data",
                data.display()
            )));
        }
        let known = Origin::read(&store)?;
        if known.is_none() && data.join("log").exists() {
            // Channels would be looked for in the wrong shards.
            return Err(Error::Refused(format!(
                "the data directory {} has a log, but not the data file that belongs to it: restore dunlin.redb, or move the folder `log` away to start without history",
                data.display()
            )));
        }
        let format = StoredFormat::open(store.clone())?;
        if known.is_none() {
            format.raise(first_format)?;
            store.put(IS_UNUSED, &true)?;
        }
        // Higher than before, even if the clock was set back.
        let least = known.map_or(0, |known| known.incarnation.0 + 1);
        let origin = Origin {
            seed: known.map_or_else(random::number, |known| known.seed),
            incarnation: Incarnation(UnixTime::now().0.max(least)),
        };
        store.put(ORIGIN, &origin)?;
        Ok(Self {
            data: data.to_owned(),
            store,
            origin,
            format,
        })
    }

    pub(super) fn catalog(&self) -> Result<Catalog, store::Error> {
        Origin::catalog(&self.store)
    }

    pub(super) fn store_catalog(&self, catalog: &Catalog) -> Result<(), store::Error> {
        self.store.put(CATALOG, catalog)
    }

    /// The seed of the shard map.
    pub fn seed(&self) -> u64 {
        self.origin.seed
    }

    /// The incarnation of this process.
    pub fn incarnation(&self) -> Incarnation {
        self.origin.incarnation
    }

    /// Reads the shards, which blocks. No later start uses the same checkpoint again.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn take_saved(&self, namespaces: &Namespaces) -> Result<SavedShards, Error> {
        let saved = SavedShards::read(&self.data, &self.store, &self.origin.writer(), namespaces)?;
        if matches!(self.store.get(IS_UNUSED), Ok(Some(true))) {
            self.store.put(IS_UNUSED, &false)?;
        } else if !saved.checkpoint.is_found {
            let cause =
                "it left no checkpoint, so channels that are not durable have lost their history";
            conditions::raise_for(CRASH_SHOWN, of_nodes::SERVER_CRASHED, "", cause);
        }
        Ok(saved.consume(&self.data, &self.store, self.format.get()))
    }

    /// Writes shards that are not served any more.
    ///
    /// # Errors
    /// Why they could not be written, for the log.
    pub async fn save_shards(&self, shards: Vec<ShardCheckpoint>) -> Result<(), String> {
        saved::save_shards(&self.data, self.origin.writer(), shards).await
    }
}
