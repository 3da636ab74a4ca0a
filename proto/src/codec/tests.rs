use std::sync::Arc;

use expect_test::{Expect, expect};
use proptest::prelude::*;

use super::*;
use crate::channel::ChannelKey;
use crate::content::{Content, Publisher};
use crate::deliveries::{Audience, DeliveryDetails, GatewayDeliveries};
use crate::id::{ClusterUuid, ConnectionId, GatewayRef, Incarnation, NodeRef};
use crate::inspection::*;
use crate::message::*;
use crate::namespace::{HistoryLimits, Namespace, Namespaces, Standby};
use crate::position::{Epoch, Gap, GapReason, Offset, Position};
use crate::presence::{Change, Member, RosterPage, User};
use crate::publication::Body;
use crate::publication::Publication;
use crate::shard::{Fence, MapUpdate, Row, ShardId, Sharding};
use crate::time::UnixTime;

mod history;

/// For the formats whose header has no cluster.
fn encode(format: Format, message: &Message) -> Bytes {
    assert!(format < Format::Four);
    super::encode(format, ClusterUuid(0), message)
}

fn gateway() -> GatewayRef {
    GatewayRef {
        id: "gw-1".parse().unwrap(),
        incarnation: Incarnation(7),
    }
}

fn node() -> NodeRef {
    NodeRef {
        id: "node-1".parse().unwrap(),
        incarnation: Incarnation(3),
    }
}

fn key() -> ChannelKey {
    ChannelKey {
        app: "app-id".parse().unwrap(),
        channel: "room".parse().unwrap(),
    }
}

fn position() -> Position {
    Position {
        epoch: Epoch(0x1122_3344_5566_7788),
        offset: Offset(5),
    }
}

fn publication() -> Arc<Publication> {
    Arc::new(Publication {
        offset: Offset(5),
        body: Body::Message(
            Content::new("message", "hello").excluding(Some(ConnectionId {
                gateway: 12,
                number: 34,
            })),
        ),
        accepted_at: UnixTime(1_000_000),
    })
}

fn requests(request: Request) -> Message {
    Message::Requests(Requests {
        from: gateway(),
        map_version: 2,
        requests: vec![request],
    })
}

fn replies(reply: Reply) -> Message {
    Message::Replies(Replies {
        from: node(),
        to: Incarnation(7),
        map_version: 2,
        replies: vec![reply],
    })
}

fn place() -> SequenceNumber {
    SequenceNumber {
        shard: ShardId(9),
        fence: Fence(4),
        sequence: 11,
        low_mark: 10,
    }
}

/// Checks the bytes in format 1, which never change. In format 2 only the version differs.
fn check(message: &Message, golden: Expect) {
    let bytes = encode(Format::One, message);
    golden.assert_eq(&hex::encode(&bytes));
    assert_eq!(&decode(&bytes).unwrap(), message);
    let second = encode(Format::Two, message);
    assert_eq!((second[0], &second[1..]), (2, &bytes[1..]));
    let mut expected = message.clone();
    if let Message::NodeBeat(beat) = &mut expected {
        beat.format = Format::Two;
    }
    assert_eq!(decode(&second).unwrap(), expected);
}

#[test]
fn golden_publish() {
    check(
        &requests(Request::Publish(Publish {
            place: place(),
            key: key(),
            content: Content::new("message", "hello"),
            accepted_at: UnixTime(1_000_000),
            idempotency: None,
        })),
        expect![
            "0181a872657175657374739392a467772d3107029181a77075626c697368979409040b0a92a66170702d6964a4726f6f6da76d657373616765a568656c6c6fc0ce000f4240c0"
        ],
    );
}

#[test]
fn golden_publish_with_a_key() {
    check(
        &requests(Request::Publish(Publish {
            place: place(),
            key: key(),
            content: Content::new("message", "hello"),
            accepted_at: UnixTime(1_000_000),
            idempotency: Some(Idempotency {
                key: Digest(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef),
                body: Digest(7),
            }),
        })),
        expect![
            "0181a872657175657374739392a467772d3107029181a77075626c697368979409040b0a92a66170702d6964a4726f6f6da76d657373616765a568656c6c6fc0ce000f424092c4100123456789abcdef0123456789abcdefc41000000000000000000000000000000007"
        ],
    );
}

#[test]
fn commands_have_a_request_of_their_own_only_in_format_2() {
    let probe = crate::probe::key().clone();
    let cases = [
        (
            CommandKind::Disconnect,
            key(),
            "dunlin:terminate",
            "",
            "aa646973636f6e6e656374",
        ),
        (
            CommandKind::CacheMiss,
            key(),
            "dunlin:cache_miss",
            "",
            "aa63616368655f6d697373",
        ),
        (
            CommandKind::Probe(7),
            probe,
            "dunlin:cache_miss",
            "7",
            "81a570726f626507",
        ),
    ];
    for (kind, key, event, data, golden) in cases {
        let (place, accepted_at) = (place(), UnixTime(1));
        let publish = requests(Request::Publish(Publish {
            place,
            key: key.clone(),
            content: Content::new(event, data),
            accepted_at,
            idempotency: None,
        }));
        let command = requests(Request::Command(Command {
            place,
            key,
            kind,
            accepted_at,
        }));
        let [first, second] = [Format::One, Format::Two].map(|format| encode(format, &command));
        assert_eq!(first, encode(Format::One, &publish));
        assert!(hex::encode(&second).ends_with(&format!("{golden}01")));
        for bytes in [first, second] {
            assert_eq!(decode(&bytes).unwrap(), command);
        }
    }
}

