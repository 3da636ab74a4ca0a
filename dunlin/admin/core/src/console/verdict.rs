//! What has become of one message for one user or connection.
//!
//! One subscription that covers the message proves that it was written. Each other verdict says that
//! it was written to none of the user's connections. That needs the evidence of all gateways, so any
//! doubt about the evidence makes the verdict unknown.
//!
//! Positions decide where they can. Times come from the clocks of different gateways, and only choose
//! among the reasons why a message was not written.

use proto::channel::ChannelKey;
use proto::console::Subject;
use proto::position::Position;

use super::search::{Located, Target, Wanted};
use super::{Evidence, Survey};
use crate::api::console::{
    Event, Explanation, Kind, Operation, Publication, Subscription, Verdict,
};
use crate::journal::Entry;
use crate::words::counted;

mod doubts;

/// For how long the close or the refusal of a connection explains that a user is away.
const RECENT_MS: u64 = 5 * 60_000;

/// A question with all its evidence.
#[derive(Debug, Clone)]
pub struct Case {
    /// Milliseconds since 1970.
    pub now: u64,
    pub subject: Subject,
    pub key: ChannelKey,
    pub wanted: Wanted,
    pub located: Located,
    /// The replies about the subject in this channel.
    pub survey: Survey,
    /// The events of the cluster.
    pub journal: Vec<Entry>,
}

/// A verdict, and its reason as a clause.
type Finding = (Verdict, String);

/// A present or past subscription to the channel.
struct Span<'a> {
    connection: String,
    gateway: &'a str,
    opened_at: u64,
    subscription: &'a Subscription,
    end: Option<&'a Event>,
}

/// Where a message is in relation to a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Place {
    Before,
    /// Before its last gap, or in its cached past.
    Past,
    Written,
    Queued,
    After,
    /// Their positions cannot be compared.
    Unclear,
}

impl Case {
    pub fn explain(self) -> Explanation {
        let (verdict, reason) = match &self.located {
            // An owner listens to a timeline only while it has subscribers.
            Located::Absent { .. } if self.key.app == proto::mastodon::app() => match self.wanted {
                Wanted::Nearest { at, .. } => self.judge(&Target {
                    at: Some(at),
                    ..Target::default()
                }),
                _ => (
                    Verdict::Unknown,
                    "Dunlin has no such message, and sees a timeline only while it has subscribers"
                        .into(),
                ),
            },
            Located::Possible(target) => self.judge(target),
            Located::Absent {
                head,
                may_be_earlier,
            } => self.judge_absence(*head, *may_be_earlier),
            Located::Unreadable(why) => (
                Verdict::Unknown,
                format!("the history could not be read ({why})"),
            ),
        };
        let opening = match verdict {
            Verdict::NeverPublished => "Never published",
            Verdict::NotConnected => "Not connected",
            Verdict::NotSubscribed => "Not subscribed",
            Verdict::Refused => "Refused",
            Verdict::CutOff => "Cut off",
            Verdict::Written => "Written",
            Verdict::Unknown => "Not known",
        };
        let publication = match self.located {
            Located::Possible(Target {
                position: Some(position),
                at: Some(at),
                event: Some(event),
                ..
            }) => Some(Publication {
                position: position.to_string(),
                at,
                event,
            }),
            _ => None,
        };
        let clients = self.survey.into_clients();
        Explanation {
            verdict,
            sentence: format!("{opening}: {reason}."),
            publication,
            connections: clients.connections,
            events: clients.events,
            unanswered: clients.unanswered,
        }
    }

    fn judge_absence(&self, head: Position, may_be_earlier: bool) -> Finding {
        let channel = &self.key.channel;
        let reason = match self.wanted {
            Wanted::Latest => format!("{channel} has had no message in its present epoch"),
            Wanted::Position(..) => format!("{channel} has only reached position {head}"),
            Wanted::Nearest { within, .. } => format!(
                "{channel} has had no message within {} s of that time",
                within / 1_000
            ),
        };
        match self.doubt_about_history().filter(|_| may_be_earlier) {
            Some(doubt) => (
                Verdict::Unknown,
                format!("the history of {channel} has no such message, but {doubt}"),
            ),
            None => (Verdict::NeverPublished, reason),
        }
    }

