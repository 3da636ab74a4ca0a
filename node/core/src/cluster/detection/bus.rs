//! Finds nodes that have lost the bus: they are alive, but do not receive their own beats
//! from it, or a [split](proto::split) cuts them off. Other nodes can reach them, gateways cannot.
//! They give their shards away, as if they drained, until they have had the bus again for a while.
//!
//! This applies only while at least half of the members have the bus. If it is away for all,
//! moving shards does not help.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::{Incarnation, NodeId, NodeRef};
use proto::time::Timestamp;

use super::judge::REPORT_LASTS;
use super::probation::Probation;
use super::stalls::WELL_NODES_MIN;
use crate::cluster::{Cluster, Row};

/// How long a node must have reported the loss. If the bus fails for all nodes, all of them
/// report it within less time.
const LOST: Duration = Duration::from_secs(1);
/// After this time with the bus, a node gets shards again, at first.
const WELL: Duration = Duration::from_secs(5);

/// Which nodes report that they have lost the bus, and since when.
#[derive(Debug, Default)]
pub struct BusOutages {
    lost: BTreeMap<NodeId, BusLoss>,
    /// Since when the nodes that are agreed to be off the bus have reported no loss.
    well_since: BTreeMap<NodeRef, Timestamp>,
    probations: BTreeMap<NodeRef, Probation>,
}

#[derive(Debug)]
struct BusLoss {
    incarnation: Incarnation,
    since: Timestamp,
    at: Timestamp,
}

impl BusLoss {
    fn is_current(&self, now: Timestamp) -> bool {
        now.since(self.at) <= REPORT_LASTS
    }
}

impl BusOutages {
    /// Records whether a node has the bus.
    pub fn report(&mut self, now: Timestamp, from: &NodeRef, hears_echo: bool) {
        if hears_echo {
            self.lost.remove(&from.id);
            return;
        }
        let fresh = BusLoss {
            incarnation: from.incarnation,
            since: now,
            at: now,
        };
        match self.lost.get_mut(&from.id) {
            Some(lost) if lost.incarnation == from.incarnation && lost.is_current(now) => {
                lost.at = now
            }
            Some(lost) if lost.incarnation > from.incarnation => {}
            _ => {
                self.lost.insert(from.id.clone(), fresh);
            }
        }
    }

