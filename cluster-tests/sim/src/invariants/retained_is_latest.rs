//! A client that subscribes to a cache channel receives the latest publication before the
//! position from which it is attached. After a new epoch has begun, it may be an earlier one,
//! or none. It may be none once that publication has been cleared.

use std::collections::{BTreeMap, HashMap};

use proto::position::{Epoch, Offset, Position};

use super::{Verdict, broken};
use crate::trace::{Channel, Connection, Fact, HistoryFact, RequestNumber, Trace};

/// Judges a trace.
pub fn check(trace: &Trace) -> Verdict {
    let mut published: HashMap<Epoch, BTreeMap<Offset, RequestNumber>> = HashMap::new();
    let mut attached: HashMap<(Connection, Channel), Position> = HashMap::new();
    let mut cleared = HashMap::new();
    for (entry, fact) in trace.facts() {
        match fact {
            Fact::Published {
                position, order, ..
            } => {
                let of_epoch = published.entry(position.epoch).or_default();
                of_epoch.insert(position.offset, *order);
            }
            Fact::Attached {
                connection,
                channel,
                position,
            } => {
                attached.insert((*connection, *channel), *position);
            }
            Fact::History(_, HistoryFact::Cleared(through)) => {
                cleared.insert(through.epoch, through.offset);
            }
            Fact::Retained {
                connection,
                channel,
                order,
            } => {
                let Some(position) = attached.get(&(*connection, *channel)) else {
                    return broken(entry, "the subscription was not acknowledged");
                };
                let of_epoch = published.get(&position.epoch);
                let latest = of_epoch.and_then(|all| all.range(..=position.offset).next_back());
                if let Some((_, latest)) = latest
                    && order != &Some(*latest)
                    && (order.is_some() || cleared.get(&position.epoch) < Some(&position.offset))
                {
                    let what = format!("order {latest} is the latest one at {position}");
                    return broken(entry, what);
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
    use crate::invariants::testing::{attached, broken_at, published};

    #[test]
    fn an_outdated_or_missing_publication_is_noticed() {
        let with = |epoch, offset, order| {
            let retained = Fact::Retained {
                connection: 1,
                channel: 0,
                order,
            };
            let facts = [
                published(1, 1, 7),
                published(1, 2, 8),
                attached(epoch, offset),
                retained,
            ];
            broken_at(check, facts)
        };
        assert_eq!(with(1, 2, Some(8)), None);
        assert_eq!(with(1, 1, Some(7)), None);
        assert_eq!(with(2, 0, None), None, "another epoch");
        assert_eq!(with(1, 2, Some(7)), Some(3));
        assert_eq!(with(1, 2, None), Some(3));
    }
}
