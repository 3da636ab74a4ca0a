//! The members of a channel, as the members at this gateway know them.
//!
//! The **view** is what these members have received: the users at the time when they
//! entered, and all changes since then. It is derived from the entries of the channel, so
//! it always belongs to one position. If that is impossible (for the first member at this
//! gateway, or after a gap), the list of members is fetched from the owner, page by page,
//! while entries continue to arrive. A page contains the changes up to its own position,
//! and later changes are applied to it. The members then receive the difference between the
//! fetched list and the view, but no user is removed before the owner knows all members.
//!
//! In a namespace that only counts members there is no view. A member is let in when the
//! number of members is known, and receives a [sample](crowd).

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::id::ConnectionId;
use proto::position::{Epoch, Gap, Position};
use proto::presence::{RosterPage, User, Users};
use proto::publication::Publication;
use proto::time::Timestamp;

use super::window::Window;
use super::{Ask, Attachment, Step};
use crate::branches::Excerpt;
use crate::hub::ConnectionIndex;
use crate::workers::{WorkerId, Workers};
use crowd::Crowd;
use fetch::Fetch;
use returning::Returning;

mod crowd;
mod fetch;
mod returning;

pub use fetch::Turn;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct Presence {
    view: Option<Arc<Users>>,
    fetch: Option<Fetch>,
    /// In place of both, if members are only counted.
    crowd: Option<Crowd>,
    /// Clients that wait for their membership.
    entering: BTreeMap<ConnectionId, Entering>,
    /// Some of them may resume. Otherwise the search for those would take long while tens of
    /// thousands wait.
    resumes: bool,
}

/// The place of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// Its worker.
    pub worker: WorkerId,
    /// Its index there.
    pub index: ConnectionIndex,
}

#[derive(Debug)]
struct Entering {
    place: Place,
    /// `None`: the client only watches the members.
    user: Option<User>,
    /// The position from which the client is a member, by the owner.
    at: Option<Position>,
    /// What it has missed, if it resumes.
    returning: Option<Returning>,
}

impl Entering {
    /// Whether it is a member at this position, to which the view belongs. Without a view,
    /// clients are members at once.
    fn is_in(
        &self,
        position: Position,
        view: Option<&Users>,
        told: Workers,
        window: &Window,
    ) -> bool {
        let reached = |at: Position| window.has_passed(at, position);
        let is_member = |user: &User| {
            view.is_none_or(|view| self.at.is_some_and(reached) && view.contains(&user.id))
        };
        self.user.as_ref().is_none_or(is_member) && told.contains(self.place.worker)
    }
}

/// What new members receive.
enum Shown<'a> {
    /// All users.
    List(&'a Arc<Users>),
    /// Some users, and the number of connections.
    Sample(&'a mut Crowd, u32),
}

impl Shown<'_> {
    fn view(&self) -> Option<&Users> {
        match self {
            Self::List(view) => Some(view),
            Self::Sample(..) => None,
        }
    }

    fn to(&mut self, member: Option<&User>) -> (Arc<Users>, Option<u32>) {
        match (self, member) {
            (Self::List(view), _) => (Arc::clone(view), None),
            (Self::Sample(crowd, count), Some(member)) => {
                let users = crowd.users_for(member);
                // The owner learns of new members a moment later.
                let count = (*count).max(users.len() as u32);
                (users, Some(count))
            }
            (Self::Sample(_, count), None) => (Arc::default(), Some(*count)),
        }
    }
}

impl Attachment {
    /// A client of this gateway enters the channel. `cursor`: it resumes from there.
    pub fn enter(
        &mut self,
        connection: ConnectionId,
        place: Place,
        user: Arc<str>,
        cursor: Option<Position>,
    ) {
        let returning = cursor.map(Returning::from);
        let user = User {
            id: user,
            info: None,
        };
        self.await_word(connection, place, Some(user), returning);
    }

    /// A client of this gateway enters the channel, whose members are only counted.
    pub fn attend(
        &mut self,
        connection: ConnectionId,
        place: Place,
        user: User,
        cursor: Option<Position>,
        steps: &mut Vec<Step>,
    ) {
        let presence = self.presence.get_or_insert_default();
        let crowd = presence.crowd.get_or_insert_default();
        crowd.enter(connection, &user);
        self.await_word(connection, place, Some(user), cursor.map(Returning::from));
        self.welcome(steps);
    }

    /// A client of this gateway watches the members.
    pub fn watch(&mut self, connection: ConnectionId, place: Place, steps: &mut Vec<Step>) {
        self.await_word(connection, place, None, None);
        self.welcome(steps);
    }