    fn judge(&self, target: &Target) -> Finding {
        let spans = self.spans();
        let mut findings: Vec<_> = spans
            .iter()
            .filter_map(|span| self.judge_span(span, target))
            .collect();
        for decisive in [Verdict::Written, Verdict::Unknown] {
            if let Some(at) = findings
                .iter()
                .position(|(_, (verdict, _))| *verdict == decisive)
            {
                return findings.swap_remove(at).1;
            }
        }
        findings.extend(target.at.into_iter().flat_map(|at| self.refusals(at)));
        let latest = findings.into_iter().max_by_key(|(at, _)| *at);
        let finding = latest
            .map(|(_, finding)| finding)
            .or_else(|| Some(self.judge_presence(target.at?)));
        // Without its time, the evidence must reach back to a connection that has missed the message.
        let earlier = spans
            .iter()
            .filter(|span| span.place(target) != Place::Before);
        let since = target.at.or(earlier.map(|span| span.opened_at).min());
        let Some(((verdict, reason), since)) = finding.zip(since) else {
            let reason = "the message is not in the history any more, and no recorded subscription covers it; ask with its time";
            return (Verdict::Unknown, reason.into());
        };
        match self.doubt_about_clients(since, verdict) {
            Some(doubt) if matches!(verdict, Verdict::Refused | Verdict::CutOff) => (
                Verdict::Unknown,
                format!("{reason}, but it may have been written elsewhere, because {doubt}"),
            ),
            Some(doubt) => (Verdict::Unknown, doubt),
            None => (verdict, reason),
        }
    }

    /// What one subscription shows, with the time of the cause. The latest cause counts.
    fn judge_span(&self, span: &Span<'_>, target: &Target) -> Option<(u64, Finding)> {
        let client = format!("connection {} at {}", span.connection, span.gateway);
        let message = target.position.map_or_else(
            || "a message of that time".into(),
            |position| format!("message {}", position.offset),
        );
        let is_excluded = target
            .excluded
            .is_some_and(|id| id.to_string() == span.connection);
        let unknown = |reason| (Verdict::Unknown, reason);
        let finding = match (span.place(target), span.end) {
            (Place::Before, _) => return None,
            _ if is_excluded => (
                Verdict::NeverPublished,
                format!("the publisher of {message} has excluded {client}"),
            ),
            (Place::Unclear, _) => unknown(format!(
                "{client} has been subscribed, but the history no longer shows whether that includes {message}"
            )),
            (Place::Past, _) => match self.gap(span, target) {
                Some(gap) => (
                    Verdict::CutOff,
                    format!("{message} is in a gap of {client} ({})", cause(gap)),
                ),
                None => unknown(format!(
                    "{client} has had a gap or a cached event after {message}, and what was written before is not kept"
                )),
            },
            (Place::Written, _) if span.subscription.is_filtered => unknown(format!(
                "{message} has reached the filter of {client}, whose decisions only a trace shows"
            )),
            (Place::Written, _) if target.event.is_none() => (
                Verdict::Written,
                format!(
                    "the channel was written to the socket of {client} through {message}, which is not in the history, so it may not have been meant for this client"
                ),
            ),
            (Place::Written, _) => (
                Verdict::Written,
                format!(
                    "{message} was written to the socket of {client}, which does not prove that the client has read it"
                ),
            ),
            (Place::Queued | Place::After, None) => unknown(format!(
                "{message} may still be on its way to the socket of {client}; ask again"
            )),
            (Place::Queued, Some(end))
                if end.reason.as_deref() == Some("slow_consumer")
                    && span.subscription.written.is_some() =>
            {
                (
                    Verdict::CutOff,
                    format!(
                        "the queue of {client} was dropped ({}), and {message} is after the last one that was certainly written",
                        cause(end)
                    ),
                )
            }
            (Place::Queued, Some(end)) => unknown(format!(
                "{message} may still have been in the queue of {client} when its subscription ended ({})",
                cause(end)
            )),
            (Place::After, Some(end)) => {
                let is_current = target
                    .at
                    .is_none_or(|at| at <= end.at || self.was_open(end, at));
                let is_recent = target
                    .at
                    .is_some_and(|at| at.saturating_sub(end.at) < RECENT_MS);
                let (verdict, ended) = match (end.is_error(), end.kind) {
                    (true, Kind::Close) if is_current || is_recent => (
                        Verdict::CutOff,
                        format!("the server closed {client} ({})", cause(end)),
                    ),
                    // A later cause must still replace an earlier refusal or cut.
                    _ if !is_current => return Some((end.at, self.judge_presence(target.at?))),
                    (true, _) => (
                        Verdict::CutOff,
                        format!("the server unsubscribed {client} ({})", cause(end)),
                    ),
                    (false, Kind::Close) => (
                        Verdict::NotConnected,
                        format!("{client} ended ({})", cause(end)),
                    ),
                    (false, _) => (Verdict::NotSubscribed, format!("{client} unsubscribed")),
                };
                (
                    verdict,
                    format!("{ended} before {message} could be written"),
                )
            }
        };
        Some((span.end.map_or(self.now, |end| end.at), finding))
    }

