//! Channels with more members than their list.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::content::{Keeping, Publisher};
use proto::message::Attendance;
use proto::presence::{Member, MemberKind, Promotion, User};

use super::members::connection;
use super::*;
use crate::hub::ConnectionIndex;

/// Each connection is listed there.
const ROOM: &str = "room";

/// An edge, and an owner whose list has a number of places.
struct Room {
    bench: Bench,
    places: usize,
    listed: BTreeSet<u64>,
    /// The requests that the owner has not answered yet.
    waiting: Vec<Request>,
    enters: usize,
    /// The last number of counted members in a join.
    counted: u32,
    steps: Vec<Step>,
}

impl Room {
    fn new(places: usize) -> Self {
        let mut bench = Bench::new();
        bench.edge = bench.edge.with_format(Format::Four);
        bench.reply(0, "a", whole(&map(1, "a", FENCE.0)));
        bench.attach(ROOM, 0);
        Self {
            bench,
            places,
            listed: BTreeSet::new(),
            waiting: Vec::new(),
            enters: 0,
            counted: 0,
            steps: Vec::new(),
        }
    }

    fn tell(&mut self, at: u64, input: Input) {
        self.bench.tell(at, input);
        self.collect();
    }

    fn collect(&mut self) {
        for effect in self.bench.effects.drain(..) {
            match effect {
                Effect::Request { request, .. } => self.waiting.push(request),
                Effect::Step { step, .. } => self.steps.push(step),
                _ => {}
            }
        }
    }

    fn enter(&mut self, at: u64, number: u64) {
        let (worker, index) = (W, ConnectionIndex(number as u32));
        let input = Input::Register {
            place: Place { worker, index },
            key: key(ROOM),
            member: Member {
                connection: connection(number),
                user: User::default(),
            },
            places: Places {
                most: Some(self.places as u32),
                counts_rest: true,
            },
            promotion: Promotion::Possible,
        };
        self.tell(at, input);
    }

    fn exit(&mut self, at: u64, number: u64, grace: Option<Duration>) {
        let (key, connection) = (key(ROOM), connection(number));
        self.tell(
            at,
            Input::Exit {
                key,
                connection,
                grace,
            },
        );
    }

    /// The owner answers the requests that have arrived so far.
    fn answer_once(&mut self, now: u64) {
        let accepted = Published::Accepted {
            fence: FENCE,
            position: at(0),
            copies: 1,
        };
        for request in std::mem::take(&mut self.waiting) {
            let (place, result) = match request {
                Request::Enter(enter) => {
                    self.enters += 1;
                    let number = enter.member.connection.number;
                    let has_place = Some(self.listed.len() as u32) < enter.users_max
                        || self.listed.contains(&number);
                    self.listed.extend(has_place.then_some(number));
                    (
                        enter.place,
                        has_place
                            .then(|| accepted.clone())
                            .ok_or(Refusal::RosterFull),
                    )
                }
                Request::Exit(exit) => {
                    self.listed.remove(&exit.connection.number);
                    (exit.place, Ok(Published::Skipped))
                }
                Request::MembersComplete(stated) => (stated.place, Ok(Published::Skipped)),
                Request::Join(join) => {
                    self.counted = join.counted;
                    self.bench.reply(now, "a", joined(join.version, FENCE, 0));
                    self.collect();
                    continue;
                }
                _ => continue,
            };
            let (shard, sequence) = (place.shard, place.sequence);
            self.bench.reply(
                now,
                "a",
                Reply::Published {
                    shard,
                    sequence,
                    result,
                },
            );
            self.collect();
        }
    }

    fn run(&mut self, now: u64) {
        self.tell(now, Input::Tick);
        for _ in 0..40 {
            self.answer_once(now);
        }
    }

    /// The owner asks for all members again.
    fn restate(&mut self, now: u64) {
        let shard = self.bench.edge.owners.of(&key(ROOM)).shard;
        self.bench.reply(
            now,
            "a",
            Reply::Restate {
                shard,
                fence: FENCE,
            },
        );
        self.collect();
    }

    /// How many clients were told that they are members of this kind, since the last call.
    fn told(&mut self, kind: MemberKind) -> usize {
        let is_told = |step: &mut Step| matches!(step, Step::Registered { result: Ok(it), .. } if *it == kind);
        self.steps.extract_if(.., is_told).count()
    }

    /// A room in which this many members have arrived within a second.
    fn with(places: usize, members: u64) -> Self {
        let mut room = Self::new(places);
        for number in 0..members {
            room.enter(0, number);
            room.run(0);
        }
        room
    }
}

