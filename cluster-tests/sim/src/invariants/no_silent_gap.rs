//! A subscriber receives every publication after the position that it got, one after
//! another. Anything it does not receive is announced as a gap, and delivery continues at
//! the position in that announcement. A client that resumes with a position continues
//! there, or is notified of a gap first.

use std::collections::HashMap;

use proto::position::{GapReason, Position};

use super::{Verdict, broken};
use crate::trace::{Channel, Connection, Fact, Trace};

/// The state of a subscription.
#[derive(Debug, Clone, Copy)]
enum Subscription {
    /// Not attached yet. Contains the cursor of a client that resumes.
    Waits(Option<Position>),
    /// Attached, and has everything up to this position.
    At(Position),
}

pub fn check(trace: &Trace) -> Verdict {
    let mut subscriptions: HashMap<(Connection, Channel), Subscription> = HashMap::new();
    // An event stream that opens without a channel confirms its cursor before the owner has checked it.
    let mut cursors = HashMap::new();
    for (entry, fact) in trace.facts() {
        match fact {
            Fact::Subscribed {
                connection,
                channel,
                cursor,
            } => {
                cursors.insert((*connection, *channel), *cursor);
                let waits = Subscription::Waits(*cursor);
                subscriptions
                    .entry((*connection, *channel))
                    .or_insert(waits);
            }
            Fact::Unsubscribed {
                connection,
                channel,
            } => {
                subscriptions.remove(&(*connection, *channel));
            }
            Fact::Attached {
                connection,
                channel,
                position,
            } => match subscriptions.get_mut(&(*connection, *channel)) {
                Some(Subscription::Waits(Some(cursor))) if cursor != position => {
                    return broken(
                        entry,
                        format!(
                            "connection {connection} resumes channel {channel} from {cursor}, but was attached at {position}"
                        ),
                    );
                }
                Some(Subscription::At(at)) if at != position => {
                    return broken(
                        entry,
                        format!("attached at {position}, although it is already at {at}"),
                    );
                }
                Some(subscription) => *subscription = Subscription::At(*position),
                None => return broken(entry, "attached without a subscription"),
            },
            Fact::Delivered {
                connection,
                channel,
                position,
                ..
            } => match subscriptions.get_mut(&(*connection, *channel)) {
                Some(Subscription::At(at))
                    if (at.epoch, at.offset.next()) == (position.epoch, position.offset) =>
                {
                    *at = *position;
                }
                at => {
                    return broken(
                        entry,
                        format!(
                            "connection {connection} received {position} of channel {channel}, but is at {at:?}"
                        ),
                    );
                }
            },
            Fact::Gap {
                connection,
                channel,
                gap,
            } => match subscriptions.get_mut(&(*connection, *channel)) {
                Some(Subscription::At(at))
                    if at.epoch != gap.latest.epoch
                        || at.offset <= gap.latest.offset
                        || gap.reason != GapReason::Expired
                            && cursors[&(*connection, *channel)] == Some(*at) =>
                {
                    *at = gap.latest;
                }
                Some(subscription @ Subscription::Waits(Some(_))) => {
                    *subscription = Subscription::At(gap.latest)
                }
                at => {
                    return broken(
                        entry,
                        format!("connection {connection} got a gap, but is at {at:?}"),
                    );
                }
            },
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{at, attached, broken_at, delivered, gap, subscribed};

    #[test]
    fn a_hole_is_noticed_unless_it_was_announced() {
        let begin = [subscribed(), attached(1, 4), delivered(1, 5, 5)];
        let then = |facts: Vec<Fact>| broken_at(check, begin.into_iter().chain(facts));
        assert_eq!(then(vec![delivered(1, 6, 6)]), None);
        assert_eq!(then(vec![delivered(1, 7, 7)]), Some(3));
        assert_eq!(then(vec![gap(1, 6), delivered(1, 7, 7)]), None);
        assert_eq!(then(vec![gap(1, 6), delivered(1, 8, 8)]), Some(4));
        assert_eq!(then(vec![delivered(2, 1, 7)]), Some(3));
        assert_eq!(then(vec![gap(2, 0), delivered(2, 1, 7)]), None);
        assert_eq!(then(vec![gap(1, 3)]), Some(3), "it goes back");
    }

    #[test]
    fn a_resuming_client_continues_at_its_cursor_or_gets_a_gap() {
        let back = Fact::Subscribed {
            connection: 1,
            channel: 0,
            cursor: Some(at(1, 4)),
        };
        assert_eq!(
            broken_at(check, [back, attached(1, 4), delivered(1, 5, 5)]),
            None
        );
        assert_eq!(broken_at(check, [back, attached(1, 6)]), Some(1));
        assert_eq!(broken_at(check, [back, gap(1, 6), attached(1, 6)]), None);
        assert_eq!(broken_at(check, [back, gap(1, 6), attached(1, 7)]), Some(2));
        assert_eq!(broken_at(check, [back, delivered(1, 5, 5)]), Some(1));
    }

    #[test]
    fn delivery_before_the_attachment_is_noticed() {
        assert_eq!(
            broken_at(check, [subscribed(), delivered(1, 1, 1)]),
            Some(1)
        );
        assert_eq!(broken_at(check, [delivered(1, 1, 1)]), Some(0));
        let gone = Fact::Unsubscribed {
            connection: 1,
            channel: 0,
        };
        let facts = [subscribed(), attached(1, 0), gone, delivered(1, 1, 1)];
        assert_eq!(broken_at(check, facts), Some(3));
    }
}
