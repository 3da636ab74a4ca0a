//! An attachment while its channel continues in new epochs.

use proto::content::Content;
use proto::presence::RosterPage;
use proto::publication::Body;
use proto::shard::Fence;
use proto::time::UnixTime;

use super::*;
use crate::branches::{Excerpt, concerns};
use crate::hub::ConnectionIndex;

const W: WorkerId = WorkerId(0);
const NOW: Timestamp = Timestamp(5_000_000);

fn at(epoch: u64, offset: u64) -> Position {
    Position {
        epoch: Epoch(epoch),
        offset: Offset(offset),
    }
}

/// The entry of the channel at an offset. Epoch 2 begins at 6, and epoch 3 at 9.
fn entry(offset: u64) -> Arc<Publication> {
    let previous = [(6, 1), (9, 2)].into_iter().find(|entry| entry.0 == offset);
    Arc::new(Publication {
        offset: Offset(offset),
        body: match previous {
            Some((_, epoch)) => Body::Branch(Epoch(epoch)),
            None => Body::Message(Content::new("e", "")),
        },
        accepted_at: UnixTime(0),
    })
}

/// An attachment with one worker.
#[derive(Default)]
struct Bench {
    attachment: Attachment,
    steps: Vec<Step>,
}

impl Bench {
    fn at(position: Position) -> Self {
        let mut bench = Self::default();
        let _ = bench
            .attachment
            .follow(W, FollowId(1), None, &mut bench.steps);
        let _ = bench.answer(position, 0..0);
        bench
    }

    fn joined(&mut self, position: Position, missed: MissedPublications) -> Ask {
        self.attachment.set_asked(1);
        let joined = Joined {
            fence: Fence(1),
            position,
            missed,
            cached: None,
        };
        self.attachment.joined(NOW, joined, &mut self.steps)
    }

    fn answer(&mut self, position: Position, offsets: std::ops::Range<u64>) -> Ask {
        self.joined(
            position,
            MissedPublications::Publications(offsets.map(entry).collect()),
        )
    }

    fn gap(&mut self, reason: GapReason, latest: Position) -> Ask {
        let gap = Gap {
            reason,
            earliest: Offset(4),
            latest,
        };
        self.joined(latest, MissedPublications::Gap(gap))
    }

    fn receive(&mut self, epoch: u64, offset: u64) -> Ask {
        let steps = &mut self.steps;
        self.attachment
            .receive(NOW, Epoch(epoch), entry(offset), steps)
    }

    fn resume(&mut self, cursor: Position) -> Ask {
        self.attachment.resume(W, cursor, &mut self.steps)
    }

    /// What the worker has received since the last call.
    fn take(&mut self) -> String {
        let place = |it: Position| format!("{}-{}", it.epoch.0, it.offset);
        let describe = |step| match step {
            Step::Deliver {
                epoch, publication, ..
            } => Some(place(at(epoch.0, publication.offset.0))),
            Step::Gap { .. } => Some("gap".into()),
            Step::Resumed { resumption, .. } => Some(match resumption {
                Resumption::Whole(all) => format!("whole({})", all.len()),
                Resumption::Part(all) => format!("part({})", all.len()),
                Resumption::Branch {
                    publications,
                    branch,
                } => {
                    format!("branch({}, {})", publications.len(), place(branch))
                }
                Resumption::Gap(gap) => gap.reason.as_str().into(),
            }),
            _ => None,
        };
        let all: Vec<String> = self.steps.drain(..).filter_map(describe).collect();
        all.join(" ")
    }
}

#[test]
fn a_branch_that_is_next_continues_without_a_join() {
    let mut bench = Bench::at(at(1, 5));
    assert_eq!([bench.receive(2, 6), bench.receive(2, 7)], [Ask::No; 2]);
    assert_eq!(bench.take(), "2-6 2-7");
}

#[test]
fn a_gateway_that_is_past_the_branch_has_a_gap() {
    let mut bench = Bench::at(at(1, 6));
    assert_eq!([bench.receive(2, 6), bench.receive(2, 7)], [Ask::Join; 2]);
    assert_eq!(bench.gap(GapReason::NewEpoch, at(2, 6)), Ask::No);
    assert_eq!(bench.take(), "gap 2-7");
}

#[test]
fn answers_lead_through_several_branches() {
    let mut bench = Bench::at(at(1, 3));
    let _ = bench.attachment.detach();
    assert_eq!(bench.answer(at(3, 10), 4..5), Ask::Join);
    assert_eq!(bench.attachment.since(), Since::Delivered(at(1, 4)));
    assert_eq!(bench.answer(at(3, 10), 5..11), Ask::No);
    assert_eq!(bench.take(), "1-4 1-5 2-6 2-7 2-8 3-9 3-10");
}

#[test]
fn a_branch_that_overtakes_an_answer_is_not_lost() {
    for (first, delivered, ask) in [(6, "2-6 2-7", Ask::No), (7, "", Ask::Join)] {
        let mut bench = Bench::at(at(1, 5));
        let _ = bench.attachment.detach();
        for offset in first..8 {
            let _ = bench.receive(2, offset);
        }
        assert_eq!(bench.answer(at(1, 5), 0..0), ask);
        assert_eq!(bench.take(), delivered);
    }
}

