//! What an edge reports about members, and when.

use proto::message::{Enter, MembersComplete, NoMembersExcept, Query, Request};
use proto::position::{Gap, GapReason};
use proto::presence::{Member, RosterPage, User};

use super::*;
use crate::hub::ConnectionIndex;
use crate::step::Place;

pub(super) fn connection(number: u64) -> ConnectionId {
    ConnectionId { gateway: 1, number }
}

fn enter(bench: &mut Bench, at: u64, number: u64) -> Vec<String> {
    let user = User {
        id: "u".into(),
        info: None,
    };
    let input = Input::Enter {
        place: Place {
            worker: W,
            index: ConnectionIndex(number as u32),
        },
        key: key("presence-a"),
        member: Member {
            connection: connection(number),
            user,
        },
        places: CAPACITY,
        cursor: None,
    };
    said(bench.tell(at, input))
}

fn exit(bench: &mut Bench, at: u64, number: u64) -> Vec<String> {
    let input = Input::Exit {
        key: key("presence-a"),
        connection: connection(number),
        grace: None,
    };
    said(bench.tell(at, input))
}

/// The requests about members: `+1@3` enters connection 1 under fence 3, `-1@3` exits it, `all 3@3`
/// ends the statement of all members to fence 3, and `greet 2` excepts two shards.
fn said(effects: &[Effect]) -> Vec<String> {
    let requests = effects.iter().filter_map(|effect| match effect {
        Effect::Request { request, .. } => Some(request),
        _ => None,
    });
    let said = requests.filter_map(|request| match request {
        Request::Enter(Enter { place, member, .. }) => {
            Some(format!("+{}@{}", member.connection.number, place.fence.0))
        }
        Request::Exit(exit) => Some(format!(
            "-{}@{}",
            exit.connection.number, exit.place.fence.0
        )),
        Request::MembersComplete(MembersComplete { place, to }) => {
            Some(format!("all {}@{}", to.0, place.fence.0))
        }
        Request::NoMembersExcept(NoMembersExcept { except }) => {
            Some(format!("greet {}", except.len()))
        }
        _ => None,
    });
    said.collect()
}

/// An edge whose node has answered its greeting.
fn greeted() -> Bench {
    let mut bench = Bench::new();
    bench.beat(0, node("a"), 1);
    assert_eq!(said(bench.tell(20, Input::Tick)), ["greet 0"]);
    bench.reply(20, "a", Reply::Greeted { map_version: 1 });
    assert_eq!(said(bench.tell(40, Input::Tick)), [""; 0]);
    bench.attach("presence-a", 0);
    bench
}

#[test]
fn only_the_first_member_of_a_shard_completes_a_restatement() {
    let mut bench = greeted();
    assert_eq!(enter(&mut bench, 50, 1), ["+1@1", "all 1@1"]);
    assert_eq!(enter(&mut bench, 50, 2), ["+2@1"]);
    assert_eq!(exit(&mut bench, 60, 1), ["-1@1"]);
    assert_eq!(exit(&mut bench, 60, 1), [""; 0], "once");
}

/// Unanswered statements are repeated first, with the same sequence numbers. Then all current
/// members are stated.
#[test]
fn a_new_owner_gets_all_members_after_the_unanswered_requests() {
    let mut bench = greeted();
    enter(&mut bench, 50, 1);
    enter(&mut bench, 50, 2);
    exit(&mut bench, 60, 1);
    let update = map(7, "b", 7).since(0);
    let told = said(bench.tell(70, Input::Message(Message::Map(update))));
    assert_eq!(told, ["+1@7", "all 1@7", "+2@7", "-1@7", "+2@7", "all 7@7"]);
}

#[test]
fn a_refused_member_exits_because_its_second_join_may_be_accepted() {
    let mut bench = greeted();
    enter(&mut bench, 50, 1);
    exit(&mut bench, 50, 1);
    assert_eq!(enter(&mut bench, 50, 1), ["+1@1"]);
    let refusal = Reply::Published {
        shard: bench.edge.owners.sharding().shard_of(&key("presence-a")),
        sequence: 1,
        result: Err(Refusal::RosterFull),
    };
    assert_eq!(said(bench.reply(60, "a", refusal)), ["-1@1"]);
}

