//! Channels that are not replicated.

use super::*;

/// Publishes at the next owner, under fence 9. Returns the answer, and whether the
/// publication was delivered.
fn publish_at(
    next: &mut Shard,
    two: &Two,
    sequence: u64,
    channel: u8,
    idempotency: Option<Idempotency>,
) -> (Reply, bool) {
    let place = two.place(9, sequence);
    let request = publish(place, key(channel), "again", idempotency);
    let from = gateway();
    let mut effects = Vec::new();
    next.handle(two.now, Input::Request { from, request }, &mut effects);
    let delivers = |effect: &Decision| matches!(effect, Decision::Deliver { .. });
    let is_delivered = effects.iter().any(delivers);
    let reply = effects.into_iter().find_map(|effect| match effect {
        Decision::Reply { reply, .. } | Decision::Acknowledge { reply, .. } => Some(reply),
        _ => None,
    });
    (reply.expect("it is answered"), is_delivered)
}

const KEYED: Option<Idempotency> = Some(Idempotency {
    key: Digest(7),
    body: Digest(8),
});

fn position(reply: &Reply) -> Position {
    match reply {
        Reply::Published {
            result: Ok(Published::Accepted { position, .. }),
            ..
        } => *position,
        other => panic!("{other:?}"),
    }
}

#[test]
fn unreplicated_publications_wait_for_no_standby_and_are_lost_with_the_owner() {
    let mut two = Two::new();
    two.recruit();
    two.settle();
    two.publish(ALONE, KEYED);
    two.publish(ALONE, None);
    let replies = two.replies();
    assert_eq!(copies(&replies), [1, 1], "at once, and in one process");
    two.settle();
    assert!(two.owner.describe(&key(ALONE)).unwrap().is_unreplicated);

    let mut next = two.promote();
    assert_eq!(next.describe(&key(ALONE)), None);
    // The lost publish is neither repeated under its sequence number nor reported as
    // present. A new request with the same key is allowed.
    let (again, is_delivered) = publish_at(&mut next, &two, 1, ALONE, KEYED);
    assert_eq!(
        (refusals(vec![again]), is_delivered),
        (vec![Refusal::Forgotten], false)
    );
    let (again, is_delivered) = publish_at(&mut next, &two, 3, ALONE, KEYED);
    assert_ne!(position(&again).epoch, position(&replies[0]).epoch);
    assert!(is_delivered);
    let (repeated, is_delivered) = publish_at(&mut next, &two, 4, ALONE, KEYED);
    assert_eq!(
        (position(&repeated), is_delivered),
        (position(&again), false)
    );
    // Followers of the channel get a notice of the gap.
    let join = Request::Join(Join {
        shard: SHARD,
        fence: Fence(9),
        key: key(ALONE),
        count: 1,
        since: Since::Delivered(position(&replies[1])),
        version: 1,
        is_counted: false,
        bytes_max: None,
        is_signed: false,
        counted: 0,
    });
    let mut effects = Vec::new();
    let from = gateway();
    let request = Input::Request {
        from,
        request: join,
    };
    next.handle(two.now, request, &mut effects);
    let [
        Decision::Reply {
            reply: Reply::Joined {
                result: Ok(joined), ..
            },
            ..
        },
    ] = &effects[..]
    else {
        panic!("{effects:?}");
    };
    assert_ne!(joined.position.epoch, position(&replies[1]).epoch);
    let gap = |missed: &MissedPublications| matches!(missed, MissedPublications::Gap(gap) if gap.reason == GapReason::NewEpoch);
    assert!(gap(&joined.missed), "{joined:?}");
}

/// Otherwise the gateway would get the second result first. If the owner died then, the
/// gateway would repeat only the first publish, and the new owner would wait for the
/// second.
#[test]
fn unreplicated_publications_wait_for_earlier_replicated_ones() {
    let mut two = Two::new();
    two.recruit();
    two.settle();
    two.publish(1, None);
    two.publish(ALONE, None);
    two.publish(ALONE, None);
    assert_eq!(two.performed, []);
    two.carry();
    two.carry_back();
    assert_eq!(copies(&two.replies()), [2, 1, 1]);
}

