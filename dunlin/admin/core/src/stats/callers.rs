//! One caller never speaks for an app: the refusals of one user or token count once for a risk, and three times
//! at most for an outage.
//!
//! The exception is the outage of an app without other clients, because its first user is then all that
//! shows a wrong setting. An expired token shows none.
//!
//! An address stands for one caller only at a low rate, because a proxy can hide all clients of an app.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::id::AppId;
use proto::outcome::{Key, KnownBy, Operation, Outcome, Refused, Tally, Verdict};
use proto::time::Timestamp;

use crate::wire::stats::CallerRefusals;

const COUNTED_MAX: u64 = 3;
/// More refusals of one address within a second come from several clients.
const OF_ADDRESS_MAX: u64 = 2;
/// A caller that is not refused for this long counts again.
const REMEMBERED: Duration = Duration::from_secs(60);
/// A younger connection may be one more attempt of the same caller.
const SETTLED: Duration = Duration::from_secs(5);
/// Most callers in the stats of a gateway.
const ROWS_MAX: usize = 24;

pub(super) type Counts = BTreeMap<Key, u64>;

/// The requests of a tally that count.
pub(super) struct Counted {
    pub(super) for_risk: Counts,
    /// For an outage within ten seconds, of one gateway or of all together.
    pub(super) for_cluster: Counts,
    pub(super) for_outage: Counts,
}

#[derive(Debug, Default)]
pub(super) struct Callers {
    /// The times of the refusals that have counted, and that of the last one.
    known: BTreeMap<(AppId, Refused), (Vec<Timestamp>, Timestamp)>,
    /// The connections that were accepted lately.
    accepted: VecDeque<(Timestamp, Option<AppId>, u64)>,
}

impl Callers {
    /// `clients`: the connections of an app, or of all.
    pub(super) fn without_repeats(
        &mut self,
        now: Timestamp,
        tally: Tally,
        clients: impl Fn(Option<&AppId>) -> u64,
    ) -> Counted {
        let Tally { mut all, by_caller } = tally;
        self.known
            .retain(|_, (_, last)| now.since(*last) < REMEMBERED);
        self.accepted.retain(|(at, ..)| now.since(*at) < SETTLED);
        let connects = all
            .iter()
            .filter(|(key, _)| (key.1, key.2) == (Operation::Connect, Outcome::ACCEPTED));
        self.accepted
            .extend(connects.map(|(key, number)| (now, key.0.clone(), *number)));
        let serves_others = |app: Option<&AppId>| {
            let young = self
                .accepted
                .iter()
                .filter(|(_, of, _)| app.is_none() || of.as_ref() == app);
            clients(app) > young.map(|(.., number)| number).sum()
        };
        // Scanners try keys that no app has.
        all.retain(|key, _| {
            (&key.0, key.1, key.2.verdict) != (&None, Operation::Connect, Verdict::Refused)
                || !serves_others(None)
        });
        let (mut for_risk, mut for_outage) = (all.clone(), all.clone());
        for ((key, caller), number) in by_caller {
            let Some(app) = &key.0 else { continue };
            let is_address = caller.known_by == KnownBy::Address;
            if is_address && (number > OF_ADDRESS_MAX || !serves_others(Some(app))) {
                continue;
            }
            // A user is one caller, whether its tokens have expired or are wrong.
            let known_by = if is_address {
                KnownBy::Address
            } else {
                KnownBy::Token
            };
            let (counted, last) = self
                .known
                .entry((app.clone(), Refused { known_by, ..caller }))
                .or_insert((Vec::new(), now));
            let first = number.min(counted.is_empty().into());
            for_risk
                .entry(key.clone())
                .and_modify(|total| *total -= number - first);
            let new = number.min(COUNTED_MAX - counted.len() as u64);
            counted.extend((0..new).map(|_| now));
            *last = now;
            if caller.known_by == KnownBy::ExpiredToken || serves_others(Some(app)) {
                for_outage
                    .entry(key.clone())
                    .and_modify(|total| *total -= number - new);
            }
            if !is_address {
                all.entry(key).and_modify(|total| *total -= number - new);
            }
        }
        for counts in [&mut for_risk, &mut all, &mut for_outage] {
            counts.retain(|_, number| *number > 0);
        }
        Counted {
            for_risk,
            for_cluster: all,
            for_outage,
        }
    }

