//! The revocations at an owner, and the leases on them.

use proto::channel::ChannelName;
use proto::message::{Command, CommandKind, CopyRevocations, KnownRevocations, RevocationChanges};
use proto::payload::PayloadLimit;
use proto::revocation::Revocation;

use super::*;

/// By then a new owner has waited for the leases of earlier ones.
const LATER: u64 = 10_000;

fn user(app: &str, number: u64) -> ChannelKey {
    ChannelKey {
        app: app.parse().unwrap(),
        channel: ChannelName::of_user(&number.to_string()).unwrap(),
    }
}

/// A shard that is served since the time 0.
fn served() -> Shard {
    let mut shard = shard();
    shard.gateways.census.began = Some(Timestamp(0));
    shard
}

fn other() -> GatewayRef {
    GatewayRef {
        id: "other".parse().unwrap(),
        ..gateway(1)
    }
}

/// Revokes the tokens of 100 s. Returns whether that is accepted.
fn revoke(shard: &mut Shard, at: u64, sequence: u64, key: ChannelKey) -> bool {
    let change = Revocation {
        issued_before: 1,
        tokens_end: 100,
        blocked_until: None,
    };
    let command = Request::Command(Command {
        place: SequenceNumber {
            low_mark: sequence,
            ..place(sequence)
        },
        key,
        kind: CommandKind::Revoke(change),
        accepted_at: UnixTime(0),
    });
    match ask(shard, at, gateway(1), command).pop() {
        Some(Decision::Acknowledge { reply, .. } | Decision::Reply { reply, .. }) => match reply {
            Reply::Published { result: Ok(_), .. } => true,
            Reply::Published {
                result: Err(Refusal::RevocationsFull),
                ..
            } => false,
            other => panic!("{other:?}"),
        },
        other => panic!("{other:?}"),
    }
}

fn copy(revision: u64, applied: u64) -> Request {
    Request::Revocations(CopyRevocations {
        shard: SHARD,
        fence: FENCE,
        known: KnownRevocations::Revision(revision),
        applied,
        asked_at: 0,
    })
}

fn changes(shard: &mut Shard, at: u64, revision: u64) -> RevocationChanges {
    match only_reply(ask(shard, at, other(), copy(revision, 0))) {
        Reply::Revocations(changes) => changes,
        other => panic!("{other:?}"),
    }
}

fn answers(shard: &mut Shard, at: u64, from: GatewayRef, request: Request) -> bool {
    let is_answer = |decision: &Decision| {
        matches!(
            decision,
            Decision::Reply {
                reply: Reply::Queried { .. },
                ..
            }
        )
    };
    ask(shard, at, from, request).iter().any(is_answer)
}

fn is_answered(shard: &mut Shard, at: u64) -> bool {
    let query = Request::Query(Query {
        id: 1,
        shard: SHARD,
        fence: FENCE,
        what: QueryKind::RevocationState {
            key: user("app", 1),
        },
        bytes_max: None,
    });
    answers(shard, at, gateway(1), query)
}

#[test]
fn the_answer_waits_until_each_lease_is_confirmed_or_has_ended() {
    for is_confirmed in [true, false] {
        let mut shard = served();
        changes(&mut shard, LATER, 0);
        revoke(&mut shard, LATER, 1, user("app", 1));
        assert!(!is_answered(&mut shard, LATER));
        assert!(!answers(&mut shard, LATER, other(), copy(1, 0)));
        match is_confirmed {
            true => assert!(answers(&mut shard, LATER, other(), copy(1, 1))),
            false => assert_eq!(
                [3_050, 3_100].map(|ms| is_answered(&mut shard, LATER + ms)),
                [false, true]
            ),
        }
    }
}

#[test]
fn a_new_owner_waits_for_the_leases_that_it_does_not_know() {
    let mut shard = served();
    revoke(&mut shard, 0, 1, user("app", 1));
    assert_eq!(
        [3_050, 3_100].map(|ms| is_answered(&mut shard, ms)),
        [false, true]
    );
}

