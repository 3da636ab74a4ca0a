//! The live traces of one process.
//!
//! A trace is a lease. The first poll starts it, and each poll takes its events and renews it. So no
//! message has to end a trace, and the process that an operator asks keeps no state. A poll that is
//! repeated with the same number gets the same batch again.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Event, Kind, Subject};
use crate::time::Timestamp;

/// A trace ends this long after its last poll.
pub const LEASE: Duration = Duration::from_secs(10);
/// Most traces in one process.
pub const TRACES_MAX: usize = 16;
/// Most events of one kind that a trace takes in a second. So deliveries do not displace a close.
pub const EVENTS_PER_S: u32 = 100;
/// Most bytes of one kind that wait for a poll.
const KIND_BYTES_MAX: usize = 192 << 10;

/// A request for the next events of a trace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Poll {
    /// A random number that identifies the trace.
    pub trace: u64,
    /// Counts the polls of the trace from 0.
    pub number: u64,
    /// What is traced.
    pub subject: Subject,
}

/// The events between two polls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    /// The oldest first.
    pub events: Vec<Event>,
    /// The number of events above the limits.
    pub left_out: u64,
    /// Whether the trace has begun in this process with this poll.
    pub is_first: bool,
}

/// The traces, by their numbers.
#[derive(Debug, Default)]
pub struct Traces(BTreeMap<u64, Trace>);

#[derive(Debug)]
struct Trace {
    poll: Poll,
    polled_at: Timestamp,
    sent: Batch,
    next: Batch,
    usage: BTreeMap<Kind, Usage>,
}

#[derive(Debug, Default)]
struct Usage {
    second: u64,
    /// In that second.
    events: u32,
    /// Since the last poll.
    bytes: usize,
}

impl Traces {
    /// Starts or renews a trace. `None`: there are too many, or its number has another subject.
    pub fn poll(&mut self, now: Timestamp, poll: &Poll) -> Option<Batch> {
        self.expire(now);
        if self.0.len() >= TRACES_MAX && !self.0.contains_key(&poll.trace) {
            return None;
        }
        let trace = self.0.entry(poll.trace).or_insert_with(|| Trace {
            poll: poll.clone(),
            polled_at: now,
            sent: Batch {
                is_first: true,
                ..Batch::default()
            },
            next: Batch::default(),
            usage: BTreeMap::new(),
        });
        if trace.poll.subject != poll.subject {
            return None;
        }
        trace.polled_at = now;
        if poll.number > trace.poll.number {
            trace.poll.number = poll.number;
            trace.sent = std::mem::take(&mut trace.next);
            trace.usage.values_mut().for_each(|usage| usage.bytes = 0);
        }
        Some(trace.sent.clone())
    }

    /// Adds an event to each trace that it concerns.
    pub fn offer(&mut self, now: Timestamp, event: &Event) {
        for trace in self.0.values_mut() {
            if !trace.poll.subject.has(event) {
                continue;
            }
            // When the client connected, its user was not known.
            if let (Subject::User(_, user), Kind::Identify) = (&trace.poll.subject, event.kind)
                && event.users.last() == Some(user)
            {
                let (kind, at) = (Kind::Connect, event.opened_at.unwrap_or(event.at));
                trace.push(
                    now,
                    &Event {
                        kind,
                        at,
                        ..event.clone()
                    },
                );
            }
            trace.push(now, event);
        }
    }

    /// Ends the traces that are no longer polled.
    pub fn expire(&mut self, now: Timestamp) {
        self.0.retain(|_, trace| now.since(trace.polled_at) < LEASE);
    }

    /// What is traced.
    pub fn subjects(&self) -> impl Iterator<Item = &Subject> {
        self.0.values().map(|trace| &trace.poll.subject)
    }
}

impl Trace {
    fn push(&mut self, now: Timestamp, event: &Event) {
        let usage = self.usage.entry(event.kind).or_default();
        if std::mem::replace(&mut usage.second, now.0 / 1_000) != usage.second {
            usage.events = 0;
        }
        if usage.events >= EVENTS_PER_S || usage.bytes >= KIND_BYTES_MAX {
            self.next.left_out += 1;
            return;
        }
        let mut event = event.clone();
        event.shorten();
        usage.events += 1;
        usage.bytes += event.bytes();
        self.next.events.push(event);
    }
}
