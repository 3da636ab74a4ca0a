//! Completes a journal from that of another node. Each node notices an event at its own time, so
//! times cannot tell which events a journal lacks. Failures of owners have a fence for that.

use std::ops::Range;
use std::time::Duration;

use proto::id::NodeId;
use proto::time::UnixTime;

use super::{Entry, EventDetails, Journal, PASSED_ON_FOR};
use crate::wire::messages::AdminMessage;

/// Nodes usually notice an event within this time of each other, in microseconds.
const SPREAD_US: u64 = 250_000;
/// Without fences, equal changes of owners are the same event if they are this close.
const SAME_CHANGE: Duration = Duration::from_secs(60);
/// The pause before each request. If several nodes start together, the first answer can come from
/// one that has not noticed a failure yet.
const PAUSES_S: [u64; 3] = [0, 1, 4];

/// The requests of a node for the events of its absence.
#[derive(Debug)]
pub struct Absence {
    after: UnixTime,
    requests: usize,
    asked_at: UnixTime,
}

impl Absence {
    /// Takes the journal as it was stored, before the node has added to it.
    pub fn after(stored: &Journal) -> Self {
        let last = stored.0.last();
        Self {
            after: UnixTime(last.map_or(0, |entry| entry.at.0.saturating_add(SPREAD_US))),
            requests: 0,
            asked_at: UnixTime(0),
        }
    }

    /// The next request, if it is due. Repetitions ask only for failures.
    pub fn request(
        &mut self,
        now: UnixTime,
        started: UnixTime,
        by: &NodeId,
        from: &NodeId,
    ) -> Option<AdminMessage> {
        if now.since(self.asked_at).as_secs() < *PAUSES_S.get(self.requests)? {
            return None;
        }
        (self.requests, self.asked_at) = (self.requests + 1, now);
        Some(AdminMessage::Recall {
            by: by.clone(),
            from: from.clone(),
            after: std::mem::replace(&mut self.after, started),
            before: started,
            reads_notices: true,
            reads_fences: true,
        })
    }
}

impl Journal {
    /// The answer to [`AdminMessage::Recall`]. A node that reads fences also gets all recent failures.
    pub fn recall(
        &self,
        absence: Range<UnixTime>,
        reads_notices: bool,
        reads_fences: bool,
    ) -> Vec<Entry> {
        let is_recent_failure =
            |entry: &Entry| entry.fence().is_some() && absence.end.since(entry.at) < PASSED_ON_FOR;
        (self.0.iter())
            .filter(|entry| absence.contains(&entry.at) || reads_fences && is_recent_failure(entry))
            .filter(|entry| reads_notices || !entry.is_noticed())
            .cloned()
            .collect()
    }

    /// Adds the entries of another journal that this one lacks.
    pub fn merge(&mut self, entries: &[Entry]) {
        let new = Vec::from_iter(entries.iter().filter(|entry| !self.knows(entry)));
        new.into_iter().for_each(|entry| self.add(entry.clone()));
    }

    /// Whether a failure or an outage is here, as any node has noticed it. One fence can have several
    /// entries, so ask for all of them before adding the first.
    pub(super) fn knows(&self, entry: &Entry) -> bool {
        self.0.iter().any(|own| is_same_event(own, entry))
    }
}

