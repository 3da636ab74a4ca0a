//! The channels of a shard, with all that an owner and its standbys keep for each.
//!
//! A channel has state while it has history, followers, members or a cached event. After that, a
//! tombstone keeps its last position.
//!
//! The **repair log** covers the last ten seconds of publications of all channels,
//! whatever their namespaces keep. The publications are in the channels' histories,
//! and the log determines when they may be dropped. A gateway that has lost a
//! message on the bus can get it again from there; clients never see the log.

mod expiry;
mod memory;
mod records;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use indexmap::IndexMap;
use proto::channel::ChannelKey;
use proto::format::Format;
use proto::id::{GatewayId, GatewayRef, Incarnation};
use proto::message::Refusal;
use proto::namespace::{Namespaces, Standby};
use proto::position::{Epoch, Offset, Position};
use proto::publication::Publication;
use proto::recent::RecentPublications;
use proto::rules::Source;
use proto::time::{Timers, Timestamp};

use super::Tenure;
use super::caches::Caches;
use super::channel::Channel;
use super::epochs::Epochs;
use super::interest::{Change, Interest};
use super::record::Record;
use super::replication::Replication;
use super::roster::Roster;
use super::rosters::Rosters;
use super::tombstones::Tombstones;
use crate::budget::{Account, Usage};
pub(super) use records::Append;

/// Most channels of one shard; more are refused. With 1,024 shards this allows 67
/// million channels in a cluster.
pub(super) const CHANNELS_MAX: usize = 65_536;

/// How long the repair log keeps a publication. Longer than a restart of the bus,
/// and than a gateway needs to notice a gap in a link.
const REPAIR_AGE: Duration = Duration::from_secs(10);

/// Most bytes of one shard's repair log. Beyond it, the log covers less time.
pub(super) const REPAIR_BYTES_MAX: usize = 4 * 1_024 * 1_024;

/// The channels that have state, and the last positions of those that had.
#[derive(Debug)]
pub(super) struct Channels {
    pub(super) namespaces: Arc<Namespaces>,
    /// The format in which the shard writes records and answers.
    pub(super) format: Format,
    by_key: IndexMap<ChannelKey, Channel>,
    pub(super) rosters: Rosters,
    pub(super) caches: Caches,
    pub(super) tombstones: Tombstones,
    pub(super) epochs: Epochs,
    repair: RecentPublications<ChannelKey>,
    timers: Timers<ChannelKey>,
    /// The memory of `by_key`.
    usage: Usage,
    /// The number of (gateway, channel) pairs that receive publications.
    interest: usize,
    /// Whether a gateway has ever joined or left a channel here. A standby has no interest.
    has_rows: bool,
    /// Whether a channel has arrived that the namespaces of this node replicate differently.
    has_foreign: bool,
    has_fed: bool,
    /// No owner serves the shard, or gateways are still joining a new one. The repair log then keeps
    /// its publications, and idle channels stay.
    awaits_gateways: bool,
    /// The number of channels that a new owner has not given a timer yet.
    unscheduled: usize,
}

/// A channel with the parts that a change of it affects.
pub(super) struct OpenChannel<'a> {
    key: &'a ChannelKey,
    pub(super) channel: &'a mut Channel,
    namespaces: &'a Namespaces,
    caches: &'a mut Caches,
    repair: &'a mut RecentPublications<ChannelKey>,
    usage: &'a mut Usage,
    interest: &'a mut usize,
    has_rows: &'a mut bool,
}

impl Channels {
    pub(super) fn new(namespaces: Arc<Namespaces>) -> Self {
        Self {
            namespaces,
            format: Format::One,
            by_key: IndexMap::new(),
            rosters: Rosters::default(),
            caches: Caches::default(),
            tombstones: Tombstones::default(),
            epochs: Epochs::default(),
            repair: RecentPublications::new(REPAIR_BYTES_MAX, REPAIR_AGE),
            timers: Timers::default(),
            usage: Usage::default(),
            interest: 0,
            has_rows: false,
            has_foreign: false,
            has_fed: false,
            awaits_gateways: false,
            unscheduled: 0,
        }
    }

    pub(super) fn check_invariants(&self) {
        for (key, channel) in self.iter() {
            channel.check_invariants();
            assert!(!self.tombstones.contains(key), "{key:?} has a tombstone");
        }
        let followers = self.iter().flat_map(|(_, it)| it.interest.followers());
        assert_eq!(followers.count(), self.interest, "the count of interest");
    }

    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn interest(&self) -> usize {
        self.interest
    }

    pub(super) fn get(&self, key: &ChannelKey) -> Option<&Channel> {
        self.by_key.get(key)
    }

    /// The channel at an index. Indexes change as [`proto::quota::Quota::next_index`] allows.
    pub(super) fn at(&self, index: usize) -> Option<(&ChannelKey, &Channel)> {
        self.by_key.get_index(index)
    }

    pub(super) fn has_rows(&self) -> bool {
        self.has_rows
    }

