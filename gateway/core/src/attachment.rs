//! The state of one channel that the gateway follows.
//!
//! While the channel is attached, the link from its owner brings everything after its
//! position. The next publication is delivered. A later one waits, and the owner is asked
//! for the publications in between. While the channel is not attached, nothing is
//! delivered, and everything waits for the answer of the owner.
//!
//! A new epoch is a gap, unless it begins with a branch that is the next publication.
//!
//! ```text
//!   link, answers ──▶ ReorderBuffer ──▶ Presence ──▶ Stream ──▶ steps for the workers
//!         ▲           early offsets     members      position, window, cache
//!         │                                            │
//!     JoinState ◀──────── cursors ──────── Resumers ◀──┘
//! ```

use std::sync::Arc;

use proto::id::ConnectionId;
use proto::message::{Joined, MissedPublications, Since};
use proto::position::{Epoch, Gap, GapReason, Offset, Position};
use proto::presence::{User, Users};
use proto::publication::{Body, Publication};
use proto::time::Timestamp;

use crate::branches::{self, Excerpt};
use crate::memory::{EDGE_CHANNEL_BYTES, PRESENCE_BYTES};
use crate::retained::Retained;
use crate::step::{Delay, FollowId, Place, Step};
use crate::workers::{WorkerId, Workers};
use cache::Cache;
use counting::Counting;
use join::JoinState;
use reorder::ReorderBuffer;
use resuming::Resumers;
use stream::Stream;

mod cache;
mod counting;
mod followers;
mod join;
mod numbers;
mod presence;
mod reorder;
mod resuming;
mod stream;
mod window;

pub(crate) use join::Ask;
pub(crate) use presence::{Presence, Turn};

/// The state of one followed channel.
#[derive(Debug, Default)]
pub(crate) struct Attachment {
    stream: Stream,
    join: JoinState,
    early: ReorderBuffer,
    resumers: Resumers,
    /// `None`: no client of this gateway has been a member or has watched the members.
    presence: Option<Box<Presence>>,
    /// `None`: the owner has the number of workers, from the last join.
    counting: Option<Box<Counting>>,
    /// When to leave the channel if no worker follows it by then.
    pub(crate) leave_at: Option<Timestamp>,
    /// The bytes that the edge has counted for it, and whether as those of a followed channel.
    pub(crate) counted: (u32, bool),
}

impl Attachment {
    /// A channel that this gateway did not follow. `is_cache`: it retains its last publication.
    pub(crate) fn new(is_cache: bool) -> Self {
        Self {
            stream: Stream::new(Cache::new(is_cache)),
            ..Self::default()
        }
    }

    /// Panics if its parts disagree.
    pub(crate) fn check_invariants(&self) {
        let position = self.position();
        self.stream.window().check_invariants(position);
        let is_delivering = self.stream.is_attached() || !self.workers().is_empty();
        assert!(
            position.is_some() || !is_delivering,
            "nothing is delivered before the first answer"
        );
        assert!(
            self.is_followed() || self.leave_at.is_some(),
            "a channel that no worker follows is left"
        );
    }

    /// Its memory, without the window, which has a limit of its own.
    pub(crate) fn bytes(&self) -> usize {
        let members = (self.presence.as_ref()).map_or(0, |it| PRESENCE_BYTES + it.roster.bytes());
        // Workers have the retained publication in their encodings too.
        EDGE_CHANNEL_BYTES + members + 2 * self.stream.kept_bytes() + self.early.bytes()
    }

    /// The position of the channel at this gateway.
    pub(crate) fn position(&self) -> Option<Position> {
        self.stream.position()
    }

    /// The workers that receive the channel.
    pub(crate) fn workers(&self) -> Workers {
        self.stream.followers.confirmed()
    }

    pub(crate) fn is_followed(&self) -> bool {
        self.stream.followers.count() > 0
    }

    /// The step that tells all followers why they wait.
    pub(crate) fn delayed(&self, cause: Delay) -> Step {
        let workers = self.stream.followers.all();
        Step::Delayed { workers, cause }
    }

    /// Removes everything up to and including this offset from the window.
    pub(crate) fn release(&mut self, offset: Offset) {
        self.stream.release(offset);
    }

    /// A worker has its first subscriber. `cursor`: the lowest cursor of subscribers that
    /// resume.
    pub(crate) fn follow(
        &mut self,
        worker: WorkerId,
        follow: FollowId,
        cursor: Option<Position>,
        steps: &mut Vec<Step>,
    ) -> Ask {
        self.unfollow(worker);
        self.leave_at = None;
        self.stream.followers.insert(worker, follow);
        if let Some(counting) = &mut self.counting {
            counting.add(worker);
        }
        self.confirm_followers(steps);
        self.update_members(steps);
        // One join serves both the follow and the cursor.
        let ask = cursor.map_or(Ask::No, |cursor| self.resume(worker, cursor, steps));
        ask.or(self.join.ask_if(!self.stream.is_attached()))
    }

