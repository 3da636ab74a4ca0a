//! Requests that format 1 cannot carry, and answers that no owner sends.

use proto::channel::{Alphabet, ChannelName};
use proto::message::CommandKind;
use proto::presence::User;
use proto::publication::Body;

use super::*;
use crate::workers::ConnectionIndex;

const PENDING: ErrorCode = ErrorCode::UpgradePending;

fn wide() -> ChannelKey {
    let channel = ChannelName::new("chat:lobby", Alphabet::Wide).unwrap();
    ChannelKey {
        channel,
        ..key("c")
    }
}

fn follow_wide() -> Input {
    Input::Follow {
        worker: W,
        follow: FollowId(1),
        key: wide(),
        cursor: None,
    }
}

fn raise_format(bench: &mut Bench) -> &[Effect] {
    let beat = NodeBeat {
        from: node("a"),
        cluster: ClusterUuid(1),
        map_version: 1,
        namespaces: Namespaces::default().digest(),
        format: Format::Two,
    };
    bench.tell(0, Input::Message(Message::NodeBeat(beat)))
}

#[test]
fn a_wide_publish_is_refused_until_format_2() {
    let (mut bench, ticket) = (Bench::new(), Ticket(1));
    let publish = || Input::Publish {
        ticket,
        order: OwnerRequest::command(wide(), CommandKind::CacheMiss),
    };
    assert_eq!(
        bench.tell(0, publish()),
        [Effect::PublishReply((ticket, Err(PENDING)))]
    );
    raise_format(&mut bench);
    assert!(matches!(
        requests(bench.tell(0, publish()))[..],
        [("a", Request::Command(_))]
    ));
}

#[test]
fn a_wide_query_is_refused_until_format_2() {
    let (mut bench, ticket) = (Bench::new(), Ticket(1));
    let query = || Input::Query {
        ticket,
        shard: None,
        what: QueryKind::Channel { key: wide() },
    };
    assert_eq!(bench.tell(0, query()), [querying::refusal(ticket, PENDING)]);
    raise_format(&mut bench);
    assert!(matches!(
        requests(bench.tell(0, query()))[..],
        [("a", Request::Query(_))]
    ));
}

#[test]
fn a_wide_follow_waits_for_format_2() {
    let mut bench = Bench::new();
    assert_eq!(bench.tell(0, follow_wide()), []);
    assert_eq!(bench.edge.channels(), 0, "it is in no digest");
    assert_eq!(join(raise_format(&mut bench)).key, wide());
}

#[test]
fn a_wide_follow_that_has_ended_is_never_sent() {
    let mut bench = Bench::new();
    bench.tell(0, follow_wide());
    bench.tell(
        0,
        Input::Unfollow {
            worker: W,
            key: wide(),
        },
    );
    assert_eq!(raise_format(&mut bench), []);
}

#[test]
fn a_member_of_a_wide_channel_is_refused_in_format_1() {
    let mut bench = Bench::new();
    let place = Place {
        worker: W,
        index: ConnectionIndex(0),
    };
    let connection = ConnectionId {
        gateway: 1,
        number: 1,
    };
    let user = User {
        id: "u".into(),
        info: None,
    };
    let member = Member { connection, user };
    bench.tell(0, follow_wide());
    let enter = Input::Enter {
        place,
        key: wide(),
        member,
        places: CAPACITY,
        cursor: None,
    };
    let step = Step::Refused {
        place,
        connection,
        code: PENDING,
    };
    assert_eq!(bench.tell(0, enter), [Effect::Step { key: wide(), step }]);
}

#[test]
fn an_answer_with_a_hole_is_malformed_and_its_join_is_repeated() {
    let mut bench = Bench::new();
    let version = bench.follow(0, "c").version;
    let blank = |offset| {
        Arc::new(Publication {
            offset: Offset(offset),
            accepted_at: UnixTime(0),
            body: Body::Blank,
        })
    };
    let result = Ok(Joined {
        fence: FENCE,
        position: at(3),
        missed: MissedPublications::Publications(vec![blank(1), blank(3)]),
        cached: None,
    });
    assert_eq!(
        bench.reply(0, "a", Reply::Joined { version, result }),
        [Effect::Malformed]
    );
    assert_eq!(join(bench.tell(1_000, Input::Tick)).version, version);
}
