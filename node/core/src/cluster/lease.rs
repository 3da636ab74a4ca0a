//! Leases: permission to serve for a limited time.
//!
//! A **node lease** comes from the Raft leader. Without one a node serves nothing, so a
//! shard without a standby can get a new owner after the lease of the previous owner has
//! ended. The holder counts from when it *sent* the renewal. The leader counts from when
//! the renewal arrived, and slightly longer. The holder's end therefore comes first,
//! however long messages take, as long as the rates of the two clocks differ by at most
//! [`DRIFT_PERCENT`]. The leader grants only after a quorum round that began after the
//! renewal arrived, so a deposed leader grants nothing.
//!
//! A **pair lease** comes from a standby with each confirmation. Without it the owner does not
//! serve the shards of that standby, so the standby can be promoted without asking the owner.
//!
//! The leader renews its own lease in the same way as other nodes.
//!
//! So two nodes never serve one shard:
//!
//! - The old owner checks both leases before a decision passes the gate
//!   (`shard/replication/gate.rs`), and again before it is sent (`serving/outbound/late.rs`).
//! - A promoted standby waits for the end of the pair lease, unless the owner has stopped and released
//!   the shard to it, as in a planned move (`serving/replicas/takeover.rs`).
//! - A shard without a standby gets another owner only after the node lease or the process of its
//!   owner has ended (`cluster/placement.rs`).
//! - What is still on its way carries the old fence, and gateways drop it once they know the new one
//!   (`edge/links.rs` of the gateway).

mod pair;
mod table;

use std::collections::BTreeMap;
use std::time::Duration;

use proto::time::Timestamp;

pub use pair::{
    PAIR_BEAT, PAIR_BEAT_IDLE, PAIR_LEASE, PAIR_LEASE_AT_STANDBY, PAIR_LOST, PairLease,
    ROUND_TRIP_MAX, may_serve_from,
};
pub use table::{Grant, LeaseTable, NODE_LEASE_AT_LEADER, ROUND_PACE};

/// Duration of a node lease from when its renewal was sent.
pub const NODE_LEASE: Duration = Duration::from_millis(3_000);
/// How often a node renews its lease.
pub const RENEW_PACE: Duration = Duration::from_millis(500);
/// Largest difference between the rates of two clocks.
pub const DRIFT_PERCENT: u64 = 1;

/// The time by another clock in which a lease has certainly ended, with some extra time for
/// rounding and for the delay between two instructions.
const fn by_another_clock(lease: Duration, more: Duration) -> Duration {
    let lease = lease.as_millis() as u64;
    let drift = (lease * DRIFT_PERCENT).div_ceil(100);
    Duration::from_millis(lease + drift + more.as_millis() as u64)
}

/// The node lease, at its holder.
#[derive(Debug, Default)]
pub struct NodeLease {
    asked: u64,
    /// When the renewals were sent whose answers still matter.
    sent: BTreeMap<u64, Timestamp>,
    held: Vec<HeldLease>,
}

/// A lease that holds until this time, for a node that has applied the log up to this
/// index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct HeldLease {
    until: Timestamp,
    applied: u64,
}

impl HeldLease {
    /// Whether this lease makes the other one redundant.
    fn covers(&self, other: &Self) -> bool {
        self.until >= other.until && self.applied <= other.applied
    }
}

impl NodeLease {
    /// Records that a renewal is sent now. Returns its number.
    pub fn renew(&mut self, now: Timestamp) -> u64 {
        self.sent.retain(|_, sent| now < *sent + NODE_LEASE);
        self.asked += 1;
        self.sent.insert(self.asked, now);
        self.asked
    }

    /// Records that a leader has granted a renewal. `applied` is the read index of its
    /// quorum round. It does not matter which leader it was or how late the answer is:
    /// earlier grants stay valid, and this one ends relative to its own renewal.
    pub fn granted(&mut self, renewal: u64, applied: u64) {
        let Some(sent) = self.sent.get(&renewal) else {
            return;
        };
        // Counted from the request, which was sent before the leader began to count. Time on the
        // way then shortens this lease, and never extends it beyond the end that the leader
        // assumes.
        let until = *sent + NODE_LEASE;
        let new = HeldLease { until, applied };
        // A longer lease can need a log entry that this node has not applied yet. The shorter one
        // bridges that time, so both are kept.
        if !self.held.iter().any(|held| held.covers(&new)) {
            self.held.retain(|held| !new.covers(held));
            self.held.push(new);
        }
        // Leases that ended long ago are dropped here.
        let newest = self.sent.values().max().copied().unwrap_or(*sent);
        self.held.retain(|held| held.until > newest);
    }

    /// The end of the lease for a node that has applied this much. If it is in the past, or
    /// `None`, the node has no lease.
    pub fn until(&self, applied: u64) -> Option<Timestamp> {
        // The leader may have given shards away in the entries up to that index. A node that has
        // not applied them would still serve those shards.
        let usable = self.held.iter().filter(|held| held.applied <= applied);
        usable.map(|held| held.until).max()
    }

    /// Whether the node lease allows to serve.
    pub fn holds(&self, now: Timestamp, applied: u64) -> bool {
        self.until(applied).is_some_and(|until| now < until)
    }
}

#[cfg(test)]
mod tests;