#[test]
fn bytes_tags_and_a_publisher_need_format_2_and_arrive_whole() {
    let publisher = Publisher {
        connection: Some(member().connection),
        user: Some("u".into()),
        info: Some("{}".into()),
    };
    let cases = [
        (
            Content::new("e", Bytes::from_static(&[0xff, 0])),
            "93c402ff0080c0",
        ),
        (
            Content::new("e", "d").with_tags([("k".into(), "v".into())].into()),
            "93c081a16ba176c0",
        ),
        (
            Content::new("e", "d").with_publisher(publisher),
            "93c08093920c22a175a27b7d",
        ),
    ];
    for (content, golden) in cases {
        assert_eq!(content.format(), Format::Two);
        let entry = Entry {
            shard: ShardId(9),
            fence: Fence(4),
            key: key(),
            epoch: position().epoch,
            publication: Arc::new(Publication {
                body: Body::Message(content.clone()),
                ..*publication()
            }),
        };
        let publish = requests(Request::Publish(Publish {
            place: place(),
            key: key(),
            content,
            accepted_at: UnixTime(1),
            idempotency: None,
        }));
        let (of_entry, of_publish) = (encode_entry(&entry), encode(Format::Two, &publish));
        assert!(hex::encode(&of_entry).ends_with(golden));
        assert!(hex::encode(&of_publish).ends_with(golden));
        assert_eq!(decode_entry(&of_entry).unwrap(), entry);
        assert_eq!(decode(&of_publish).unwrap(), publish);
    }
}

#[test]
fn format_1_names_a_disconnect_and_a_client_by_the_event() {
    let read = |event: &str, data: &str| {
        let wire = (5, event, data, Some((12, 34)), 1);
        rmp_serde::from_slice::<Publication>(&rmp_serde::to_vec(&wire).unwrap()).unwrap()
    };
    assert_eq!(read("dunlin:terminate", "").body, Body::Disconnect);
    assert_eq!(read("", "").body, Body::Blank);
    assert!(read("message", "d").is_cached());
    let of_client = read("client-typing", "d");
    let content = of_client.content().unwrap();
    assert_eq!(
        content.publisher().unwrap().connection,
        Some(member().connection)
    );
    assert_eq!(content.format(), Format::One);
}

#[test]
fn golden_skip() {
    check(
        &requests(Request::Skip(place())),
        expect!["0181a872657175657374739392a467772d3107029181a4736b69709409040b0a"],
    );
}

#[test]
fn golden_join() {
    check(
        &requests(Request::Join(Join {
            shard: ShardId(9),
            fence: Fence(4),
            key: key(),
            count: 3,
            since: Since::Delivered(position()),
            version: 21,
            is_counted: false,
            bytes_max: None,
            is_signed: false,
            counted: 0,
        })),
        expect![
            "0181a872657175657374739392a467772d3107029181a46a6f696e96090492a66170702d6964a4726f6f6d0381a964656c69766572656492cf11223344556677880515"
        ],
    );
    check(
        &requests(Request::Join(Join {
            shard: ShardId(9),
            fence: Fence(4),
            key: key(),
            count: 3,
            since: Since::Now,
            version: 21,
            is_counted: true,
            bytes_max: None,
            is_signed: false,
            counted: 0,
        })),
        expect![
            "0181a872657175657374739392a467772d3107029181a46a6f696e97090492a66170702d6964a4726f6f6d03a36e6f7715c3"
        ],
    );
}

#[test]
fn golden_join_of_format_4() {
    let join = |bytes_max, is_signed| {
        requests(Request::Join(Join {
            shard: ShardId(9),
            fence: Fence(4),
            key: key(),
            count: 3,
            since: Since::Now,
            version: 21,
            is_counted: false,
            bytes_max,
            is_signed,
            counted: 0,
        }))
    };
    check(
        &join(Some(0), false),
        expect![
            "0181a872657175657374739392a467772d3107029181a46a6f696e98090492a66170702d6964a4726f6f6d03a36e6f7715c200"
        ],
    );
    check(
        &join(Some(7), true),
        expect![
            "0181a872657175657374739392a467772d3107029181a46a6f696e99090492a66170702d6964a4726f6f6d03a36e6f7715c207c3"
        ],
    );
}

#[test]
fn golden_subscribers() {
    let subscribers = Subscribers {
        shard: ShardId(9),
        fence: Fence(4),
        key: key(),
        count: 3,
    };
    check(
        &replies(Reply::Subscribers(subscribers)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181ab737562736372696265727394090492a66170702d6964a4726f6f6d03"
        ],
    );
}

#[test]
fn golden_leave() {
    check(
        &requests(Request::Leave(Leave {
            shard: ShardId(9),
            fence: Fence(4),
            key: key(),
            version: 22,
            is_unanswered: false,
        })),
        expect![
            "0181a872657175657374739392a467772d3107029181a56c6561766594090492a66170702d6964a4726f6f6d16"
        ],
    );
}

#[test]
fn golden_leave_without_an_answer() {
    check(
        &requests(Request::Leave(Leave {
            shard: ShardId(9),
            fence: Fence(4),
            key: key(),
            version: 22,
            is_unanswered: true,
        })),
        expect![
            "0181a872657175657374739392a467772d3107029181a56c6561766595090492a66170702d6964a4726f6f6d16c3"
        ],
    );
}

