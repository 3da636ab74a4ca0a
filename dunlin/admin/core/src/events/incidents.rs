//! Groups the entries of a journal by their cause, and puts them into sentences.

use std::time::Duration;

use proto::inspection::EventKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::text::words::{counted, duration, length, list, shards};
use crate::wire::entry::{Entry, EventDetails, GatewayEvent};
use crate::wire::messages::Clients;

/// An entry can continue an incident whose last step is at most this old.
const CLOSE: Duration = Duration::from_secs(60);
/// Most incidents that an entry is compared with.
const OPEN_MAX: usize = 8;
/// Most incidents in the list.
const LISTED_MAX: usize = 100;

/// Events with one cause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Incident {
    /// For links.
    pub id: String,
    /// Milliseconds since 1970.
    pub at: u64,
    pub kind: Kind,
    /// What happened.
    pub text: String,
    /// What came of it.
    pub more: String,
    pub steps: Vec<Step>,
    /// For a failure: when the last shard had a new owner, counted from the last beat.
    pub served_after_ms: Option<u64>,
    /// For a failure: when all shards had two copies again.
    pub protected_after_ms: Option<u64>,
}

/// For filters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "IncidentKind")]
pub enum Kind {
    Failure,
    Action,
    Change,
}

/// One step of an incident.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "IncidentStep")]
pub struct Step {
    pub after_ms: u64,
    pub text: String,
}

/// The incidents of a journal, the latest first.
pub fn from_journal(journal: &[Entry]) -> Vec<Incident> {
    let mut groups: Vec<Vec<&Entry>> = Vec::new();
    for entry in journal {
        let mut open = groups.iter_mut().rev().take(OPEN_MAX);
        match open.find(|group| continues(group, entry)) {
            Some(group) => group.push(entry),
            None => groups.push(vec![entry]),
        }
    }
    groups
        .iter()
        .rev()
        .take(LISTED_MAX)
        .map(|group| incident(group))
        .collect()
}

fn is_death(entry: &Entry) -> bool {
    entry.is_failure() || matches!(entry.what, EventDetails::LastBeat(_))
}

/// Whether an entry has the same cause as a group.
fn continues(group: &[&Entry], entry: &Entry) -> bool {
    let (first, last) = (group[0], group[group.len() - 1]);
    let is_unhealed = is_death(first) && last.what != EventDetails::Protected;
    let is_close = entry.at.since(last.at) <= CLOSE;
    let is_same = first.subject() == entry.subject();
    let is_action = matches!(first.what, EventDetails::Acted { .. });
    match &entry.what {
        EventDetails::Protected => is_unhealed,
        EventDetails::Bus { connected, .. } => {
            *connected
                && is_same
                && matches!(
                    last.what,
                    EventDetails::Bus {
                        connected: false,
                        ..
                    }
                )
        }
        EventDetails::Leader(_) => {
            last.what == EventDetails::Leader(None) || is_unhealed && is_close
        }
        EventDetails::GatewayGone(_) => is_action && is_same,
        EventDetails::Gateway { event, .. } => {
            is_same
                && match event {
                    GatewayEvent::Stopped => is_action && is_close,
                    GatewayEvent::Returned => {
                        matches!(last.of_gateway(), Some((GatewayEvent::Failed, ..)))
                    }
                    GatewayEvent::Started | GatewayEvent::Failed => false,
                }
        }
        EventDetails::LastBeat(_) | EventDetails::Acted { .. } | EventDetails::Outage { .. } => {
            false
        }
        EventDetails::Cluster { .. } if !is_close => false,
        EventDetails::Cluster { kind, .. } => match kind {
            EventKind::Started | EventKind::OffBus | EventKind::DiskStalled => false,
            EventKind::DiskUsable => first.is(EventKind::DiskStalled) && is_same,
            EventKind::FailedOver | EventKind::StateLost => is_unhealed && is_same,
            EventKind::Drains | EventKind::Removed => is_action && is_same,
            EventKind::OnBus => first.is(EventKind::OffBus) && is_same,
            EventKind::Restored => first.is(EventKind::Started) && is_same,
            EventKind::Assigned => first.is(EventKind::Assigned),
            EventKind::Moved => {
                first.is(EventKind::Moved)
                    || !is_death(first) && (is_same || first.subject() == entry.receiver())
            }
        },
    }
}

