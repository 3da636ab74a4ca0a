//! Cleared messages do not return, from any owner or disk. No page has them that is requested after
//! the backend's answer. No subscription gets them that begins after its gateway has delivered the
//! clearing entry, or 30 s after the answer. A log that loses its end may lose the clearing too, but
//! its messages then have another epoch.

use std::collections::HashMap;
use std::time::Duration;

use proto::position::Position;

use super::subscriptions::Subscriptions;
use super::{Verdict, broken};
use crate::trace::{Fact, HistoryFact, Trace};

/// How long a gateway without the entry may serve cleared messages.
const WINDOW: Duration = Duration::from_secs(30);

/// A backend or a gateway has learnt that the messages up to a position are cleared.
struct Clearing {
    through: Position,
    entry: usize,
    /// `None`: the backend.
    gateway: Option<u8>,
}

impl Clearing {
    fn covers(&self, message: Position) -> bool {
        message.epoch == self.through.epoch && message.offset <= self.through.offset
    }
}

pub fn check(trace: &Trace) -> Verdict {
    let mut subscriptions = Subscriptions::default();
    let mut clearings: Vec<Clearing> = Vec::new();
    let mut positions = HashMap::new();
    let mut oldest_of_page = None;
    for (entry, fact) in trace.facts() {
        subscriptions.see(trace.entries[entry].at, fact);
        let is_late = |connection, channel, message| {
            let mut covering = clearings.iter().filter(|clearing| clearing.covers(message));
            covering.any(|clearing| {
                let at = trace.entries[clearing.entry].at;
                let beginning = subscriptions.beginning(connection, channel);
                beginning.is_some_and(|beginning| match clearing.gateway {
                    Some(gateway) => gateway == beginning.gateway && beginning.is_after(at),
                    None => beginning.at.since(at) > WINDOW,
                })
            })
        };
        match *fact {
            Fact::Published {
                order, position, ..
            } => drop(positions.insert(order, position)),
            Fact::History(_, HistoryFact::ClearAnswered(through)) => {
                clearings.push(Clearing {
                    through,
                    entry,
                    gateway: None,
                });
            }
            Fact::History(_, HistoryFact::ClearDelivered(gateway, through)) => {
                clearings.push(Clearing {
                    through,
                    entry,
                    gateway: Some(gateway),
                });
            }
            Fact::History(_, HistoryFact::Message(position, _)) => {
                oldest_of_page = oldest_of_page.or(Some(position));
            }
            Fact::History(_, HistoryFact::Page(page)) => {
                let mut earlier = clearings
                    .iter()
                    .filter(|clearing| clearing.entry < page.requested_at);
                if let Some(oldest) = oldest_of_page.take()
                    && earlier.any(|clearing| clearing.covers(oldest))
                {
                    return broken(entry, format!("the page has {oldest}, which was cleared"));
                }
            }
            Fact::Delivered {
                connection,
                channel,
                position,
                ..
            } if is_late(connection, channel, position) => {
                return broken(
                    entry,
                    format!("a new subscriber gets {position}, which was cleared"),
                );
            }
            Fact::Retained {
                connection,
                channel,
                order: Some(order),
            } if positions
                .get(&order)
                .is_some_and(|position| is_late(connection, channel, *position)) =>
            {
                return broken(entry, format!("the cached order {order} was cleared"));
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::testing::{at, broken_at, delivered, page, subscribed};
    use super::*;

    #[test]
    fn only_a_page_that_was_requested_before_may_have_cleared_messages() {
        let judge = |requested_at, offset| {
            let facts = [
                HistoryFact::ClearAnswered(at(1, 2)),
                HistoryFact::Message(at(1, offset), 7),
                HistoryFact::Page(page(requested_at, 3)),
            ];
            broken_at(check, facts.map(|fact| fact.of(0)))
        };
        assert_eq!(
            [judge(0, 2), judge(1, 3), judge(1, 2)],
            [None, None, Some(2)]
        );
    }

    #[test]
    fn only_a_gateway_without_the_entry_may_serve_cleared_messages_for_a_while() {
        let holds = |fact: HistoryFact, ms| {
            let facts = [
                (0, fact.of(0)),
                (ms, subscribed()),
                (ms, delivered(1, 2, 7)),
            ];
            check(&Trace::timed(facts)).is_ok()
        };
        assert!(holds(HistoryFact::ClearDelivered(1, at(1, 2)), 2_000));
        assert!(!holds(HistoryFact::ClearDelivered(0, at(1, 2)), 2_000));
        assert!(holds(HistoryFact::ClearAnswered(at(1, 2)), 29_000));
        assert!(!holds(HistoryFact::ClearAnswered(at(1, 2)), 31_000));
    }
}