#[test]
fn golden_map_request() {
    check(
        &requests(Request::Map { since: 4 }),
        expect!["0181a872657175657374739392a467772d3107029181a36d61709104"],
    );
}

#[test]
fn golden_published() {
    let published = |result| {
        replies(Reply::Published {
            shard: ShardId(9),
            sequence: 11,
            result,
        })
    };
    check(
        &published(Ok(Published::Accepted {
            fence: Fence(4),
            position: position(),
            copies: 1,
        })),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a24f6b81a86163636570746564930492cf11223344556677880501"
        ],
    );
    check(
        &published(Ok(Published::Skipped)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a24f6ba7736b6970706564"
        ],
    );
    check(
        &published(Err(Refusal::NotOwner {
            owner: node(),
            fence: Fence(5),
        })),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a345727281a96e6f745f6f776e65729292a66e6f64652d310305"
        ],
    );
    check(
        &published(Err(Refusal::OutOfSequence { expected: 8 })),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a345727281af6f75745f6f665f73657175656e63659108"
        ],
    );
    check(
        &published(Err(Refusal::Forgotten)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a3457272a9666f72676f7474656e"
        ],
    );
    check(
        &published(Err(Refusal::Overloaded)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a3457272aa6f7665726c6f61646564"
        ],
    );
    check(
        &published(Err(Refusal::IdempotencyMismatch)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a3457272b46964656d706f74656e63795f6d69736d61746368"
        ],
    );
    check(
        &published(Err(Refusal::IdempotencyFull)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a3457272b06964656d706f74656e63795f66756c6c"
        ],
    );
    check(
        &published(Err(Refusal::NoStandby)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a3457272aa6e6f5f7374616e646279"
        ],
    );
    check(
        &published(Err(Refusal::AcceptedUnreplicated)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a3457272ab756e70726f746563746564"
        ],
    );
}

#[test]
fn golden_joined() {
    let joined = |missed| {
        replies(Reply::Joined {
            version: 21,
            result: Ok(Joined {
                fence: Fence(4),
                position: position(),
                missed,
                cached: None,
            }),
        })
    };
    check(
        &joined(MissedPublications::Publications(vec![publication()])),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a66a6f696e6564921581a24f6b930492cf11223344556677880581ac7075626c69636174696f6e73919505a76d657373616765a568656c6c6f920c22ce000f4240"
        ],
    );
    check(
        &joined(MissedPublications::Gap(Gap {
            reason: GapReason::Expired,
            earliest: Offset(3),
            latest: position(),
        })),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a66a6f696e6564921581a24f6b930492cf11223344556677880581a367617093a7657870697265640392cf112233445566778805"
        ],
    );
}

#[test]
fn golden_left() {
    check(
        &replies(Reply::Left {
            version: 22,
            result: Ok(()),
        }),
        expect!["0181a77265706c6965739492a66e6f64652d310307029181a46c656674921681a24f6bc0"],
    );
}

#[test]
fn golden_gone() {
    check(
        &replies(Reply::Gone {
            newer: Incarnation(8),
        }),
        expect!["0181a77265706c6965739492a66e6f64652d310307029181a4676f6e659108"],
    );
}

#[test]
fn golden_declared_gone() {
    check(
        &replies(Reply::DeclaredGone {
            through: Incarnation(7),
        }),
        expect!["0181a77265706c6965739492a66e6f64652d310307029181ad6465636c617265645f676f6e659107"],
    );
}

fn map_update() -> MapUpdate {
    let row = Row {
        owner: 0,
        fence: Fence(4),
    };
    MapUpdate {
        cluster: ClusterUuid(0x0123_4567_89ab_cdef_0123_4567_89ab_cdef),
        sharding: Sharding { seed: 42, count: 2 },
        since: 0,
        version: 4,
        nodes: vec![node()],
        rows: vec![(ShardId(0), row.clone()), (ShardId(1), row)],
    }
}

#[test]
fn golden_map() {
    let namespaces = Namespaces::new(vec![Namespace {
        slow: Default::default(),
        presence: Default::default(),
        client_history: Default::default(),
        is_durable: false,
        pattern: "chat-*".into(),
        app: None,
        history: HistoryLimits::default(),
        standby: Standby::Prefer,
    }]);
    check(
        &replies(Reply::Map {
            update: map_update(),
            namespaces,
        }),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a36d61709296c4100123456789abcdef0123456789abcdef922a0200049192a66e6f64652d31039292009200049201920004929193a6636861742d2ac093cd010092cd012c00ce0004000093cd010092cd012c00ce00040000"
        ],
    );
    let namespaces = Namespaces::new(vec![Namespace {
        slow: Default::default(),
        presence: Default::default(),
        client_history: Default::default(),
        is_durable: false,
        pattern: "pay-*".into(),
        app: None,
        history: HistoryLimits::default(),
        standby: Standby::Require,
    }]);
    check(
        &replies(Reply::Map {
            update: map_update(),
            namespaces,
        }),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a36d61709296c4100123456789abcdef0123456789abcdef922a0200049192a66e6f64652d31039292009200049201920004929194a57061792d2ac093cd010092cd012c00ce00040000a77265717569726593cd010092cd012c00ce00040000"
        ],
    );
    check(
        &Message::Map(map_update()),
        expect![
            "0181a36d617096c4100123456789abcdef0123456789abcdef922a0200049192a66e6f64652d31039292009200049201920004"
        ],
    );
}

