//! The rosters of all channels of a shard. Only a channel with members has one.

use std::collections::BTreeMap;
use std::ops::Bound;

use proto::channel::{ChannelKey, ChannelKind};
use proto::id::{AppId, ConnectionId, GatewayRef};
use proto::presence::Change;

use super::roster::Roster;
use crate::budget::{Account, Kind, Usage};

/// The members of each channel, with their memory.
#[derive(Debug, Default)]
pub(super) struct Rosters {
    by_key: BTreeMap<ChannelKey, Roster>,
    usage: Usage,
    by_gateway: MemberCounts,
    /// The number of members of each app that has any, without the users who have signed in.
    by_app: BTreeMap<AppId, usize>,
}

/// The numbers of unconfirmed and of confirmed members of each gateway that has any. With them, most
/// questions about gateways visit no channel.
#[derive(Debug, Default)]
struct MemberCounts(BTreeMap<GatewayRef, [usize; 2]>);

impl MemberCounts {
    fn add(&mut self, gateway: &GatewayRef, is_confirmed: bool) {
        let counts = match self.0.get_mut(gateway) {
            Some(counts) => counts,
            None => self.0.entry(gateway.clone()).or_default(),
        };
        counts[usize::from(is_confirmed)] += 1;
    }

    fn remove(&mut self, gateway: &GatewayRef, is_confirmed: bool) {
        let counts = self.0.get_mut(gateway).expect("each member is counted");
        counts[usize::from(is_confirmed)] -= 1;
        if *counts == [0; 2] {
            self.0.remove(gateway);
        }
    }
}

/// One connection in one roster.
#[derive(Debug)]
pub(super) struct MemberRef {
    pub(super) key: ChannelKey,
    pub(super) connection: ConnectionId,
    /// Whether its gateway has ended before it could state the member to this owner, as in the restart of
    /// a single server. Its client may need long to return.
    pub(super) is_orphan: bool,
}

impl MemberRef {
    /// A member whose gateway has reported its leave.
    pub(super) fn left((key, connection): (ChannelKey, ConnectionId)) -> Self {
        Self {
            key,
            connection,
            is_orphan: false,
        }
    }
}

fn account(roster: &Roster) -> Account {
    Account::of(Kind::Members, roster.memory())
}

fn selected(
    key: &ChannelKey,
    roster: &Roster,
    living: Option<&GatewayRef>,
    is_selected: impl Fn(&GatewayRef, bool) -> bool,
) -> Vec<MemberRef> {
    let member = |connection| MemberRef {
        key: key.clone(),
        connection,
        is_orphan: (roster.sources(Some(connection)))
            .any(|(gateway, is_confirmed)| !is_confirmed && Some(gateway) != living),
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

    pub(super) fn members_by_app(&self) -> impl Iterator<Item = (&AppId, usize)> {
        self.by_app.iter().map(|(app, members)| (app, *members))
    }

    /// Whether gateways have stated all members to this owner.
    pub(super) fn are_confirmed(&self) -> bool {
        self.gateways_of(|_, is_confirmed| !is_confirmed)
            .next()
            .is_none()
    }

    /// The gateways of the members that are selected by their gateway and by whether they are confirmed,
    /// each once, in order.
    pub(super) fn gateways_of(
        &self,
        is_selected: impl Fn(&GatewayRef, bool) -> bool,
    ) -> impl Iterator<Item = &GatewayRef> {
        self.by_gateway
            .0
            .iter()
            .filter_map(move |(gateway, counts)| {
                let has = |is_confirmed: bool| {
                    counts[usize::from(is_confirmed)] > 0 && is_selected(gateway, is_confirmed)
                };
                (has(false) || has(true)).then_some(gateway)
            })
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
        Some((key.clone(), selected(key, roster, None, &is_selected)))
    }

    /// The members of a gateway that it has not stated to this owner: they left while the shard
    /// had no owner, or belong to another incarnation.
    pub(super) fn unstated_by(&self, from: &GatewayRef) -> Vec<MemberRef> {
        let is_unstated =
            |of: &GatewayRef, is_confirmed: bool| of.id == from.id && (of != from || !is_confirmed);
        if self.gateways_of(is_unstated).next().is_none() {
            return Vec::new();
        }
        let all = self.by_key.iter();
        all.flat_map(|(key, roster)| selected(key, roster, Some(from), is_unstated))
            .collect()
    }

    /// Applies a change. `from` is the gateway that has reported it.
    pub(super) fn apply(&mut self, key: &ChannelKey, change: &Change, from: Option<&GatewayRef>) {
        match (change, from) {
            (Change::Came { member, .. }, Some(from)) => {
                self.change(key, Some(member.connection), |roster| {
                    roster.enter(member, from)
                });
            }
            // Only a gateway can report that a member has joined.
            (Change::Came { .. }, None) => {}
            (Change::Went { connection, .. }, _) => {
                self.change(key, Some(*connection), |roster| roster.exit(*connection));
            }
        }
    }

    /// A gateway has stated a member that is present.
    pub(super) fn confirm(&mut self, key: &ChannelKey, from: &GatewayRef, member: ConnectionId) {
        self.change(key, Some(member), |roster| roster.confirm(from, member));
    }

    /// The shard has a new owner, to which no gateway has stated members yet.
    pub(super) fn unconfirm(&mut self) {
        self.by_key.values_mut().for_each(Roster::unconfirm);
        for counts in self.by_gateway.0.values_mut() {
            *counts = [counts[0] + counts[1], 0];
        }
    }

    /// Replaces the roster of a channel. An empty one removes it.
    pub(super) fn replace(&mut self, key: &ChannelKey, new: Roster) {
        self.change(key, None, |roster| *roster = new);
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

    /// Applies a change that concerns one member, or else all members.
    fn change(
        &mut self,
        key: &ChannelKey,
        member: Option<ConnectionId>,
        change: impl FnOnce(&mut Roster),
    ) {
        let (stored_key, mut roster) = match self.by_key.remove_entry(key) {
            Some((stored_key, roster)) => (Some(stored_key), roster),
            None => (None, Roster::default()),
        };
        roster.lists_connections = key.channel.kind().lists_connections();
        let (before, members_before) = (account(&roster), roster.members());
        roster
            .sources(member)
            .for_each(|(gateway, is_confirmed)| self.by_gateway.remove(gateway, is_confirmed));
        change(&mut roster);
        roster
            .sources(member)
            .for_each(|(gateway, is_confirmed)| self.by_gateway.add(gateway, is_confirmed));
        self.usage
            .change(Some(&key.app), &before, &account(&roster));
        if key.channel.kind() != ChannelKind::User {
            let members = self.by_app.entry(key.app.clone()).or_default();
            *members = *members + roster.members() - members_before;
            if *members == 0 {
                self.by_app.remove(&key.app);
            }
        }
        if !roster.is_empty() {
            self.by_key
                .insert(stored_key.unwrap_or_else(|| key.clone()), roster);
        }
        assert_eq!(
            self.by_key.is_empty(),
            self.usage.total() == 0,
            "memory is counted for exactly the rosters that exist"
        );
        assert_eq!(
            self.by_key.is_empty(),
            self.by_gateway.0.is_empty(),
            "exactly the members that exist are counted"
        );
    }
}
