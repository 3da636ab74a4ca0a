//! Subscriber counts, for gateways whose clients receive them.
//!
//! Each gateway reports its own number of subscribers with its joins, and joins again
//! when the number has changed. The owner sends the sum to all gateways that want it.
//! The sum is neither replicated nor a publication. It becomes right again after any
//! loss: gateways report all numbers to a new owner, and each sum is repeated for at least half a
//! minute.
//!
//! A new owner sends no sum until all gateways have had time to join. Otherwise the sum would fall
//! and rise again at each failover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::{GatewayId, GatewayRef};
use proto::message::{Reply, Subscribers};
use proto::time::{Timers, Timestamp};

use super::Tenure;
use super::change::{ChangeKind, ChannelChange};
use super::channels::Channels;
use super::effect::Decision;

/// The shortest time between two counts of a channel.
const PAUSE: Duration = Duration::from_millis(500);

/// Channels with this many subscribers use [`CROWD_PAUSE`]: their counts change often,
/// and each count goes to every subscriber.
pub(super) const CROWD: u32 = 100;
pub(super) const CROWD_PAUSE: Duration = Duration::from_secs(5);

/// How often a count is repeated, because messages may have been lost.
const AGAIN: Duration = Duration::from_secs(5);
const REPEATS: u8 = 10;
/// The first repeats follow sooner. Counts have no version, so an earlier one that the bus has delayed
/// replaces this one at a gateway.
const SOON: Duration = Duration::from_millis(1_500);
const EARLY_REPEATS: u8 = 6;

/// The channels whose counts gateways want, and when each count is sent next.
#[derive(Debug, Default)]
pub(super) struct Counting {
    channels: BTreeMap<ChannelKey, Counter>,
    timers: Timers<ChannelKey>,
}

#[derive(Debug, Default)]
struct Counter {
    /// The gateways that want the count.
    gateways: BTreeSet<GatewayId>,
    last: Option<LastCount>,
    /// The count of the last [`ChangeKind::Counted`].
    reported: u32,
    /// When the count is checked next.
    due: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy)]
struct LastCount {
    count: u32,
    at: Timestamp,
    repeats: u8,
}

impl LastCount {
    fn repeat_at(self) -> Timestamp {
        match (self.repeats, self.count) {
            // A repeat carries the present count, so a crowd keeps its pause.
            (..EARLY_REPEATS, ..CROWD) => self.at + SOON,
            _ => self.at + AGAIN,
        }
    }
}

/// The sum of a channel's subscribers, which is to be sent now.
#[derive(Debug)]
pub(super) struct Sum {
    key: ChannelKey,
    count: u32,
    to: Vec<GatewayRef>,
    /// Whether the count differs from the previous sum.
    is_new: bool,
}

impl Counting {
    /// A gateway wants the subscriber count of a channel.
    pub(super) fn watch(&mut self, now: Timestamp, key: &ChannelKey, gateway: &GatewayId) {
        let counter = self.channels.entry(key.clone()).or_default();
        if !counter.gateways.contains(gateway) {
            counter.gateways.insert(gateway.clone());
            // This gateway lacks the count that the others have.
            counter.last = None;
        } else if let Some(last) = &mut counter.last {
            // It may lack the count too, if it had left and the leave was lost.
            last.repeats = 0;
        }
        counter.recount(now, key, &mut self.timers);
    }

    /// A gateway no longer follows a channel.
    pub(super) fn unwatch(&mut self, now: Timestamp, key: &ChannelKey, gateway: &GatewayId) {
        if let Some(counter) = self.channels.get_mut(key) {
            counter.gateways.remove(gateway);
            counter.recount(now, key, &mut self.timers);
        }
    }

    /// The next sum that is due. A new owner waits until it knows the interest of all gateways.
    pub(super) fn pop_due(
        &mut self,
        now: Timestamp,
        channels: &Channels,
        knows_interest: bool,
    ) -> Option<Sum> {
        while let Some(key) = self.timers.pop_due(now) {
            let Some(counter) = self.channels.get_mut(&key) else {
                continue;
            };
            if counter.due.take_if(|due| *due <= now).is_none() {
                continue;
            }
            let count = channels.subscribers(&key);
            if count == 0 {
                let sum = counter.sum(key, count, channels);
                self.channels.remove(&sum.key);
                return Some(sum);
            }
            let repeats = match counter.last {
                Some(last) if last.count != count => 0,
                Some(last) if last.repeats == REPEATS => continue,
                Some(last) if now < last.repeat_at() => {
                    counter.schedule(last.repeat_at(), key, &mut self.timers);
                    continue;
                }
                Some(last) => last.repeats + 1,
                None => 0,
            };
            if !knows_interest {
                counter.schedule(now + PAUSE, key, &mut self.timers);
                continue;
            }
            let at = now;
            let last = LastCount { count, at, repeats };
            counter.last = Some(last);
            if repeats < REPEATS {
                counter.schedule(last.repeat_at(), key.clone(), &mut self.timers);
            }
            return Some(counter.sum(key, count, channels));
        }
        None
    }
}

impl Counter {
    /// The count may have changed.
    fn recount(&mut self, now: Timestamp, key: &ChannelKey, timers: &mut Timers<ChannelKey>) {
        let after_pause = |last: LastCount| match last.count {
            ..CROWD => last.at + PAUSE,
            _ => last.at + CROWD_PAUSE,
        };
        let due = self.last.map_or(now, after_pause).max(now);
        if self.due.is_none_or(|scheduled| due < scheduled) {
            self.schedule(due, key.clone(), timers);
        }
    }

    fn schedule(&mut self, due: Timestamp, key: ChannelKey, timers: &mut Timers<ChannelKey>) {
        self.due = Some(due);
        timers.set(due, key);
    }

    fn sum(&mut self, key: ChannelKey, count: u32, channels: &Channels) -> Sum {
        let followers = channels.followers(&key).map(|(gateway, _)| gateway);
        let to = followers.filter(|gateway| self.gateways.contains(&gateway.id));
        Sum {
            to: to.cloned().collect(),
            is_new: std::mem::replace(&mut self.reported, count) != count,
            key,
            count,
        }
    }
}

impl Sum {
    pub(super) fn send(
        self,
        tenure: &Tenure,
        decisions: &mut Vec<Decision>,
        channel_changes: &mut Vec<ChannelChange>,
    ) {
        decisions.extend(self.to.into_iter().map(|to| Decision::Reply {
            to,
            reply: Reply::Subscribers(Subscribers {
                shard: tenure.shard,
                fence: tenure.fence,
                key: self.key.clone(),
                count: self.count,
            }),
        }));
        if self.is_new {
            channel_changes.push(ChangeKind::Counted(self.count).of(&self.key));
        }
    }
}

#[cfg(test)]
mod tests;
