//! The latest publications of a channel, for clients that resume.

use std::collections::VecDeque;
use std::sync::Arc;

use proto::position::{Offset, Position};
use proto::publication::Publication;

/// Publications of one channel at most: those of 30 s at 500 per second. The edge limits
/// their age, and the bytes of all channels together.
const COUNT_MAX: usize = 16_384;

/// Branches that are remembered. For earlier epochs the owner is asked.
const BRANCHES_MAX: usize = 8;

/// The latest publications, without holes up to the position of the channel.
#[derive(Debug, Default)]
pub(super) struct Window {
    ring: VecDeque<Arc<Publication>>,
    /// The epochs that the present one continues, each with the offset of the branch that ends it.
    branches: Vec<Position>,
    /// Whether the owner may have cleared or hidden the publications unnoticed.
    pub(super) is_doubted: bool,
}

impl Window {
    /// Panics unless it has no holes up to the position of the channel.
    pub(super) fn check_invariants(&self, position: Option<Position>) {
        let head = position.map_or(0, |position| position.offset.0);
        let latest_first = self.ring.iter().rev().map(|it| it.offset.0);
        let expected = (1..=head).rev().take(self.ring.len());
        assert!(latest_first.eq(expected), "a window ends at the position");
        assert!(self.ring.len() <= COUNT_MAX && self.branches.len() <= BRANCHES_MAX);
    }

    /// Adds the next publication.
    pub(super) fn push(&mut self, publication: Arc<Publication>) {
        assert!(
            self.ring
                .back()
                .is_none_or(|last| last.offset.next() == publication.offset),
            "the window has no holes"
        );
        if publication.is_clear() {
            self.ring.clear();
        } else if self.ring.len() == COUNT_MAX {
            self.ring.pop_front();
        }
        if let Some(epoch) = publication.branch() {
            if self.branches.len() == BRANCHES_MAX {
                self.branches.remove(0);
            }
            let offset = publication.offset;
            self.branches.push(Position { epoch, offset });
        }
        self.ring.push_back(publication);
    }

    /// Removes everything up to and including this offset.
    pub(super) fn release(&mut self, offset: Offset) {
        while self
            .ring
            .pop_front_if(|publication| publication.offset <= offset)
            .is_some()
        {}
        if self.ring.is_empty() {
            self.ring = VecDeque::new();
        }
    }

    /// Removes everything, because it no longer connects to the position of the channel.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// The offset after which it has everything, up to `head`.
    pub(super) fn start(&self, head: Offset) -> Offset {
        let first = self.ring.front().filter(|_| !self.is_doubted);
        first.map_or(head, |first| Offset(first.offset.0.saturating_sub(1)))
    }

    /// Whether the channel has passed a cursor on its way to `head`, its position.
    pub(super) fn has_passed(&self, cursor: Position, head: Position) -> bool {
        let is_below = |end: &Position| end.epoch == cursor.epoch && cursor.offset < end.offset;
        cursor.offset <= head.offset
            && (cursor.epoch == head.epoch || self.branches.iter().any(is_below))
    }

    /// Everything after a cursor, up to `head`, the position of the channel. `None`: the window
    /// does not reach back that far or is doubted, or the channel has not passed the cursor.
    pub(super) fn since(&self, cursor: Position, head: Position) -> Option<Vec<Arc<Publication>>> {
        if !self.has_passed(cursor, head) {
            return None;
        }
        if cursor == head {
            return Some(Vec::new());
        }
        let first = self.ring.front().filter(|_| !self.is_doubted)?.offset;
        let skip = cursor.offset.next().0.checked_sub(first.0)?;
        Some(self.ring.iter().skip(skip as usize).cloned().collect())
    }
}
