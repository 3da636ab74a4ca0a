//! The members of a channel, as the members at this gateway know them.
//!
//! A client that enters is welcomed when the owner has confirmed it, the channel has reached
//! that position, and the [roster] contains its user. A client that resumes also waits
//! for [what it has missed](returning).
//!
//! A member that is only counted is welcomed when the number of members is known, and receives a
//! [sample](crowd).

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::id::ConnectionId;
use proto::position::{Epoch, Gap, Position};
use proto::presence::{User, Users};
use proto::publication::Publication;

use super::stream::Stream;
use crate::branches::Excerpt;
use crate::step::{Place, Step};
use crowd::Crowd;
use returning::Returning;
use roster::Roster;

mod crowd;
mod fetch;
mod returning;
mod roster;

pub(crate) use fetch::Turn;

/// The users of a channel, and the clients of this gateway that wait for them.
#[derive(Debug, Default)]
pub(crate) struct Presence {
    pub(crate) roster: Roster,
    /// The counted members. After a change of `presence`, members of both rules are here until the
    /// earlier ones have connected again.
    crowd: Option<Crowd>,
    /// Clients that the owner has not confirmed yet. They are apart, because each publication visits the entrants.
    applicants: BTreeMap<ConnectionId, Entrant>,
    /// Clients that wait for their welcome.
    entrants: BTreeMap<ConnectionId, Entrant>,
    /// Whether any entrant may have a cursor. Saves a search while tens of thousands wait.
    has_cursors: bool,
}

#[derive(Debug)]
struct Entrant {
    place: Place,
    /// `None`: the client only watches the members.
    user: Option<User>,
    /// Whether it gets a sample in place of the list.
    is_counted: bool,
    /// The position from which the client is a member, by the owner.
    confirmed_at: Option<Position>,
    /// What it has missed, if it resumes.
    returning: Option<Returning>,
}

