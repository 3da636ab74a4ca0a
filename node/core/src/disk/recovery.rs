//! Turns a log into shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::format::Format;
use proto::id::{ClusterUuid, Incarnation, NodeId, NodeRef};
use proto::namespace::Namespaces;
use proto::quota::Quota;
use proto::shard::{Fence, ShardId};
use proto::time::{Timestamp, UnixTime};

use super::Entry;
use super::format::{EncodedEntry, Error};
use crate::shard::record::Record;
use crate::shard::{Shard, Tenure};

/// What the last entry of a shard states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Label {
    /// The shard.
    pub shard: ShardId,
    /// The fence of its owner, which was this node or another one.
    pub fence: Fence,
    /// The process that has written the entry.
    pub incarnation: Incarnation,
}

/// A shard from the log.
#[derive(Debug)]
pub struct RecoveredShard {
    /// Its last entry.
    pub label: Label,
    /// Whether the copy in the log can be continued. It cannot if other channels are durable
    /// now.
    pub is_on_disk: bool,
    /// Whether it may lack something that a standby would have.
    pub is_partial: bool,
    /// The state.
    pub shard: Shard,
}

/// Replays entries. Shards are independent, so several of these can share a log.
#[derive(Debug)]
pub struct Recovery {
    node: NodeId,
    namespaces: Arc<Namespaces>,
    rules: u64,
    now: (Timestamp, UnixTime),
    /// Whether a later entry can keep a publication that is too old by itself.
    ages_from_latest: bool,
    shards: BTreeMap<ShardId, RecoveredShard>,
    /// The shards whose last copy was dropped. Their labels still exclude earlier fences.
    ended: BTreeSet<ShardId>,
}

impl Recovery {
    /// Begins without shards. Publications have aged by the wall clock since they were written.
    pub fn new(node: NodeId, namespaces: Arc<Namespaces>, now: Timestamp, wall: UnixTime) -> Self {
        let ages_from_latest = namespaces.iter().any(|it| it.history.ages_from_latest);
        Self {
            node,
            rules: namespaces.durable_digest(),
            ages_from_latest,
            namespaces,
            now: (now, wall),
            shards: BTreeMap::new(),
            ended: BTreeSet::new(),
        }
    }

    /// Applies the next entry of a shard.
    ///
    /// # Errors
    /// [`Error::Records`].
    pub fn replay(&mut self, entry: &EncodedEntry<'_>) -> Result<(), Error> {
        let EncodedEntry {
            stamp,
            shard,
            fence,
            ..
        } = *entry;
        // An owner may still write while its node has become the standby of the next owner.
        if self
            .shards
            .get(&shard)
            .is_some_and(|known| known.label.fence > fence)
        {
            return Ok(());
        }
        let incarnation = stamp.incarnation;
        let label = Label {
            shard,
            fence,
            incarnation,
        };
        let is_on_disk = stamp.rules == self.rules;
        let records = entry.records()?;
        if let [Record::Begin(_), rest @ ..] = &records[..] {
            match rest {
                [Record::Whole] => self.ended.insert(shard),
                _ => self.ended.remove(&shard),
            };
            let owner = NodeRef {
                id: self.node.clone(),
                incarnation,
            };
            // Replaced when the shard is served.
            let tenure = Tenure {
                shard,
                fence,
                owner,
                cluster: ClusterUuid(0),
            };
            let empty = Shard::new(tenure, Arc::clone(&self.namespaces));
            self.shards.insert(
                shard,
                RecoveredShard {
                    label,
                    is_on_disk,
                    is_partial: false,
                    shard: empty,
                },
            );
        }
        // Otherwise its beginning was compacted away, and a new copy follows.
        if let Some(known) = self.shards.get_mut(&shard) {
            (known.label, known.is_on_disk) = (label, is_on_disk);
            let (now, wall) = self.now;
            let then = Timestamp(
                now.0
                    .saturating_sub(wall.since(stamp.at).as_millis() as u64),
            );
            for record in records {
                known.shard.replay(then, record);
            }
            // At once, so that a start never holds more than the process before it.
            let at = if self.ages_from_latest { then } else { now };
            known.shard.age(at, true, &mut Quota(usize::MAX));
        }
        Ok(())
    }

    /// The shards of which the log has a copy.
    pub fn finish(mut self) -> impl Iterator<Item = RecoveredShard> {
        self.shards.retain(|shard, _| !self.ended.contains(shard));
        let has_all = self.namespaces.are_replicated_channels_durable();
        let (now, _) = self.now;
        self.shards.into_values().map(move |mut recovered| {
            recovered.shard.age(now, true, &mut Quota(usize::MAX));
            recovered.is_partial = !(has_all && recovered.is_on_disk);
            recovered.shard.end_recovery();
            recovered
        })
    }
}

impl RecoveredShard {
    /// The log has lost its end. See [`Shard::replace_epochs`].
    pub fn lose_end(&mut self, now: Timestamp, format: Format, seed: u64) {
        self.shard.replace_epochs(now, format, seed);
        self.is_partial = true;
    }

    /// An entry that replaces the copy in the log with the present state.
    pub fn rewrite(&self, now: Timestamp) -> Entry {
        Entry {
            fence: self.label.fence,
            ..self.shard.durable_state(now)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::format::{self, Stamp};

    #[test]
    fn a_dropped_copy_is_not_recovered_until_another_one_begins() {
        let recovered = |entries: &[Entry]| {
            let stamp = Stamp {
                at: UnixTime(0),
                incarnation: Incarnation(1),
                rules: 0,
            };
            let group = format::encode(format::HEAD.len() as u64, stamp, entries);
            let segment = [&format::HEAD[..], &group].concat();
            let mut recovery = Recovery::new(
                "n".parse().unwrap(),
                Arc::default(),
                Timestamp(0),
                UnixTime(0),
            );
            for entry in &format::decode(&segment).unwrap().entries {
                recovery.replay(entry).unwrap();
            }
            Vec::from_iter(recovery.finish().map(|copy| copy.label.fence.0))
        };
        let end = |fence| Entry::end(ShardId(0), Fence(fence));
        let empty = |fence| Entry {
            records: end(fence).records[..1].to_vec(),
            ..end(fence)
        };
        assert_eq!(recovered(&[empty(5)]), [5]);
        assert!(recovered(&[empty(5), end(5)]).is_empty());
        assert!(recovered(&[end(5), empty(4)]).is_empty());
        assert_eq!(recovered(&[end(5), empty(5)]), [5]);
        assert_eq!(recovered(&[empty(6), end(5)]), [6]);
    }
}
