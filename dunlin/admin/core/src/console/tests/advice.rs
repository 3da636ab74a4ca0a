//! The notes and the next step beside a verdict.

use proto::id::{GatewayRef, Incarnation};

use super::*;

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
        ("private-user.fay", "private-private-user.fay", true),
        ("private-user.fay", "private-user.undefined", true),
        ("private-user.fay", "private-user.Fay", true),
        ("private-room.lobby", "private-room.loby", true),
        ("private-user.fay", "private-user.fay", false),
        ("private-user.fay", "private-user.kay", false),
        ("private-user.fay", "user.kay", false),
        ("private-user.fay", "private-users.kay", false),
        ("private-user.fay", "user.fay", true),
        ("order-17.items", "order-18.items", false),
        ("orders", "orders", false),
    ] {
        let mut case = case(Some(span(4, 5, 5)), vec![]);
        case.key.channel = asked.parse().unwrap();
        case.subject = Subject::User(key().app, "fay".into());
        let publishes = vec![(published.parse().unwrap(), AT + 1)];
        case.survey.replies[0]
            .1
            .add_publishes(&case.subject, &case.key, publishes);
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
fn the_latest_departure_of_a_gateway_is_named_also_after_a_write() {
    for open in [Some(span(4, 5, 5)), None] {
        let mut case = case(open, vec![]);
        case.journal.extend(
            [("g2", 40_000), ("g3", 5_000)].map(|(name, before_ms)| Entry {
                at: UnixTime((AT - before_ms) * 1_000),
                what: EventDetails::GatewayGone(name.parse().unwrap()),
            }),
        );
        let next = case.explain().next;
        assert!(
            next.starts_with("Gateway g3 left the cluster 6 s ago."),
            "{next}"
        );
    }
}

#[test]
fn a_refusal_soon_after_a_guessed_time_is_named() {
    for (at, is_named) in [(AT - 4_000, true), (AT - 61_000, false)] {
        let answer = Case {
            wanted: Wanted::Nearest { at, within: 60_000 },
            located: Located::Possible(Target {
                at: Some(at),
                ..Target::default()
            }),
            ..case(
                None,
                vec![event(Kind::Refusal, "expired_token", AT, vec![])],
            )
        }
        .explain();
        assert_eq!(
            answer
                .notes
                .concat()
                .contains("was refused (expired_token)"),
            is_named
        );
    }
}

#[test]
fn a_recent_start_is_named_for_a_user_without_a_record() {
    for (before_ms, is_named) in [(2_000, true), (60_000, false)] {
        let mut case = case(None, vec![]);
        case.survey.replies[0].1.started_at = AT - before_ms;
        assert_eq!(
            case.explain().notes.concat().contains("g1 started"),
            is_named
        );
    }
}

#[test]
fn a_refused_publish_is_the_next_step() {
    let mut case = case(None, vec![]);
    case.located = Located::Absent {
        head: at(0),
        may_be_earlier: false,
    };
    case.survey.replies[0].1.refused_publishes =
        vec![event(Kind::Refusal, "too_large", AT, vec![])];
    assert!(case.explain().next.starts_with("Correct the cause"));
}

#[test]
fn a_client_that_left_without_a_new_token_is_told_apart() {
    for (message, is_advised) in [(proto::console::TOKEN_NOT_RENEWED, true), ("", false)] {
        let close = event(Kind::Close, "", AT - 1, span(0, 4, 4)).because("client_closed", message);
        let answer = case(None, vec![close]).explain();
        assert_eq!(answer.verdict, NotConnected);
        assert_eq!(answer.sentence.contains("not renewed"), is_advised);
        assert_eq!(answer.next.contains("no new token"), is_advised);
    }
}

#[test]
fn a_write_names_an_open_connection_without_the_channel() {
    let end = |kind, reason, at| Event {
        connection: "1.3".parse().ok(),
        ..event(kind, reason, at, span(0, 4, 4))
    };
    for (is_open, events, is_named) in [
        (true, vec![], true),
        (true, vec![end(Kind::Unsubscribe, "", AT - 1)], true),
        // Its client has come back as the other connection.
        (false, vec![end(Kind::Close, "client_gone", AT + 1)], false),
    ] {
        let mut case = case(Some(span(4, 5, 5)), events);
        let connections = &mut case.survey.replies[0].1.connections;
        let mut other = connections[0].clone();
        (other.id, other.channels) = ("1.3".into(), vec![]);
        connections.extend(is_open.then_some(other));
        let answer = case.explain();
        assert_eq!(answer.verdict, Written);
        let notes = answer.notes.concat();
        assert_eq!(notes.contains("1.3 of this user was open"), is_named);
    }
}

#[test]
fn a_position_alone_is_not_called_an_expired_message() {
    let mut case = case(Some(vec![]), vec![]);
    case.located = Located::Possible(Target {
        position: Some(at(1)),
        ..Target::default()
    });
    case.survey.replies[0].1.similar = vec!["private-news".into()];
    let answer = case.explain();
    assert!(answer.sentence.contains("or it has had none"), "{answer:?}");
    assert!(answer.next.starts_with("Did you mean private-news?"));
}

#[test]
fn a_write_names_the_positions_between_two_subscriptions() {
    for (from, said) in [(3, None), (4, Some("Position 4 came")), (2, None)] {
        let close = Event {
            connection: "1.3".parse().ok(),
            ..event(Kind::Close, "client_closed", AT - 200, span(0, 3, 3))
        };
        let answer = case(Some(span(from, 5, 5)), vec![close]).explain();
        assert_eq!(answer.verdict, Written);
        assert_eq!(answer.next.contains("its position"), said.is_some());
        assert!(answer.notes.concat().contains(said.unwrap_or_default()));
    }
}

#[test]
fn a_later_subscription_has_only_what_follows_its_start() {
    for (from, expected, words) in [
        (5, NotConnected, "no connection"),
        (4, Unknown, "subscribed 6 s after"),
    ] {
        let mut subscriptions = span(from, 5, 5);
        (subscriptions[0].can_resume, subscriptions[0].since) = (true, Some(AT));
        let time = AT - 6_000;
        let answer = Case {
            wanted: Wanted::Nearest {
                at: time,
                within: 60_000,
            },
            located: Located::Possible(Target {
                at: Some(time),
                not_after: Some(at(5)),
                ..Target::default()
            }),
            ..case(Some(subscriptions), vec![])
        }
        .explain();
        assert_eq!(answer.verdict, expected);
        assert!(answer.sentence.contains(words), "{answer:?}");
        assert_eq!(answer.next.contains("position"), expected == Unknown);
    }
}

fn end_of_g2(event: GatewayEvent, at: u64, leave_within_s: Option<u32>) -> Entry {
    Entry {
        at: UnixTime(at * 1_000),
        what: EventDetails::Gateway {
            gateway: GatewayRef {
                id: "g2".parse().unwrap(),
                incarnation: Incarnation(1),
            },
            rebirths: 0,
            event,
            clients: crate::wire::messages::Clients {
                leave_within_s,
                ..Default::default()
            },
        },
    }
}

#[test]
fn a_stopped_gateway_is_a_doubt_only_for_the_time_of_its_drain() {
    for (ago_s, leave_within_s, expected) in [
        (40, Some(15), Unknown),
        (50, Some(15), NotConnected),
        (50, None, Unknown),
        (400, None, NotConnected),
        (400, Some(600), Unknown),
    ] {
        let mut case = case(None, vec![]);
        let at = AT - ago_s * 1_000;
        (case.journal).push(end_of_g2(GatewayEvent::Stopped, at, leave_within_s));
        let answer = case.explain();
        assert_eq!(answer.verdict, expected, "{ago_s} {leave_within_s:?}");
    }
}

#[test]
fn a_client_that_does_not_resume_is_not_promised_the_message() {
    for (can_resume, words) in [(true, "only a client that"), (false, "does not resume")] {
        let mut subscriptions = span(9, 9, 9);
        subscriptions[0].can_resume = can_resume;
        let mut case = case(Some(subscriptions), vec![]);
        (case.journal).push(end_of_g2(GatewayEvent::Failed, AT + 1, None));
        let answer = case.explain();
        assert!(answer.next.contains(words), "{answer:?}");
    }
}

#[test]
fn a_silent_gateway_is_not_said_to_have_ended_and_hides_no_record() {
    for (end, words) in [
        (GatewayEvent::Failed, "fallen silent"),
        (GatewayEvent::Stopped, "has ended"),
    ] {
        let close = event(Kind::Close, "client_closed", AT - 1, span(0, 4, 4));
        let mut case = case(None, vec![close]);
        case.journal.push(end_of_g2(end, AT + 1, None));
        let answer = case.explain();
        assert_eq!(answer.verdict, Unknown);
        assert!(answer.sentence.contains(words), "{answer:?}");
        assert!(answer.sentence.contains("client_closed"), "{answer:?}");
        let may_hang = end == GatewayEvent::Failed;
        assert_eq!(answer.next.contains("only hangs"), may_hang);
    }
}
