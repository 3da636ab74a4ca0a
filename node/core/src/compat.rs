//! The form of [`Command::Place`] in format 1, which does not have that command.
//!
//! A placement is an [`Assignment`] with a version and without a fence. No row can meet both
//! conditions. Raft logs keep such entries after the format is raised.

use proto::format::Format;

use crate::cluster::destinations::{Placement, PlacementKind};
use crate::cluster::{Assignment, AssignmentKind, Command};

/// The kinds, with the versions that stand for them.
const KINDS: [(PlacementKind, u64); 4] = [
    (PlacementKind::Move, 0),
    (PlacementKind::Cancel, 1),
    (PlacementKind::Pin, 2),
    (PlacementKind::Unpin, 3),
];

impl Command {
    /// This command, as a cluster with this format writes it.
    #[must_use]
    pub fn in_format(self, format: Format) -> Self {
        match self {
            Self::Place(placements) if format.is_one() => {
                Self::Assign(placements.into_iter().map(assignment).collect())
            }
            command => command,
        }
    }

    /// Whether this command decides nothing except placements, in any format.
    pub fn is_placement(&self) -> bool {
        match self {
            Self::Assign(all) => all.iter().all(|assigned| placement(assigned).is_some()),
            command => matches!(command, Self::Place(_)),
        }
    }
}

/// The placement that an assignment stands for. `None`: it is an ordinary assignment.
pub(crate) fn placement(assignment: &Assignment) -> Option<Placement> {
    let version = assignment.version.filter(|_| assignment.under.is_none())?;
    let (kind, _) = KINDS.into_iter().find(|(_, number)| *number == version)?;
    Some(Placement {
        shard: assignment.shard,
        node: assignment.owner.clone(),
        kind,
    })
}

fn assignment(placement: Placement) -> Assignment {
    let kind = KINDS.into_iter().find(|(kind, _)| *kind == placement.kind);
    let (_, version) = kind.expect("all kinds are listed");
    Assignment {
        shard: placement.shard,
        owner: placement.node,
        under: None,
        version: Some(version),
        how: AssignmentKind::Fresh,
    }
}
