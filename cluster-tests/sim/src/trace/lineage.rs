//! Entries that take an offset and are no message: branches, which give a channel a new epoch, joins,
//! leaves and clearings. The invariants see positions as if there were none, so such an entry that
//! loses or repeats anything breaks the ordinary promises.

use std::collections::HashMap;

use proto::position::{Epoch, Offset, Position};

use super::{Answer, Fact};

/// No channel reaches this offset. Only invented cursors have it, or a higher one.
pub const FAR_AHEAD: u64 = 1_000_000;

#[derive(Debug, Default)]
pub(super) struct Lineage {
    /// For each epoch that began with a branch: the epoch that it continues, and the offset of the branch.
    branches: HashMap<Epoch, (Option<Epoch>, Offset)>,
    /// The offsets of the other entries, in ascending order.
    skipped: HashMap<Epoch, Vec<Offset>>,
    /// The last offset of each epoch that begins a lineage, counted in messages.
    heads: HashMap<Epoch, Offset>,
}

impl Lineage {
    /// Records a branch. `from` is `None` if every client gets a gap.
    pub(super) fn insert(&mut self, from: Option<Epoch>, at: Position) {
        self.branches.entry(at.epoch).or_insert((from, at.offset));
    }

    /// Records the latest entry of an epoch, which is neither a message nor a branch.
    pub(super) fn skip(&mut self, at: Position) {
        self.skipped.entry(at.epoch).or_default().push(at.offset);
    }

    /// Records a message.
    pub(super) fn publish(&mut self, at: Position) {
        let Position { epoch, offset } = self.plain(at);
        let head = self.heads.entry(epoch).or_insert(offset);
        *head = offset.max(*head);
    }

    /// A log that has lost its end can bring back a branch whose messages no owner has announced. If
    /// another branch has continued in its place, it continues nothing: every client needs a gap.
    pub(super) fn detach_if_abandoned(&mut self, at: Position) {
        let plain = self.plain(at);
        if self.heads.get(&plain.epoch) >= Some(&plain.offset)
            && let Some((from, branch)) = self.branches.get_mut(&at.epoch)
            && branch.next() == at.offset
        {
            *from = None;
        }
    }

    pub(super) fn plain(&self, mut position: Position) -> Position {
        // An invented cursor must stay the same, however many entries follow.
        if let Some(skipped) = self.skipped.get(&position.epoch)
            && position.offset.0 < FAR_AHEAD
        {
            position.offset.0 -=
                skipped.partition_point(|offset| *offset <= position.offset) as u64;
        }
        let Some(&(from, branch)) = self.branches.get(&position.epoch) else {
            return position;
        };
        let after = position.offset.0.saturating_sub(branch.0);
        let Some(epoch) = from else {
            return Position {
                offset: Offset(after),
                ..position
            };
        };
        let offset = position.offset.min(Offset(branch.0 - 1));
        let before = self.plain(Position { epoch, offset });
        Position {
            offset: Offset(before.offset.0 + after),
            ..before
        }
    }

    /// The fact with positions that count only messages.
    pub(super) fn apply(&self, mut fact: Fact) -> Fact {
        if self.branches.is_empty() && self.skipped.is_empty() {
            return fact;
        }
        match &mut fact {
            Fact::Published { position, .. }
            | Fact::PositionSent { position, .. }
            | Fact::Attached { position, .. }
            | Fact::Delivered { position, .. }
            | Fact::Subscribed {
                cursor: Some(position),
                ..
            }
            | Fact::Answered {
                answer: Answer::Accepted(position),
                ..
            } => *position = self.plain(*position),
            Fact::Gap { gap, .. } => gap.latest = self.plain(gap.latest),
            Fact::History(_, fact) => fact.map_positions(|position| self.plain(position)),
            _ => {}
        }
        fact
    }
}
