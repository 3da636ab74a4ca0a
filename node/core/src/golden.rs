//! The bytes of everything that is stored on disk or sent between nodes. If one of them
//! changes, nodes of the previous version no longer understand this one, or an upgrade no
//! longer reads the old data.

use std::fmt::{Debug, Write};
use std::sync::Arc;

use expect_test::{Expect, expect};
use proto::channel::ChannelKey;
use proto::content::Content;
use proto::format::Format;
use proto::id::{ClusterUuid, ConnectionId, GatewayRef, Incarnation, NodeRef};
use proto::message::{CachedEvent, Digest, Idempotency, Published, Refusal};
use proto::position::{Epoch, Offset, Position};
use proto::presence::{Change, User};
use proto::publication::Body;
use proto::publication::Publication;
use proto::shard::{Fence, ShardId, Sharding};
use proto::time::UnixTime;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cluster::destinations::{Destinations, Placement, PlacementKind};
use super::cluster::lease::Grant;
use super::cluster::{
    Assignment, AssignmentKind, Cluster, Command, Founding, RaftId, Registration, Replica,
    ReplicaSet, Standby,
};
use super::serving::checkpoint::ShardCheckpoint;
use super::serving::pairs::{Ack, Batch, Confirmation};
use super::shard::record::Changes;
use super::shard::record::{
    Begin, ChannelPiece, Fragment, KeyPiece, PresencePiece, PublishRecord, Record, RosterPiece,
    StandbyProgress, TombstonePiece, UserPiece,
};
use super::wire;

/// Checks that a value is encoded to these bytes, and decoded from them.
fn check<T: Serialize + DeserializeOwned + PartialEq + Debug>(value: &T, golden: &Expect) {
    let bytes = wire::encode(value);
    let hex = bytes.iter().fold(String::new(), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    });
    golden.assert_eq(&hex);
    assert_eq!(&wire::decode::<T>(&bytes).unwrap(), value);
}

fn node(id: &str, incarnation: u64) -> NodeRef {
    NodeRef {
        id: id.parse().unwrap(),
        incarnation: Incarnation(incarnation),
    }
}

fn gateway() -> GatewayRef {
    GatewayRef {
        id: "g1".parse().unwrap(),
        incarnation: Incarnation(77),
    }
}

fn registration(id: RaftId, name: &str) -> Registration {
    Registration {
        raft_id: id,
        name: name.parse().unwrap(),
        start: 5,
        address: format!("{name}:7580"),
        zone: "east".into(),
        witness: false,
        kept: Vec::new(),
    }
}

/// One command of each kind, as in a small cluster.
fn commands() -> Vec<Command> {
    let shard = ShardId(0);
    let owner = |how, name, fence: Option<u64>| Assignment {
        shard,
        owner: node(name, if name == "n1" { 2 } else { 3 }),
        under: fence.map(Fence),
        version: None,
        how,
    };
    let in_sync = vec![Standby {
        node: node("n2", 3),
        state: Replica::InSync,
    }];
    vec![
        Command::Found(Founding {
            uuid: ClusterUuid(0x1234),
            sharding: Sharding { seed: 9, count: 2 },
            expect: 2,
        }),
        Command::Register(registration(11, "n1")),
        Command::Register(Registration {
            kept: vec![(Fence(1), vec![ShardId(1)])],
            ..registration(12, "n2")
        }),
        Command::Register(registration(13, "n3")),
        Command::Register(Registration {
            witness: true,
            ..registration(14, "w")
        }),
        Command::Assign(vec![owner(AssignmentKind::Fresh, "n1", None)]),
        Command::Replicas(vec![ReplicaSet {
            shard,
            owner: node("n1", 2),
            fence: Fence(6),
            version: 6,
            standbys: in_sync,
        }]),
        Command::Assign(vec![owner(
            AssignmentKind::Promote { keep: None },
            "n2",
            Some(6),
        )]),
        Command::Drain(node("n1", 2)),
        Command::Bus {
            node: node("n2", 3),
            hears: false,
        },
        Command::GatewaysGone(vec![gateway()]),
        Command::Remove(node("n3", 4)),
        Command::Forget(14),
    ]
}

