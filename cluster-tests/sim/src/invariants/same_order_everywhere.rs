//! All processes agree on one order: what a client receives at a position, and the position that
//! its publisher receives, are those that the owner has assigned. Publishes of one gateway appear
//! in the order in which the gateway received them, except those that clients repeated.

use std::collections::{HashMap, HashSet};

use proto::position::{Epoch, Position};

use super::{Verdict, broken};
use crate::trace::{Answer, Channel, Fact, RequestNumber, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let mut placed: HashMap<Position, (Channel, RequestNumber)> = HashMap::new();
    let mut gateways: HashMap<RequestNumber, u8> = HashMap::new();
    let mut first: HashMap<RequestNumber, RequestNumber> = HashMap::new();
    let mut repeated: HashSet<RequestNumber> = HashSet::new();
    let mut latest: HashMap<(Epoch, u8), RequestNumber> = HashMap::new();
    for (entry, fact) in trace.facts() {
        match fact {
            // A repetition may come before the original, if that waits in a process that
            // hangs.
            Fact::PublishRequested {
                order,
                gateway,
                repeats: Some(original),
                ..
            } => {
                first.insert(*order, *original);
                repeated.insert(*original);
                gateways.entry(*original).or_insert(*gateway);
            }
            Fact::PublishRequested { order, gateway, .. } => {
                gateways.insert(*order, *gateway);
            }
            Fact::Published {
                channel,
                position,
                order,
                ..
            } => {
                placed.entry(*position).or_insert((*channel, *order));
                let Some(gateway) = gateways.get(order) else {
                    return broken(
                        entry,
                        format!("order {order} was published, but no client sent it"),
                    );
                };
                if repeated.contains(order) {
                    continue;
                }
                let before = latest.insert((position.epoch, *gateway), *order);
                if let Some(before) = before.filter(|before| before > order) {
                    return broken(
                        entry,
                        format!("g{gateway} was given order {order} before {before}"),
                    );
                }
            }
            Fact::Delivered {
                channel,
                position,
                order,
                ..
            } if placed.get(position) != Some(&(*channel, *order)) => {
                return broken(
                    entry,
                    format!(
                        "at {position} the owner put {:?} (channel, order)",
                        placed.get(position)
                    ),
                );
            }
            Fact::Answered {
                order,
                answer: Answer::Accepted(position),
            } if placed.get(position).map(|(_, order)| order)
                != Some(first.get(order).unwrap_or(order)) =>
            {
                return broken(entry, format!("order {order} is not at {position}"));
            }
            _ => {}
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{accepted, asked, asked_again, delivered, published};

    #[test]
    fn a_client_that_gets_something_else_is_noticed() {
        let begin = [asked(1), asked(2), published(1, 1, 1), published(1, 2, 2)];
        let then = |fact| Trace::of(begin.into_iter().chain([fact]));
        assert_eq!(check(&then(delivered(1, 1, 1))), Ok(()));
        assert_eq!(check(&then(delivered(1, 1, 2))).unwrap_err().entry, 4);
        assert_eq!(check(&then(delivered(1, 3, 3))).unwrap_err().entry, 4);
        assert_eq!(check(&then(accepted(2, 1, 2))), Ok(()));
        assert_eq!(check(&then(accepted(2, 1, 1))).unwrap_err().entry, 4);
    }

    #[test]
    fn a_changed_order_is_noticed() {
        let facts = [asked(1), asked(2), published(1, 1, 2), published(1, 2, 1)];
        assert_eq!(check(&Trace::of(facts)).unwrap_err().entry, 3);
    }

    #[test]
    fn a_repeated_publish_has_the_position_of_the_first() {
        let facts = [
            asked(1),
            asked(2),
            asked_again(3, 1),
            published(1, 1, 2),
            published(1, 2, 1),
        ];
        let then = |offset| Trace::of(facts.into_iter().chain([accepted(3, 1, offset)]));
        assert_eq!(check(&then(2)), Ok(()));
        assert_eq!(check(&then(1)).unwrap_err().entry, 5);
    }

    #[test]
    fn a_publication_without_a_publisher_is_noticed() {
        let facts = [published(1, 1, 1)];
        assert_eq!(check(&Trace::of(facts)).unwrap_err().entry, 0);
    }
}
