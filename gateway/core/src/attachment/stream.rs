//! The publications of a channel as the workers receive them: each offset once and in order,
//! or a gap.

use std::sync::Arc;

use proto::message::MissedPublications;
use proto::position::{Epoch, Gap, Offset, Position};
use proto::publication::Publication;
use proto::time::Timestamp;

use super::cache::Cache;
use super::followers::Followers;
use super::window::Window;
use crate::branches;
use crate::retained::Retained;
use crate::step::Step;

/// The position of a channel at this gateway, and everything that belongs to that position.
#[derive(Debug, Default)]
pub(super) struct Stream {
    pub(super) followers: Followers,
    /// The confirmed followers have the channel up to here. `None`: no join was answered yet.
    position: Option<Position>,
    /// Whether the link brings everything after `position`.
    is_attached: bool,
    window: Window,
    cache: Cache,
}

impl Stream {
    pub(super) fn new(cache: Cache) -> Self {
        Self {
            cache,
            ..Self::default()
        }
    }

    pub(super) fn position(&self) -> Option<Position> {
        self.position
    }

    /// The position, while the channel is attached. Otherwise the channel may have advanced, or
    /// its epoch may have ended.
    pub(super) fn attached_position(&self) -> Option<Position> {
        self.position.filter(|_| self.is_attached)
    }

    pub(super) fn is_attached(&self) -> bool {
        self.is_attached
    }

    /// The latest publications, up to the position.
    pub(super) fn window(&self) -> &Window {
        &self.window
    }

    pub(super) fn doubt_window(&mut self, is_doubted: bool) {
        self.window.is_doubted = is_doubted;
    }

    /// The retained publication, for a new subscriber.
    pub(super) fn kept(&self) -> Option<Retained> {
        self.cache.get().cloned()
    }

    /// The memory of the retained publication.
    pub(super) fn kept_bytes(&self) -> usize {
        self.cache.get().map_or(0, |kept| kept.publication.bytes())
    }

    /// Attaches the channel if the owner has the epoch of the position, and detaches it
    /// otherwise. Returns whether it is attached.
    pub(super) fn attach(&mut self, epoch: Epoch) -> bool {
        let position = self.position.expect("an answer gives a position");
        self.is_attached = position.epoch == epoch;
        self.is_attached
    }

    pub(super) fn detach(&mut self) {
        self.is_attached = false;
    }

    /// Takes the first position from the answer to a join. What a resuming client has `missed`
    /// fills the window, because other clients may have similar cursors.
    pub(super) fn begin(
        &mut self,
        position: Position,
        kept: Option<Retained>,
        missed: &MissedPublications,
        steps: &mut Vec<Step>,
    ) {
        assert_eq!(self.position, None, "a stream begins once");
        self.position = Some(position);
        self.cache.set(kept);
        // A long answer ends early, and then does not connect to the position.
        if let MissedPublications::Publications(publications) = missed
            && publications.last().map(|last| last.offset) == Some(position.offset)
        {
            for publication in branches::dense_end(publications) {
                self.store(publication, steps);
            }
        }
    }

    /// Delivers the next publication.
    pub(super) fn append(
        &mut self,
        now: Timestamp,
        epoch: Epoch,
        publication: Arc<Publication>,
        steps: &mut Vec<Step>,
    ) {
        let offset = publication.offset;
        let before = self.position.replace(Position { epoch, offset });
        let before = before.expect("nothing is delivered before the first answer");
        assert_eq!(offset, before.offset.next(), "offsets are contiguous");
        assert!(
            epoch == before.epoch || branches::is_branch_after(&publication, before),
            "only a branch changes the epoch without a gap"
        );
        self.cache.offer(now, epoch, &publication);
        self.store(&publication, steps);
        let workers = self.followers.confirmed();
        if !workers.is_empty() {
            steps.push(Step::Deliver {
                workers,
                epoch,
                publication,
            });
        }
    }

    /// Continues at the end of a gap. `kept`: the retained publication of the owner.
    pub(super) fn skip(&mut self, gap: Gap, kept: Option<Retained>, steps: &mut Vec<Step>) {
        self.position = Some(gap.latest);
        // The window answers cursors with consecutive offsets, so it must not span a gap.
        self.window.clear();
        self.cache.set_at(gap.latest, kept);
        let workers = self.followers.confirmed();
        if !workers.is_empty() {
            let kept = self.kept();
            steps.push(Step::Gap { workers, gap, kept });
        }
    }

    /// Removes everything up to and including this offset from the window.
    pub(super) fn release(&mut self, offset: Offset) {
        self.window.release(offset);
    }

    fn store(&mut self, publication: &Arc<Publication>, steps: &mut Vec<Step>) {
        self.window.push(publication.for_later());
        steps.push(Step::Stored {
            offset: publication.offset,
            bytes: publication.bytes(),
        });
    }
}
