//! The replicas of a node and the log on disk.

use std::time::Duration;

use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::{Replica, Replicas, Succession};
use crate::cluster::agreed::Standbys;
use crate::cluster::lease::may_serve_from;
use crate::disk::Entry;
use crate::disk::recovery::RecoveredShard;
use crate::shard::record::Record;
use crate::shard::{Input, Shard, Tenure};

impl Replicas {
    /// Takes the shards of the log that the cluster has given back.
    pub fn recover(&mut self, now: Timestamp, recovered: Vec<RecoveredShard>) {
        for RecoveredShard {
            label,
            is_on_disk,
            is_partial,
            mut shard,
        } in recovered
        {
            if self.was_claimed(label.shard) {
                shard.write_in(self.agreed.format);
                shard.close_epochs(self.agreed.format);
                self.has_had_revocations |= shard.has_revocations();
                let mut replica = Replica::new(self.me.clone(), label.fence, 0, shard);
                // An earlier incarnation of this node may have sent an ack until just now.
                replica.waits_until = Some(may_serve_from(now));
                (replica.is_on_disk, replica.is_partial) = (is_on_disk, is_partial);
                self.replicas.insert(label.shard, Box::new(replica));
            } else {
                self.end_log(label.shard, label.fence);
            }
        }
    }

    /// Drops a replica that no claim and no promotion can need any more.
    pub(super) fn drop_replica(&mut self, id: ShardId) {
        if let Some(replica) = self.replicas.remove(&id) {
            self.changed_memory = self.changed_memory.saturating_add(replica.memory());
            self.end_log(id, replica.fence);
        }
    }

    fn end_log(&mut self, id: ShardId, fence: Fence) {
        if let Some(unwritten) = self
            .unwritten
            .as_mut()
            .filter(|_| self.namespaces.has_durable())
        {
            unwritten.push(Entry::end(id, fence));
        }
    }

    /// Whether a replica has had revocations, so that the node needs its log.
    pub fn has_had_revocations(&self) -> bool {
        self.has_had_revocations
    }

    /// The node writes a log from now on.
    pub fn use_disk(&mut self, now: Timestamp) {
        if self.unwritten.is_none() {
            let missing = self
                .replicas
                .values_mut()
                .filter(|replica| !replica.is_on_disk);
            let write = |replica: &mut Box<Replica>| {
                replica.is_on_disk = true;
                replica.durable_state(now)
            };
            self.unwritten = Some(missing.map(write).collect());
        }
    }

    /// While the log cannot grow, owners are asked to continue without this standby.
    pub fn set_disk_full(&mut self, is_full: bool) {
        self.is_disk_full = is_full && self.namespaces.has_durable();
    }

    /// Entries that must go to the log before any effect is performed.
    pub fn take_unwritten(&mut self) -> Vec<Entry> {
        self.unwritten
            .as_mut()
            .map(std::mem::take)
            .unwrap_or_default()
    }

    /// An entry that replaces all earlier ones of a shard. `None`: there is no replica.
    pub fn durable_state(&self, now: Timestamp, id: ShardId) -> Option<Entry> {
        let replica = self
            .replicas
            .get(&id)
            .filter(|_| self.unwritten.is_some())?;
        Some(replica.durable_state(now))
    }
}

impl Replica {
    fn durable_state(&self, now: Timestamp) -> Entry {
        let mut entry = Entry {
            fence: self.fence,
            ..self.shard.durable_state(now)
        };
        // The keys are written after the last channel. See `Shard::for_log`.
        entry
            .records
            .retain(|record| !(self.is_filling && matches!(**record, Record::Keys(_))));
        entry
    }
}

impl Succession {
    /// A node without a cluster continues with a saved shard.
    pub fn alone(now: Timestamp, tenure: Tenure, mut shard: Shard, is_on_disk: bool) -> Self {
        shard.succeed(tenure.clone(), None);
        shard.handle(now, Input::Agreed(Standbys::default()), &mut Vec::new());
        Self {
            tenure,
            shard: Some(shard),
            is_released: false,
            after: Duration::ZERO,
            is_on_disk,
            is_partial: false,
        }
    }
}
