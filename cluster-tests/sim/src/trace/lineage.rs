//! Branches, which give a channel a new epoch and take an offset. The invariants see positions as if
//! there were none, so a branch that loses or repeats anything breaks the ordinary promises.

use std::collections::HashMap;

use proto::position::{Epoch, Offset, Position};

use super::{Answer, Fact};

/// For each epoch that began with a branch: the epoch that it continues, and the offset of the branch.
#[derive(Debug, Default)]
pub(super) struct Lineage(HashMap<Epoch, (Option<Epoch>, Offset)>);

impl Lineage {
    /// Records a branch. `from` is `None` if every client gets a gap.
    pub(super) fn insert(&mut self, from: Option<Epoch>, at: Position) {
        self.0.entry(at.epoch).or_insert((from, at.offset));
    }

    fn plain(&self, position: Position) -> Position {
        let Some(&(from, branch)) = self.0.get(&position.epoch) else {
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

    /// The fact without branches.
    pub(super) fn apply(&self, mut fact: Fact) -> Fact {
        if self.0.is_empty() {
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
            _ => {}
        }
        fact
    }
}