    /// The refusals that were still in effect at a time.
    fn refusals(&self, at: u64) -> impl Iterator<Item = (u64, Finding)> {
        self.events().filter_map(move |event| {
            let is_recent = at.checked_sub(event.at)? < RECENT_MS;
            let is_away = is_recent && self.open_at(at).next().is_none();
            let refused = match (event.operation?, event.connection) {
                (Operation::Subscribe, id)
                    if event.channel.is_some()
                        && (is_away || is_recent && id.is_none() || self.was_open(event, at)) =>
                {
                    format!("the subscription to {}", self.key.channel)
                }
                (Operation::Connect, _) if is_away => "the connection".into(),
                _ => return None,
            };
            let reason = format!("{} refused {refused} ({})", event.process, cause(event));
            Some((event.at, (Verdict::Refused, reason)))
        })
    }

    /// The verdict if nothing more specific is recorded.
    fn judge_presence(&self, at: u64) -> Finding {
        let (open, channel) = (self.open_at(at).count() as u64, &self.key.channel);
        let (verdict, mut reason) = match (&self.subject, open) {
            (Subject::User(_, user), 0) => (
                Verdict::NotConnected,
                format!(
                    "at that time, no connection had a sign-in, a token or a membership of user {user}"
                ),
            ),
            (Subject::User(_, user), _) => (
                Verdict::NotSubscribed,
                format!(
                    "at that time, user {user} had {}, and no acknowledged subscription to {channel}",
                    counted(open, "connection")
                ),
            ),
            (_, 0) => {
                return (
                    Verdict::NotConnected,
                    "at that time, the app had no such connection".into(),
                );
            }
            (_, _) => {
                return (
                    Verdict::NotSubscribed,
                    format!(
                        "at that time, the connection had no acknowledged subscription to {channel}"
                    ),
                );
            }
        };
        let anonymous = self.replies().flat_map(|evidence| &evidence.anonymous);
        let refusal = anonymous
            .filter(|event| event.kind == Kind::Refusal && event.at.abs_diff(at) < RECENT_MS)
            .filter(|event| event.channel.is_some() || open == 0)
            .min_by_key(|event| event.channel.is_none());
        if let Some(refusal) = refusal {
            let place = if refusal.channel.is_some() {
                "channel"
            } else {
                "app"
            };
            reason += &format!(
                "; a client without a known user was refused in this {place} ({})",
                cause(refusal)
            );
        }
        (verdict, reason)
    }