#[test]
fn golden_namespaces_of_format_3() {
    let mut namespaces = Namespaces::new(vec![Namespace {
        slow: crate::namespace::Slow::Gap,
        presence: crate::namespace::Presence::Count,
        client_history: crate::namespace::ClientHistory::None,
        is_durable: true,
        pattern: "a*".into(),
        app: None,
        history: HistoryLimits::default(),
        standby: Standby::Prefer,
    }]);
    namespaces.set_format(Format::Three);
    let bytes = rmp_serde::to_vec(&namespaces).unwrap();
    let limits = "93cd010092cd012c00ce00040000";
    let further = "92c2911e";
    assert_eq!(
        hex::encode(&bytes),
        format!("939193a2612ac0{limits}{limits}{further}")
    );
    assert_eq!(rmp_serde::from_slice(&bytes).ok(), Some(namespaces));
}

#[test]
fn golden_restatement() {
    check(
        &replies(Reply::Restate {
            shard: ShardId(9),
            fence: Fence(4),
        }),
        expect!["0181a77265706c6965739492a66e6f64652d310307029181a772657374617465920904"],
    );
    check(
        &requests(Request::RestateEnd(RestateEnd {
            shard: ShardId(9),
            fence: Fence(4),
            since: 33,
        })),
        expect!["0181a872657175657374739392a467772d3107029181ab726573746174655f656e6493090421"],
    );
}

#[test]
fn golden_shared_link() {
    let shared = SharedBatch {
        cluster: ClusterUuid(5),
        batch: Batch {
            from: node(),
            to: Incarnation(0),
            first: 301,
            entries: vec![vec![7, 8].into()],
        },
    };
    check(
        &Message::Shared(shared.clone()),
        expect![
            "0181a673686172656492c410000000000000000000000000000000059492a66e6f64652d310300cd012d91c4020708"
        ],
    );
    check(
        &Message::SharedRepair(shared),
        expect![
            "0181ad7368617265645f72657061697292c410000000000000000000000000000000059492a66e6f64652d310300cd012d91c4020708"
        ],
    );
    check(
        &requests(Request::ReadShared(ReadShared {
            node: Incarnation(3),
            version: 2,
            reads: true,
        })),
        expect!["0181a872657175657374739392a467772d3107029181ab726561645f736861726564930302c3"],
    );
    check(
        &replies(Reply::ReadShared {
            version: 2,
            next: 302,
        }),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181ab726561645f7368617265649202cd012e"
        ],
    );
    check(
        &requests(Request::Repair(Repair {
            node: Incarnation(3),
            spans: vec![Span { first: 1, count: 2 }],
            link: LinkKind::Shared,
        })),
        expect![
            "0181a872657175657374739392a467772d3107029181a6726570616972930391920102a6736861726564"
        ],
    );
    check(
        &replies(Reply::Unrepairable {
            below: 301,
            link: LinkKind::Shared,
        }),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181ac756e72657061697261626c6592cd012da6736861726564"
        ],
    );
}

#[test]
fn golden_repair() {
    let span = Span {
        first: 300,
        count: 2,
    };
    check(
        &requests(Request::Repair(Repair {
            node: Incarnation(3),
            spans: vec![span],
            link: LinkKind::Direct,
        })),
        expect!["0181a872657175657374739392a467772d3107029181a672657061697292039192cd012c02"],
    );
    check(
        &replies(Reply::Unrepairable {
            below: 301,
            link: LinkKind::Direct,
        }),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181ac756e72657061697261626c6591cd012d"
        ],
    );
    check(
        &Message::Repair(Batch {
            from: node(),
            to: Incarnation(7),
            first: 301,
            entries: vec![Bytes::from_static(b"\x01\x02")],
        }),
        expect!["0181a67265706169729492a66e6f64652d310307cd012d91c4020102"],
    );
}

