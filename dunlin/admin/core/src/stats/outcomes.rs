//! Judges the [outcomes](proto::outcome) of a gateway's requests, for each app and operation.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proto::error::ErrorCode;
use proto::id::AppId;
use proto::outcome::{Key, Operation, Tally, Verdict};
use proto::time::Timestamp;

use super::callers::{self, Callers, Counts};
use crate::stats::meter::PERIOD;
use crate::text::words::count;
use crate::wire::stats::{CallerRefusals, GatewayStats, Requests};

/// The time over which the callers' faults are counted.
const MINUTE: Duration = Duration::from_secs(60);
/// Most rows in the stats of a gateway.
const ROWS_MAX: usize = 24;
/// With this many refusals and no success, an app is not served. Fewer can be strangers.
const REFUSALS_MIN: u64 = 15;
/// The time in which these refusals are counted.
const REFUSALS_WITHIN: Duration = Duration::from_secs(20);
/// Most reasons in a cause.
const REASONS_MAX: usize = 3;

/// Refusals that the app has ordered for single users. They say nothing about its other users.
const INTENDED: [ErrorCode; 3] = [
    ErrorCode::RevokedToken,
    ErrorCode::BlockedUser,
    ErrorCode::UserLimit,
];

/// The requests of the last seconds.
#[derive(Debug, Default)]
pub struct Outcomes {
    period: Sum,
    minute: Sum,
    for_outage: Sum,
    /// The last minute, also with the refusals that do not count for a condition.
    complete: Sum,
    failed_at: Option<Timestamp>,
    callers: Callers,
}

/// A sum that drops its oldest parts.
#[derive(Debug, Default)]
struct Sum {
    parts: VecDeque<(Timestamp, Counts)>,
    total: Counts,
}

impl Sum {
    fn add(&mut self, now: Timestamp, within: Duration, tally: Counts) {
        for (key, number) in &tally {
            *self.total.entry(key.clone()).or_default() += number;
        }
        self.parts.push_back((now, tally));
        while let Some((_, old)) = self.parts.pop_front_if(|(at, _)| now.since(*at) >= within) {
            for (key, number) in old {
                match self.total.get_mut(&key) {
                    Some(total) if *total > number => *total -= number,
                    _ => drop(self.total.remove(&key)),
                }
            }
        }
    }

    fn all_refused(&self, now: Timestamp) -> BTreeMap<String, String> {
        let (mut runs, parts) = (Runs::default(), self.parts.iter().rev());
        for (_, tally) in parts.take_while(|(at, _)| now.since(*at) < REFUSALS_WITHIN) {
            runs.add(tally.iter().map(|((app, operation, outcome), number)| {
                (
                    app.as_ref(),
                    *operation,
                    outcome.verdict,
                    outcome.reason,
                    *number,
                )
            }));
        }
        runs.causes(&BTreeMap::new())
    }

    /// All requests of one operation, of one app or of all. [`Operation::Request`] stands for all operations.
    fn all(&self, app: Option<&AppId>, operation: Operation) -> u64 {
        let first = (
            app.cloned(),
            Operation::Connect,
            proto::outcome::Outcome::FIRST,
        );
        let rows = self.total.range(first..);
        let rows = rows.take_while(|((of, ..), _)| app.is_none() || of.as_ref() == app);
        rows.filter(|((_, its, _), _)| *its == operation || operation == Operation::Request)
            .map(|(_, number)| number)
            .sum()
    }
}

