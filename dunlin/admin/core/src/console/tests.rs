use std::sync::Arc;

use proto::content::Content;
use proto::message::HistoryPage;
use proto::position::{Epoch, Offset, Position};
use proto::publication::{Body, Publication};
use proto::shard::Fence;
use proto::time::UnixTime;

use super::search::{Located, Search, Target, Wanted};
use super::verdict::Case;
use super::*;
use crate::api::console::Verdict::{self, *};
use crate::api::console::{Event, Kind, Operation, Subscription};
use crate::journal::{Entry, EventDetails};

/// The time of message 5, which each case asks for.
const AT: u64 = 10_000_000;

fn at(offset: u64) -> Position {
    Position {
        epoch: Epoch(1),
        offset: Offset(offset),
    }
}

fn key() -> ChannelKey {
    ChannelKey {
        app: "a".parse().unwrap(),
        channel: "news".parse().unwrap(),
    }
}

fn span(from: u64, written: u64, queued: u64) -> Vec<Subscription> {
    let [from, written, queued] = [from, written, queued].map(|offset| Some(at(offset)));
    vec![Subscription {
        name: "news".into(),
        from,
        written,
        queued,
        ..Subscription::default()
    }]
}

fn event(kind: Kind, reason: &'static str, at: u64, channels: Vec<Subscription>) -> Event {
    Event {
        at,
        channels,
        connection: "1.2".parse().ok(),
        opened_at: Some(AT - 100),
        operation: (kind == Kind::Refusal).then_some(Operation::Subscribe),
        reason: (!reason.is_empty()).then_some(reason.into()),
        ..Event::in_channel(kind, &key())
    }
}

/// `open`: the subscriptions of the user's open connection.
fn case(open: Option<Vec<Subscription>>, events: Vec<Event>) -> Case {
    let connection = |channels| Connection {
        id: "1.2".into(),
        gateway: "g1".into(),
        opened_at: AT - 100,
        channels,
        ..Connection::default()
    };
    let connections = open.into_iter().map(connection).collect();
    let mut survey = Survey::default();
    survey.add(
        "g1".into(),
        Evidence {
            connections,
            events,
            at: Some(AT + 1_000),
            ..Evidence::default()
        },
        true,
    );
    Case {
        now: AT + 1_000,
        subject: Subject::User(key().app, "42".into()),
        key: key(),
        wanted: Wanted::Latest,
        located: Located::Possible(Target {
            position: Some(at(5)),
            at: Some(AT),
            event: Some("e".into()),
            ..Target::default()
        }),
        elsewhere: Vec::new(),
        survey,
        journal: Vec::new(),
        has_one_clock: false,
        has_crashed: false,
    }
}

fn cases() -> Vec<(Verdict, Case)> {
    let close = |reason, at, channels| case(None, vec![event(Kind::Close, reason, at, channels)]);
    let slow = |first_dropped| {
        let mut end = event(Kind::Close, "slow_consumer", AT + 1, span(0, 4, 9));
        end.position = Some(at(first_dropped));
        case(None, vec![end])
    };
    let refusal = |at| event(Kind::Refusal, "bad_signature", at, vec![]);
    let left = event(Kind::Unsubscribe, "", AT - 1, span(0, 4, 4));
    vec![
        (NotConnected, case(None, vec![])),
        (NotConnected, close("client_closed", AT - 1, span(0, 4, 4))),
        (NotConnected, close("client_gone", AT + 1, span(0, 4, 4))),
        (
            NotConnected,
            close("terminated", AT - 600_000, span(0, 4, 4)),
        ),
        (NotSubscribed, case(Some(span(5, 9, 9)), vec![])),
        (NotSubscribed, close("client_closed", AT + 1, vec![])),
        (NotSubscribed, case(Some(vec![]), vec![refusal(AT + 1)])),
        (
            NotSubscribed,
            case(Some(vec![]), vec![refusal(AT - 9), left]),
        ),
        (Refused, case(Some(vec![]), vec![refusal(AT - 1)])),
        (CutOff, close("terminated", AT - 1, span(0, 4, 4))),
        (CutOff, slow(5)),
        (Unknown, slow(6)),
        (Written, close("slow_consumer", AT + 1, span(0, 5, 9))),
        (Written, case(Some(span(4, 5, 5)), vec![refusal(AT - 1)])),
        (Unknown, case(Some(span(0, 4, 5)), vec![])),
        (Unknown, case(Some(span(0, 4, 4)), vec![])),
        (Unknown, close("client_gone", AT + 1, span(0, 4, 5))),
    ]
}

