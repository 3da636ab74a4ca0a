//! The rosters of all channels of a shard. Only a channel with members has one.

use std::collections::BTreeMap;
use std::ops::Bound;

use proto::channel::ChannelKey;
use proto::id::{ConnectionId, GatewayRef};
use proto::presence::Change;

use super::roster::Roster;
use crate::budget::{Account, Kind, Usage};

/// The members of each channel, with their memory.
#[derive(Debug, Default)]
pub(super) struct Rosters {
    by_key: BTreeMap<ChannelKey, Roster>,
    usage: Usage,
}

/// One connection in one roster.
#[derive(Debug)]
pub(super) struct MemberRef {
    pub(super) key: ChannelKey,
    pub(super) connection: ConnectionId,
}

fn account(roster: &Roster) -> Account {
    Account::of(Kind::Members, roster.memory())
}

fn selected(
    key: &ChannelKey,
    roster: &Roster,
    is_selected: impl Fn(&GatewayRef, bool) -> bool,
) -> Vec<MemberRef> {
    let member = |connection| MemberRef {
        key: key.clone(),
        connection,
    };
    roster.select(is_selected).into_iter().map(member).collect()
}

impl Rosters {
    pub(super) fn get(&self, key: &ChannelKey) -> Option<&Roster> {
        self.by_key.get(key)
    }

    pub(super) fn contains(&self, key: &ChannelKey) -> bool {
        self.by_key.contains_key(key)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_key.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&ChannelKey, &Roster)> {
        self.by_key.iter()
    }

    /// Whether gateways have stated all members to this owner.
    pub(super) fn are_confirmed(&self) -> bool {
        self.by_key.values().all(Roster::is_confirmed)
    }

    /// The gateway of each member.
    pub(super) fn gateways(&self) -> impl Iterator<Item = &GatewayRef> {
        self.by_key.values().flat_map(Roster::gateways)
    }

    /// Selects members by their gateway and by whether they are confirmed, in a fixed order.
    pub(super) fn select(&self, is_selected: impl Fn(&GatewayRef, bool) -> bool) -> Vec<MemberRef> {
        let all = self.by_key.iter();
        all.flat_map(|(key, roster)| selected(key, roster, &is_selected))
            .collect()
    }

    /// The first channel after this one, with its selected members.
    pub(super) fn select_after(
        &self,
        after: Option<&ChannelKey>,
        is_selected: impl Fn(&GatewayRef, bool) -> bool,
    ) -> Option<(ChannelKey, Vec<MemberRef>)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let (key, roster) = self
            .by_key
            .range::<ChannelKey, _>((from, Bound::Unbounded))
            .next()?;
        Some((key.clone(), selected(key, roster, &is_selected)))
    }

    /// The members of a gateway that it has not stated to this owner: they left while the shard
    /// had no owner, or belong to another incarnation.
    pub(super) fn unstated_by(&self, from: &GatewayRef) -> Vec<MemberRef> {
        self.select(|of, is_confirmed| of.id == from.id && (of != from || !is_confirmed))
    }

    /// Applies a change. `from` is the gateway that has reported it.
    pub(super) fn apply(&mut self, key: &ChannelKey, change: &Change, from: Option<&GatewayRef>) {
        match (change, from) {
            (Change::Came { member, .. }, Some(from)) => {
                self.change(key, |roster| roster.enter(member, from));
            }
            // Only a gateway can report that a member has joined.
            (Change::Came { .. }, None) => {}
            (Change::Went { connection, .. }, _) => {
                self.change(key, |roster| roster.exit(*connection));
            }
        }
    }

    /// A gateway has stated a member that is present.
    pub(super) fn confirm(&mut self, key: &ChannelKey, from: &GatewayRef, member: ConnectionId) {
        if let Some(roster) = self.by_key.get_mut(key) {
            roster.confirm(from, member);
        }
    }

    /// The shard has a new owner, to which no gateway has stated members yet.
    pub(super) fn unconfirm(&mut self) {
        self.by_key.values_mut().for_each(Roster::unconfirm);
    }

    /// Replaces the roster of a channel. An empty one removes it.
    pub(super) fn replace(&mut self, key: &ChannelKey, new: Roster) {
        self.change(key, |roster| *roster = new);
    }

    pub(super) fn usage(&self) -> &Usage {
        &self.usage
    }

    /// The memory of all rosters, without trusting the sum.
    pub(super) fn recount(&self, usage: &mut Usage) {
        for (key, roster) in &self.by_key {
            usage.add(Some(&key.app), &account(roster));
        }
    }

    fn change(&mut self, key: &ChannelKey, change: impl FnOnce(&mut Roster)) {
        let (stored_key, mut roster) = match self.by_key.remove_entry(key) {
            Some((stored_key, roster)) => (Some(stored_key), roster),
            None => (None, Roster::default()),
        };
        roster.lists_connections = key.channel.kind().lists_connections();
        let before = account(&roster);
        change(&mut roster);
        self.usage
            .change(Some(&key.app), &before, &account(&roster));
        if !roster.is_empty() {
            self.by_key
                .insert(stored_key.unwrap_or_else(|| key.clone()), roster);
        }
        assert_eq!(
            self.by_key.is_empty(),
            self.usage.total() == 0,
            "memory is counted for exactly the rosters that exist"
        );
    }
}
