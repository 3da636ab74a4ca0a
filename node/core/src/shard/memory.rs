//! The memory of a shard: counting, eviction and refusal. [`crate::budget`] has the rules.
//!
//! Each node evicts by itself, without a record. The histories of owner and standby are endings of
//! the same sequence, and may begin at different offsets.

use proto::channel::ChannelKey;
use proto::id::AppId;
use proto::message::Refusal;
use proto::time::{Timers, Timestamp};

use super::Shard;
use super::channel::Channel;
use super::effect::{Count, Decision};
use super::roster::Roster;
use crate::budget::{Account, Eviction, Kind, Usage};

impl Shard {
    /// The memory of the shard, in bytes.
    pub fn memory(&self) -> usize {
        let parts = [&self.usage, self.keys.usage(), self.caches.usage()];
        parts.map(Usage::total).iter().sum::<usize>() + self.tombstones.memory()
    }

    /// Adds the memory of the shard to a sum.
    pub fn measure(&self, sum: &mut Usage) {
        for part in [&self.usage, self.keys.usage(), self.caches.usage()] {
            sum.merge(part);
        }
        sum.add(
            None,
            &Account::of(Kind::Tombstones, self.tombstones.memory()),
        );
    }

    /// What [`Self::measure`] must find, from a visit of everything. For tests.
    pub fn recount_memory(&self, sum: &mut Usage) {
        for (key, channel) in &self.channels {
            sum.add(Some(&key.app), &channel.recount(key));
        }
        for (key, roster) in &self.rosters {
            sum.add(Some(&key.app), &members(Some(roster)));
        }
        self.keys.recount(sum);
        self.caches.recount(sum);
        sum.add(
            None,
            &Account::of(Kind::Tombstones, self.tombstones.memory()),
        );
    }

    /// Drops the older half of the large histories that an eviction names. Returns the channels
    /// that have nothing left, in order.
    pub(crate) fn evict(&mut self, eviction: &mut Eviction) -> Vec<ChannelKey> {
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
            eviction.visits += self.channels.len();
            let mut has_lost_repairs = false;
            for (key, channel) in &mut self.channels {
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
                let channels = &self.channels;
                self.repair.retain(|key, offset| {
                    channels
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
    pub(crate) fn evict_as_owner(&mut self, now: Timestamp, eviction: &mut Eviction) {
        for key in self.evict(eviction) {
            self.remove_if_unused(now, &key);
        }
        if self.has_many_stale_timers() {
            self.reset_timers(now, Self::set_check);
        }
        self.shrink();
    }

    pub(super) fn has_many_stale_timers(&self) -> bool {
        self.timers.len() > 2 * self.channels.len() + 16
    }

    /// Drops all timers, and sets one for each channel that needs it.
    pub(super) fn reset_timers(
        &mut self,
        now: Timestamp,
        set: fn(&mut Self, Timestamp, &ChannelKey),
    ) {
        self.timers = Timers::default();
        let mut keys = Vec::with_capacity(self.channels.len());
        for (key, channel) in &mut self.channels {
            channel.has_timer = false;
            keys.push(key.clone());
        }
        keys.sort_unstable();
        for key in &keys {
            set(self, now, key);
        }
    }

    /// Refuses to keep more for an app, if this node or a standby has no room for it.
    pub(super) fn check_room(
        &self,
        app: &AppId,
        decisions: &mut Vec<Decision>,
    ) -> Result<(), Refusal> {
        let by_standby = &self.refusals.by_standby;
        let standbys = self.replication.standbys();
        let mut of_standbys = standbys.filter_map(|(node, _)| by_standby.get(node));
        if self.refusals.own.contains(app) || of_standbys.any(|refused| refused.contains(app)) {
            decisions.push(Decision::Count(Count::MemoryRefused(app.clone())));
            return Err(Refusal::Overloaded);
        }
        Ok(())
    }

    /// Adds a channel, in place of any other with this name.
    pub(super) fn insert_channel(&mut self, key: ChannelKey, mut channel: Channel) {
        channel.is_durable = self.namespaces.is_durable(&key);
        let after = channel.account(&key);
        let replaced = self.channels.insert(key.clone(), channel);
        let before = replaced
            .map(|replaced| replaced.account(&key))
            .unwrap_or_default();
        self.usage.change(Some(&key.app), &before, &after);
    }

    /// Removes a channel with its members and its cached event. `false`: there is none.
    pub(super) fn remove_channel(&mut self, key: &ChannelKey) -> bool {
        self.caches.remove(key);
        self.change_roster(key, |roster| *roster = Roster::default());
        let Some(channel) = self.channels.remove(key) else {
            return false;
        };
        self.usage
            .change(Some(&key.app), &channel.account(key), &Account::default());
        true
    }

    /// Changes the members of a channel. Only channels with members have a roster.
    pub(super) fn change_roster(&mut self, key: &ChannelKey, change: impl FnOnce(&mut Roster)) {
        let before = members(self.rosters.get(key));
        let (name, mut roster) = match self.rosters.remove_entry(key) {
            Some((name, roster)) => (Some(name), roster),
            None => (None, Roster::default()),
        };
        change(&mut roster);
        self.usage
            .change(Some(&key.app), &before, &members(Some(&roster)));
        if !roster.is_empty() {
            self.rosters
                .insert(name.unwrap_or_else(|| key.clone()), roster);
        }
    }
}

fn members(roster: Option<&Roster>) -> Account {
    Account::of(Kind::Members, roster.map_or(0, Roster::memory))
}
