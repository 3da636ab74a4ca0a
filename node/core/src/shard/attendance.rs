//! Channels that have more members than their list.
//!
//! Each gateway reports its counted members with its joins. The owner sends the sum to all gateways of
//! the channel, again and again, because messages get lost and members come. It is not replicated:
//! gateways join again at a new owner.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::GatewayId;
use proto::message::{Attendance, Reply};
use proto::quota::Quota;
use proto::shard::Fence;
use proto::time::{Timers, Timestamp};

use super::channels::Channels;
use super::counting::{CROWD, CROWD_PAUSE};
use super::effect::Decision;
use super::roster::Roster;

/// The time between two sums of a channel that is no [`CROWD`].
const PAUSE: Duration = Duration::from_secs(1);
/// How often gateways are told that a channel is within its list again.
const ENDINGS: u8 = 6;

/// The channels with counted members. Each has one timer.
#[derive(Debug, Default)]
pub(super) struct Rooms {
    all: BTreeMap<ChannelKey, Room>,
    timers: Timers<ChannelKey>,
}

#[derive(Debug, Default)]
struct Room {
    /// It may have gateways that no longer follow the channel.
    counted: BTreeMap<GatewayId, u32>,
    /// The number of sums of 0 that were sent last.
    endings: u8,
}

impl Rooms {
    /// A gateway has joined a channel with this many counted members.
    pub(super) fn report(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        from: &GatewayId,
        counted: u32,
    ) {
        if counted > 0 && !self.all.contains_key(key) {
            self.all.insert(key.clone(), Room::default());
            self.timers.set(now, key.clone());
        }
        if let Some(room) = self.all.get_mut(key) {
            room.counted.insert(from.clone(), counted);
        }
    }

    /// The counted members at all gateways.
    pub(super) fn counted(&self, key: &ChannelKey, channels: &Channels) -> u32 {
        let Some(room) = self.all.get(key) else {
            return 0;
        };
        let counts = (channels.followers(key)).filter_map(|(it, _)| room.counted.get(&it.id));
        counts.copied().fold(0, u32::saturating_add)
    }

    /// Sends the sums that are due, as far as the quota allows.
    pub(super) fn send_due(
        &mut self,
        now: Timestamp,
        channels: &Channels,
        fence: Fence,
        quota: &mut Quota,
        decisions: &mut Vec<Decision>,
    ) {
        while let Some(key) = quota.next(|| self.timers.pop_due(now)) {
            let followers = || channels.followers(&key).map(|(gateway, _)| gateway);
            let attendance = Attendance {
                fence,
                key: key.clone(),
                listed: channels.rosters.get(&key).map_or(0, Roster::listed) as u32,
                counted: self.counted(&key, channels),
            };
            decisions.extend(followers().map(|to| Decision::Reply {
                to: to.clone(),
                reply: Reply::Attendance(attendance.clone()),
            }));
            let room = self.all.get_mut(&key).expect("each timer has a room");
            (room.counted).retain(|id, _| followers().any(|gateway| gateway.id == *id));
            room.endings = if attendance.counted > 0 {
                0
            } else {
                room.endings + 1
            };
            let is_crowd = attendance.listed.saturating_add(attendance.counted) >= CROWD;
            match room.endings {
                ENDINGS => drop(self.all.remove(&key)),
                _ => (self.timers).set(now + if is_crowd { CROWD_PAUSE } else { PAUSE }, key),
            }
        }
    }
}
