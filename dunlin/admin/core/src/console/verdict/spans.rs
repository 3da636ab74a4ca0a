//! What one subscription proves about one message.

use std::ops::RangeInclusive;

use proto::namespace::Namespaces;
use proto::position::{Offset, Position};
use proto::time::UnixTime;

use super::{Case, Evidence, Finding, Outcome, RECENT_MS, cause};
use crate::console::search::Target;
use crate::console::{PUBLISHING_MS, SKEW_MS};
use crate::text::words::length;
use crate::wire::admin_request::Wanted;
use crate::wire::api::console::{Connection, Event, Kind, Subscription, Verdict};
use crate::wire::api::inspect::rfc3339;

/// A present or past subscription to the channel.
pub(super) struct Span<'a> {
    pub(super) connection: String,
    gateway: &'a str,
    pub(super) opened_at: u64,
    subscription: &'a Subscription,
    end: Option<&'a Event>,
}

/// Where a message is in relation to a subscription.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Before,
    /// Before its last gap, or in its cached past.
    Past,
    Written,
    Queued,
    After,
    /// Their positions cannot be compared.
    Unclear,
}

impl Span<'_> {
    /// How long after a message it has begun, if it can resume and has had no gap.
    fn later_than(&self, target: &Target) -> Option<u64> {
        let subscription = self.subscription;
        let began_at = subscription.since.unwrap_or(self.opened_at);
        (began_at.checked_sub(target.at?))
            .filter(|_| subscription.can_resume && !subscription.has_past)
    }
}

