//! When a channel needs a join, and from which position. At most one join is unanswered. What
//! happens meanwhile is remembered, and leads to another join after the answer.

use proto::message::Since;
use proto::position::Position;

use super::stream::Stream;

/// Whether the owner must be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub(crate) enum Ask {
    No,
    /// Send a join with a new version.
    Join,
}

impl Ask {
    /// A join is needed if either needs it.
    pub(crate) fn or(self, other: Self) -> Self {
        match self {
            Self::Join => Self::Join,
            Self::No => other,
        }
    }
}

/// The unanswered join of a channel, and the reasons for the next one.
#[derive(Debug, Default)]
pub(super) struct JoinState {
    pending: Option<PendingJoin>,
    /// The version of the latest join.
    pub(super) last_version: u64,
    /// Something may have been lost since the join was sent. Its answer may not contain it,
    /// so another join must follow.
    is_stale: bool,
    /// The owner must be asked for what comes after the gateway's position.
    is_behind: bool,
    /// The last answer had another epoch than the position, or holes after it. Only a join from the
    /// position itself continues it then.
    needs_position: bool,
    /// The join waits for an allowance. The one that replaces it covers what arrives meanwhile.
    pub(super) is_deferred: bool,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct PendingJoin {
    pub(super) version: u64,
    pub(super) since: Since,
}

impl JoinState {
    pub(super) fn pending(&self) -> Option<PendingJoin> {
        self.pending
    }

    /// Asks for a join that is needed, unless one is unanswered.
    pub(super) fn ask_if(&self, is_needed: bool) -> Ask {
        if is_needed && self.pending.is_none() {
            Ask::Join
        } else {
            Ask::No
        }
    }

    /// Publications after the position are missing.
    pub(super) fn fall_behind(&mut self) -> Ask {
        self.is_behind = true;
        self.ask_if(true)
    }

    /// Publications after the position may be missing. A pending answer may be older than the
    /// loss.
    pub(super) fn refresh(&mut self) -> Ask {
        self.is_stale = self.pending.is_some();
        self.fall_behind()
    }

    /// A publication was dropped, so another join must follow the next answer.
    pub(super) fn distrust_answer(&mut self) {
        self.is_stale = true;
    }

    /// Asks for a new join in place of the unanswered one.
    pub(super) fn replace(&mut self) -> Ask {
        self.pending = None;
        Ask::Join
    }

    /// Asks for a new join, which also covers all earlier losses.
    pub(super) fn restate(&mut self) -> Ask {
        self.is_stale = false;
        self.replace()
    }

    /// The position that a new join asks for. One join serves all: it begins at the lowest
    /// cursor of resuming clients. If it cannot cover both a cursor and the gateway's position,
    /// the position comes first, because nothing can be delivered without it.
    pub(super) fn since(&self, stream: &Stream, cursors: impl Iterator<Item = Position>) -> Since {
        let epoch = stream.position().map(|position| position.epoch);
        let lowest = cursors.min_by_key(|cursor| (Some(cursor.epoch) != epoch, cursor.offset));
        match (stream.position(), lowest) {
            (None, None) => Since::Now,
            (None, Some(cursor)) => Since::Cursor(cursor),
            (Some(position), None) => Since::Delivered(position),
            (Some(position), Some(cursor)) => {
                let covers = cursor.epoch == position.epoch && cursor.offset <= position.offset;
                let is_current = stream.is_attached() && !self.is_behind;
                if (covers && !self.needs_position) || is_current {
                    Since::Cursor(cursor)
                } else {
                    Since::Delivered(position)
                }
            }
        }
    }

    pub(super) fn begin(&mut self, version: u64, since: Since) {
        (self.pending, self.last_version) = (Some(PendingJoin { version, since }), version);
        self.is_deferred = false;
    }

    /// The answer has been applied. `continues`: it has fitted the position. `is_behind`: later publications
    /// are known to exist.
    pub(super) fn end(&mut self, continues: bool, is_behind: bool) -> Ask {
        *self = Self {
            pending: None,
            last_version: self.last_version,
            is_stale: false,
            is_behind: is_behind || !continues || self.is_stale,
            needs_position: !continues,
            is_deferred: false,
        };
        self.ask_if(self.is_behind)
    }
}
