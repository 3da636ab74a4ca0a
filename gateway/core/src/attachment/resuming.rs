//! Clients that resume a channel with a cursor. Each worker asks for one cursor at a time, the
//! lowest of its clients. The window answers it, or one join that reaches back to the lowest
//! cursor of all workers.
//!
//! A gap into a new epoch counts for the gateway as well as for the client. Otherwise the gateway
//! would stay in the old epoch, and repeat the same join forever.

use std::sync::Arc;

use proto::position::{Epoch, Gap, Offset, Position};
use proto::publication::Publication;

use super::stream::Stream;
use crate::branches::{self, Excerpt};
use crate::step::{Resumption, Step};
use crate::workers::WorkerId;

/// The workers that wait for missed publications.
#[derive(Debug, Default)]
pub(super) struct Resumers(Vec<Resumer>);

#[derive(Debug, Clone, Copy)]
struct Resumer {
    worker: WorkerId,
    /// The lowest cursor of its clients.
    cursor: Position,
}

impl Resumers {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn cursors(&self) -> impl Iterator<Item = Position> {
        self.0.iter().map(|resumer| resumer.cursor)
    }

    pub(super) fn insert(&mut self, worker: WorkerId, cursor: Position) {
        debug_assert!(
            self.0.iter().all(|resumer| resumer.worker != worker),
            "a worker asks for one cursor at a time"
        );
        self.0.push(Resumer { worker, cursor });
    }

    pub(super) fn remove(&mut self, worker: WorkerId) {
        self.0.retain(|resumer| resumer.worker != worker);
    }

    /// Answers the cursors that the window reaches, while the channel is attached. A cursor that
    /// is ahead waits: its client has received publications at another gateway.
    pub(super) fn answer_from_window(&mut self, stream: &Stream, steps: &mut Vec<Step>) {
        // A detached channel may have advanced or lost its epoch, so its window could hide a gap.
        let Some(position) = stream.attached_position() else {
            return;
        };
        self.answer(Offset::ZERO, steps, |Resumer { worker, cursor }| {
            // An unconfirmed worker has no position, from which live publications could continue.
            if !stream.followers.confirmed().contains(worker) {
                return None;
            }
            let missed = stream.window().since(cursor, position)?;
            Some(if cursor.epoch == position.epoch {
                Resumption::Whole(missed)
            } else {
                up_to_branch(cursor.epoch, position.epoch, &missed)
            })
        });
    }

    /// The owner has answered the cursor `asked` with a gap.
    pub(super) fn answer_with_gap(&mut self, asked: Position, gap: &Gap, steps: &mut Vec<Step>) {
        self.answer(Offset::ZERO, steps, |resumer| {
            branches::concerns(gap, asked, resumer.cursor).then_some(Resumption::Gap(*gap))
        });
    }

    /// The owner has sent these publications, and the stream has passed them.
    pub(super) fn answer_with(
        &mut self,
        excerpt: Excerpt<'_>,
        stream: &Stream,
        steps: &mut Vec<Step>,
    ) {
        let (Some(last), Some(position)) = (excerpt.publications.last(), stream.position()) else {
            return;
        };
        // The window has the joins and leaves too, so it provides all that it can.
        let offset = stream.window().start(position.offset).min(last.offset);
        let rest = (stream.window()).since(Position { offset, ..position }, position);
        self.answer(offset, steps, |Resumer { cursor, .. }| {
            let missed = excerpt.after(cursor);
            let older = &missed[..missed.partition_point(|it| it.offset <= offset)];
            let missed = match &rest {
                _ if missed.is_empty() => return None,
                Some(rest) => {
                    let known = rest.partition_point(|it| it.offset <= cursor.offset);
                    [older, &rest[known..]].concat()
                }
                None => missed.to_vec(),
            };
            Some(match rest {
                _ if cursor.epoch != position.epoch => {
                    up_to_branch(cursor.epoch, position.epoch, &missed)
                }
                Some(_) => Resumption::Whole(missed),
                // The worker asks for the rest when its clients have room for it.
                None => Resumption::Part(missed),
            })
        });
    }

    /// Answers and removes the workers for which there is a resumption.
    fn answer(
        &mut self,
        changes_after: Offset,
        steps: &mut Vec<Step>,
        find: impl Fn(Resumer) -> Option<Resumption>,
    ) {
        self.0.retain(|resumer| {
            let Some(resumption) = find(*resumer) else {
                return true;
            };
            steps.push(Step::Resumed {
                worker: resumer.worker,
                cursor: resumer.cursor,
                resumption,
                changes_after,
            });
            false
        });
    }
}

/// The answer to a cursor of an earlier epoch than `latest`, from the publications after it.
fn up_to_branch(earlier: Epoch, latest: Epoch, publications: &[Arc<Publication>]) -> Resumption {
    let mut positions = branches::positions(earlier, latest, publications).enumerate();
    match positions.find(|(_, position)| position.epoch != earlier) {
        Some((at, branch)) => Resumption::Branch {
            publications: publications[..=at].to_vec(),
            branch,
        },
        None => Resumption::Part(publications.to_vec()),
    }
}
