//! The memory of channels, and their eviction. [`crate::budget`] has the rules.
//!
//! Each node evicts by itself, without a record. The histories of owner and standby are endings of
//! the same sequence, and may begin at different offsets.

use proto::channel::ChannelKey;
use proto::id::AppId;
use proto::time::Timestamp;

use super::Channels;
use crate::budget::{Account, Eviction, Kind, Usage};
use crate::shard::channel::Channel;
use crate::shard::replication::Replication;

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

    /// Drops the older half of the tombstones and large histories that an eviction names. Returns
    /// the channels that have nothing left, in order.
    pub(crate) fn evict_halves(&mut self, eviction: &mut Eviction) -> Vec<ChannelKey> {
        let (mut evicted, mut idle) = (Usage::default(), Vec::new());
        if eviction.wants_tombstones() {
            let before = self.tombstones.memory();
            eviction.visits += self.tombstones.len() / 2;
            self.tombstones.evict_half();
            let bytes = before - self.tombstones.memory();
            evicted.add(None, &Account::of(Kind::Tombstones, bytes));
        }
        let is_wanted = |(app, account): (Option<&AppId>, &Account)| {
            account.evictable() > 0 && app.is_some_and(|app| eviction.threshold(app).is_some())
        };
        if self.usage.accounts().any(is_wanted) {
            eviction.visits += self.len();
            let mut has_lost_repairs = false;
            for (key, channel) in &mut self.by_key {
                let before = channel.account(key).evictable();
                if eviction
                    .threshold(&key.app)
                    .is_some_and(|least| before >= least)
                {
                    has_lost_repairs |= channel.change(key, &mut self.usage, Channel::evict_half);
                    let bytes = before - channel.account(key).evictable();
                    evicted.add(Some(&key.app), &Account::of(Kind::History, bytes));
                    idle.extend(channel.is_idle().then(|| key.clone()));
                }
            }
            if has_lost_repairs {
                self.repair.retain(|key, offset| {
                    self.by_key
                        .get(key)
                        .is_some_and(|channel| channel.holds(offset))
                });
            }
        }
        eviction.count(&evicted);
        idle.sort_unstable();
        idle
    }

    /// Evicts at the owner. Channels that have nothing left become tombstones at once, because
    /// their timers wait for the end of the history.
    pub(crate) fn evict_as_owner(
        &mut self,
        now: Timestamp,
        eviction: &mut Eviction,
        replication: &mut Replication,
    ) {
        for key in self.evict_halves(eviction) {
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