    /// A worker has lost its last subscriber.
    pub(crate) fn unfollow(&mut self, worker: WorkerId) {
        self.stream.followers.remove(worker);
        self.resumers.remove(worker);
        if let Some(counting) = &mut self.counting {
            counting.remove(worker);
        }
    }

    /// Clients of a worker want to resume. `cursor`: their lowest one. Replaces the earlier
    /// cursor of this worker.
    pub(crate) fn resume(
        &mut self,
        worker: WorkerId,
        cursor: Position,
        steps: &mut Vec<Step>,
    ) -> Ask {
        self.resumers.remove(worker);
        if self.stream.followers.contains(worker) {
            self.resumers.insert(worker, cursor);
            self.resumers.answer_from_window(&self.stream, steps);
        }
        self.join.ask_if(!self.resumers.is_empty())
    }

    /// The channel has, or may have, another owner. Its publications must connect to the
    /// current position.
    pub(crate) fn detach(&mut self) -> Ask {
        self.stream.detach();
        // A new owner says nothing if the channel is within its list.
        if let Some(counting) = self.counting.as_mut().filter(|it| it.counted == 0) {
            counting.overflow = None;
        }
        self.join.replace()
    }

    /// Only the owner answers cursors, until it has answered a join.
    pub(crate) fn doubt_window(&mut self) {
        self.stream.doubt_window(true);
    }

    /// Whether the answer to its join may give clients earlier publications.
    pub(crate) fn has_cursors(&self) -> bool {
        !self.resumers.is_empty() || self.presence.as_deref().is_some_and(Presence::has_cursors)
    }

    /// The link may have lost something. Asks for everything after the current position.
    pub(crate) fn refresh(&mut self) -> Ask {
        self.join.refresh()
    }

    /// The owner may not know that this gateway follows the channel. Asks for a join with a
    /// new version.
    pub(crate) fn restate(&mut self) -> Ask {
        self.join.restate()
    }

    /// The unanswered join will be replaced later, so early publications need not be kept.
    pub(crate) fn defer(&mut self) {
        self.join.is_deferred = true;
    }

    /// The version of the unanswered join.
    pub(crate) fn asked(&self) -> Option<u64> {
        self.join.pending().map(|join| join.version)
    }

    /// The version of the latest join, answered or not.
    pub(crate) fn last_version(&self) -> u64 {
        self.join.last_version
    }

    /// The position that the unanswered join asks for. It is the same each time the join is
    /// sent.
    pub(crate) fn asked_since(&self) -> Since {
        let pending = self.join.pending();
        pending.map_or_else(|| self.since(), |join| join.since)
    }

    /// Notes that a join with this version is being sent.
    pub(crate) fn set_asked(&mut self, version: u64) {
        self.join.begin(version, self.since());
    }

    /// A publication has arrived by the link.
    pub(crate) fn receive(
        &mut self,
        now: Timestamp,
        epoch: Epoch,
        publication: Arc<Publication>,
        steps: &mut Vec<Step>,
    ) -> Ask {
        let Some(position) = self.stream.attached_position() else {
            return self.hold(epoch, publication);
        };
        if epoch != position.epoch && !branches::is_branch_after(&publication, position) {
            self.stream.detach();
            return self.hold(epoch, publication);
        }
        if publication.offset <= position.offset {
            return Ask::No;
        }
        if publication.offset != position.offset.next() {
            return self.hold(epoch, publication);
        }
        self.deliver(now, epoch, publication, steps);
        self.deliver_early(now, steps);
        self.update_members(steps);
        self.resumers.answer_from_window(&self.stream, steps);
        Ask::No
    }

