//! Questions about single clients, and how the replies of several processes become one answer.
//!
//! ```text
//!   any process ── Inquiry ──▶ gateways: open connections, record, trace
//!               ◀─ Evidence ── nodes: webhooks of a trace
//! ```
//!
//! An inquiry is an [admin request](crate::wire::admin_request) that only reads, so a gateway may send it too. No owner
//! knows closed connections, or in which presence channels a user is. So all gateways are asked about
//! a user, and each answer names those that have not replied.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use proto::channel::ChannelKey;
use proto::console::record::EXAMPLES_MAX;
use proto::namespace::Namespaces;

use crate::wire::api::console::{Clients, Connection, Errors, Group, Trace, Unanswered};
use crate::wire::entry::{Entry, EventDetails, GatewayEvent};

pub mod bundle;
pub mod differences;
mod evidence;
pub mod rules;
pub mod search;
pub mod subscribers;
#[cfg(test)]
mod tests;
pub mod verdict;

pub use evidence::{Evidence, UNIDENTIFIED_MAX, prefixed_names};

/// Most connections, events or groups in a reply and in an answer.
pub const ROWS_MAX: usize = 200;
/// Most connections in a sample.
pub const SAMPLE_MAX: usize = 20;
/// Most events in one answer of a trace.
const TRACED_MAX: usize = 1_000;
/// By how much the clocks of two processes may differ.
const SKEW_MS: u64 = 5_000;
/// For how long a gateway tries to pass a publish to the owner.
const PUBLISHING_MS: u64 = 7_000;
/// A trace ends this long after its start.
const TRACE_MS_MAX: u64 = 15 * 60_000;
/// For how long a gateway that was declared dead may still have clients. One that only cannot send
/// even delivers what the shared link brings.
const DEAD_NAMED_MS: u64 = 5 * 60_000;

/// The replies to one inquiry, with the names of their processes.
#[derive(Debug, Clone, Default)]
pub struct Survey {
    pub replies: Vec<(String, Evidence)>,
    pub unanswered: Vec<Unanswered>,
}

/// All that the asking process knows about a trace. The operator's program keeps it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Cursor {
    pub trace: u64,
    pub number: u64,
    /// Milliseconds since 1970.
    pub started_at: u64,
}

impl Survey {
    /// Adds a reply. `may_read`: whether the operator has the scope `content:read`.
    pub fn add(&mut self, process: String, mut evidence: Evidence, may_read: bool) {
        let examples = evidence
            .groups
            .iter_mut()
            .flat_map(|group| &mut group.examples);
        for event in examples
            .chain(&mut evidence.events)
            .chain(&mut evidence.anonymous)
            .chain(&mut evidence.unidentified_ends)
            .chain(&mut evidence.refused_publishes)
        {
            event.process.clone_from(&process);
            if !may_read {
                event.redact();
            }
        }
        if !may_read {
            let connections = evidence.connections.iter_mut();
            (connections.chain(&mut evidence.unidentified)).for_each(Connection::redact);
            // What follows this mark can be the id of a user.
            evidence.similar.retain(|name| !name.contains('#'));
            evidence.misspelt.retain(|(name, _)| !name.contains('#'));
        }
        self.replies.push((process, evidence));
    }

    /// Names the gateways that were not asked, because they were declared dead a moment ago. One that
    /// has only lost the bus still has its clients.
    pub fn add_dead(&mut self, journal: &[Entry], now: u64) {
        for entry in journal
            .iter()
            .filter(|entry| entry.at.millis() + DEAD_NAMED_MS > now)
        {
            let is_death = matches!(
                entry.what,
                EventDetails::Gateway {
                    event: GatewayEvent::Failed,
                    ..
                } | EventDetails::GatewayGone(_)
            );
            let name = entry.subject();
            let is_listed = self.replies.iter().any(|(other, _)| other == name)
                || self.unanswered.iter().any(|other| other.name == name);
            if is_death && !is_listed {
                self.unanswered.push(Unanswered {
                    name: name.into(),
                    why: "it fell silent and was declared dead".into(),
                });
            }
        }
    }

    pub fn into_clients(self) -> Clients {
        self.into_clients_by(|connection| connection.queued_bytes)
    }

