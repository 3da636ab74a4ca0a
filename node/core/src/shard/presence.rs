//! The members of presence channels, and when the owner removes them without a request.
//!
//! Joins and leaves of members use the same sequence as publishes, and each change
//! of a roster is a publication in its channel. When a gateway dies, the owner
//! removes its members itself, after a grace period: the gateway may return with a
//! new incarnation and state them again.
//!
//! An owner that has lost a roster does not know whether a user has another connection, until all
//! gateways have stated their members. Until then it withholds the leave of the last known one.

mod members;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::{ConnectionId, GatewayRef};
use proto::presence::Member;
use proto::time::Timestamp;

use super::census::Census;
use super::effect::Count;
use super::gateways::Gateways;
use super::rosters::{MemberRef, Rosters};
pub(super) use members::Members;

/// How long the owner waits for a gateway to return before it removes its members.
const GRACE: Duration = Duration::from_secs(2);

/// After this time, a gateway that has never sent anything to this owner counts as
/// dead, like one that has been silent for as long.
const NEVER_HEARD: Duration = Duration::from_secs(60);

/// How far an owner can trust its rosters, and whose members it is going to remove.
#[derive(Debug, Default)]
pub(super) struct Presence {
    /// In order of time.
    leaving: VecDeque<Removal>,
    /// This owner has received every member from its gateway.
    is_confirmed: bool,
    /// This owner knows all members.
    has_converged: bool,
    pub(super) lost: LostRosters,
    /// Some gateways may not have stated their members yet.
    awaits_members: bool,
    /// Members that have left, and stay in their rosters while members are awaited.
    withheld: BTreeSet<(ChannelKey, ConnectionId)>,
}

/// The rosters in which a new owner may lack the members of other gateways.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LostRosters {
    /// The node runs alone, with its only gateway.
    #[default]
    None,
    /// Those of channels without a standby.
    Unreplicated,
    /// The shard has begun without its state, or with a part of it.
    Any,
}

/// The removal of a gateway's members, one channel after the other.
#[derive(Debug)]
struct Removal {
    due: Timestamp,
    gateway: GatewayRef,
    reason: Absence,
    /// The last channel that was visited.
    after: Option<ChannelKey>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// The incarnation has ended.
    Ended,
    /// The gateway is silent. If it returns, its remaining members stay.
    Silent,
    /// This owner has never received a beat. Members that the gateway states meanwhile stay.
    NeverHeard,
}

impl Absence {
    fn removes(self, is_confirmed: bool) -> bool {
        self != Self::NeverHeard || !is_confirmed
    }
}

impl Presence {
    /// This node begins to serve the shard, so gateways state their members to it.
    pub(super) fn begin(&mut self) {
        self.is_confirmed = false;
        self.has_converged = false;
        self.awaits_members = true;
    }

    /// Counts, once, how long it took until this owner knew all members.
    pub(super) fn converge(
        &mut self,
        now: Timestamp,
        gateways: &Gateways,
        rosters: &Rosters,
    ) -> Option<Count> {
        // A roster from the previous owner can have members that left during the failover, and lack
        // those that came. Only their gateways know.
        if self.has_converged || !gateways.have_all_stated(now) {
            return None;
        }
        self.awaits_members = false;
        if !rosters.are_confirmed() {
            return None;
        }
        self.has_converged = true;
        let began = gateways.census.began.filter(|_| !rosters.is_empty())?;
        Some(Count::PresenceConverged(now.since(began)))
    }

    pub(super) fn has_converged(&self) -> bool {
        self.has_converged
    }

    /// Whether all members are known, and none waits for its removal.
    pub(super) fn is_settled(&self) -> bool {
        self.has_converged && self.leaving.is_empty() && self.withheld.is_empty()
    }

    /// Whether another gateway may yet state members that a roster lacks.
    fn may_lack_members(&self, is_unreplicated: bool) -> bool {
        self.awaits_members
            && match self.lost {
                LostRosters::None => false,
                LostRosters::Unreplicated => is_unreplicated,
                LostRosters::Any => true,
            }
    }