fn incident(group: &[&Entry]) -> Incident {
    let first = group[0];
    let after_ms = |entry: &Entry| entry.at.since(first.at).as_millis() as u64;
    let is_one_step = |this: &&Entry, next: &&Entry| matches!(this.what, EventDetails::Cluster { kind, shards: 1.., .. } if next.is(kind));
    let steps = group.chunk_by(is_one_step).map(|entries| Step {
        after_ms: after_ms(entries[entries.len() - 1]),
        text: sentence(entries),
    });
    let steps: Vec<Step> = steps.collect();
    let mut incident = Incident {
        id: format!("{}-{}", first.at.0, first.subject()),
        at: first.at.0 / 1_000,
        kind: match first.what {
            EventDetails::Acted { .. } => Kind::Action,
            EventDetails::Outage { .. }
            | EventDetails::Gateway {
                event: GatewayEvent::Failed,
                ..
            } => Kind::Failure,
            EventDetails::Leader(None)
            | EventDetails::Bus {
                connected: false, ..
            } => Kind::Failure,
            _ if is_death(first) || first.is(EventKind::OffBus) => Kind::Failure,
            _ if first.is(EventKind::DiskStalled) => Kind::Failure,
            _ => Kind::Change,
        },
        text: steps[0].text.clone(),
        more: steps[1..]
            .last()
            .map(|step| step.text.clone())
            .unwrap_or_default(),
        steps,
        served_after_ms: None,
        protected_after_ms: None,
    };
    match first.what {
        EventDetails::Outage {
            lasted_ms, is_over, ..
        } => {
            let length = length(lasted_ms / 1_000);
            incident.more = match (is_over, lasted_ms) {
                (true, _) => format!("It lasted {length}."),
                (false, 0) => "No end is recorded.".into(),
                (false, _) => format!("It has lasted at least {length}, and no end is recorded."),
            };
        }
        EventDetails::Gateway {
            event: GatewayEvent::Stopped | GatewayEvent::Failed,
            clients,
            ..
        } if group.len() == 1 => incident.more = describe_clients(clients),
        _ => {}
    }
    if is_death(first) {
        let last = |wanted: fn(&Entry) -> bool| {
            group
                .iter()
                .copied()
                .rfind(|entry| wanted(entry))
                .map(after_ms)
        };
        incident.served_after_ms = last(Entry::is_failure).filter(|_| !first.is_failure());
        incident.protected_after_ms = last(|entry| entry.what == EventDetails::Protected);
        incident.text = format!("{} failed.", first.subject());
        let outcomes = [EventKind::FailedOver, EventKind::StateLost].map(|kind| {
            let entries: Vec<_> = group
                .iter()
                .copied()
                .filter(|entry| entry.is(kind))
                .collect();
            (!entries.is_empty()).then(|| sentence(&entries))
        });
        let away = incident
            .served_after_ms
            .map(|ms| format!("The failover took {}.", duration(ms * 1_000)));
        incident.more = outcomes
            .into_iter()
            .flatten()
            .chain(away)
            .collect::<Vec<_>>()
            .join(" ");
    }
    incident
}

fn describe_clients(clients: Clients) -> String {
    let all = counted(clients.all.into(), "client");
    match (clients.all, clients.plain) {
        (0, _) => "It had no clients.".into(),
        (_, 0) => format!("It had {all}."),
        (_, plain) => format!("It had {all}, of which {plain} cannot resume."),
    }
}

/// One sentence for entries of one kind.
fn sentence(entries: &[&Entry]) -> String {
    let subject = entries[0].subject();
    let mut to: Vec<_> = entries.iter().map(|entry| entry.receiver()).collect();
    to.sort_unstable();
    to.dedup();
    let (to, number) = (
        list(&to),
        shards(entries.iter().map(|entry| entry.shards()).sum()),
    );
    match &entries[0].what {
        EventDetails::LastBeat(_) => format!("The last beat of {subject} arrived."),
        EventDetails::Leader(Some(node)) => format!("{node} became the leader."),
        EventDetails::Leader(None) => "The nodes lost their leader.".into(),
        EventDetails::Protected => "All shards have two copies again.".into(),
        EventDetails::GatewayGone(_) => format!("Gateway {subject} stopped or fell silent."),
        EventDetails::Bus {
            connected: false, ..
        } => format!("{subject} lost its connection to NATS."),
        EventDetails::Bus {
            connected: true, ..
        } => format!("{subject} is connected to NATS again."),
        EventDetails::Gateway { event, .. } => match event {
            GatewayEvent::Started => format!("Gateway {subject} was added."),
            GatewayEvent::Stopped => format!("Gateway {subject} was stopped."),
            GatewayEvent::Failed => format!("Gateway {subject} crashed or lost NATS."),
            GatewayEvent::Returned => {
                format!("Gateway {subject} is back, and has kept its clients.")
            }
        },
        EventDetails::Outage { cause, .. } => format!("Outage: {cause}."),
        EventDetails::Acted { by, did, .. } => format!("{by} {did}."),
        EventDetails::Cluster { kind, .. } => match kind {
            EventKind::Started => format!("{to} started."),
            EventKind::Drains => format!("{subject} began to give its shards away."),
            EventKind::OffBus => {
                format!("Gateways cannot reach {subject}, so it gives its shards away.")
            }
            EventKind::OnBus => format!("Gateways can reach {to} again."),
            EventKind::DiskStalled => format!("{subject} is stalled, so it gives its shards away."),
            EventKind::DiskUsable => format!("{to} gets shards again."),
            EventKind::Removed => format!("{subject} was removed from the cluster."),
            EventKind::Assigned => format!("{to} received the first {number}."),
            EventKind::Moved => format!("{number} moved to {to}."),
            EventKind::FailedOver => format!("{to} took over {number}."),
            EventKind::StateLost if entries[0].is_partial_copy() => format!(
                "{to} had only a partial copy of {number}; subscribers of the lost channels received a gap."
            ),
            EventKind::StateLost => {
                format!("All copies of {number} were lost; subscribers received a gap.")
            }
            EventKind::Restored => format!("{to} restored {number} from disk."),
        },
    }
}

#[cfg(test)]
mod tests;
