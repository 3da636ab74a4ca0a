//! Publications that have arrived before an earlier one, or before the answer to a join.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::position::{Epoch, Offset, Position};
use proto::publication::Publication;

use crate::branches;

/// Bytes of publications that may wait in a channel. Beyond this, the newest is dropped, and the
/// owner will be asked for it by its offset.
pub(super) const BYTES_MAX: usize = 1_024 * 1_024;

/// The early publications of one epoch, by offset.
#[derive(Debug, Default)]
pub(super) struct ReorderBuffer {
    epoch: Option<Epoch>,
    publications: BTreeMap<Offset, Arc<Publication>>,
    /// The sum over `publications`.
    bytes: usize,
}

impl ReorderBuffer {
    pub(super) fn is_empty(&self) -> bool {
        self.publications.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a publication, and drops those of another epoch. `false`: there is no room for it.
    pub(super) fn insert(&mut self, epoch: Epoch, publication: Arc<Publication>) -> bool {
        if self.epoch != Some(epoch) {
            *self = Self::default();
            self.epoch = Some(epoch);
        }
        let bytes = publication.bytes();
        if self.bytes + bytes > BYTES_MAX {
            return false;
        }
        let replaced = self.publications.insert(publication.offset, publication);
        self.bytes = self.bytes + bytes - replaced.map_or(0, |replaced| replaced.bytes());
        true
    }

    /// Drops the publications if their epoch does not continue this position. Returns whether
    /// any of them was beyond the position: it may follow a branch that is newer than the answer
    /// of the owner.
    pub(super) fn drop_other_epoch(&mut self, position: Position) -> bool {
        if self.epoch.is_none_or(|epoch| epoch == position.epoch) {
            return false;
        }
        let next = self.publications.get(&position.offset.next());
        if next.is_some_and(|next| branches::is_branch_after(next, position)) {
            return false;
        }
        let last = std::mem::take(self).publications.into_keys().next_back();
        last.is_some_and(|last| last > position.offset)
    }

    /// Takes the publication that follows this offset, and drops earlier ones.
    pub(super) fn pop_next(&mut self, delivered: Offset) -> Option<(Epoch, Arc<Publication>)> {
        let epoch = self.epoch?;
        while let Some(first) = self.publications.first_entry() {
            if *first.key() > delivered.next() {
                return None;
            }
            let publication = first.remove();
            self.bytes -= publication.bytes();
            if publication.offset > delivered {
                return Some((epoch, publication));
            }
        }
        assert_eq!(self.bytes, 0, "the bytes are the sum over the publications");
        // An empty map keeps its memory.
        *self = Self::default();
        None
    }
}
