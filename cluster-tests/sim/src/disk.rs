//! The log of a node: real groups and real recovery, on a disk that may be slow, hang or fail.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use node_core::disk::format::{self, Stamp};
use node_core::disk::recovery::{RecoveredShard, Recovery};
use node_core::disk::{Entry, Receipt};
use proto::id::{Incarnation, NodeId};
use proto::namespace::Namespaces;
use proto::shard::{Fence, ShardId};
use proto::time::{Timestamp, UnixTime};

use crate::clock::Moment;

/// How the disk answers a sync.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// At once.
    #[default]
    Fast,
    /// After this number of milliseconds.
    Slow(u64),
    /// Not at all.
    Hung,
    /// With an error, which ends the process.
    Failing,
}

/// Entries, and who waits for them.
#[derive(Debug, Default)]
pub struct Group {
    /// The entries.
    pub entries: Vec<Entry>,
    /// For owners.
    pub receipts: Vec<Receipt>,
    /// The number of the last write of a standby.
    pub confirmation: Option<u64>,
    /// Whether the entries have the state of all shards, so that the earlier log is deleted.
    pub compacts: bool,
}

/// The disk of one machine.
#[derive(Debug)]
pub struct Disk {
    /// How it answers now.
    pub health: Health,
    /// The incarnation that writes.
    pub writer: Incarnation,
    /// Whether the next start finds that the log has lost its end.
    pub has_lost_end: bool,
    segment: Vec<u8>,
    /// Where the groups with entries begin.
    starts: Vec<usize>,
    /// The highest fence of each shard in the log.
    fences: BTreeMap<ShardId, Fence>,
    /// The group that is being synced, and since when.
    syncing: Option<(Moment, Group)>,
    last_sync: Duration,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            health: Health::Fast,
            writer: Incarnation(0),
            has_lost_end: false,
            segment: format::HEAD.to_vec(),
            starts: Vec::new(),
            fences: BTreeMap::new(),
            syncing: None,
            last_sync: Duration::ZERO,
        }
    }
}

impl Disk {
    /// Begins to sync the next group unless the disk is busy. Returns a group that is synced now, and
    /// how long that took.
    pub fn sync(&mut self, now: Moment, rules: u64, next: &mut Group) -> Option<(Group, Duration)> {
        let (since, _) = self
            .syncing
            .get_or_insert_with(|| (now, std::mem::take(next)));
        let took = now.since(*since);
        match self.health {
            Health::Slow(ms) if took < Duration::from_millis(ms) => return None,
            Health::Hung | Health::Failing => return None,
            Health::Fast | Health::Slow(_) => self.last_sync = took,
        }
        let (_, group) = self.syncing.take()?;
        if group.compacts {
            (self.segment, self.starts) = (format::HEAD.to_vec(), Vec::new());
        }
        self.append(now, rules, &group.entries);
        Some((group, took))
    }

    /// The longer of the last sync and the present one.
    pub fn sync_time(&self, now: Moment) -> Duration {
        let present = self.syncing.as_ref().map(|(since, _)| now.since(*since));
        present.unwrap_or_default().max(self.last_sync)
    }

    /// Writes and syncs entries at once.
    pub fn append(&mut self, now: Moment, rules: u64, entries: &[Entry]) {
        if entries.is_empty() {
            return;
        }
        for entry in entries {
            let fence = self.fences.entry(entry.shard).or_insert(entry.fence);
            *fence = entry.fence.max(*fence);
        }
        let stamp = Stamp {
            at: UnixTime(now.0),
            incarnation: self.writer,
            rules,
        };
        self.starts.push(self.segment.len());
        self.segment
            .extend(format::encode(self.segment.len() as u64, stamp, entries));
    }

    /// The process has ended, and what it had not synced is lost.
    pub fn cut(&mut self) {
        self.syncing = None;
        self.last_sync = Duration::ZERO;
    }

    /// The last groups are lost, although they were synced.
    pub fn lose_end(&mut self, groups: usize) {
        let kept = self.starts.len().saturating_sub(groups);
        if let Some(end) = self.starts.drain(kept..).next() {
            self.segment.truncate(end);
            self.fences.clear();
            self.has_lost_end = true;
        }
    }

    /// The fence of the copy of a shard, if the log has lost nothing of it.
    pub fn copy(&self, shard: ShardId) -> Option<Fence> {
        self.fences.get(&shard).copied()
    }

    /// Reads the log.
    pub fn recover(
        &self,
        node: NodeId,
        namespaces: Arc<Namespaces>,
        now: Timestamp,
        moment: Moment,
    ) -> Vec<RecoveredShard> {
        let mut recovery = Recovery::new(node, namespaces, now, UnixTime(moment.0));
        let segment = format::decode(&self.segment).expect("only whole groups are written");
        for entry in &segment.entries {
            recovery.replay(entry).expect("this version has written it");
        }
        recovery.finish().collect()
    }
}
