//! With `client_history = "none"`, each cursor gets a gap, whether it is true or invented. No
//! subscriber gets a message that its gateway has delivered before the subscription.

use std::collections::{HashMap, HashSet};

use super::subscriptions::Subscriptions;
use super::{Verdict, broken};
use crate::trace::{Fact, HistoryFact, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let mut subscriptions = Subscriptions::default();
    let mut closed = Vec::new();
    let mut awaiting_gap = HashSet::new();
    let mut first_deliveries = HashMap::new();
    for (entry, fact) in trace.facts() {
        let now = trace.entries[entry].at;
        subscriptions.see(now, fact);
        match *fact {
            Fact::History(channel, HistoryFact::ClosedToClients) => closed.push(channel),
            Fact::Subscribed {
                connection,
                channel,
                cursor: Some(_),
            } if closed.contains(&channel) => {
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
            Fact::Attached {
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
            } if closed.contains(&channel) => {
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

    const CLOSED: Fact = Fact::History(0, HistoryFact::ClosedToClients);

    #[test]
    fn a_cursor_without_a_gap_is_a_violation() {
        let resumes = Fact::Subscribed {
            connection: 1,
            channel: 0,
            cursor: Some(at(1, 2)),
        };
        assert_eq!(broken_at(check, [resumes, attached(1, 2)]), None);
        assert_eq!(
            broken_at(check, [CLOSED, resumes, gap(1, 2), attached(1, 2)]),
            None
        );
        assert_eq!(broken_at(check, [CLOSED, resumes, attached(1, 2)]), Some(2));
    }

    #[test]
    fn a_message_from_before_the_subscription_is_a_violation() {
        let visit = |ms| [(ms, subscribed()), (ms, delivered(1, 1, 7))];
        let facts = [(0, CLOSED)]
            .into_iter()
            .chain(visit(0))
            .chain(visit(2_000));
        assert_eq!(check(&Trace::timed(facts)).unwrap_err().entry, 4);
    }
}