    fn await_word(
        &mut self,
        connection: ConnectionId,
        place: Place,
        user: Option<User>,
        returning: Option<Returning>,
    ) {
        let presence = self.presence.get_or_insert_default();
        if presence.view.is_none() && presence.fetch.is_none() && presence.crowd.is_none() {
            presence.fetch = Some(Fetch::default());
        }
        presence.resumes |= returning.is_some();
        let entering = Entering {
            place,
            user,
            at: None,
            returning,
        };
        presence.entering.insert(connection, entering);
    }

    /// A client has left, or may not enter. Returns its place if it was still waiting.
    pub fn exit(&mut self, connection: ConnectionId) -> Option<Place> {
        let presence = self.presence.as_mut()?;
        if let Some(crowd) = &mut presence.crowd {
            crowd.exit(connection);
        }
        Some(presence.entering.remove(&connection)?.place)
    }

    /// The owner has confirmed a membership from this position.
    pub fn entered(&mut self, connection: ConnectionId, at: Position, steps: &mut Vec<Step>) {
        if let Some(presence) = &mut self.presence
            && let Some(entering) = presence.entering.get_mut(&connection)
        {
            entering.at = Some(at);
            self.welcome(steps);
        }
    }

    /// Whether members of this gateway know each other by a list.
    pub(super) fn has_list(&self) -> bool {
        let presence = self.presence.as_ref();
        presence.is_some_and(|presence| presence.crowd.is_none())
    }

    /// Whether the owner must be asked for the number of members. The question has this
    /// number.
    pub fn ask_total(&mut self, query: u64) -> bool {
        let presence = self.presence.as_mut().filter(|_| self.position.is_some());
        let crowd = presence.and_then(|presence| presence.crowd.as_mut());
        let crowd = crowd.filter(|crowd| crowd.total.is_none());
        crowd.is_some_and(|crowd| *crowd.asked.get_or_insert(query) == query)
    }

    /// The owner has sent the number of members. Those that wait for it are let in.
    pub fn set_total(&mut self, count: u32, steps: &mut Vec<Step>) {
        let presence = self.presence.as_mut();
        if let Some(crowd) = presence.and_then(|presence| presence.crowd.as_mut()) {
            crowd.total = Some(count);
            self.welcome(steps);
        }
    }

    /// Whether the owner may be asked for a list that all gateways have lost.
    pub fn turn(&mut self, now: Timestamp, random: impl FnOnce() -> u64) -> Turn {
        let presence = self.presence.as_mut();
        let Some(fetch) = presence.and_then(|presence| presence.fetch.as_mut()) else {
            return Turn::Now;
        };
        fetch.turn(now, random)
    }

    /// If the owner must be asked for the next page: the last user of the pages so far. The
    /// question has this number. It is not sent before the gateway knows from which
    /// position entries arrive. Otherwise the changes between the page and the first entry
    /// would be missing.
    pub fn ask_roster(&mut self, query: u64) -> Option<Option<Arc<str>>> {
        self.position?;
        let fetch = self.presence.as_mut()?.fetch.as_mut()?;
        fetch.ask(query)
    }

    /// Whether this question is unanswered, and after which user its page begins.
    pub fn asks_roster(&self, query: u64) -> Option<Option<Arc<str>>> {
        let fetch = self.presence.as_ref()?.fetch.as_ref()?;
        (fetch.asked == Some(query)).then(|| fetch.last())
    }

    /// The owner has answered with a page. Returns whether the owner does not know all
    /// members yet, so that it must be asked again a little later.
    pub fn take_page(&mut self, query: u64, page: RosterPage) -> bool {
        let Some(presence) = &mut self.presence else {
            return false;
        };
        let Some(fetch) = presence.fetch.as_mut().filter(|it| it.asked == Some(query)) else {
            return false;
        };
        fetch.take(page);
        // An incomplete list must not remove a user.
        let known = presence.view.as_ref();
        let is_early = known.is_some() && fetch.whole == Some(false);
        if is_early || fetch.epoch.is_none() {
            *fetch = Fetch::after_loss(known.map_or(0, |view| view.len()));
            return true;
        }
        false
    }

    /// The channel continues after a gap: changes of the member list are missing.
    pub(super) fn lose_roster(&mut self) {
        if let Some(presence) = &mut self.presence
            && presence.crowd.is_none()
        {
            let users = presence.view.as_ref().map_or(0, |view| view.len());
            presence.fetch = Some(Fetch::after_loss(users));
        }
    }

    /// The channel continues in a new epoch. A list that is being fetched in the previous one
    /// would never match the position, so it begins again.
    pub(super) fn fetch_in(&mut self, epoch: Epoch) {
        let presence = self.presence.as_mut();
        let fetch = presence.and_then(|presence| presence.fetch.as_mut());
        if let Some(fetch) = fetch.filter(|fetch| fetch.epoch != Some(epoch)) {
            *fetch = Fetch::default();
        }
    }

