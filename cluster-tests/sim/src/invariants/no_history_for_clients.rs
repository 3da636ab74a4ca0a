//! With `client_history = "none"`, each cursor gets a gap, whether it is true or invented. No
//! subscriber gets a message that its gateway has delivered before the subscription.

use std::collections::{HashMap, HashSet};

use super::subscriptions::Subscriptions;
use super::{Verdict, broken};
use crate::trace::{Fact, Protocol, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let mut subscriptions = Subscriptions::default();
    let is_closed = |channel| trace.rules.of(channel).is_closed;
    let (mut awaiting_gap, mut streams) = (HashSet::new(), HashSet::new());
    let mut first_deliveries = HashMap::new();
    for (entry, fact) in trace.facts() {
        let now = trace.entries[entry].at;
        subscriptions.see(now, fact);
        match *fact {
            Fact::Subscribed {
                connection,
                channel,
                cursor: Some(_),
            } if is_closed(channel) => {
                awaiting_gap.insert((connection, channel));
            }
            Fact::Gap {
                connection,
                channel,
                ..
            }
            | Fact::Unsubscribed {
                connection,
                channel,
            } => {
                awaiting_gap.remove(&(connection, channel));
            }
            Fact::Connected {
                connection,
                protocol: Protocol::EventStream,
                ..
            } => drop(streams.insert(connection)),
            // The id of an event repeats the cursors of the channels that have not begun.
            Fact::Attached { connection, .. } if streams.contains(&connection) => {}
            Fact::Attached {
                connection,
                channel,
                ..
            }
            | Fact::Delivered {
                connection,
                channel,
                ..
            } if awaiting_gap.contains(&(connection, channel)) => {
                return broken(
                    entry,
                    format!("connection {connection} has resumed channel {channel}"),
                );
            }
            Fact::Delivered {
                connection,
                channel,
                position,
                ..
            } if is_closed(channel) => {
                if let Some(beginning) = subscriptions.beginning(connection, channel)
                    && beginning.is_after(
                        *first_deliveries
                            .entry((beginning.gateway, position))
                            .or_insert(now),
                    )
                {
                    return broken(entry, format!("{position} is older than the subscription"));
                }
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{at, attached, broken_at, delivered, gap, subscribed};
    use super::*;

    fn closed(facts: impl IntoIterator<Item = (u64, Fact)>) -> Option<usize> {
        let mut trace = Trace::timed(facts);
        trace.rules.0[0].is_closed = true;
        check(&trace).err().map(|broken| broken.entry)
    }

    #[test]
    fn a_cursor_without_a_gap_is_a_violation() {
        let resumes = Fact::Subscribed {
            connection: 1,
            channel: 0,
            cursor: Some(at(1, 2)),
        };
        assert_eq!(broken_at(check, [resumes, attached(1, 2)]), None);
        assert_eq!(
            closed((0..).zip([resumes, gap(1, 2), attached(1, 2)])),
            None
        );
        assert_eq!(closed((0..).zip([resumes, attached(1, 2)])), Some(1));
    }

    #[test]
    fn a_message_from_before_the_subscription_is_a_violation() {
        let visit = |ms| [(ms, subscribed()), (ms, delivered(1, 1, 7))];
        assert_eq!(closed(visit(0).into_iter().chain(visit(2_000))), Some(3));
    }
}
