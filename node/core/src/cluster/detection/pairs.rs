//! Finds the nodes with which most others cannot keep a [pair lease](crate::cluster::lease).
//!
//! A lapsed lease does not show which of its two nodes is slow, so only the other pairs can tell. If
//! all nodes are equally far apart, or only one path is broken, no node is to blame.
//!
//! The leader promotes the standbys of a blamed node at once. It refuses that node's proposals to drop
//! healthy standbys, which are about to replace it.

use std::collections::{BTreeMap, BTreeSet};

use proto::id::{Incarnation, NodeRef};
use proto::time::Timestamp;
use serde::{Deserialize, Serialize};

use crate::cluster::lease::PairLease;

/// Most nodes in a report, because a beat is a datagram.
const NODES_MAX: usize = 64;

/// The results of an owner with its standbys. An incarnation is the index of a log entry, so it
/// identifies its node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PairReport {
    /// The nodes with which it keeps its lease.
    pub kept: Vec<Incarnation>,
    /// The nodes that are silent or slow.
    pub lapsed: Vec<Incarnation>,
}

impl PairReport {
    /// The report of a node with these leases.
    pub fn of(now: Timestamp, leases: &BTreeMap<NodeRef, PairLease>) -> Self {
        let select = |is_kept, count| -> Vec<_> {
            let selected = leases
                .iter()
                .filter(|(_, lease)| lease.is_kept(now) == Some(is_kept));
            selected
                .map(|(node, _)| node.incarnation)
                .take(count)
                .collect()
        };
        let lapsed = select(false, NODES_MAX);
        let kept = select(true, NODES_MAX - lapsed.len());
        Self { kept, lapsed }
    }
}

/// The nodes to blame, according to the reports of all living nodes: the leases with most of their
/// peers have lapsed, which is not so for at least two other nodes.
pub(super) fn blamed(reports: &BTreeMap<Incarnation, &PairReport>) -> BTreeSet<Incarnation> {
    if reports.values().all(|report| report.lapsed.is_empty()) {
        return BTreeSet::new();
    }
    // For each node and peer: whether either of them has reported a lapse.
    let mut peers: BTreeMap<Incarnation, BTreeMap<Incarnation, bool>> = BTreeMap::new();
    for (owner, report) in reports {
        let results = [(&report.kept, false), (&report.lapsed, true)];
        for (standbys, has_lapsed) in results {
            for standby in standbys.iter().filter(|node| reports.contains_key(node)) {
                for (node, peer) in [(*owner, *standby), (*standby, *owner)] {
                    *peers.entry(node).or_default().entry(peer).or_default() |= has_lapsed;
                }
            }
        }
    }
    let lapses =
        |peers: &BTreeMap<_, bool>| peers.values().filter(|has_lapsed| **has_lapsed).count();
    let others = peers
        .values()
        .filter(|peers| 2 * lapses(peers) <= peers.len());
    let has_others = others.count() >= 2;
    peers.retain(|_, peers| has_others && lapses(peers) >= 2 && 2 * lapses(peers) > peers.len());
    peers.into_keys().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each of the nodes reports on all others, and on a dead one.
    fn blamed_of(nodes: u64, has_lapsed: impl Fn(u64, u64) -> bool) -> Vec<u64> {
        let report = |owner| {
            let others = (0..=nodes).filter(|other| *other != owner).map(Incarnation);
            let (lapsed, kept) =
                others.partition(|other| other.0 == nodes || has_lapsed(owner, other.0));
            PairReport { kept, lapsed }
        };
        let reports: Vec<_> = (0..nodes).map(report).collect();
        let blamed = blamed(&(0..).map(Incarnation).zip(&reports).collect());
        blamed.into_iter().map(|node| node.0).collect()
    }

    #[test]
    fn a_node_is_blamed_if_either_side_of_most_pairs_reports_it() {
        assert_eq!(blamed_of(3, |owner, _| owner == 1), [1]);
        assert_eq!(blamed_of(3, |_, standby| standby == 1), [1]);
        assert_eq!(blamed_of(5, |a, b| (a < 2) != (b < 2)), [0, 1]);
    }

    #[test]
    fn no_node_is_blamed_for_one_path_or_for_equal_distances() {
        assert!(blamed_of(3, |a, b| a + b == 1).is_empty());
        assert!(blamed_of(4, |a, b| (a < 2) != (b < 2)).is_empty());
        (2..6).for_each(|nodes| assert!(blamed_of(nodes, |_, _| true).is_empty()));
    }
}
