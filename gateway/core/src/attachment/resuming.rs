//! Clients that resume a channel with a cursor. Each worker has at most one question, for
//! the lowest cursor of its clients. The window answers it, or one join that reaches back
//! to the lowest cursor of all workers.

use std::sync::Arc;

use proto::message::{Missed, Since};
use proto::position::{Epoch, Gap, GapReason, Position};
use proto::publication::Publication;

use super::{Ask, Attachment, Step};
use crate::branches::{self, Excerpt};
use crate::workers::WorkerId;

/// The question of a worker.
#[derive(Debug, Clone, Copy)]
pub(super) struct Resuming {
    pub(super) worker: WorkerId,
    /// The lowest cursor of its clients.
    cursor: Position,
}

/// What clients receive when they resume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Resumption {
    /// Everything after the cursor, up to the position of the gateway.
    Whole(Vec<Arc<Publication>>),
    /// The first publications after the cursor. The worker asks again for the rest.
    Part(Vec<Arc<Publication>>),
    /// The rest of the cursor's epoch, which a later one continues. The worker asks again from
    /// the branch.
    Branch {
        /// The publications after the cursor. The last one is the branch.
        publications: Vec<Arc<Publication>>,
        /// The position of the branch, in the later epoch.
        branch: Position,
    },
    /// The publications after the cursor are not available.
    Gap(Gap),
}

impl Resumption {
    /// The answer to a cursor of an earlier epoch than `latest`, from the publications after it.
    fn of_earlier(earlier: Epoch, latest: Epoch, publications: &[Arc<Publication>]) -> Self {
        let mut positions = branches::positions(earlier, latest, publications).enumerate();
        match positions.find(|(_, position)| position.epoch != earlier) {
            Some((at, branch)) => Self::Branch {
                publications: publications[..=at].to_vec(),
                branch,
            },
            None => Self::Part(publications.to_vec()),
        }
    }
}

/// Whether a gap that answers the cursor `asked` also answers the cursor `other`.
pub fn concerns(gap: &Gap, asked: Position, other: Position) -> bool {
    other.epoch == asked.epoch
        && match gap.reason {
            GapReason::Expired => other.offset.next() < gap.earliest,
            // A lower cursor may be before a branch.
            GapReason::Ahead | GapReason::NewEpoch | GapReason::Forgotten => {
                other.offset >= asked.offset
            }
        }
}

impl Attachment {
    /// Clients of a worker want to resume. `cursor`: their lowest one. Replaces the earlier
    /// question of this worker.
    pub fn resume(&mut self, worker: WorkerId, cursor: Position, steps: &mut Vec<Step>) -> Ask {
        self.forget_resuming(worker);
        let waits = self.waiting.iter().any(|(waiting, _)| *waiting == worker);
        if waits || self.told.contains(worker) {
            self.resuming.push(Resuming { worker, cursor });
            self.resume_from_window(steps);
        }
        self.ask_if(!self.resuming.is_empty())
    }

    pub(super) fn forget_resuming(&mut self, worker: WorkerId) {
        self.resuming.retain(|resuming| resuming.worker != worker);
    }

    /// The position from which the owner is asked. There is one question for all: it begins
    /// at the lowest cursor before the gateway's own position. If one question cannot cover
    /// both, the gateway's position comes first, since nothing can be delivered without it.
    pub(super) fn since(&self) -> Since {
        let epoch = self.position.map(|position| position.epoch);
        let cursors = self.resuming.iter().map(|resuming| resuming.cursor);
        let cursors = cursors.chain(self.returning());
        let lowest = cursors.min_by_key(|cursor| (Some(cursor.epoch) != epoch, cursor.offset));
        match (self.position, lowest) {
            (None, None) => Since::Now,
            (None, Some(cursor)) => Since::Cursor(cursor),
            (Some(position), None) => Since::Delivered(position),
            (Some(position), Some(cursor)) => {
                let covers = cursor.epoch == position.epoch && cursor.offset <= position.offset;
                if covers && !self.has_other_epoch || self.attached && !self.owed {
                    Since::Cursor(cursor)
                } else {
                    Since::Delivered(position)
                }
            }
        }
    }

    /// The owner has answered, and the answer has been applied to the gateway's own
    /// position.
    pub(super) fn resume_from_answer(
        &mut self,
        since: Since,
        answered: Position,
        missed: &Missed,
        steps: &mut Vec<Step>,
    ) {
        let (Since::Cursor(asked), Some(position)) = (since, self.position) else {
            return;
        };
        if !self.attached || answered.epoch != position.epoch {
            return;
        }
        match missed {
            Missed::Gap(gap) => {
                self.resuming.retain(|resuming| {
                    let goes = concerns(gap, asked, resuming.cursor);
                    if goes {
                        steps.push(Step::Resumed {
                            worker: resuming.worker,
                            cursor: resuming.cursor,
                            resumption: Resumption::Gap(*gap),
                        });
                    }
                    !goes
                });
                self.gap_for_members(asked, gap);
            }
            Missed::Publications(publications) => {
                let delivered = publications.partition_point(|p| p.offset <= position.offset);
                let excerpt = Excerpt {
                    asked: asked.epoch,
                    latest: position.epoch,
                    publications: &publications[..delivered],
                };
                self.hand_out(position, excerpt, steps);
            }
        }
        self.welcome(steps);
    }

    /// Answers the questions with the publications of the owner, as far as they have been
    /// delivered here. Later ones arrive as for all other subscribers.
    fn hand_out(&mut self, position: Position, excerpt: Excerpt<'_>, steps: &mut Vec<Step>) {
        self.give_members(excerpt);
        let Some(offset) = excerpt.publications.last().map(|last| last.offset) else {
            return;
        };
        let rest = self.window.since(Position { offset, ..position }, position);
        self.resuming.retain(|resuming| {
            let cursor = resuming.cursor;
            let missed = excerpt.after(cursor);
            if missed.is_empty() {
                return true;
            }
            let resumption = match &rest {
                _ if cursor.epoch != position.epoch => {
                    Resumption::of_earlier(cursor.epoch, position.epoch, missed)
                }
                Some(rest) => Resumption::Whole([missed, rest].concat()),
                // The worker asks for the rest when its clients have room for it.
                None => Resumption::Part(missed.to_vec()),
            };
            steps.push(Step::Resumed {
                worker: resuming.worker,
                cursor,
                resumption,
            });
            false
        });
    }

    /// Answers questions from the window, but only while the channel is attached. Otherwise
    /// the channel may have advanced, or its epoch may have ended.
    pub(super) fn resume_from_window(&mut self, steps: &mut Vec<Step>) {
        let Some(position) = self.position.filter(|_| self.attached) else {
            return;
        };
        let (window, told) = (&self.window, self.told);
        self.resuming.retain(|resuming| {
            let Resuming { worker, cursor } = *resuming;
            // A client that is ahead has received publications elsewhere that have not
            // arrived here yet.
            let publications = told
                .contains(worker)
                .then(|| window.since(cursor, position));
            let Some(publications) = publications.flatten() else {
                return true;
            };
            let resumption = if cursor.epoch == position.epoch {
                Resumption::Whole(publications)
            } else {
                Resumption::of_earlier(cursor.epoch, position.epoch, &publications)
            };
            steps.push(Step::Resumed {
                worker,
                cursor,
                resumption,
            });
            false
        });
    }
}
