use proto::format::Format;

use super::*;

/// A shard that has read two publications from disk, and the position of the last one.
fn restarted(format: Format) -> (Shard, Position) {
    let mut shard = shard();
    shard.channels.namespaces = Arc::new(Namespaces::default().durable_by_default(true));
    ask(&mut shard, 0, gateway(1), publish("c", 1));
    let last = accepted(&ask(&mut shard, 0, gateway(1), publish("c", 2)));
    shard.close_epochs(format);
    (shard, last)
}

/// The offsets after a cursor, or the position after the gap.
fn resume(shard: &Shard, cursor: Position, offset: u64) -> Result<Vec<u64>, Position> {
    let cursor = Position {
        offset: Offset(offset),
        ..cursor
    };
    match shard.since(&key("c"), Since::Delivered(cursor)).unwrap().1 {
        MissedPublications::Publications(all) => {
            Ok(all.iter().map(|publication| publication.offset.0).collect())
        }
        MissedPublications::Gap(gap) => Err(gap.latest),
    }
}

#[test]
fn an_epoch_from_disk_is_valid_only_below_its_branch() {
    let (mut shard, old) = restarted(Format::Two);
    let new = accepted(&ask(&mut shard, 0, gateway(1), publish("c", 3)));
    assert_ne!(new.epoch, old.epoch);
    assert_eq!(resume(&shard, old, 1), Ok(vec![2, 3, 4]));
    assert_eq!(resume(&shard, old, 2), Ok(vec![3, 4]));
    assert_eq!(
        resume(&shard, old, 3),
        Err(Position {
            offset: Offset(2),
            ..new
        })
    );
    let next = accepted(&ask(&mut shard, 0, gateway(1), publish("c", 4)));
    assert_eq!(
        next,
        Position {
            offset: Offset(5),
            ..new
        }
    );
}

#[test]
fn the_first_subscription_begins_in_the_epoch_of_the_next_publication() {
    let (mut shard, old) = restarted(Format::Two);
    let mut decisions = ask(&mut shard, 0, gateway(1), join("c", 1, None));
    decisions.retain(|decision| matches!(decision, Decision::Reply { .. }));
    let first = joined(decisions).position;
    assert_ne!(first.epoch, old.epoch);
    let next = accepted(&ask(&mut shard, 0, gateway(1), publish("c", 3)));
    assert_eq!(
        (next.epoch, next.offset),
        (first.epoch, first.offset.next())
    );
    assert_eq!(resume(&shard, old, 2), Ok(vec![3, 4]));
}

#[test]
fn a_gateway_whose_subscribers_have_the_old_epoch_causes_no_branch() {
    let (mut shard, old) = restarted(Format::Two);
    for (version, since) in [(1, Since::Delivered(old)), (2, Since::Cursor(old))] {
        let decisions = ask(&mut shard, 0, gateway(1), join_since("c", version, since));
        assert_eq!(joined(decisions).position, old);
    }
}

#[test]
fn a_copy_of_the_shard_knows_the_closed_epochs() {
    let (owner, old) = restarted(Format::Two);
    let mut standby = shard();
    for record in owner.checkpoint(Timestamp(0)) {
        standby.replay(Timestamp(0), record);
    }
    standby.mint_from(77);
    let new = accepted(&ask(&mut standby, 0, gateway(1), publish("c", 3)));
    assert_ne!(new.epoch, old.epoch);
}

#[test]
fn format_1_continues_the_epoch() {
    let (mut shard, old) = restarted(Format::One);
    let new = accepted(&ask(&mut shard, 0, gateway(1), publish("c", 3)));
    assert_eq!(
        new,
        Position {
            offset: Offset(3),
            ..old
        }
    );
}

#[test]
fn after_a_known_loss_every_client_gets_a_gap() {
    for (format, continues_after) in [(Format::One, 0), (Format::Two, 2)] {
        let (mut shard, old) = restarted(format);
        shard.replace_epochs(Timestamp(0), format, 77);
        let latest = resume(&shard, old, 1).unwrap_err();
        assert_eq!(latest.offset, Offset(continues_after));
    }
}

#[test]
fn an_earlier_branch_leads_no_client_through_a_known_loss() {
    let (mut shard, old) = restarted(Format::Two);
    ask(&mut shard, 0, gateway(1), publish("c", 3));
    shard.replace_epochs(Timestamp(0), Format::Two, 77);
    let latest = resume(&shard, old, 1).unwrap_err();
    assert_eq!(resume(&shard, latest, latest.offset.0), Ok(vec![5]));
}

/// The shard after a clean stop and a start in format 4.
fn started_again(shard: &Shard, now: Timestamp, seed: u64) -> Shard {
    let mut next = Shard::new(shard.tenure.clone(), Arc::clone(&shard.channels.namespaces));
    next.write_in(Format::Four);
    for record in shard.checkpoint(now) {
        next.replay(now, record);
    }
    next.close_epochs(Format::Four);
    next.mint_from(seed);
    next
}

#[test]
fn a_checkpoint_that_is_used_twice_gives_no_position_twice() {
    let mut stopped = shard();
    let before = accepted(&ask(&mut stopped, 0, gateway(1), publish("c", 1)));
    let [(_, lost), (restored, again)] = [100, 200].map(|seed| {
        let mut shard = started_again(&stopped, Timestamp(0), seed);
        let position = accepted(&ask(&mut shard, 0, gateway(1), publish("c", 2)));
        (shard, position)
    });
    assert_ne!(lost, again);
    assert!(resume(&restored, lost, lost.offset.0).is_err());
    assert_eq!(resume(&restored, before, 1), Ok(vec![2, 3]));
}

proptest::proptest! {
    /// Between restarts, a gateway may follow the channel for a moment, and an hour may pass, after
    /// which only a tombstone is left.
    #[test]
    fn restarts_cost_a_client_that_has_missed_no_message_no_gap(
        rounds in proptest::collection::vec(proptest::prelude::any::<(bool, bool)>(), 1..30),
    ) {
        let (mut shard, mut now) = (shard(), 0);
        let mut cursors = vec![accepted(&ask(&mut shard, 0, gateway(1), publish("c", 1)))];
        for (round, (is_followed, is_long)) in (1..).zip(rounds) {
            shard = started_again(&shard, Timestamp(now), round * 100);
            if is_followed {
                ask(&mut shard, now, gateway(1), join("c", 2 * round, None));
                ask(&mut shard, now, gateway(1), leave("c", 2 * round + 1));
                cursors.push(shard.channels.get(&key("c")).unwrap().position());
            }
            for _ in 0..3 * u64::from(is_long) {
                now += 1_200_000;
                let (at, replication) = (Timestamp(now), &mut shard.replication);
                shard.channels.expire(at, true, replication, &mut Quota::default());
            }
            shard.check_invariants();
        }
        ask(&mut shard, now, gateway(1), join("c", 100, None));
        for cursor in cursors {
            for since in [Since::Cursor(cursor), Since::Delivered(cursor)] {
                let (head, missed) = shard.since(&key("c"), since).unwrap();
                let MissedPublications::Publications(all) = missed else {
                    panic!("{since:?} has a gap: {missed:?}");
                };
                let next = all.iter().find(|it| it.offset > cursor.offset);
                let expected = (cursor != head).then_some(cursor.epoch);
                proptest::prop_assert_eq!(next.and_then(|it| it.branch()), expected);
            }
        }
    }
}
