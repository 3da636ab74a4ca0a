//! Members of channels that only count them.

use proto::message::{ChannelCounts, Query, Subscribers};
use proto::presence::{Change, Member, User, Users};
use proto::publication::Body;

use super::*;
use crate::hub::ConnectionIndex;
use crate::step::Place;

const ROOM: &str = "presence-live";

fn user(number: u64) -> User {
    User {
        id: format!("u{number}").into(),
        info: None,
    }
}

fn connection(number: u64) -> ConnectionId {
    ConnectionId { gateway: 1, number }
}

/// What new members receive: the number of connections, and some users.
type NewMember = Vec<(Option<u32>, Users)>;

fn welcomed(effects: &[Effect]) -> NewMember {
    let welcome = |effect: &Effect| match effect {
        Effect::Step {
            step: Step::Welcome { users, count, .. },
            ..
        } => Some((*count, (**users).clone())),
        _ => None,
    };
    effects.iter().filter_map(welcome).collect()
}

fn users(numbers: &[u64]) -> Users {
    numbers.iter().copied().map(user).collect()
}

impl Bench {
    fn attend(&mut self, at: u64, number: u64, of: u64, cursor: Option<Position>) -> &[Effect] {
        let input = Input::Attend {
            place: Place {
                worker: W,
                index: ConnectionIndex(number as u32),
            },
            key: key(ROOM),
            member: Member {
                connection: connection(number),
                user: user(of),
            },
            cursor,
        };
        self.tell(at, input)
    }

    /// The owner answers the question for the number of connections.
    fn answer_total(&mut self, at: u64, id: u64, subscribers: u32) -> &[Effect] {
        let counts = ChannelCounts {
            fence: FENCE,
            is_followed: true,
            users: 0,
            complete: true,
            subscribers,
            counted: 0,
        };
        let result = Ok(QueryAnswer::Channel(counts));
        self.reply(at, "a", Reply::Queried { id, result })
    }
}

/// An edge that follows the channel.
fn following() -> Bench {
    let mut bench = Bench::new();
    bench.beat(0, node("a"), 1);
    bench.tell(20, Input::Tick);
    bench.reply(20, "a", Reply::Greeted { map_version: 1 });
    bench.tell(40, Input::Tick);
    bench.attach(ROOM, 4);
    bench
}

/// The same with a member, when the gateways together have this many connections.
fn with_member(subscribers: u32) -> Bench {
    let mut bench = following();
    bench.attend(50, 1, 1, None);
    bench.answer_total(60, 1, subscribers);
    bench
}

#[test]
fn the_first_member_waits_for_the_number_and_owners_do_not_learn_of_members() {
    let mut bench = following();
    let effects = bench.attend(50, 1, 1, None);
    assert_eq!(welcomed(effects), []);
    let [(_, Request::Query(Query { id, what, .. }))] = requests(effects)[..] else {
        panic!("one query is expected, got {effects:?}");
    };
    assert_eq!(*what, QueryKind::Channel { key: key(ROOM) });
    let id = *id;
    // The owner still counts this gateway as one subscriber.
    let effects = bench.answer_total(60, id, 50_001);
    assert_eq!(welcomed(effects), [(Some(50_001), users(&[1]))]);
    let effects = bench.attend(70, 2, 2, None);
    assert_eq!(welcomed(effects), [(Some(50_001), users(&[1, 2]))]);
    assert_eq!(requests(effects), []);
    let exit = Input::Exit {
        key: key(ROOM),
        connection: connection(1),
        grace: None,
    };
    assert_eq!(bench.tell(80, exit), []);
    let effects = bench.attend(90, 3, 3, None);
    assert_eq!(welcomed(effects)[0].1, users(&[2, 3]));
}

#[test]
fn the_number_is_never_smaller_than_the_sample() {
    let mut bench = following();
    bench.attend(50, 1, 1, None);
    bench.attend(50, 2, 2, None);
    // A new owner has not received the interest of any gateway.
    let effects = bench.answer_total(60, 1, 0);
    let both = (Some(2), users(&[1, 2]));
    assert_eq!(welcomed(effects), [both.clone(), both]);
}

