//! The epochs that a shard creates, those that get no more publications, and which continue which.

use std::collections::{HashMap, HashSet};

use proto::position::{Epoch, Position};

use super::Tenure;

/// Most branch points that are kept for one channel.
const BRANCHES_MAX: usize = 32;

/// The memory of a channel's entry among the branch points, in a table that grows by doubling.
const ENTRY_BYTES: usize = 64;

/// The source of new epochs.
#[derive(Debug, Default)]
pub(super) struct Epochs {
    /// Counts the epochs that were created, and is part of them.
    created: u64,
    /// Epochs that were read from disk: see [`super::branching`].
    closed: HashSet<Epoch>,
    /// By the present epoch of a channel or tombstone: its earlier epochs, each with the offset of the
    /// branch that ends it, the oldest first.
    branches: HashMap<Epoch, Box<[Position]>>,
    branch_points: usize,
}

impl Epochs {
    /// An epoch that no channel has had.
    pub(super) fn mint(&mut self, tenure: &Tenure) -> Epoch {
        let epoch = Epoch::mint(tenure.cluster, tenure.shard, tenure.fence, self.created);
        self.created = self.created.wrapping_add(1);
        epoch
    }

    pub(super) fn count_from(&mut self, first: u64) {
        self.created = first;
    }

    pub(super) fn close(&mut self, epochs: impl IntoIterator<Item = Epoch>) {
        self.closed.extend(epochs);
    }

    pub(super) fn is_closed(&self, epoch: Epoch) -> bool {
        self.closed.contains(&epoch)
    }

    pub(super) fn closed_count(&self) -> usize {
        self.closed.len()
    }

    /// The closed epochs, in order.
    pub(super) fn closed(&self) -> Vec<Epoch> {
        let mut closed: Vec<Epoch> = self.closed.iter().copied().collect();
        closed.sort_unstable();
        closed
    }

    /// A channel goes from the epoch `before` to `after`. `point` is what its branch names, and where.
    pub(super) fn branch(&mut self, before: Epoch, after: Epoch, point: Position) {
        self.closed.remove(&before);
        let earlier = self.branches.remove(&before).unwrap_or_default();
        self.branch_points -= earlier.len();
        self.set_branches(after, [&earlier[..], &[point]].concat());
    }

    /// The branch points of the channel that has this epoch now, the oldest first.
    pub(super) fn branches(&self, epoch: Epoch) -> &[Position] {
        self.branches.get(&epoch).map_or(&[], |points| points)
    }

    /// Takes the branch points of a channel from another copy, unless more are known.
    pub(super) fn set_branches(&mut self, epoch: Epoch, points: Vec<Position>) {
        let points = &points[points.len().saturating_sub(BRANCHES_MAX)..];
        let known = self.branches(epoch).len();
        if points.len() > known {
            self.branch_points += points.len() - known;
            self.branches.insert(epoch, points.into());
        }
    }

    /// The branch points of all channels, in the order of their epochs.
    pub(super) fn all_branches(&self) -> Vec<(Epoch, Vec<Position>)> {
        let all = self.branches.iter();
        let mut all = Vec::from_iter(all.map(|(epoch, points)| (*epoch, points.to_vec())));
        all.sort_unstable_by_key(|(epoch, _)| *epoch);
        all
    }

    /// Whether most of what is known concerns none of this many channels and tombstones.
    pub(super) fn is_mostly_unused(&self, in_use: usize) -> bool {
        self.closed.len().max(self.branches.len()) > 2 * in_use
    }

    /// Forgets everything about other epochs than these.
    pub(super) fn keep(&mut self, in_use: &HashSet<Epoch>) {
        self.closed.retain(|epoch| in_use.contains(epoch));
        self.closed.shrink_to_fit();
        self.branches.retain(|epoch, _| in_use.contains(epoch));
        self.branches.shrink_to_fit();
        self.branch_points = self.branches.values().map(|points| points.len()).sum();
    }

    /// The memory of the branch points, in bytes.
    pub(super) fn memory(&self) -> usize {
        self.branches.len() * ENTRY_BYTES + self.branch_points * size_of::<Position>()
    }
}