    /// The connections with the highest `size` come first.
    pub fn into_clients_by(self, size: fn(&Connection) -> u64) -> Clients {
        let mut all = Clients {
            unanswered: self.unanswered,
            ..Clients::default()
        };
        for (_, evidence) in self.replies {
            all.connections.extend(evidence.connections);
            all.events
                .extend(evidence.events.into_iter().chain(evidence.anonymous));
            all.left_out += evidence.left_out;
            all.restrictions = all.restrictions.max(evidence.restrictions);
        }
        all.connections
            .sort_by_key(|connection| Reverse(size(connection)));
        all.events.sort_by_key(|event| Reverse(event.at));
        all.left_out +=
            truncate(&mut all.connections, ROWS_MAX) + truncate(&mut all.events, ROWS_MAX);
        all
    }

    /// Some connections of each gateway.
    pub fn into_sample(mut self) -> Clients {
        let with_clients = self
            .replies
            .iter()
            .filter(|(_, one)| !one.connections.is_empty());
        let most = SAMPLE_MAX.div_ceil(with_clients.count().max(1));
        for (_, evidence) in &mut self.replies {
            evidence.connections.truncate(most);
        }
        let mut sample = self.into_clients();
        sample.connections.truncate(SAMPLE_MAX);
        Clients {
            left_out: 0,
            ..sample
        }
    }

    pub fn into_errors(self) -> Errors {
        let (mut merged, mut left_out) = (BTreeMap::<_, Group>::new(), 0);
        for (_, evidence) in self.replies {
            left_out += evidence.left_out;
            for mut group in evidence.groups {
                let key = (
                    group.app.clone(),
                    group.kind,
                    group.operation,
                    group.reason.clone(),
                );
                if let Some(other) = merged.remove(&key) {
                    group.count += other.count;
                    group.first_at = group.first_at.min(other.first_at);
                    group.last_at = group.last_at.max(other.last_at);
                    group.examples.extend(other.examples);
                    group.examples.sort_by_key(|event| Reverse(event.at));
                    group.examples.truncate(EXAMPLES_MAX);
                }
                merged.insert(key, group);
            }
        }
        let mut groups: Vec<_> = merged.into_values().collect();
        groups.sort_by_key(|group| Reverse(group.last_at));
        left_out += truncate(&mut groups, ROWS_MAX);
        Errors {
            groups,
            left_out,
            unanswered: self.unanswered,
        }
    }

    /// The answer to the poll with this cursor.
    pub fn into_trace(self, cursor: Cursor, now: u64) -> Trace {
        let number = cursor.number.saturating_add(1);
        let mut trace = Trace {
            cursor: Cursor { number, ..cursor }.to_string(),
            ends_in_s: cursor.ends_in_s(now),
            ended: cursor.ends_in_s(now) == 0,
            unanswered: self.unanswered,
            ..Trace::default()
        };
        for (name, evidence) in self.replies {
            if evidence.is_first && cursor.number > 0 {
                trace.notes.push(format!("Earlier events of {name} are missing: it has just started, or the trace was paused."));
            }
            trace.events.extend(evidence.events);
            trace.left_out += evidence.left_out;
        }
        // The most frequent kinds are left out first.
        let mut counts = BTreeMap::<_, usize>::new();
        trace
            .events
            .iter()
            .for_each(|event| *counts.entry(event.kind).or_default() += 1);
        if trace.events.len() > TRACED_MAX {
            trace
                .events
                .sort_by_key(|event| (counts[&event.kind], event.at));
        }
        trace.left_out += truncate(&mut trace.events, TRACED_MAX);
        trace.events.sort_by_key(|event| event.at);
        trace
    }
}

impl Cursor {
    /// Zero: the trace has ended.
    pub fn ends_in_s(self, now: u64) -> u64 {
        TRACE_MS_MAX
            .saturating_sub(now.abs_diff(self.started_at))
            .div_ceil(1_000)
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.trace, self.number, self.started_at)
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split('-').map(str::parse).collect::<Vec<_>>()[..] {
            [Ok(trace), Ok(number), Ok(started_at)] => Ok(Self {
                trace,
                number,
                started_at,
            }),
            _ => Err("expected the cursor of the previous answer"),
        }
    }
}

/// Whether a server still knows the position of a channel after a crash. Only a log of all replicated
/// channels keeps the positions of those without history.
pub fn survives_crash(namespaces: &Namespaces, key: &ChannelKey, is_log_truncated: bool) -> bool {
    namespaces.rules(key).is_durable
        && namespaces.are_replicated_channels_durable()
        && !is_log_truncated
}

/// Returns the number of rows that it has removed.
fn truncate<T>(rows: &mut Vec<T>, most: usize) -> u64 {
    rows.drain(most.min(rows.len())..).count() as u64
}
