//! The timers of channels: history, cached events and the repair log expire, and the owner
//! replaces a channel of which nothing is left by its tombstone.

use std::time::Duration;

use proto::channel::ChannelKey;
use proto::quota::Quota;
use proto::time::{Timers, Timestamp};

use super::Channels;
use crate::shard::channel::Channel;
use crate::shard::record::Record;
use crate::shard::replication::Replication;
use crate::shard::tombstones::LastPosition;

/// The shortest time between two checks of a channel.
const CHECK_EVERY: Duration = Duration::from_secs(1);

impl Channels {
    /// Drops old state at the owner. `knows_interest`: all gateways have joined their channels.
    pub(crate) fn expire(
        &mut self,
        now: Timestamp,
        knows_interest: bool,
        replication: &mut Replication,
        quota: &mut Quota,
    ) {
        if self.awaits_gateways && knows_interest {
            (self.awaits_gateways, self.unscheduled) = (false, self.len());
        }
        self.tombstones.expire(now, quota);
        self.release_within(now, replication, quota);
        while let Some(key) = quota.next(|| self.timers.pop_due(now)) {
            self.expire_channel(now, &key, replication);
            if self.awaits_gateways {
                self.schedule_at_standby(now, &key);
            } else if !self.remove_if_unused(now, &key, replication) {
                self.schedule(now, &key);
            }
        }
        while let Some(index) = quota.next_index(&mut self.unscheduled, self.by_key.len()) {
            let (key, channel) = self.at(index).expect("the index is below the length");
            if channel.interest.is_empty() {
                self.schedule(now, &key.clone());
            }
        }
        // Not at a standby, which may not have all channels yet.
        if (self.epochs).is_mostly_unused(self.len() + self.tombstones.len()) {
            let in_use = self.epochs_in_use().collect();
            self.epochs.keep(&in_use);
        }
        self.shrink();
    }

    /// Drops old state at a standby. Channels stay until the owner removes them.
    pub(crate) fn age(
        &mut self,
        now: Timestamp,
        is_served: bool,
        replication: &Replication,
        quota: &mut Quota,
    ) {
        self.awaits_gateways = !is_served;
        self.release_within(now, replication, quota);
        while let Some(key) = quota.next(|| self.timers.pop_due(now)) {
            self.expire_channel(now, &key, replication);
            self.schedule_at_standby(now, &key);
        }
        if self.has_many_stale_timers() {
            self.reset_timers(now, Self::schedule_at_standby);
        }
        self.shrink();
    }

    /// Sets the timer of a channel, unless it has one.
    pub(crate) fn schedule(&mut self, now: Timestamp, key: &ChannelKey) {
        let Some(channel) = self
            .by_key
            .get_mut(key)
            .filter(|channel| !channel.has_timer)
        else {
            return;
        };
        let expiries = [
            channel.check_at(self.namespaces.rules(key).history),
            self.caches.expires_at(key),
        ];
        // An idle channel (without history and followers) is checked soon, too.
        let if_unused = || (channel.is_idle() && !self.rosters.contains(key)).then_some(now);
        if let Some(due) = expiries.into_iter().flatten().min().or_else(if_unused) {
            channel.has_timer = true;
            self.timers.set(due.max(now + CHECK_EVERY), key.clone());
        }
    }

    /// Sets the timer only if something expires, because a standby removes no idle channel.
    pub(super) fn schedule_at_standby(&mut self, now: Timestamp, key: &ChannelKey) {
        let limits = self.namespaces.rules(key).history;
        let channel = self.get(key);
        if channel.is_some_and(|channel| channel.check_at(limits).is_some())
            || self.caches.contains(key)
        {
            self.schedule(now, key);
        }
    }

    pub(super) fn has_many_stale_timers(&self) -> bool {
        self.timers.len() > 2 * self.len() + 16
    }

    /// Drops all timers, and sets one for each channel that needs it.
    pub(super) fn reset_timers(
        &mut self,
        now: Timestamp,
        schedule: fn(&mut Self, Timestamp, &ChannelKey),
    ) {
        self.timers = Timers::default();
        for channel in self.by_key.values_mut() {
            channel.has_timer = false;
        }
        for key in self.keys(|_, _| true) {
            schedule(self, now, &key);
        }
    }

    /// Drops publications that are too old, or too many, for the repair log. Those that wait for
    /// the gate stay: no gateway has them yet, and they still take memory.
    pub(crate) fn release_repaired(&mut self, now: Timestamp, replication: &Replication) {
        self.release_within(now, replication, &mut Quota::default());
    }

    fn release_within(&mut self, now: Timestamp, replication: &Replication, quota: &mut Quota) {
        let clock = if self.awaits_gateways {
            Timestamp(0)
        } else {
            replication.clock(now)
        };
        while self.repair.count() > replication.held()
            && let Some((key, _)) = quota.next(|| self.repair.pop_due(clock))
        {
            if let Some(channel) = self.by_key.get_mut(&key) {
                channel.change(&key, &mut self.usage, Channel::release);
                if channel.is_idle() && !self.rosters.contains(&key) {
                    self.schedule(now, &key);
                }
            }
        }
    }

    /// Replaces a channel by its tombstone if nothing is left of it. Returns whether it did.
    pub(super) fn remove_if_unused(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        replication: &mut Replication,
    ) -> bool {
        let is_kept = self.rosters.contains(key) || self.caches.contains(key);
        let Some(channel) = self
            .get(key)
            .filter(|channel| channel.is_idle() && !is_kept)
        else {
            return false;
        };
        let last = LastPosition {
            position: channel.position(),
            is_unreplicated: channel.is_unreplicated,
            skipped: match self.format.is_one() {
                true => 0,
                false => channel.skipped().count().try_into().unwrap_or(u32::MAX),
            },
        };
        self.evict(now, key, last);
        if !last.is_unreplicated {
            let (key, position, skipped) = (key.clone(), last.position, last.skipped);
            replication.log(|| Record::Evict {
                key,
                position,
                skipped,
            });
        }
        true
    }

    /// Replaces a channel by its tombstone.
    pub(crate) fn evict(&mut self, now: Timestamp, key: &ChannelKey, last: LastPosition) {
        self.remove(key);
        self.tombstones.insert(now, key, last);
    }

    /// Returns the memory of channels that have gone, because a node has many shards.
    pub(super) fn shrink(&mut self) {
        if self.by_key.len() * 4 < self.by_key.capacity() {
            self.by_key.shrink_to(self.by_key.len() * 2);
        }
        self.timers.shrink();
    }

    fn expire_channel(&mut self, now: Timestamp, key: &ChannelKey, replication: &Replication) {
        if let Some(channel) = self.by_key.get_mut(key) {
            channel.has_timer = false;
            let (clock, limits) = (replication.clock(now), self.namespaces.rules(key).history);
            channel.change(key, &mut self.usage, |channel| {
                channel.expire(clock, limits)
            });
            self.caches.expire(now, key);
        }
    }
}
