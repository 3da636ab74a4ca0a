//! The shards in a node's data directory, and how the node gets them back when it starts.

use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use proto::catalog::{self, Change};
use proto::id::{ClusterUuid, NodeRef};
use proto::shard::ShardId;
use proto::time::Timestamp;

use super::host::Host;
use super::single::Origin;
use super::{Driver, Error, Membership};
use crate::agreement::MapSnapshot;
use crate::checkpoint::Writer;
use crate::core::cluster::{Claims, Command};
use crate::core::disk::claims::{ClaimStep, Claimant};
use crate::core::serving::checkpoint::{ShardCheckpoint, by_fence, claims};
use crate::raft::Consensus;
use crate::saved::{self, SavedShards};

/// How often a node that waits for promotions asks whether the standbys still live.
const ASK_AGAIN: Duration = Duration::from_millis(100);

impl Membership {
    /// The number of shards that have continued from a partial copy at this node since the last call.
    pub fn take_partial_shards(&self) -> u32 {
        self.host.partial_shards.swap(0, Ordering::Relaxed)
    }

    /// The saved shards of this node. No later start uses the same checkpoint again. If the
    /// node stops before this call, the checkpoint remains valid.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn take_saved(&self) -> Result<SavedShards, Error> {
        let saved = std::mem::take(&mut *self.saved.lock().unwrap_or_else(PoisonError::into_inner));
        if self.host.origin().take().is_some() {
            Origin::remove(&self.host.store)?;
            tracing::info!("the cluster has taken over the channels of the single server");
        }
        let host = &self.host;
        Ok(saved.consume(&host.config.data, &host.store, host.format.get()))
    }

    /// Writes shards to the data directory. They must not be served any more.
    ///
    /// # Errors
    /// Why they could not be written, for the log.
    pub async fn save_shards(&self, shards: Vec<ShardCheckpoint>) -> Result<(), String> {
        saved::save_shards(&self.host.config.data, writer(&self.host), shards).await
    }
}

impl Driver {
    /// Registers the node, as often as its [claims](crate::core::disk::claims) need it. Only a
    /// registration can claim a shard.
    pub(super) async fn register_and_claim(
        &self,
        consensus: &Consensus,
        mut claimant: Claimant,
    ) -> Result<NodeRef, Error> {
        let (mut me, mut living) = self.register(consensus, &claimant).await?;
        let origin = *self.host.origin();
        if let Some(origin) = origin {
            // Otherwise the members of the single server would stay for a minute.
            let gone = Command::GatewaysGone(vec![origin.gateway()]);
            let _ = self.host.propose(consensus, gone).await;
            self.import_apps(consensus).await?;
            claimant.add(self.all_shards(&me).await?);
            self.host.start_again();
            return Ok(self.register(consensus, &claimant).await?.0);
        }
        let mut known = self.shown.snapshot.subscribe();
        loop {
            let cluster = Arc::clone(&known.borrow_and_update().cluster);
            match claimant.next(Timestamp::now(), &cluster, &me, &living) {
                ClaimStep::Serve => return Ok(me),
                ClaimStep::Register => {
                    self.host.start_again();
                    (me, living) = self.register(consensus, &claimant).await?;
                }
                ClaimStep::Wait => {
                    self.wait_for("it waits until the standbys of its shards are promoted".into());
                    let asked_again = async {
                        tokio::time::sleep(ASK_AGAIN).await;
                        self.host.living_standbys(consensus).await
                    };
                    let is_later = |known: &Arc<MapSnapshot>| {
                        known.cluster.rows_version() != cluster.rows_version()
                    };
                    tokio::select! {
                        () = async { drop(known.wait_for(is_later).await) } => {}
                        answered = asked_again => living = answered,
                    }
                }
            }
        }
    }

    /// Stores the apps of the single server in the cluster.
    async fn import_apps(&self, consensus: &Consensus) -> Result<(), Error> {
        let entries = Origin::catalog(&self.host.store)?.entries;
        let changes = entries.into_iter().map(|(id, entry)| Change {
            version: 0,
            id,
            entry,
        });
        for mut batch in catalog::batches(changes.collect()) {
            loop {
                let cluster = Arc::clone(&consensus.cluster().borrow());
                let agreed = &cluster.catalog;
                batch.retain(|change| agreed.entries.get(&change.id) != Some(&change.entry));
                for (change, version) in batch.iter_mut().zip(agreed.version..) {
                    change.version = version;
                }
                let command = match batch.first() {
                    None => break,
                    Some(first) if cluster.format().is_one() => {
                        Command::App(Box::new(first.clone()))
                    }
                    Some(_) => Command::Apps(batch.clone()),
                };
                if self.host.propose(consensus, command).await.is_err() {
                    tokio::time::sleep(super::TICK).await;
                }
            }
        }
        Ok(())
    }

    /// Waits until the leader has assigned all shards, and claims them.
    async fn all_shards(&self, me: &NodeRef) -> Result<Claims, Error> {
        let mut known = self.shown.snapshot.subscribe();
        let is_assigned = |known: &Arc<MapSnapshot>| {
            let owners = &known.map().nodes;
            !owners.is_empty() && owners.iter().all(|owner| owner.id != me.id || owner == me)
        };
        let known = known.wait_for(is_assigned).await;
        let known = known.map_err(|_| Error::Failed("the Raft task has ended".into()))?;
        let fences = known.map().rows.iter().map(|row| row.fence);
        Ok(by_fence((0..=u16::MAX).map(ShardId).zip(fences)))
    }
}

/// Reads the shards in the data directory.
pub(super) fn open(host: &Host) -> Result<SavedShards, Error> {
    let (config, origin) = (&host.config, *host.origin());
    let founds_alone = config.bootstrap_expect == Some(1) && !config.witness;
    if origin.is_some() && host.member_of().is_none() && !founds_alone {
        return Err(Error::Refused(format!(
            "the data directory {} belongs to `dunlin server`: start this node with --bootstrap-expect 1 and without --witness to keep its channels, and let the other nodes join it; or use another --data",
            config.data.display()
        )));
    }
    let by = origin.map_or_else(|| writer(host), Origin::writer);
    let saved = SavedShards::read(&config.data, &host.store, &by, &config.namespaces)?;
    if origin.is_none() && host.member_of().is_none() && !saved.recovered.is_empty() {
        return Err(Error::Refused(format!(
            "the data directory {} has the log of an earlier node, but not its data file: move the folder `log` away to start as a new node",
            config.data.display()
        )));
    }
    Ok(saved)
}

/// What the node may claim of its data directory.
pub(super) fn claimant(saved: &SavedShards) -> Claimant {
    let labels = saved.recovered.iter().map(|recovered| recovered.label);
    let checkpoint = claims(&saved.checkpoint.shards);
    Claimant::new(checkpoint, labels.collect(), saved.has_lost_end())
}

fn writer(host: &Host) -> Writer {
    Writer {
        cluster: host.member_of().unwrap_or(ClusterUuid(0)),
        node: host.config.name.clone(),
    }
}
