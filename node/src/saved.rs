//! Shell: the shards that a node finds in its data directory when it starts. A checkpoint
//! has all channels, so it is preferred to the log, which has the durable ones.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use proto::format::Format;
use proto::id::NodeRef;
use proto::namespace::Namespaces;
use proto::random;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;
use tokio::task::spawn_blocking;

use crate::checkpoint::{self, Checkpoint, Writer};
use crate::core::cluster::agreed::Agreed;
use crate::core::disk::recovery::RecoveredShard;
use crate::core::serving::checkpoint::ShardCheckpoint;
use crate::core::serving::replicas::Succession;
use crate::core::shard::{Shard, Tenure};
use crate::disk::{Log, Segments};
use crate::raft::store::{Error, Store};

/// The nonce of the last checkpoint that was used.
const USED: &str = "checkpoint-used";
/// Format 4: when the file of the store was created.
const CREATED: &str = "file-created";

/// The shards in a data directory. The default is for a node without one.
#[derive(Debug, Default)]
pub struct SavedShards {
    pub(crate) checkpoint: Checkpoint,
    /// The shards of the log.
    pub(crate) recovered: Vec<RecoveredShard>,
    pub(crate) log: Option<Segments>,
    /// Whether the log was written while other channels were durable.
    pub(crate) has_other_rules: bool,
    /// Whether the log has revoked or blocked users.
    pub(crate) has_revocations: bool,
    /// Whether the directory was copied since its last use, as when a backup is restored.
    pub(crate) is_copy: bool,
}

impl SavedShards {
    /// Reads the checkpoint and the log. A checkpoint that cannot be used is logged and ignored.
    pub(crate) fn read(
        data: &Path,
        store: &Store,
        by: &Writer,
        namespaces: &Namespaces,
    ) -> Result<Self, Error> {
        let (log, recovered) = Segments::open(data, &by.node, namespaces)?;
        Ok(Self {
            checkpoint: read_checkpoint(data, store, by),
            has_other_rules: recovered.iter().any(|recovered| !recovered.is_on_disk),
            has_revocations: recovered.iter().any(|it| it.shard.has_revocations()),
            is_copy: false,
            recovered,
            log: Some(log),
        })
    }

    /// Makes sure that no later start uses what becomes outdated now.
    pub(crate) fn consume(mut self, data: &Path, store: &Store, format: Format) -> Self {
        self.is_copy = format >= Format::Four && note_creation(data, store);
        if !self.checkpoint.is_found {
            return self;
        }
        if let Err(why) = store.put(USED, &self.checkpoint.nonce) {
            tracing::error!(%why, "the checkpoint cannot be marked as used, so it is ignored: channels that are not durable begin new epochs, and their followers are informed");
            self.checkpoint = Checkpoint::default();
        }
        checkpoint::remove(data);
        let kept = self.checkpoint.shards.iter();
        let kept: BTreeMap<ShardId, Fence> = kept.map(|kept| (kept.shard, kept.fence)).collect();
        // The log has a later copy only if a task did not answer when the checkpoint was made.
        self.recovered
            .retain(|recovered| kept.get(&recovered.label.shard) < Some(&recovered.label.fence));
        self
    }

    /// Whether the log has lost its end.
    pub(crate) fn has_lost_end(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.has_lost_end)
    }

    /// Gives all channels of a log that has lost its end new epochs, and writes them down, so that
    /// no later start continues the old ones either. A checkpoint has lost nothing.
    pub(crate) async fn replace_epochs(
        &mut self,
        log: &Log,
        format: Format,
    ) -> std::io::Result<()> {
        let now = Timestamp::now();
        for recovered in &mut self.recovered {
            recovered.lose_end(now, format, random::number());
            if recovered.is_on_disk || log.is_awaited || self.has_revocations {
                log.write(vec![recovered.rewrite(now)], || {});
            }
        }
        log.forget_lost_end().await
    }

    /// The shards, for a node that owns all of them without a cluster.
    pub(crate) fn successions(
        self,
        me: &NodeRef,
        agreed: &Agreed,
        namespaces: &Arc<Namespaces>,
    ) -> Vec<Succession> {
        let map = &agreed.map;
        let now = Timestamp::now();
        let then = Timestamp(now.0.saturating_sub(self.checkpoint.ago.as_millis() as u64));
        let tenure = |shard| {
            let (_, fence) = map.owner(shard)?;
            Some(Tenure {
                shard,
                fence,
                owner: me.clone(),
                cluster: map.cluster,
            })
        };
        let kept = self.checkpoint.shards.into_iter().filter_map(|kept| {
            let tenure = tenure(kept.shard)?;
            let mut shard = Shard::new(tenure.clone(), Arc::clone(namespaces));
            kept.records
                .into_iter()
                .for_each(|record| shard.replay(then, record));
            shard.close_epochs(agreed.format);
            Some(Succession::alone(now, tenure, shard, false))
        });
        let logged = self.recovered.into_iter().filter_map(|mut recovered| {
            recovered.shard.close_epochs(agreed.format);
            Some(Succession::alone(
                now,
                tenure(recovered.label.shard)?,
                recovered.shard,
                recovered.is_on_disk,
            ))
        });
        kept.chain(logged).collect()
    }
}

/// Writes a checkpoint. The error is for the log.
pub(crate) async fn save_shards(
    data: &Path,
    by: Writer,
    shards: Vec<ShardCheckpoint>,
) -> Result<(), String> {
    let (data, count) = (data.to_owned(), shards.len());
    let writing = spawn_blocking(move || checkpoint::write(&data, by, random::number(), shards));
    let bytes = writing.await.map_err(|error| error.to_string())??;
    tracing::info!(
        shards = count,
        bytes,
        "wrote its shards to a checkpoint for the next start"
    );
    Ok(())
}

/// Stores when the file of the store was created. Returns whether it had stored another time.
fn note_creation(data: &Path, store: &Store) -> bool {
    let Some(created) = Store::created_at(data) else {
        return false;
    };
    let known: Option<(i64, u32)> = store.get(CREATED).unwrap_or_default();
    if known != Some(created)
        && let Err(why) = store.put(CREATED, &created)
    {
        tracing::warn!(%why, "the next start may not notice a restored backup");
    }
    known.is_some_and(|known| known != created)
}

fn read_checkpoint(data: &Path, store: &Store, by: &Writer) -> Checkpoint {
    // If the mark cannot be read, the checkpoint counts as used.
    let is_used = |nonce| {
        store
            .get::<u64>(USED)
            .map_or(true, |used| used == Some(nonce))
    };
    match checkpoint::read(data, by) {
        Ok(Some(checkpoint)) if is_used(checkpoint.nonce) => {
            tracing::warn!("the checkpoint has been used before, so it is ignored");
            checkpoint::remove(data);
        }
        Ok(Some(checkpoint)) => {
            let (shards, seconds) = (checkpoint.shards.len(), checkpoint.ago.as_secs());
            tracing::info!(shards, seconds, "found the checkpoint of the last stop");
            return checkpoint;
        }
        Ok(None) => {}
        Err(why) => {
            tracing::warn!(%why, "the checkpoint cannot be used: channels that are not durable begin new epochs, and their followers are informed")
        }
    }
    Checkpoint::default()
}