    /// All channels, in an order that must decide nothing.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&ChannelKey, &Channel)> {
        self.by_key.iter()
    }

    /// The keys of the selected channels, in order.
    pub(super) fn keys(
        &self,
        is_selected: impl Fn(&ChannelKey, &Channel) -> bool,
    ) -> Vec<ChannelKey> {
        let selected = self
            .iter()
            .filter(|(key, channel)| is_selected(key, channel));
        let mut keys: Vec<ChannelKey> = selected.map(|(key, _)| key.clone()).collect();
        keys.sort_unstable();
        keys
    }

    /// The epochs of all channels and tombstones.
    pub(super) fn epochs_in_use(&self) -> impl Iterator<Item = Epoch> {
        let current = self.by_key.values().map(|channel| channel.position().epoch);
        current.chain(self.tombstones.epochs())
    }

    /// An epoch in use, and those that it continues.
    pub(super) fn with_earlier(&self, epoch: Epoch) -> impl Iterator<Item = Epoch> {
        let earlier = self.epochs.branches(epoch).iter();
        earlier.map(|point| point.epoch).chain([epoch])
    }

    /// The branch points of a channel, the oldest first.
    pub(super) fn branches(&self, channel: &Channel) -> &[Position] {
        self.epochs.branches(channel.position().epoch)
    }

    /// Whether a channel that an external source feeds has had state here.
    pub(super) fn has_fed(&self) -> bool {
        self.has_fed
    }

    /// The gateways that follow a channel, with the number of subscribers that each last reported.
    pub(super) fn followers(
        &self,
        key: &ChannelKey,
    ) -> impl Iterator<Item = (&GatewayRef, u32)> + use<'_> {
        let channel = self.get(key).into_iter();
        channel.flat_map(|channel| channel.interest.followers())
    }

    /// The sum of the subscribers that gateways last reported for a channel.
    pub(super) fn subscribers(&self, key: &ChannelKey) -> u32 {
        let counts = self.followers(key).map(|(_, count)| count);
        counts.fold(0, u32::saturating_add)
    }

    /// Whether a channel has followers or members.
    pub(super) fn is_occupied(&self, key: &ChannelKey) -> bool {
        self.followers(key).next().is_some() || self.rosters.contains(key)
    }

    /// The channels with followers or members, in any order.
    pub(super) fn occupied(&self) -> impl Iterator<Item = &ChannelKey> {
        let occupied = self.iter().filter(|(key, channel)| {
            channel.interest.followers().next().is_some() || self.rosters.contains(key)
        });
        occupied.map(|(key, _)| key)
    }

    /// The state of a channel at the owner. Creates it if there is none.
    pub(super) fn open<'a>(
        &'a mut self,
        key: &'a ChannelKey,
        tenure: &Tenure,
        replication: &mut Replication,
    ) -> Result<OpenChannel<'a>, Refusal> {
        let index = match self.by_key.get_index_of(key) {
            Some(index) => index,
            None => {
                self.create(key, tenure, replication)?;
                self.by_key.len() - 1
            }
        };
        Ok(OpenChannel {
            key,
            channel: &mut self.by_key[index],
            namespaces: &self.namespaces,
            caches: &mut self.caches,
            repair: &mut self.repair,
            usage: &mut self.usage,
            interest: &mut self.interest,
            has_rows: &mut self.has_rows,
        })
    }

    /// Gives a channel a new epoch. Its offsets continue. `named`: a branch that names this epoch follows.
    pub(super) fn replace_epoch(
        &mut self,
        key: &ChannelKey,
        tenure: &Tenure,
        named: Option<Epoch>,
    ) {
        let Some(channel) = self.by_key.get_mut(key) else {
            return;
        };
        let (after, offset) = (self.epochs.mint(tenure), channel.position().offset.next());
        let before = channel.replace_epoch(after);
        if let Some(epoch) = named {
            self.epochs
                .branch(before, after, Position { epoch, offset });
        }
    }

    /// Removes a gateway's interest in a channel by incarnation and version. Returns whether the
    /// gateway has received its publications.
    pub(super) fn drop_interest(
        &mut self,
        now: Timestamp,
        key: &ChannelKey,
        gateway: &GatewayId,
        is_dropped: impl Fn(Incarnation, u64) -> bool,
    ) -> bool {
        let Some(channel) = self.by_key.get_mut(key) else {
            return false;
        };
        let forget = |channel: &mut Channel| channel.interest.forget(gateway, &is_dropped);
        let has_ended = channel.change(key, &mut self.usage, forget) == Change::Ended;
        self.interest -= usize::from(has_ended);
        if channel.is_idle() {
            self.schedule(now, key);
        }
        has_ended
    }

    /// Replaces a channel by a new one with the same followers and another epoch.
    pub(super) fn restart(
        &mut self,
        key: &ChannelKey,
        tenure: &Tenure,
        replication: &mut Replication,
    ) {
        let Some(channel) = self.by_key.get_mut(key) else {
            return;
        };
        let interest = channel.change(key, &mut self.usage, |channel| {
            std::mem::take(&mut channel.interest)
        });
        replication.log(|| Record::Forget { key: key.clone() });
        self.discard(std::slice::from_ref(key));
        // The old channel has made room for the new one.
        if let Ok(OpenChannel { channel, usage, .. }) = self.open(key, tenure, replication) {
            channel.change(key, usage, |channel| channel.interest = interest);
        }
    }

    fn create(
        &mut self,
        key: &ChannelKey,
        tenure: &Tenure,
        replication: &mut Replication,
    ) -> Result<(), Refusal> {
        if self.by_key.len() >= CHANNELS_MAX {
            return Err(Refusal::Overloaded);
        }
        let is_unreplicated = self.namespaces.rules(key).standby == Standby::None;
        let last = self.tombstones.take(key);
        let mut channel = match last {
            Some(last) if last.is_unreplicated == is_unreplicated => {
                let (mut channel, end) = (
                    Channel::resumed(last.position),
                    last.position.offset.next().0,
                );
                channel.add_skipped(end.saturating_sub(last.skipped.into())..end);
                channel
            }
            _ => Channel::new(self.epochs.mint(tenure), self.tombstones.is_forgetful()),
        };
        channel.is_unreplicated = is_unreplicated;
        channel.is_unfollowed = true;
        if !is_unreplicated {
            replication.log(|| Record::Create {
                key: key.clone(),
                position: channel.position(),
                forgetful: channel.is_forgetful(),
            });
            if let Some(skipped) = channel.skipped_record(key, None) {
                replication.log(|| skipped);
            }
        } else if last.is_some_and(|last| !last.is_unreplicated) {
            replication.log(|| Record::Forget { key: key.clone() });
        }
        self.insert(key, channel);
        Ok(())
    }

    /// Adds a channel, in place of any other with this name.
    fn insert(&mut self, key: &ChannelKey, mut channel: Channel) {
        let rules = self.namespaces.rules(key);
        self.has_foreign |= channel.is_unreplicated != (rules.standby == Standby::None);
        channel.is_durable = rules.is_durable;
        channel.is_never_evicted = rules.is_durable && rules.asks_for_disk;
        channel.set_kind(rules.access);
        if let Some(most) = self.namespaces.uncounted_max {
            channel.set_uncounted_max(most);
        }
        channel.is_cache = rules.is_cache;
        channel.is_fed = matches!(rules.source, Source::Feed { .. });
        self.has_fed |= channel.is_fed;
        let after = channel.account(key);
        let replaced = self.by_key.insert(key.clone(), channel);
        let before = replaced.map_or_else(Account::default, |replaced| replaced.account(key));
        self.usage.change(Some(&key.app), &before, &after);
    }

    /// Removes a channel with its members and its cached event. `false`: there is none.
    fn remove(&mut self, key: &ChannelKey) -> bool {
        self.caches.remove(key);
        self.rosters.replace(key, Roster::default());
        let Some(channel) = self.by_key.swap_remove(key) else {
            return false;
        };
        self.usage
            .change(Some(&key.app), &channel.account(key), &Account::default());
        assert_eq!(
            self.by_key.is_empty(),
            self.usage.total() == 0,
            "memory is counted for exactly the channels that exist"
        );
        true
    }

    /// Removes channels with their part of the repair log, and leaves no tombstones.
    pub(super) fn discard(&mut self, keys: &[ChannelKey]) {
        let has_repairs = keys
            .iter()
            .filter_map(|key| self.get(key))
            .any(|channel| channel.holds(channel.position().offset));
        let removed: HashSet<&ChannelKey> = keys.iter().filter(|key| self.remove(key)).collect();
        if has_repairs {
            self.repair.drop_all(|key| removed.contains(key));
        }
    }
}