impl Case {
    /// The subscriptions in some of the connections and events of each reply.
    pub(super) fn spans(
        &self,
        part: impl Fn(&Evidence) -> (&Vec<Connection>, &Vec<Event>),
    ) -> Vec<Span<'_>> {
        let connections = self.replies().flat_map(|evidence| part(evidence).0);
        let present = connections.filter_map(|connection| {
            Some(Span {
                connection: connection.id.clone(),
                gateway: &connection.gateway,
                opened_at: connection.opened_at,
                subscription: connection.channels.first()?,
                end: None,
            })
        });
        let events = self.replies().flat_map(|evidence| part(evidence).1);
        let past = events.filter_map(|event| {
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

    /// `None`: the message was published before the subscription.
    pub(super) fn judge_span(&self, span: &Span<'_>, target: &Target) -> Option<Outcome> {
        let client = format!("connection {} at {}", span.connection, span.gateway);
        let message = target.position.map_or_else(
            || "a message of that time".into(),
            |position| format!("message {}", position.offset),
        );
        let is_excluded = target
            .excluded
            .is_some_and(|id| id.to_string() == span.connection);
        let unknown = |reason: String| Verdict::Unknown.because(reason);
        let restart = self.later_start(span, target).unwrap_or_default();
        let finding = match (self.place(span, target), span.end) {
            (Place::Before, _) => return None,
            _ if is_excluded => Verdict::NeverPublished
                .because(format!("the publisher of {message} has excluded {client}")),
            (Place::Unclear, _) if let Some(later_ms) = span.later_than(target) => {
                unknown(format!(
                    "{client} subscribed {} after {message}, and may have resumed from before it{restart}",
                    length(later_ms / 1_000)
                ))
            }
            (Place::Unclear, _) => unknown(format!(
                "{client} has been subscribed, but the history does not show whether that includes {message}{restart}"
            )),
            (Place::Past, _) => match self.gap(span, target) {
                Some(gap) => Verdict::CutOff.because(format!(
                    "{message} is in a gap of {client} ({})",
                    cause(gap)
                )),
                None if !restart.is_empty() => {
                    unknown(format!("{client} has subscribed after {message}{restart}"))
                }
                None => unknown(format!(
                    "{client} has had a new epoch, a gap or a cached event after {message}, and what was written before is not kept"
                )),
            },
            (Place::Written, _) => self.judge_write(span, target, &client, &message),
            (Place::Queued | Place::After, None) => unknown(format!(
                "{message} may still be on its way to the socket of {client}; ask again"
            )),
            (Place::Queued, Some(end)) if was_dropped(end, target) => {
                Verdict::CutOff.because(format!(
                    "{message} was dropped with the queue of {client} ({})",
                    cause(end)
                ))
            }
            (Place::Queued, Some(end)) => unknown(format!(
                "{message} may still have been in the queue of {client} when its subscription ended ({})",
                cause(end)
            )),
            (Place::After, Some(end)) => self.judge_end(end, target, &client, &message)?,
        };
        Some(Outcome {
            at: span.end.map_or(self.now, |end| end.at),
            connection: Some(span.connection.clone()),
            may_return: true,
            finding,
        })
    }

    /// A subscription that has begun with a gap in which the message is.
    pub(super) fn judge_late_return(&self, span: &Span<'_>, target: &Target) -> Option<Outcome> {
        let gap = self.gap(span, target)?;
        (self.place(span, target) == Place::Before).then(|| Outcome {
            at: gap.at,
            connection: Some(span.connection.clone()),
            may_return: false,
            finding: Verdict::CutOff.because(format!(
                "connection {} at {} came back later, and the message is in its gap ({})",
                span.connection,
                span.gateway,
                cause(gap)
            )),
        })
    }

    /// A subscription that cannot resume, and has begun after the message, beside one that had it.
    pub(super) fn latecomer(&self, target: &Target) -> Option<String> {
        let spans = self.spans(|evidence| (&evidence.connections, &evidence.events));
        let at = |place| {
            spans
                .iter()
                .filter(move |span| self.place(span, target) == place)
        };
        let is_other_client = |late: &Span<'_>| {
            at(Place::Written).any(|span| span.end.is_none_or(|end| end.at > late.opened_at))
        };
        at(Place::Before)
            .filter(|span| span.subscription.from.is_some() && !span.subscription.can_resume)
            .find(|span| is_other_client(span))
            .map(|span| span.connection.clone())
    }

    /// A connection that was open at the time of the message, without a subscription that covers it.
    pub(super) fn unsubscribed_connection(&self, target: &Target) -> Option<String> {
        let mut spans = self.spans(|evidence| (&evidence.connections, &evidence.events));
        spans.retain(|span| match self.place(span, target) {
            Place::Before => false,
            Place::After => span.end.is_none_or(|end| end.kind == Kind::Close),
            _ => true,
        });
        let mut open = self.open_at(target.at?).map(|(connection, ..)| connection);
        open.find(|connection| spans.iter().all(|span| span.connection != *connection))
    }

    /// The offsets nearest to a position that are between two subscriptions, and in none.
    pub(super) fn skipped_near(&self, position: Position) -> Option<RangeInclusive<Offset>> {
        let spans = self.spans(|evidence| (&evidence.connections, &evidence.events));
        let mut covered = Vec::from_iter(spans.iter().filter_map(|span| {
            let (from, queued) = span.subscription.from.zip(span.subscription.queued)?;
            let first = match span.subscription.has_past {
                true => Offset::ZERO,
                false => from.offset,
            };
            (from.epoch == position.epoch && queued.epoch == position.epoch)
                .then_some((first, queued.offset))
        }));
        covered.sort();
        let (mut reached, mut skipped) = (covered.first()?.1, Vec::new());
        for (from, to) in covered {
            skipped.extend((from > reached).then(|| reached.next()..=from));
            reached = reached.max(to);
        }
        let distance = |offset: &Offset| offset.0.abs_diff(position.offset.0);
        skipped
            .into_iter()
            .min_by_key(|range| distance(range.start()).min(distance(range.end())))
    }

    /// A further clause, if the gateway of a subscription has started after the message.
    fn later_start(&self, span: &Span<'_>, target: &Target) -> Option<String> {
        let mut replies = self.survey.replies.iter();
        let (name, evidence) = replies.find(|(name, _)| name == span.gateway)?;
        (evidence.started_at > target.at?).then(|| {
            format!("; gateway {name} has started after the message, and has no earlier record")
        })
    }

    fn judge_write(
        &self,
        span: &Span<'_>,
        target: &Target,
        client: &str,
        message: &str,
    ) -> Finding {
        if span.subscription.is_filtered {
            return Verdict::Unknown.because(format!(
                "{message} has reached the filter of {client}, whose decisions only a trace shows"
            ));
        }
        if target.may_be_change {
            return Verdict::Unknown.because(format!(
                "the channel was written to the socket of {client} through {message}, but that is \
                 not in the history, and may have been a join or a leave; if it is a message, add \
                 its time to the question"
            ));
        }
        let since = span.subscription.since;
        let was_there = since.zip(target.at).is_some_and(|(since, at)| since <= at);
        if target.is_skipped && span.subscription.can_resume && !was_there {
            return Verdict::Unknown.because(format!(
                "{message} was not kept in the history, so {client} did not get it if it resumed \
                 afterwards"
            ));
        }
        let time = |at: u64| rfc3339(UnixTime(at / 1_000 * 1_000_000));
        Verdict::Written.because(match (target.position, since) {
            (None, Some(since)) => format!(
                "the history does not have the message, but {client} was subscribed without a gap \
                 from {} to {}; each message for it in that period was written to its socket",
                time(since),
                time(span.end.map_or(self.now, |end| end.at)),
            ),
            _ if target.event.is_none() => format!(
                "{message} was written to the socket of {client}, unless it was not meant for \
                 this client; it is not in the history, which would show that"
            ),
            _ => format!(
                "{message} was written to the socket of {client}, which does not prove that the \
                 client has read it"
            ),
        })
    }

    /// The subscription has ended before the message.
    fn judge_end(
        &self,
        end: &Event,
        target: &Target,
        client: &str,
        message: &str,
    ) -> Option<Finding> {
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
            _ if !is_current => return Some(self.judge_presence(target.at?)),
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
        Some(verdict.because(format!("{ended} before {message} could be written")))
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

    pub(super) fn place(&self, span: &Span<'_>, target: &Target) -> Place {
        let &Subscription {
            from,
            queued,
            written,
            has_past,
            ..
        } = span.subscription;
        let Some((from, queued)) = from.zip(queued) else {
            return Place::Before;
        };
        let comparable = target
            .position
            .filter(|position| position.epoch == from.epoch && position.epoch == queued.epoch);
        let Some(Position { epoch, offset }) = comparable else {
            return self.place_by_time(span, target);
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

    fn place_by_time(&self, span: &Span<'_>, target: &Target) -> Place {
        let subscription = span.subscription;
        let skew = if self.has_one_clock { 0 } else { SKEW_MS };
        let ordered_by = |at: u64| at.saturating_add(skew + PUBLISHING_MS);
        // Its first message can be of any age.
        let may_reach_back = subscription.can_resume
            || subscription.has_past
            || Namespaces::default().rules(&self.key).is_cache;
        let began_at = subscription.since.unwrap_or(span.opened_at);
        let bounds = target.not_after.zip(subscription.from);
        let starts_after_it = !subscription.has_past
            && bounds
                .is_some_and(|(last, from)| last.epoch == from.epoch && last.offset <= from.offset);
        match target.at.filter(|_| self.doubt_about_clocks().is_none()) {
            Some(at) if span.end.is_some_and(|end| end.at + skew < at) => Place::After,
            _ if subscription.has_past && target.position.is_some() => Place::Past,
            Some(at) if began_at > ordered_by(at) && !may_reach_back => Place::Before,
            Some(at) if began_at > at && starts_after_it => Place::Before,
            Some(at)
                if target.position.is_none()
                    && subscription.since.is_some_and(|since| since + skew <= at)
                    && self.has_all_until(span, target, ordered_by(at)) =>
            {
                Place::Written
            }
            _ => Place::Unclear,
        }
    }

    /// Whether the writes have passed a message that was in the channel at the time `ordered_at`.
    fn has_all_until(&self, span: &Span<'_>, target: &Target, ordered_at: u64) -> bool {
        let Subscription {
            from,
            written,
            queued,
            last_at,
            ..
        } = *span.subscription;
        let Some((from, written)) = from
            .zip(written)
            .filter(|(from, to)| from.epoch == to.epoch)
        else {
            return false;
        };
        let has_passed =
            |bound: Position| bound.epoch == from.epoch && bound.offset <= written.offset;
        let earliest = match self.wanted {
            Wanted::Nearest { at, within } => at.saturating_sub(within),
            Wanted::Latest | Wanted::Position(..) => ordered_at,
        };
        // Without any message near that time, there may have been none, or one that it has missed.
        let has_had_one = last_at.is_some_and(|last_at| last_at >= earliest);
        let ended_at = (span.end.map(|end| end.at))
            .filter(|_| !self.was_interrupted(span.gateway, earliest, ordered_at));
        let has_outlasted = Some(written) == queued && ended_at.or(last_at) >= Some(ordered_at);
        has_had_one && (has_outlasted || target.not_after.is_some_and(has_passed))
    }
}

/// The close of a slow client has the position from which its queue was certainly not written.
fn was_dropped(end: &Event, target: &Target) -> bool {
    let both = end.position.zip(target.position);
    both.is_some_and(|(first, its)| first.epoch == its.epoch && first.offset <= its.offset)
}
