//! The state of one channel that the gateway follows.
//!
//! While the channel is attached, the link from its owner brings everything after
//! `position`. The next publication is delivered. A later one waits, and the owner is asked
//! for the publications in between. While the channel is not attached, nothing is
//! delivered, and everything waits for the answer of the owner.
//!
//! A new epoch is a gap, unless it begins with a branch that is the next publication.
//!
//! The latest publications stay in a short window, for clients that resume: see `resuming`.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::channel::ChannelName;
use proto::error::ErrorCode;
use proto::id::ConnectionId;
use proto::message::{Joined, Missed, Since};
use proto::position::{Epoch, Gap, GapReason, Offset, Position};
use proto::presence::{User, Users};
use proto::publication::Publication;
use proto::time::Timestamp;

use super::branches::{self, Excerpt};
use super::workers::{WorkerId, Workers};
use counting::Counting;
use presence::Presence;
use resuming::Resuming;
use window::Window;

mod cache;
mod counting;
mod presence;
mod resuming;
mod window;

pub use cache::Kept;
pub use presence::{Place, Turn};
pub use resuming::{Resumption, concerns};

/// Bytes of publications that may wait for an earlier one. When it is full, the newest is
/// dropped, and the owner will be asked for it by its offset.
const HELD_BYTES_MAX: usize = 1_024 * 1_024;

/// Identifies one follow of a channel by one worker, so that an answer to an earlier follow
/// is not taken for an answer to the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowId(pub u64);

/// What has happened in a channel, for the workers.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// The subscribers receive everything after `position`.
    Attached {
        /// The worker that follows.
        worker: WorkerId,
        /// The follow that this answers.
        follow: FollowId,
        /// The position of the channel.
        position: Position,
        /// The retained publication for new subscribers.
        kept: Option<Kept>,
    },
    /// The next publication.
    Deliver {
        /// The workers that deliver it.
        workers: Workers,
        /// Its epoch.
        epoch: Epoch,
        /// The publication.
        publication: Arc<Publication>,
    },
    /// Publications before the next one are no longer available.
    Gap {
        /// The workers that had a position.
        workers: Workers,
        /// The gap.
        gap: Gap,
        /// The retained publication after the gap, for new subscribers.
        kept: Option<Kept>,
    },
    /// An answer to clients that resume.
    Resumed {
        /// Their worker.
        worker: WorkerId,
        /// The cursor that the worker asked for.
        cursor: Position,
        /// What they receive.
        resumption: Resumption,
    },
    /// A client is a member now, or may watch the members.
    Welcome {
        /// Its place.
        place: Place,
        /// Its connection.
        connection: ConnectionId,
        /// The position of the channel.
        position: Position,
        /// The users in the channel, including its own.
        users: Arc<Users>,
        /// The number of connections, if `users` is only a part of the members.
        count: Option<u32>,
        /// The retained publication for new subscribers.
        kept: Option<Kept>,
        /// What it has missed, if it resumes. Changes of the member list are not included.
        missed: Option<Missed>,
    },
    /// A client may not become a member.
    Refused {
        /// Its place.
        place: Place,
        /// Its connection.
        connection: ConnectionId,
        /// The reason.
        code: ErrorCode,
    },
    /// Users have joined and left, and there is no publication about it.
    Members {
        /// The workers whose members have an older list.
        workers: Workers,
        /// The position of the channel.
        position: Position,
        /// The users that have joined.
        came: Vec<User>,
        /// The ids of the users that have left.
        went: Vec<Arc<str>>,
    },
    /// The number of subscribers at all gateways has changed.
    Count {
        /// The workers that report it.
        workers: Workers,
        /// The position of the channel.
        position: Position,
        /// The number.
        count: u32,
    },
    /// For the edge: the window has one publication more. The edge removes it later with
    /// [`Attachment::release`].
    Kept {
        /// Its offset.
        offset: Offset,
        /// Its bytes.
        bytes: usize,
    },
}

impl Step {
    /// The workers that it concerns.
    pub fn workers(&self) -> Workers {
        match self {
            Self::Attached { worker, .. } | Self::Resumed { worker, .. } => Workers::only(*worker),
            Self::Welcome { place, .. } | Self::Refused { place, .. } => {
                Workers::only(place.worker)
            }
            Self::Deliver { workers, .. }
            | Self::Gap { workers, .. }
            | Self::Members { workers, .. }
            | Self::Count { workers, .. } => *workers,
            Self::Kept { .. } => Workers::default(),
        }
    }
}

