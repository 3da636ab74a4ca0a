//! What a true verdict leaves out, and an operator could wrongly take for granted.

use proto::console::Subject;

use super::{Case, Finding, cause};
use crate::console::search::{Located, is_for_members};
use crate::text::words::length;
use crate::wire::admin_request::Wanted;
use crate::wire::api::console::{Kind, Verdict};
use crate::wire::entry::Entry;

/// For how long after the restart of a gateway its clients may still be away.
const RETURNING_MS: u64 = 60_000;

impl Case {
    pub(super) fn caveats(&self, finding: &Finding) -> impl Iterator<Item = String> {
        let all = [
            self.note_on_time(),
            self.note_on_skipped(finding),
            self.note_on_exact_time(finding),
            self.note_on_start(finding),
            self.note_on_unsearched(),
        ];
        all.into_iter().flatten()
    }

    /// The end of a gateway at which the user may have had a connection.
    pub(super) fn departed_gateway(&self) -> Option<&Entry> {
        let (Located::Possible(target), Subject::User(..)) = (&self.located, &self.subject) else {
            return None;
        };
        self.ended_gateway(target.at?)
    }

    fn note_on_time(&self) -> Option<String> {
        let (Wanted::Nearest { at, .. }, Located::Possible(target)) = (self.wanted, &self.located)
        else {
            return None;
        };
        let found = target.at.filter(|found| found.abs_diff(at) >= 1_000)?;
        Some(format!(
            "This is the nearest message in the history, {} {} that time.",
            length(found.abs_diff(at) / 1_000),
            if found < at { "before" } else { "after" }
        ))
    }

    /// The search has found a message that was written, but the operator may mean one beside it.
    pub(super) fn note_on_skipped(&self, finding: &Finding) -> Option<String> {
        let (Located::Possible(target), Verdict::Written, Wanted::Latest | Wanted::Nearest { .. }) =
            (&self.located, finding.verdict, self.wanted)
        else {
            return None;
        };
        // Each return skips the user's own leave.
        if is_for_members(&self.key) {
            return None;
        }
        let (first, last) = self.skipped_near(target.position?)?.into_inner();
        Some(if first == last {
            format!("Position {first} came between two subscriptions, and was written to neither.")
        } else {
            format!(
                "Positions {first} to {last} came between two subscriptions, and were written to neither."
            )
        })
    }

    /// The operator has guessed a time, and the client was in another state shortly after it.
    fn note_on_exact_time(&self, finding: &Finding) -> Option<String> {
        let (Wanted::Nearest { at, within }, Located::Possible(target)) =
            (self.wanted, &self.located)
        else {
            return None;
        };
        if target.position.is_some() || finding.verdict == Verdict::Written {
            return None;
        }
        let is_near = |(its, _): &(u64, String)| *its > at && its - at <= within;
        let refusals = (self.events().filter(|event| event.kind == Kind::Refusal))
            .map(|event| (event.at, format!("was refused ({})", cause(event))));
        let open = self.replies().flat_map(|evidence| &evidence.connections);
        let starts = (open.map(|open| open.opened_at))
            .chain(self.events().filter_map(|event| event.opened_at))
            .map(|opened_at| (opened_at, "connected".into()));
        let (changed_at, change) =
            (refusals.filter(is_near).min()).or_else(|| starts.filter(is_near).min())?;
        Some(format!(
            "The history does not have the message, so this answer is about exactly that time. {} later, the client {change}. If the message may be that late, ask with a later time.",
            length((changed_at - at).div_ceil(1_000))
        ))
    }

    /// A restart leaves no record of the connections that it has closed.
    fn note_on_start(&self, finding: &Finding) -> Option<String> {
        let (Located::Possible(target), Verdict::NotConnected) = (&self.located, finding.verdict)
        else {
            return None;
        };
        let at = (target.at).filter(|at| self.events().all(|event| event.at > *at))?;
        let ages = (self.survey.replies.iter())
            .filter_map(|(name, evidence)| Some((at.checked_sub(evidence.started_at)?, name)));
        let (age, name) = ages.min().filter(|(age, _)| *age < RETURNING_MS)?;
        Some(format!(
            "Gateway {name} started {} before the message. If that was a restart, the client may not have been back yet.",
            length(age.div_ceil(1_000))
        ))
    }

    fn note_on_unsearched(&self) -> Option<String> {
        if matches!(self.located, Located::Unreadable(_)) {
            return None;
        }
        self.elsewhere.iter().find_map(|other| match other {
            (name, Located::Unreadable(why)) => Some(format!(
                "Whether the message went to {name} instead could not be checked ({why})."
            )),
            _ => None,
        })
    }
}
