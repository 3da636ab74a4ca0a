//! If the disk of one node hangs and nothing else fails, the other nodes become the owners and
//! standbys of all shards.

use super::{Verdict, broken};
use crate::trace::{Fact, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let mut facts = trace.facts();
    match facts.find(|(_, fact)| matches!(fact, Fact::DiskHung { shards: 1.., .. })) {
        Some((entry, fact)) => broken(entry, fact.to_string()),
        None => Ok(()),
    }
}