impl OpenChannel<'_> {
    /// Gives a publication the next offset, and keeps it in history, cache and repair log. `clock`
    /// is the time by which publications age.
    pub(super) fn append(
        &mut self,
        now: Timestamp,
        clock: Timestamp,
        is_unfollowed: bool,
        make: impl FnOnce(Offset) -> Publication,
    ) -> Arc<Publication> {
        let limits = self.namespaces.rules(self.key).history;
        let publication = self.channel.change(self.key, self.usage, |channel| {
            channel.is_unfollowed = is_unfollowed;
            channel.append(clock, limits, make)
        });
        if self.channel.is_cache {
            self.caches.keep(now, self.key, &publication);
        }
        self.repair.push(
            clock,
            self.key.clone(),
            publication.offset,
            publication.bytes(),
        );
        publication
    }

    /// Applies a join or a leave.
    pub(super) fn change_interest(self, set: impl FnOnce(&mut Interest) -> Change) -> Change {
        *self.has_rows = true;
        let set = |channel: &mut Channel| set(&mut channel.interest);
        let change = self.channel.change(self.key, self.usage, set);
        match change {
            Change::Began => *self.interest += 1,
            Change::Ended => *self.interest -= 1,
            Change::Same | Change::Stale => {}
        }
        change
    }
}

#[cfg(test)]
impl Channels {
    pub(super) fn capacity(&self) -> usize {
        self.by_key.capacity()
    }

    pub(super) fn repair_log(&self) -> &RecentPublications<ChannelKey> {
        &self.repair
    }
}
