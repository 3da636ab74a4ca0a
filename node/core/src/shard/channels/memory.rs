//! The memory of channels, and their eviction. [`crate::budget`] has the rules.
//!
//! Each node evicts by itself. The histories of owner and standby are endings of the same sequence,
//! and may begin at different offsets. A node records evictions of default history in its own log, so
//! that a start needs no more memory than the process before it, and loses nothing more.

use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::id::AppId;
use proto::position::Offset;
use proto::time::Timestamp;

use super::Channels;
use crate::budget::{Account, Eviction, Kind, Usage};
use crate::shard::channel::Channel;
use crate::shard::record::Record;
use crate::shard::replication::Replication;

/// The channels that an eviction has changed.
#[derive(Debug, Default)]
pub(crate) struct Halved {
    /// Those that have nothing left, in order.
    idle: Vec<ChannelKey>,
    /// Those that are durable, each with the first offset that it keeps.
    durable: Vec<(ChannelKey, Offset)>,
}

impl Halved {
    /// What the log of this node needs.
    pub(crate) fn take_record(&mut self) -> Option<Arc<Record>> {
        let firsts = std::mem::take(&mut self.durable);
        (!firsts.is_empty()).then(|| Arc::new(Record::Shortened(firsts)))
    }
}

impl Channels {
    /// The memory of all channels and tombstones, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.usages().map(Usage::total).iter().sum::<usize>()
            + self.tombstones.memory()
            + self.epochs.memory()
    }

    /// Adds the counted memory to a sum.
    pub(crate) fn measure(&self, sum: &mut Usage) {
        self.usages().into_iter().for_each(|part| sum.merge(part));
        sum.add(None, &self.positions());
    }

    /// Adds the memory to a sum, without trusting any counter.
    pub(crate) fn recount(&self, sum: &mut Usage) {
        for (key, channel) in self.iter() {
            sum.add(Some(&key.app), &channel.recount(key));
        }
        self.rosters.recount(sum);
        self.caches.recount(sum);
        sum.add(None, &self.positions());
    }

    /// Drops the older half of the tombstones and large histories that an eviction names.
    pub(crate) fn evict_halves(&mut self, eviction: &mut Eviction) -> Halved {
        let (mut evicted, mut halved) = (Usage::default(), Halved::default());
        if eviction.wants_tombstones() {
            let before = self.tombstones.memory();
            eviction.visits += self.tombstones.len() / 2;
            self.tombstones.evict_half();
            let bytes = before - self.tombstones.memory();
            evicted.add(None, &Account::of(Kind::Tombstones, bytes));
        }
        let is_wanted = |(app, account): (Option<&AppId>, &Account)| {
            app.is_some_and(|app| eviction.wanted(app, account).is_some())
        };
        if self.usage.accounts().any(is_wanted) {
            eviction.visits += self.len();
            let mut has_lost_repairs = false;
            for (key, channel) in &mut self.by_key {
                let wanted = eviction.wanted(&key.app, &channel.account(key));
                let Some((kind, before, _)) = wanted.filter(|(_, bytes, least)| bytes >= least)
                else {
                    continue;
                };
                has_lost_repairs |= channel.change(key, &mut self.usage, Channel::evict_half);
                let bytes = before - channel.account(key).get(kind);
                evicted.add(Some(&key.app), &Account::of(kind, bytes));
                halved.idle.extend(channel.is_idle().then(|| key.clone()));
                if channel.is_durable {
                    halved.durable.push((key.clone(), channel.first_kept()));
                }
            }
            if has_lost_repairs {
                self.drop_evicted_repairs();
            }
        }
        eviction.count(&evicted);
        halved.idle.sort_unstable();
        halved
    }

    /// Applies [`Record::Shortened`].
    pub(crate) fn replay_eviction(&mut self, firsts: Vec<(ChannelKey, Offset)>) {
        for (key, first) in firsts {
            if let Some(channel) = self.by_key.get_mut(&key) {
                channel.change(&key, &mut self.usage, |it| it.evict_before(first));
            }
        }
        self.drop_evicted_repairs();
    }

    fn drop_evicted_repairs(&mut self) {
        self.repair.retain(|key, offset| {
            self.by_key
                .get(key)
                .is_some_and(|channel| channel.holds(offset))
        });
    }

    /// Evicts at the owner. Channels that have nothing left become tombstones at once, because
    /// their timers wait for the end of the history.
    pub(crate) fn evict_as_owner(
        &mut self,
        now: Timestamp,
        eviction: &mut Eviction,
        replication: &mut Replication,
    ) {
        let mut halved = self.evict_halves(eviction);
        if let Some(record) = halved.take_record() {
            replication.write_locally(&record);
        }
        for key in halved.idle {
            self.remove_if_unused(now, &key, replication);
        }
        if self.has_many_stale_timers() {
            self.reset_timers(now, Self::schedule);
        }
        self.shrink();
    }

    /// The memory of tombstones, and of branch points, which are not evicted.
    fn positions(&self) -> Account {
        Account::of(Kind::Tombstones, self.tombstones.memory())
            .with(Kind::Channels, self.epochs.memory())
    }

    fn usages(&self) -> [&Usage; 3] {
        [&self.usage, self.rosters.usage(), self.caches.usage()]
    }
}
