//! The conditions that an owner's leases show.

use std::collections::BTreeMap;

use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};

use crate::core::cluster::lease::ROUND_TRIP_MAX;
use crate::core::shard::replication::Leases;

pub(super) fn observe(now: Timestamp, leases: &Leases) {
    let (mut slow, mut overloaded) = (BTreeMap::new(), BTreeMap::new());
    for (node, pair) in &leases.pairs {
        if pair.is_slow(now) {
            let cause = format!(
                "its answers take more than {} ms",
                ROUND_TRIP_MAX.as_millis()
            );
            slow.insert(node.id.to_string(), cause);
        } else if leases.is_congested(now, node) && !pair.is_lost(now) {
            let cause = "publications wait for more than a second until they can be sent to it";
            overloaded.insert(node.id.to_string(), cause.to_owned());
        }
    }
    conditions::replace(of_nodes::STANDBY_SLOW, &slow);
    conditions::replace(of_nodes::STANDBY_OVERLOADED, &overloaded);
}
