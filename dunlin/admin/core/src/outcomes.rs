//! Judges the [outcomes](proto::outcome) of a gateway's requests, for each app and operation.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::id::AppId;
use proto::outcome::{Operation, Tally, Verdict};
use proto::time::Timestamp;

use crate::messages::Requests;
use crate::meter::PERIOD;
use crate::words::count;

/// The time over which the callers' faults are counted.
const MINUTE: Duration = Duration::from_secs(60);
/// Most rows in the vitals of a gateway.
const ROWS_MAX: usize = 24;
/// Most reasons in a cause.
const REASONS_MAX: usize = 3;

/// The requests of the last seconds.
#[derive(Debug, Default)]
pub struct Outcomes {
    period: Sum,
    minute: Sum,
    failed_at: Option<Timestamp>,
}

/// A sum that drops its oldest parts.
#[derive(Debug, Default)]
struct Sum {
    parts: VecDeque<(Timestamp, Tally)>,
    total: Tally,
}

impl Sum {
    fn add(&mut self, now: Timestamp, within: Duration, tally: Tally) {
        for (key, number) in &tally.0 {
            *self.total.0.entry(key.clone()).or_default() += number;
        }
        self.parts.push_back((now, tally));
        while let Some((_, old)) = self.parts.pop_front_if(|(at, _)| now.since(*at) >= within) {
            for (key, number) in old.0 {
                match self.total.0.get_mut(&key) {
                    Some(total) if *total > number => *total -= number,
                    _ => drop(self.total.0.remove(&key)),
                }
            }
        }
    }

    /// All requests of one app and operation. Those without an app are compared with all apps.
    fn all(&self, app: Option<&AppId>, operation: Operation) -> u64 {
        let first = (app.cloned(), operation, proto::outcome::Outcome::FIRST);
        let rows = self.total.0.range(first..);
        let rows = rows.take_while(|((of, ..), _)| app.is_none() || of.as_ref() == app);
        rows.filter(|((_, its, _), _)| *its == operation)
            .map(|(_, number)| number)
            .sum()
    }
}

impl Outcomes {
    /// Takes the requests since the last call. Has to be called once a second.
    pub fn add(&mut self, now: Timestamp, tally: Tally) {
        if (tally.0.keys()).any(|(.., outcome)| outcome.verdict == Verdict::Failed) {
            self.failed_at = Some(now);
        }
        self.period.add(now, PERIOD, tally.clone());
        self.minute.add(now, MINUTE, tally);
    }

    /// The time since a request has failed by the cluster's fault.
    pub fn since_failure(&self, now: Timestamp) -> Option<Duration> {
        self.failed_at.map(|at| now.since(at))
    }

    /// The apps with too many requests of this verdict, and what has happened to them. For the
    /// cluster's faults, one request in a hundred is too many. Some callers are always wrong, so
    /// their faults count from ten requests, and from one in twenty.
    pub fn causes(&self, verdict: Verdict) -> BTreeMap<String, String> {
        let (sum, time, least, one_in) = match verdict {
            Verdict::Failed => (&self.period, "10 seconds", 1, 100),
            Verdict::Limited | Verdict::Refused | Verdict::Accepted => {
                (&self.minute, "minute", 10, 20)
            }
        };
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for ((app, operation, outcome), number) in &sum.total.0 {
            if outcome.verdict == verdict {
                let group = groups.entry((app.as_ref(), *operation)).or_default();
                group.push((*number, outcome.reason));
            }
        }
        let mut causes: BTreeMap<String, String> = BTreeMap::new();
        for ((app, operation), mut reasons) in groups {
            let affected: u64 = reasons.iter().map(|(number, _)| number).sum();
            let all = sum.all(app, operation);
            if affected < least || affected * one_in < all {
                continue;
            }
            reasons.sort_by(|this, other| other.cmp(this));
            let reasons = reasons.iter().take(REASONS_MAX).map(|(_, reason)| *reason);
            let cause = causes.entry(app.map(AppId::to_string).unwrap_or_default());
            let cause = cause.and_modify(|cause| *cause += "; ").or_default();
            *cause += &format!(
                "{} of {} {} in the last {time} ({})",
                count(affected),
                count(all),
                plural(operation),
                reasons.collect::<Vec<_>>().join(", "),
            );
        }
        causes
    }

