//! A crowd makes the cluster slower, and its load does not feed itself.

use std::time::Duration;

use super::{Verdict, broken, served_during_fault};
use crate::clock::Moment;
use crate::faults::Fault;
use crate::trace::{Fact, Trace};

/// A gateway follows a channel for 5 s after its last subscriber, and a slow bus needs a second for
/// what is on its way. A sample covers one second more.
const CALM_WITHIN: Duration = Duration::from_secs(8);
/// Less than one history of a crowd, and more than all ordinary traffic in a second.
const CALM_BYTES: usize = 128 * 1_024;

/// While a crowd is there, a publication of another app is acknowledged and delivered within 3 s.
pub fn small_app_is_served(trace: &Trace) -> Verdict {
    served_during_fault::check_requests(trace, true)
}

/// Soon after the crowd has left and all faults have ended, the bus carries only ordinary traffic.
pub fn calm_returns(trace: &Trace) -> Verdict {
    let (mut open, mut ended_at, mut has_stragglers) = (0, Moment(0), false);
    for (entry, fact) in trace.facts() {
        let now = trace.entries[entry].at;
        match *fact {
            Fact::Begins(fault) => {
                open += 1;
                has_stragglers |= matches!(fault, Fault::Stragglers(_));
            }
            Fact::Ends(_) => (open, ended_at) = (open - 1, now),
            // Stragglers arrive until then.
            Fact::Healing if has_stragglers => (ended_at, has_stragglers) = (now, false),
            Fact::Carried { bytes, .. }
                if bytes > CALM_BYTES
                    && open == 0
                    && !has_stragglers
                    && now.since(ended_at) >= CALM_WITHIN =>
            {
                return broken(entry, format!("8 s after the last fault, {fact}"));
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::asked;
    use super::*;

    const CROWD: Fault = Fault::Crowd {
        gateway: 0,
        channels: 1,
    };

    #[test]
    fn a_request_that_a_crowd_delays_is_noticed_by_one_invariant() {
        let (order, gateways) = (1, 1);
        let trace = Trace::timed([
            (0, Fact::Begins(CROWD)),
            (1, asked(order)),
            (1, Fact::MustServe { order, gateways }),
            (9_000, Fact::End),
        ]);
        assert!(small_app_is_served(&trace).is_err());
        assert_eq!(served_during_fault::check(&trace), Ok(()));
    }

    #[test]
    fn a_load_that_outlasts_its_crowd_is_noticed() {
        let is_calm = |at, bytes| {
            let mut facts = [
                (0, Fact::Begins(CROWD)),
                (10_000, Fact::Ends(CROWD)),
                (at, Fact::Carried { gateway: 0, bytes }),
            ];
            facts.sort_by_key(|(ms, _)| *ms);
            calm_returns(&Trace::timed(facts)).is_ok()
        };
        assert!(is_calm(9_000, 1_000_000) && is_calm(17_999, 1_000_000));
        assert!(is_calm(18_000, CALM_BYTES));
        assert!(!is_calm(18_000, CALM_BYTES + 1));
    }
}