#[test]
fn a_full_list_costs_the_owner_one_join_a_second() {
    let mut room = Room::with(5, 1_000);
    assert_eq!(
        [MemberKind::Listed, MemberKind::Counted].map(|it| room.told(it)),
        [5, 995]
    );
    assert_eq!(room.enters, 6);
    (1..=30).for_each(|tenth| room.run(tenth * 100));
    assert_eq!((room.enters, room.counted, room.steps.len()), (9, 995, 0));
}

#[test]
fn counted_members_fill_the_places_of_those_that_have_left() {
    let mut room = Room::with(100, 150);
    (0..80).for_each(|number| room.exit(10, number, None));
    room.steps.clear();
    (1..=30).for_each(|tenth| room.run(tenth * 100));
    assert_eq!((room.told(MemberKind::Listed), room.counted), (50, 0));
    assert_eq!(room.listed, (80..150).collect());
}

#[test]
fn counted_members_try_for_the_places_that_the_app_has_now() {
    for (before, after) in [(2, 6), (0, 6), (8, 6), (8, 0)] {
        let mut room = Room::with(before, 20);
        let (key, most, counts_rest) = (key(ROOM), Some(after), true);
        let places = Places { most, counts_rest };
        room.tell(0, Input::Places { key, places });
        (0..before).for_each(|number| room.exit(10, number as u64, None));
        (1..=30).for_each(|tenth| room.run(tenth * 100));
        assert_eq!(room.listed.len(), after as usize);
    }
}

#[test]
fn a_member_that_returns_within_its_grace_stays() {
    let mut room = Room::with(5, 2);
    (0..2).for_each(|number| room.exit(0, number, Some(Duration::from_secs(1))));
    room.enter(500, 1);
    room.run(900);
    assert!(room.listed.len() == 2 && room.bench.edge.has_leaving_members());
    room.run(1_000);
    assert!(room.listed == [1].into() && !room.bench.edge.has_leaving_members());
}

#[test]
fn a_listed_member_that_has_lost_its_place_connects_again() {
    let mut room = Room::with(1, 1);
    room.listed = [77].into();
    room.steps.clear();
    room.restate(0);
    room.run(0);
    assert!(
        matches!(room.steps[..], [Step::Displaced { .. }]),
        "{:?}",
        room.steps
    );
}

#[test]
fn a_crowd_that_comes_and_goes_does_not_stop_a_restatement() {
    let mut room = Room::with(10_000, 2_000);
    room.listed.clear();
    for round in 0..12 {
        // Each visit is followed by the next before the owner has answered.
        for number in (0..1_000).map(|visit| 10_000 + round * 1_000 + visit) {
            room.enter(0, number);
            room.exit(0, number, None);
        }
        if round == 0 {
            room.restate(0);
        }
        room.answer_once(0);
    }
    assert_eq!(room.listed.range(..2_000).count(), 2_000);
}

#[test]
fn a_gateway_admits_its_share_of_the_transient_events() {
    let mut room = Room::with(5, 100);
    let attendance = Attendance {
        fence: FENCE,
        key: key(ROOM),
        listed: 5,
        counted: 495,
    };
    room.bench.reply(0, "a", Reply::Attendance(attendance));
    let mut admitted = |is_transient, times: Range<u64>| {
        let keeping = Keeping {
            is_transient,
            version: None,
        };
        let content = Content::new("client-typing", "").with_publisher(Publisher::default());
        let order = OwnerRequest {
            key: key(ROOM),
            action: Action::Publish(content.with_keeping(keeping)),
            accepted_at: UnixTime(0),
            idempotency: None,
        };
        let is_admitted = |at: &u64| {
            let (ticket, order) = (Ticket(*at), order.clone());
            let refusal = Effect::PublishReply((ticket, Err(ErrorCode::RateLimited)));
            !room
                .bench
                .tell(*at, Input::Publish { ticket, order })
                .contains(&refusal)
        };
        times.filter(is_admitted).count()
    };
    // A fifth of 50 in each second, and those of one second at the beginning.
    assert_eq!(admitted(true, 0..3_000), 40);
    assert_eq!(admitted(false, 3_000..3_100), 100);
}

#[test]
fn the_owner_learns_at_once_that_a_channel_is_empty_and_that_it_is_not() {
    let mut room = Room::new(5);
    room.tell(
        10,
        Input::Unfollow {
            worker: W,
            key: key(ROOM),
        },
    );
    room.tell(10, Input::Tick);
    let stated = |room: &Room| {
        let counts = room.waiting.iter().filter_map(|request| match request {
            Request::Join(join) => Some(join.count),
            _ => None,
        });
        Vec::from_iter(counts)
    };
    assert_eq!(stated(&room), [0]);
    room.answer_once(10);
    let (follow, key) = (FollowId(2), key(ROOM));
    room.tell(
        20,
        Input::Follow {
            worker: W,
            follow,
            key,
            cursor: None,
        },
    );
    assert_eq!(stated(&room), [1]);
}
