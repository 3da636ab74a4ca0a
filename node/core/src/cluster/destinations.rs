//! The nodes to which single shards should move, and at which they should stay.
//!
//! Placement by number of shards needs no such decisions. The leader makes them when it
//! exchanges shards between a busy and an idle node, and operators make them to move or pin
//! a shard. [`placement::targets`](super::placement::targets) follows them.
//!
//! The destinations are not in the [`Row`](super::Row)s: in snapshots, they follow the rest of
//! the state as a value of their own.

use std::collections::BTreeMap;

use proto::id::{NodeId, NodeRef};
use proto::shard::{Fence, ShardId};
use serde::{Deserialize, Serialize};

use super::{Cluster, Command};

/// A decision about the place of one shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    /// The shard.
    pub shard: ShardId,
    /// The node. Only its name counts for pins.
    pub node: NodeRef,
    /// What is decided.
    pub kind: PlacementKind,
}

/// The kinds of [`Placement`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlacementKind {
    /// The shard moves to this incarnation of the node, and may leave it later.
    Move,
    /// The shard does not have to move there any more.
    Cancel,
    /// The shard stays at the node with this name, or moves there as soon as it can.
    Pin,
    /// The shard may be at any node again.
    Unpin,
}

impl Command {
    /// The command that decides these placements. Propose it [in the format](Self::in_format)
    /// of the cluster.
    pub fn place(placements: impl IntoIterator<Item = Placement>) -> Self {
        Self::Place(placements.into_iter().collect())
    }
}

/// The agreed destinations of shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destinations {
    moves: BTreeMap<ShardId, Move>,
    pins: BTreeMap<ShardId, Pin>,
}

/// A shard that should move.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Move {
    to: NodeRef,
    /// Valid only while the shard has the same owner.
    under: Fence,
}

/// A shard that should stay at a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Pin {
    node: NodeId,
    /// The index of the last entry that contained the pin.
    version: u64,
}

impl Destinations {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.moves.is_empty() && self.pins.is_empty()
    }

    /// The shards that should move, and where.
    pub fn moves(&self) -> impl Iterator<Item = (ShardId, &NodeRef)> {
        self.moves.iter().map(|(shard, to)| (*shard, &to.to))
    }

    /// The node at which a shard is pinned.
    pub fn pin(&self, shard: ShardId) -> Option<&NodeId> {
        self.pins.get(&shard).map(|pin| &pin.node)
    }

    /// Whether only this module decides where the shard is.
    pub fn has(&self, shard: ShardId) -> bool {
        self.moves.contains_key(&shard) || self.pins.contains_key(&shard)
    }

    /// All shards with a destination.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> {
        let pinned = self.pins.keys();
        let moving = self.moves.keys();
        moving
            .filter(|shard| !self.pins.contains_key(shard))
            .chain(pinned)
            .copied()
    }

    /// The node where a shard should be, as its present incarnation.
    pub(super) fn of(&self, cluster: &Cluster, shard: ShardId) -> Option<NodeRef> {
        if let Some(planned) = self.moves.get(&shard) {
            return Some(planned.to.clone());
        }
        let (id, member) = cluster.members().get_key_value(self.pin(shard)?)?;
        Some(NodeRef {
            id: id.clone(),
            incarnation: member.incarnation,
        })
    }
}

impl Cluster {
    /// The nodes to which single shards should move, or at which they should stay.
    pub fn destinations(&self) -> &Destinations {
        &self.destinations
    }

    /// This state with other destinations, which a snapshot contains separately.
    #[must_use]
    pub fn with_destinations(self, destinations: Destinations) -> Self {
        Self {
            destinations,
            ..self
        }
    }

    /// Whether a node can take shards at present.
    pub(super) fn can_take(&self, node: &NodeRef) -> bool {
        self.may_hold(node) && !self.gives_away(node)
    }

