//! What a resuming member has missed. The member receives it together with its membership.
//! Both belong to the same position, so the missed publications contain no changes of the
//! member list.
//!
//! They are sent at once, because later joins and leaves would not fit the list after only a part.
//! The acknowledgement has the member's cursor, and the new position follows the last publication,
//! so a connection that breaks in between skips nothing.

use std::sync::Arc;

use proto::message::MissedPublications;
use proto::position::{Gap, Position};
use proto::publication::Publication;

use crate::attachment::window::Window;
use crate::branches::{self, Excerpt, concerns};

/// What is known of the missed publications.
#[derive(Debug)]
pub(super) struct Returning {
    /// The client's cursor, or the last known publication.
    cursor: Position,
    known: Vec<Arc<Publication>>,
    gap: Option<Gap>,
}

impl Returning {
    pub(super) fn from(cursor: Position) -> Self {
        Self {
            cursor,
            known: Vec::new(),
            gap: None,
        }
    }

    /// The position from which the owner must be asked for more.
    pub(super) fn cursor(&self) -> Position {
        self.cursor
    }

    /// Everything that it has missed up to this position; `None`: the owner must be asked.
    pub(super) fn missed(&self, window: &Window, position: Position) -> Option<MissedPublications> {
        if let Some(gap) = self.gap {
            let latest = position;
            return Some(MissedPublications::Gap(Gap { latest, ..gap }));
        }
        let rest = window.since(self.cursor, position)?;
        let all = self.known.iter().chain(&rest);
        let all = all.filter(|missed| is_for_subscribers(missed) || missed.branch().is_some());
        Some(MissedPublications::Publications(all.cloned().collect()))
    }

    /// The owner has answered with a gap.
    pub(super) fn take_gap(&mut self, asked: Position, gap: &Gap) {
        if concerns(gap, asked, self.cursor) {
            self.known = Vec::new();
            self.gap = Some(*gap);
        }
    }

    /// The owner has sent these publications, and they have been delivered here.
    pub(super) fn take(&mut self, excerpt: Excerpt<'_>) {
        let new = excerpt.after(self.cursor);
        self.known.extend_from_slice(new);
        let positions = branches::positions(self.cursor.epoch, excerpt.latest, new);
        self.cursor = positions.last().unwrap_or(self.cursor);
    }
}

fn is_for_subscribers(publication: &Publication) -> bool {
    publication.change().is_none() && !publication.is_blank()
}
