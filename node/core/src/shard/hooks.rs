//! Decides the events of webhooks.
//!
//! The owner compares each channel with what receivers have been told. A channel is vacated
//! when its last gateway has left. If subscribers may only be out of sight, because the owner is
//! new or a gateway has died, the channel is *in doubt*: it is vacated only when the owner has
//! listened for [`DOUBT`] without finding any.
//!
//! An owner that starts without members learns them from one gateway after another. A user who
//! leaves meanwhile may still be at the next gateway, so that removal is *deferred* until all
//! gateways have stated their members.

pub mod outbox;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::presence::Change;
use proto::time::Timestamp;
use proto::webhook::Kind;

use super::effect::Decision;
use super::record::Record;
use super::{Shard, Tenure};
use crate::webhooks::endpoints::Endpoints;
use crate::webhooks::{ChannelEvent, Event, Offer, Settlement};
use outbox::{HookRecord, Outbox};

/// Longer than the 16 s after which pusher-js makes its second attempt to reconnect.
pub const DOUBT: Duration = Duration::from_secs(20);
/// The time in which gateways join their channels at a new owner. A shard that has started empty
/// has no channel in doubt, but lacks subscribers for that long.
const RESTATING: Duration = Duration::from_secs(4);
/// The events for which the owner remembers what it has told.
const OF_STATE: [Kind; 4] = [
    Kind::ChannelOccupied,
    Kind::ChannelVacated,
    Kind::MemberAdded,
    Kind::MemberRemoved,
];

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Hooks {
    pub(super) outbox: Outbox,
    /// `None` until this owner has offered the jobs that it found.
    endpoints: Option<Arc<Endpoints>>,
    /// The channels in doubt, and since when.
    doubted: BTreeMap<ChannelKey, Timestamp>,
    /// The users whose removal is deferred, by channel.
    deferred: BTreeMap<ChannelKey, BTreeSet<Arc<str>>>,
    /// Cache channels with a miss since the last tick.
    missed: BTreeSet<ChannelKey>,
}

impl Shard {
    /// The owner has begun, or apps have other endpoints.
    pub(super) fn set_endpoints(
        &mut self,
        now: Timestamp,
        endpoints: Arc<Endpoints>,
        decisions: &mut Vec<Decision>,
    ) {
        let is_empty = endpoints.is_empty();
        if self.hooks.endpoints.replace(endpoints).is_none() {
            self.hooks.doubted = self
                .hooks
                .outbox
                .told
                .keys()
                .map(|key| (key.clone(), now))
                .collect();
            self.offer(0, true, decisions);
        }
        if is_empty {
            return;
        }
        let occupied: BTreeSet<ChannelKey> = self
            .channels
            .keys()
            .filter(|key| self.is_occupied(key))
            .cloned()
            .collect();
        for key in occupied {
            if self.occupy(now, &key, decisions) {
                let users = self
                    .rosters
                    .get(&key)
                    .into_iter()
                    .flat_map(|roster| roster.user_ids());
                for user in users.cloned().collect::<Vec<_>>() {
                    self.tell_member(now, &key, user, true, decisions);
                }
            }
        }
    }

    /// A channel has a subscriber. Returns whether any endpoint follows its state.
    pub(super) fn occupy(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        decisions: &mut Vec<Decision>,
    ) -> bool {
        let is_wanted = self.wants(key, &OF_STATE);
        if is_wanted && !self.hooks.outbox.told.contains_key(key) {
            self.happen(now, key, ChannelEvent::Occupied, decisions);
        }
        is_wanted
    }

    /// A channel has lost a gateway or a member.
    pub(super) fn vacate_if_empty(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        decisions: &mut Vec<Decision>,
    ) {
        if self.hooks.outbox.told.contains_key(key)
            && !self.hooks.doubted.contains_key(key)
            && !self.hooks.deferred.contains_key(key)
            && !self.is_occupied(key)
        {
            if self
                .listens_since()
                .is_some_and(|since| now.since(since) >= RESTATING)
            {
                self.happen(now, key, ChannelEvent::Vacated, decisions);
            } else {
                self.doubt(now, key);
            }
        }
    }

    /// A channel has lost a gateway whose clients may return.
    pub(super) fn doubt(&mut self, now: Timestamp, key: &ChannelKey) {
        if self.hooks.outbox.told.contains_key(key) {
            self.hooks.doubted.insert(key.clone(), now);
        }
    }

    /// The roster of a channel has changed.
    pub(super) fn tell_change(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        change: &Change,
        decisions: &mut Vec<Decision>,
    ) {
        match change {
            Change::Came { member, .. } if self.occupy(now, key, decisions) => {
                self.tell_member(now, key, Arc::clone(&member.user.id), true, decisions);
            }
            Change::Went {
                user,
                is_last: true,
                ..
            } if self.may_lack_members() && self.hooks.outbox.told.contains_key(key) => {
                let users = self.hooks.deferred.entry(key.clone()).or_default();
                users.insert(Arc::clone(user));
            }
            Change::Went {
                user,
                is_last: true,
                ..
            } => {
                self.tell_member(now, key, Arc::clone(user), false, decisions);
                self.vacate_if_empty(now, key, decisions);
            }
            _ => {}
        }
    }

