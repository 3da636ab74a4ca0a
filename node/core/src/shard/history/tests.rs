use super::missed::ALONG;
use super::*;
use proptest::prelude::*;
use proto::content::Content;
use proto::format::Format;
use proto::publication::Body;
use proto::time::UnixTime;
use std::time::Duration;

fn publication(offset: u64, len: usize) -> Arc<Publication> {
    Arc::new(Publication {
        offset: Offset(offset),
        body: Body::Message(Content::new("e", "x".repeat(len))),
        accepted_at: UnixTime(0),
    })
}

fn leave(offset: u64, user: &str) -> Arc<Publication> {
    let change = proto::presence::Change::Went {
        connection: "1.2".parse().unwrap(),
        user: user.into(),
        is_last: true,
        infos: None,
    };
    Arc::new(Publication::of_owner(Offset(offset), Body::Member(change)))
}

fn offsets(past: &Past) -> Option<Vec<u64>> {
    match past {
        Past::Publications(all) => Some(all.iter().map(|p| p.offset.0).collect()),
        Past::Expired => None,
    }
}

fn since(history: &History, after: u64, head: u64, audience: Audience) -> Option<Vec<u64>> {
    offsets(&history.since(
        Offset(after),
        Offset(head),
        audience,
        Format::Three,
        &[],
        usize::MAX,
    ))
}

#[test]
fn skipped_offsets_of_another_copy_hide_no_later_loss() {
    let (mut history, head) = (History::default(), Offset(6));
    history.add_skipped(3..6, head);
    assert!(history.has_lost(Offset(5), head));
    history.add_skipped(3..7, head);
    assert!(history.has_lost(Offset(1), head) && !history.has_lost(Offset(2), head));
}

#[test]
fn leaves_neither_push_messages_out_nor_cause_a_gap() {
    let mut history = History::default();
    history.set_kind(ChannelKind::Public);
    let limits = HistoryLimits {
        publications: 1,
        ..HistoryLimits::default()
    };
    history.append(Timestamp(0), publication(1, 1), &limits);
    for offset in 2..=3 {
        history.append(Timestamp(0), leave(offset, "42"), &limits);
    }
    assert_eq!(since(&history, 0, 3, Audience::Client), Some(vec![1, 2, 3]));
    assert_eq!(history.skipped_before(Offset(3), Offset(3)), 2..3);
    assert!(history.skipped_before(Offset(2), Offset(3)).is_empty());
    history.expire(Timestamp(0) + limits.age * 2, &limits);
    assert_eq!(since(&history, 1, 3, Audience::Client), Some(vec![2, 3]));
    assert_eq!(since(&history, 0, 3, Audience::Client), None);
}

#[test]
fn any_number_of_visits_leaves_the_messages_and_a_bounded_history() {
    let (limits, mut history) = (HistoryLimits::default(), History::default());
    history.set_kind(ChannelKind::Presence);
    let head = 200_050;
    for offset in 1..=head {
        let entry = match offset {
            ..=50 => publication(offset, 100),
            _ => leave(offset, "a user"),
        };
        history.append(Timestamp(0), entry, &limits);
        history.release();
    }
    assert!(history.released_memory() < 3 * 1_024 * 1_024);
    let all = history.since(
        Offset(0),
        Offset(head),
        Audience::Client,
        Format::Four,
        &[],
        usize::MAX,
    );
    assert_eq!(offsets(&all), Some((1..=50).chain([head]).collect()));
}