#[test]
fn the_verdict_follows_the_evidence() {
    for (expected, case) in cases() {
        let explanation = case.explain();
        assert_eq!(explanation.verdict, expected, "{explanation:?}");
        assert!(!explanation.sentence.contains("receive"));
    }
}

#[test]
fn missing_evidence_leaves_only_a_write_certain() {
    let losses: [fn(&mut Case); 6] = [
        |case| {
            case.survey.unanswered.push(Unanswered {
                name: "g2".into(),
                why: String::new(),
            })
        },
        |case| case.survey.replies[0].1.started_at = AT + 1,
        |case| case.survey.replies[0].1.horizon.ends = Some(AT),
        |case| case.survey.replies[0].1.left_out = 1,
        |case| case.now += 3_600_000,
        |case| {
            case.journal.push(Entry {
                at: UnixTime(AT * 1_000),
                what: EventDetails::GatewayGone("g2".parse().unwrap()),
            })
        },
    ];
    for lose in losses {
        for (verdict, mut case) in cases() {
            lose(&mut case);
            let expected = if verdict == Written { Written } else { Unknown };
            assert_eq!(case.clone().explain().verdict, expected, "{case:?}");
        }
    }
}

#[test]
fn a_dropped_refusal_is_not_taken_for_a_missing_subscription() {
    for (dropped, expected) in [(AT - 101, NotSubscribed), (AT - 50, Unknown)] {
        let mut case = case(Some(vec![]), vec![]);
        case.survey.replies[0].1.horizon.refusals = Some(dropped);
        assert_eq!(case.explain().verdict, expected);
    }
}

#[test]
fn a_filter_or_another_epoch_proves_no_write() {
    let changes: [fn(&mut Subscription); 2] = [
        |subscription| subscription.is_filtered = true,
        |subscription| subscription.from.as_mut().unwrap().epoch = Epoch(2),
    ];
    for change in changes {
        let mut channels = span(0, 9, 9);
        change(&mut channels[0]);
        assert_eq!(case(Some(channels), vec![]).explain().verdict, Unknown);
    }
}

#[test]
fn a_gap_explains_only_the_messages_in_it() {
    for (previous, expected) in [(4, CutOff), (5, Unknown)] {
        let mut channels = span(7, 9, 9);
        channels[0].has_past = true;
        let mut gap = event(Kind::Gap, "expired", AT + 1, vec![]);
        (gap.previous, gap.position) = (Some(at(previous)), Some(at(7)));
        assert_eq!(case(Some(channels), vec![gap]).explain().verdict, expected);
    }
}

#[test]
fn only_a_complete_history_proves_that_nothing_was_published() {
    // Message n has the time 100 n, but the clock of the gateway of message 3 is slow.
    let message = |&offset: &u64| {
        let (accepted_at, body) = (
            UnixTime([100_000, 200_000, 10_000][offset as usize - 1]),
            Body::Message(Content::new("e", "")),
        );
        (
            Epoch(1),
            Arc::new(Publication {
                offset: Offset(offset),
                accepted_at,
                body,
            }),
        )
    };
    let search = |kept: &[u64], time| {
        let messages = kept.iter().map(message).collect();
        let page = HistoryPage {
            fence: Fence(1),
            position: at(3),
            messages,
            next: None,
            gap: None,
        };
        let mut search = Search::new(
            None,
            key(),
            Wanted::Nearest {
                at: time,
                within: 20,
            },
            Vec::new(),
        );
        match search.receive(&page).break_value().unwrap() {
            Located::Possible(target) => Some(target.position),
            _ => None,
        }
    };
    assert_eq!(search(&[1, 2, 3], 190), Some(Some(at(2))));
    assert_eq!(
        [50, 150, 350].map(|time| search(&[1, 2, 3], time)),
        [None; 3]
    );
    for kept in [&[][..], &[2, 3], &[1, 3]] {
        assert_eq!(search(kept, 150), Some(None), "{kept:?}");
    }
}

#[test]
fn a_wrong_clock_leaves_only_a_write_certain() {
    for (verdict, mut case) in cases() {
        case.survey.replies[0].1.at = Some(case.now + 60_000);
        let expected = if verdict == Written { Written } else { Unknown };
        assert_eq!(case.explain().verdict, expected);
    }
}

#[test]
fn a_gateway_of_the_earlier_release_may_hide_a_signed_subscriber() {
    let mut absent = case(None, vec![]);
    absent.survey.replies[0].1.at = None;
    assert_eq!(absent.explain().verdict, Unknown);
}

