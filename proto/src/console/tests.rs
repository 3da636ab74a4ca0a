use std::collections::BTreeSet;

use super::record::{BYTES_MAX, Horizon, Record};
use super::traces::{EVENTS_PER_S, LEASE, Poll, TRACES_MAX, Traces};
use super::*;
use crate::time::Timestamp;

const NOW: Timestamp = Timestamp(1_000);

fn app(id: &str) -> AppId {
    id.parse().unwrap()
}

fn refusal(id: &str, reason: &'static str, at: u64) -> Box<Event> {
    Box::new(Event {
        at,
        app: Some(app(id)),
        channel: Some("ü".repeat(5_000).into()),
        ..Event::refusal(Operation::Subscribe, reason, "no")
    })
}

fn poll(trace: u64, number: u64) -> Poll {
    let subject = Subject::All;
    Poll {
        trace,
        number,
        subject,
    }
}

#[test]
fn a_flood_displaces_no_other_reason_and_no_other_app() {
    let mut record = Record::default();
    record.insert(refusal("a", "rare", 1));
    record.insert(refusal("b", "flood", 2));
    (3..20_003).for_each(|at| record.insert(refusal("a", "flood", at)));
    let (groups, _) = record.errors(None, 9);
    let seen: Vec<_> = groups
        .iter()
        .map(|group| (group.count, group.examples[0].at))
        .collect();
    assert_eq!(seen, [(20_000, 20_002), (1, 2), (1, 1)]);
    assert!(record.horizon(&app("a")).refusals > Some(10_000));
    assert_eq!(record.horizon(&app("b")), Horizon::default());
}

#[test]
fn floods_of_many_reasons_and_apps_stay_within_the_limit() {
    let mut record = Record::default();
    record.insert(refusal("a", "rare", 0));
    for at in 0..20_000 {
        let reason = ["a", "b", "c", "d", "e"][at % 5];
        record.insert(refusal(&format!("app-{at}"), reason, at as u64));
        assert!(record.bytes <= BYTES_MAX);
    }
    let kept = record.find(&Subject::All, BTreeSet::new());
    assert_eq!(
        kept.iter().map(|event| event.bytes()).sum::<usize>(),
        record.bytes
    );
    assert_eq!(record.errors(Some(&app("a")), 9).0[0].examples.len(), 1);
    assert!(record.horizon(&app("app-9000")).refusals.is_some());
}

#[test]
fn a_refusal_before_the_sign_in_belongs_to_the_user() {
    let mut record = Record::default();
    let mut event = refusal("a", "early", 1);
    event.connection = "1.2".parse().ok();
    record.insert(event.clone());
    let found = |record: &Record, id| {
        record
            .find(&Subject::User(app(id), "42".into()), BTreeSet::new())
            .len()
    };
    assert_eq!(found(&record, "a"), 0);
    (event.kind, event.users) = (Kind::Close, vec!["42".into()]);
    record.insert(event);
    assert_eq!((found(&record, "a"), found(&record, "b")), (2, 0));
}

#[test]
fn a_message_keeps_no_token_and_no_signature() {
    let message = format!(
        "of é?token=e30.e30.{}&auth=key:{}",
        "A".repeat(43),
        "f".repeat(64)
    );
    let event = Event::refusal(Operation::Publish, "bad_signature", &message);
    assert_eq!(event.message.as_deref(), Some("of é?token=…&auth=key:…"));
}

#[test]
fn an_event_of_mastodon_has_no_content() {
    let data = |app| {
        let channel = "news".parse().unwrap();
        let event = Event::in_channel(Kind::Delivery, &ChannelKey { app, channel });
        event.with_content(&Content::new("update", "text")).data
    };
    assert_eq!(
        (data(app("a")), data(mastodon::app())),
        (Some("text".into()), None)
    );
}

#[test]
fn a_redacted_channel_names_no_user() {
    let timeline = mastodon::channel("system:42").unwrap();
    for (app, name) in [
        ("a", "#server-to-user-42"),
        ("a", "personal:#42"),
        (mastodon::app().as_str(), timeline.as_str()),
    ] {
        let mut name = name.into();
        hide_user(app, &mut name);
        assert!(!name.contains("42"), "{name}");
    }
}

#[test]
fn a_trace_counts_what_exceeds_its_rate_and_keeps_other_kinds() {
    let mut traces = Traces::default();
    traces.poll(NOW, &poll(1, 0));
    (0..EVENTS_PER_S + 7).for_each(|_| traces.offer(NOW, &Event::default()));
    traces.offer(NOW, &refusal("a", "rare", 1));
    let batch = traces.poll(NOW, &poll(1, 1)).unwrap();
    assert_eq!(
        (batch.left_out, batch.events.last().unwrap().kind),
        (7, Kind::Refusal)
    );
    assert_eq!(
        traces.poll(NOW, &poll(1, 1)),
        Some(batch),
        "a repeated poll"
    );
    assert_eq!(traces.poll(NOW, &poll(1, 2)), Some(Default::default()));
}

#[test]
fn traces_are_limited_and_end_without_polls() {
    let mut traces = Traces::default();
    let started = (0..99).filter_map(|trace| traces.poll(NOW, &poll(trace, 0)));
    assert_eq!(started.count(), TRACES_MAX);
    assert!(traces.poll(NOW + LEASE, &poll(0, 1)).unwrap().is_first);
    assert_eq!(traces.subjects().count(), 1);
}