    pub(super) fn counted_within(&self, now: Timestamp, time: Duration) -> Vec<CallerRefusals> {
        let rows = self
            .known
            .iter()
            .filter_map(|((app, caller), (counted, _))| {
                let count = counted.iter().filter(|at| now.since(**at) < time).count() as u64;
                (count > 0 && caller.known_by != KnownBy::Address).then(|| CallerRefusals {
                    app: app.clone(),
                    caller: caller.id,
                    count,
                })
            });
        rows.take(ROWS_MAX).collect()
    }
}

/// By app, the refusals that count at single gateways, but not at all of them together.
pub(super) fn repeats_in<'a>(
    rows: impl Iterator<Item = &'a CallerRefusals>,
) -> BTreeMap<&'a AppId, u64> {
    let (mut sums, mut repeats) = (BTreeMap::<_, u64>::new(), BTreeMap::<_, u64>::new());
    rows.for_each(|row| {
        *sums.entry((&row.app, row.caller)).or_default() += row.count.min(COUNTED_MAX)
    });
    for ((app, _), sum) in sums {
        *repeats.entry(app).or_default() += sum.saturating_sub(COUNTED_MAX);
    }
    repeats
}

#[cfg(test)]
mod tests {
    use proto::error::ErrorCode;
    use proto::outcome::CallerId;

    use super::*;
    use crate::stats::outcomes::{Outcomes, all_refused_in};
    use crate::wire::stats::GatewayStats;

    #[test]
    fn one_address_makes_an_outage_only_at_the_rate_of_many_clients() {
        let key = (
            "shop".parse().ok(),
            Operation::Connect,
            ErrorCode::BadToken.into(),
        );
        let caller = Refused {
            id: CallerId::of("10.0.0.1"),
            known_by: KnownBy::Address,
        };
        for (per_s, clients, is_outage) in
            [(1, 20, false), (2, 20, true), (3, 20, true), (1, 0, true)]
        {
            let mut outcomes = Outcomes::default();
            for second in 1..=60 {
                let mut tally = Tally::default();
                (0..per_s).for_each(|_| tally.count(key.clone(), Some(caller)));
                outcomes.add(Timestamp(0) + Duration::from_secs(second), tally, |_| {
                    clients
                });
            }
            let causes = outcomes.all_refused(Timestamp(0) + Duration::from_secs(60));
            assert_eq!(!causes.is_empty(), is_outage, "{per_s} {clients}");
            assert_eq!(
                outcomes.causes(Verdict::Refused).is_empty(),
                clients > 0 && per_s < 3
            );
        }
    }

    #[test]
    fn a_user_with_expired_and_wrong_tokens_counts_three_times() {
        let key = (
            "shop".parse().ok(),
            Operation::Connect,
            ErrorCode::BadToken.into(),
        );
        let (id, mut tally) = (CallerId::of("7"), Tally::default());
        for known_by in [KnownBy::Token, KnownBy::ExpiredToken].repeat(10) {
            tally.count(key.clone(), Some(Refused { id, known_by }));
        }
        let counted = Callers::default().without_repeats(Timestamp(0), tally, |_| 20);
        assert_eq!((counted.for_risk[&key], counted.for_outage[&key]), (1, 3));
    }

    proptest::proptest! {
        #[test]
        fn only_many_callers_or_the_only_one_make_an_outage(callers in 1..14_u64, gateways in 1..9_usize, clients in 0..2_u64, is_stale: bool) {
            let key = ("shop".parse().ok(), Operation::Connect, ErrorCode::BadToken.into());
            let (now, mut tally) = (Timestamp(0), Tally::default());
            for attempt in 0..40 {
                let id = CallerId::of(&(attempt % callers).to_string());
                let known_by = if is_stale { KnownBy::ExpiredToken } else { KnownBy::Token };
                tally.count(key.clone(), Some(Refused { id, known_by }));
            }
            let mut outcomes = Outcomes::default();
            outcomes.add(now, tally, |_| clients);
            let stats = GatewayStats { requests: outcomes.rows(), callers: outcomes.callers(now), ..GatewayStats::default() };
            let shown = outcomes.last_minute(key.0.as_ref().unwrap()).map(|row| row.count);
            assert_eq!(shown.sum::<u64>(), 40);
            assert_eq!(!outcomes.causes(Verdict::Refused).is_empty(), callers >= 10);
            let is_outage = callers >= 5 || clients == 0 && !is_stale;
            assert_eq!(!outcomes.all_refused(now).is_empty(), is_outage);
            assert_eq!(!all_refused_in(vec![stats; gateways].iter()).is_empty(), callers >= 5);
        }
    }
}
