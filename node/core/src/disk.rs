//! The disk as a standby: a log of the records that a standby would receive.
//!
//! ```text
//!   owner ──── records ───▶ log of its node ─── synced ───▶ the gate releases decisions
//!     └─ records ─▶ standby ──▶ log of its node ── synced ──▶ the standby confirms
//! ```
//!
//! Only records of durable channels, webhook jobs and revocations are written. Without durable channels,
//! only the answers to revocations wait for the log. The copy of a shard begins with
//! [`Record::Begin`], which replaces any earlier copy. [`mod@format`] has the bytes,
//! [`recovery`] turns them into shards again, [`claims`] decides which of these a node gets back,
//! and [`compaction`] decides when the log is rewritten.
//!
//! A full node records the first offset that each evicted channel keeps. A start repeats these
//! evictions, so it needs no more memory than the process before it. An age in place of the offset
//! would depend on the wall clock, which can jump.

pub mod claims;
pub mod compaction;
pub mod confirmations;
pub mod format;
pub mod postponed;
pub mod recovery;

use std::sync::Arc;

use proto::namespace::Namespaces;
use proto::shard::{Fence, ShardId};

use crate::shard::record::{Begin, Record};

/// Records of one shard that are in the log completely or not at all.
#[derive(Debug, Clone, PartialEq)]
pub struct Entry {
    /// The shard.
    pub shard: ShardId,
    /// The fence of its owner. An entry without records only states a new fence.
    pub fence: Fence,
    /// The records.
    pub records: Vec<Arc<Record>>,
}

impl Entry {
    /// An entry that ends a copy which the node has dropped, so that no start claims it. No other
    /// entry has [`Record::Whole`]. Versions up to 0.2.0 read it as an empty copy.
    pub fn end(shard: ShardId, fence: Fence) -> Self {
        let begin = Begin {
            forgetful: false,
            tables: Vec::new(),
        };
        Self {
            shard,
            fence,
            records: vec![Arc::new(Record::Begin(begin)), Arc::new(Record::Whole)],
        }
    }

    /// Whether it replaces the earlier entries of its shard.
    pub fn is_state(&self) -> bool {
        self.records
            .first()
            .is_some_and(|first| matches!(**first, Record::Begin(_)))
    }

    /// The approximate size in the log, in bytes.
    pub fn bytes(&self) -> u64 {
        self.records
            .iter()
            .map(|record| record.bytes() as u64)
            .sum()
    }
}

/// An entry for which an owner waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Receipt {
    /// The shard.
    pub shard: ShardId,
    /// The fence of the owner.
    pub fence: Fence,
    /// How many entries the owner has written under this fence.
    pub number: u64,
}

/// What the log needs of a record.
pub(crate) fn durable_part(record: &Arc<Record>, namespaces: &Namespaces) -> Option<Arc<Record>> {
    let key = match &**record {
        // A tombstone does not name its channel. If that channel continued without the log,
        // it would use its offsets twice after a crash.
        Record::Tombstones(stones) => {
            return namespaces.is_durable_by_default().then(|| {
                let replicated = stones.iter().filter(|stone| !stone.is_unreplicated);
                Arc::new(Record::Tombstones(replicated.cloned().collect()))
            });
        }
        Record::Begin(begin) => {
            return Some(Arc::new(Record::Begin(Begin {
                forgetful: begin.forgetful
                    || namespaces.has_durable() && !namespaces.is_durable_by_default(),
                tables: begin.tables.clone(),
            })));
        }
        // A probe has no keys. `Shard::for_log` writes those of a state.
        Record::Keys(keys) => {
            return (keys.is_empty() && namespaces.has_durable()).then(|| Arc::clone(record));
        }
        Record::Branches(_) => return namespaces.has_durable().then(|| Arc::clone(record)),
        Record::Hook(_) | Record::Revocations(_) | Record::Forget { .. } | Record::Shortened(_) => {
            return Some(Arc::clone(record));
        }
        // A start closes all epochs of the log.
        Record::Closed(_)
        | Record::Dismiss
        | Record::Sync(_)
        | Record::Fragment(_)
        | Record::Whole
        | Record::Close { .. }
        | Record::Release(_)
        | Record::Attach(_) => {
            return None;
        }
        Record::Channel(piece) => &piece.key,
        Record::Presence(piece) => &piece.channel.key,
        Record::Publish(performed) => &performed.key,
        Record::Cached { key, .. }
        | Record::Skipped { key, .. }
        | Record::Create { key, .. }
        | Record::Evict { key, .. }
        | Record::Append { key, .. }
        | Record::Confirm { key, .. } => key,
    };
    namespaces.rules(key).is_durable.then(|| Arc::clone(record))
}
