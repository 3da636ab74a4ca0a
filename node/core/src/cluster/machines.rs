//! The machines of the members, and how far apart two nodes are.
//!
//! The machine is not a part of the registration, because a node may register in format 1, which
//! has no place for it. It stays recorded over a restart, until the node reports another one.

use proto::id::{NodeId, NodeRef};

use super::{Cluster, Outcome};

/// What two nodes share, and can lose together. Further apart is greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Distance {
    SameMachine,
    SameZone,
    OtherZone,
}

impl Cluster {
    /// The machine of a member, if it has reported one.
    pub fn machine(&self, name: &NodeId) -> Option<&str> {
        self.machines.get(name).map(String::as_str)
    }

    /// A node without a machine shares it with no other.
    pub(super) fn distance(&self, one: &NodeRef, other: &NodeRef) -> Distance {
        let zone = |node: &NodeRef| Some(&self.members.get(&node.id)?.registration.zone);
        let machine = self.machine(&one.id);
        if machine.is_some() && machine == self.machine(&other.id) {
            Distance::SameMachine
        } else if zone(one) == zone(other) {
            Distance::SameZone
        } else {
            Distance::OtherZone
        }
    }

    pub(super) fn set_machine(&mut self, node: NodeRef, machine: String) -> Outcome {
        if self.format.is_one() || !self.is_current(&node) {
            let name = node.id;
            return Outcome::Refused(format!("the format is 1, or node {name} has been replaced"));
        }
        if machine.is_empty() {
            self.machines.remove(&node.id);
        } else {
            self.machines.insert(node.id, machine);
        }
        Outcome::Done
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;
    use proto::format::Format;

    use super::*;
    use crate::cluster::placement::{self, LeaderView};
    use crate::cluster::tests::{founding, node, registration};
    use crate::cluster::{Command, Registration, Replica, ReplicaSet, Standby};

    fn on(name: &str, incarnation: u64, machine: &str) -> Command {
        Command::Machine {
            node: node(name, incarnation),
            machine: machine.into(),
        }
    }

    #[test]
    fn a_machine_is_stored_only_in_format_2_and_leaves_with_its_member() {
        let mut cluster = Cluster::default();
        cluster.apply(1, Command::Register(registration("a", 1)));
        assert!(matches!(
            cluster.apply(2, on("a", 1, "m")),
            Outcome::Refused(_)
        ));
        cluster.apply(3, Command::Format(Format::Two));
        assert!(matches!(
            cluster.apply(4, on("a", 0, "m")),
            Outcome::Refused(_)
        ));
        assert_eq!(cluster.apply(5, on("a", 1, "m")), Outcome::Done);
        let name = node("a", 1).id;
        let stored = rmp_serde::to_vec(&cluster).unwrap();
        let read: Cluster = rmp_serde::from_slice(&stored).unwrap();
        assert_eq!(
            (read.machine(&name), read.format()),
            (Some("m"), Format::Two)
        );
        cluster.apply(6, Command::Remove(node("a", 1)));
        assert_eq!(cluster.machine(&name), None);
    }

    proptest! {
        /// The standbys exist before the machines are known, as after an upgrade.
        #[test]
        fn each_standby_is_as_far_from_its_owner_as_possible(
            places in prop::collection::vec((0_u8..2, 0_u8..3), 2..8),
        ) {
            let mut cluster = Cluster::default();
            cluster.apply(1, Command::Format(Format::Two));
            cluster.apply(2, Command::Found(founding(32, places.len() as u16)));
            let nodes: Vec<NodeRef> = (10..).take(places.len()).map(|at| node(&format!("n{at}"), at)).collect();
            for (node, (zone, _)) in nodes.iter().zip(&places) {
                let registration = Registration {
                    raft_id: node.incarnation.0,
                    zone: zone.to_string(),
                    ..registration(node.id.as_str(), 1)
                };
                cluster.apply(node.incarnation.0, Command::Register(registration));
            }
            let plan = placement::plan(&cluster, &LeaderView::nothing());
            cluster.apply(20, Command::Assign(plan.afresh));
            let sets = placement::targets(&cluster, &BTreeSet::new()).into_iter().map(|(shard, target)| {
                let row = cluster.rows()[usize::from(shard.0)].as_ref().unwrap();
                let standby = Standby { node: target.standby.unwrap(), state: Replica::Filling };
                ReplicaSet { shard, owner: row.owner.clone(), fence: row.fence, version: row.version, standbys: vec![standby] }
            });
            let sets = sets.collect();
            cluster.apply(21, Command::Replicas(sets));
            prop_assert!(cluster.rows().iter().flatten().all(|row| row.standbys.len() == 1));
            for (node, (zone, machine)) in nodes.iter().zip(&places) {
                cluster.apply(22, on(node.id.as_str(), node.incarnation.0, &format!("{zone}.{machine}")));
            }
            let place = |wanted: &NodeRef| places[nodes.iter().position(|node| node == wanted).unwrap()];
            for (shard, target) in placement::targets(&cluster, &BTreeSet::new()) {
                let owner = place(&cluster.rows()[usize::from(shard.0)].as_ref().unwrap().owner);
                let standby = place(&target.standby.unwrap());
                prop_assert_eq!(standby != owner, places.iter().any(|other| *other != owner));
                prop_assert_eq!(standby.0 != owner.0, places.iter().any(|other| other.0 != owner.0));
            }
        }
    }
}
