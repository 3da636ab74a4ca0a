//! The log of a node, driven as `node/src/{worker,replicator}.rs` drive it.

use std::collections::BTreeMap;
use std::time::Duration;

use node_core::disk::Entry;
use node_core::disk::confirmations::LastSync;
use node_core::serving::replicator::{self, DiskState};
use node_core::serving::shards::Input;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::inheriting::Inheritance;
use super::{Node, Outgoing, WORKERS};
use crate::disk::Group;
use crate::mistakes::Mistake;
use crate::trace::Trace;

/// What waits for the disk.
#[derive(Debug, Default)]
pub struct Log {
    /// Whether any channel is durable. Otherwise no confirmation waits for the log.
    pub(super) is_awaited: bool,
    /// Whether all shards are written before the first revocation.
    pub(super) is_needed: bool,
    /// The entries that no sync has begun with.
    pub next: Group,
    last_sync: Option<LastSync>,
    /// What new owners have inherited. It may be lost until they release a decision, or confirm their row.
    pub(super) inherited: BTreeMap<(ShardId, Fence), Inheritance>,
}

impl Log {
    pub(super) fn new(is_awaited: bool, is_needed: bool) -> Self {
        Self {
            is_awaited,
            is_needed,
            ..Self::default()
        }
    }

    pub(super) fn state(&self) -> DiskState {
        DiskState {
            last_sync: self.last_sync.unwrap_or(LastSync {
                ended_at: Timestamp(0),
                duration: Duration::ZERO,
            }),
            is_full: false,
        }
    }
}

impl Node {
    /// Writes the state of all shards, which replaces the earlier log. Returns `false` if a worker
    /// cannot answer now.
    pub fn compact(&mut self, now: Timestamp) -> bool {
        let are_idle = self
            .workers
            .iter()
            .all(|worker| !worker.is_paused && worker.mail.is_empty());
        let Some(log) = self.log.as_mut().filter(|_| are_idle) else {
            return false;
        };
        for shard in (0..self.map.sharding.count).map(ShardId) {
            let of_owner = self.workers[usize::from(shard.0) % WORKERS]
                .shards
                .durable_state(now, shard);
            log.next.entries.extend(
                self.replicator
                    .replicas()
                    .durable_state(now, shard)
                    .into_iter()
                    .chain(of_owner),
            );
        }
        log.next.compacts = true;
        true
    }

    pub(super) fn record_confirmed_inheritances(&mut self, trace: &mut Trace) {
        let Some(log) = &mut self.log else { return };
        let is_confirmed = |&(shard, fence): &(ShardId, Fence), _: &mut Inheritance| {
            self.agreed.fence_of(shard, &self.me) == Some(fence)
                && self
                    .agreed
                    .replicas(shard)
                    .is_some_and(|replicas| replicas.earlier.is_empty())
        };
        for (_, inherited) in log.inherited.extract_if(.., is_confirmed) {
            inherited.record(self.number, trace);
        }
    }

    /// Writes the new records of replicas.
    pub(super) fn write(
        &mut self,
        now: Timestamp,
        entries: Vec<Entry>,
        number: Option<u64>,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        let log = self.log.as_mut().expect("only a node with a log writes");
        for mut entry in entries {
            self.mistake.lose_written(&mut entry.records);
            log.next.entries.push(entry);
        }
        match number {
            Some(number) if self.mistake.is(Mistake::ConfirmedUnsynced) => {
                self.tell(now, written(number), trace, out);
            }
            _ => log.next.confirmation = number.or(log.next.confirmation),
        }
    }

    /// Time has passed, and perhaps a group is on disk.
    pub fn synced(
        &mut self,
        now: Timestamp,
        group: Option<(Group, Duration)>,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) {
        let Some(log) = &mut self.log else { return };
        if let Some((_, duration)) = group {
            log.last_sync = Some(LastSync {
                ended_at: now,
                duration,
            });
        }
        let (group, _) = group.unwrap_or_default();
        if let Some(number) = group.confirmation {
            self.tell(now, written(number), trace, out);
        }
        for receipt in group.receipts {
            let worker = &mut self.workers[usize::from(receipt.shard.0) % WORKERS];
            worker.mail.push_back(vec![Input::Synced(vec![receipt])]);
        }
        self.run(now, trace, out);
    }
}

fn written(number: u64) -> replicator::Input<'static> {
    let is_written = true;
    replicator::Input::Synced { number, is_written }
}
