//! When everything has healed, all subscribers of a channel know how many there are, if the
//! app counts them. All clients are counted, but only Pusher clients receive the numbers. Members beyond
//! a list know their number plus the listed users.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::rooms::Rooms;
use super::{Verdict, broken};
use crate::trace::{Channel, Connection, Fact, Process, Protocol, Trace};
use crate::workload::CHANNELS;

/// Judges a trace.
pub fn check(trace: &Trace) -> Verdict {
    let mut gateways: HashMap<Connection, u8> = HashMap::new();
    // By subscription: the last number that the client has received.
    let mut known: BTreeMap<(Channel, Connection), Option<u32>> = BTreeMap::new();
    let mut counts = false;
    let mut uninformed = HashSet::new();
    let mut rooms = Rooms::default();
    for (entry, fact) in trace.facts() {
        rooms.see(fact);
        match fact {
            Fact::Connected {
                connection,
                gateway,
                protocol,
            } => {
                if *protocol != Protocol::Pusher {
                    uninformed.insert(*connection);
                }
                gateways.insert(*connection, *gateway);
            }
            Fact::Closed { connection } => known.retain(|(_, of), _| of != connection),
            Fact::Ended {
                process: Process::Gateway(gateway),
            } => known.retain(|(_, of), _| gateways.get(of) != Some(gateway)),
            Fact::Subscribed {
                connection,
                channel,
                ..
            } => {
                known.insert((*channel, *connection), None);
            }
            Fact::Unsubscribed {
                connection,
                channel,
            } => {
                known.remove(&(*channel, *connection));
            }
            Fact::Count {
                connection,
                channel,
                count,
            } => {
                counts |= *channel < CHANNELS;
                if let Some(known) = known.get_mut(&(*channel, *connection)) {
                    *known = Some(*count);
                }
            }
            Fact::Settled => {
                for ((channel, connection), count) in &known {
                    let of = known.range((*channel, 0)..=(*channel, Connection::MAX));
                    let is_beyond_list =
                        *channel >= CHANNELS && trace.is_counted(*connection, *channel);
                    let listed = rooms.users(*channel).count_ones() * u32::from(is_beyond_list);
                    let right = of.count() as u32 + listed;
                    let is_counted = counts || trace.is_counted(*connection, *channel);
                    if is_counted && *count != Some(right) && !uninformed.contains(connection) {
                        let what = format!(
                            "channel {channel} has {right} subscribers, and connection {connection} knows {count:?}"
                        );
                        return broken(entry, what);
                    }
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
    use crate::invariants::testing::{broken_at, subscribed};

    #[test]
    fn a_wrong_number_is_noticed() {
        let count = |count| Fact::Count {
            connection: 1,
            channel: 0,
            count,
        };
        let with = |number| broken_at(check, [subscribed(), count(number), Fact::Settled]);
        assert_eq!(with(1), None);
        assert_eq!(with(2), Some(2));
        assert_eq!(broken_at(check, [subscribed(), Fact::Settled]), None);
    }
}
