//! Why the absence of evidence may prove nothing. Each doubt is a clause for the operator.

use std::collections::BTreeMap;

use proto::console::Subject;
use proto::inspection::EventKind;

use super::{Case, Evidence};
use crate::console::search::Located;
use crate::console::{DEAD_NAMED_MS, SKEW_MS};
use crate::events::journal::{ENTRIES_MAX, NOTICED_MAX};
use crate::events::outages::UPDATE_MS;
use crate::text::words::{length, list};
use crate::wire::admin_request::Wanted;
use crate::wire::api::console::{Kind, Verdict};
use crate::wire::entry::{Entry, EventDetails, GatewayEvent};

/// For how long each process knows that a gateway has ended.
const JOURNAL_MS: u64 = 60 * 60_000;
/// For how long a gateway may still have clients after it was asked to stop, unless it has reported that.
const DRAIN_MS: u64 = 5 * 60_000;
/// By how much a drain may outlast the reported time: more clients arrive, and slow ones close late.
const DRAIN_MARGIN_MS: u64 = 30_000;
const TOO_OLD: &str = "that was more than an hour ago, and the evidence is not complete any more";

impl Case {
    /// Why the times of different processes cannot be compared.
    pub(super) fn doubt_about_clocks(&self) -> Option<String> {
        let replies = self.survey.replies.iter();
        let clocks = replies.filter_map(|(name, evidence)| Some((evidence.at?, name.as_str())));
        let clocks = clocks.chain([(self.now, "this process")]);
        let ((slow_at, slow), (fast_at, fast)) = (clocks.clone().min()?, clocks.max()?);
        (fast_at - slow_at > SKEW_MS && !self.has_one_clock).then(|| {
            let ahead = length((fast_at - slow_at) / 1_000);
            format!("the clock of {fast} is {ahead} ahead of that of {slow}")
        })
    }

    /// By how much the time in the question is ahead of the clocks, if no message has that time.
    pub(super) fn time_ahead_ms(&self) -> Option<u64> {
        let at = match (&self.located, self.wanted) {
            (Located::Possible(target), _) if target.event.is_some() => return None,
            (_, Wanted::Nearest { at, .. }) => at,
            (Located::Possible(target), Wanted::Position(..)) => target.at?,
            _ => return None,
        };
        let ahead_ms = at.checked_sub(self.now)?;
        (ahead_ms > SKEW_MS && self.doubt_about_clocks().is_none()).then_some(ahead_ms)
    }

    /// Why the times in the history may hide a message of the wanted time. `has_older`: the search has
    /// relied on a message that seems older, which a gateway with a slow clock may have accepted later.
    pub(super) fn doubt_about_times(&self, has_older: bool) -> Option<String> {
        let Wanted::Nearest { at, within } = self.wanted else {
            return None;
        };
        let silent = self.survey.unanswered.first().map(|one| one.name.as_str());
        let ended = (self.ended_gateway(at.saturating_sub(within)))
            .filter(|_| has_older && !self.has_one_clock);
        let unchecked = silent.or(ended.map(Entry::subject));
        (self.doubt_about_clocks())
            .or_else(|| Some(format!("the clock of {} could not be checked", unchecked?)))
    }