/// The messages that an audience gets after an offset, in as many answers as it takes. `None`: a gap.
fn missed(
    history: &History,
    mut after: u64,
    head: u64,
    audience: Audience,
    format: Format,
) -> Option<Vec<u64>> {
    let mut messages = Vec::new();
    while after < head {
        let Past::Publications(all) =
            history.since(Offset(after), Offset(head), audience, format, &[], 400)
        else {
            return None;
        };
        let may_have_holes = (audience, format) == (Audience::Client, Format::Four);
        let are_in_order = |one: &Arc<Publication>, next: &Arc<Publication>| match may_have_holes {
            true => one.offset < next.offset,
            false => one.offset.next() == next.offset,
        };
        assert!(all.is_sorted_by(are_in_order));
        let new = all.iter().filter(|it| it.offset.0 > after);
        messages.extend(
            new.filter(|it| it.content().is_some())
                .map(|it| it.offset.0),
        );
        let last = all.last().unwrap().offset.0;
        assert!(last > after && (may_have_holes || all[0].offset.0 <= after + 1));
        after = last;
    }
    Some(messages)
}

proptest! {
    #[test]
    fn only_a_message_beyond_the_limits_causes_a_gap(
        entries in prop::collection::vec((0..3_u8, 0..3_u8), 1..60),
        (publications, uncounted_max) in (1..6_u32, 0..5_u32),
    ) {
        let limits = HistoryLimits { publications, ..HistoryLimits::default() };
        let (mut history, mut messages, head) = (History::default(), Vec::new(), entries.len() as u64);
        history.set_uncounted_max(uncounted_max);
        for (offset, (kind, released)) in (1..).zip(entries) {
            messages.extend((kind == 0).then_some(offset));
            let entry = if kind == 0 { publication(offset, 1) } else { leave(offset, "u") };
            history.append(Timestamp(0), entry, &limits);
            (0..released).for_each(|_| history.release());
            history.check_invariants(Offset(offset));
        }
        let (ring, retired, held) = history.piece(Timestamp(0));
        let mut copy = History::of(Timestamp(0), ring, retired, held);
        copy.set_kind(ChannelKind::Presence);
        copy.add_skipped(history.skipped(Offset(head)), Offset(head));
        copy.check_invariants(Offset(head));
        for (history, after) in [&history, &copy].into_iter().flat_map(|it| (0..head).map(move |at| (it, at))) {
            let wanted = Vec::from_iter(messages.iter().copied().filter(|offset| *offset > after));
            let expected = Some(wanted.clone()).filter(|it| it.len() <= publications as usize);
            for format in [Format::Three, Format::Four] {
                prop_assert_eq!(&missed(history, after, head, Audience::Client, format), &expected);
            }
            // The repair log may reach further.
            let of_gateway = missed(history, after, head, Audience::Gateway, Format::Four);
            prop_assert!(of_gateway == expected || of_gateway == Some(wanted));
        }
    }
}

#[test]
fn a_history_can_age_as_a_whole() {
    let limits = HistoryLimits {
        age: Duration::from_secs(1),
        ages_from_latest: true,
        ..HistoryLimits::default()
    };
    let mut history = History::default();
    for (offset, now) in [(1, 0), (2, 900), (3, 1_800)] {
        history.append(Timestamp(now), publication(offset, 1), &limits);
    }
    history.expire(Timestamp(2_799), &limits);
    assert_eq!(since(&history, 0, 3, Audience::Client), Some(vec![1, 2, 3]));
    // No timer has run since they expired.
    history.append(Timestamp(2_800), publication(4, 1), &limits);
    assert_eq!(history.len(), 1);
}

#[test]
fn an_answer_ends_early_but_never_empty() {
    let mut history = History::default();
    let limits = HistoryLimits {
        bytes: u32::MAX,
        ..HistoryLimits::default()
    };
    for offset in 1..=3 {
        history.append(Timestamp(0), publication(offset, 1_000), &limits);
    }
    let since = |max| {
        offsets(&history.since(
            Offset(0),
            Offset(3),
            Audience::Gateway,
            Format::Four,
            &[],
            max,
        ))
    };
    assert_eq!(since(1), Some(vec![1]));
    assert_eq!(since(2_500), Some(vec![1, 2]));
    assert_eq!(since(usize::MAX), Some(vec![1, 2, 3]));
}

