//! Until an operator finishes the upgrade, no process sends what the previous release cannot
//! decode.

use super::{Verdict, broken};
use crate::trace::{Fact, Trace};

pub fn check(trace: &Trace) -> Verdict {
    for (entry, fact) in trace.facts() {
        if let Fact::TooNew { process, what } = fact {
            return broken(
                entry,
                format!("{process} sends {what} before the upgrade is finished"),
            );
        }
    }
    Ok(())
}