    /// A client has subscribed to a cache channel and has received nothing.
    pub(super) fn tell_miss(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        decisions: &mut Vec<Decision>,
    ) {
        if self.caches.get(now, key).is_none() && self.hooks.missed.insert(key.clone()) {
            self.tell(now, key, ChannelEvent::CacheMiss, decisions);
        }
    }

    /// An event that changes no state.
    pub(super) fn tell(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        what: ChannelEvent,
        decisions: &mut Vec<Decision>,
    ) {
        if self.wants(key, &[what.kind()]) {
            self.happen(now, key, what, decisions);
        }
    }

    /// Ends the doubts that have lasted long enough.
    pub(super) fn tick_hooks(&mut self, now: Timestamp, decisions: &mut Vec<Decision>) {
        self.hooks.missed.clear();
        let is_over = |since: Timestamp| now.since(since) >= DOUBT;
        if self.has_converged() || self.listens_since().is_some_and(is_over) {
            for (key, users) in std::mem::take(&mut self.hooks.deferred) {
                self.remove_absent(now, &key, users, decisions);
            }
        }
        if self.hooks.doubted.is_empty()
            || !self.listens_since().is_some_and(is_over)
            || self
                .gateways
                .values()
                .any(|gateway| gateway.check.is_restating())
        {
            return;
        }
        let over: Vec<_> = self
            .hooks
            .doubted
            .extract_if(.., |_, since| is_over(*since))
            .collect();
        for (key, _) in over {
            // The roster may have been lost, while the outbox was not.
            let told = self.hooks.outbox.told.get(&key).cloned();
            self.remove_absent(now, &key, told.unwrap_or_default(), decisions);
        }
    }

    /// Tells the removal of those users that are not in the roster.
    fn remove_absent(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        mut users: BTreeSet<Arc<str>>,
        decisions: &mut Vec<Decision>,
    ) {
        let roster = self.rosters.get(key).into_iter();
        for user in roster.flat_map(|roster| roster.user_ids()) {
            users.remove(user);
        }
        for user in users {
            self.tell_member(now, key, user, false, decisions);
        }
        self.vacate_if_empty(now, key, decisions);
    }

    /// Nothing waits for this record: without it, a job is only delivered again.
    pub(super) fn settle(&mut self, now: Timestamp, settlement: Settlement) {
        if settlement.fence == self.tenure.fence {
            let record = HookRecord::Settled(settlement.number, settlement.fate);
            self.hooks.outbox.apply(now, &record);
            self.replication.mention(|| Record::Hook(record));
        }
    }

    fn tell_member(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        user: Arc<str>,
        is_present: bool,
        decisions: &mut Vec<Decision>,
    ) {
        if self
            .hooks
            .outbox
            .told
            .get(key)
            .is_some_and(|users| users.contains(&user) != is_present)
        {
            let what = if is_present {
                ChannelEvent::Added(user)
            } else {
                ChannelEvent::Removed(user)
            };
            self.happen(now, key, what, decisions);
        }
    }

    fn happen(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        what: ChannelEvent,
        decisions: &mut Vec<Decision>,
    ) {
        let kinds = [what.kind()];
        let endpoints = self
            .hooks
            .endpoints
            .iter()
            .flat_map(|all| all.wanting(key, &kinds))
            .collect();
        let first = self.hooks.outbox.next;
        let record = HookRecord::Event(
            Arc::new(Event {
                key: key.clone(),
                what,
            }),
            first,
            endpoints,
        );
        self.hooks.outbox.apply(now, &record);
        self.replication.log(|| Record::Hook(record));
        self.offer(first, false, decisions);
    }

    fn offer(&self, first: u64, is_inherited: bool, decisions: &mut Vec<Decision>) {
        let Tenure { shard, fence, .. } = self.tenure;
        let jobs = self
            .hooks
            .outbox
            .jobs
            .range(first..)
            .map(|(_, job)| job.clone());
        decisions.extend(jobs.map(|job| {
            Decision::Offer(Offer {
                shard,
                fence,
                job,
                is_inherited,
            })
        }));
    }

    fn wants(&self, key: &ChannelKey, kinds: &[Kind]) -> bool {
        self.hooks
            .endpoints
            .as_ref()
            .is_some_and(|all| all.wanting(key, kinds).next().is_some())
    }

    fn is_occupied(&self, key: &ChannelKey) -> bool {
        self.followers(key).next().is_some() || self.rosters.contains_key(key)
    }
}