#[test]
fn the_answer_for_a_client_does_not_continue_a_gateway_that_is_past_the_branch() {
    let mut bench = Bench::at(at(1, 7));
    let _ = bench.attachment.detach();
    let _ = bench.resume(at(1, 2));
    assert_eq!(bench.answer(at(2, 8), 3..9), Ask::Join);
    assert_eq!(bench.take(), "");
    assert_eq!(bench.attachment.since(), Since::Delivered(at(1, 7)));
}

#[test]
fn the_expired_cursor_of_a_client_is_no_gap_for_the_gateway() {
    let mut bench = Bench::at(at(1, 5));
    let _ = bench.attachment.detach();
    let _ = bench.resume(at(1, 1));
    assert_eq!(bench.gap(GapReason::Expired, at(2, 7)), Ask::Join);
    assert_eq!(bench.answer(at(2, 7), 6..8), Ask::Join);
    assert_eq!(bench.take(), "2-6 2-7");
}

#[test]
fn the_window_answers_only_cursors_below_the_branch() {
    let mut bench = Bench::at(at(1, 3));
    let _ = bench.answer(at(3, 10), 4..11);
    bench.take();
    for cursor in [at(1, 3), at(1, 5), at(2, 6), at(3, 9)] {
        assert_eq!(bench.resume(cursor), Ask::No);
    }
    assert_eq!(
        bench.take(),
        "branch(3, 2-6) branch(1, 2-6) branch(3, 3-9) whole(1)"
    );
    assert_eq!(bench.resume(at(1, 6)), Ask::Join);
    assert_eq!(bench.gap(GapReason::NewEpoch, at(3, 10)), Ask::No);
    assert_eq!(bench.take(), "epoch");
}

#[test]
fn a_shared_answer_serves_only_cursors_below_the_branch() {
    for (end, expected) in [(9, "branch(4, 2-6)"), (6, "part(3)")] {
        let mut bench = Bench::at(at(2, 8));
        let (other, steps) = (WorkerId(1), &mut bench.steps);
        let _ = bench
            .attachment
            .follow(other, FollowId(2), Some(at(1, 6)), steps);
        let _ = bench.resume(at(1, 2));
        assert_eq!(bench.answer(at(2, 8), 3..end), Ask::Join);
        assert_eq!(bench.take(), expected);
        assert_eq!(bench.attachment.since(), Since::Cursor(at(1, 6)));
    }
}

#[test]
fn a_gap_for_a_cursor_past_the_branch_does_not_concern_lower_ones() {
    let gap = Gap {
        reason: GapReason::NewEpoch,
        earliest: Offset(1),
        latest: at(2, 8),
    };
    assert!(concerns(&gap, at(1, 6), at(1, 7)));
    assert!(!concerns(&gap, at(1, 6), at(1, 5)));
}

#[test]
fn a_member_enters_and_resumes_across_a_branch() {
    let mut bench = Bench::at(at(1, 4));
    let connection = ConnectionId {
        gateway: 1,
        number: 1,
    };
    let place = Place {
        worker: W,
        index: ConnectionIndex(0),
    };
    let page = |position| RosterPage {
        fence: Fence(1),
        position: Some(position),
        users: vec![User {
            id: "u".into(),
            info: None,
        }],
        count: 1,
        more: false,
        complete: true,
    };
    bench
        .attachment
        .enter(connection, place, "u".into(), Some(at(1, 4)));
    bench
        .attachment
        .entered(connection, at(1, 5), &mut bench.steps);
    assert_eq!(bench.attachment.ask_roster(1), Some(None));
    for (epoch, offset) in [(1, 5), (2, 6), (2, 7)] {
        let _ = bench.receive(epoch, offset);
    }
    // The page of the previous epoch is late.
    bench
        .attachment
        .presence()
        .unwrap()
        .roster
        .take_page(1, page(at(1, 5)));
    assert_eq!(bench.attachment.ask_roster(2), Some(None));
    bench
        .attachment
        .presence()
        .unwrap()
        .roster
        .take_page(2, page(at(2, 7)));
    bench.attachment.update_members(&mut bench.steps);
    let Some(Step::Welcome {
        position, missed, ..
    }) = bench.steps.pop()
    else {
        panic!("the member is not let in");
    };
    assert_eq!(position, at(2, 7));
    assert_eq!(
        missed,
        Some(MissedPublications::Publications(
            (5..8).map(entry).collect()
        ))
    );
}

#[test]
fn a_shared_answer_leads_no_cursor_through_a_known_loss() {
    let loss = Publication::of_owner(Offset(8), Body::Branch(Epoch(7).truncated()));
    let all = [entry(5), entry(6), entry(7), Arc::new(loss)];
    let answer = Excerpt::new(Since::Cursor(at(3, 7)), Epoch(3), &all);
    assert_eq!(answer.after(at(3, 7)).len(), 1);
    assert!(answer.after(at(1, 4)).is_empty());
}
