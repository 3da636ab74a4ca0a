//! Bytes and tags arrive as they were published, also from a later owner or from a disk.

use super::{Verdict, broken};
use crate::trace::{Fact, Trace};

pub fn check(trace: &Trace) -> Verdict {
    for (entry, fact) in trace.facts() {
        if let Fact::Arrived {
            is_intact: false, ..
        } = fact
        {
            return broken(entry, fact.to_string());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::broken_at;

    #[test]
    fn a_damaged_message_is_noticed() {
        let arrived = |is_intact| Fact::Arrived {
            channel: 0,
            order: 1,
            is_intact,
        };
        assert_eq!(broken_at(check, [arrived(true), arrived(false)]), Some(1));
    }
}