#[test]
fn only_clients_get_some_earlier_publications() {
    let mut history = History::default();
    for offset in 1..=100 {
        history.append(
            Timestamp(0),
            publication(offset, 1),
            &HistoryLimits::default(),
        );
    }
    let first = |after, audience| since(&history, after, 100, audience).unwrap()[0];
    assert_eq!(first(90, Audience::Gateway), 91);
    assert_eq!(first(90, Audience::Client), 91 - ALONG as u64);
    assert_eq!(first(3, Audience::Client), 1);
    assert_eq!(since(&history, 100, 100, Audience::Client), Some(vec![]));
}

#[test]
fn without_history_a_gateway_is_repaired_and_a_client_has_a_gap() {
    let mut history = History::default();
    let limits = HistoryLimits {
        publications: 0,
        ..HistoryLimits::default()
    };
    history.append(Timestamp(0), publication(1, 1), &limits);
    history.append(Timestamp(0), publication(2, 1), &limits);
    assert_eq!(since(&history, 0, 2, Audience::Client), None);
    assert_eq!(since(&history, 2, 2, Audience::Client), Some(vec![]));
    assert_eq!(since(&history, 0, 2, Audience::Gateway), Some(vec![1, 2]));
    assert_eq!((history.len(), history.is_empty()), (0, false));
    history.release();
    assert_eq!(since(&history, 0, 2, Audience::Gateway), None);
    assert_eq!(since(&history, 1, 2, Audience::Gateway), Some(vec![2]));
    history.release();
    assert!(history.is_empty());
}

#[test]
fn publications_in_the_history_stay_when_the_repair_log_drops_them() {
    let mut history = History::default();
    history.append(Timestamp(0), publication(1, 1), &HistoryLimits::default());
    history.release();
    assert_eq!(since(&history, 0, 1, Audience::Client), Some(vec![1]));
}

proptest! {
    /// An answer is either complete and contiguous, or reports that it is not. Clients
    /// never get retired publications.
    #[test]
    fn since_is_contiguous_or_expired(
        steps in prop::collection::vec((0_u64..400, 0_usize..200, 0_u64..4), 1..80),
        publications in 0_u32..20, age_ms in 1_u64..2_000, bytes in 1_u32..4_000,
        after in 0_u64..80,
    ) {
        let limits = HistoryLimits { publications, age: Duration::from_millis(age_ms), bytes, ages_from_latest: false };
        let mut history = History::default();
        let mut now = 0;
        let mut head = 0;
        let mut released = 0;
        for (wait, len, release) in steps {
            now += wait;
            head += 1;
            history.append(Timestamp(now), publication(head, len), &limits);
            for _ in 0..release.min(head - released) {
                released += 1;
                history.release();
            }
            prop_assert!(history.len() <= publications as usize);
            prop_assert!(history.bytes <= bytes as usize);
            let kept = history.ring.iter().skip(history.retired as usize);
            prop_assert_eq!(history.bytes, kept.map(|(_, p)| p.bytes()).sum::<usize>());
            let front = history.ring.front().map(|(_, p)| p.offset.0);
            prop_assert!(history.retired == 0 || front > Some(released));
            prop_assert!(history.expires_at(&limits).is_none_or(|at| at > Timestamp(now)));
        }
        let after = after.min(head);
        let repaired = since(&history, after, head, Audience::Gateway);
        let want: Vec<u64> = (after + 1..=head).collect();
        // All publications are in the repair log or in the history.
        prop_assert!(repaired.is_some() || after < released);
        if let Some(got) = repaired {
            prop_assert_eq!(&got, &want);
        }
        if let Some(got) = since(&history, after, head, Audience::Client) {
            prop_assert!(got.ends_with(&want));
            prop_assert!(got.is_sorted() && got.len() <= want.len() + ALONG);
            prop_assert!(got.first().is_none_or(|first| *first >= history.earliest(Offset(head)).0));
        } else {
            prop_assert!(after + 1 < history.earliest(Offset(head)).0);
        }
    }
}