#[test]
fn golden_log_and_snapshot() {
    check(
        &commands(),
        &expect![
            "019d81a5666f756e6493c410000000000000000000000000000012349209020281a87265676973746572960ba26e3105a76e313a37353830a465617374c281a87265676973746572970ca26e3205a76e323a37353830a465617374c2919201910181a87265676973746572960da26e3305a76e333a37353830a465617374c281a87265676973746572960ea17705a6773a37353830a465617374c381a661737369676e91950092a26e3102c0c0a661667265736881a87265706c6963617391950092a26e31020606919292a26e3203a7696e5f73796e6381a661737369676e91950092a26e320306c081a770726f6d6f746591c081a5647261696e92a26e310281a36275739292a26e3203c281ad67617465776179735f676f6e659192a267314d81a672656d6f766592a26e330481a6666f726765740e"
        ],
    );
    let mut cluster = Cluster::default();
    for (index, command) in (1..).zip(commands()) {
        cluster.apply(index, command);
    }
    assert_eq!(cluster.members().len(), 2, "all of them count");
    let row = cluster.rows()[0].as_ref().unwrap();
    assert_eq!((&row.owner, row.fence), (&node("n2", 3), Fence(8)));
    check(
        &cluster,
        &expect![
            "019693c410000000000000000000000000000012349209020282a26e3195960ba26e3105a76e313a37353830a465617374c20202c3c2a26e3295960ca26e3205a76e323a37353830a465617374c20303c2c3929692a26e32030808909192a26e3102c3c0080781a26731924d0b"
        ],
    );
}

/// Placements have their own command only in format 2. Destinations follow the rest of a
/// snapshot.
#[test]
fn golden_destinations() {
    let place = |shard, kind| Placement {
        shard: ShardId(shard),
        node: node("n1", 2),
        kind,
    };
    let placements = Command::place([
        place(0, PlacementKind::Move),
        place(0, PlacementKind::Cancel),
        place(0, PlacementKind::Unpin),
        place(1, PlacementKind::Pin),
    ]);
    check(
        &placements.clone().in_format(Format::Two),
        &expect![
            "0181a5706c61636594930092a26e3102a46d6f7665930092a26e3102a663616e63656c930092a26e3102a5756e70696e930192a26e3102a370696e"
        ],
    );
    check(
        &placements.in_format(Format::One),
        &expect![
            "0181a661737369676e94950092a26e3102c000a6616672657368950092a26e3102c001a6616672657368950092a26e3102c003a6616672657368950192a26e3102c002a6616672657368"
        ],
    );
    let mut cluster = Cluster::default();
    for (index, command) in (1..).zip(commands().into_iter().take(4)) {
        cluster.apply(index, command);
    }
    let assign = |shard| Assignment {
        shard: ShardId(shard),
        owner: node("n2", 3),
        under: None,
        version: None,
        how: AssignmentKind::Fresh,
    };
    cluster.apply(5, Command::Assign(vec![assign(0), assign(1)]));
    for format in [Format::One, Format::Two] {
        let mut cluster = cluster.clone();
        let moved = Command::place([place(0, PlacementKind::Move)]);
        let pinned = Command::place([place(1, PlacementKind::Pin)]);
        for (index, command) in [(6, moved), (7, pinned)] {
            let command = command.in_format(format);
            assert!(command.is_placement());
            cluster.apply(index, command);
        }
        check::<Destinations>(
            cluster.destinations(),
            &expect!["019281009292a26e310205810192a26e3107"],
        );
    }
}

#[test]
fn the_format_is_in_a_snapshot_only_after_it_is_raised() {
    let raise = Command::Format(Format::Two);
    check(&raise, &expect!["0181a6666f726d617402"]);
    let mut cluster = Cluster::default();
    let before = wire::encode(&cluster);
    cluster.apply(1, raise);
    cluster.apply(2, Command::Format(Format::One));
    let after = wire::encode(&cluster);
    // The second byte has the number of fields.
    assert_eq!((before[1], after[1]), (0x96, 0x97));
    assert_eq!(after[2..], [&before[2..], &[2]].concat());
    assert_eq!(wire::decode(&after), Ok(cluster));
}

