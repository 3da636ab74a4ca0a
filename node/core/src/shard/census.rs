//! Which gateways are alive, and for how long this owner has received their reports.
//!
//! Gateways state their interest and their members to a new owner, and no message tells the owner
//! that the last gateway has done so. The owner therefore trusts its counts only after some time.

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

/// After this time, a new owner has received the interest of every gateway.
const INTEREST_WARM_UP: Duration = Duration::from_secs(2);

/// The live gateways, as the owner of a shard sees them.
#[derive(Debug, Default)]
pub(super) struct Census {
    live: Arc<LiveGateways>,
    /// When this owner began to serve the shard.
    pub(super) began: Option<Timestamp>,
    pub(super) sharing: Sharing,
}

impl Census {
    pub(super) fn set_live(&mut self, live: Arc<LiveGateways>) {
        self.sharing.gateways = live.gateways.len();
        self.live = live;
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
        self.has_listened(now, INTEREST_WARM_UP)
    }

    /// Whether the list of live gateways lacks none.
    pub(super) fn is_complete(&self, now: Timestamp) -> bool {
        let is_past =
            |since: Option<Timestamp>, time| since.is_some_and(|since| now.since(since) >= time);
        is_past(self.live.hears_since, NODE_WARM_UP) && is_past(self.began, OWNER_WARM_UP)
    }
}