    /// The requests of the last ten seconds: the worst verdicts first, then the most frequent.
    pub fn rows(&self) -> Vec<Requests> {
        let mut rows: Vec<_> = self.period.total.0.iter().collect();
        rows.sort_by_key(|((.., outcome), number)| (outcome.verdict, u64::MAX - **number));
        rows.into_iter().take(ROWS_MAX).map(row).collect()
    }

    /// The requests of one app in the last minute.
    pub fn last_minute(&self, app: &AppId) -> impl Iterator<Item = Requests> {
        let first = (
            Some(app.clone()),
            Operation::Connect,
            proto::outcome::Outcome::FIRST,
        );
        let rows = self.minute.total.0.range(first..);
        rows.take_while(move |((of, ..), _)| of.as_ref() == Some(app))
            .map(row)
    }

    /// The number of requests of the last ten seconds that have one of these verdicts.
    pub fn number(&self, verdicts: &[Verdict]) -> u64 {
        let rows = self.period.total.0.iter();
        rows.filter(|((.., outcome), _)| verdicts.contains(&outcome.verdict))
            .map(|(_, number)| number)
            .sum()
    }
}

fn row(((app, operation, outcome), number): (&proto::outcome::Key, &u64)) -> Requests {
    Requests {
        app: app.clone(),
        operation: *operation,
        verdict: outcome.verdict,
        reason: outcome.reason.into(),
        count: *number,
    }
}

fn plural(operation: Operation) -> &'static str {
    match operation {
        Operation::Connect => "connections",
        Operation::Subscribe => "subscriptions",
        Operation::Publish => "publishes",
    }
}

#[cfg(test)]
mod tests {
    use proto::error::ErrorCode;
    use proto::outcome::Outcome;

    use super::*;

    fn publishes(rows: &[(&str, Outcome, u64)]) -> Tally {
        let row = |(app, outcome, number): &(&str, Outcome, u64)| {
            ((app.parse().ok(), Operation::Publish, *outcome), *number)
        };
        Tally(rows.iter().map(row).collect())
    }

    #[test]
    fn failures_of_a_small_app_are_not_hidden_by_a_large_one() {
        let mut outcomes = Outcomes::default();
        let tally = publishes(&[
            ("large", Outcome::ACCEPTED, 10_000),
            ("large", ErrorCode::Overloaded.into(), 3),
            ("small", Outcome::ACCEPTED, 5),
            ("small", ErrorCode::DiskFull.into(), 2),
            ("small", ErrorCode::UnknownOutcome.into(), 1),
        ]);
        outcomes.add(Timestamp(0), tally);
        outcomes.add(Timestamp(9_000), Tally::default());
        let cause = "3 of 8 publishes in the last 10 seconds (disk_full, unknown_outcome)";
        assert_eq!(
            outcomes.causes(Verdict::Failed),
            [("small".into(), cause.into())].into()
        );
        assert_eq!(outcomes.number(&[Verdict::Failed]), 6);
        assert_eq!(outcomes.rows()[0].reason, "overloaded");

        outcomes.add(Timestamp(10_000), Tally::default());
        assert_eq!(outcomes.causes(Verdict::Failed), BTreeMap::new());
        assert_eq!(outcomes.rows(), []);
    }

    #[test]
    fn faults_of_callers_count_if_they_are_frequent() {
        let refused = |app, wrong, right| {
            let mut outcomes = Outcomes::default();
            let tally = publishes(&[
                (app, ErrorCode::BadSignature.into(), wrong),
                ("shop", Outcome::ACCEPTED, right),
            ]);
            outcomes.add(Timestamp(0), tally);
            outcomes.add(Timestamp(59_000), Tally::default());
            assert_eq!(outcomes.causes(Verdict::Failed), BTreeMap::new());
            outcomes.causes(Verdict::Refused).into_values().next()
        };
        let cause = "10 of 200 publishes in the last minute (bad_signature)";
        assert_eq!(refused("shop", 10, 190).as_deref(), Some(cause));
        assert_eq!(refused("", 10, 190).as_deref(), Some(cause));
        for (app, wrong, right) in [("shop", 9, 1), ("shop", 10, 191), ("", 10, 191)] {
            assert_eq!(refused(app, wrong, right), None);
        }
    }
}
