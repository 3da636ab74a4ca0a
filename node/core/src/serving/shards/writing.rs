//! The shards of a worker and the log on disk.

use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::Shards;
use crate::disk::{Entry, Receipt};
use crate::shard::Input;
use crate::shard::effect::{Effect, ToReplicator, ToWorker};

impl Shards {
    /// An entry that replaces all earlier ones of a shard. `None`: it is not served here.
    pub fn durable_state(&self, now: Timestamp, id: ShardId) -> Option<Entry> {
        let shard = self.served.get(&id).filter(|_| self.uses_disk)?;
        Some(shard.durable_state(now))
    }

    pub(super) fn use_disk(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        if !std::mem::replace(&mut self.uses_disk, true) {
            for id in self.served.keys().copied().collect::<Vec<_>>() {
                self.begin_log(now, id, false, effects);
            }
        }
    }

    /// A shard has revocations. They need the log, and a leader that waits for it after a crash.
    pub(super) fn keep_revocations(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        if self.agreed.are_logs_ignored() && !std::mem::replace(&mut self.has_proposed_logs, true) {
            effects.push(Effect::Replicator(ToReplicator::KeepLogs));
        }
        if self.has_disk {
            self.use_disk(now, effects);
        }
    }

    /// Writes the first entry of a shard under its fence.
    pub(super) fn begin_log(
        &mut self,
        now: Timestamp,
        id: ShardId,
        is_on_disk: bool,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(shard) = self.served.get_mut(&id).filter(|_| self.uses_disk) {
            shard.use_disk(now, is_on_disk);
            self.one(now, id, Input::DiskFull(self.is_disk_full), effects);
        }
    }

    /// Another node owns the shard now, so no start needs its copy. Nothing waits for the receipt.
    pub(super) fn end_log(&self, shard: ShardId, fence: Fence, effects: &mut Vec<Effect>) {
        if self.uses_disk && self.namespaces.has_durable() {
            let receipt = Receipt {
                shard,
                fence,
                number: 0,
            };
            effects.push(Effect::Worker(ToWorker::Write(
                Entry::end(shard, fence),
                receipt,
            )));
        }
    }
}