#[test]
fn a_channel_gets_a_new_epoch_when_its_replication_setting_changes() {
    for with_state in [true, false] {
        let mut two = Two::new();
        two.publish(1, None);
        two.publish(ALONE, None);
        if !with_state {
            // Only the last positions are known.
            two.pass(400_000);
            two.tell(Input::Tick);
            two.pass(2_000);
            two.tell(Input::Tick);
            assert_eq!(two.owner.channels(), 0);
        }
        let before = two.replies();
        // The shard is given back after the settings of both channels were
        // exchanged.
        let rule = |channel: &str, standby| Namespace {
            slow: Default::default(),
            presence: Default::default(),
            client_history: Default::default(),
            is_durable: false,
            pattern: channel.into(),
            app: None,
            history: HistoryLimits::default(),
            standby,
        };
        let rules = vec![
            rule(&format!("c{ALONE}"), Standby::Prefer),
            rule("c*", Standby::None),
        ];
        let mut next = Shard::new(
            Tenure {
                fence: Fence(9),
                ..two.owner.tenure.clone()
            },
            Arc::new(Namespaces::new(rules)),
        );
        let mut standby = Shard::new(two.owner.tenure.clone(), namespaces());
        for record in two.owner.checkpoint(two.now) {
            next.replay(two.now, record.clone());
            standby.replay(two.now, record);
        }
        let tenure = next.tenure.clone();
        let stays = StandbyProgress {
            node: node("b"),
            fence: Fence(1),
            fill: 1,
            number: 1,
        };
        next.succeed(tenure, Some(stays));
        for (sequence, channel, known) in [(3, 1, 0), (4, ALONE, 1)] {
            publish_at(&mut next, &two, sequence, channel, None);
            let now = next.channels.get(&key(channel)).unwrap().position();
            assert_ne!(now.epoch, position(&before[known]).epoch);
            assert_eq!(now.offset, Offset(1));
        }
        // A remaining standby does not keep the old epochs either.
        let mut effects = Vec::new();
        next.replication.replicate(SHARD, Fence(9), &mut effects);
        for effect in effects {
            if let Effect::Replicator(ToReplicator::Replicate { part, .. }) = effect {
                for record in part.records {
                    standby.replay(two.now, Arc::unwrap_or_clone(record));
                }
            }
        }
        assert_eq!(standby.describe(&key(1)), None);
        assert_eq!(standby.channels.tombstones.take(&key(1)), None);
        let now = next.channels.get(&key(ALONE)).unwrap().position();
        let known = standby.channels.get(&key(ALONE)).unwrap().position();
        assert_eq!(known, now);
    }
}

#[test]
fn a_planned_move_keeps_positions_and_the_repair_log() {
    let mut two = Two::new();
    two.publish(ALONE, KEYED);
    two.pass(8_000);
    two.publish(ALONE, None);
    two.pass(4_000);
    two.tell(Input::Tick);
    let before = two.owner.describe(&key(ALONE)).unwrap();
    assert_eq!((before.position.offset, before.kept), (Offset(2), 2));
    let (now, tenure) = (two.now, two.owner.tenure.clone());
    let (_, alone) = two.owner.stop(now);
    let [Record::Channel(piece)] = &alone[..] else {
        panic!("{alone:?}");
    };
    assert_eq!(piece.past.len(), 1, "the first is older than ten seconds");
    let mut next = Shard::new(tenure, namespaces());
    for record in alone {
        next.replay(now, record);
    }
    let after = next.describe(&key(ALONE)).unwrap();
    assert_eq!((after.position, after.kept), (before.position, 1));
    let at = |offset| {
        Since::Delivered(Position {
            offset: Offset(offset),
            ..before.position
        })
    };
    let given = |offset| match next.since(&key(ALONE), at(offset)).unwrap().1 {
        MissedPublications::Publications(all) => Some(all.len()),
        MissedPublications::Gap(_) => None,
    };
    assert_eq!((given(0), given(1), given(2)), (None, Some(1), Some(0)));
}