#[test]
fn a_lost_query_for_the_number_is_repeated() {
    let mut bench = following();
    bench.attend(50, 1, 1, None);
    let is_query = |effect: &Effect| {
        let Effect::Request { request, .. } = effect else {
            return false;
        };
        matches!(request, Request::Query(Query { id: 1, .. }))
    };
    assert!(bench.tell(560, Input::Tick).iter().any(is_query));
    bench.answer_total(570, 1, 1);
    assert!(!bench.tell(1_100, Input::Tick).iter().any(is_query));
}

/// The owner does not send a number that has not changed.
#[test]
fn a_page_that_is_reloaded_is_counted_once() {
    let mut bench = with_member(1);
    let exit = Input::Exit {
        key: key(ROOM),
        connection: connection(1),
        grace: None,
    };
    bench.tell(70, exit);
    let effects = bench.attend(80, 2, 2, None);
    assert_eq!(welcomed(effects), [(Some(1), users(&[2]))]);
}

/// The owner does not send its sum again if the next member makes it right.
#[test]
fn a_late_answer_does_not_replace_the_sum() {
    let mut bench = following();
    bench.attend(50, 1, 1, None);
    let count = WorkerCount {
        count: 1,
        needs_sum: true,
    };
    let counts = vec![(key(ROOM), count)];
    bench.tell(51, Input::Counts { worker: W, counts });
    let sum = Reply::Subscribers(Subscribers {
        shard: ShardId(0),
        fence: FENCE,
        key: key(ROOM),
        count: 4,
    });
    bench.reply(55, "a", sum);
    bench.answer_total(60, 1, 3);
    let effects = bench.attend(70, 2, 2, None);
    assert_eq!(welcomed(effects), [(Some(4), users(&[1, 2]))]);
}

#[test]
fn two_connections_of_a_user_are_one_in_the_sample() {
    let mut bench = with_member(2);
    let effects = bench.attend(70, 2, 1, None);
    assert_eq!(welcomed(effects), [(Some(2), users(&[1]))]);
}

#[test]
fn members_receive_a_new_number() {
    let mut bench = with_member(1);
    let counts = vec![(
        key(ROOM),
        WorkerCount {
            count: 1,
            needs_sum: true,
        },
    )];
    bench.tell(900, Input::Counts { worker: W, counts });
    let subscribers = Reply::Subscribers(Subscribers {
        shard: ShardId(0),
        fence: FENCE,
        key: key(ROOM),
        count: 7,
    });
    let effects = bench.reply(1_000, "a", subscribers);
    let [
        Effect::Step {
            step: Step::Count { count, .. },
            ..
        },
    ] = effects
    else {
        panic!("one count is expected, got {effects:?}");
    };
    assert_eq!(*count, 7);
}

/// The owner has a member list if another gateway is older or has another configuration.
#[test]
fn changes_of_a_member_list_are_no_changes_of_users() {
    let mut bench = with_member(1);
    let mut entry = bench.entry(ROOM, FENCE, 5);
    let member = Member {
        connection: connection(9),
        user: user(9),
    };
    let change = Change::Came {
        member,
        is_first: true,
    };
    let publication = Arc::make_mut(&mut entry.publication);
    publication.body = Body::Member(change);
    let effects = bench.batch("a", 1, &[entry]);
    let [
        Effect::Step {
            step: Step::Deliver { publication, .. },
            ..
        },
    ] = effects
    else {
        panic!("one delivery is expected, got {effects:?}");
    };
    assert!(
        publication
            .change()
            .is_some_and(|change| !change.is_of_users())
    );
}

#[test]
fn a_member_that_resumes_receives_what_it_missed() {
    let mut bench = with_member(1);
    let entries = [5, 6].map(|offset| bench.entry(ROOM, FENCE, offset));
    bench.batch("a", 1, &entries);
    let effects = bench.attend(70, 2, 2, Some(at(5)));
    let missed = effects.iter().find_map(|effect| match effect {
        Effect::Step {
            step: Step::Welcome { missed, .. },
            ..
        } => missed.clone(),
        _ => None,
    });
    let Some(MissedPublications::Publications(missed)) = missed else {
        panic!("publications are expected, got {effects:?}");
    };
    let offsets: Vec<u64> = missed.iter().map(|entry| entry.offset.0).collect();
    assert_eq!(offsets, [6]);
}