    /// The owner has answered the join. The publications in the answer must be
    /// [in order](branches::is_in_order).
    pub(crate) fn joined(&mut self, now: Timestamp, joined: Joined, steps: &mut Vec<Step>) -> Ask {
        let since = self.asked_since();
        self.stream.doubt_window(false);
        let Joined {
            position: head,
            missed,
            cached,
            ..
        } = joined;
        let kept = cached.map(|cached| cache::from_owner(now, head.epoch, cached));
        let mut has_holes = false;
        match (&missed, self.position()) {
            // The gateway had no position, so it has missed nothing.
            (missed, None) => self.stream.begin(head, kept, missed, steps),
            (MissedPublications::Gap(gap), Some(position)) => {
                if is_gap_of_gateway(gap, since, head, position) {
                    self.skip(*gap, kept, steps);
                }
            }
            (MissedPublications::Publications(publications), Some(position)) => {
                let excerpt = Excerpt::new(since, head.epoch, publications);
                let next = excerpt.after(position);
                let positions = branches::positions(position.epoch, head.epoch, next);
                let whole = match since {
                    Since::Cursor(_) => branches::whole_after(position.offset, next),
                    Since::Delivered(_) | Since::Now => next.len(),
                };
                has_holes = whole < next.len();
                for (publication, position) in next[..whole].iter().zip(positions) {
                    if publication.body == Body::Blank {
                        self.pass_blank(steps);
                    }
                    self.deliver(now, position.epoch, Arc::clone(publication), steps);
                }
            }
        }
        // An answer of another epoch attaches nothing. The current epoch has ended, and the
        // workers must receive its end first.
        let is_attached = self.stream.attach(head.epoch);
        if is_attached {
            self.deliver_early(now, steps);
        }
        self.confirm_followers(steps);
        self.update_members(steps);
        self.answer_cursors(since, head.epoch, &missed, steps);
        self.resumers.answer_from_window(&self.stream, steps);

        let is_behind = self.position().is_some_and(|own| own.offset < head.offset);
        let ask = self.join.end(
            is_attached && !has_holes,
            is_behind || !self.early.is_empty(),
        );
        ask.or(self.join.ask_if(!self.resumers.is_empty()))
    }

    /// A client of this gateway enters the channel. `cursor`: it resumes from there.
    pub(crate) fn enter(
        &mut self,
        connection: ConnectionId,
        place: Place,
        user: Arc<str>,
        cursor: Option<Position>,
    ) {
        let presence = self.presence.get_or_insert_default();
        presence.enter(connection, place, user, cursor);
    }

    /// A client of this gateway enters the channel, whose members are only counted.
    pub(crate) fn attend(
        &mut self,
        connection: ConnectionId,
        place: Place,
        user: User,
        cursor: Option<Position>,
        steps: &mut Vec<Step>,
    ) {
        let presence = self.presence.get_or_insert_default();
        presence.attend(connection, place, user, cursor);
        presence.welcome(&self.stream, steps);
    }

    /// A client of this gateway watches the members.
    pub(crate) fn watch(&mut self, connection: ConnectionId, place: Place, steps: &mut Vec<Step>) {
        let presence = self.presence.get_or_insert_default();
        presence.watch(connection, place);
        presence.welcome(&self.stream, steps);
    }

    /// The owner has confirmed a membership from this position.
    pub(crate) fn entered(
        &mut self,
        connection: ConnectionId,
        at: Position,
        steps: &mut Vec<Step>,
    ) {
        if let Some(presence) = &mut self.presence {
            presence.confirm(connection, at, &self.stream, steps);
        }
        // Its list has only the listed members.
        if let Some(counting) = self.counting.as_mut().filter(|it| it.overflow.is_some()) {
            counting.is_total_due = true;
        }
    }

    /// A client that has entered gets no place in the list.
    pub(crate) fn count_member(
        &mut self,
        connection: ConnectionId,
        user: User,
        steps: &mut Vec<Step>,
    ) {
        if let Some(presence) = &mut self.presence {
            presence.count(connection, user);
            presence.welcome(&self.stream, steps);
        }
    }

    /// Keeps the list from now on, although no member may need it. `None`: it has not arrived yet.
    pub(crate) fn keep_list(&mut self) -> Option<&Users> {
        self.presence.get_or_insert_default().keep_list()
    }

    /// A client has left, or may not enter.
    pub(crate) fn exit(&mut self, connection: ConnectionId) {
        if let Some(presence) = &mut self.presence {
            presence.exit(connection);
            if let Some(counting) = self.counting.as_mut().filter(|_| !presence.has_list()) {
                counting.lose_member();
            }
        }
    }

    /// The members, if the owner may be queried about them. That requires a position: otherwise
    /// the changes between a page of the list and the first publication would be missing.
    pub(crate) fn presence(&mut self) -> Option<&mut Presence> {
        self.stream.position()?;
        self.presence.as_deref_mut()
    }

    /// The channel has a new position, or a page of its member list has arrived.
    pub(crate) fn update_members(&mut self, steps: &mut Vec<Step>) {
        if let Some(presence) = &mut self.presence {
            presence.update(&self.stream, steps);
        }
    }

    /// Whether the owner must be asked for what resuming members have missed.
    pub(crate) fn ask_for_members(&self) -> Ask {
        self.join.ask_if(self.member_cursors().next().is_some())
    }

    /// The position that a new join asks for.
    fn since(&self) -> Since {
        let cursors = self.resumers.cursors().chain(self.member_cursors());
        self.join.since(&self.stream, cursors)
    }