#[test]
fn a_client_that_could_not_resume_is_not_advised_to() {
    let closed = event(Kind::Close, "client_closed", AT - 1, span(0, 4, 4));
    let next = |gap: Event| case(None, vec![closed.clone(), gap]).explain().next;
    let gap = |reason, at| event(Kind::Gap, reason, at, vec![]);
    assert!(next(gap("expired", AT + 9)).contains("raise history_publications"));
    assert!(next(gap("epoch", AT + 9)).ends_with("reload its state after a gap."));
    assert!(next(gap("expired", AT - 9)).contains("A client that resumes"));

    let mut banned = case(None, vec![closed]);
    banned.survey.replies[0].1.restrictions = Some(crate::revoking::Restrictions {
        issued_before: None,
        blocked_until: Some(AT / 1_000 + 60),
    });
    assert!(banned.explain().next.contains("--unblock"));
}

#[test]
fn a_message_under_another_prefix_is_named_if_it_fits_better() {
    let around = |at| Wanted::Nearest { at, within: 60_000 };
    for (wanted, at, is_named) in [
        (Wanted::Latest, AT + 1, true),
        (Wanted::Latest, AT - 1, false),
        (around(AT - 50), AT - 40, true),
        (around(AT - 50), AT + 40, false),
    ] {
        let other = Located::Possible(Target {
            at: Some(at),
            event: Some("e".into()),
            ..Target::default()
        });
        let answer = Case {
            wanted,
            elsewhere: vec![("private-news".parse().unwrap(), other)],
            ..case(Some(span(4, 5, 5)), vec![])
        }
        .explain();
        assert_eq!(answer.verdict, Written);
        assert_eq!(answer.next.contains("private-news"), is_named, "{answer:?}");
        assert_eq!(answer.notes.concat().contains("private-news"), is_named);
    }
}

#[test]
fn a_misspelt_name_is_named_but_not_the_channel_of_another_user() {
    for (asked, published, is_named) in [
        ("private-user.fay", "private-users.fay", true),
        ("private-user.fay", "User-Fay", true),
        ("orders", "order", true),
        ("private-user.fay", "private-user.kay", false),
        ("order-17.items", "order-18.items", false),
        ("orders", "orders", false),
    ] {
        let mut case = case(Some(span(4, 5, 5)), vec![]);
        case.key.channel = asked.parse().unwrap();
        let publishes = vec![(published.parse().unwrap(), AT + 1)];
        case.survey.replies[0].1.add_publishes(&case.key, publishes);
        let notes = case.explain().notes.concat();
        assert_eq!(notes.contains(published), is_named, "{published}: {notes}");
    }
}

#[test]
fn a_prefix_that_could_not_be_searched_is_named() {
    let mut case = case(Some(span(4, 5, 5)), vec![]);
    let unread = Located::Unreadable("late".into());
    case.elsewhere = vec![("private-news".parse().unwrap(), unread)];
    let notes = case.explain().notes.concat();
    assert!(notes.contains("private-news instead could not be checked"));
}

#[test]
fn a_gateway_that_was_declared_dead_may_have_clients_for_five_minutes() {
    for (before_ms, expected) in [(300_000, Unknown), (300_001, NotConnected)] {
        let mut case = case(None, vec![]);
        case.journal.push(Entry {
            at: UnixTime((AT - before_ms) * 1_000),
            what: EventDetails::GatewayGone("g2".parse().unwrap()),
        });
        assert_eq!(case.explain().verdict, expected);
    }
}

#[test]
fn a_client_with_an_expired_token_is_advised_to_renew_it() {
    for (reason, is_advised) in [("expired_token", true), ("bad_signature", false)] {
        let refusal = event(Kind::Refusal, reason, AT - 1, vec![]);
        let next = case(Some(vec![]), vec![refusal]).explain().next;
        assert_eq!(next.contains("new token"), is_advised, "{next}");
    }
}

#[test]
fn a_write_names_a_connection_that_has_left_and_not_returned() {
    // The open connection has begun 100 ms before the message.
    for (closed_at, is_named) in [(AT - 50, true), (AT - 150, false)] {
        let close = Event {
            connection: "1.3".parse().ok(),
            opened_at: Some(AT - 900),
            ..event(Kind::Close, "client_closed", closed_at, span(0, 4, 4))
        };
        let answer = case(Some(span(4, 5, 5)), vec![close]).explain();
        assert_eq!(answer.verdict, Written);
        assert_eq!(answer.notes.concat().contains("Connection 1.3"), is_named);
    }
}