impl Outcomes {
    /// Takes the requests since the last call. Has to be called once a second. `clients`: the connections of
    /// an app, or of all.
    pub fn add(&mut self, now: Timestamp, tally: Tally, clients: impl Fn(Option<&AppId>) -> u64) {
        self.complete.add(now, MINUTE, tally.all.clone());
        if (tally.all.keys()).any(|(.., outcome)| outcome.verdict == Verdict::Failed) {
            self.failed_at = Some(now);
        }
        let counted = self.callers.without_repeats(now, tally, clients);
        self.period.add(now, PERIOD, counted.for_cluster);
        self.minute.add(now, MINUTE, counted.for_risk);
        self.for_outage
            .add(now, REFUSALS_WITHIN, counted.for_outage);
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
        for ((app, operation, outcome), number) in &sum.total {
            // An operator may want to raise a limit, but has nothing to correct about a ban.
            let is_ban = verdict == Verdict::Refused && is_intended(outcome.reason);
            if outcome.verdict == verdict && !is_ban {
                let group = groups.entry((app.as_ref(), *operation)).or_default();
                group.push((*number, outcome.reason));
            }
        }
        let mut causes: BTreeMap<String, String> = BTreeMap::new();
        for ((app, operation), mut reasons) in groups {
            let affected: u64 = reasons.iter().map(|(number, _)| number).sum();
            let (all, one_in) = match (app, verdict) {
                // Strangers with a wrong key count only if they are most of the callers.
                (None, Verdict::Refused) => (sum.all(app, Operation::Request), 2),
                (None, Verdict::Failed) => (sum.all(app, Operation::Request), one_in),
                // The rate of an address is checked before the app is known.
                _ => (sum.all(app, operation), one_in),
            };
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

    /// The apps at which nothing of one kind has succeeded since many requests were refused.
    pub fn all_refused(&self, now: Timestamp) -> BTreeMap<String, String> {
        let mut causes = self.period.all_refused(now);
        causes.extend(self.for_outage.all_refused(now));
        causes
    }

    /// The requests of the last ten seconds: the worst verdicts first, then the most frequent.
    pub fn rows(&self) -> Vec<Requests> {
        let mut rows: Vec<_> = self.period.total.iter().collect();
        rows.sort_by_key(|((.., outcome), number)| (outcome.verdict, u64::MAX - **number));
        rows.into_iter().filter_map(row).take(ROWS_MAX).collect()
    }

    /// The senders of the refusals in those rows.
    pub fn callers(&self, now: Timestamp) -> Vec<CallerRefusals> {
        self.callers.counted_within(now, PERIOD)
    }

    /// The requests of one app in the last minute.
    pub fn last_minute(&self, app: &AppId) -> impl Iterator<Item = Requests> {
        let first = (
            Some(app.clone()),
            Operation::Connect,
            proto::outcome::Outcome::FIRST,
        );
        let rows = self.complete.total.range(first..);
        rows.take_while(move |((of, ..), _)| of.as_ref() == Some(app))
            .filter_map(row)
    }

    /// The number of requests of the last ten seconds that have one of these verdicts.
    pub fn number(&self, verdicts: &[Verdict]) -> u64 {
        let rows = self.period.total.iter();
        rows.filter(|((.., outcome), _)| verdicts.contains(&outcome.verdict))
            .map(|(_, number)| number)
            .sum()
    }
}

/// Processes of 0.2.0 know three operations. For them a sign-in is a part of connecting.
fn row(((app, operation, outcome), number): (&Key, &u64)) -> Option<Requests> {
    let operation = match operation {
        Operation::SignIn if outcome.verdict != Verdict::Accepted => Operation::Connect,
        Operation::SignIn | Operation::Request => return None,
        known => *known,
    };
    Some(Requests {
        app: app.clone(),
        operation,
        verdict: outcome.verdict,
        reason: outcome.reason.into(),
        count: *number,
    })
}

/// Like [`Outcomes::all_refused`], for the [rows](Outcomes::rows) of all gateways together. Each of many
/// gateways may see only a few requests.
pub fn all_refused_in<'a>(
    gateways: impl Iterator<Item = &'a GatewayStats> + Clone,
) -> BTreeMap<String, String> {
    let mut runs = Runs::default();
    // Accepted requests are the first that a full list leaves out.
    if gateways
        .clone()
        .all(|stats| stats.requests.len() < ROWS_MAX)
    {
        runs.add(
            gateways
                .clone()
                .flat_map(|stats| &stats.requests)
                .map(|row| {
                    (
                        row.app.as_ref(),
                        row.operation,
                        row.verdict,
                        &*row.reason,
                        row.count,
                    )
                }),
        );
    }
    let repeats = callers::repeats_in(gateways.flat_map(|stats| &stats.callers));
    runs.causes(&repeats)
}

/// The refusals since the last success, by app and operation. [`Operation::Request`] stands for all
/// operations together.
#[derive(Default)]
struct Runs<'a>(BTreeMap<(&'a AppId, Operation), Run<'a>>);