/// Whether the owner must be asked.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Ask {
    /// No.
    No,
    /// With a join: see [`Attachment::set_asked`].
    Join,
}

/// The state of one followed channel.
#[derive(Debug, Default)]
pub struct Attachment {
    /// Workers that know the position and receive what follows.
    told: Workers,
    /// Workers that wait for the position.
    waiting: Vec<(WorkerId, FollowId)>,
    /// The position up to which the workers in `told` have the channel.
    position: Option<Position>,
    attached: bool,
    /// The latest publications before it.
    window: Window,
    /// Clients that resume.
    resuming: Vec<Resuming>,
    /// The members, if this gateway has any.
    presence: Option<Box<Presence>>,
    /// The retained publication of a cache channel.
    kept: Option<Kept>,
    /// The numbers of subscribers, if they are counted.
    counting: Option<Box<Counting>>,
    /// The join that has not been answered.
    asked: Option<Asked>,
    /// Something may have been lost since the join was sent. Its answer may not contain it,
    /// so another join must follow.
    stale: bool,
    /// The owner must be asked for what comes after `position`.
    owed: bool,
    /// The last answer had another epoch than `position`. Only a join from `position` itself
    /// shows whether that epoch continues it.
    has_other_epoch: bool,
    held: BTreeMap<Offset, Arc<Publication>>,
    held_epoch: Option<Epoch>,
    held_bytes: usize,
    /// When to leave the channel if no worker follows it by then.
    pub leave_at: Option<Timestamp>,
    is_cache: bool,
}

/// A join that has not been answered.
#[derive(Debug, Clone, Copy)]
struct Asked {
    version: u64,
    since: Since,
}

impl Ask {
    /// Combines two answers: a join is needed if either needs it.
    pub fn or(self, other: Self) -> Self {
        match self {
            Self::Join => Self::Join,
            Self::No => other,
        }
    }
}

impl Attachment {
    /// A channel that this gateway did not follow.
    pub fn new(channel: &ChannelName) -> Self {
        Self {
            is_cache: channel.is_cache(),
            ..Self::default()
        }
    }

    /// The position of the channel at this gateway.
    pub fn position(&self) -> Option<Position> {
        self.position
    }

    /// The workers that have the channel.
    pub fn workers(&self) -> Workers {
        self.told
    }

    /// Whether any worker follows the channel.
    pub fn is_followed(&self) -> bool {
        !self.told.is_empty() || !self.waiting.is_empty()
    }

    /// The version of the join that has not been answered.
    pub fn asked(&self) -> Option<u64> {
        self.asked.map(|asked| asked.version)
    }

    /// The position that the unanswered join asks for. It is the same each time the join is
    /// sent.
    pub fn asked_since(&self) -> Since {
        self.asked.map_or_else(|| self.since(), |asked| asked.since)
    }

    /// Notes that a join with this version is being sent.
    pub fn set_asked(&mut self, version: u64) {
        let since = self.since();
        self.asked = Some(Asked { version, since });
    }

    /// Removes everything up to and including this offset from the window.
    pub fn release(&mut self, offset: Offset) {
        self.window.release(offset);
    }

    /// A worker has its first subscriber. `cursor`: the lowest cursor of subscribers that
    /// resume.
    pub fn follow(
        &mut self,
        worker: WorkerId,
        follow: FollowId,
        cursor: Option<Position>,
        steps: &mut Vec<Step>,
    ) -> Ask {
        self.unfollow(worker);
        self.leave_at = None;
        self.waiting.push((worker, follow));
        self.tell_waiting(steps);
        self.look_at_roster(steps);
        if let Some(cursor) = cursor {
            // One join answers both.
            return self
                .resume(worker, cursor, steps)
                .or(self.ask_if(!self.attached));
        }
        self.ask_if(!self.attached)
    }

    /// A worker has lost its last subscriber.
    pub fn unfollow(&mut self, worker: WorkerId) {
        self.told.remove(worker);
        self.waiting.retain(|(waiting, _)| *waiting != worker);
        self.forget_count(worker);
        self.forget_resuming(worker);
    }

    /// The channel has, or may have, another owner. Its publications must connect to the
    /// current position.
    pub fn detach(&mut self) -> Ask {
        self.attached = false;
        self.asked = None;
        Ask::Join
    }

