//! A reader that follows `next` gets each message once, or a gap. Each page begins where it was asked
//! to, has no hole, and ends at `next` or at an end of the channel. It has only messages that their
//! owner has released, and is not older than its request.

use std::collections::HashMap;

use proto::position::{Offset, Position};

use super::{Verdict, broken};
use crate::coverage::Case;
use crate::trace::{Fact, HistoryFact, Page, Trace};

pub fn check(trace: &Trace) -> Verdict {
    let mut published = HashMap::new();
    let (mut messages, mut is_truncated) = (Vec::new(), false);
    for (entry, fact) in trace.facts() {
        match *fact {
            Fact::Published {
                position, order, ..
            } => drop(published.insert(position, (order, entry))),
            // The rest of a log that has lost its end has an epoch of its own, and a gap follows it.
            Fact::History(_, HistoryFact::Message(position, order))
                if position.epoch.is_truncated() =>
            {
                if !published.values().any(|(released, _)| *released == order) {
                    return broken(entry, format!("no owner has released order {order}"));
                }
                is_truncated = trace.count(Case::PageOfTruncatedLog);
            }
            Fact::History(_, HistoryFact::Message(position, order)) => {
                if published.get(&position).map(|(order, _)| *order) != Some(order) {
                    return broken(
                        entry,
                        format!("no owner has released order {order} at {position}"),
                    );
                }
                messages.push(position);
            }
            Fact::History(channel, HistoryFact::Page(page)) => {
                let later = published.get(&next(page.head));
                if later.is_some_and(|(_, at)| *at < page.requested_at) {
                    return broken(entry, "the page is older than its request");
                }
                let borders = page.start.iter().chain(&page.next);
                // The position after the gap of such a log is before its last message.
                let is_before_loss = !page.is_forward
                    && page.start.zip(messages.last()).is_some_and(
                        |(start, last): (Position, &Position)| {
                            start.offset == Offset::ZERO && start.epoch != last.epoch
                        },
                    )
                    && trace.count(Case::PageOfTruncatedLog);
                let has_gap = std::mem::take(&mut is_truncated)
                    || is_before_loss
                    || borders
                        .into_iter()
                        .any(|border| border.epoch.is_truncated());
                if !has_gap && !is_seamless(&page, &messages) {
                    return broken(
                        entry,
                        format!("a page of channel {channel} leaves out or repeats a message"),
                    );
                }
                messages.clear();
            }
            _ => {}
        }
    }
    Ok(())
}

fn is_seamless(page: &Page, messages: &[Position]) -> bool {
    // The page must have exactly the messages between these borders. `None`: any lower border will do.
    let (mut lower, upper) = if page.is_forward {
        (
            page.start.filter(|_| !page.is_partial),
            page.next.unwrap_or(page.head),
        )
    } else {
        let beginning = Position {
            offset: Offset::ZERO,
            ..messages
                .first()
                .copied()
                .or(page.start)
                .unwrap_or(page.head)
        };
        (
            page.next.or((!page.is_partial).then_some(beginning)),
            page.start.unwrap_or(page.head),
        )
    };
    for message in messages {
        if lower
            .replace(*message)
            .is_some_and(|lower| next(lower) != *message)
        {
            return false;
        }
    }
    lower.is_none_or(|lower| lower == upper)
}

fn next(position: Position) -> Position {
    Position {
        offset: position.offset.next(),
        ..position
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::{at, broken_at, page, published};
    use super::*;

    /// Judges a page of a channel with three messages.
    fn is_valid(page: Page, offsets: &[u32]) -> bool {
        let all = (1..=3).map(|order| published(1, order.into(), order));
        let message = |order: &u32| HistoryFact::Message(at(1, (*order).into()), *order).of(0);
        let facts = all.chain(offsets.iter().map(message));
        broken_at(check, facts.chain([HistoryFact::Page(page).of(0)])).is_none()
    }

    #[test]
    fn a_page_has_exactly_the_messages_between_its_start_and_next() {
        let page = Page {
            is_forward: true,
            start: Some(at(1, 0)),
            next: Some(at(1, 2)),
            ..page(3, 3)
        };
        assert!(is_valid(page, &[1, 2]));
        for wrong in [&[1][..], &[2], &[1, 1, 2], &[1, 2, 3], &[]] {
            assert!(!is_valid(page, wrong), "{wrong:?}");
        }
    }

    #[test]
    fn the_last_page_backwards_reaches_the_first_message_or_has_a_gap() {
        assert!(is_valid(page(3, 3), &[1, 2, 3]));
        assert!(!is_valid(page(3, 3), &[2, 3]));
        assert!(is_valid(
            Page {
                is_partial: true,
                ..page(3, 3)
            },
            &[2, 3]
        ));
    }

    #[test]
    fn an_unconfirmed_message_is_a_violation() {
        assert!(!is_valid(page(3, 4), &[1, 2, 3, 4]));
    }

    #[test]
    fn a_page_that_is_older_than_its_request_is_a_violation() {
        assert!(is_valid(page(2, 2), &[1, 2]));
        assert!(!is_valid(page(3, 2), &[1, 2]));
    }
}
