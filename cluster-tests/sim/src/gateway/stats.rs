//! What a gateway reports to status: the outcomes of its requests, its probes, and its gaps.

use std::collections::BTreeMap;

use admin_core::stats::outcomes::Outcomes;
use admin_core::wire::stats::{ClientProblems, GatewayStats};
use gateway_core::gaps::GapKind;
use gateway_core::prober::Record;
use proto::condition::{Depth, Impact, Kind, Register};
use proto::error::ErrorCode;
use proto::outcome::{CallerId, Operation, Outcome, Refused, Tally, Verdict};
use proto::time::Timestamp;

/// Stands for the conditions that the shells raise when requests or probes fail, or channels are behind.
const FAILING: &Kind = &Kind::plain(
    "failing",
    Impact::Outage,
    Depth::Symptom,
    "Requests or probes fail",
    "Read the log.",
);

#[derive(Debug, Default)]
pub(super) struct Stats {
    pub(super) probes: Record,
    pub(super) problems: ClientProblems,
    tally: Tally,
    outcomes: Outcomes,
    added_at: Option<Timestamp>,
}

impl Stats {
    pub(super) fn count_publish(&mut self, error: Option<ErrorCode>) {
        let outcome = error.map_or(Outcome::ACCEPTED, Outcome::from);
        self.tally.count((None, Operation::Publish, outcome), None);
    }

    /// Counts a gap for all subscribers of a channel.
    pub(super) fn count_gap(&mut self, kind: GapKind) {
        count_gap(&mut self.problems, kind, false);
    }

    pub(super) fn tick(&mut self, now: Timestamp) {
        if self.added_at.is_none_or(|at| now.since(at).as_secs() >= 1) {
            self.added_at = Some(now);
            self.add_noise(now);
            self.outcomes
                .add(now, std::mem::take(&mut self.tally), |_| 1);
        }
    }

    /// A stale tab, a script with a wrong token and a scanner try each gateway, at rates that vary with the time.
    fn add_noise(&mut self, now: Timestamp) {
        let senders = [
            (
                "shop",
                ErrorCode::ExpiredToken,
                Refused::of(Some("42"), None),
            ),
            (
                "shop",
                ErrorCode::BadToken,
                Refused::of(None, Some(CallerId::of("wrong"))),
            ),
            ("", ErrorCode::UnknownApp, None),
        ];
        for ((app, code, caller), modulus) in senders.into_iter().zip([7, 11, 13]) {
            for _ in 0..now.0 % modulus {
                self.tally
                    .count((app.parse().ok(), Operation::Connect, code.into()), caller);
            }
        }
    }

    pub(super) fn report(&self, now: Timestamp, channels_behind: usize) -> GatewayStats {
        let mut causes: BTreeMap<_, _> = self.outcomes.causes(Verdict::Failed);
        // All connections here are noise. Publishes are real, and an old format can refuse them.
        let refused = self.outcomes.causes(Verdict::Refused);
        let alarm = (self.outcomes.all_refused(now).into_values())
            .chain(refused.into_values())
            .find(|cause| !cause.contains("publishes") || cause.contains("connections"));
        assert_eq!(alarm, None, "noise raises no condition");
        causes.extend(
            self.probes
                .failing
                .iter()
                .map(|(node, cause)| (node.to_string(), cause.to_string())),
        );
        causes.extend((channels_behind > 0).then(|| (String::new(), "behind".into())));
        let mut register = Register::new();
        register.replace(now, FAILING, &causes);
        GatewayStats {
            probes: Some(self.probes.evidence(now)),
            conditions: register.conditions(now),
            last_hour: self.problems,
            requests: self.outcomes.rows(),
            callers: self.outcomes.callers(now),
            ..GatewayStats::default()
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
