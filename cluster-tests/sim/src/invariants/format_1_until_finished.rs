//! Until an operator finishes the upgrade, nodes send nothing that the previous release cannot decode.

use super::{Verdict, broken};
use crate::trace::{Fact, Trace};

pub fn check(trace: &Trace) -> Verdict {
    for (entry, fact) in trace.facts() {
        if let Fact::TooNew { node, what } = fact {
            return broken(
                entry,
                format!("n{node} sends {what} before the upgrade is finished"),
            );
        }
    }
    Ok(())
}