    fn gap(&self, span: &Span<'_>, target: &Target) -> Option<&Event> {
        let position = target.position?;
        let mut events = self
            .events()
            .chain(self.replies().flat_map(|evidence| &evidence.anonymous));
        events.find(|event| {
            let is_its = event.process == span.gateway
                && event.at >= span.opened_at
                && event
                    .connection
                    .is_none_or(|id| id.to_string() == span.connection);
            let is_after_start = event.previous.is_some_and(|start| {
                start.epoch == position.epoch && start.offset < position.offset
            });
            let is_before_end = event
                .position
                .is_some_and(|end| end.epoch != position.epoch || position.offset <= end.offset);
            event.kind == Kind::Gap && is_its && is_after_start && is_before_end
        })
    }

    fn spans(&self) -> Vec<Span<'_>> {
        let connections = self.replies().flat_map(|evidence| &evidence.connections);
        let present = connections.filter_map(|connection| {
            Some(Span {
                connection: connection.id.clone(),
                gateway: &connection.gateway,
                opened_at: connection.opened_at,
                subscription: connection.channels.first()?,
                end: None,
            })
        });
        let past = self.events().filter_map(|event| {
            Some(Span {
                connection: event.connection?.to_string(),
                gateway: &event.process,
                opened_at: event.opened_at?,
                subscription: event.channels.first()?,
                end: Some(event),
            })
        });
        present.chain(past).collect()
    }

    /// The connections that were open at a time, each with its gateway and the time of its start.
    fn open_at(&self, at: u64) -> impl Iterator<Item = (String, &str, u64)> {
        let connections = self.replies().flat_map(|evidence| &evidence.connections);
        let present =
            connections.map(|open| (open.id.clone(), open.gateway.as_str(), open.opened_at));
        let closes = self
            .events()
            .filter(move |event| event.kind == Kind::Close && event.at >= at);
        let past = closes.filter_map(|close| {
            Some((
                close.connection?.to_string(),
                close.process.as_str(),
                close.opened_at?,
            ))
        });
        present
            .chain(past)
            .filter(move |(.., opened_at)| *opened_at <= at)
    }

    fn was_open(&self, event: &Event, at: u64) -> bool {
        let id = event.connection.map(|id| id.to_string());
        self.open_at(at).any(|(open, ..)| Some(open) == id)
    }

    fn events(&self) -> impl Iterator<Item = &Event> {
        self.replies().flat_map(|evidence| &evidence.events)
    }

    fn replies(&self) -> impl Iterator<Item = &Evidence> {
        self.survey.replies.iter().map(|(_, evidence)| evidence)
    }
}

impl Span<'_> {
    fn place(&self, target: &Target) -> Place {
        let &Subscription {
            from,
            queued,
            written,
            has_past,
            can_resume,
            ..
        } = self.subscription;
        let Some((from, queued)) = from.zip(queued) else {
            return Place::Before;
        };
        let comparable = target
            .position
            .filter(|position| position.epoch == from.epoch && position.epoch == queued.epoch);
        let Some(Position { epoch, offset }) = comparable else {
            return match target.at {
                Some(at) if self.end.is_some_and(|end| end.at < at) => Place::After,
                _ if has_past && target.position.is_some() => Place::Past,
                Some(at) if self.opened_at > at && !can_resume => Place::Before,
                _ => Place::Unclear,
            };
        };
        if offset <= from.offset {
            if has_past { Place::Past } else { Place::Before }
        } else if written.is_some_and(|written| written.epoch == epoch && offset <= written.offset)
        {
            Place::Written
        } else if offset <= queued.offset {
            Place::Queued
        } else {
            Place::After
        }
    }
}

/// An event as far as it concerns one channel. A [`Case`] has only such events.
pub fn in_channel(event: &Event, key: &ChannelKey) -> Option<Event> {
    let is_relevant =
        event.app.as_ref() == Some(&key.app) && (event.channel.is_none() || event.is_in(key));
    let mut event = is_relevant.then(|| event.clone())?;
    event
        .channels
        .retain(|ended| *ended.name == *key.channel.as_str());
    if !event.channels.is_empty() {
        event.channels_left_out = 0;
    }
    Some(event)
}

fn cause(event: &Event) -> String {
    let reason = event.reason.as_deref().unwrap_or("unsubscribed");
    event
        .message
        .as_ref()
        .map_or_else(|| reason.into(), |message| format!("{reason}: {message}"))
}
