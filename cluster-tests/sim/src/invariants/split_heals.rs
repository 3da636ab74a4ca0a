//! Ten seconds after the bus is split, every publish succeeds again, although the split lasts. This
//! is checked until the first other fault of a run.

use std::collections::HashSet;
use std::time::Duration;

use proto::error::ErrorCode;

use super::{Verdict, broken};
use crate::coverage::Case;
use crate::faults::Fault;
use crate::trace::{Answer, Fact, Trace};

/// Time in which processes switch their server, or nodes hand over their shards.
const HEALS: Duration = Duration::from_secs(10);

pub fn check(trace: &Trace) -> Verdict {
    let mut split_at = None;
    let mut must_succeed = HashSet::new();
    for (entry, fact) in trace.facts() {
        let now = trace.entries[entry].at;
        match *fact {
            Fact::Begins(Fault::BusSplit { .. }) => split_at = Some(now),
            Fact::Begins(_) | Fact::Ends(_) => break,
            Fact::PublishRequested { order, .. }
                if split_at.is_some_and(|at| now.since(at) >= HEALS) =>
            {
                must_succeed.insert(order);
            }
            Fact::Answered {
                order,
                answer: Answer::Failed(code),
            } if must_succeed.contains(&order) && code != ErrorCode::UpgradePending => {
                // A node without the bus is not chosen as a standby, and there may be no other.
                if code == ErrorCode::NoStandby && trace.count(Case::ExcusedNoNodeForStandby) {
                    continue;
                }
                let what = format!("a publish fails over 10 s after the bus was split: {code}");
                return broken(entry, what);
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_publish_that_fails_long_after_a_split_is_noticed() {
        let split = Fault::BusSplit {
            second: 1,
            nodes_switch: true,
        };
        let asked = Fact::PublishRequested {
            order: 1,
            gateway: 0,
            channel: 0,
            probe: false,
            repeats: None,
        };
        let failed = Fact::Answered {
            order: 1,
            answer: Answer::Failed(ErrorCode::UnknownOutcome),
        };
        let trace = |at| Trace::timed([(0, Fact::Begins(split)), (at, asked), (15_000, failed)]);
        assert_eq!(check(&trace(9_999)), Ok(()));
        assert_eq!(check(&trace(10_000)).unwrap_err().entry, 2);
    }
}