/// What new members receive.
enum Listing<'a> {
    /// All users.
    Whole(&'a Arc<Users>),
    /// Some users, and the number of connections.
    Sample(&'a mut Crowd, u32),
}

impl Presence {
    /// A client enters the channel. `cursor`: it resumes from there.
    pub(super) fn enter(
        &mut self,
        connection: ConnectionId,
        place: Place,
        id: Arc<str>,
        cursor: Option<Position>,
    ) {
        self.crowd.take_if(|crowd| !crowd.is_beyond_list);
        self.insert(connection, place, Some(User { id, info: None }), cursor);
    }

    /// A client enters the channel, whose members are only counted.
    pub(super) fn attend(
        &mut self,
        connection: ConnectionId,
        place: Place,
        user: User,
        cursor: Option<Position>,
    ) {
        self.crowd(false).enter(connection, &user);
        self.insert(connection, place, Some(user), cursor);
    }

    /// A client that has [entered](Self::enter) gets no place in the list.
    pub(super) fn count(&mut self, connection: ConnectionId, user: User) {
        if let Some(mut entrant) = self.applicants.remove(&connection) {
            self.crowd(true).enter(connection, &user);
            (entrant.user, entrant.is_counted) = (Some(user), true);
            self.entrants.insert(connection, entrant);
        }
    }

    /// This gateway has no more members beyond the list.
    pub(super) fn end_counting(&mut self) {
        self.crowd.take_if(|crowd| crowd.is_beyond_list);
    }

    pub(super) fn keep_list(&mut self) -> Option<&Users> {
        self.roster.fetch_once();
        self.roster.view().map(|view| &**view)
    }

    fn crowd(&mut self, is_beyond_list: bool) -> &mut Crowd {
        self.crowd
            .take_if(|crowd| crowd.is_beyond_list != is_beyond_list);
        let crowd = self.crowd.get_or_insert_default();
        crowd.is_beyond_list = is_beyond_list;
        crowd
    }

    /// A client watches the members.
    pub(super) fn watch(&mut self, connection: ConnectionId, place: Place) {
        self.insert(connection, place, None, None);
    }

    pub(super) fn exit(&mut self, connection: ConnectionId) {
        if let Some(crowd) = &mut self.crowd {
            crowd.exit(connection);
        }
        self.applicants.remove(&connection);
        self.entrants.remove(&connection);
    }

    /// The owner has confirmed a membership from this position.
    pub(super) fn confirm(
        &mut self,
        connection: ConnectionId,
        at: Position,
        stream: &Stream,
        steps: &mut Vec<Step>,
    ) {
        self.entrants
            .extend(self.applicants.remove_entry(&connection));
        if let Some(entrant) = self.entrants.get_mut(&connection) {
            entrant.confirmed_at = Some(at);
            self.welcome(stream, steps);
        }
    }

    /// Whether the channel has a list.
    pub(super) fn has_list(&self) -> bool {
        self.crowd.as_ref().is_none_or(|crowd| crowd.is_beyond_list)
    }

    /// Whether the owner must be asked for the number of members, by the query with this id.
    pub(crate) fn ask_total(&mut self, query: u64) -> bool {
        self.crowd.as_mut().is_some_and(|crowd| crowd.ask(query))
    }

    /// The number of users in the list.
    pub(super) fn listed(&self) -> Option<u32> {
        self.roster.view().map(|view| view.len() as u32)
    }

    pub(super) fn has_total(&self) -> bool {
        self.crowd.as_ref().is_some_and(|it| it.total.is_some())
    }

    /// The owner has sent the number of members, of a channel with a list or of one without.
    pub(super) fn set_total(
        &mut self,
        count: u32,
        has_list: bool,
        stream: &Stream,
        steps: &mut Vec<Step>,
    ) {
        if let Some(crowd) = self
            .crowd
            .as_mut()
            .filter(|it| it.is_beyond_list == has_list)
        {
            crowd.total = Some(count);
            self.welcome(stream, steps);
        }
    }

    /// The channel continues after a gap: changes of the member list are missing.
    pub(super) fn lose_roster(&mut self) {
        if self.has_list() {
            self.roster.fetch_again();
        } else {
            self.roster = Roster::default();
        }
    }

    /// The channel has a new position, or a page has arrived.
    pub(super) fn update(&mut self, stream: &Stream, steps: &mut Vec<Step>) {
        if let Some(position) = stream.position() {
            let workers = stream.followers.confirmed();
            self.roster.finish_fetch(position, workers, steps);
            self.welcome(stream, steps);
        }
    }

    /// Welcomes the entrants that wait for nothing more.
    pub(super) fn welcome(&mut self, stream: &Stream, steps: &mut Vec<Step>) {
        // A welcome pairs the list with a position, and later joins and leaves continue from there.
        // Without an attached stream, some of them could be missing.
        let position = stream.attached_position();
        let Some(position) = position.filter(|_| !self.entrants.is_empty()) else {
            return;
        };
        let view = self.roster.view();
        let total = self.crowd.as_ref().and_then(|crowd| crowd.total);
        if view.is_none() && total.is_none() {
            return;
        }
        self.entrants.retain(|connection, entrant| {
            let mut listing = match (entrant.is_counted, view, self.crowd.as_mut().zip(total)) {
                _ if !entrant.is_admitted(position, view, stream) => return true,
                (false, Some(view), _) => Listing::Whole(view),
                (true, _, Some((crowd, total))) => Listing::Sample(crowd, total),
                _ => return true,
            };
            let missed = match &entrant.returning {
                None => None,
                Some(returning) => match returning.missed(stream.window(), position) {
                    // A client must get what it has missed before the list, so it waits until that
                    // is known.
                    None => return true,
                    missed => missed,
                },
            };
            let (users, count) = listing.users_for(entrant.user.as_ref());
            steps.push(Step::Welcome {
                place: entrant.place,
                connection: *connection,
                position,
                users,
                count,
                kept: stream.kept(),
                missed,
            });
            false
        });
        self.has_cursors &= !self.entrants.is_empty() || !self.applicants.is_empty();
    }

    /// Whether an entrant may be resuming.
    pub(super) fn has_cursors(&self) -> bool {
        self.has_cursors
    }

    /// The cursors of entrants that only wait for what they have missed.
    pub(super) fn cursors(&self, stream: &Stream) -> impl Iterator<Item = Position> {
        let view = self.roster.view();
        let may_wait = self.has_cursors && (view.is_some() || self.crowd.is_some());
        let position = stream.attached_position().filter(|_| may_wait);
        position.into_iter().flat_map(move |position| {
            self.entrants.values().filter_map(move |entrant| {
                let cursor = entrant.returning.as_ref()?.cursor();
                entrant
                    .is_admitted(position, view, stream)
                    .then_some(cursor)
            })
        })
    }

    /// The owner has answered the cursor `asked` with a gap.
    pub(super) fn answer_with_gap(
        &mut self,
        asked: Position,
        gap: &Gap,
        stream: &Stream,
        steps: &mut Vec<Step>,
    ) {
        for returning in self.returning() {
            returning.take_gap(asked, gap);
        }
        self.welcome(stream, steps);
    }

    /// The owner has sent these publications, and the stream has passed them.
    pub(super) fn answer_with(
        &mut self,
        excerpt: Excerpt<'_>,
        stream: &Stream,
        steps: &mut Vec<Step>,
    ) {
        for returning in self.returning() {
            returning.take(excerpt);
        }
        self.welcome(stream, steps);
    }

    fn insert(
        &mut self,
        connection: ConnectionId,
        place: Place,
        user: Option<User>,
        cursor: Option<Position>,
    ) {
        if self.has_list() {
            self.roster.fetch_once();
        }
        self.has_cursors |= cursor.is_some();
        let entrant = Entrant {
            place,
            user,
            is_counted: !self.has_list(),
            confirmed_at: None,
            returning: cursor.map(Returning::from),
        };
        let (own, other) = match entrant.user.is_some() && !entrant.is_counted {
            true => (&mut self.applicants, &mut self.entrants),
            false => (&mut self.entrants, &mut self.applicants),
        };
        other.remove(&connection);
        own.insert(connection, entrant);
    }

    fn returning(&mut self) -> impl Iterator<Item = &mut Returning> {
        let entrants = self
            .entrants
            .values_mut()
            .chain(self.applicants.values_mut());
        entrants.filter_map(|entrant| entrant.returning.as_mut())
    }
}

/// Applies a publication that is being delivered. Returns what the workers receive: a change of
/// the members is one of users exactly if it changes their view.
pub(super) fn apply(
    presence: Option<&mut Presence>,
    epoch: Epoch,
    publication: Arc<Publication>,
) -> Arc<Publication> {
    let roster = presence.map(|presence| &mut presence.roster);
    let Some(change) = publication.change() else {
        if let Some(roster) = roster.filter(|_| publication.branch().is_some()) {
            roster.begin_epoch(epoch);
        }
        return publication;
    };
    let is_of_users = roster.is_some_and(|roster| roster.apply(epoch, publication.offset, change));
    // The owner marks changes for its own roster. The view here can differ from that while a list
    // is fetched, and clients must get the changes of the list that they were sent.
    if is_of_users == change.is_of_users() {
        return publication;
    }
    Arc::new(publication.of_users(is_of_users))
}

impl Entrant {
    /// Whether its worker has the channel, and it is a member at this position, to which the
    /// view belongs. Counted clients are members at once.
    fn is_admitted(&self, position: Position, view: Option<&Arc<Users>>, stream: &Stream) -> bool {
        // The stream may have begun after a branch that has ended the epoch of the confirmation.
        let is_reached = |at: Position| at.offset < position.offset || at == position;
        let is_member = match (&self.user, view) {
            (Some(user), Some(view)) if !self.is_counted => {
                self.confirmed_at.is_some_and(is_reached) && view.contains(&user.id)
            }
            _ => true,
        };
        is_member && stream.followers.confirmed().contains(self.place.worker)
    }
}

impl Listing<'_> {
    /// The users for a member or a watcher, and the number of connections if they are a sample.
    fn users_for(&mut self, member: Option<&User>) -> (Arc<Users>, Option<u32>) {
        match (self, member) {
            (Self::Whole(view), _) => (Arc::clone(view), None),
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

#[cfg(test)]
mod tests;