    /// The changes to propose: nodes that have lost the bus (`false`), and nodes that have
    /// it again (`true`).
    pub fn changes(&mut self, now: Timestamp, cluster: &Cluster) -> Vec<(NodeRef, bool)> {
        let members = cluster.members();
        self.lost.retain(|id, lost| {
            let member = members.get(id);
            lost.is_current(now) && member.is_some_and(|m| m.incarnation <= lost.incarnation)
        });
        let hear = members.len() - self.lost.len();
        if 2 * hear < members.len() {
            self.well_since.clear();
            // Counted from when most nodes have the bus again, because they do not
            // reconnect all at once.
            for lost in self.lost.values_mut() {
                lost.since = now;
            }
            return Vec::new();
        }
        // A longer wait must not leave the shards with one copy.
        let is_needed = || {
            let copies = cluster.rows().iter().flatten().flat_map(Row::copies);
            let holders = copies.filter(|node| !cluster.gives_away(node));
            !cluster.rows().is_empty() && BTreeSet::from_iter(holders).len() < WELL_NODES_MIN
        };
        let mut well_since = BTreeMap::new();
        let mut changes = Vec::new();
        self.probations.retain(|node, _| cluster.is_current(node));
        for (id, member) in members {
            let node = NodeRef {
                id: id.clone(),
                incarnation: member.incarnation,
            };
            let probation = self.probations.entry(node.clone()).or_default();
            probation.observe(now, member.off_bus);
            let lost = self.lost.get(id);
            let has_lost = lost.is_some_and(|lost| now.since(lost.since) >= LOST);
            if has_lost && !member.off_bus {
                changes.push((node, false));
            } else if member.off_bus && lost.is_none() {
                let since = self.well_since.get(&node).copied().unwrap_or(now);
                well_since.insert(node.clone(), since);
                let well_for = now.since(since);
                if well_for >= probation.wait(WELL) || well_for >= WELL && is_needed() {
                    changes.push((node, true));
                }
            }
        }
        self.well_since = well_since;
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Command;
    use crate::cluster::tests::{assignment, founding, node, registration};

    /// `a` (2), `b` (3) and `c` (4).
    fn cluster() -> Cluster {
        let mut cluster = Cluster::default();
        for (index, name) in (2..).zip(["a", "b", "c"]) {
            cluster.apply(index, Command::Register(registration(name, 1)));
        }
        cluster
    }

    /// These nodes report the loss every 250 ms, from one time to another.
    fn lose(buses: &mut BusOutages, from: u64, to: u64, nodes: &[NodeRef]) {
        for at in (from..=to).step_by(250) {
            for node in nodes {
                buses.report(Timestamp(at), node, false);
            }
        }
    }

    fn bus(node: NodeRef, hears: bool) -> Command {
        Command::Bus { node, hears }
    }

    #[test]
    fn node_without_bus_for_a_second_gives_away_its_shards() {
        let (mut cluster, mut buses) = (cluster(), BusOutages::default());
        lose(&mut buses, 0, 750, &[node("b", 3)]);
        assert_eq!(buses.changes(Timestamp(999), &cluster), []);
        lose(&mut buses, 1_000, 1_000, &[node("b", 3)]);
        let off = (node("b", 3), false);
        assert_eq!(buses.changes(Timestamp(1_000), &cluster), [off]);
        cluster.apply(9, bus(node("b", 3), false));
        assert!(cluster.gives_away(&node("b", 3)));
        assert_eq!(buses.changes(Timestamp(1_001), &cluster), [], "once");
    }

    #[test]
    fn node_back_on_the_bus_is_trusted_after_a_delay() {
        let (mut cluster, mut buses) = (cluster(), BusOutages::default());
        cluster.apply(9, bus(node("b", 3), false));
        let mut changes = |at| buses.changes(Timestamp(at), &cluster);
        assert_eq!(changes(0), []);
        assert_eq!(changes(4_999), []);
        assert_eq!(changes(5_000), [(node("b", 3), true)]);
        let mut buses = BusOutages::default();
        buses.changes(Timestamp(0), &cluster);
        lose(&mut buses, 3_000, 3_000, &[node("b", 3)]);
        buses.changes(Timestamp(3_000), &cluster);
        buses.report(Timestamp(3_250), &node("b", 3), true);
        buses.changes(Timestamp(3_250), &cluster);
        assert_eq!(buses.changes(Timestamp(8_249), &cluster), []);
        let back = (node("b", 3), true);
        assert_eq!(buses.changes(Timestamp(8_250), &cluster), [back]);
        cluster.apply(10, bus(node("b", 3), true));
        assert!(!cluster.gives_away(&node("b", 3)));
    }

    #[test]
    fn node_that_loses_the_bus_again_and_again_waits_longer() {
        assert_waits([node("a", 2), node("c", 4)], [5, 20, 80, 320, 600]);
    }

    #[test]
    fn node_does_not_wait_longer_while_one_node_has_all_copies() {
        assert_waits([node("a", 2), node("a", 2)], [5; 5]);
    }

    /// The waits of `b` after each loss of the bus, while two shards have these owners.
    fn assert_waits(owners: [NodeRef; 2], waits_s: [u64; 5]) {
        let (mut cluster, mut buses, mut now) = (cluster(), BusOutages::default(), 0);
        cluster.apply(5, Command::Found(founding(2, 3)));
        for (shard, owner) in (0..).zip(owners) {
            cluster.apply(6 + u64::from(shard), assignment(shard, owner, None));
        }
        for (index, wait_s) in (10..).step_by(2).zip(waits_s) {
            cluster.apply(index, bus(node("b", 3), false));
            let is_back = |s: &u64| {
                !buses
                    .changes(Timestamp(now + s * 1_000), &cluster)
                    .is_empty()
            };
            assert_eq!((0..1_000).find(is_back), Some(wait_s));
            cluster.apply(index + 1, bus(node("b", 3), true));
            now += wait_s * 1_000;
            buses.changes(Timestamp(now), &cluster);
        }
    }

    #[test]
    fn no_shard_moves_when_most_nodes_lose_the_bus() {
        let (mut cluster, mut buses) = (cluster(), BusOutages::default());
        lose(&mut buses, 0, 2_000, &[node("b", 3), node("a", 2)]);
        assert_eq!(buses.changes(Timestamp(2_000), &cluster), []);
        // Nodes that were off the bus are not trusted again in the meantime.
        cluster.apply(9, bus(node("c", 4), false));
        lose(&mut buses, 2_250, 9_000, &[node("b", 3), node("a", 2)]);
        for at in (2_000..=9_000).step_by(50) {
            assert_eq!(buses.changes(Timestamp(at), &cluster), []);
        }
    }

    #[test]
    fn one_half_of_the_members_gives_its_shards_to_the_other() {
        let (mut cluster, mut buses) = (cluster(), BusOutages::default());
        cluster.apply(5, Command::Register(registration("d", 1)));
        let half = [node("c", 4), node("d", 5)];
        lose(&mut buses, 0, 1_000, &half);
        let off = half.map(|node| (node, false));
        assert_eq!(buses.changes(Timestamp(1_000), &cluster), off);
    }

    #[test]
    fn slightly_late_reconnection_is_no_loss_of_the_bus() {
        let (cluster, mut buses) = (cluster(), BusOutages::default());
        let all = [node("a", 2), node("b", 3), node("c", 4)];
        for at in (0..=8_000).step_by(250) {
            lose(&mut buses, at, at, &all);
            assert_eq!(buses.changes(Timestamp(at), &cluster), []);
        }
        for back in &all[..2] {
            buses.report(Timestamp(8_250), back, true);
        }
        lose(&mut buses, 8_250, 8_750, &all[2..]);
        assert_eq!(buses.changes(Timestamp(8_999), &cluster), []);
        // After another second it has.
        lose(&mut buses, 9_000, 9_000, &all[2..]);
        let off = (node("c", 4), false);
        assert_eq!(buses.changes(Timestamp(9_000), &cluster), [off]);
    }

    #[test]
    fn new_incarnation_inherits_no_loss_of_the_bus() {
        let (mut cluster, mut buses) = (cluster(), BusOutages::default());
        lose(&mut buses, 0, 2_000, &[node("b", 3)]);
        cluster.apply(9, Command::Register(registration("b", 2)));
        assert_eq!(buses.changes(Timestamp(2_000), &cluster), []);
        lose(&mut buses, 2_250, 2_250, &[node("b", 9)]);
        assert_eq!(buses.changes(Timestamp(2_250), &cluster), []);
        // Reports of the earlier incarnation arrive late.
        lose(&mut buses, 2_500, 3_250, &[node("b", 9), node("b", 3)]);
        let off = (node("b", 9), false);
        assert_eq!(buses.changes(Timestamp(3_250), &cluster), [off]);
    }
}
