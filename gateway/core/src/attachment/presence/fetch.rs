//! The list of members of a channel, while it is fetched from the owner.

use std::sync::Arc;
use std::time::Duration;

use proto::position::{Epoch, Offset, Position};
use proto::presence::{Change, RosterPage, USERS_MAX, Users};
use proto::time::Timestamp;

/// All gateways that have lost a list ask the owner for it again. They do so within this
/// time if the list had [`USERS_MAX`] users, and within a shorter time if it had fewer.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// A list of members that is being fetched.
#[derive(Debug, Default)]
pub(super) struct Fetch {
    pub(super) epoch: Option<Epoch>,
    pub(super) users: Users,
    pages: Vec<Page>,
    /// The unanswered question.
    pub(super) asked: Option<u64>,
    /// Changes since the question was sent. The answer may be older.
    seen: Vec<(Position, Change)>,
    /// All pages have arrived. Contains whether the owner knew all members.
    pub(super) whole: Option<bool>,
    pause: Pause,
}

/// The time before the first question for a list.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Pause {
    /// There is none, or it is over.
    #[default]
    Over,
    /// It has not begun. The lost list had this many users.
    Due(usize),
    /// It ends at this time.
    Until(Timestamp),
}

/// Whether the owner may be asked for a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// Yes.
    Now,
    /// A pause begins, and ends at this time.
    At(Timestamp),
    /// The pause has not ended.
    Later,
}

/// How long a gateway waits before it asks again for a list of this many users.
pub(super) fn pause(users: usize, random: u64) -> Duration {
    let longest = PAUSE_MAX * users.min(USERS_MAX) as u32 / USERS_MAX as u32;
    Duration::from_millis(random % (longest.as_millis() as u64 + 1))
}

/// A part of the list: the users up to one, at a position.
#[derive(Debug)]
struct Page {
    through: Option<Arc<str>>,
    at: Offset,
}

impl Fetch {
    pub(super) fn take(&mut self, page: RosterPage) {
        self.asked = None;
        // The channel does not exist yet, so the members of this gateway are not in it.
        let Some(position) = page.position else {
            return self.again();
        };
        if self.epoch.is_some_and(|epoch| epoch != position.epoch) {
            return self.again();
        }
        self.epoch = Some(position.epoch);
        let after = self.last();
        let last = page.users.last().map(|user| Arc::clone(&user.id));
        for user in &page.users {
            self.users.insert(user);
        }
        let through = last.filter(|_| page.more);
        for (at, change) in std::mem::take(&mut self.seen) {
            let user = change.user();
            let is_on_it = after.as_ref().is_none_or(|after| user > after)
                && through.as_ref().is_none_or(|last| user <= last);
            if is_on_it && at.epoch == position.epoch && at.offset > position.offset {
                self.users.apply(&change);
            }
        }
        self.pages.push(Page {
            through,
            at: position.offset,
        });
        if !page.more {
            self.whole = Some(page.complete);
        }
    }

    fn again(&mut self) {
        *self = Self::default();
    }

    /// The members have a list of this many users, and a new one is needed.
    pub(super) fn after_loss(users: usize) -> Self {
        Self {
            pause: Pause::Due(users),
            ..Self::default()
        }
    }

    /// Whether the owner may be asked now.
    pub(super) fn turn(&mut self, now: Timestamp, random: impl FnOnce() -> u64) -> Turn {
        match self.pause {
            Pause::Over => return Turn::Now,
            Pause::Until(end) if now < end => return Turn::Later,
            Pause::Due(users) => {
                let pause = pause(users, random());
                if !pause.is_zero() {
                    self.pause = Pause::Until(now + pause);
                    return Turn::At(now + pause);
                }
            }
            Pause::Until(_) => {}
        }
        self.pause = Pause::Over;
        Turn::Now
    }

    /// Whether the next page is needed. It is then expected from the query with this id.
    pub(super) fn ask(&mut self, query: u64) -> bool {
        if self.asked.is_some() || self.whole.is_some() {
            return false;
        }
        self.asked = Some(query);
        self.seen.clear();
        true
    }

    /// Applies a change, unless the page of its user contains it already.
    pub(super) fn apply(&mut self, epoch: Epoch, offset: Offset, change: &Change) {
        if self.asked.is_some() {
            let at = Position { epoch, offset };
            self.seen.push((at, change.clone()));
        }
        if self.epoch != Some(epoch) {
            return;
        }
        let user = change.user();
        let covers = |page: &&Page| page.through.as_ref().is_none_or(|last| user <= last);
        if self
            .pages
            .iter()
            .find(covers)
            .is_some_and(|page| page.at < offset)
        {
            self.users.apply(change);
        }
    }

    /// Whether the list is complete and belongs to this position.
    pub(super) fn is_of(&self, position: Position) -> bool {
        let reached = self.pages.iter().all(|page| page.at <= position.offset);
        self.whole.is_some() && self.epoch == Some(position.epoch) && reached
    }

    /// The last user of the pages so far.
    pub(super) fn last(&self) -> Option<Arc<str>> {
        self.pages.last()?.through.clone()
    }
}