#[test]
fn golden_inspection() {
    let ask = |question| requests(Request::Inspect { id: 5, question });
    let tell = |answer| replies(Reply::Inspected { id: 5, answer });
    check(
        &ask(Question::Nodes),
        expect!["0181a872657175657374739392a467772d3107029181a7696e73706563749205a56e6f646573"],
    );
    check(
        &ask(Question::Gateways),
        expect![
            "0181a872657175657374739392a467772d3107029181a7696e73706563749205a86761746577617973"
        ],
    );
    check(
        &ask(Question::Shards),
        expect!["0181a872657175657374739392a467772d3107029181a7696e73706563749205a6736861726473"],
    );
    check(
        &ask(Question::Channel { key: key() }),
        expect![
            "0181a872657175657374739392a467772d3107029181a7696e7370656374920581a76368616e6e656c9192a66170702d6964a4726f6f6d"
        ],
    );
    let member = NodeInfo {
        name: node().id,
        incarnation: Some(Incarnation(3)),
        address: "127.0.0.1:7601".into(),
        zone: "a".into(),
        witness: false,
        role: "voter".into(),
        gossip: "alive".into(),
        shards: 2,
        version: "0.1.0".into(),
    };
    check(
        &tell(Answer::Nodes(vec![member])),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a9696e73706563746564920581a56e6f6465739199a66e6f64652d3103ae3132372e302e302e313a37363031a161c2a5766f746572a5616c69766502a5302e312e30"
        ],
    );
    let heard = GatewayInfo {
        name: gateway().id,
        incarnation: Incarnation(7),
        heard_ms: 20,
        map_version: 4,
        connections: 12,
    };
    check(
        &tell(Answer::Gateways(vec![heard])),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a9696e73706563746564920581a867617465776179739195a467772d310714040c"
        ],
    );
    check(
        &tell(Answer::Shards(map_update())),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a9696e73706563746564920581a673686172647396c4100123456789abcdef0123456789abcdef922a0200049192a66e6f64652d31039292009200049201920004"
        ],
    );
    let channel = ChannelInfo {
        key: key(),
        shard: ShardId(9),
        owner: node(),
        fence: Fence(4),
        state: Some(ChannelState {
            position: position(),
            earliest: Offset(1),
            kept: 5,
            followers: vec![(gateway(), 2)],
            is_unreplicated: false,
        }),
        members: None,
    };
    check(
        &tell(Answer::Channel(channel)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a9696e73706563746564920581a76368616e6e656c9592a66170702d6964a4726f6f6d0992a66e6f64652d3103049492cf1122334455667788050105919292a467772d310702"
        ],
    );
    check(
        &ask(Question::Shard { shard: ShardId(9) }),
        expect![
            "0181a872657175657374739392a467772d3107029181a7696e7370656374920581a573686172649109"
        ],
    );
    let shard = ShardInfo {
        shard: ShardId(9),
        owner: node(),
        fence: Fence(4),
        state: ShardState::Waits,
        waits_for: Some("why".into()),
        waits_ms: 300,
        held: 2,
        channels: 5,
        interest: 6,
        node_lease_ms: Some(2_500),
        standbys: vec![ReplicaInfo {
            node: node(),
            state: ReplicaState::InSync,
            lag_records: 3,
            lag_ms: Some(40),
            lease_ms: 260,
        }],
    };
    check(
        &tell(Answer::Shard(shard)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a9696e73706563746564920581a573686172649b0992a66e6f64652d310304a57761697473a3776879cd012c020506cd09c4919592a66e6f64652d3103a7696e5f73796e630328cd0104"
        ],
    );
    check(
        &ask(Question::Busiest { node: node().id }),
        expect![
            "0181a872657175657374739392a467772d3107029181a7696e7370656374920581a76275736965737491a66e6f64652d31"
        ],
    );
    check(
        &ask(Question::Latest { key: key() }),
        expect![
            "0181a872657175657374739392a467772d3107029181a7696e7370656374920581a66c61746573749192a66170702d6964a4726f6f6d"
        ],
    );
    let excerpt = Excerpt {
        offset: Offset(7),
        accepted_at: UnixTime(8),
        event: "e".into(),
        bytes: 2_000,
        data: "d".into(),
        made: None,
    };
    check(
        &tell(Answer::Latest(vec![excerpt])),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a9696e73706563746564920581a66c617465737491950708a165cd07d0a164"
        ],
    );
    let busy = BusyChannel {
        key: key(),
        shard: ShardId(9),
        publications_per_s: 99.5,
        gateways: 64,
        subscribers: Some(1_000),
        bytes_mean: 200,
        is_shared: true,
        load_per_s: 6_467.5,
        load_ratio: 0.25,
        reason: Some(HotReason::Gateways),
    };
    let busiest = BusiestInfo {
        node: node(),
        period_ms: 10_003,
        channels: vec![busy],
    };
    check(
        &tell(Answer::Busiest(busiest)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a9696e73706563746564920581a7627573696573749392a66e6f64652d3103cd2713919a92a66170702d6964a4726f6f6d09cb4058e0000000000040cd03e8ccc8c3cb40b9438000000000cb3fd0000000000000a86761746577617973"
        ],
    );
    check(
        &tell(Answer::NotOwner { owner: node() }),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a9696e73706563746564920581a96e6f745f6f776e65729192a66e6f64652d3103"
        ],
    );
    check(
        &tell(Answer::Unavailable("why".into())),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a9696e73706563746564920581ab756e617661696c61626c65a3776879"
        ],
    );
}

fn member() -> Member {
    Member {
        connection: ConnectionId {
            gateway: 12,
            number: 34,
        },
        user: User {
            id: "u".into(),
            info: Some("{}".into()),
        },
    }
}

fn query(what: QueryKind) -> Message {
    requests(Request::Query(Query {
        id: 5,
        shard: ShardId(9),
        fence: Fence(4),
        what,
        bytes_max: None,
    }))
}

#[test]
fn golden_query_of_format_4() {
    let query = Query {
        id: 5,
        shard: ShardId(9),
        fence: Fence(4),
        what: QueryKind::Channel { key: key() },
        bytes_max: Some(7),
    };
    check(
        &requests(Request::Query(query)),
        expect![
            "0181a872657175657374739392a467772d3107029181a571756572799505090481a76368616e6e656c9192a66170702d6964a4726f6f6d07"
        ],
    );
}

fn queried(told: QueryAnswer) -> Message {
    replies(Reply::Queried {
        id: 5,
        result: Ok(told),
    })
}

