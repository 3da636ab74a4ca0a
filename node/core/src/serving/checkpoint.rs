//! The state of shards that a node saves when it stops and no other node can take them
//! over: the same records that a standby would receive.
//!
//! A checkpoint is used once, and only if the shard has had no other owner since. When
//! the node registers again, it lists the saved shards with their fences. Where the
//! shard map still has the same fence, the cluster gives the shard back, under a new
//! fence and with its epochs. No fence is used twice, so an outdated checkpoint never
//! matches the map. In format 2 a node also saves its replicas, and claims them as a standby.
//!
//! The registration itself decides the claims, so the leader cannot decide anything in between. The
//! file is marked as used before any of it is served: after a crash before the mark the claim is
//! repeated, and after a later one the file is useless. Ages continue by the wall clock.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use crate::cluster::Claims;
use proto::shard::{Fence, ShardId};
use serde::{Deserialize, Serialize};

use crate::shard::record::Record;

/// The whole state of one shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardCheckpoint {
    /// The shard.
    pub shard: ShardId,
    /// The fence of its owner, which was this node or another one.
    pub fence: Fence,
    /// The node did not serve the shard yet, because an earlier owner had its lease.
    pub waits: bool,
    /// From [`Record::Begin`] to [`Record::Whole`].
    pub records: Vec<Record>,
}

/// One checkpoint for each shard. A worker may still have served a shard while the node became
/// the standby of its next owner. If that replica is not saved, and so has no records, nothing is kept:
/// after an upgrade, the cluster would mistake the worker's outdated state for the replica.
pub fn latest(mut kept: Vec<ShardCheckpoint>) -> Vec<ShardCheckpoint> {
    kept.sort_by_key(|it| (it.shard, Reverse(it.fence), it.records.is_empty()));
    kept.dedup_by_key(|checkpoint| checkpoint.shard);
    kept.retain(|checkpoint| !checkpoint.records.is_empty());
    kept
}

/// The shards that a node with these checkpoints may claim, by fence.
pub fn claims(kept: &[ShardCheckpoint]) -> Claims {
    by_fence(
        kept.iter()
            .map(|checkpoint| (checkpoint.shard, checkpoint.fence)),
    )
}

/// Groups shards by the fences under which they are claimed.
pub fn by_fence(shards: impl Iterator<Item = (ShardId, Fence)>) -> Claims {
    let mut claims: BTreeMap<Fence, Vec<ShardId>> = BTreeMap::new();
    for (shard, fence) in shards {
        claims.entry(fence).or_default().push(shard);
    }
    claims.into_iter().collect()
}
