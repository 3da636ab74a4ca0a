//! When the cluster has healed, the list that a Centrifuge client keeps of a channel has exactly the
//! Centrifuge connections that are subscribed to it: none is missing, and none is a ghost.

use std::collections::{BTreeMap, BTreeSet};

use super::{Verdict, broken};
use crate::trace::{Channel, Connection, Fact, Protocol, SessionFact, Trace};

/// The subscriptions of Centrifuge clients, with their lists if they keep any.
type Lists = BTreeMap<(Channel, Connection), Option<BTreeSet<Connection>>>;

pub fn check(trace: &Trace) -> Verdict {
    let clients = trace.connections_of(Protocol::Centrifuge);
    let mut lists = Lists::new();
    for (entry, fact) in trace.facts() {
        match *fact {
            Fact::Subscribed {
                connection,
                channel,
                ..
            } if clients.contains(&connection) => {
                lists.insert((channel, connection), None);
            }
            Fact::Unsubscribed {
                connection,
                channel,
            } => drop(lists.remove(&(channel, connection))),
            Fact::Closed { connection } => lists.retain(|(_, of), _| *of != connection),
            Fact::Session(connection, SessionFact::Lists(channel)) => {
                lists.insert((channel, connection), Some(BTreeSet::new()));
            }
            Fact::Session(connection, SessionFact::Joined(channel, other)) => {
                if let Some(Some(list)) = lists.get_mut(&(channel, connection)) {
                    list.insert(other);
                }
            }
            Fact::Session(connection, SessionFact::Left(channel, other)) => {
                if let Some(Some(list)) = lists.get_mut(&(channel, connection)) {
                    list.remove(&other);
                }
            }
            Fact::Settled => return compare(entry, &lists),
            _ => {}
        }
    }
    Ok(())
}

fn compare(entry: usize, lists: &Lists) -> Verdict {
    for ((channel, connection), list) in lists {
        let present = lists.keys().filter(|(of, _)| of == channel);
        let present: BTreeSet<_> = present.map(|(_, other)| *other).collect();
        if let Some(list) = list.as_ref().filter(|list| **list != present) {
            let what = format!(
                "channel {channel} has {present:?}, and connection {connection} sees {list:?}"
            );
            return broken(entry, what);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::broken_at;
    use super::*;
    use SessionFact::{Joined, Left, Lists};

    #[test]
    fn a_ghost_or_a_missing_connection_is_a_violation() {
        let all = [Lists(0), Joined(0, 1), Joined(0, 2), Left(0, 2)];
        let judge = |count| {
            let facts = all.iter().take(count).map(|fact| fact.of(1));
            broken_at(check, facts.chain([Fact::Settled]))
        };
        assert_eq!([1, 2, 3, 4].map(judge), [Some(1), None, Some(3), None]);
    }
}