#[test]
fn golden_presence() {
    let connection = member().connection;
    check(
        &requests(Request::Enter(Enter {
            place: place(),
            key: key(),
            member: member(),
            users_max: None,
        })),
        expect![
            "0181a872657175657374739392a467772d3107029181a5656e746572939409040b0a92a66170702d6964a4726f6f6d92920c2292a175a27b7d"
        ],
    );
    check(
        &requests(Request::Exit(Exit {
            place: place(),
            key: key(),
            connection,
        })),
        expect![
            "0181a872657175657374739392a467772d3107029181a465786974939409040b0a92a66170702d6964a4726f6f6d920c22"
        ],
    );
    check(
        &requests(Request::MembersComplete(MembersComplete {
            place: place(),
            to: Fence(4),
        })),
        expect!["0181a872657175657374739392a467772d3107029181a6737461746564929409040b0a04"],
    );
    check(
        &requests(Request::NoMembersExcept(NoMembersExcept {
            except: vec![ShardId(9)],
        })),
        expect!["0181a872657175657374739392a467772d3107029181a56772656574919109"],
    );
    check(
        &replies(Reply::Greeted { map_version: 2 }),
        expect!["0181a77265706c6965739492a66e6f64652d310307029181a7677265657465649102"],
    );
    check(
        &replies(Reply::Published {
            shard: ShardId(9),
            sequence: 11,
            result: Err(Refusal::RosterFull),
        }),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a97075626c697368656493090b81a3457272ab726f737465725f66756c6c"
        ],
    );
}

#[test]
fn golden_queries() {
    check(
        &query(QueryKind::Roster {
            key: key(),
            after: Some("u".into()),
        }),
        expect![
            "0181a872657175657374739392a467772d3107029181a571756572799405090481a6726f737465729292a66170702d6964a4726f6f6da175"
        ],
    );
    check(
        &query(QueryKind::Channel { key: key() }),
        expect![
            "0181a872657175657374739392a467772d3107029181a571756572799405090481a76368616e6e656c9192a66170702d6964a4726f6f6d"
        ],
    );
    check(
        &queried(QueryAnswer::Roster(RosterPage {
            fence: Fence(4),
            position: Some(position()),
            users: vec![member().user],
            count: 1,
            more: false,
            complete: true,
        })),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a771756572696564920581a24f6b81a6726f73746572960492cf1122334455667788059192a175a27b7d01c2c3"
        ],
    );
    check(
        &queried(QueryAnswer::Channel(ChannelCounts {
            fence: Fence(4),
            is_followed: true,
            users: 2,
            complete: false,
            subscribers: 0,
            counted: 0,
        })),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a771756572696564920581a24f6b81a76368616e6e656c9404c302c2"
        ],
    );
}

#[test]
fn members_are_read_by_connection_only_in_format_2() {
    let question = QueryKind::Members {
        key: key(),
        after: Some(member().connection),
    };
    assert_eq!(question.format(), Format::Two);
    let answer = queried(QueryAnswer::Members(crate::presence::MembersPage {
        fence: Fence(4),
        position: None,
        members: vec![member()],
        count: 1,
        has_more: false,
        is_complete: true,
    }));
    for (message, golden) in [
        (
            query(question),
            "81a76d656d626572739292a66170702d6964a4726f6f6d920c22",
        ),
        (
            answer,
            "81a76d656d626572739604c09192920c2292a175a27b7d01c2c3",
        ),
    ] {
        let bytes = encode(Format::Two, &message);
        assert!(hex::encode(&bytes).ends_with(golden));
        assert_eq!(decode(&bytes).unwrap(), message);
    }
}

#[test]
fn golden_caches_and_lists() {
    let cached = || {
        Some(CachedEvent {
            age_ms: 1_000,
            publication: publication(),
        })
    };
    check(
        &query(QueryKind::Cached { key: key() }),
        expect![
            "0181a872657175657374739392a467772d3107029181a571756572799405090481a66361636865649192a66170702d6964a4726f6f6d"
        ],
    );
    let told = QueryAnswer::Cached {
        fence: Fence(4),
        cached: cached(),
    };
    check(
        &queried(told),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a771756572696564920581a24f6b81a6636163686564920492cd03e89505a76d657373616765a568656c6c6f920c22ce000f4240"
        ],
    );
    let joined = Reply::Joined {
        version: 21,
        result: Ok(Joined {
            fence: Fence(4),
            position: position(),
            missed: MissedPublications::Publications(Vec::new()),
            cached: cached(),
        }),
    };
    check(
        &replies(joined),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a66a6f696e6564921581a24f6b940492cf11223344556677880581ac7075626c69636174696f6e739092cd03e89505a76d657373616765a568656c6c6f920c22ce000f4240"
        ],
    );
    let channels = QueryKind::Channels {
        app: key().app,
        prefix: "pre".into(),
        after: Some(key().channel),
    };
    check(
        &query(channels),
        expect![
            "0181a872657175657374739392a467772d3107029181a571756572799405090481a86368616e6e656c7393a66170702d6964a3707265a4726f6f6d"
        ],
    );
    let page = ChannelsPage {
        fence: Fence(4),
        channels: vec![(key().channel, 2)],
        more: true,
        complete: false,
        subscribers: vec![],
    };
    check(
        &queried(QueryAnswer::Channels(page.clone())),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a771756572696564920581a24f6b81a86368616e6e656c7394049192a4726f6f6d02c3c2"
        ],
    );
    let counted = ChannelsPage {
        subscribers: vec![7],
        ..page
    };
    check(
        &queried(QueryAnswer::Channels(counted)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a771756572696564920581a24f6b81a86368616e6e656c7395049192a4726f6f6d02c3c29107"
        ],
    );
}

