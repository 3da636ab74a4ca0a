//! The answer to a join from a position.
//!
//! A gateway that continues its own position gets every entry. From format 4 on, it gets blanks for the
//! joins, leaves and transient messages that are no longer kept, and not a gap.
//!
//! A client that returns needs none of these. From format 4 on, its answer leaves them out, and ends with
//! a blank at the last offset that it covers. So a recovery costs what was missed, and not what has happened.

use std::sync::Arc;

use proto::format::Format;
use proto::position::{Offset, Position};
use proto::publication::{Body, Publication};

use super::{Audience, History, branch_at};

/// How many earlier publications the answer for a client includes. Other clients that
/// reconnect to the same gateway may have a slightly older cursor, and this answer
/// serves them, too.
pub(super) const ALONG: usize = 32;
/// Most bytes of these earlier publications.
pub(super) const ALONG_BYTES_MAX: usize = 32 * 1_024;
/// Most blanks in one answer without holes.
pub(super) const BLANKS_MAX: usize = 4_096;

/// The history after a position.
#[derive(Debug, PartialEq, Eq)]
pub enum Past {
    /// All publications after the position, or as many as fit into one answer.
    Publications(Vec<Arc<Publication>>),
    /// The first publication after the position is no longer kept.
    Expired,
}

impl History {
    /// The publications after `after`, which must not be later than the last one, `head`.
    /// The list ends when it reaches `bytes_max`, but has at least one publication. For a
    /// client it may begin a little earlier. `branches` are the branch points of the channel.
    pub fn since(
        &self,
        after: Offset,
        head: Offset,
        audience: Audience,
        format: Format,
        branches: &[Position],
        bytes_max: usize,
    ) -> Past {
        if after == head {
            return Past::Publications(Vec::new());
        }
        let (is_expired, at) = match audience {
            Audience::Client => (self.has_lost(after, head), self.retired as usize),
            Audience::Gateway if format < Format::Four => (self.lacks(after, head, branches), 0),
            Audience::Gateway => {
                let has_lost = after.next() < self.oldest(head) && self.has_lost(after, head);
                (has_lost && self.lacks(after, head, branches), 0)
            }
        };
        if is_expired {
            return Past::Expired;
        }
        let at = self.place(after.next()).max(at);
        let missing = after.next()..self.ring.get(at).map_or(head.next(), |(_, it)| it.offset);
        let replace = |offset| {
            let body = branch_at(branches, offset).map_or(Body::Blank, Body::Branch);
            Arc::new(Publication::of_owner(Offset(offset), body))
        };
        let mut all = Vec::new();
        if audience == Audience::Client && format >= Format::Four {
            let points = branches.iter().filter(|it| missing.contains(&it.offset));
            all.extend(points.map(|point| replace(point.offset.0)));
            let is_needed = |it: &&Arc<Publication>| !self.may_be_left_out(it);
            let needed = self.ring.range(at..).map(|(_, it)| it).filter(is_needed);
            let (taken, is_all) = within(needed, bytes_max);
            all.extend(self.along(at, &taken, bytes_max).filter(is_needed).cloned());
            all.extend(taken);
            if is_all && all.last().is_none_or(|last| last.offset < head) {
                all.push(replace(head.0));
            }
        } else if !missing.is_empty() {
            all.extend(
                (missing.start.0..missing.end.0)
                    .take(BLANKS_MAX)
                    .map(replace),
            );
        } else {
            let entries = (missing.end.0..).zip(self.ring.range(at..));
            let dense =
                entries.map_while(|(offset, (_, it))| (it.offset.0 == offset).then_some(it));
            let (taken, _) = within(dense, bytes_max);
            if audience == Audience::Gateway {
                return Past::Publications(taken);
            }
            let along = self.along(at, &taken, bytes_max);
            all.extend(along.chain(&taken).map(Publication::for_later));
        }
        Past::Publications(all)
    }

    /// The publications directly before the one at `at` that an answer for a client includes.
    fn along(
        &self,
        at: usize,
        taken: &[Arc<Publication>],
        bytes_max: usize,
    ) -> impl Iterator<Item = &Arc<Publication>> + use<'_> {
        // A publication that fills the answer comes alone.
        let room = bytes_max.saturating_sub(taken.first().map_or(0, |it| it.bytes()));
        let (mut bytes, first) = (0, self.retired as usize);
        let before = (first..at).rev().take(ALONG).take_while(|earlier| {
            let (publication, next) = (&self.ring[*earlier].1, self.ring.get(earlier + 1));
            bytes += publication.bytes();
            bytes <= ALONG_BYTES_MAX.min(room / 8)
                && next.is_some_and(|(_, next)| next.offset == publication.offset.next())
        });
        self.ring.range(at - before.count()..at).map(|(_, it)| it)
    }
}

/// The first publications up to a size, but at least one, and whether these are all.
fn within<'a>(
    publications: impl Iterator<Item = &'a Arc<Publication>>,
    bytes_max: usize,
) -> (Vec<Arc<Publication>>, bool) {
    let (mut taken, mut bytes) = (Vec::new(), 0);
    for publication in publications {
        bytes += publication.bytes();
        if bytes > bytes_max && !taken.is_empty() {
            return (taken, false);
        }
        taken.push(Arc::clone(publication));
    }
    (taken, true)
}
