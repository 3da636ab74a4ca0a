//! The owner's own disk, for which decisions wait as for a standby.

use std::sync::Arc;

use proto::namespace::Namespaces;
use proto::shard::{Fence, ShardId};

use super::Replication;
use super::syncs::Synced;
use crate::disk::{Entry, Receipt, durable_part};
use crate::shard::effect::{Effect, ToWorker};
use crate::shard::record::Record;

/// What an owner has written. Entries are counted from 1 under each fence.
#[derive(Debug)]
pub(super) struct Disk {
    namespaces: Arc<Namespaces>,
    unwritten: Vec<Arc<Record>>,
    written: u64,
    /// The entry that has to be written, even without records.
    requested: u64,
    pub(super) synced: Synced,
}

impl Disk {
    /// The entry for which a new decision waits.
    pub(super) fn required(&self) -> u64 {
        if self.namespaces.has_durable() {
            self.written
        } else {
            0
        }
    }

    pub(super) fn push(&mut self, record: &Arc<Record>) {
        self.unwritten
            .extend(durable_part(record, &self.namespaces));
    }

    /// Makes sure that one more entry is written, and returns its number.
    pub(super) fn request_entry(&mut self) -> u64 {
        self.requested = self.written + 1;
        self.requested
    }

    /// Writes the new records.
    pub(super) fn write(&mut self, shard: ShardId, fence: Fence, effects: &mut Vec<Effect>) {
        if self.unwritten.is_empty() && self.written >= self.requested {
            return;
        }
        self.written += 1;
        let (records, number) = (std::mem::take(&mut self.unwritten), self.written);
        let (entry, receipt) = (
            Entry {
                shard,
                fence,
                records,
            },
            Receipt {
                shard,
                fence,
                number,
            },
        );
        effects.push(Effect::Worker(ToWorker::Write(entry, receipt)));
    }
}

impl Replication {
    /// The owner writes to the log from now on, beginning with these records.
    pub(in crate::shard) fn use_disk(
        &mut self,
        namespaces: Arc<Namespaces>,
        unwritten: Vec<Arc<Record>>,
    ) {
        self.disk = Some(Disk {
            namespaces,
            unwritten,
            written: 0,
            // The first entry states the fence.
            requested: 1,
            synced: Synced::default(),
        });
    }

    /// Writes a record that no standby receives.
    pub(in crate::shard) fn write_locally(&mut self, record: &Arc<Record>) {
        if let Some(disk) = &mut self.disk {
            disk.push(record);
        }
    }

    /// The entry with this number and all earlier ones are on disk, unless some were left out.
    pub(in crate::shard) fn set_synced(&mut self, number: u64, is_written: bool) {
        if let Some(disk) = &mut self.disk {
            disk.synced.set(number, is_written);
        }
    }
}