#[test]
fn golden_marks() {
    let marked = |body| {
        let publication = Arc::new(Publication {
            body,
            ..(*publication()).clone()
        });
        replies(Reply::Joined {
            version: 21,
            result: Ok(Joined {
                fence: Fence(4),
                position: position(),
                missed: MissedPublications::Publications(vec![publication]),
                cached: None,
            }),
        })
    };
    let exclude = Some(member().connection);
    let publisher = Publisher {
        connection: exclude,
        user: Some("u".into()),
        info: None,
    };
    let by_user = Content::new("client-", "hello")
        .excluding(exclude)
        .with_publisher(publisher);
    check(
        &marked(Body::Message(by_user)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a66a6f696e6564921581a24f6b930492cf11223344556677880581ac7075626c69636174696f6e73919605a7636c69656e742da568656c6c6f920c22ce000f424081a26279a175"
        ],
    );
    check(
        &marked(Body::Branch(position().epoch)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a66a6f696e6564921581a24f6b930492cf11223344556677880581ac7075626c69636174696f6e73919605a0a0c0ce000f424081a66272616e6368cf1122334455667788"
        ],
    );
    let came = Change::Came {
        member: member(),
        is_first: true,
    };
    check(
        &marked(Body::Member(came)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a66a6f696e6564921581a24f6b930492cf11223344556677880581ac7075626c69636174696f6e73919605a0a0c0ce000f424081a66368616e676581a463616d659292920c2292a175a27b7dc3"
        ],
    );
    let went = Change::Went {
        connection: member().connection,
        user: "u".into(),
        is_last: true,
        infos: None,
    };
    check(
        &marked(Body::Member(went)),
        expect![
            "0181a77265706c6965739492a66e6f64652d310307029181a66a6f696e6564921581a24f6b930492cf11223344556677880581ac7075626c69636174696f6e73919605a0a0c0ce000f424081a66368616e676581a477656e7493920c22a175c3"
        ],
    );
}

#[test]
fn golden_batch() {
    let entry = Entry {
        shard: ShardId(9),
        fence: Fence(4),
        key: key(),
        epoch: Epoch(0x1122_3344_5566_7788),
        publication: publication(),
    };
    let bytes = encode_entry(&entry);
    expect!["0195090492a66170702d6964a4726f6f6dcf11223344556677889505a76d657373616765a568656c6c6f920c22ce000f4240"].assert_eq(&hex::encode(&bytes));
    assert_eq!(decode_entry(&bytes).unwrap(), entry);
    check(
        &Message::Batch(Batch {
            from: node(),
            to: Incarnation(7),
            first: 100,
            entries: vec![bytes],
        }),
        expect![
            "0181a562617463689492a66e6f64652d3103076491c4320195090492a66170702d6964a4726f6f6dcf11223344556677889505a76d657373616765a568656c6c6f920c22ce000f4240"
        ],
    );
}

#[test]
fn golden_beats() {
    check(
        &Message::NodeBeat(NodeBeat {
            from: node(),
            cluster: ClusterUuid(1),
            map_version: 2,
            namespaces: 6,
            format: Format::One,
        }),
        expect![
            "0181a96e6f64655f626561749492a66e6f64652d3103c410000000000000000000000000000000010206"
        ],
    );
    let mut digest = InterestDigest::default();
    digest.insert(&key());
    check(
        &Message::GatewayBeat(GatewayBeat {
            from: gateway(),
            cluster: ClusterUuid(1),
            map_version: 2,
            namespaces: 6,
            connections: 12,
            interest: vec![ShardInterest {
                shard: ShardId(9),
                digest,
            }],
        }),
        expect![
            "0181ac676174657761795f626561749692a467772d3107c4100000000000000000000000000000000102060c9192099201cff8efa16b69f38f3f"
        ],
    );
    check(
        &Message::GatewayCounts(GatewayCounts {
            from: gateway(),
            cluster: ClusterUuid(1),
            counts: vec![ShardCounts {
                shard: ShardId(9),
                fence: Fence(4),
                fanout: Fanout {
                    deliveries: 300,
                    spreads: 4,
                    share_ppm: 500_000,
                    busy_us: 1_234,
                },
            }],
        }),
        expect![
            "0181ae676174657761795f636f756e74739392a467772d3107c410000000000000000000000000000000019193090494cd012c04ce0007a120cd04d2"
        ],
    );
}

#[test]
fn deliveries_have_their_own_message_only_in_format_2() {
    let (shard, fence) = (ShardId(9), Fence(4));
    let fanout = Fanout {
        deliveries: 1,
        spreads: 2,
        share_ppm: 3,
        busy_us: 4,
    };
    let report = GatewayDeliveries {
        from: gateway(),
        cluster: ClusterUuid(1),
        counts: vec![ShardCounts {
            shard,
            fence,
            fanout,
        }],
        details: vec![DeliveryDetails {
            shard,
            fence,
            spreads: 2,
            latency_us: 5,
            audience: Some(Audience {
                channel: 6,
                subscribers: 7,
            }),
        }],
    };
    let message = Message::GatewayDeliveries(report.clone());
    let [first, second] = [Format::One, Format::Two].map(|format| encode(format, &message));
    expect!["0181ae676174657761795f636f756e74739392a467772d3107c4100000000000000000000000000000000192930904940102030493cd8009049406020705"].assert_eq(&hex::encode(&first));
    expect!["0281b2676174657761795f64656c697665726965739492a467772d3107c41000000000000000000000000000000001919309049401020304919509040205920607"].assert_eq(&hex::encode(&second));
    assert_eq!(decode(&second).unwrap(), message);
    let Ok(Message::GatewayCounts(counts)) = decode(&first) else {
        panic!("format 1 has only counts");
    };
    assert_eq!(GatewayDeliveries::from(counts), report);
}

