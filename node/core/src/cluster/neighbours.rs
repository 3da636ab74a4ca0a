//! What the beats of other nodes reveal: different namespaces, another cluster with the
//! same name, or a later incarnation of this node. Also which nodes should send beats, so
//! that a [split](proto::split) of the bus is noticed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::id::{ClusterUuid, Incarnation, NodeId, NodeRef};
use proto::inspection::NodeInfo;
use proto::message::NodeBeat;
use proto::namespace::Digests;
use proto::node_state::Liveness;
use proto::time::Timestamp;

use proto::pace::Pace;

use super::Cluster;
use super::detection::NODE_SILENCE;

/// Most nodes that are remembered. A cluster has far fewer.
const NEIGHBOURS_MAX: usize = 1_024;
/// How long a node is remembered after its last beat. A few beats may be lost.
const PRESENT: Duration = Duration::from_secs(3);
/// How often different namespaces are logged, for each node.
const WARN: Duration = Duration::from_secs(30);
/// How often strangers are logged.
const COMPLAIN: Duration = Duration::from_secs(10);

/// The other nodes whose beats this node receives on the bus.
#[derive(Debug)]
pub struct Neighbours {
    me: NodeRef,
    namespaces: Digests,
    present: BTreeMap<NodeId, Neighbour>,
    complaint: Pace,
}

#[derive(Debug)]
struct Neighbour {
    incarnation: Incarnation,
    heard_at: Timestamp,
    differs: bool,
    warned_at: Option<Timestamp>,
}

/// What to do after a beat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BeatOutcome {
    /// Nothing.
    Fine,
    /// It was this node's own beat, so the bus works.
    Echo,
    /// The node has different namespaces, and it is time to log this.
    NamespacesDiffer,
    /// A node of another cluster that uses the same cluster name. Its beat is ignored.
    Stranger {
        /// Whether to log it now.
        log: bool,
    },
    /// A later incarnation of this node has replaced this one.
    Superseded {
        /// The later incarnation.
        newer: Incarnation,
    },
}

impl Neighbours {
    /// A node that knows no other, and the digests of its namespaces.
    pub fn new(me: NodeRef, namespaces: Digests) -> Self {
        Self {
            me,
            namespaces,
            present: BTreeMap::new(),
            complaint: Pace::new(COMPLAIN),
        }
    }

    /// Records a beat of a node.
    pub fn beat(&mut self, now: Timestamp, ours: ClusterUuid, beat: &NodeBeat) -> BeatOutcome {
        let NodeRef { id, incarnation } = &beat.from;
        if beat.cluster != ours {
            let log = self.complaint.allows(now);
            return BeatOutcome::Stranger { log };
        }
        if *id == self.me.id {
            return match incarnation.cmp(&self.me.incarnation) {
                std::cmp::Ordering::Less => BeatOutcome::Fine,
                std::cmp::Ordering::Equal => BeatOutcome::Echo,
                std::cmp::Ordering::Greater => BeatOutcome::Superseded {
                    newer: *incarnation,
                },
            };
        }
        self.neighbour(now, beat)
    }

    /// Number of present nodes with different namespaces.
    pub fn differing(&mut self, now: Timestamp) -> usize {
        self.present
            .retain(|_, neighbour| now.since(neighbour.heard_at) < WARN.max(PRESENT));
        let present = |n: &&Neighbour| now.since(n.heard_at) < PRESENT;
        let present = self.present.values().filter(present);
        present.filter(|neighbour| neighbour.differs).count()
    }

    fn neighbour(&mut self, now: Timestamp, beat: &NodeBeat) -> BeatOutcome {
        let NodeRef { id, incarnation } = &beat.from;
        if !self.present.contains_key(id) && self.present.len() >= NEIGHBOURS_MAX {
            return BeatOutcome::Fine;
        }
        let neighbour = self.present.entry(id.clone()).or_insert(Neighbour {
            incarnation: *incarnation,
            heard_at: now,
            differs: false,
            warned_at: None,
        });
        if *incarnation < neighbour.incarnation {
            return BeatOutcome::Fine;
        }
        neighbour.incarnation = *incarnation;
        neighbour.heard_at = now;
        neighbour.differs = beat.namespaces != self.namespaces.of(beat.format);
        let warned = neighbour.warned_at.is_some_and(|at| now.since(at) < WARN);
        if !neighbour.differs || warned {
            return BeatOutcome::Fine;
        }
        neighbour.warned_at = Some(now);
        BeatOutcome::NamespacesDiffer
    }
}

/// The nodes whose beats a voter expects from the bus: those whose direct beats arrive. `silence`
/// returns the time since the last direct beat of a node.
pub fn expected_by_voter(
    cluster: &Cluster,
    me: &NodeRef,
    silence: impl Fn(&NodeRef) -> Option<Duration>,
) -> BTreeSet<NodeId> {
    expected(cluster, me, |node| {
        silence(node).is_some_and(|silence| silence < NODE_SILENCE)
    })
}

/// The nodes whose beats a learner expects from the bus. A learner receives no direct beats, and
/// gossip takes seconds to notice a death. So only owners count: a dead one soon has no shards.
pub fn expected_by_learner(
    cluster: &Cluster,
    me: &NodeRef,
    members: &[NodeInfo],
) -> BTreeSet<NodeId> {
    let is_living_owner = |info: &&NodeInfo| info.shards > 0 && info.gossip == Liveness::Alive;
    let owners = members.iter().filter(is_living_owner);
    let owners: BTreeSet<&NodeId> = owners.map(|info| &info.name).collect();
    expected(cluster, me, |node| owners.contains(&node.id))
}

