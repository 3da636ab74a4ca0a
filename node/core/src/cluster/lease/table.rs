//! The node leases, at the leader.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::NodeRef;
use proto::time::Timestamp;
use serde::{Deserialize, Serialize};

use super::{NODE_LEASE, by_another_clock};
use crate::cluster::Cluster;

/// Time after the arrival of a renewal in which the lease may still be valid.
pub const NODE_LEASE_AT_LEADER: Duration = by_another_clock(NODE_LEASE, Duration::from_millis(20));
/// Shortest time between the starts of two quorum rounds.
pub const ROUND_PACE: Duration = Duration::from_millis(100);

/// The leases that may still be valid. Every node that can become leader has such a table,
/// and uses it after it was [`elected`](Self::elected).
#[derive(Debug, Default)]
pub struct LeaseTable {
    elected: Option<Timestamp>,
    /// Renewals that have arrived since the last round began.
    waiting: BTreeMap<NodeRef, Renewal>,
    /// Renewals that arrived before the current round.
    round: Option<BTreeMap<NodeRef, Renewal>>,
    round_began: Option<Timestamp>,
    /// Sorted by time. No lease in a list makes another one redundant.
    granted: BTreeMap<NodeRef, Vec<GrantedLease>>,
    withheld: BTreeSet<NodeRef>,
}

#[derive(Debug, Clone, Copy)]
struct Renewal {
    renewal: u64,
    received: Timestamp,
}

/// A lease that was granted.
#[derive(Debug, Clone, Copy)]
struct GrantedLease {
    until: Timestamp,
    /// The holder must have applied the log up to this index to use it.
    applied: u64,
}

/// A granted renewal, as sent to the node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    /// The holder.
    pub node: NodeRef,
    /// The number of the renewal.
    pub renewal: u64,
    /// The index that the holder must have applied to use the lease.
    pub applied: u64,
}

impl LeaseTable {
    /// This node has become the leader. Its predecessor may have granted leases to any node
    /// until a moment ago. Everything proposed in earlier terms is decided by now, so no
    /// lease is withheld.
    pub fn elected(&mut self, now: Timestamp) {
        *self = Self {
            elected: Some(now),
            ..Self::default()
        };
    }

    /// Since when this node leads.
    pub fn since(&self) -> Option<Timestamp> {
        self.elected
    }

    /// This node is not the leader any more.
    pub fn deposed(&mut self) {
        *self = Self::default();
    }

    /// Records a renewal, also of the leader itself.
    pub fn asked(&mut self, now: Timestamp, node: NodeRef, renewal: u64) {
        let newer = self.waiting.get(&node).is_none_or(|w| w.renewal < renewal);
        if newer {
            let received = now;
            self.waiting.insert(node, Renewal { renewal, received });
        }
    }

    /// Whether to begin a quorum round now. Afterwards [`round_ended`](Self::round_ended)
    /// has to be called, even if the round failed.
    pub fn begin_round(&mut self, now: Timestamp) -> bool {
        let soon = |began| now < began + ROUND_PACE;
        let may = self.elected.is_some() && self.round.is_none();
        if !may || self.round_began.is_some_and(soon) {
            return false;
        }
        // Only renewals from before the round take part. The round proves that this node led when
        // it began, and says nothing about a later moment.
        let (withheld, asking) = std::mem::take(&mut self.waiting)
            .into_iter()
            .partition(|(node, _)| self.withheld.contains(node));
        self.waiting = withheld;
        let asking: BTreeMap<_, _> = asking;
        if asking.is_empty() {
            return false;
        }
        self.round = Some(asking);
        self.round_began = Some(now);
        true
    }

    /// The end of a quorum round. `read_index`: this node was the leader, and everything up
    /// to this index was decided when the round began. `None`: the round failed. `cluster`
    /// must have applied at least that much, because only current incarnations of members
    /// get leases.
    pub fn round_ended(&mut self, read_index: Option<u64>, cluster: &Cluster) -> Vec<Grant> {
        let asking = self.round.take().unwrap_or_default();
        // Without a quorum there may be another leader, which waits only for the leases that were
        // granted before its election.
        let Some(applied) = read_index else {
            return Vec::new();
        };
        assert!(
            asking.is_empty() || self.elected.is_some(),
            "a node that does not lead grants leases"
        );
        let mut grants = Vec::new();
        for (node, Renewal { renewal, received }) in asking {
            // A process that was replaced must not serve beside its successor.
            if !cluster.is_current(&node) {
                continue;
            }
            // The shards of such a node are being given away, because its leases have ended.
            assert!(
                !self.withheld.contains(&node),
                "{node:?} gets a lease that is withheld"
            );
            let until = received + NODE_LEASE_AT_LEADER;
            let lasting = self.granted.entry(node.clone()).or_default();
            lasting.retain(|other| other.until > received);
            // Drop leases that end no later than the new one and need no less.
            lasting.retain(|other| other.until > until || other.applied < applied);
            lasting.push(GrantedLease { until, applied });
            grants.push(Grant {
                node,
                renewal,
                applied,
            });
        }
        grants
    }

    /// Whether no lease of this incarnation can be valid any more, whichever leader granted
    /// it.
    pub fn lapsed(&self, now: Timestamp, node: &NodeRef) -> bool {
        self.lapsed_below_index(now, node, u64::MAX)
    }

    /// Whether no lease of this incarnation can be valid any more, except leases whose
    /// holder must have applied the log up to `told` to use them.
    pub fn lapsed_below_index(&self, now: Timestamp, node: &NodeRef, told: u64) -> bool {
        let Some(elected) = self.elected else {
            return false;
        };
        let is_over = |lease: &GrantedLease| lease.until <= now || lease.applied >= told;
        let granted = self.granted.get(node);
        // The grants of earlier leaders are unknown here, so any node may have got one at the
        // election.
        elected + NODE_LEASE_AT_LEADER <= now && granted.is_none_or(|all| all.iter().all(is_over))
    }

    /// Withholds leases from these nodes, also in the current round, so that no lease can
    /// follow one that has ended.
    pub fn stop_granting<'a>(&mut self, nodes: impl IntoIterator<Item = &'a NodeRef>) {
        for node in nodes {
            if let Some(round) = &mut self.round {
                round.remove(node);
            }
            self.withheld.insert(node.clone());
        }
    }

    /// Grants leases to these nodes again, from the next round on. The decision for which
    /// they were withheld is applied here, so the read index of that round includes it.
    pub fn grant_again<'a>(&mut self, nodes: impl IntoIterator<Item = &'a NodeRef>) {
        for node in nodes {
            self.withheld.remove(node);
        }
    }

    /// Nodes that get no leases at the moment.
    pub fn withheld(&self) -> &BTreeSet<NodeRef> {
        &self.withheld
    }

    /// Drops incarnations without valid leases.
    pub fn tidy(&mut self, now: Timestamp, cluster: &Cluster) {
        self.waiting.retain(|node, _| cluster.is_current(node));
        self.granted.retain(|_, all| {
            all.retain(|lease| now < lease.until);
            !all.is_empty()
        });
    }
}