    /// An entry of the channel is delivered. Returns what is delivered instead, if the
    /// members already know the change.
    pub(super) fn fold(&mut self, epoch: Epoch, publication: Arc<Publication>) -> Arc<Publication> {
        let Some(change) = publication.change() else {
            return publication;
        };
        let mut is_shown = false;
        if let Some(presence) = &mut self.presence {
            match (&mut presence.fetch, &mut presence.view) {
                // After a gap a new owner repeats earlier changes. The members receive the
                // difference when the list is complete.
                (Some(fetch), _) => fetch.apply(epoch, publication.offset, change),
                (None, Some(view)) => is_shown = Arc::make_mut(view).apply(change),
                (None, None) => {}
            }
        }
        match is_shown {
            true if change.is_of_users() => publication,
            // After a gap the view of the members was wrong.
            true => Arc::new(publication.of_users()),
            false => Arc::new(publication.blank()),
        }
    }

    /// The channel has a new position, or a page has arrived.
    pub fn look_at_roster(&mut self, steps: &mut Vec<Step>) {
        let (Some(presence), Some(position)) = (&mut self.presence, self.position) else {
            return;
        };
        if let Some(fetch) = presence.fetch.take_if(|fetch| fetch.is_of(position)) {
            let before = presence.view.replace(Arc::new(fetch.users));
            if let (Some(before), Some(now)) = (before, &presence.view) {
                let came = now.iter().filter(|user| !before.contains(&user.id));
                let went = before.iter().filter(|user| !now.contains(&user.id));
                let came: Vec<User> = came.collect();
                let went: Vec<Arc<str>> = went.map(|user| user.id).collect();
                let is_any = !came.is_empty() || !went.is_empty();
                if is_any && !self.told.is_empty() {
                    steps.push(Step::Members {
                        workers: self.told,
                        position,
                        came,
                        went,
                    });
                }
            }
        }
        self.welcome(steps);
    }

    /// Confirms memberships and sends the users. Clients that resume wait until it is known
    /// what they have missed.
    pub(super) fn welcome(&mut self, steps: &mut Vec<Step>) {
        let waits = |presence: &Presence| !presence.entering.is_empty();
        if !self.presence.as_deref().is_some_and(waits) {
            return;
        }
        let position = self.position.filter(|_| self.attached);
        let (Some(presence), Some(position)) = (&mut self.presence, position) else {
            return;
        };
        let mut shown = match (&presence.view, &mut presence.crowd) {
            (Some(view), _) => Shown::List(view),
            (None, Some(crowd)) => match crowd.total {
                Some(total) => Shown::Sample(crowd, total),
                None => return,
            },
            (None, None) => return,
        };
        let (told, kept, window) = (self.told, &self.kept, &self.window);
        presence.entering.retain(|connection, entering| {
            if !entering.is_in(position, shown.view(), told, window) {
                return true;
            }
            let missed = match &entering.returning {
                None => None,
                Some(returning) => match returning.missed(window, position) {
                    None => return true,
                    missed => missed,
                },
            };
            let (users, count) = shown.to(entering.user.as_ref());
            steps.push(Step::Welcome {
                place: entering.place,
                connection: *connection,
                position,
                users,
                count,
                kept: kept.clone(),
                missed,
            });
            false
        });
        presence.resumes &= !presence.entering.is_empty();
    }

    /// Whether the owner must be asked for what members have missed.
    pub fn ask_for_members(&self) -> Ask {
        self.ask_if(self.returning().next().is_some())
    }

    /// The cursors of members that only wait for what they have missed.
    pub(super) fn returning(&self) -> impl Iterator<Item = Position> {
        let at = self.position.filter(|_| self.attached);
        let presence = self.presence.as_ref().filter(|it| it.resumes).zip(at);
        presence.into_iter().flat_map(move |(presence, position)| {
            let view = presence.view.as_deref();
            let is_known = view.is_some() || presence.crowd.is_some();
            let entering = presence.entering.values().filter(move |_| is_known);
            entering.filter_map(move |one| {
                let returning = one.returning.as_ref()?;
                one.is_in(position, view, self.told, &self.window)
                    .then(|| returning.cursor())
            })
        })
    }

    /// The owner has answered with a gap for what members have missed.
    pub(super) fn gap_for_members(&mut self, asked: Position, gap: &Gap) {
        for returning in self.all_returning() {
            returning.take_gap(asked, gap);
        }
    }

    /// The owner has sent publications that members have missed, and they have been
    /// delivered here.
    pub(super) fn give_members(&mut self, excerpt: Excerpt<'_>) {
        for returning in self.all_returning() {
            returning.take(excerpt);
        }
    }

    fn all_returning(&mut self) -> impl Iterator<Item = &mut Returning> {
        let presence = self.presence.as_mut();
        let entering = presence.into_iter().flat_map(|it| it.entering.values_mut());
        entering.filter_map(|entering| entering.returning.as_mut())
    }
}

#[cfg(test)]
mod tests;