    /// The link may have lost something. Asks for everything after the current position.
    pub fn refresh(&mut self) -> Ask {
        // The pending answer may be older than the loss.
        self.stale = self.asked.is_some();
        self.owe()
    }

    /// The owner may not know that this gateway follows the channel. Sends a join with a
    /// new version.
    pub fn restate(&mut self) -> Ask {
        self.asked = None;
        self.stale = false;
        Ask::Join
    }

    /// A publication has arrived by the link.
    pub fn receive(
        &mut self,
        now: Timestamp,
        epoch: Epoch,
        publication: Arc<Publication>,
        steps: &mut Vec<Step>,
    ) -> Ask {
        let Some(position) = self.position.filter(|_| self.attached) else {
            self.hold(epoch, publication);
            return self.owe();
        };
        if epoch != position.epoch && !branches_at(&publication, position) {
            self.hold(epoch, publication);
            self.attached = false;
            return self.owe();
        }
        if publication.offset <= position.offset {
            return Ask::No;
        }
        if publication.offset != position.offset.next() {
            self.hold(epoch, publication);
            return self.owe();
        }
        self.deliver(now, epoch, publication, steps);
        self.deliver_held(now, steps);
        self.look_at_roster(steps);
        self.resume_from_window(steps);
        Ask::No
    }

    /// The owner has answered the join.
    pub fn joined(&mut self, now: Timestamp, joined: Joined, steps: &mut Vec<Step>) -> Ask {
        let since = self.asked_since();
        (self.asked, self.owed) = (None, false);
        let answered = joined.position;
        let kept = joined
            .cached
            .map(|cached| Kept::of(now, answered.epoch, cached));
        match (&joined.missed, self.position) {
            (Missed::Gap(gap), Some(position)) => match since {
                Since::Delivered(asked) => self.close_gap(*gap, kept, asked, position, steps),
                // The epoch of the client has ended before the position of this gateway.
                Since::Cursor(asked)
                    if answered.epoch != position.epoch
                        && gap.reason != GapReason::Expired
                        && concerns(gap, asked, position) =>
                {
                    self.close_gap(*gap, kept, asked, position, steps);
                }
                Since::Cursor(_) | Since::Now => {}
            },
            (Missed::Publications(publications), Some(position)) => {
                let asked = match since {
                    Since::Delivered(asked) | Since::Cursor(asked) => asked.epoch,
                    Since::Now => answered.epoch,
                };
                let excerpt = Excerpt {
                    asked,
                    latest: answered.epoch,
                    publications,
                };
                self.deliver_excerpt(now, position, excerpt, steps);
            }
            // The gateway had no position, so it has missed nothing.
            (missed, None) => {
                self.position = Some(answered);
                self.kept = kept;
                self.fill_window(answered, missed, steps);
            }
        }
        // An answer of another epoch attaches nothing. The current epoch has ended, and the
        // workers must receive its end first.
        let position = self.position.unwrap_or(answered);
        self.attached = position.epoch == answered.epoch;
        self.has_other_epoch = !self.attached;
        if self.attached {
            self.deliver_held(now, steps);
        }
        self.tell_waiting(steps);
        self.look_at_roster(steps);
        self.resume_from_answer(since, answered, &joined.missed, steps);
        self.resume_from_window(steps);
        let behind = self.position.is_some_and(|p| p.offset < answered.offset);
        let stale = std::mem::take(&mut self.stale);
        self.owed = !self.attached || behind || stale || !self.held.is_empty();
        self.ask_if(self.owed || !self.resuming.is_empty())
    }

    /// A client has resumed in a channel that no client followed here. Other clients may
    /// have similar cursors.
    fn fill_window(&mut self, answered: Position, missed: &Missed, steps: &mut Vec<Step>) {
        let Missed::Publications(publications) = missed else {
            return;
        };
        // The publications may end too early. Then they do not connect to the current
        // position.
        if publications.last().map(|last| last.offset) == Some(answered.offset) {
            for publication in publications {
                self.keep(publication, steps);
            }
        }
    }