    /// A member whose leave is withheld has entered again. Returns it, if it has to leave first because
    /// it is not the same user.
    pub(super) fn revive(
        &mut self,
        key: &ChannelKey,
        member: &Member,
        rosters: &Rosters,
    ) -> Option<MemberRef> {
        if self.withheld.is_empty() {
            return None;
        }
        let withheld = self.withheld.take(&(key.clone(), member.connection))?;
        (!rosters.get(key)?.has(member)).then(|| MemberRef::left(withheld))
    }

    /// Incarnations of gateways have ended. Their members are removed after the grace
    /// period, unless another incarnation states them before.
    pub(super) fn end_gateways(
        &mut self,
        now: Timestamp,
        rosters: &Rosters,
        has_ended: impl Fn(&GatewayRef) -> bool,
    ) {
        self.remove_at(now + GRACE, Absence::Ended, rosters, has_ended);
    }

    /// Begins to remove the members of a gateway that has been silent for too long.
    pub(super) fn forget(&mut self, now: Timestamp, rosters: &Rosters, silent: &GatewayRef) {
        self.remove_at(now, Absence::Silent, rosters, |gateway| gateway == silent);
    }

    /// A gateway that was silent has returned.
    pub(super) fn keep(&mut self, gateway: &GatewayRef) {
        // A removal that waits because the incarnation has ended stays: those connections are
        // closed.
        self.leaving
            .retain(|removal| removal.reason != Absence::Silent || removal.gateway != *gateway);
    }

    /// Begins to remove the members that an earlier owner knew, and whose gateway has never sent a beat
    /// to this owner. Such a gateway is not even reported as silent.
    pub(super) fn remove_orphans(&mut self, now: Timestamp, census: &Census, rosters: &Rosters) {
        if !self.is_confirmed && census.has_listened(now, NEVER_HEARD) {
            self.is_confirmed = rosters.are_confirmed();
            self.remove_at(now, Absence::NeverHeard, rosters, |gateway| {
                !census.is_alive(gateway)
            });
        }
    }

    fn remove_at(
        &mut self,
        due: Timestamp,
        reason: Absence,
        rosters: &Rosters,
        is_absent: impl Fn(&GatewayRef) -> bool,
    ) {
        for gateway in rosters
            .gateways_of(|gateway, is_confirmed| reason.removes(is_confirmed) && is_absent(gateway))
        {
            let is_same =
                |removal: &Removal| removal.reason == reason && removal.gateway == *gateway;
            if !self.leaving.iter().any(is_same) {
                let at = self.leaving.partition_point(|removal| removal.due <= due);
                self.leaving.insert(
                    at,
                    Removal {
                        due,
                        gateway: gateway.clone(),
                        reason,
                        after: None,
                    },
                );
            }
        }
    }

    /// Whether any members are to be removed now.
    pub(super) fn has_leaving(&self, now: Timestamp) -> bool {
        let is_due = |removal: &Removal| removal.due <= now;
        self.leaving.front().is_some_and(is_due)
            || !self.awaits_members && !self.withheld.is_empty()
    }

    /// A member whose leave was withheld, or the members in the next channel of the first removal that
    /// is due.
    pub(super) fn pop_leaving(
        &mut self,
        now: Timestamp,
        rosters: &Rosters,
    ) -> Option<Vec<MemberRef>> {
        if !self.awaits_members
            && let Some(withheld) = self.withheld.pop_first()
        {
            return Some(vec![MemberRef::left(withheld)]);
        }
        let removal = self
            .leaving
            .front_mut()
            .filter(|removal| removal.due <= now)?;
        let is_removed = |gateway: &GatewayRef, is_confirmed| {
            *gateway == removal.gateway && removal.reason.removes(is_confirmed)
        };
        let (key, members) = rosters
            .select_after(removal.after.as_ref(), is_removed)
            .unzip();
        match key {
            Some(key) => removal.after = Some(key),
            None => drop(self.leaving.pop_front()),
        }
        Some(members.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
