//! Turns the changes of channels into the events of webhooks.
//!
//! The owner compares each channel with what it has reported to receivers. A channel is vacated
//! when its last gateway has left. If subscribers may only be out of sight, because the owner is
//! new or a gateway has died, the channel is *in doubt*: it is vacated only when the owner has
//! listened for [`DOUBT`] without finding any.
//!
//! A new owner cannot know whether it has inherited all members, and learns them from one gateway
//! after another. A user who leaves meanwhile may still be at the next gateway, so that removal is
//! *deferred* until all gateways have stated their members.
//!
//! After a log has lost its end, nobody knows what receivers were told. The owner reports all that
//! it finds again, and later removes what the log has and it has not found.

pub mod outbox;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::quota::Quota;
use proto::time::Timestamp;
use proto::webhook::Kind;

use super::change::{ChangeKind, ChannelChange};
use super::channels::Channels;
use super::effect::Decision;
use super::gateways::Gateways;
use super::presence::Presence;
use super::record::Record;
use super::replication::Replication;
use super::roster::Roster;
use super::{Shard, Tenure};
use crate::webhooks::endpoints::Endpoints;
use crate::webhooks::{ChannelEvent, Event, Offer, Settlement};
use outbox::{HookRecord, Outbox};

/// Longer than the 16 s after which common client libraries make their second attempt to reconnect.
pub const DOUBT: Duration = Duration::from_secs(20);

/// The time in which gateways join their channels at a new owner. A shard that has started empty
/// has no channel in doubt, but lacks subscribers for that long.
const RESTATING: Duration = Duration::from_secs(4);

/// The events for which the owner remembers what it has reported.
const OF_STATE: [Kind; 4] = [
    Kind::ChannelOccupied,
    Kind::ChannelVacated,
    Kind::MemberAdded,
    Kind::MemberRemoved,
];

/// The webhook jobs of a shard, and the events that wait for certainty.
#[derive(Debug, Default)]
pub(super) struct Hooks {
    pub(super) outbox: Outbox,
    /// `None` until this owner has offered the jobs that it found.
    endpoints: Option<Arc<Endpoints>>,
    /// The number of channels that were not visited since the endpoints have changed.
    unvisited: usize,
    /// The channels in doubt, and since when.
    doubted: BTreeMap<ChannelKey, Timestamp>,
    /// The users whose removal is deferred, by channel.
    deferred: BTreeMap<ChannelKey, BTreeSet<Arc<str>>>,
    /// Cache channels with a miss since the last tick.
    missed: BTreeSet<ChannelKey>,
    /// The channels and users that a log without its end has as reported.
    maybe_reported: BTreeMap<ChannelKey, BTreeSet<Arc<str>>>,
}

impl Hooks {
    pub(super) fn has_more(&self) -> bool {
        self.unvisited > 0
    }

    /// The users that backends take as members beside this one, if it is new to them and some of the
    /// others may still return.
    pub(super) fn others_in_doubt(&self, key: &ChannelKey, user: &str) -> usize {
        let reported = self.outbox.reported.get(key);
        let others = reported.filter(|all| self.doubted.contains_key(key) && !all.contains(user));
        let have_left = self.deferred.get(key).map_or(0, BTreeSet::len);
        others.map_or(0, |all| all.len().saturating_sub(have_left))
    }

    /// Receivers may have been told more than the outbox says.
    pub(super) fn distrust_reported(&mut self) {
        self.maybe_reported.extend(self.outbox.reported.drain());
    }
}

/// Decides the events of webhooks. It reads channels and gateways, and changes neither.
pub(super) struct Webhooks<'a> {
    now: Timestamp,
    tenure: &'a Tenure,
    channels: &'a Channels,
    gateways: &'a Gateways,
    presence: &'a Presence,
    hooks: &'a mut Hooks,
    replication: &'a mut Replication,
    decisions: &'a mut Vec<Decision>,
}

impl<'a> Webhooks<'a> {
    pub(super) fn new(
        shard: &'a mut Shard,
        now: Timestamp,
        decisions: &'a mut Vec<Decision>,
    ) -> Self {
        debug_assert!(
            shard.channel_changes.is_empty(),
            "webhooks receive changes in order"
        );
        Self {
            now,
            tenure: &shard.tenure,
            channels: &shard.channels,
            gateways: &shard.gateways,
            presence: &shard.presence,
            hooks: &mut shard.hooks,
            replication: &mut shard.replication,
            decisions,
        }
    }