#[test]
fn a_write_names_a_second_connection_that_came_too_late() {
    let gap = Event {
        connection: "1.3".parse().ok(),
        process: "g1".into(),
        previous: Some(at(4)),
        position: Some(at(5)),
        ..event(Kind::Gap, "expired", AT + 9, vec![])
    };
    for (can_resume, events, said) in [
        (true, vec![gap], Some("Written to 1 of 2 connections")),
        (false, vec![], Some("1.3 of this user subscribed after")),
        (true, vec![], None),
    ] {
        let mut case = case(Some(span(4, 5, 5)), events);
        let connections = &mut case.survey.replies[0].1.connections;
        let mut late = connections[0].clone();
        (late.id, late.opened_at, late.channels) = ("1.3".into(), AT + 5, span(5, 5, 5));
        late.channels[0].can_resume = can_resume;
        connections.push(late);
        let answer = case.explain();
        assert_eq!(answer.verdict, Written);
        assert_eq!(answer.next.contains("did not get it"), said.is_some());
        let all = answer.sentence + &answer.notes.concat();
        assert!(all.contains(said.unwrap_or("Written: ")), "{all}");
    }
}

#[test]
fn a_similar_name_is_offered_although_a_crash_may_have_lost_the_message() {
    let mut case = Case {
        located: Located::Absent {
            head: at(0),
            may_be_earlier: true,
        },
        has_crashed: true,
        ..case(Some(vec![]), vec![])
    };
    let evidence = &mut case.survey.replies[0].1;
    (evidence.started_at, evidence.similar) = (AT, vec!["private-news".into()]);
    let answer = case.explain();
    assert_eq!(answer.verdict, Unknown);
    assert!(answer.next.starts_with("Did you mean private-news?"));
}

#[test]
fn an_unknown_verdict_names_the_start_of_its_gateway() {
    let mut subscriptions = span(9, 9, 9);
    subscriptions[0].has_past = true;
    for (started_at, is_named) in [(AT, false), (AT + 1, true)] {
        let mut case = case(Some(subscriptions.clone()), vec![]);
        case.survey.replies[0].1.started_at = started_at;
        let sentence = case.explain().sentence;
        assert_eq!(sentence.contains("g1 has started"), is_named, "{sentence}");
    }
}

#[test]
fn an_empty_history_proves_nothing_after_a_crash() {
    for (has_crashed, expected) in [(false, NeverPublished), (true, Unknown)] {
        let located = Located::Absent {
            head: at(0),
            may_be_earlier: true,
        };
        let mut case = Case {
            located,
            has_crashed,
            ..case(None, vec![])
        };
        case.survey.replies[0].1.started_at = AT;
        assert_eq!(case.explain().verdict, expected);
    }
}

#[test]
fn the_largest_time_of_a_question_does_not_overflow() {
    let mut subscriptions = span(0, 9, 9);
    subscriptions[0].since = Some(AT);
    let mut case = case(Some(subscriptions), vec![]);
    case.located = Located::Possible(Target {
        at: Some(u64::MAX),
        ..Target::default()
    });
    assert_eq!(case.explain().verdict, Unknown);
}

#[test]
fn a_client_that_resumes_does_not_get_what_was_not_kept() {
    for (since, expected) in [(AT - 1, Written), (AT + 1, Unknown)] {
        let mut subscriptions = span(4, 5, 5);
        (subscriptions[0].can_resume, subscriptions[0].since) = (true, Some(since));
        let mut case = case(Some(subscriptions), vec![]);
        case.located = Located::Possible(Target {
            position: Some(at(5)),
            at: Some(AT),
            is_skipped: true,
            ..Target::default()
        });
        assert_eq!(case.explain().verdict, expected);
    }
}

#[test]
fn a_trace_reports_what_it_lacks_and_ends() {
    let mut events = vec![Event::default(); TRACED_MAX + 1];
    events.push(event(Kind::Close, "terminated", AT, vec![]));
    let mut survey = Survey::default();
    survey.add(
        "g1".into(),
        Evidence {
            events,
            left_out: 5,
            is_first: true,
            ..Evidence::default()
        },
        true,
    );
    let trace = survey.into_trace("7-1-0".parse().unwrap(), TRACE_MS_MAX);
    assert_eq!(
        (trace.left_out, trace.notes.len(), trace.ended),
        (7, 1, true)
    );
    assert_eq!(trace.events.last().unwrap().kind, Kind::Close);
}