#[test]
fn an_app_leaves_room_for_others_and_nothing_is_dropped_early() {
    let mut shard = served();
    let accepted = (1..=300).filter(|number| revoke(&mut shard, 0, *number, user("app", *number)));
    assert_eq!(accepted.count(), 256);
    assert!(revoke(&mut shard, 0, 301, user("app", 1)));
    assert!(revoke(&mut shard, 0, 302, user("other", 1)));
    for (secs, count) in [(161, 257), (162, 0)] {
        shard.revocations.expire(Timestamp(secs * 1_000));
        assert_eq!(changes(&mut shard, secs * 1_000, 0).users.len(), count);
    }
    assert_eq!(shard.revocations.usage().total(), 0);
}

#[test]
fn a_copy_that_is_too_large_for_the_bus_comes_in_pages() {
    let mut shard = served();
    shard.capacity.payload_limit = PayloadLimit::new(16 * 1_024);
    for sequence in 1..=150 {
        revoke(&mut shard, 0, sequence, user("app", sequence % 100));
    }
    let pages = std::iter::successors(Some(changes(&mut shard, 0, 0)), |page| {
        page.has_more.then(|| changes(&mut shard, 0, page.revision))
    });
    let counts = Vec::from_iter(pages.take(100).map(|page| page.users.len()));
    assert!(counts.len() > 2, "{counts:?}");
    assert_eq!(counts.iter().sum::<usize>(), 100);
}

/// What the queries have been answered after an input.
fn results(shard: &mut Shard, input: Input) -> Vec<Result<(), Refusal>> {
    let mut decisions = Vec::new();
    shard.handle(Timestamp(LATER), input, &mut decisions);
    let result = |decision| match decision {
        Decision::Reply {
            reply: Reply::Queried { result, .. },
            ..
        } => Some(result.map(drop)),
        _ => None,
    };
    decisions.into_iter().filter_map(result).collect()
}

#[test]
fn the_answer_waits_for_both_disks_and_the_leader_and_reports_a_full_disk() {
    let standby = NodeRef {
        id: "standby".parse().unwrap(),
        incarnation: Incarnation(1),
    };
    let receipt = Receipt {
        shard: SHARD,
        fence: FENCE,
        number: 1,
    };
    for (last, is_full) in (0..3).flat_map(|last| [(last, false), (last, true)]) {
        let mut shard = served();
        shard.write_in(Format::Four);
        results(&mut shard, Input::LogsIgnored(true));
        results(&mut shard, Input::Want(vec![standby.clone()]));
        let (from, fill, number) = (standby.clone(), 1, u64::MAX);
        results(&mut shard, Input::Confirmed { from, fill, number });
        assert!(revoke(&mut shard, LATER, 1, user("app", 1)));
        shard.use_disk(Timestamp(LATER), false);
        assert!(!is_answered(&mut shard, LATER));
        let report = SyncReport {
            shard: SHARD,
            fence: FENCE,
            fill,
            number: 2,
            is_written: !(is_full && last == 0),
        };
        let mut news = vec![
            Input::StandbySynced(standby.clone(), report),
            match is_full && last > 0 {
                true => Input::LeftOut(receipt),
                false => Input::Synced(receipt),
            },
            Input::LogsIgnored(false),
        ];
        news.swap(last, 2);
        let all = Vec::from_iter(news.into_iter().map(|it| results(&mut shard, it)));
        let expected = if is_full {
            Err(Refusal::DiskFull)
        } else {
            Ok(())
        };
        assert_eq!(all, [vec![], vec![], vec![expected]]);
    }
}

#[test]
fn only_a_gateway_that_has_confirmed_all_changes_gets_a_renewal_without_them() {
    let is_renewed = |shard: &mut Shard, at| {
        let request = Request::Revocations(CopyRevocations {
            shard: SHARD,
            fence: Fence(0),
            known: KnownRevocations::Confirmed,
            applied: 0,
            asked_at: 0,
        });
        !ask(shard, at, other(), request).is_empty()
    };
    let mut shard = served();
    assert!(!is_renewed(&mut shard, LATER));
    changes(&mut shard, LATER, 0);
    assert!(is_renewed(&mut shard, LATER + 2_000));
    revoke(&mut shard, LATER + 4_000, 1, user("app", 1));
    assert!(!is_answered(&mut shard, LATER + 4_000), "the renewal holds");
    assert!(!is_renewed(&mut shard, LATER + 4_000));
    assert!(answers(&mut shard, LATER + 4_000, other(), copy(1, 1)));
    assert!(is_renewed(&mut shard, LATER + 4_000));
}
