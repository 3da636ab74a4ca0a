//! The epochs that a shard creates, and those that get no more publications.

use std::collections::HashSet;

use proto::position::Epoch;

use super::Tenure;

/// The source of new epochs.
#[derive(Debug, Default)]
pub(super) struct Epochs {
    /// Counts the epochs that were created, and is part of them.
    created: u64,
    /// Epochs that were read from disk: see [`super::branching`].
    closed: HashSet<Epoch>,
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

    /// Forgets an epoch whose channel branches. Returns whether it was closed.
    pub(super) fn take_closed(&mut self, epoch: Epoch) -> bool {
        self.closed.remove(&epoch)
    }

    /// Forgets all closed epochs except these.
    pub(super) fn keep_closed(&mut self, mut in_use: Vec<Epoch>) {
        in_use.retain(|epoch| self.closed.contains(epoch));
        self.closed = in_use.into_iter().collect();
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
}
