//! What has become of one message for one user or connection.
//!
//! One subscription that covers the message proves that it was written. Each other verdict says that
//! it was written to none of the user's connections. That needs the evidence of all gateways, so any
//! doubt about the evidence makes the verdict unknown. A subscriber without a known user is such a
//! doubt for a user that seems to be away.
//!
//! Positions decide where they can. Times come from the clocks of different gateways, so they decide
//! only for a message that has left the history, and with a margin.
//!
//! Such a message counts as written if the user was subscribed without a gap at that time, and nothing
//! is left in the queue. In a cluster, the subscription must have begun 5 s earlier, and have lasted 12
//! s longer. After an outage, a later message must also have been written.

use std::collections::BTreeSet;

use proto::channel::{ChannelKey, ChannelName};
use proto::console::Subject;
use proto::position::Position;

use super::search::{Located, Target};
use super::{Evidence, Survey};
use crate::text::words::{counted, length};
use crate::wire::admin_request::Wanted;
use crate::wire::api::console::{Event, Explanation, Kind, Operation, Publication, Verdict};
use crate::wire::entry::Entry;

mod advice;
mod caveats;
mod doubts;
mod spans;

use spans::{Place, Span};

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
    /// The results of the same search under the other [prefixes](super::prefixed_names) of the name.
    pub elsewhere: Vec<(ChannelName, Located)>,
    /// The replies about the subject in this channel.
    pub survey: Survey,
    /// The events of the cluster.
    pub journal: Vec<Entry>,
    /// Whether one process has accepted and delivered all messages.
    pub has_one_clock: bool,
    /// Whether the last run of this single server has ended in a crash that may have lost the channel.
    pub has_crashed: bool,
}

/// A verdict with its reason.
#[derive(Debug, Clone)]
struct Finding {
    verdict: Verdict,
    /// A clause.
    reason: String,
    /// The beginning of the sentence, if the name of the verdict would mislead.
    opening: Option<String>,
    /// The connection without a known user to which the message was written.
    unidentified: Option<String>,
}

/// What is known of one connection, or of one attempt to connect.
#[derive(Debug)]
struct Outcome {
    /// The time of the cause. The latest cause counts.
    at: u64,
    connection: Option<String>,
    /// Whether a client library connects again after this cause, and is then accepted.
    may_return: bool,
    finding: Finding,
}

impl Verdict {
    fn because(self, reason: impl Into<String>) -> Finding {
        Finding {
            verdict: self,
            reason: reason.into(),
            opening: None,
            unidentified: None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::NeverPublished => "Never published",
            Self::NotConnected => "Not connected",
            Self::NotSubscribed => "Not subscribed",
            Self::Refused => "Refused",
            Self::CutOff => "Cut off",
            Self::Written => "Written",
            Self::Unknown => "Not known",
        }
    }
}

