//! The members of this gateway that are counted, because the list of their channel is full.
//!
//! After a refusal, the owner gets one join a second for that channel, until it accepts one. Other
//! members are counted at once, so the owner's work does not grow with them. These tries go to the
//! *candidates* first: counted members that [can be listed later](Promotion).
//!
//! A user whom the list has is always passed on, so that a reload keeps its place. After a restart,
//! users that webhooks have reported keep their places for 20 s. So a gateway that is refused a place
//! which it sees as free asks for each member.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::ConnectionId;
use proto::presence::{Places, Promotion};
use proto::time::Timestamp;

use super::presence::{MemberKey, Membership};

/// The time between two joins of a channel whose list is full.
pub(super) const TRY_EVERY: Duration = Duration::from_secs(1);

/// The channels that have counted members here.
#[derive(Debug, Default)]
pub(super) struct Rooms(BTreeMap<ChannelKey, Room>);

#[derive(Debug, Default)]
struct Room {
    counted: BTreeSet<ConnectionId>,
    /// Without those whose try is unanswered.
    candidates: BTreeMap<ConnectionId, Membership>,
    /// The list as the app has it now. Candidates may have entered under another.
    places: Option<Places>,
    /// Set while the list is taken as full.
    next_try: Option<Timestamp>,
    /// When the next candidate is tried. Timers that expire earlier are outdated.
    timer: Option<Timestamp>,
}

impl Rooms {
    /// The counted members of a channel.
    pub(super) fn counted(&self, key: &ChannelKey) -> u32 {
        self.0.get(key).map_or(0, |room| room.counted.len() as u32)
    }

    pub(super) fn contains(&self, (key, connection): &MemberKey) -> bool {
        self.0
            .get(key)
            .is_some_and(|room| room.counted.contains(connection))
    }

    /// Whether the owner should be asked for a new member.
    pub(super) fn may_try(&mut self, now: Timestamp, key: &ChannelKey) -> bool {
        let Some(Room {
            next_try: Some(next_try),
            candidates,
            ..
        }) = self.0.get_mut(key)
        else {
            return true;
        };
        let is_due = *next_try <= now && candidates.is_empty();
        if is_due {
            *next_try = now + TRY_EVERY;
        }
        is_due
    }

    /// Counts a member. Returns when its channel needs a new timer.
    pub(super) fn count(
        &mut self,
        now: Timestamp,
        (key, connection): MemberKey,
        membership: Membership,
    ) -> Option<Timestamp> {
        let room = self.0.entry(key).or_default();
        room.counted.insert(connection);
        if membership.promotion == Promotion::Possible {
            room.places.get_or_insert(membership.places);
            room.candidates.insert(connection, membership);
        }
        let needs_timer = !room.candidates.is_empty() && room.timer.is_none();
        needs_timer.then(|| *room.timer.insert(now + TRY_EVERY))
    }

    /// The owner has refused a member, or has accepted one.
    pub(super) fn set_full(&mut self, now: Timestamp, key: &ChannelKey, is_full: bool) {
        if let Some(room) = self.0.get_mut(key) {
            room.next_try = is_full.then(|| now + TRY_EVERY);
        }
    }

    pub(super) fn set_places(&mut self, key: &ChannelKey, places: Places) {
        if let Some(room) = self.0.get_mut(key) {
            room.places = Some(places);
        }
    }

    /// A member is no longer counted. Returns whether it was.
    pub(super) fn remove(&mut self, (key, connection): &MemberKey) -> bool {
        let Some(room) = self.0.get_mut(key) else {
            return false;
        };
        room.candidates.remove(connection);
        let was_counted = room.counted.remove(connection);
        if room.counted.is_empty() {
            self.0.remove(key);
        }
        was_counted
    }

    /// A member for which the owner is asked. It is counted until the answer.
    pub(super) fn next_candidate(
        &mut self,
        key: &ChannelKey,
    ) -> Option<(ConnectionId, Membership)> {
        let room = self.0.get_mut(key)?;
        let places = room.places.filter(|places| places.most != Some(0))?;
        let (connection, mut membership) = room.candidates.pop_first()?;
        membership.places = places;
        Some((connection, membership))
    }

    /// Whether a timer of the channel is due now. If so, the next one is [`TRY_EVERY`] later.
    pub(super) fn take_timer(&mut self, now: Timestamp, key: &ChannelKey) -> bool {
        let Some(room) = self
            .0
            .get_mut(key)
            .filter(|it| it.timer.is_some_and(|at| at <= now))
        else {
            return false;
        };
        room.timer = (!room.candidates.is_empty()).then(|| now + TRY_EVERY);
        room.timer.is_some()
    }
}