/// Members that are off the bus count for neither side of a split.
fn expected(
    cluster: &Cluster,
    me: &NodeRef,
    is_alive: impl Fn(&NodeRef) -> bool,
) -> BTreeSet<NodeId> {
    let on_bus = cluster
        .members()
        .iter()
        .filter(|(_, member)| !member.off_bus);
    let nodes = on_bus.map(|(id, member)| NodeRef {
        id: id.clone(),
        incarnation: member.incarnation,
    });
    let living = nodes.filter(|node| node == me || is_alive(node));
    living.map(|node| node.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Command;
    use crate::cluster::tests::{node, registration};

    const OURS: ClusterUuid = ClusterUuid(1);

    fn beat(id: &str, incarnation: u64, namespaces: u64) -> NodeBeat {
        NodeBeat {
            from: NodeRef {
                id: id.parse().unwrap(),
                incarnation: Incarnation(incarnation),
            },
            cluster: OURS,
            map_version: 1,
            namespaces,
            format: proto::format::Format::One,
        }
    }

    fn neighbours() -> Neighbours {
        Neighbours::new(
            beat("me", 5, 0).from,
            Digests {
                partial: 77,
                whole: 0,
            },
        )
    }

    #[test]
    fn other_namespaces_are_warned_of_now_and_then_and_counted_while_present() {
        let mut neighbours = neighbours();
        let mut hear = |at, id: &str, namespaces| {
            let heard = neighbours.beat(Timestamp(at), OURS, &beat(id, 1, namespaces));
            (heard, neighbours.differing(Timestamp(at)))
        };
        assert_eq!(hear(0, "a", 77), (BeatOutcome::Fine, 0));
        assert_eq!(hear(1, "b", 78), (BeatOutcome::NamespacesDiffer, 1));
        assert_eq!(hear(2, "c", 79), (BeatOutcome::NamespacesDiffer, 2));
        assert_eq!(hear(3, "c", 77), (BeatOutcome::Fine, 1), "it was corrected");
        assert_eq!(hear(2_000, "b", 78), (BeatOutcome::Fine, 1));
        assert_eq!(
            hear(5_000, "a", 77),
            (BeatOutcome::Fine, 0),
            "b is not heard of"
        );
        assert_eq!(
            hear(30_000, "b", 78),
            (BeatOutcome::Fine, 1),
            "warned of at 1"
        );
        assert_eq!(hear(30_001, "b", 78), (BeatOutcome::NamespacesDiffer, 1));
    }

    #[test]
    fn dead_members_and_members_off_the_bus_are_not_expected() {
        let mut cluster = Cluster::default();
        for (index, name) in (2..).zip(["a", "b", "c", "d", "e"]) {
            cluster.apply(index, Command::Register(registration(name, 1)));
        }
        let off = Command::Bus {
            node: node("e", 6),
            hears: false,
        };
        cluster.apply(9, off);
        let silence = |node: &NodeRef| match node.id.as_str() {
            "b" | "e" => Some(Duration::ZERO),
            "c" => Some(NODE_SILENCE),
            _ => None,
        };
        let expected = expected_by_voter(&cluster, &node("a", 2), silence);
        let names: Vec<&str> = expected.iter().map(NodeId::as_str).collect();
        assert_eq!(names, ["a", "b"]);
    }

    #[test]
    fn beat_of_an_earlier_incarnation_is_ignored() {
        let mut neighbours = neighbours();
        let mut hear = |incarnation, namespaces| {
            neighbours.beat(Timestamp(0), OURS, &beat("a", incarnation, namespaces))
        };
        assert_eq!(hear(2, 77), BeatOutcome::Fine);
        assert_eq!(hear(1, 78), BeatOutcome::Fine);
        assert_eq!(neighbours.differing(Timestamp(0)), 0);
    }

    #[test]
    fn only_a_later_incarnation_replaces_this_node() {
        let mut neighbours = neighbours();
        let mut hear =
            |incarnation| neighbours.beat(Timestamp(0), OURS, &beat("me", incarnation, 77));
        assert_eq!(hear(4), BeatOutcome::Fine);
        assert_eq!(hear(5), BeatOutcome::Echo);
        let newer = Incarnation(6);
        assert_eq!(hear(6), BeatOutcome::Superseded { newer });
    }

    #[test]
    fn node_of_another_cluster_is_ignored() {
        let mut neighbours = neighbours();
        let mut hear = |at, id: &str| {
            let stranger = NodeBeat {
                cluster: ClusterUuid(2),
                ..beat(id, 9, 78)
            };
            neighbours.beat(Timestamp(at), OURS, &stranger)
        };
        assert_eq!(hear(0, "me"), BeatOutcome::Stranger { log: true });
        assert_eq!(hear(9_999, "a"), BeatOutcome::Stranger { log: false });
        assert_eq!(hear(10_000, "a"), BeatOutcome::Stranger { log: true });
        assert_eq!(neighbours.differing(Timestamp(10_000)), 0);
    }
}
