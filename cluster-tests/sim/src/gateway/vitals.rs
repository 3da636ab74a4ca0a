//! What a gateway reports to status: the outcomes of its requests, its probes, and its gaps.

use std::collections::BTreeMap;

use admin_core::stats::outcomes::Outcomes;
use admin_core::wire::vitals::{ClientProblems, GatewayVitals};
use gateway_core::gaps::GapKind;
use gateway_core::prober::Record;
use proto::condition::{Impact, Kind, Register};
use proto::error::ErrorCode;
use proto::outcome::{Operation, Outcome, Tally, Verdict};
use proto::time::Timestamp;

/// Stands for the conditions that the shells raise when requests or probes fail, or channels are behind.
const FAILING: &Kind = &Kind::new(
    "failing",
    Impact::Outage,
    "Requests or probes fail",
    "Read the log.",
);

#[derive(Debug, Default)]
pub(super) struct Vitals {
    pub(super) probes: Record,
    pub(super) problems: ClientProblems,
    tally: Tally,
    outcomes: Outcomes,
    added_at: Option<Timestamp>,
}

impl Vitals {
    pub(super) fn count_publish(&mut self, error: Option<ErrorCode>) {
        self.tally.count(
            None,
            Operation::Publish,
            error.map_or(Outcome::ACCEPTED, Outcome::from),
        );
    }

    /// Counts a gap for all subscribers of a channel.
    pub(super) fn count_gap(&mut self, kind: GapKind) {
        count_gap(&mut self.problems, kind, false);
    }

    pub(super) fn tick(&mut self, now: Timestamp) {
        if self.added_at.is_none_or(|at| now.since(at).as_secs() >= 1) {
            self.added_at = Some(now);
            self.outcomes.add(now, std::mem::take(&mut self.tally));
        }
    }

    pub(super) fn report(&self, now: Timestamp, channels_behind: usize) -> GatewayVitals {
        let mut causes: BTreeMap<_, _> = self.outcomes.causes(Verdict::Failed);
        causes.extend(
            self.probes
                .failing
                .iter()
                .map(|(node, cause)| (node.to_string(), cause.to_string())),
        );
        causes.extend((channels_behind > 0).then(|| (String::new(), "behind".into())));
        let mut register = Register::new();
        register.replace(now, FAILING, &causes);
        GatewayVitals {
            probes: Some(self.probes.evidence(now)),
            conditions: register.conditions(now),
            last_hour: self.problems,
            ..GatewayVitals::default()
        }
    }
}

pub(super) fn count_gap(problems: &mut ClientProblems, kind: GapKind, resumes: bool) {
    match kind {
        GapKind::Late => problems.late_resumes += 1,
        GapKind::Reset => {
            problems.gaps_reset += 1;
            problems.resumes_reset += u32::from(resumes);
        }
        GapKind::Loss => {
            problems.gaps_expired += 1;
            problems.resumes_expired += u32::from(resumes);
        }
    }
}
