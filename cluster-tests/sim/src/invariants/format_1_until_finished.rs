//! Until an operator finishes the upgrade, no process sends what the previous release cannot
//! decode.

use super::{Verdict, broken};
use crate::coverage::Case;
use crate::trace::{Fact, Trace};

/// What an owner sends at the request of a gateway, which can learn of a new format before the owner.
pub const REVOCATIONS: &str = "revocations";

pub fn check(trace: &Trace) -> Verdict {
    let mut is_finished = false;
    for (entry, fact) in trace.facts() {
        match fact {
            Fact::Committed {
                command: Case::Format,
                ..
            } => is_finished = true,
            Fact::TooNew {
                what: REVOCATIONS, ..
            } if is_finished => _ = trace.count(Case::ExcusedRevocationAtLaggingOwner),
            Fact::TooNew { process, what } => {
                return broken(
                    entry,
                    format!("{process} sends {what} before the upgrade is finished"),
                );
            }
            _ => {}
        }
    }
    Ok(())
}