    /// The cursors of members that only wait for what they have missed.
    fn member_cursors(&self) -> impl Iterator<Item = Position> {
        let presence = self.presence.iter();
        presence.flat_map(|presence| presence.cursors(&self.stream))
    }

    /// Keeps a publication that cannot be delivered yet, and asks for those before it.
    fn hold(&mut self, epoch: Epoch, publication: Arc<Publication>) -> Ask {
        if self.join.is_deferred || !self.early.insert(epoch, publication) {
            self.join.distrust_answer();
        }
        self.join.fall_behind()
    }

    fn deliver(
        &mut self,
        now: Timestamp,
        epoch: Epoch,
        publication: Arc<Publication>,
        steps: &mut Vec<Step>,
    ) {
        let publication = presence::apply(self.presence.as_deref_mut(), epoch, publication);
        self.stream.append(now, epoch, publication, steps);
    }

    /// The next publication is a blank, which may stand for a join. Of several in a row, workers need only
    /// the last.
    fn pass_blank(&mut self, steps: &mut Vec<Step>) {
        if let Some(presence) = &mut self.presence {
            presence.lose_roster();
        }
        steps.pop_if(|last| matches!(last, Step::Deliver { publication, .. } if publication.body == Body::Blank));
    }

    /// Delivers the early publications that continue the position.
    fn deliver_early(&mut self, now: Timestamp, steps: &mut Vec<Step>) {
        let Some(mut position) = self.position() else {
            return;
        };
        if self.early.drop_other_epoch(position) {
            self.join.distrust_answer();
        }
        while let Some((epoch, publication)) = self.early.pop_next(position.offset) {
            position.offset = publication.offset;
            self.deliver(now, epoch, publication, steps);
        }
    }

    /// Continues after a gap.
    fn skip(&mut self, gap: Gap, kept: Option<Retained>, steps: &mut Vec<Step>) {
        if let Some(presence) = &mut self.presence {
            presence.lose_roster();
        }
        self.stream.skip(gap, kept, steps);
    }

    /// Sends the position to the workers that wait for it.
    fn confirm_followers(&mut self, steps: &mut Vec<Step>) {
        let Some(position) = self.stream.attached_position() else {
            return;
        };
        for (worker, follow) in self.stream.followers.confirm() {
            steps.push(Step::Attached {
                worker,
                follow,
                position,
                kept: self.stream.kept(),
            });
            self.send_count(Workers::only(worker), steps);
        }
    }

    /// Passes an answer of the owner to the clients whose cursors it serves. The answer has
    /// been applied to the gateway's own position.
    fn answer_cursors(
        &mut self,
        since: Since,
        epoch: Epoch,
        missed: &MissedPublications,
        steps: &mut Vec<Step>,
    ) {
        let position = self.stream.attached_position();
        let position = position.filter(|position| position.epoch == epoch);
        let (Since::Cursor(asked), Some(position)) = (since, position) else {
            return;
        };
        match missed {
            MissedPublications::Gap(gap) => {
                // What follows the own position comes from the repair log, or is a gap for all.
                let earliest = match gap.reason {
                    GapReason::Expired => gap.earliest.min(position.offset.next()),
                    _ => gap.earliest,
                };
                let gap = &Gap { earliest, ..*gap };
                self.resumers.answer_with_gap(asked, gap, steps);
                if let Some(presence) = &mut self.presence {
                    presence.answer_with_gap(asked, gap, &self.stream, steps);
                }
            }
            MissedPublications::Publications(publications) => {
                // Later ones arrive as for all other subscribers.
                let passed = branches::up_to(position.offset, publications);
                let excerpt = Excerpt::new(since, epoch, publications).with(&passed);
                self.resumers.answer_with(excerpt, &self.stream, steps);
                if let Some(presence) = &mut self.presence {
                    presence.answer_with(excerpt, &self.stream, steps);
                }
            }
        }
    }
}

/// Whether the gap in the answer to a join from `since` lies after the gateway's own `position`.
/// `head`: the position of the channel at its owner.
fn is_gap_of_gateway(gap: &Gap, since: Since, head: Position, position: Position) -> bool {
    let is_expired = gap.reason == GapReason::Expired;
    match since {
        // Publications that have arrived by the link since the join may have closed the gap. If
        // they have not closed it completely, the owner is asked again.
        Since::Delivered(asked) => !is_expired || position.offset <= asked.offset,
        // The epoch of the client has ended before the position of this gateway.
        Since::Cursor(asked) => {
            head.epoch != position.epoch && !is_expired && branches::concerns(gap, asked, position)
        }
        Since::Now => false,
    }
}

#[cfg(test)]
mod tests;