#[derive(Default)]
struct Run<'a> {
    by_reason: BTreeMap<&'a str, u64>,
    has_success: bool,
}

impl<'a> Runs<'a> {
    /// Takes the requests of the next earlier period.
    fn add(
        &mut self,
        rows: impl Iterator<Item = (Option<&'a AppId>, Operation, Verdict, &'a str, u64)> + Clone,
    ) {
        for is_accepted in [true, false] {
            for (app, operation, _, reason, number) in rows
                .clone()
                .filter(|row| (row.2 == Verdict::Accepted) == is_accepted && !is_intended(row.3))
            {
                let operations = BTreeSet::from([operation, Operation::Request]);
                for key in operations
                    .into_iter()
                    .filter_map(|operation| Some((app?, operation)))
                {
                    let run = self.0.entry(key).or_default();
                    run.has_success |= is_accepted;
                    if !run.has_success {
                        *run.by_reason.entry(reason).or_default() += number;
                    }
                }
            }
        }
    }

    /// `repeats`: the refusals of each app that do not count.
    fn causes(self, repeats: &BTreeMap<&AppId, u64>) -> BTreeMap<String, String> {
        let mut causes = BTreeMap::new();
        for ((app, operation), run) in self.0 {
            let refused: u64 = run.by_reason.values().sum();
            if refused >= REFUSALS_MIN + repeats.get(app).unwrap_or(&0) {
                let mut reasons = Vec::from_iter(run.by_reason);
                reasons.sort_by_key(|(_, number)| u64::MAX - number);
                let reasons = Vec::from_iter(
                    reasons
                        .into_iter()
                        .take(REASONS_MAX)
                        .map(|(reason, _)| reason),
                );
                let cause = format!(
                    "the last {} {} were refused ({})",
                    count(refused),
                    plural(operation),
                    reasons.join(", ")
                );
                causes.entry(app.to_string()).or_insert(cause);
            }
        }
        causes
    }
}

fn is_intended(reason: &str) -> bool {
    INTENDED.iter().any(|code| code.as_str() == reason)
}

fn plural(operation: Operation) -> &'static str {
    match operation {
        Operation::Connect => "connections",
        Operation::Subscribe => "subscriptions",
        Operation::Publish => "publishes",
        Operation::SignIn => "sign-ins",
        Operation::Request => "requests",
    }
}

#[cfg(test)]
mod tests {
    use proto::outcome::Outcome;

    use super::*;

    fn tally_of(rows: impl Iterator<Item = (Key, u64)>) -> Tally {
        Tally {
            all: rows.collect(),
            ..Tally::default()
        }
    }

    fn publishes(rows: &[(&str, Outcome, u64)]) -> Tally {
        let row = |(app, outcome, number): &(&str, Outcome, u64)| {
            ((app.parse().ok(), Operation::Publish, *outcome), *number)
        };
        tally_of(rows.iter().map(row))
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
        outcomes.add(Timestamp(0), tally, |_| 0);
        outcomes.add(Timestamp(9_000), Tally::default(), |_| 0);
        let cause = "3 of 8 publishes in the last 10 seconds (disk_full, unknown_outcome)";
        assert_eq!(
            outcomes.causes(Verdict::Failed),
            [("small".into(), cause.into())].into()
        );
        assert_eq!(outcomes.number(&[Verdict::Failed]), 6);
        assert_eq!(outcomes.rows()[0].reason, "overloaded");

        outcomes.add(Timestamp(10_000), Tally::default(), |_| 0);
        assert_eq!(outcomes.causes(Verdict::Failed), BTreeMap::new());
        assert_eq!(outcomes.rows(), []);
    }

    #[test]
    fn a_crowd_that_the_rate_of_its_address_holds_back_is_not_hidden_by_those_that_are_served() {
        let mut outcomes = Outcomes::default();
        let shop = || "shop".parse().ok();
        let limited = ErrorCode::RateLimited.into();
        let rows = [
            ((None, Operation::Connect, limited), 900),
            ((shop(), Operation::Connect, Outcome::ACCEPTED), 1_100),
            ((shop(), Operation::Publish, Outcome::ACCEPTED), 50_000),
        ];
        outcomes.add(Timestamp(0), tally_of(rows.into_iter()), |_| 1_100);
        let cause = "900 of 2,000 connections in the last minute (rate_limited)";
        assert_eq!(
            outcomes.causes(Verdict::Limited),
            [(String::new(), cause.into())].into()
        );
    }

