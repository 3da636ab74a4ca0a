//! Subscriber counts, for gateways whose clients receive them.
//!
//! Each gateway reports its own number of subscribers with its joins, and joins again
//! when the number has changed. The owner sends the sum to all gateways that want it.
//! The sum is neither replicated nor a publication. It becomes right again after any
//! loss: gateways report all numbers to a new owner, and each sum is repeated for half a
//! minute.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::channel::{ChannelKey, ChannelKind};
use proto::id::{GatewayId, GatewayRef};
use proto::message::{Reply, Subscribers};
use proto::time::{Timers, Timestamp};

use super::Shard;
use super::effect::Decision;
use crate::webhooks::ChannelEvent;

/// The shortest time between two counts of a channel.
const PAUSE: Duration = Duration::from_millis(500);
/// Channels with this many subscribers use [`CROWD_PAUSE`]: their counts change often,
/// and each count goes to every subscriber.
const CROWD: u32 = 100;
const CROWD_PAUSE: Duration = Duration::from_secs(5);
/// How often a count is repeated, because messages may have been lost.
const AGAIN: Duration = Duration::from_secs(5);
const REPEATS: u8 = 6;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Counting {
    channels: BTreeMap<ChannelKey, Counted>,
    timers: Timers<ChannelKey>,
}

#[derive(Debug, Default)]
struct Counted {
    /// The gateways that want the count.
    gateways: BTreeSet<GatewayId>,
    last: Option<Sent>,
    /// The count of the last webhook.
    told: u32,
    /// When the count is checked next.
    due: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy)]
struct Sent {
    count: u32,
    at: Timestamp,
    repeats: u8,
}

impl Shard {
    /// A gateway wants the subscriber count of a channel.
    pub(super) fn count_for(&mut self, now: Timestamp, key: &ChannelKey, gateway: &GatewayId) {
        let counted = self.counting.channels.entry(key.clone()).or_default();
        if !counted.gateways.contains(gateway) {
            counted.gateways.insert(gateway.clone());
            // This gateway lacks the count that the others have.
            counted.last = None;
        } else if let Some(last) = &mut counted.last {
            // It may lack the count too, if it had left and the leave was lost.
            last.repeats = 0;
        }
        self.recount(now, key);
    }

    /// A gateway no longer follows a channel.
    pub(super) fn uncount(&mut self, now: Timestamp, key: &ChannelKey, gateway: &GatewayId) {
        if let Some(counted) = self.counting.channels.get_mut(key) {
            counted.gateways.remove(gateway);
        }
        self.recount(now, key);
    }

    /// The count of a channel may have changed.
    fn recount(&mut self, now: Timestamp, key: &ChannelKey) {
        let Some(counted) = self.counting.channels.get_mut(key) else {
            return;
        };
        let pause = |last: Sent| {
            let pause = if last.count < CROWD {
                PAUSE
            } else {
                CROWD_PAUSE
            };
            last.at + pause
        };
        let due = counted.last.map_or(now, pause).max(now);
        if counted.due.is_none_or(|planned| due < planned) {
            counted.due = Some(due);
            self.counting.timers.set(due, key.clone());
        }
    }

    /// The sum of the subscribers that gateways last reported for a channel.
    pub(super) fn subscribers(&self, key: &ChannelKey) -> u32 {
        let channel = self.channels.get(key);
        let followers = channel.into_iter().flat_map(|it| it.interest.followers());
        let counts = followers.map(|(_, count)| count);
        counts.fold(0, u32::saturating_add)
    }

    /// Sends the counts that are due. A new owner waits until it knows the interest of
    /// all gateways.
    pub(super) fn send_counts(&mut self, now: Timestamp, decisions: &mut Vec<Decision>) {
        let counts = self.counts(now);
        while let Some(key) = self.counting.timers.pop_due(now) {
            let count = self.subscribers(&key);
            let Some(counted) = self.counting.channels.get_mut(&key) else {
                continue;
            };
            if counted.due.take_if(|due| *due <= now).is_none() {
                continue;
            }
            if count == 0 {
                self.tell_count(now, &key, 0, decisions);
                self.counting.channels.remove(&key);
                continue;
            }
            let repeats = match counted.last {
                Some(last) if last.count != count => 0,
                Some(last) if last.repeats == REPEATS => continue,
                Some(last) if now.since(last.at) < AGAIN => {
                    self.plan(last.at + AGAIN, key);
                    continue;
                }
                Some(last) => last.repeats + 1,
                None => 0,
            };
            if !counts {
                self.plan(now + PAUSE, key);
                continue;
            }
            let at = now;
            counted.last = Some(Sent { count, at, repeats });
            let gateways = counted.gateways.clone();
            self.send_count(&key, count, &gateways, decisions);
            self.tell_count(now, &key, count, decisions);
            if repeats < REPEATS {
                self.plan(now + AGAIN, key);
            }
        }
    }

    fn tell_count(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        count: u32,
        decisions: &mut Vec<Decision>,
    ) {
        let counted = self.counting.channels.get_mut(key);
        let is_new = counted.is_some_and(|it| std::mem::replace(&mut it.told, count) != count);
        if is_new && key.channel.kind() != ChannelKind::Presence {
            self.tell(now, key, ChannelEvent::Count(count), decisions);
        }
    }

    fn plan(&mut self, due: Timestamp, key: ChannelKey) {
        if let Some(counted) = self.counting.channels.get_mut(&key) {
            counted.due = Some(due);
            self.counting.timers.set(due, key);
        }
    }

    fn send_count(
        &self,
        key: &ChannelKey,
        count: u32,
        gateways: &BTreeSet<GatewayId>,
        decisions: &mut Vec<Decision>,
    ) {
        let channel = self.channels.get(key);
        let followers = channel.into_iter().flat_map(|it| it.interest.followers());
        let to: Vec<GatewayRef> = followers
            .filter(|(gateway, _)| gateways.contains(&gateway.id))
            .map(|(gateway, _)| gateway.clone())
            .collect();
        decisions.extend(to.into_iter().map(|to| Decision::Reply {
            to,
            reply: Reply::Subscribers(Subscribers {
                shard: self.tenure.shard,
                fence: self.tenure.fence,
                key: key.clone(),
                count,
            }),
        }));
    }
}

#[cfg(test)]
mod tests;