#[test]
fn format_4_adds_the_cluster_to_the_header() {
    let cluster = ClusterUuid(0x0102_0304_0506_0708_090a_0b0c_0d0e_0f10);
    let header = Vec::from_iter([4].into_iter().chain(1..=16));
    let message = requests(Request::Map { since: 4 });
    let third = encode(Format::Three, &message);
    let fourth = super::encode(Format::Four, cluster, &message);
    assert_eq!(fourth, [&header, &third[1..]].concat());
    assert_eq!(decode_named(&third).unwrap(), (None, message.clone()));
    assert_eq!(decode_named(&fourth).unwrap(), (Some(cluster), message));

    let json = encode_json(Format::Four, Some(cluster), &[7]);
    assert_eq!(json, [&header[..], b"[7]"].concat());
    assert_eq!(decode_json(&json), Some((Some(cluster), [7])));
    assert_eq!(encode_json(Format::Three, Some(cluster), &[7]), "[7]");
    assert_eq!(encode_json(Format::Four, None, &[7]), "[7]");
    assert_eq!(decode_json(b"[7]"), Some((None, [7])));
}

#[test]
fn foreign_bytes_are_refused_with_a_reason() {
    assert!(matches!(decode(b""), Err(Error::Empty)));
    assert!(matches!(decode(b"\x05\x00"), Err(Error::Version(5))));
    assert!(matches!(decode(b"\x04\x00"), Err(Error::Short)));
    assert!(matches!(decode(b"\x01\xc1"), Err(Error::Malformed(_))));
    let mut bytes = encode(Format::One, &requests(Request::Map { since: 4 })).to_vec();
    bytes.push(0);
    for extra in 0..=u8::MAX {
        *bytes.last_mut().unwrap() = extra;
        assert!(matches!(decode(&bytes), Err(Error::Trailing)), "{extra}");
    }
}

#[test]
fn ids_and_names_are_checked_when_they_arrive() {
    let bytes = encode(
        Format::One,
        &requests(Request::Leave(Leave {
            shard: ShardId(9),
            fence: Fence(4),
            key: key(),
            version: 22,
            is_unanswered: true,
        })),
    );
    let forged = replace(&bytes, b"room", b"ro\nm");
    assert!(matches!(decode(&forged), Err(Error::Malformed(_))));
    let forged = replace(&bytes, b"gw-1", b"gw.1");
    assert!(matches!(decode(&forged), Err(Error::Malformed(_))));
}

fn replace(bytes: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    let at = bytes
        .windows(from.len())
        .position(|w| w == from)
        .expect("the text is there");
    let mut bytes = bytes.to_vec();
    bytes[at..at + from.len()].copy_from_slice(to);
    bytes
}

fn any_publication() -> impl Strategy<Value = Arc<Publication>> {
    (
        any::<u64>(),
        ".{1,40}",
        ".{0,300}",
        any::<Option<(u64, u64)>>(),
        any::<u64>(),
    )
        .prop_map(|(offset, event, data, exclude, at)| {
            Arc::new(Publication {
                offset: Offset(offset),
                body: Body::Message(
                    Content::new(event, data).excluding(
                        exclude.map(|(gateway, number)| ConnectionId { gateway, number }),
                    ),
                ),
                accepted_at: UnixTime(at),
            })
        })
}

proptest! {
    #[test]
    fn entries_round_trip(
        shard: u16, fence: u64, epoch: u64,
        channel in "[A-Za-z0-9_=@,.;-]{1,200}",
        app in "[A-Za-z0-9_-]{1,64}",
        publication in any_publication(),
    ) {
        let entry = Entry {
            shard: ShardId(shard),
            fence: Fence(fence),
            key: ChannelKey { app: app.parse().unwrap(), channel: channel.parse().unwrap() },
            epoch: Epoch(epoch),
            publication,
        };
        prop_assert_eq!(decode_entry(&encode_entry(&entry)).unwrap(), entry);
    }

    #[test]
    fn joined_round_trips(version: u64, epoch: u64, offset: u64, missed in prop::collection::vec(any_publication(), 0..20)) {
        let message = replies(Reply::Joined {
            version,
            result: Ok(Joined {
                fence: Fence(version),
                position: Position { epoch: Epoch(epoch), offset: Offset(offset) },
                missed: MissedPublications::Publications(missed), cached: None }),
        });
        prop_assert_eq!(decode(&encode(Format::One, &message)).unwrap(), message);
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
        let _ = decode(&bytes);
        let _ = decode_entry(&bytes);
    }

    /// Random bytes rarely pass the first field; damaged messages do.
    #[test]
    fn damaged_messages_never_panic(at in any::<prop::sample::Index>(), byte: u8, cut in any::<prop::sample::Index>()) {
        let message = replies(Reply::Joined {
            version: 1,
            result: Ok(Joined { fence: Fence(1), position: position(), missed: MissedPublications::Publications(vec![publication()]), cached: None }),
        });
        let mut bytes = encode(Format::One, &message).to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        let _ = decode(&bytes);
        bytes.truncate(cut.index(bytes.len()));
        let _ = decode(&bytes);
    }
}
