//! Records each outage as one entry of the journal, with its cause and its length. A node knows
//! its own conditions, and the [notices](crate::events::notices) of the other processes.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::condition::Depth;
use proto::time::UnixTime;

use crate::events::journal::Journal;
use crate::events::notices::OUTAGE;
use crate::wire::entry::{Entry, EventDetails};
use crate::wire::messages::Outage;

/// Most processes whose outages are known.
const PROCESSES_MAX: usize = 1_024;
/// An outage that returns within this time, with the same cause, is the same one.
const SAME: Duration = Duration::from_secs(20);
/// A symptom that begins this soon after an outage belongs to it: requests time out late.
const AFTERMATH: Duration = Duration::from_secs(5);
/// How often the length of a lasting outage is recorded, in case this process ends first.
pub(crate) const UPDATE_MS: u64 = 10_000;

/// The outages that a node knows of.
#[derive(Debug, Default)]
pub struct Outages {
    /// By process, with the time of the notice.
    reported: BTreeMap<String, (UnixTime, Outage)>,
    latest: Option<OpenOutage>,
}

#[derive(Debug)]
struct OpenOutage {
    cause: Outage,
    seen_at: UnixTime,
    entry: Entry,
}

impl Outages {
    /// Takes what a process reports.
    pub fn receive(&mut self, now: UnixTime, from: &str, outage: Option<Outage>) {
        self.reported.remove(from);
        if let Some(outage) = outage.filter(|_| self.reported.len() < PROCESSES_MAX) {
            self.reported.insert(from.into(), (now, outage));
        }
    }

    /// Has to be called once a second. Returns whether the journal has changed.
    pub fn record(&mut self, now: UnixTime, journal: &mut Journal) -> bool {
        self.reported
            .retain(|_, (at, _)| now.since(*at) <= 3 * OUTAGE);
        let reported = self.reported.values();
        let seen_at = reported.clone().map(|(at, _)| *at).max();
        let began = |(at, outage): &(UnixTime, Outage)| {
            at.0.saturating_sub(outage.lasted_s.saturating_mul(1_000_000))
        };
        let began = reported.clone().map(began).min().map(UnixTime);
        let deepest = reported
            .map(|(_, outage)| outage)
            .min_by_key(|outage| outage.depth);
        if let Some(((cause, began), seen_at)) = deepest.zip(began).zip(seen_at) {
            let continues = |spell: &OpenOutage| {
                let is_over =
                    matches!(spell.entry.what, EventDetails::Outage { is_over: true, .. });
                let pause = began.since(spell.seen_at);
                !is_over
                    || spell.cause.summary == cause.summary && pause <= SAME
                    || cause.depth == Depth::Symptom && pause <= AFTERMATH
            };
            let earlier = self.latest.as_ref().map(|spell| spell.seen_at);
            let spell = self.latest.take().filter(continues);
            let spell = self.latest.insert(spell.unwrap_or_else(|| OpenOutage {
                cause: cause.clone(),
                seen_at,
                entry: Entry {
                    at: began.max(earlier.unwrap_or(began)),
                    what: EventDetails::Protected,
                },
            }));
            spell.seen_at = seen_at;
            if cause.depth < spell.cause.depth {
                spell.cause = cause.clone();
            }
        }
        let is_over = seen_at.is_none();
        (self.latest.as_mut()).is_some_and(|spell| spell.write(is_over, journal))
    }
}

impl OpenOutage {
    fn write(&mut self, is_over: bool, journal: &mut Journal) -> bool {
        let lasted_ms = self.seen_at.since(self.entry.at).as_millis() as u64;
        let what = EventDetails::Outage {
            cause: self.cause.summary.clone(),
            lasted_ms: if is_over {
                lasted_ms
            } else {
                lasted_ms - lasted_ms % UPDATE_MS
            },
            is_over,
        };
        if what == self.entry.what {
            return false;
        }
        journal.remove(&self.entry);
        self.entry.what = what;
        journal.add(self.entry.clone());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::events::incidents::from_journal;

    /// Each text is what one process reports in one second: a symptom, a cause, or nothing.
    fn told(seconds: &str) -> Vec<String> {
        let (mut outages, mut journal) = (Outages::default(), Journal::default());
        for (second, report) in (100..).zip(seconds.chars()) {
            let outage = |depth, summary: &str| Outage {
                depth,
                summary: summary.into(),
                lasted_s: 0,
            };
            let now = UnixTime(second * 1_000_000);
            match report {
                's' => outages.receive(now, "g1", Some(outage(Depth::Symptom, "Requests fail"))),
                'c' => outages.receive(now, "g1", Some(outage(Depth::Cause, "A disk is full"))),
                '.' => outages.receive(now, "g1", None),
                _ => {}
            }
            outages.record(now, &mut journal);
        }
        let incidents = from_journal(journal.entries()).into_iter().rev();
        incidents
            .map(|told| format!("{} {}", told.text, told.more))
            .collect()
    }

    #[test]
    fn an_outage_is_one_event_with_its_deepest_cause_and_its_length() {
        assert_eq!(told("..."), [""; 0]);
        assert_eq!(
            told("ssccc..ss.."),
            ["Outage: A disk is full. It lasted 8 s."]
        );
        assert_eq!(
            told("sssssssssssss"),
            ["Outage: Requests fail. It has lasted at least 10 s, and no end is recorded."]
        );
    }

    #[test]
    fn a_later_outage_with_another_cause_is_an_event_of_its_own() {
        assert_eq!(
            told("ccc......ss."),
            [
                "Outage: A disk is full. It lasted 2 s.",
                "Outage: Requests fail. It lasted 1 s."
            ]
        );
    }

    #[test]
    fn an_outage_ends_with_the_notices_of_its_process() {
        assert_eq!(
            told("sss     cccc."),
            [
                "Outage: Requests fail. It lasted 2 s.",
                "Outage: A disk is full. It lasted 3 s."
            ]
        );
    }
}