    /// Records the events for a change that the channel already shows.
    pub(super) fn consume(&mut self, ChannelChange { key, kind }: ChannelChange) {
        match kind {
            ChangeKind::Followed => drop(self.occupy(&key)),
            ChangeKind::Unfollowed => self.vacate_if_empty(&key),
            ChangeKind::FollowerLost => self.doubt(&key),
            ChangeKind::MemberJoined(user) => {
                if self.occupy(&key) {
                    self.add_user(&key, user);
                }
            }
            ChangeKind::UserLeft(user)
                if self.is_reported(&key) && !self.presence.has_converged() =>
            {
                self.hooks.deferred.entry(key).or_default().insert(user);
            }
            ChangeKind::UserLeft(user) => {
                self.remove_user(&key, user);
                self.vacate_if_empty(&key);
            }
            // The end of the doubt reports the users that have not returned.
            ChangeKind::UserLost if self.hooks.doubted.contains_key(&key) => {}
            ChangeKind::UserLost => self.doubt(&key),
            ChangeKind::ClientPublished(publication) => {
                self.emit_webhook(&key, ChannelEvent::Client(publication));
            }
            ChangeKind::CacheMissed => {
                if self.channels.caches.get(self.now, &key).is_none()
                    && self.hooks.missed.insert(key.clone())
                {
                    self.emit_webhook(&key, ChannelEvent::CacheMiss);
                }
            }
            ChangeKind::Counted(_) if self.channels.namespaces.rules(&key).presence.is_some() => {}
            ChangeKind::Counted(count) => self.emit_webhook(&key, ChannelEvent::Count(count)),
        }
    }

    /// The owner has begun, or apps have other endpoints.
    pub(super) fn set_endpoints(&mut self, endpoints: Arc<Endpoints>) {
        let is_empty = endpoints.is_empty();
        if self.hooks.endpoints.replace(endpoints).is_none() {
            let reported = self.hooks.outbox.reported.keys();
            self.hooks.doubted = reported.map(|key| (key.clone(), self.now)).collect();
            self.offer_jobs(0, true);
        }
        self.hooks.unvisited = if is_empty { 0 } else { self.channels.len() };
    }

    /// Reports the channels and users that new endpoints do not know, as far as the quota allows.
    pub(super) fn report_occupied(&mut self, quota: &mut Quota) {
        let channels = self.channels;
        while let Some(index) = quota.next_index(&mut self.hooks.unvisited, channels.len()) {
            let (key, _) = channels.at(index).expect("the index is below the length");
            if channels.is_occupied(key) && self.occupy(key) {
                let roster = channels.rosters.get(key).into_iter();
                for user in roster.flat_map(Roster::user_ids) {
                    self.add_user(key, Arc::clone(user));
                }
            }
        }
    }

    /// Ends the deferrals and doubts that have lasted long enough.
    pub(super) fn tick(&mut self, quota: &mut Quota) {
        self.hooks.missed.clear();
        let now = self.now;
        let has_listened = self.gateways.census.has_listened(now, DOUBT);
        if has_listened || self.presence.has_converged() {
            while let Some((key, users)) = quota.next(|| self.hooks.deferred.pop_first()) {
                self.remove_absent(&key, users);
            }
        }
        let is_certain = self.hooks.doubted.is_empty() && self.hooks.maybe_reported.is_empty();
        if is_certain || !has_listened || self.gateways.is_any_restating() {
            return;
        }
        let doubted = &mut self.hooks.doubted;
        let ended = doubted.extract_if(.., |_, since| now.since(*since) >= DOUBT);
        for (key, _) in ended.take(quota.0).collect::<Vec<_>>() {
            quota.spend(1);
            // The roster may have been lost, while the outbox was not.
            let reported = self.hooks.outbox.reported.get(&key).cloned();
            self.remove_absent(&key, reported.unwrap_or_default());
        }
        self.remove_maybe_reported(quota);
    }

    /// Reports the end of the channels and users that have not been found again.
    fn remove_maybe_reported(&mut self, quota: &mut Quota) {
        let Hooks {
            maybe_reported,
            doubted,
            ..
        } = &mut *self.hooks;
        let certain = maybe_reported.extract_if(.., |key, _| !doubted.contains_key(key));
        for (key, users) in certain.take(quota.0).collect::<Vec<_>>() {
            quota.spend(1);
            let found = self.hooks.outbox.reported.get(&key).cloned();
            let is_found = |user: &Arc<str>| found.as_ref().is_some_and(|all| all.contains(user));
            for user in users.into_iter().filter(|user| !is_found(user)) {
                self.emit_webhook(&key, ChannelEvent::Removed(user));
            }
            if found.is_none() {
                self.emit_webhook(&key, ChannelEvent::Vacated);
            }
        }
    }