impl Case {
    pub fn explain(self) -> Explanation {
        let finding = self.find();
        let opening = finding.opening.as_deref().unwrap_or(finding.verdict.name());
        let publication = match self.located.clone() {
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
        let similar = self.similar(&finding);
        let (notes, others) = self.remarks(&finding, &similar);
        let next = self.next_step(&finding, &similar);
        let mut survey = self.survey;
        for (_, evidence) in &mut survey.replies {
            evidence.anonymous.retain(|event| event.kind == Kind::Gap);
        }
        let clients = survey.into_clients();
        Explanation {
            verdict: finding.verdict,
            sentence: format!("{opening}: {}.", finding.reason),
            publication,
            connections: clients.connections,
            events: clients.events,
            unanswered: clients.unanswered,
            next,
            unidentified: finding.unidentified,
            notes,
            similar,
            others,
        }
    }

    fn find(&self) -> Finding {
        let finding = self.judge_located();
        match self.time_ahead_ms() {
            Some(ahead_ms) if finding.verdict != Verdict::Written => Verdict::Unknown.because(
                format!("that time is {} in the future", length(ahead_ms / 1_000)),
            ),
            _ => finding,
        }
    }

    fn judge_located(&self) -> Finding {
        match &self.located {
            // An owner listens to a timeline only while it has subscribers.
            Located::Absent { .. } if self.key.app == proto::mastodon::app() => match self.wanted {
                Wanted::Nearest { at, .. } => self.judge(&Target {
                    at: Some(at),
                    ..Target::default()
                }),
                _ => Verdict::Unknown.because(
                    "Dunlin has no such message, and sees a timeline only while it has subscribers",
                ),
            },
            Located::Possible(target) => self.judge(target),
            Located::Absent {
                head,
                may_be_earlier,
            } => self.judge_absence(*head, *may_be_earlier),
            Located::Unreadable(why) => {
                Verdict::Unknown.because(format!("the history could not be read ({why})"))
            }
        }
    }

    fn judge_absence(&self, head: Position, may_be_earlier: bool) -> Finding {
        let channel = &self.key.channel;
        let reason = match self.wanted {
            Wanted::Latest => format!("{channel} has had no message in its present epoch"),
            Wanted::Position(_, offset) if offset <= head.offset => {
                format!("offset {offset} of {channel} is a join, a leave or a new epoch")
            }
            Wanted::Position(..) => format!("{channel} has only reached position {head}"),
            Wanted::Nearest { within, .. } => format!(
                "{channel} has had no message within {} s of that time",
                within / 1_000
            ),
        };
        let of_clocks = self.doubt_about_times(!may_be_earlier);
        let of_history = self.doubt_about_history().filter(|_| may_be_earlier);
        match of_clocks.as_deref().or(of_history) {
            Some(doubt) if matches!(self.wanted, Wanted::Position(..)) => {
                Verdict::Unknown.because(format!("{reason}, but {doubt}"))
            }
            Some(doubt) => Verdict::Unknown.because(format!(
                "the history of {channel} has no such message, but {doubt}"
            )),
            None => Verdict::NeverPublished.because(reason),
        }
    }

    fn judge(&self, target: &Target) -> Finding {
        let spans = self.spans(|evidence| (&evidence.connections, &evidence.events));
        let mut outcomes = Vec::from_iter(
            spans
                .iter()
                .filter_map(|span| self.judge_span(span, target)),
        );
        outcomes
            .iter_mut()
            .for_each(|outcome| self.doubt_write(outcome, target));
        outcomes.extend(target.at.into_iter().flat_map(|at| self.refusals(at)));
        let with = |verdict| outcomes.iter().find(|one| one.finding.verdict == verdict);
        if let Some(written) = with(Verdict::Written).map(|one| one.finding.clone()) {
            outcomes.extend(
                spans
                    .iter()
                    .filter_map(|span| self.judge_late_return(span, target)),
            );
            return Self::count_connections(written, &outcomes, &spans);
        }
        if let Some(unknown) = with(Verdict::Unknown) {
            return unknown.finding.clone();
        }
        let latest = outcomes.into_iter().max_by_key(|outcome| outcome.at);
        let has_own_cause = latest.is_some();
        let finding = latest
            .map(|outcome| outcome.finding)
            .or_else(|| Some(self.judge_presence(target.at?)));
        let is_absent = |found: &Finding| {
            found.verdict == Verdict::NotSubscribed
                || found.verdict == Verdict::NotConnected && !has_own_cause
        };
        if finding.as_ref().is_none_or(is_absent)
            && let Some(unidentified) = self.judge_unidentified(target, finding.as_ref())
        {
            let doubt = target
                .at
                .and_then(|at| self.doubt_about_clients(at, Verdict::NotConnected));
            return doubt.map_or(unidentified, |doubt| Verdict::Unknown.because(doubt));
        }
        // Without its time, the evidence must reach back to a connection that has missed the message.
        let earlier = spans
            .iter()
            .filter(|span| self.place(span, target) != Place::Before);
        let since = target.at.or(earlier.map(|span| span.opened_at).min());
        let Some((finding, since)) = finding.zip(since) else {
            return Verdict::Unknown.because(if self.has_empty_history() {
                format!(
                    "the history of {} is empty, because its messages have expired or it has had \
                     none; if you mean a particular message, add its time to the question",
                    self.key.channel
                )
            } else {
                "the message is not in the history any more, and no recorded subscription covers \
                 it; add its time to the question"
                    .into()
            });
        };
        match self.doubt_about_clients(since, finding.verdict) {
            Some(doubt) if matches!(finding.verdict, Verdict::Refused | Verdict::CutOff) => {
                Verdict::Unknown.because(format!(
                    "{}, but it may have been written elsewhere, because {doubt}",
                    finding.reason
                ))
            }
            Some(doubt) if has_own_cause || self.open_at(since).next().is_some() => {
                Verdict::Unknown.because(format!(
                    "{doubt}; by the remaining records, {}",
                    finding.reason
                ))
            }
            Some(doubt) => Verdict::Unknown.because(doubt),
            None => finding,
        }
    }

    /// A socket takes a message also if its client is asleep.
    fn doubt_write(&self, outcome: &mut Outcome, target: &Target) {
        let fell_silent = |end: &Event| {
            end.reason.as_deref() == Some("pong_missing")
                && end.connection.map(|id| id.to_string()) == outcome.connection
                && target.at.is_none_or(|at| end.at < at + RECENT_MS)
        };
        if outcome.finding.verdict == Verdict::Written && self.events().any(fell_silent) {
            outcome.finding = Verdict::Unknown.because(format!(
                "{}, but the client then stopped answering (pong_missing); if it has not read the \
                 message, it gets it only by resuming",
                outcome.finding.reason
            ));
        }
    }

    /// Adds to a write that other connections of the user were refused or cut off. A client that has
    /// come back after a cut, or with a new token, is the same client.
    fn count_connections(written: Finding, all: &[Outcome], spans: &[Span<'_>]) -> Finding {
        let with = |verdict| all.iter().filter(move |one| one.finding.verdict == verdict);
        let reached = BTreeSet::from_iter(with(Verdict::Written).map(|one| &one.connection));
        let written_spans = spans
            .iter()
            .filter(|span| reached.contains(&Some(span.connection.clone())));
        let last_opened_at = written_spans.map(|span| span.opened_at).max();
        let has_returned = |one: &Outcome| one.may_return && last_opened_at >= Some(one.at);
        let missed = with(Verdict::Refused).chain(with(Verdict::CutOff));
        let missed = missed.filter(|one| !reached.contains(&one.connection) && !has_returned(one));
        let Some(latest) = missed.clone().max_by_key(|outcome| outcome.at) else {
            return written;
        };
        let total = reached.len() + BTreeSet::from_iter(missed.map(|one| &one.connection)).len();
        Finding {
            opening: Some(format!(
                "Written to {} of {total} connections",
                reached.len()
            )),
            reason: format!("{}; but {}", written.reason, latest.finding.reason),
            ..written
        }
    }

    /// The subscribers without a known user to which the message was, or may have been, written.
    fn reached_unidentified(&self, target: &Target) -> Vec<Outcome> {
        let spans = self.spans(|evidence| (&evidence.unidentified, &evidence.unidentified_ends));
        let outcomes = spans
            .iter()
            .filter_map(|span| self.judge_span(span, target));
        outcomes
            .filter(|one| matches!(one.finding.verdict, Verdict::Written | Verdict::Unknown))
            .collect()
    }

    /// The answer if the user may have had a connection that did not name it, as with a signed channel.
    fn judge_unidentified(&self, target: &Target, own: Option<&Finding>) -> Option<Finding> {
        let Subject::User(_, user) = &self.subject else {
            return None;
        };
        let reached = self.reached_unidentified(target);
        let away = match own.filter(|own| own.verdict == Verdict::NotSubscribed) {
            Some(own) => own.reason.clone(),
            None => format!(
                "no recorded connection of that time had a sign-in, a token or a membership of user {user}"
            ),
        };
        if let Some(written) = reached
            .iter()
            .find(|one| one.finding.verdict == Verdict::Written)
        {
            return Some(Finding {
                opening: Some("Written to a connection without a known user".into()),
                unidentified: written.connection.clone(),
                ..Verdict::Unknown.because(format!("{}; {away}", written.finding.reason))
            });
        }
        let has_more = self.replies().any(Evidence::may_lack_unidentified);
        (has_more || !reached.is_empty()).then(|| {
            Verdict::Unknown.because(format!(
                "{away}, but the message may have been written to a subscriber without a known user"
            ))
        })
    }

    /// The refusals that were still in effect at a time.
    fn refusals(&self, at: u64) -> impl Iterator<Item = Outcome> {
        self.events().filter_map(move |event| {
            let is_recent = at.checked_sub(event.at)? < RECENT_MS;
            let is_away = is_recent && self.open_at(at).next().is_none();
            let is_current =
                is_away || is_recent && event.connection.is_none() || self.was_open(event, at);
            let has_returned = self.was_open(event, at)
                || self
                    .open_at(at)
                    .any(|(.., opened_at)| opened_at >= event.at);
            let is_its_close =
                |end: &Event| end.kind == Kind::Close && end.connection == event.connection;
            let has_closed = self.events().any(is_its_close);
            let is_left_out = is_recent && !has_returned;
            let refused = match event.operation? {
                Operation::Subscribe
                    if event.is_in(&self.key) && (is_current || is_left_out && !has_closed) =>
                {
                    format!("the subscription to {}", self.key.channel)
                }
                // One channel is enough to refuse a stream of several.
                Operation::Subscribe if event.connection.is_none() && is_away => {
                    format!(
                        "an event stream for its channel {}",
                        event.channel.as_ref()?
                    )
                }
                Operation::Connect if is_current || is_left_out => "the connection".into(),
                Operation::SignIn if is_left_out => "the sign-in".into(),
                _ => return None,
            };
            let reason = format!("{} refused {refused} ({})", event.process, cause(event));
            Some(Outcome {
                at: event.at,
                connection: event.connection.map(|id| id.to_string()),
                may_return: matches!(
                    event.reason.as_deref(),
                    Some("expired" | "expired_token" | "revoked_token" | "rate_limited")
                ),
                finding: Verdict::Refused.because(reason),
            })
        })
    }

    /// The verdict if nothing more specific is recorded.
    fn judge_presence(&self, at: u64) -> Finding {
        let (open, channel) = (self.open_at(at).count() as u64, &self.key.channel);
        let closes = self
            .events()
            .filter(|event| event.kind == Kind::Close && event.at < at);
        let last_close = closes.max_by_key(|close| close.at).and_then(|close| {
            Some(format!(
                "connection {} at {} had ended {} before ({})",
                close.connection?,
                close.process,
                length((at - close.at) / 1_000),
                cause(close)
            ))
        });
        match (&self.subject, open, last_close) {
            (Subject::User(_, user), 0, Some(close)) => Verdict::NotConnected.because(format!(
                "at that time, user {user} had no connection; its {close}"
            )),
            (Subject::User(_, user), 0, None) => Verdict::NotConnected.because(format!(
                "at that time, no connection had a sign-in, a token or a membership of user {user}"
            )),
            (Subject::User(_, user), ..) => Verdict::NotSubscribed.because(format!(
                "at that time, user {user} had {}, and no acknowledged subscription to {channel}",
                counted(open, "connection")
            )),
            (_, 0, close) => Verdict::NotConnected.because(
                close.unwrap_or_else(|| "at that time, the app had no such connection".into()),
            ),
            _ => Verdict::NotSubscribed.because(format!(
                "at that time, the connection had no acknowledged subscription to {channel}"
            )),
        }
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

    /// Whether the search for the latest message has found only a position. Joins, leaves and new
    /// epochs have positions too.
    fn has_empty_history(&self) -> bool {
        let is_undated = matches!(&self.located, Located::Possible(target) if target.at.is_none() && target.event.is_none());
        self.wanted == Wanted::Latest && is_undated
    }

    fn was_open(&self, event: &Event, at: u64) -> bool {
        let id = event.connection.map(|id| id.to_string());
        self.open_at(at).any(|(open, ..)| Some(open) == id)
    }

    fn events(&self) -> impl Iterator<Item = &Event> {
        self.replies().flat_map(|evidence| &evidence.events)
    }

    fn replies(&self) -> impl Iterator<Item = &Evidence> + Clone {
        self.survey.replies.iter().map(|(_, evidence)| evidence)
    }
}

fn cause(event: &Event) -> String {
    let reason = event.reason.as_deref().unwrap_or("unsubscribed");
    event
        .message
        .as_ref()
        .map_or_else(|| reason.into(), |message| format!("{reason}: {message}"))
}
