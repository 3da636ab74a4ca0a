//! Epochs that continue each other.
//!
//! ```text
//!   epoch a   1  2  3  (4  5: lost with the end of a log)
//!   epoch b            4: Branch(a)  5  6
//! ```
//!
//! A branch is a blank publication that names the previous epoch. The new epoch also covers all
//! earlier offsets. The previous one is valid only below the branch: a-3 continues, a-4 has a gap.

use std::sync::Arc;

use proto::position::{Epoch, Position};
use proto::publication::Publication;

/// Publications without holes that the owner has sent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Excerpt<'a> {
    /// The epoch of the position in the join.
    pub(crate) asked: Epoch,
    /// The epoch of the channel. Its branch may come after these publications.
    pub(crate) latest: Epoch,
    pub(crate) publications: &'a [Arc<Publication>],
}

impl<'a> Excerpt<'a> {
    /// The publications after a cursor. Empty if they do not continue it.
    pub(crate) fn after(&self, cursor: Position) -> &'a [Arc<Publication>] {
        let all = self.publications;
        let rest = &all[all.partition_point(|it| it.offset <= cursor.offset)..];
        let is_next = rest
            .first()
            .is_some_and(|first| first.offset == cursor.offset.next());
        let is_valid = || match all.iter().find(|it| it.branch() == Some(cursor.epoch)) {
            Some(branch) => cursor.offset < branch.offset,
            // The owner has accepted this epoch, so its end comes later.
            None => cursor.epoch == self.asked,
        };
        if is_next && (cursor.epoch == self.latest || is_valid()) {
            rest
        } else {
            &[]
        }
    }
}

/// The positions of publications that follow a cursor of the epoch `first`. A branch does not name
/// its own epoch: the next branch does. The last branch gets `latest`, which covers all offsets.
pub(crate) fn positions(
    first: Epoch,
    latest: Epoch,
    publications: &[Arc<Publication>],
) -> impl Iterator<Item = Position> {
    let mut epoch = first;
    let all = publications.iter().enumerate();
    all.map(move |(at, publication)| {
        if publication.branch() == Some(epoch) {
            let later = publications[at + 1..].iter().find_map(|it| it.branch());
            epoch = later.unwrap_or(latest);
        }
        let offset = publication.offset;
        Position { epoch, offset }
    })
}