#[test]
fn all_formats_are_read_and_a_later_one_is_named() {
    assert_eq!(wire::encode_in(Format::One, &7), [1, 7]);
    assert_eq!(wire::encode_in(Format::Two, &7), [2, 7]);
    assert_eq!(wire::decode(&[2, 7]), Ok(7));
    assert_eq!(wire::decode(&[3, 7]), Ok(7));
    assert_eq!(wire::decode(&[4, 7]), Ok(7));
    assert!(
        wire::decode::<u8>(&[5, 7])
            .unwrap_err()
            .contains("version 5")
    );
}

fn key() -> ChannelKey {
    ChannelKey {
        app: "app".parse().unwrap(),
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

const KEY: Idempotency = Idempotency {
    key: Digest(6),
    body: Digest(7),
};

/// One message of each kind.
fn records() -> Vec<Record> {
    let accepted = Ok(Published::Accepted {
        fence: Fence(8),
        position: position(),
        copies: 1,
    });
    let close = |result, idempotency| Record::Close {
        from: gateway(),
        sequence: 4,
        low_mark: 2,
        result,
        idempotency,
    };
    let stone = |is_unreplicated| TombstonePiece {
        age_ms: 3,
        name: 99,
        position: position(),
        is_unreplicated,
        skipped: 0,
    };
    let piece = |is_unreplicated| {
        Record::Channel(Box::new(ChannelPiece {
            key: key(),
            position: position(),
            forgetful: false,
            past: vec![(1_500, publication())],
            retired: 0,
            held: 1,
            is_unreplicated,
        }))
    };
    let held = StandbyProgress {
        node: node("n2", 3),
        fence: Fence(8),
        fill: 1,
        number: 40,
    };
    vec![
        Record::Begin(Begin {
            forgetful: true,
            tables: vec![(gateway(), 5, vec![accepted.clone(), Ok(Published::Skipped)])],
        }),
        Record::Keys(vec![KeyPiece {
            age_ms: 2,
            key: KEY.key,
            body: KEY.body,
            position: position(),
            copies: 2,
        }]),
        Record::Tombstones(vec![stone(false), stone(true)]),
        piece(false),
        piece(true),
        Record::Whole,
        Record::Create {
            key: key(),
            position: position(),
            forgetful: true,
        },
        Record::Publish(Box::new(PublishRecord {
            is_unfollowed: false,
            from: gateway(),
            sequence: 3,
            low_mark: 2,
            key: key(),
            epoch: position().epoch,
            publication: publication(),
            idempotency: Some(KEY),
        })),
        close(Err(Refusal::Overloaded), None),
        close(accepted, Some(KEY)),
        Record::Evict {
            key: key(),
            position: position(),
            skipped: 0,
        },
        Record::Forget { key: key() },
        Record::Release(vec![held.clone()]),
        Record::Attach(held),
    ]
}

#[test]
fn golden_batches_and_acks() {
    let batch = Batch {
        from: node("n1", 2),
        to: node("n2", 3),
        sent_at: 123_456,
        parts: vec![Changes {
            shard: ShardId(1),
            fence: Fence(8),
            fill: 2,
            first: 30,
            records: records().into_iter().map(Arc::new).collect(),
        }],
    };
    check(
        &batch,
        &expect![
            "019492a26e310292a26e3203ce0001e24091950108021e9e81a5626567696e92c3919392a267314d059281a24f6b81a86163636570746564930892cf1122334455667788050181a24f6ba7736b697070656481a46b657973919502c41000000000000000000000000000000006c4100000000000000000000000000000000792cf1122334455667788050281aa746f6d6273746f6e65739293036392cf11223344556677880594036392cf112233445566778805c381a76368616e6e656c9692a3617070a4726f6f6d92cf112233445566778805c29192cd05dc9505a76d657373616765a568656c6c6f920c22ce000f4240000181a76368616e6e656c9792a3617070a4726f6f6d92cf112233445566778805c29192cd05dc9505a76d657373616765a568656c6c6f920c22ce000f42400001c3a577686f6c6581a66372656174659392a3617070a4726f6f6d92cf112233445566778805c381a77075626c6973689792a267314d030292a3617070a4726f6f6dcf11223344556677889505a76d657373616765a568656c6c6f920c22ce000f424092c41000000000000000000000000000000006c4100000000000000000000000000000000781a5636c6f73659492a267314d040281a3457272aa6f7665726c6f6164656481a5636c6f73659592a267314d040281a24f6b81a86163636570746564930892cf1122334455667788050192c41000000000000000000000000000000006c4100000000000000000000000000000000781a565766963749292a3617070a4726f6f6d92cf11223344556677880581a6666f726765749192a3617070a4726f6f6d81a772656c65617365919492a26e320308012881a66174746163689492a26e3203080128"
        ],
    );
    assert_eq!(Batch::decode(&wire::encode(&batch)), Ok(batch));
    assert!(Batch::decode(&[9]).unwrap_err().contains("version 9"));
    let ack = Ack {
        from: node("n2", 3),
        to: node("n1", 2),
        sent_at: 123_456,
        refused: vec![(ShardId(0), Fence(9))],
        confirmed: vec![Confirmation {
            shard: ShardId(1),
            fence: Fence(8),
            fill: 2,
            number: 43,
        }],
        lost: vec![(ShardId(1), Fence(7))],
        synced: Vec::new(),
        refused_apps: crate::budget::Refused::None,
    };
    check(
        &ack,
        &expect!["019692a26e320392a26e3102ce0001e2409192000991940108022b91920107"],
    );
    let grant = Grant {
        node: node("n1", 2),
        renewal: 12,
        applied: 8,
    };
    check(&grant, &expect!["019392a26e31020c08"]);
}

#[test]
fn golden_additions_of_format_2() {
    let Some(Record::Publish(mut performed)) = records()
        .into_iter()
        .find(|record| matches!(record, Record::Publish(_)))
    else {
        panic!("there is one")
    };
    performed.is_unfollowed = true;
    let records = vec![
        Record::Closed(vec![position().epoch]),
        Record::Dismiss,
        Record::Publish(performed),
    ];
    check(
        &records,
        &expect![
            "019381a6636c6f73656491cf1122334455667788a76469736d69737381a77075626c6973689892a267314d030292a3617070a4726f6f6dcf11223344556677889505a76d657373616765a568656c6c6f920c22ce000f424092c41000000000000000000000000000000006c41000000000000000000000000000000007c3"
        ],
    );
    let ack = Ack {
        from: node("b", 3),
        to: node("a", 2),
        sent_at: 1,
        refused: Vec::new(),
        confirmed: Vec::new(),
        lost: Vec::new(),
        synced: Vec::new(),
        refused_apps: crate::budget::Refused::Apps(Arc::new([key().app].into())),
    };
    check(
        &ack,
        &expect!["019792a1620392a161020190909081a46170707391a3617070"],
    );
    let (node, state) = (node("b", 3), Replica::Restored);
    let stalled = Command::Disk {
        node: node.clone(),
        is_stalled: true,
    };
    check(
        &(Standby { node, state }, stalled),
        &expect!["01929292a16203a8726573746f72656481a46469736b9292a16203c3"],
    );
}

#[test]
fn golden_fragments() {
    let user = UserPiece {
        user: User {
            id: "u".into(),
            info: None,
        },
        connections: Vec::new(),
    };
    let fragments = [
        Fragment::Past(vec![(1_500, publication())]),
        Fragment::Users(vec![user]),
    ];
    check(
        &fragments.map(Record::Fragment),
        &expect![
            "019281a8667261676d656e7481a4706173749192cd05dc9505a76d657373616765a568656c6c6f920c22ce000f424081a8667261676d656e7481a57573657273919292a175c090"
        ],
    );
}

#[test]
fn golden_skipped_entries() {
    let (position, skipped) = (position(), 3);
    let stone = TombstonePiece {
        age_ms: 1,
        name: 2,
        position,
        is_unreplicated: false,
        skipped,
    };
    let records = [
        Record::Skipped {
            key: key(),
            offsets: 3..6,
        },
        Record::Evict {
            key: key(),
            position,
            skipped,
        },
        Record::Tombstones(vec![stone]),
    ];
    check(
        &records,
        &expect![
            "019381a7736b69707065649292a3617070a4726f6f6d92030681a565766963749392a3617070a4726f6f6d92cf1122334455667788050381aa746f6d6273746f6e65739195010292cf112233445566778805c203"
        ],
    );
}

#[test]
fn golden_checkpoint() {
    let kept = ShardCheckpoint {
        shard: ShardId(1),
        fence: Fence(8),
        waits: true,
        records: records(),
    };
    check(
        &kept,
        &expect![
            "01940108c39e81a5626567696e92c3919392a267314d059281a24f6b81a86163636570746564930892cf1122334455667788050181a24f6ba7736b697070656481a46b657973919502c41000000000000000000000000000000006c4100000000000000000000000000000000792cf1122334455667788050281aa746f6d6273746f6e65739293036392cf11223344556677880594036392cf112233445566778805c381a76368616e6e656c9692a3617070a4726f6f6d92cf112233445566778805c29192cd05dc9505a76d657373616765a568656c6c6f920c22ce000f4240000181a76368616e6e656c9792a3617070a4726f6f6d92cf112233445566778805c29192cd05dc9505a76d657373616765a568656c6c6f920c22ce000f42400001c3a577686f6c6581a66372656174659392a3617070a4726f6f6d92cf112233445566778805c381a77075626c6973689792a267314d030292a3617070a4726f6f6dcf11223344556677889505a76d657373616765a568656c6c6f920c22ce000f424092c41000000000000000000000000000000006c4100000000000000000000000000000000781a5636c6f73659492a267314d040281a3457272aa6f7665726c6f6164656481a5636c6f73659592a267314d040281a24f6b81a86163636570746564930892cf1122334455667788050192c41000000000000000000000000000000006c4100000000000000000000000000000000781a565766963749292a3617070a4726f6f6d92cf11223344556677880581a6666f726765749192a3617070a4726f6f6d81a772656c65617365919492a26e320308012881a66174746163689492a26e3203080128"
        ],
    );
}

#[test]
fn golden_cache_records() {
    let cached = CachedEvent {
        age_ms: 1_000,
        publication: publication(),
    };
    let kept = ShardCheckpoint {
        shard: ShardId(1),
        fence: Fence(8),
        waits: true,
        records: vec![Record::Cached { key: key(), cached }],
    };
    check(
        &kept,
        &expect![
            "01940108c39181a66361636865649292a3617070a4726f6f6d92cd03e89505a76d657373616765a568656c6c6f920c22ce000f4240"
        ],
    );
}

#[test]
fn golden_presence_records() {
    let connection = ConnectionId {
        gateway: 12,
        number: 34,
    };
    let user = User {
        id: "u".into(),
        info: Some("{}".into()),
    };
    let went = Change::Went {
        connection,
        user: "u".into(),
        is_last: true,
        infos: None,
    };
    let records = vec![
        Record::Presence(Box::new(PresencePiece {
            channel: ChannelPiece {
                key: key(),
                position: position(),
                forgetful: false,
                past: Vec::new(),
                retired: 0,
                held: 0,
                is_unreplicated: false,
            },
            roster: RosterPiece {
                gateways: vec![gateway()],
                users: vec![UserPiece {
                    user,
                    connections: vec![(connection, 0)],
                }],
            },
        })),
        Record::Append {
            key: key(),
            epoch: position().epoch,
            publication: Arc::new(Publication {
                body: Body::Member(went),
                ..publication().blank()
            }),
        },
        Record::Confirm {
            key: key(),
            connection,
            gateway: gateway(),
        },
    ];
    let kept = ShardCheckpoint {
        shard: ShardId(1),
        fence: Fence(8),
        waits: true,
        records,
    };
    check(
        &kept,
        &expect![
            "01940108c39381a870726573656e6365929692a3617070a4726f6f6d92cf112233445566778805c2900000929192a267314d919292a175a27b7d9192920c220081a6617070656e649392a3617070a4726f6f6dcf11223344556677889605a0a0c0ce000f424081a66368616e676581a477656e7493920c22a175c381a7636f6e6669726d9392a3617070a4726f6f6d920c2292a267314d"
        ],
    );
}