    /// Why the channel may have had messages before its present state.
    pub(super) fn doubt_about_history(&self) -> Option<&'static str> {
        let oldest = self.now.saturating_sub(JOURNAL_MS);
        let at = match self.wanted {
            Wanted::Nearest { at, .. } => Some(at),
            Wanted::Latest | Wanted::Position(..) => None,
        };
        let since = match self.wanted {
            Wanted::Nearest { at, within } => at.saturating_sub(within + SKEW_MS),
            Wanted::Latest | Wanted::Position(..) => oldest,
        };
        // A failover loses the channels that are not replicated.
        let is_loss = |entry: &Entry| entry.is_failure() || entry.is(EventKind::Restored);
        if at.is_some_and(|at| at < oldest) {
            Some(TOO_OLD)
        } else if self.has_crashed && self.replies().any(|evidence| evidence.started_at > oldest) {
            Some("the server has crashed, which may have lost it")
        } else if self
            .journal
            .iter()
            .any(|entry| entry.at.millis() >= since && is_loss(entry))
        {
            Some("a node has failed or restarted, which may have lost it")
        } else if self.has_new_epoch(since) {
            Some("the channel has begun a new epoch, which may have lost it")
        } else {
            let is_new =
                at.is_some_and(|at| self.replies().all(|evidence| evidence.started_at > at));
            is_new.then_some("the server has started after that time")
        }
    }

    /// Whether a gateway has seen the channel lose its epoch. The journal does not show that if a node
    /// ends in the middle of its drain.
    fn has_new_epoch(&self, since: u64) -> bool {
        let anonymous = self.replies().flat_map(|evidence| &evidence.anonymous);
        self.events().chain(anonymous).any(|event| {
            let positions = event.previous.zip(event.position);
            event.kind == Kind::Gap
                && event.at >= since
                && event.is_in(&self.key)
                && positions.is_some_and(|(before, after)| before.epoch != after.epoch)
        })
    }

    /// Whether messages of this period may have reached a gateway much later, or never.
    pub(super) fn was_interrupted(&self, gateway: &str, from: u64, to: u64) -> bool {
        self.journal.iter().any(|entry| {
            let lasted_ms = match entry.what {
                EventDetails::Outage {
                    lasted_ms,
                    is_over: true,
                    ..
                } => lasted_ms,
                EventDetails::Outage { lasted_ms, .. } => lasted_ms.saturating_add(UPDATE_MS),
                EventDetails::Gateway {
                    event: GatewayEvent::Failed,
                    ..
                }
                | EventDetails::GatewayGone(_)
                    if entry.subject() == gateway =>
                {
                    0
                }
                _ => return false,
            };
            let began_at = entry.at.millis();
            began_at <= to && (began_at + SKEW_MS).saturating_add(lasted_ms) >= from
        })
    }

    /// Why the subject may have had a connection or a subscription since a time that is not known.
    pub(super) fn doubt_about_clients(&self, since: u64, verdict: Verdict) -> Option<String> {
        if let Some(doubt) = self.doubt_about_clocks() {
            return Some(doubt);
        }
        // The time may be that of the fastest clock, and the evidence that of the slowest. The clock of
        // this process stands for those of gateways that have ended.
        let clocks = self.replies().filter_map(|evidence| evidence.at);
        let since = since.saturating_sub(clocks.fold(self.now, u64::max) - self.slowest_clock());
        // A connection has only one gateway.
        let own = self.survey.replies.iter().find(|(_, evidence)| {
            matches!(self.subject, Subject::Connection(_))
                && evidence.connections.len() + evidence.events.len() > 0
        });
        if own.is_none()
            && let Some(doubt) = self.missing_gateway(since)
        {
            return Some(doubt);
        }
        let replies = own.map_or(&self.survey.replies[..], std::slice::from_ref);
        replies.iter().find_map(|(name, evidence)| {
            let since_here = since + self.lead_ms(evidence);
            let mut ends = (evidence.events.iter()).filter(|event| event.at >= since_here);
            let here = self
                .open_at(since)
                .filter(|(_, gateway, _)| gateway == name);
            let opened_at = here.map(|(.., opened_at)| opened_at).min();
            let may_be_refused = verdict == Verdict::NotSubscribed
                && opened_at.is_some()
                && evidence.horizon.refusals >= opened_at;
            if evidence.horizon.ends >= Some(since_here) || may_be_refused {
                Some(format!(
                    "gateway {name} does not have its record of that time any more"
                ))
            } else if evidence.left_out > 0 || ends.any(|end| end.channels_left_out > 0) {
                Some(format!(
                    "gateway {name} has had more connections, events or channels of this client \
                     than it can list"
                ))
            } else {
                None
            }
        })
    }

    fn slowest_clock(&self) -> u64 {
        let clocks = self.replies().filter_map(|evidence| evidence.at);
        clocks.fold(self.now, u64::min)
    }

    /// By how much the clock of a gateway is ahead of the slowest one.
    fn lead_ms(&self, evidence: &Evidence) -> u64 {
        evidence.at.map_or(0, |at| at - self.slowest_clock())
    }

    /// Whether the journal would show a gateway whose place this one has taken since a time. Nodes
    /// record that with its start, unless they have forgotten it in a start of their own.
    fn was_added(&self, name: &str, since: u64) -> bool {
        let mut later = self
            .journal
            .iter()
            .filter(|entry| entry.at.millis() >= since);
        let is_its_start = |entry: &Entry| {
            let is_start = matches!(
                entry.what,
                EventDetails::Gateway {
                    event: GatewayEvent::Started,
                    ..
                }
            );
            is_start && entry.subject() == name
        };
        !self.has_one_clock
            && later.clone().any(is_its_start)
            && !later.any(|entry| entry.is(EventKind::Started))
    }

    /// Whether the journal is full, and may have dropped an event since a time.
    fn may_lack_events(&self, since: u64) -> bool {
        let later = || self.journal.iter().filter(|one| one.at.millis() >= since);
        later().count() >= ENTRIES_MAX
            || later().filter(|one| one.is_noticed()).count() >= NOTICED_MAX
    }

    /// A gateway whose end is not recorded, and that was not asked. A node that has started later does
    /// not know a gateway that it has not heard since.
    fn forgotten_gateway(&self) -> Option<&str> {
        let node_starts = self.journal.iter().filter(|one| one.is(EventKind::Started));
        let last_node_start = node_starts.map(|one| one.at).max()?;
        let mut last = BTreeMap::new();
        for entry in &self.journal {
            let runs = match entry.what {
                EventDetails::Gateway { event, .. } => {
                    matches!(event, GatewayEvent::Started | GatewayEvent::Returned)
                }
                EventDetails::GatewayGone(_) => false,
                _ => continue,
            };
            last.insert(entry.subject(), runs && entry.at <= last_node_start);
        }
        last.retain(|name, may_be_forgotten| {
            *may_be_forgotten && self.survey.replies.iter().all(|(other, _)| other != name)
        });
        last.into_keys().next()
    }

    /// The latest end of a gateway that may have had clients since a time.
    pub(super) fn ended_gateway(&self, since: u64) -> Option<&Entry> {
        self.journal.iter().rfind(|entry| {
            let lasts = match &entry.what {
                EventDetails::Gateway {
                    event: GatewayEvent::Stopped,
                    clients,
                    ..
                } => (clients.leave_within_s)
                    .map_or(DRAIN_MS, |secs| u64::from(secs) * 1_000 + DRAIN_MARGIN_MS),
                EventDetails::Gateway {
                    event: GatewayEvent::Failed,
                    ..
                }
                | EventDetails::GatewayGone(_) => DEAD_NAMED_MS,
                _ => return false,
            };
            let mut running = self
                .survey
                .replies
                .iter()
                .filter(|(_, evidence)| evidence.started_at <= since);
            entry.at.millis() + lasts >= since && running.all(|(name, _)| name != entry.subject())
        })
    }

    /// Whether a gateway that has left the cluster may still run. That is ruled out if it announced
    /// its stop, or if a gateway with the same name replies now.
    pub(super) fn may_only_hang(&self, end: &Entry) -> bool {
        let has_stopped = matches!(
            end.what,
            EventDetails::Gateway {
                event: GatewayEvent::Stopped,
                ..
            }
        );
        !has_stopped && (self.survey.replies.iter()).all(|(name, _)| name != end.subject())
    }

    fn missing_gateway(&self, since: u64) -> Option<String> {
        let replies = &self.survey.replies;
        let silent: Vec<_> = self
            .survey
            .unanswered
            .iter()
            .map(|gateway| gateway.name.as_str())
            .collect();
        if !silent.is_empty() {
            return Some(format!("there is no reply from {}", list(&silent)));
        }
        if let Some(name) = self.forgotten_gateway() {
            return Some(format!("there is no reply from {name}"));
        }
        if replies.is_empty() {
            return Some("no gateway is running".into());
        }
        let mut later = replies
            .iter()
            .filter(|(_, evidence)| evidence.started_at > since + self.lead_ms(evidence));
        if let Some((name, _)) = later.find(|(name, _)| !self.was_added(name, since)) {
            return Some(format!(
                "gateway {name} has started after that time, and has no earlier record"
            ));
        }
        match self.ended_gateway(since) {
            Some(entry) if entry.at.millis() < since => Some(format!(
                "gateway {} left the cluster {} before that time, and may still have had clients",
                entry.subject(),
                length((since - entry.at.millis()) / 1_000)
            )),
            Some(entry) if self.may_only_hang(entry) => Some(format!(
                "gateway {} has fallen silent, so its record cannot be read",
                entry.subject()
            )),
            Some(entry) => Some(format!(
                "gateway {} has ended, and its record does not exist any more",
                entry.subject()
            )),
            None if self.may_lack_events(since) => {
                Some("the cluster has had more events since then than it keeps".into())
            }
            None => (self.now.saturating_sub(since) > JOURNAL_MS).then(|| TOO_OLD.into()),
        }
    }
}