    /// The publications between the gateway's position and the channel's are not available.
    /// But the answer refers to the position in the join. Publications that arrived by the
    /// link since then may have closed the gap, or may have reached what is available.
    fn close_gap(
        &mut self,
        gap: Gap,
        kept: Option<Kept>,
        asked: Position,
        position: Position,
        steps: &mut Vec<Step>,
    ) {
        let went_on = position.offset > asked.offset;
        if gap.reason == GapReason::Expired && went_on {
            // If they have not closed it completely, the owner is asked again.
            return;
        }
        self.window.clear();
        self.lose_roster();
        self.position = Some(gap.latest);
        // A publication after the gap is retained when it is delivered.
        self.kept = kept.filter(|kept| kept.is_of(gap.latest));
        if !self.told.is_empty() {
            steps.push(Step::Gap {
                workers: self.told,
                gap,
                kept: self.kept.clone(),
            });
        }
    }

    /// Asks the owner for everything after the current position.
    fn owe(&mut self) -> Ask {
        self.owed = true;
        self.ask_if(true)
    }

    fn ask_if(&self, needed: bool) -> Ask {
        if needed && self.asked.is_none() {
            Ask::Join
        } else {
            Ask::No
        }
    }

    fn tell_waiting(&mut self, steps: &mut Vec<Step>) {
        let Some(position) = self.position.filter(|_| self.attached) else {
            return;
        };
        for (worker, follow) in std::mem::take(&mut self.waiting) {
            self.told.insert(worker);
            steps.push(Step::Attached {
                worker,
                follow,
                position,
                kept: self.kept.clone(),
            });
            self.tell_count_to(worker, steps);
        }
    }

    /// Delivers the part of an answer that continues `position`.
    fn deliver_excerpt(
        &mut self,
        now: Timestamp,
        position: Position,
        excerpt: Excerpt<'_>,
        steps: &mut Vec<Step>,
    ) {
        let next = excerpt.after(position);
        let positions = branches::positions(position.epoch, excerpt.latest, next);
        for (publication, position) in next.iter().zip(positions) {
            self.deliver(now, position.epoch, Arc::clone(publication), steps);
        }
    }

    fn deliver(
        &mut self,
        now: Timestamp,
        epoch: Epoch,
        publication: Arc<Publication>,
        steps: &mut Vec<Step>,
    ) {
        self.position = Some(Position {
            epoch,
            offset: publication.offset,
        });
        if publication.branch().is_some() {
            self.fetch_in(epoch);
        }
        let publication = self.fold(epoch, publication);
        self.keep_for_newcomers(now, epoch, &publication);
        self.keep(&publication, steps);
        if !self.told.is_empty() {
            steps.push(Step::Deliver {
                workers: self.told,
                epoch,
                publication,
            });
        }
    }

    fn keep(&mut self, publication: &Arc<Publication>, steps: &mut Vec<Step>) {
        self.window.push(Arc::clone(publication));
        steps.push(Step::Kept {
            offset: publication.offset,
            bytes: publication.bytes(),
        });
    }

    fn deliver_held(&mut self, now: Timestamp, steps: &mut Vec<Step>) {
        let Some(position) = self.position else {
            return;
        };
        let Some(epoch) = self.held_epoch else {
            return;
        };
        let next = self.held.get(&position.offset.next());
        if epoch != position.epoch && !next.is_some_and(|next| branches_at(next, position)) {
            // They may follow a branch that is newer than the answer.
            let last = self.held.last_key_value();
            self.stale |= last.is_some_and(|(offset, _)| *offset > position.offset);
            self.drop_held();
            return;
        }
        while let Some(entry) = self.held.first_entry() {
            let next = self.position.map_or(Offset::ZERO, |p| p.offset.next());
            if *entry.key() > next {
                return;
            }
            let publication = entry.remove();
            self.held_bytes -= publication.bytes();
            if publication.offset == next {
                self.deliver(now, epoch, publication, steps);
            }
        }
        self.drop_held();
    }

    fn hold(&mut self, epoch: Epoch, publication: Arc<Publication>) {
        if self.held_epoch != Some(epoch) {
            self.drop_held();
            self.held_epoch = Some(epoch);
        }
        let bytes = publication.bytes();
        if self.held_bytes + bytes > HELD_BYTES_MAX {
            // It is asked for again after the next answer.
            self.stale = true;
        } else if self.held.insert(publication.offset, publication).is_none() {
            self.held_bytes += bytes;
        }
    }

    fn drop_held(&mut self) {
        self.held.clear();
        self.held_epoch = None;
        self.held_bytes = 0;
    }
}

/// Whether a publication is a branch that directly follows this position.
fn branches_at(publication: &Publication, position: Position) -> bool {
    publication.branch() == Some(position.epoch) && publication.offset == position.offset.next()
}

#[cfg(test)]
mod tests;