/// One message covers any number of shards.
#[test]
fn a_new_owner_of_shards_without_members_is_greeted_until_it_answers() {
    let mut bench = greeted();
    bench.beat(50, node("b"), 1);
    bench.tell(60, Input::Tick);
    bench.reply(60, "b", Reply::Greeted { map_version: 1 });
    let update = map(7, "b", 7).since(0);
    let told = said(bench.tell(70, Input::Message(Message::Map(update))));
    assert_eq!(told, [""; 0]);
    assert_eq!(said(bench.tell(80, Input::Tick)), ["greet 0"]);
    // This answers the earlier greeting, so the node is greeted again.
    bench.reply(90, "b", Reply::Greeted { map_version: 1 });
    assert_eq!(said(bench.tell(400, Input::Tick)), ["greet 0"]);
    bench.reply(410, "b", Reply::Greeted { map_version: 7 });
    assert_eq!(said(bench.tell(800, Input::Tick)), [""; 0]);
}

#[test]
fn a_new_incarnation_states_its_members_and_greets_for_the_rest() {
    let mut bench = greeted();
    enter(&mut bench, 50, 1);
    let through = me().incarnation;
    let told = said(bench.reply(60, "a", Reply::DeclaredGone { through }));
    assert_eq!(told, ["+1@1", "all 1@1"]);
    assert_eq!(said(bench.tell(80, Input::Tick)), ["greet 1"]);
}

#[test]
fn an_owner_that_asks_for_a_restatement_is_told_of_members_too() {
    let mut bench = greeted();
    enter(&mut bench, 50, 1);
    let shard = bench.edge.owners.sharding().shard_of(&key("presence-a"));
    let fence = FENCE;
    let told = said(bench.reply(60, "a", Reply::Restate { shard, fence }));
    assert_eq!(told, ["+1@1", "all 1@1"]);
}

#[test]
fn a_query_of_a_backend_is_sent_at_once_and_fails_without_an_answer() {
    let mut bench = Bench::new();
    let input = Input::Query {
        ticket: Ticket(1),
        shard: None,
        what: QueryKind::Channel { key: key("c") },
    };
    let sent = requests(bench.tell(0, input));
    assert!(matches!(sent[..], [("a", Request::Query(_))]), "{sent:?}");
    let mut answers = Vec::new();
    for at in (0..8_000).step_by(100) {
        let told = bench.tell(at, Input::Tick).iter();
        answers.extend(told.filter_map(|effect| match effect {
            Effect::QueryReply { result, .. } => Some(result.clone()),
            _ => None,
        }));
    }
    assert_eq!(answers, [Err(ErrorCode::Unavailable)]);
}

/// The numbers of the questions for a member list.
fn asked_lists(effects: &[Effect]) -> Vec<u64> {
    let query = |effect: &Effect| match effect {
        Effect::Request {
            request:
                Request::Query(Query {
                    id,
                    what: QueryKind::Roster { .. },
                    ..
                }),
            ..
        } => Some(*id),
        _ => None,
    };
    effects.iter().filter_map(query).collect()
}

/// All gateways lose the same publications when the bus restarts.
#[test]
fn a_long_list_is_requested_some_time_after_its_loss() {
    let mut bench = greeted();
    enter(&mut bench, 50, 1);
    let page = RosterPage {
        fence: FENCE,
        position: Some(at(0)),
        users: (0..5_000)
            .map(|number| User {
                id: format!("u{number}").into(),
                info: None,
            })
            .collect(),
        count: 5_000,
        more: false,
        complete: true,
    };
    let result = Ok(QueryAnswer::Roster(page));
    bench.reply(60, "a", Reply::Queried { id: 1, result });
    let late = bench.entry("presence-a", FENCE, 9);
    let version = join(bench.batch("a", 1, &[late])).version;
    let gap = Gap {
        reason: GapReason::Expired,
        earliest: Offset(9),
        latest: at(8),
    };
    let answer = Joined {
        fence: FENCE,
        position: at(9),
        missed: MissedPublications::Gap(gap),
        cached: None,
    };
    let result = Ok(answer);
    let effects = bench.reply(100, "a", Reply::Joined { version, result });
    assert_eq!(asked_lists(effects), [0; 0]);
    let mut asked = Vec::new();
    for now in (120..=1_120).step_by(20) {
        let lists = asked_lists(bench.tell(now, Input::Tick));
        asked.extend(lists.into_iter().map(|id| (id, now)));
    }
    let first = asked
        .first()
        .expect("the list is requested within a second");
    assert!(asked.iter().all(|(id, _)| *id == first.0), "{asked:?}");
}
