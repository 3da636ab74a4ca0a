//! Why the absence of evidence may prove nothing. Each doubt is a clause for the operator.

use proto::console::Subject;
use proto::inspection::EventKind;

use super::Case;
use crate::api::console::Verdict;
use crate::console::search::Wanted;
use crate::journal::{Entry, EventDetails, GatewayEvent};
use crate::words::list;

/// For how long each process knows that a gateway has ended.
const JOURNAL_MS: u64 = 60 * 60_000;
/// For how long a gateway may still have clients after it was asked to stop.
const DRAIN_MS: u64 = 5 * 60_000;
const TOO_OLD: &str = "that was more than an hour ago, and the evidence is not complete any more";

impl Case {
    /// Why the channel may have had messages before its present state.
    pub(super) fn doubt_about_history(&self) -> Option<&'static str> {
        let oldest = self.now.saturating_sub(JOURNAL_MS);
        let at = match self.wanted {
            Wanted::Nearest { at, .. } => Some(at),
            Wanted::Latest | Wanted::Position(..) => None,
        };
        let since = match self.wanted {
            Wanted::Nearest { at, within } => at.saturating_sub(within),
            Wanted::Latest | Wanted::Position(..) => oldest,
        };
        // A failover loses the channels that are not replicated.
        let is_loss = |entry: &Entry| entry.is_failure() || entry.is(EventKind::Restored);
        if at.is_some_and(|at| at < oldest) {
            Some(TOO_OLD)
        } else if self
            .journal
            .iter()
            .any(|entry| entry.at.millis() >= since && is_loss(entry))
        {
            Some("a node has failed or restarted, which may have lost it")
        } else {
            let is_new =
                at.is_some_and(|at| self.replies().all(|evidence| evidence.started_at > at));
            is_new.then_some("the server has started after that time")
        }
    }

    /// Why the subject may have had a connection or a subscription since a time that is not known.
    pub(super) fn doubt_about_clients(&self, since: u64, verdict: Verdict) -> Option<String> {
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
            let mut ends = evidence.events.iter().filter(|event| event.at >= since);
            let here = self.open_at(since).filter(|(_, gateway, _)| gateway == name);
            let opened_at = here.map(|(.., opened_at)| opened_at).min();
            let may_be_refused = verdict == Verdict::NotSubscribed && opened_at.is_some() && evidence.horizon.refusals >= opened_at;
            if evidence.horizon.ends >= Some(since) || may_be_refused {
                Some(format!("gateway {name} does not have its record of that time any more"))
            } else if evidence.left_out > 0 || ends.any(|end| end.channels_left_out > 0) {
                Some(format!("gateway {name} has had more connections, events or channels of this client than it can list"))
            } else {
                None
            }
        })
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
        if replies.is_empty() {
            return Some("no gateway is running".into());
        }
        if let Some((name, _)) = replies
            .iter()
            .find(|(_, evidence)| evidence.started_at > since)
        {
            return Some(format!(
                "gateway {name} has started after that time, and has no earlier record"
            ));
        }
        let ended = self.journal.iter().find(|entry| {
            let lasts = match &entry.what {
                EventDetails::Gateway {
                    event: GatewayEvent::Stopped,
                    ..
                } => DRAIN_MS,
                EventDetails::Gateway {
                    event: GatewayEvent::Failed,
                    ..
                }
                | EventDetails::GatewayGone(_) => 0,
                _ => return false,
            };
            entry.at.millis() + lasts >= since
                && replies.iter().all(|(name, _)| name != entry.subject())
        });
        match ended {
            Some(entry) => Some(format!(
                "gateway {} has ended, and its record does not exist any more",
                entry.subject()
            )),
            None => (self.now.saturating_sub(since) > JOURNAL_MS).then(|| TOO_OLD.into()),
        }
    }
}
