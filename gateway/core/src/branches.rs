//! Epochs that continue each other.
//!
//! ```text
//!   epoch a   1  2  3  (4  5: lost with the end of a log)
//!   epoch b            4: Branch(a)  5  6
//! ```
//!
//! A branch is a blank publication that names the previous epoch. The new epoch also covers all
//! earlier offsets. The previous one is valid only below the branch: a-3 continues, a-4 has a gap.
//! A branch that names a [truncated](Epoch::truncated) epoch invalidates all earlier epochs.

use std::sync::Arc;

use proto::message::Since;
use proto::position::{Epoch, Gap, GapReason, Offset, Position};
use proto::publication::{Body, Publication};

/// Publications that the owner has sent. For a cursor, joins, leaves and transient messages may be
/// missing, but not at the end.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Excerpt<'a> {
    /// The epoch of the position in the join.
    pub(crate) asked: Epoch,
    /// The lowest offset that they continue.
    from: Offset,
    /// The epoch of the channel. Its branch may come after these publications.
    pub(crate) latest: Epoch,
    pub(crate) publications: &'a [Arc<Publication>],
}

impl<'a> Excerpt<'a> {
    /// The publications in the answer to a join from `since`.
    pub(crate) fn new(since: Since, latest: Epoch, publications: &'a [Arc<Publication>]) -> Self {
        let before_first = publications
            .first()
            .map_or(0, |it| it.offset.0.saturating_sub(1));
        let (asked, from) = match since {
            Since::Cursor(asked) => (asked.epoch, asked.offset.0.min(before_first)),
            Since::Delivered(asked) => (asked.epoch, before_first),
            Since::Now => (latest, before_first),
        };
        Self {
            asked,
            from: Offset(from),
            latest,
            publications,
        }
    }

    /// The same with only its first publications.
    pub(crate) fn with(self, publications: &'a [Arc<Publication>]) -> Self {
        Self {
            publications,
            ..self
        }
    }

    /// The publications after a cursor. Empty if they do not continue it.
    pub(crate) fn after(&self, cursor: Position) -> &'a [Arc<Publication>] {
        let all = self.publications;
        let rest = &all[all.partition_point(|entry| entry.offset <= cursor.offset)..];
        let is_valid = || match all
            .iter()
            .find(|entry| entry.branch() == Some(cursor.epoch))
        {
            Some(branch) => {
                let mut later = rest.iter().filter(|entry| entry.offset > branch.offset);
                cursor.offset < branch.offset
                    && !later.any(|entry| entry.branch().is_some_and(Epoch::is_truncated))
            }
            // The owner has accepted this epoch, so its end comes later.
            None => cursor.epoch == self.asked,
        };
        if cursor.offset >= self.from && (cursor.epoch == self.latest || is_valid()) {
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
            let later = publications[at + 1..]
                .iter()
                .find_map(|entry| entry.branch());
            epoch = later.unwrap_or(latest);
        }
        let offset = publication.offset;
        Position { epoch, offset }
    })
}

/// Whether a gap that answers the cursor `asked` also answers the cursor `other`.
pub(crate) fn concerns(gap: &Gap, asked: Position, other: Position) -> bool {
    other.epoch == asked.epoch
        && match gap.reason {
            GapReason::Expired => other.offset.0.saturating_add(1) < gap.earliest.0,
            // A lower cursor may be before a branch.
            GapReason::Ahead | GapReason::NewEpoch | GapReason::Forgotten => {
                other.offset >= asked.offset
            }
        }
}

/// Whether a publication is a branch that directly follows this position.
pub(crate) fn is_branch_after(publication: &Publication, position: Position) -> bool {
    publication.branch() == Some(position.epoch) && publication.offset == position.offset.next()
}

/// Whether the publications can be the answer to a join. Only that to a cursor may have holes.
pub(crate) fn is_in_order(since: Since, publications: &[Arc<Publication>]) -> bool {
    match since {
        Since::Cursor(_) => publications.is_sorted_by(|one, next| one.offset < next.offset),
        Since::Delivered(_) | Since::Now => dense_end(publications).len() == publications.len(),
    }
}

/// The publications after the last hole.
pub(crate) fn dense_end(publications: &[Arc<Publication>]) -> &[Arc<Publication>] {
    let is_hole =
        |pair: &[Arc<Publication>]| pair[0].offset.0.checked_add(1) != Some(pair[1].offset.0);
    let last_hole = publications.windows(2).rposition(is_hole);
    &publications[last_hole.map_or(0, |at| at + 1)..]
}

/// How many of the first publications in the answer to a cursor are all that followed an offset. A blank
/// there may stand for a join.
pub(crate) fn whole_after(offset: Offset, publications: &[Arc<Publication>]) -> usize {
    let all = (offset.0..).zip(publications);
    all.take_while(|(before, it)| it.offset.0 == before + 1 && it.body != Body::Blank)
        .count()
}

/// The publications of an answer up to an offset. If that is in a hole, a blank shows that they cover it.
pub(crate) fn up_to(last: Offset, publications: &[Arc<Publication>]) -> Vec<Arc<Publication>> {
    let end = publications.partition_point(|it| it.offset <= last);
    let mut taken = publications[..end].to_vec();
    if end < publications.len() && taken.last().is_none_or(|it| it.offset < last) {
        taken.push(Arc::new(Publication::of_owner(last, Body::Blank)));
    }
    taken
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_cursor_has_not_expired() {
        let at = |offset: u64| -> Position { format!("{:016}-{offset}", 1).parse().unwrap() };
        let gap = Gap {
            reason: GapReason::Expired,
            earliest: at(5).offset,
            latest: at(9),
        };
        assert!(concerns(&gap, at(1), at(3)));
        assert!(!concerns(&gap, at(1), at(u64::MAX)));
    }
}