    pub(super) fn place(&mut self, index: u64, placement: Placement) {
        let Placement { shard, node, kind } = placement;
        let Some(Some(row)) = self.rows.get(usize::from(shard.0)) else {
            return;
        };
        let under = row.fence;
        let may_move = row.owner != node && !self.destinations.pins.contains_key(&shard);
        let Destinations { moves, pins } = &mut self.destinations;
        match kind {
            PlacementKind::Move if may_move => {
                moves.insert(shard, Move { to: node, under });
            }
            PlacementKind::Cancel if moves.get(&shard).is_some_and(|known| known.to == node) => {
                moves.remove(&shard);
            }
            PlacementKind::Pin => {
                moves.remove(&shard);
                let (node, version) = (node.id, index);
                pins.insert(shard, Pin { node, version });
            }
            PlacementKind::Unpin => {
                pins.remove(&shard);
            }
            PlacementKind::Move | PlacementKind::Cancel => {}
        }
    }

    /// Ends moves of shards that have another owner now, and to nodes that can take no
    /// shards any more.
    pub(super) fn end_moves(&mut self) {
        if self.destinations.moves.is_empty() {
            return;
        }
        let mut moves = std::mem::take(&mut self.destinations.moves);
        moves.retain(|shard, planned| {
            let row = self.rows.get(usize::from(shard.0)).and_then(Option::as_ref);
            let is_same = row.is_some_and(|row| row.fence == planned.under);
            is_same && self.can_take(&planned.to)
        });
        self.destinations.moves = moves;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::placement::tests::replicated;
    use crate::cluster::tests::{node, registration};
    use crate::cluster::{Assignment, AssignmentKind};

    fn placement(shard: u16, node: NodeRef, kind: PlacementKind) -> Placement {
        let shard = ShardId(shard);
        Placement { shard, node, kind }
    }

    fn decide(cluster: &mut Cluster, index: u64, placement: Placement) {
        cluster.apply(index, Command::place([placement]));
    }

    #[test]
    fn a_move_ends_with_a_new_owner_and_when_its_node_cannot_take_shards() {
        let begun = |to: &NodeRef| {
            let mut cluster = replicated();
            decide(
                &mut cluster,
                20,
                placement(0, to.clone(), PlacementKind::Move),
            );
            assert_eq!(cluster.destinations().moves().count(), 1);
            cluster
        };
        let (a, b) = (node("a", 2), node("b", 3));
        let hears = false;
        for end in [
            Command::Drain(b.clone()),
            Command::Bus {
                node: b.clone(),
                hears,
            },
            Command::Register(registration("b", 2)),
            Command::place([placement(0, b.clone(), PlacementKind::Cancel)]),
            Command::place([placement(0, b.clone(), PlacementKind::Pin)]),
            Command::Assign(vec![Assignment {
                shard: ShardId(0),
                owner: node("c", 4),
                under: Some(Fence(10)),
                version: None,
                how: AssignmentKind::Fresh,
            }]),
        ] {
            let mut cluster = begun(&b);
            cluster.apply(21, end.clone());
            assert_eq!(cluster.destinations().moves().count(), 0, "{end:?}");
        }
        let mut cluster = begun(&b);
        cluster.apply(21, Command::Drain(a.clone()));
        decide(&mut cluster, 22, placement(0, a, PlacementKind::Cancel));
        assert_eq!(cluster.destinations().moves().count(), 1);
    }

    #[test]
    fn pins_outlive_incarnations() {
        let mut cluster = replicated();
        let b = node("b", 3);
        decide(
            &mut cluster,
            20,
            placement(0, b.clone(), PlacementKind::Pin),
        );
        decide(
            &mut cluster,
            21,
            placement(0, node("c", 4), PlacementKind::Move),
        );
        assert_eq!(cluster.destinations().moves().count(), 0, "it is pinned");
        cluster.apply(22, Command::Register(registration("b", 2)));
        let shard = ShardId(0);
        let now = cluster.destinations().of(&cluster, shard);
        assert_eq!(now, Some(node("b", 22)));
        assert_eq!(cluster.destinations().pin(shard), Some(&b.id));
        decide(&mut cluster, 24, placement(0, b, PlacementKind::Unpin));
        assert!(cluster.destinations().is_empty());
    }
}