fn is_same_event(one: &Entry, other: &Entry) -> bool {
    if let (Some(one), Some(other)) = (one.fence(), other.fence()) {
        return one == other;
    }
    let (first, second) = match one.at <= other.at {
        true => (one, other),
        false => (other, one),
    };
    let apart = second.at.since(first.at);
    match (&first.what, &second.what) {
        (EventDetails::Outage { lasted_ms, .. }, EventDetails::Outage { .. }) => {
            apart <= Duration::from_millis(*lasted_ms)
        }
        _ => {
            apart < SAME_CHANGE
                && first
                    .takeover()
                    .is_some_and(|it| Some(it) == second.takeover())
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use proptest::prelude::*;
    use proto::inspection::{EventInfo, EventKind};

    use super::*;
    use crate::events::journal::{Observation, Recorder};
    use crate::world::event;

    const NEVER: Range<UnixTime> = UnixTime(0)..UnixTime(0);

    fn loss(from: &str, fence: u64, secs: u64) -> EventInfo {
        EventInfo {
            version: fence,
            ..event(EventKind::StateLost, from, "n1", secs)
        }
    }

    fn without_fences(journal: &Journal) -> Journal {
        Journal::decode(&journal.encode().replace("\"fence\"", "\"unknown\"")).0
    }

    proptest! {
        /// In each step, a node notices its next fence or asks another node.
        #[test]
        fn each_loss_is_counted_once_whenever_nodes_start_and_ask(
            starts in [0..1_u64, 0..5, 0..5],
            steps in prop::collection::vec((0..3_usize, prop::option::of(0..3_usize), 0..200_u64), 0..20),
        ) {
            let mut journals: [Journal; 3] = Default::default();
            let mut nodes = starts.map(|first| (first..4, VecDeque::new(), Recorder::new("n".parse().unwrap())));
            let rest = [(0, None, 0); 4].into_iter().chain([(1, Some(0), 0), (2, Some(0), 0)]);
            for (node, asked, secs) in steps.into_iter().chain(rest) {
                let (fences, events, recorder) = &mut nodes[node];
                if let Some(asked) = asked {
                    let answer = journals[asked].recall(NEVER, true, true);
                    journals[node].merge(&answer);
                } else if let Some(fence) = fences.next() {
                    events.extend(["n2", "n3"].map(|from| loss(from, fence, secs)));
                    let seen = Observation { events, leader: None, one_copy: 1, gateways_gone: Vec::new(), has_bus: true };
                    recorder.observe(UnixTime(0), seen, |_| None, &mut journals[node]);
                }
            }
            prop_assert_eq!(journals.map(|journal| journal.0.len()), [8; 3]);
        }
    }

    #[test]
    fn a_release_without_fences_causes_no_duplicates() {
        let (mut own, mut other) = (Journal::default(), Journal::default());
        own.add_event(&loss("n2", 7, 501));
        other.add_event(&loss("n2", 7, 500));
        other.add_event(&loss("n2", 9, 10));
        assert_eq!(other.recall(NEVER, true, false), []);
        let late = UnixTime(loss("", 0, 0).at.0 + 3_500_000_000);
        assert_eq!(other.recall(late..late, true, true), other.0[1..]);
        assert_eq!(without_fences(&other).recall(NEVER, true, true), []);
        for (mut own, other) in [
            (without_fences(&own), other.clone()),
            (own, without_fences(&other)),
        ] {
            own.merge(other.entries());
            let times = Vec::from_iter(own.0.iter().map(|entry| entry.at));
            assert_eq!(times, [501, 10].map(|secs| loss("", 0, secs).at));
        }
    }

    #[test]
    fn outages_that_overlap_are_one() {
        let outage = |at_s: u64| Entry {
            at: UnixTime(at_s * 1_000_000),
            what: EventDetails::Outage {
                cause: "No leader".into(),
                lasted_ms: 5_000,
                is_over: true,
            },
        };
        let mut journal = Journal(vec![outage(20)]);
        journal.merge(&[10, 19, 21].map(outage));
        assert_eq!(journal.0, [10, 20].map(outage));
    }

    #[test]
    fn a_node_asks_once_for_its_absence_and_twice_more_for_failures() {
        let (at, what) = (UnixTime(0), EventDetails::Protected);
        let mut absence = Absence::after(&Journal(vec![Entry { at, what }]));
        let (started, name) = (UnixTime(10_000_000), "n".parse().unwrap());
        let requests = (10..60).filter_map(|second| {
            match absence.request(UnixTime(second * 1_000_000), started, &name, &name)? {
                AdminMessage::Recall { after, before, .. } => Some((second, before.0 - after.0)),
                _ => None,
            }
        });
        assert_eq!(
            Vec::from_iter(requests),
            [(10, 9_750_000), (11, 0), (15, 0)]
        );
    }
}
