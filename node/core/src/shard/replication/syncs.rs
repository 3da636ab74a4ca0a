//! Syncs on request, for a log that decisions do not wait for.
//!
//! The answer to a revocation needs the revocation state on the disks of the owner and of each standby that
//! may become the owner. Nothing else should wait for these disks, so a sync has its own numbers and
//! its own reports, beside those of the records.

use proto::id::NodeRef;

use super::Replication;
use super::standby::Peer;
use crate::shard::record::Record;

/// How far one disk has followed the requests.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Synced {
    /// The last number that it has dealt with.
    pub(super) done: u64,
    /// The last number for which it has left something out, because it was full or too slow.
    failed: u64,
}

impl Synced {
    pub(super) fn through(done: u64) -> Self {
        Self { done, failed: 0 }
    }

    pub(super) fn set(&mut self, number: u64, is_written: bool) {
        self.done = self.done.max(number);
        if !is_written {
            self.failed = self.failed.max(number);
        }
    }

    fn result(self, number: u64) -> Option<bool> {
        (self.done >= number).then_some(self.failed < number)
    }
}

/// A sync that was requested.
#[derive(Debug, Clone, Copy)]
pub(in crate::shard) struct PendingSync {
    /// The entry of the owner's log.
    entry: Option<u64>,
    /// The number of the request to the standbys.
    number: Option<u64>,
}

impl Replication {
    /// The number of the last request to the standbys. The first has 2, and 1 stands for the state
    /// that existed before.
    pub(in crate::shard) fn syncs(&self) -> u64 {
        self.syncs + 1
    }

    /// Asks the disks to keep all changes so far. `has_standbys_sync`: standbys know such requests.
    pub(in crate::shard) fn sync(&mut self, has_standbys_sync: bool) -> PendingSync {
        let entry = self.disk.as_mut().map(super::disk::Disk::request_entry);
        self.syncs += u64::from(has_standbys_sync);
        let number = has_standbys_sync.then_some(self.syncs());
        if let Some(number) = number {
            self.mention(|| Record::Sync(number));
        }
        PendingSync { entry, number }
    }

    /// Whether all disks have written everything before a request. `None`: some have not answered.
    pub(in crate::shard) fn is_synced(&self, sync: PendingSync) -> Option<bool> {
        let own = self.disk.as_ref().zip(sync.entry);
        let own = own.map(|(disk, entry)| disk.synced.result(entry));
        let counting = self.peers.iter().filter(|peer| peer.counts());
        let others = counting.filter_map(|peer| Some(peer.synced.result(sync.number?)));
        (own.into_iter().chain(others)).try_fold(true, |all, result| Some(all & result?))
    }

    /// A standby has dealt with a request.
    pub(in crate::shard) fn set_standby_synced(
        &mut self,
        from: &NodeRef,
        fill: u64,
        number: u64,
        is_written: bool,
    ) {
        let is_meant = |peer: &&mut Peer| peer.node == *from && peer.fill == fill;
        if let Some(peer) = self.peers.iter_mut().find(is_meant) {
            peer.synced.set(number, is_written);
        }
    }
}
