//! If one of three zones dies and nothing else fails, every shard is served within 5 s, and none
//! starts empty.

use super::{Verdict, broken};
use crate::trace::{Fact, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let mut last_empty = None;
    for (entry, fact) in trace.facts() {
        match fact {
            Fact::StartedEmpty { shard, .. } => {
                last_empty = Some((trace.entries[entry].at, *shard))
            }
            Fact::ZoneDied { unserved: 1.., .. } => return broken(entry, fact.to_string()),
            Fact::ZoneDied { at, .. } => {
                if let Some((_, shard)) = last_empty.filter(|(when, _)| when >= at) {
                    return broken(entry, format!("shard {shard} was lost with a zone"));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Moment;
    use crate::invariants::testing::broken_at;

    fn died(unserved: u16) -> Fact {
        Fact::ZoneDied {
            at: Moment(0),
            unserved,
        }
    }

    #[test]
    fn shards_that_are_not_served_or_start_empty_are_noticed() {
        assert_eq!(broken_at(check, [died(0)]), None);
        assert_eq!(broken_at(check, [died(3)]), Some(0));
        let empty = Fact::StartedEmpty { shard: 0, fence: 4 };
        assert_eq!(broken_at(check, [empty, died(0)]), Some(1));
    }
}
