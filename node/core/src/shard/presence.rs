//! The members of presence channels, and when the owner removes them without a request.
//!
//! Joins and leaves of members use the same sequence as publishes, and each change
//! of a roster is a publication in its channel. When a gateway dies, the owner
//! removes its members itself, after a grace period: the gateway may return with a
//! new incarnation and state them again.

mod members;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::GatewayRef;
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
    /// Ended incarnations of gateways, and when their members are removed. In order of time.
    leaving: VecDeque<(Timestamp, GatewayRef)>,
    /// The last channel from which the members of the first of them were removed.
    left_through: Option<ChannelKey>,
    /// This owner has received every member from its gateway.
    is_confirmed: bool,
    /// This owner knows all members.
    has_converged: bool,
}

impl Presence {
    /// This node begins to serve the shard, so gateways state their members to it.
    pub(super) fn begin(&mut self) {
        self.is_confirmed = false;
        self.has_converged = false;
    }

    /// Counts, once, how long it took until this owner knew all members.
    pub(super) fn converge(
        &mut self,
        now: Timestamp,
        gateways: &Gateways,
        rosters: &Rosters,
    ) -> Option<Count> {
        if self.has_converged || !gateways.have_all_stated(now) || !rosters.are_confirmed() {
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
        self.has_converged && self.leaving.is_empty()
    }

    /// Incarnations of gateways have ended. Their members are removed after the grace
    /// period, unless another incarnation states them before.
    pub(super) fn end_gateways(
        &mut self,
        now: Timestamp,
        rosters: &Rosters,
        has_ended: impl Fn(&GatewayRef) -> bool,
    ) {
        let ended = rosters.gateways().filter(|gateway| has_ended(gateway));
        for gateway in ended.collect::<BTreeSet<_>>() {
            if self.leaving.iter().all(|(_, leaving)| leaving != gateway) {
                self.leaving.push_back((now + GRACE, gateway.clone()));
            }
        }
    }

    /// Whether the grace period of any gateway is over.
    pub(super) fn has_leaving(&self, now: Timestamp) -> bool {
        self.leaving.front().is_some_and(|(due, _)| *due <= now)
    }

    /// The members in the next channel, of the first gateway whose grace period is over.
    pub(super) fn pop_leaving(
        &mut self,
        now: Timestamp,
        rosters: &Rosters,
    ) -> Option<Vec<MemberRef>> {
        let (_, ended) = self.leaving.front().filter(|(due, _)| *due <= now)?;
        let next = rosters.select_after(self.left_through.as_ref(), |gateway, _| gateway == ended);
        let (key, members) = next.unzip();
        if key.is_none() {
            self.leaving.pop_front();
        }
        self.left_through = key;
        Some(members.unwrap_or_default())
    }

    /// The members that an earlier owner knew, and whose gateway has never sent a beat to this
    /// owner. Such a gateway is not even reported as silent.
    pub(super) fn orphans(
        &mut self,
        now: Timestamp,
        census: &Census,
        rosters: &Rosters,
    ) -> Vec<MemberRef> {
        if self.is_confirmed || !census.has_listened(now, NEVER_HEARD) {
            return Vec::new();
        }
        self.is_confirmed = rosters.are_confirmed();
        rosters.select(|gateway, is_confirmed| !is_confirmed && !census.is_alive(gateway))
    }
}

#[cfg(test)]
mod tests;
