//! Which gateways are alive, and for how long this owner has received their reports.
//!
//! Gateways state their interest and their members to a new owner, and no message tells the owner
//! that the last gateway has done so. The owner therefore trusts its counts only after some time, and
//! when the digest of each live gateway has agreed with it once.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proto::id::GatewayRef;
use proto::time::Timestamp;

use crate::cluster::gateways::LiveGateways;
use crate::sharing::Sharing;

/// After this time, a node that has just started has received a beat from every live gateway.
const NODE_WARM_UP: Duration = Duration::from_secs(2);

/// One beat of each gateway, for which a new owner waits. If the process was paused, its earlier
/// list of gateways may be out of date.
const OWNER_WARM_UP: Duration = Duration::from_millis(500);

/// The least and the most time for which a new owner waits for the interest of all gateways.
const INTEREST_WARM_UP: Duration = Duration::from_secs(2);
const INTEREST_TIMEOUT: Duration = Duration::from_secs(20);

/// The live gateways, as the owner of a shard sees them.
#[derive(Debug, Default)]
pub(super) struct Census {
    live: Arc<LiveGateways>,
    /// When this owner began to serve the shard.
    pub(super) began: Option<Timestamp>,
    pub(super) sharing: Sharing,
    /// The gateways whose digests have agreed, until `has_all_interest`.
    agreed: BTreeSet<GatewayRef>,
    /// The number of the other live gateways.
    awaited: usize,
    has_all_interest: bool,
}

impl Census {
    pub(super) fn set_live(&mut self, live: Arc<LiveGateways>) {
        self.sharing.gateways = live.gateways.len();
        self.live = live;
        if self.awaits_interest() {
            self.awaited = self
                .live
                .gateways
                .iter()
                .filter(|gateway| !self.agreed.contains(gateway))
                .count();
        }
    }

    pub(super) fn awaits_interest(&self) -> bool {
        !self.has_all_interest
    }

    /// This owner has known all channels of a gateway.
    pub(super) fn add_agreed(&mut self, gateway: &GatewayRef) {
        if self.awaits_interest() && self.agreed.insert(gateway.clone()) && self.is_alive(gateway) {
            self.awaited -= 1;
        }
    }

    /// Returns [`Self::knows_interest`]. A gateway that starts later has no channels to join again.
    pub(super) fn settle(&mut self, now: Timestamp) -> bool {
        let knows_interest = self.knows_interest(now);
        if knows_interest {
            (self.agreed, self.awaited, self.has_all_interest) = (BTreeSet::new(), 0, true);
        }
        knows_interest
    }

    pub(super) fn live(&self) -> &LiveGateways {
        &self.live
    }

    pub(super) fn is_alive(&self, gateway: &GatewayRef) -> bool {
        self.live.gateways.contains(gateway)
    }

    /// Whether this owner has received every report of gateways for at least this time.
    pub(super) fn has_listened(&self, now: Timestamp, time: Duration) -> bool {
        let since = self.live.hears_since.zip(self.began);
        since.is_some_and(|(node, owner)| now.since(node.max(owner)) >= time)
    }

    /// Whether this owner knows the interest of all gateways.
    pub(super) fn knows_interest(&self, now: Timestamp) -> bool {
        self.has_listened(
            now,
            if self.awaited == 0 {
                INTEREST_WARM_UP
            } else {
                INTEREST_TIMEOUT
            },
        )
    }

    /// Whether the list of live gateways lacks none.
    pub(super) fn is_complete(&self, now: Timestamp) -> bool {
        let is_past =
            |since: Option<Timestamp>, time| since.is_some_and(|since| now.since(since) >= time);
        is_past(self.live.hears_since, NODE_WARM_UP) && is_past(self.began, OWNER_WARM_UP)
    }
}
