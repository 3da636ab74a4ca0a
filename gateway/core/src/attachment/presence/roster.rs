//! The list of the users in a channel.
//!
//! The **view** is what the members at this gateway have received: the users at the time when
//! they entered, and all changes since then. It is derived from the publications of the channel,
//! so it always belongs to one position. If that is impossible (for the first member at this
//! gateway, or after a gap), the list is fetched from the owner, page by page, while publications
//! continue to arrive. A page contains the changes up to its own position, and later changes are
//! applied to it. The members then receive the difference between the fetched list and the view,
//! but no user is removed before the owner knows all members.

use std::sync::Arc;

use proto::position::{Epoch, Offset, Position};
use proto::presence::{Change, RosterPage, User, Users};
use proto::time::Timestamp;

use super::fetch::{Fetch, Turn};
use crate::step::Step;
use crate::workers::Workers;

/// The view, and the list that will replace it.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    view: Option<Arc<Users>>,
    fetch: Option<Fetch>,
}

impl Roster {
    pub(super) fn view(&self) -> Option<&Arc<Users>> {
        self.view.as_ref()
    }

    /// The memory of both lists.
    pub(crate) fn bytes(&self) -> usize {
        let fetched = self.fetch.as_ref().map_or(0, |fetch| fetch.users.bytes());
        fetched + self.view.as_ref().map_or(0, |view| view.bytes())
    }

    /// Begins to fetch the first list, unless that has happened.
    pub(super) fn fetch_once(&mut self) {
        if self.view.is_none() {
            self.fetch.get_or_insert_default();
        }
    }

    /// Begins to fetch a new list, after a pause.
    pub(super) fn fetch_again(&mut self) {
        let users = self.view.as_ref().map_or(0, |view| view.len());
        self.fetch = Some(Fetch::after_loss(users));
    }

    /// The channel continues in a new epoch. A list that is being fetched in the previous one
    /// would never match the position, so it begins again.
    pub(super) fn begin_epoch(&mut self, epoch: Epoch) {
        if let Some(fetch) = &mut self.fetch
            && fetch.epoch != Some(epoch)
        {
            *fetch = Fetch::default();
        }
    }

    /// Applies a change. Returns whether it has changed the users in the view.
    pub(super) fn apply(&mut self, epoch: Epoch, offset: Offset, change: &Change) -> bool {
        match (&mut self.fetch, &mut self.view) {
            // After a gap a new owner repeats earlier changes. The members receive the
            // difference when the list is complete.
            (Some(fetch), _) => {
                fetch.apply(epoch, offset, change);
                false
            }
            (None, Some(view)) => Arc::make_mut(view).apply(change),
            (None, None) => false,
        }
    }

    /// Whether the owner may be asked now. All gateways lose a list at the same moment, so each
    /// pauses for a random time.
    pub(crate) fn turn(&mut self, now: Timestamp, random: impl FnOnce() -> u64) -> Turn {
        let fetch = self.fetch.as_mut();
        fetch.map_or(Turn::Now, |fetch| fetch.turn(now, random))
    }

    /// Whether the owner must be asked for the next page, by a new query with this id.
    pub(crate) fn ask(&mut self, query: u64) -> bool {
        self.fetch.as_mut().is_some_and(|fetch| fetch.ask(query))
    }

    /// Whether the next page is expected from this query.
    pub(crate) fn awaits(&self, query: u64) -> bool {
        let fetch = self.fetch.as_ref();
        fetch.is_some_and(|fetch| fetch.asked == Some(query))
    }

    /// The user after which the next page begins; `None`: it is the first page.
    pub(crate) fn last_fetched(&self) -> Option<Arc<str>> {
        self.fetch.as_ref()?.last()
    }

    /// The owner has answered with a page. Returns whether the owner does not know all
    /// members yet, so that it must be asked again a little later.
    pub(crate) fn take_page(&mut self, query: u64, page: RosterPage) -> bool {
        let fetch = self.fetch.as_mut();
        let Some(fetch) = fetch.filter(|fetch| fetch.asked == Some(query)) else {
            return false;
        };
        fetch.take(page);
        // An incomplete list must not remove a user.
        let is_incomplete = self.view.is_some() && fetch.whole == Some(false);
        let is_early = is_incomplete || fetch.epoch.is_none();
        if is_early {
            self.fetch_again();
        }
        is_early
    }

    /// Makes a complete list of this position the view, and sends the difference to the workers.
    pub(super) fn finish_fetch(
        &mut self,
        position: Position,
        workers: Workers,
        steps: &mut Vec<Step>,
    ) {
        let Some(fetch) = self.fetch.take_if(|fetch| fetch.is_of(position)) else {
            return;
        };
        let users = Arc::new(fetch.users);
        let Some(before) = self.view.replace(Arc::clone(&users)) else {
            return;
        };
        let came = users.iter().filter(|user| !before.contains(&user.id));
        let went = before.iter().filter(|user| !users.contains(&user.id));
        let came: Vec<User> = came.cloned().collect();
        let went: Vec<Arc<str>> = went.map(|user| Arc::clone(&user.id)).collect();
        let is_different = !came.is_empty() || !went.is_empty();
        if is_different && !workers.is_empty() {
            steps.push(Step::Members {
                workers,
                position,
                came,
                went,
            });
        }
    }
}
