//! The log of a node, driven as `node/src/{worker,replicator/writing}.rs` drive it.

use std::collections::BTreeMap;
use std::time::Duration;

use node_core::disk::confirmations::{Confirmations, LastSync};
use node_core::serving::pairs::Echo;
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
    /// Whether any channel is durable. Otherwise the log only has webhooks, and no standby waits for it.
    pub(super) is_awaited: bool,
    /// The entries that no sync has begun with.
    pub next: Group,
    confirmations: Confirmations,
    last_sync: Option<LastSync>,
    /// What new owners have inherited. It may be lost until they release a decision, or confirm their row.
    pub(super) inherited: BTreeMap<(ShardId, Fence), Inheritance>,
}

impl Log {
    pub(super) fn new(is_awaited: bool) -> Self {
        Self {
            is_awaited,
            ..Self::default()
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
                self.replicas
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
    pub(super) fn write_replicas(&mut self) {
        let Some(log) = &mut self.log else { return };
        for mut entry in self.replicas.take_unwritten() {
            self.mistake.lose_written(&mut entry.records);
            log.next.confirmation = log.is_awaited.then(|| log.confirmations.write(entry.shard));
            log.next.entries.push(entry);
        }
    }

    /// Takes the confirmations out of an echo that have to wait for the disk.
    pub(super) fn hold_confirmations(&mut self, now: Timestamp, echo: &mut Echo) {
        if let Some(log) = &mut self.log
            && !self.mistake.is(Mistake::ConfirmedUnsynced)
        {
            log.confirmations.hold(now, echo);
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
        let last_sync = log.last_sync.unwrap_or(LastSync {
            ended_at: Timestamp(0),
            duration: Duration::ZERO,
        });
        let mut echoes = group
            .confirmation
            .map_or_else(Vec::new, |number| log.confirmations.synced(number));
        echoes.extend(log.confirmations.tick(now, last_sync));
        self.replicas.set_disk_full(log.confirmations.is_stalled());
        for receipt in group.receipts {
            let worker = &mut self.workers[usize::from(receipt.shard.0) % WORKERS];
            worker.mail.push_back(vec![Input::Synced(vec![receipt])]);
        }
        for echo in echoes {
            out.echo(&echo);
        }
        self.run(now, trace, out);
    }
}
