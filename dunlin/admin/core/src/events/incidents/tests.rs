use std::collections::VecDeque;

use super::*;
use crate::events::journal::{Journal, Observation, Recorder};
use crate::world::{before, event};

fn summaries(journal: &Journal) -> Vec<String> {
    let told = from_journal(journal.entries()).into_iter();
    told.map(|incident| format!("{} {}", incident.text, incident.more))
        .collect()
}

#[test]
fn the_death_of_a_leader_is_one_incident_with_all_its_steps() {
    let (mut recorder, mut journal) = (Recorder::new("a".parse().unwrap()), Journal::default());
    let mut observe = |secs, events: &VecDeque<_>, leader: &str, one_copy| {
        let seen = Observation {
            events,
            leader: leader.parse().ok(),
            one_copy,
            gateways_gone: Vec::new(),
            has_bus: true,
        };
        recorder.observe(
            before(secs),
            seen,
            |_| Some(Duration::from_millis(2_500)),
            &mut journal,
        )
    };
    let mut events = VecDeque::new();
    assert!(!observe(60, &events, "c", 0));
    assert!(observe(32, &events, "", 0));
    assert!(observe(31, &events, "b", 0));
    events.extend(["b", "a"].map(|to| event(EventKind::FailedOver, "c", to, 30)));
    assert!(observe(30, &events, "b", 8));
    assert!(!observe(29, &events, "b", 3));
    assert!(observe(24, &events, "b", 0));
    assert_eq!(
        summaries(&journal),
        ["c failed. a and b took over 8 shards. The failover took 2.5 s."]
    );
    let incident = &from_journal(journal.entries())[0];
    let steps: Vec<_> = incident
        .steps
        .iter()
        .map(|step| (step.after_ms, step.text.as_str()))
        .collect();
    assert_eq!(
        steps,
        [
            (0, "The last beat of c arrived."),
            (500, "The nodes lost their leader."),
            (1_500, "b became the leader."),
            (2_500, "a and b took over 8 shards."),
            (8_500, "All shards have two copies again."),
        ]
    );
    assert_eq!(
        (incident.served_after_ms, incident.protected_after_ms),
        (Some(2_500), Some(8_500))
    );
}

#[test]
fn moves_belong_to_the_drain_or_the_start_that_caused_them() {
    let mut journal = Journal::default();
    let what = EventDetails::Acted {
        by: "on-call".into(),
        did: "drained c".into(),
        subject: "c".into(),
    };
    journal.add(Entry {
        at: before(500),
        what,
    });
    for (kind, from, to, secs) in [
        (EventKind::Drains, "c", "", 499),
        (EventKind::Moved, "c", "a", 498),
        (EventKind::Moved, "c", "b", 498),
        (EventKind::Moved, "c", "a", 497),
        (EventKind::Started, "", "c", 490),
        (EventKind::Moved, "a", "c", 489),
        (EventKind::Moved, "a", "b", 9),
    ] {
        journal.add_event(&event(kind, from, to, secs));
    }
    assert_eq!(
        summaries(&journal),
        [
            "4 shards moved to b. ",
            "c started. 4 shards moved to c.",
            "on-call drained c. 12 shards moved to a and b.",
        ]
    );
}
