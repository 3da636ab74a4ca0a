use std::sync::Arc;

use proto::console::Subject;
use proto::content::Content;
use proto::message::HistoryPage;
use proto::position::{Epoch, Offset, Position};
use proto::publication::{Body, Publication};
use proto::shard::Fence;
use proto::time::UnixTime;

use super::search::{Located, Search, Target};
use super::verdict::Case;
use super::*;
use crate::wire::admin_request::Wanted;
use crate::wire::api::console::Verdict::{self, *};
use crate::wire::api::console::{Event, Kind, Operation, Subscription};
use crate::wire::entry::{Entry, EventDetails};

mod advice;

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
fn a_subscription_that_outlasts_a_time_proves_no_write_during_an_outage() {
    let outage = |lasted_ms, is_over| EventDetails::Outage {
        cause: String::new(),
        lasted_ms,
        is_over,
    };
    let gone = |name: &str| EventDetails::GatewayGone(name.parse().unwrap());
    for (began_at, what, expected) in [
        (AT + 2_000, outage(25_000, true), Unknown),
        (AT - 20_000, outage(10_000, false), Unknown),
        (AT - 20_000, outage(10_000, true), Written),
        (AT + 15_000, outage(25_000, true), Written),
        (AT + 3_000, gone("g1"), Unknown),
        (AT + 3_000, gone("g2"), Written),
    ] {
        let mut channels = span(0, 4, 4);
        (channels[0].since, channels[0].last_at) = (Some(AT - 60_000), Some(AT - 500));
        let mut end = event(Kind::Close, "client_closed", AT + 20_000, channels);
        end.process = "g1".into();
        let mut case = case(None, vec![end]);
        case.wanted = Wanted::Nearest {
            at: AT,
            within: 1_000,
        };
        case.located = Located::Possible(Target {
            at: Some(AT),
            not_after: Some(at(9)),
            ..Target::default()
        });
        case.journal.push(Entry {
            at: UnixTime(began_at * 1_000),
            what,
        });
        assert_eq!(case.clone().explain().verdict, expected, "{case:?}");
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
fn no_page_is_blamed_for_a_sleeping_phone_or_a_stream_without_a_token() {
    let silent = |at| {
        case(
            None,
            vec![event(Kind::Close, "pong_missing", at, span(0, 9, 9))],
        )
        .explain()
    };
    assert!(silent(AT + 60_000).sentence.contains("stopped answering"));
    assert_eq!(
        [AT + 60_000, AT + 600_000].map(|at| silent(at).verdict),
        [Unknown, Written]
    );
    let mut beside = case(Some(vec![]), vec![]);
    beside.survey.replies[0].1.unidentified = vec![Connection {
        channels: span(0, 9, 9),
        ..Connection::default()
    }];
    let sentence = beside.explain().sentence;
    assert!(
        sentence.starts_with("Written to a connection without a known user"),
        "{sentence}"
    );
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
fn a_slow_clock_does_not_hide_that_a_gateway_has_started_after_the_message() {
    let mut absent = case(None, vec![]);
    let evidence = &mut absent.survey.replies[0].1;
    (evidence.started_at, evidence.at) = (AT + 500 - 3_000, Some(absent.now - 3_000));
    assert_eq!(absent.explain().verdict, Unknown);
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
    banned.survey.replies[0].1.restrictions = Some(crate::wire::api::revoking::Restrictions {
        members_can_return: false,
        issued_before: None,
        blocked_until: Some(AT / 1_000 + 60),
    });
    assert!(banned.explain().next.contains("--unblock"));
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
fn a_channel_survives_a_crash_only_in_a_whole_log() {
    for (is_durable, is_log_truncated, survives) in [
        (true, false, true),
        (true, true, false),
        (false, false, false),
    ] {
        let namespaces = Namespaces::default().durable_by_default(is_durable);
        assert_eq!(
            survives_crash(&namespaces, &key(), is_log_truncated),
            survives
        );
    }
}

#[test]
fn a_time_in_the_future_has_no_verdict() {
    for (ahead_ms, is_named) in [(5_000, false), (7_200_000, true)] {
        let time = AT + 1_000 + ahead_ms;
        let absent = Located::Absent {
            head: at(9),
            may_be_earlier: false,
        };
        let dated = Located::Possible(Target {
            at: Some(time),
            ..Target::default()
        });
        for located in [absent, dated] {
            let answer = Case {
                wanted: Wanted::Nearest {
                    at: time,
                    within: 60_000,
                },
                located,
                ..case(None, vec![])
            }
            .explain();
            assert_eq!(answer.verdict == Unknown, is_named, "{answer:?}");
            assert_eq!(answer.sentence.contains("2 h in the future"), is_named);
            assert_eq!(answer.next.contains("zone"), is_named);
        }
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