    #[test]
    fn faults_of_callers_count_if_they_are_frequent() {
        let refused = |app, wrong, right| {
            let mut outcomes = Outcomes::default();
            let tally = publishes(&[
                (app, ErrorCode::BadSignature.into(), wrong),
                ("shop", Outcome::ACCEPTED, right),
            ]);
            outcomes.add(Timestamp(0), tally, |_| 0);
            outcomes.add(Timestamp(59_000), Tally::default(), |_| 0);
            assert_eq!(outcomes.causes(Verdict::Failed), BTreeMap::new());
            outcomes.causes(Verdict::Refused).into_values().next()
        };
        let cause = "10 of 200 publishes in the last minute (bad_signature)";
        assert_eq!(refused("shop", 10, 190).as_deref(), Some(cause));
        assert!(refused("", 10, 10).is_some());
        for (app, wrong, right) in [("shop", 9, 1), ("shop", 10, 191), ("", 10, 11)] {
            assert_eq!(refused(app, wrong, right), None);
        }
    }

    #[test]
    fn an_app_is_not_served_if_one_kind_of_request_is_always_refused() {
        let refusal = Outcome::from(ErrorCode::BadToken);
        let cause = |seconds: &[&[(&str, Operation, Outcome, u64)]]| {
            let mut outcomes = Outcomes::default();
            for (at, rows) in seconds.iter().enumerate() {
                let rows = rows.iter().map(|(app, operation, outcome, number)| {
                    ((app.parse().ok(), *operation, *outcome), *number)
                });
                outcomes.add(Timestamp(at as u64 * 1_000), tally_of(rows), |_| 0);
            }
            let now = Timestamp(seconds.len() as u64 * 1_000);
            assert_eq!(outcomes.all_refused(now + REFUSALS_WITHIN), BTreeMap::new());
            outcomes.all_refused(now).into_values().next()
        };
        for operation in [
            Operation::Connect,
            Operation::SignIn,
            Operation::Subscribe,
            Operation::Publish,
        ] {
            let (refused, accepted) = (
                ("shop", operation, refusal, 10),
                ("shop", operation, Outcome::ACCEPTED, 1),
            );
            let expected = format!("the last 20 {} were refused (bad_token)", plural(operation));
            let beside = ("shop", Operation::Request, Outcome::ACCEPTED, 100);
            assert_eq!(
                cause(&[&[accepted], &[refused, beside], &[refused]]),
                Some(expected)
            );
            assert_eq!(cause(&[&[refused], &[refused, accepted], &[refused]]), None);
            assert_eq!(
                cause(&[&[("", operation, refusal, 1_000)]]),
                None,
                "strangers"
            );
        }
        for code in INTENDED {
            assert_eq!(
                cause(&[&[("shop", Operation::Connect, code.into(), 100)]]),
                None
            );
        }
        let mixed = [Operation::Connect, Operation::Publish]
            .map(|operation| ("shop", operation, refusal, 10));
        assert_eq!(
            cause(&[&mixed]).unwrap(),
            "the last 20 requests were refused (bad_token)"
        );
    }

    #[test]
    fn refusals_at_many_gateways_add_up() {
        let rows = |outcome, number| {
            let mut outcomes = Outcomes::default();
            outcomes.add(Timestamp(0), publishes(&[("shop", outcome, number)]), |_| 0);
            GatewayStats {
                requests: outcomes.rows(),
                ..GatewayStats::default()
            }
        };
        let mut gateways = vec![rows(ErrorCode::BadSignature.into(), 2); 10];
        assert!(all_refused_in(gateways.iter()).contains_key("shop"));
        gateways.push(rows(Outcome::ACCEPTED, 1));
        assert_eq!(all_refused_in(gateways.iter()), BTreeMap::new());
    }
}