    /// Nothing waits for this record: without it, a job is only delivered again.
    pub(super) fn settle(&mut self, settlement: Settlement) {
        if settlement.fence == self.tenure.fence {
            let record = HookRecord::Settled(settlement.number, settlement.fate);
            self.hooks.outbox.apply(self.now, &record);
            self.replication.mention(|| Record::Hook(record));
        }
    }

    /// A channel has a subscriber. Returns whether any endpoint follows its state.
    fn occupy(&mut self, key: &ChannelKey) -> bool {
        let is_wanted = self.is_wanted(key, &OF_STATE);
        if is_wanted && !self.is_reported(key) {
            self.record_event(key, ChannelEvent::Occupied);
        }
        is_wanted
    }

    /// A channel has lost a gateway or a member.
    fn vacate_if_empty(&mut self, key: &ChannelKey) {
        if !self.is_reported(key)
            || self.hooks.doubted.contains_key(key)
            || self.hooks.deferred.contains_key(key)
            || self.channels.is_occupied(key)
        {
            return;
        }
        let census = &self.gateways.census;
        if census.has_listened(self.now, RESTATING) && census.knows_interest(self.now) {
            self.record_event(key, ChannelEvent::Vacated);
        } else {
            self.doubt(key);
        }
    }

    fn doubt(&mut self, key: &ChannelKey) {
        if self.is_reported(key) {
            self.hooks.doubted.insert(key.clone(), self.now);
        }
    }

    fn add_user(&mut self, key: &ChannelKey, user: Arc<str>) {
        let reported = self.hooks.outbox.reported.get(key);
        if reported.is_some_and(|users| !users.contains(&user)) {
            self.record_event(key, ChannelEvent::Added(user));
        }
    }

    fn remove_user(&mut self, key: &ChannelKey, user: Arc<str>) {
        let reported = self.hooks.outbox.reported.get(key);
        if reported.is_some_and(|users| users.contains(&user)) {
            self.record_event(key, ChannelEvent::Removed(user));
        }
    }

    /// Reports the removal of those users that are not in the roster.
    fn remove_absent(&mut self, key: &ChannelKey, mut users: BTreeSet<Arc<str>>) {
        let roster = self.channels.rosters.get(key).into_iter();
        for present in roster.flat_map(Roster::user_ids) {
            users.remove(present);
        }
        for user in users {
            self.remove_user(key, user);
        }
        self.vacate_if_empty(key);
    }

    /// Records an event that changes no state, if any endpoint wants it.
    fn emit_webhook(&mut self, key: &ChannelKey, event: ChannelEvent) {
        if self.is_wanted(key, &[event.kind()]) {
            self.record_event(key, event);
        }
    }

    /// Adds an event to the outbox, with a job for each endpoint that wants it.
    fn record_event(&mut self, key: &ChannelKey, what: ChannelEvent) {
        let (kinds, endpoints) = ([what.kind()], self.hooks.endpoints.iter());
        let endpoints = endpoints.flat_map(|all| all.wanting(key, &kinds)).collect();
        let (key, first) = (key.clone(), self.hooks.outbox.next);
        let record = HookRecord::Event(Arc::new(Event { key, what }), first, endpoints);
        self.hooks.outbox.apply(self.now, &record);
        self.replication.log(|| Record::Hook(record));
        self.offer_jobs(first, false);
    }

    /// Passes the jobs from the number `first` on to the dispatcher.
    fn offer_jobs(&mut self, first: u64, is_inherited: bool) {
        for (_, job) in self.hooks.outbox.jobs.range(first..) {
            self.decisions.push(Decision::Offer(Offer {
                shard: self.tenure.shard,
                fence: self.tenure.fence,
                job: job.clone(),
                is_inherited,
            }));
        }
    }

    /// Whether receivers know the channel as occupied.
    fn is_reported(&self, key: &ChannelKey) -> bool {
        self.hooks.outbox.reported.contains_key(key)
    }

    /// The channels of single users have no webhooks.
    fn is_wanted(&self, key: &ChannelKey, kinds: &[Kind]) -> bool {
        let endpoints = self.hooks.endpoints.as_ref();
        endpoints.is_some_and(|all| all.wanting(key, kinds).next().is_some())
            && !self.channels.namespaces.rules(key).is_of_user()
    }
}
