//! Every acknowledged publication reaches all attached subscribers, or is covered by an
//! announced gap: when the cluster has healed, no subscription is at a position before
//! it. Otherwise the loss of the last publication of a channel would never be noticed.
//!
//! A gap may be announced only for what has left the history. Otherwise an implementation
//! that announces a gap for every loss would pass. This includes the recovery of Centrifuge clients,
//! whose cursors stay behind joins and leaves. A branch expires like a publication, so a gap is allowed
//! for a client that was away when it was made, or does not learn of branches. The gap of a replaced
//! epoch also ends before the branch. Before format 4, a gateway which lacks an expired join or leave
//! has a gap without a message.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use proto::format::Format;
use proto::namespace::HistoryLimits;
use proto::position::{Epoch, Gap, GapReason, Offset, Position};

use super::{Verdict, broken};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::trace::{
    Answer, Channel, Connection, Fact, HistoryFact, Protocol, RequestNumber, Trace,
};

/// How much faster than real time the clock of an owner may be, in percent.
const CLOCKS_PERCENT: u32 = 3;
/// For how long a publication may age before its owner releases it.
const HELD: Duration = Duration::from_millis(300);

/// The position of each subscription, and the entry that set it.
type Positions = HashMap<(Connection, Channel), (Position, usize)>;

pub fn check(trace: &Trace) -> Verdict {
    let mut placed: HashMap<RequestNumber, (Channel, usize)> = HashMap::new();
    let mut first: HashMap<RequestNumber, RequestNumber> = HashMap::new();
    let mut acknowledged: HashMap<(Channel, Position), (RequestNumber, usize)> = HashMap::new();
    let mut positions = Positions::new();
    let mut placed_at: HashMap<Position, Moment> = HashMap::new();
    let mut heads: HashMap<Epoch, Offset> = HashMap::new();
    let mut cleared = HashMap::new();
    // The subscriptions with a cursor for a closed history. Their first gap is the refusal.
    let mut forbidden = HashSet::new();
    let centrifuge = trace.connections_of(Protocol::Centrifuge);
    for (entry, fact) in trace.facts() {
        match fact {
            Fact::Published {
                channel,
                order,
                position,
                ..
            } => {
                placed.insert(*order, (*channel, entry));
                placed_at.insert(*position, trace.aging_since(entry));
                heads.insert(position.epoch, position.offset);
            }
            Fact::PublishRequested {
                order,
                repeats: Some(repeated),
                ..
            } => {
                first.insert(*order, *repeated);
            }
            Fact::Answered {
                order,
                answer: Answer::Accepted(position),
            } => {
                if let Some((channel, at)) = placed.get(first.get(order).unwrap_or(order)) {
                    acknowledged.insert((*channel, *position), (*order, *at));
                }
            }
            Fact::History(_, HistoryFact::Cleared(through)) => {
                cleared.insert(through.epoch, through.offset);
            }
            Fact::Subscribed {
                connection,
                channel,
                cursor: Some(_),
            } if trace.rules.of(*channel).is_closed => {
                forbidden.insert((*connection, *channel));
            }
            Fact::Subscribed {
                connection,
                channel,
                cursor: Some(cursor),
            } if centrifuge.contains(connection) => {
                positions.insert((*connection, *channel), (*cursor, entry));
            }
            Fact::Settled => return settled(entry, &acknowledged, &positions),
            Fact::Gap {
                connection,
                channel,
                gap,
            } => {
                let now = trace.entries[entry].at;
                let before = positions.get(&(*connection, *channel));
                let needless = before.is_some_and(|(at, _)| {
                    let missed = Position {
                        epoch: at.epoch,
                        offset: at.offset.next(),
                    };
                    let (limits, missed_at) = (
                        trace.rules.of(*channel).kept_by_all(),
                        placed_at.get(&missed).copied(),
                    );
                    // The gap ends at the gateway's position, which can be behind the owner's.
                    let head = heads.get(&at.epoch).copied().unwrap_or(Offset::ZERO);
                    let is_kept = |made| is_kept(&limits, *at, gap, head, made, now);
                    let has_expired = |made: Option<Moment>| made.is_some() && !is_kept(made);
                    let joined = (trace.joined_after(*at))
                        .filter(|_| gap.latest == *at && trace.first_format < Format::Four);
                    is_kept(missed_at)
                        && !(cleared.get(&at.epoch) >= Some(&at.offset)
                            && trace.count(Case::ExcusedCleared))
                        && !(has_expired(joined) && trace.count(Case::ExcusedExpiredJoin))
                });
                if !forbidden.remove(&(*connection, *channel)) && needless {
                    return broken(
                        entry,
                        "a gap was announced for publications that the owner still has",
                    );
                }
                track(entry, fact, &mut positions);
            }
            _ => track(entry, fact, &mut positions),
        }
    }
    Ok(())
}

/// Whether the owner, whose last publication is at `head`, must still have those after `at`,
/// although `gap` says that they have left the history.
fn is_kept(
    limits: &HistoryLimits,
    at: Position,
    gap: &Gap,
    head: Offset,
    missed_at: Option<Moment>,
    now: Moment,
) -> bool {
    if gap.reason != GapReason::Expired || gap.latest.epoch != at.epoch {
        return false;
    }
    let missed = head.max(gap.latest.offset).0.saturating_sub(at.offset.0);
    let is_young = missed_at.is_some_and(|missed_at| {
        now.since(missed_at) + HELD < limits.age * (100 - CLOCKS_PERCENT) / 100
    });
    missed <= u64::from(limits.publications) && is_young
}

fn track(entry: usize, fact: &Fact, positions: &mut Positions) {
    match fact {
        Fact::Attached {
            connection,
            channel,
            position,
        }
        | Fact::Delivered {
            connection,
            channel,
            position,
            ..
        } => {
            positions.insert((*connection, *channel), (*position, entry));
        }
        Fact::Gap {
            connection,
            channel,
            gap,
        } => {
            positions.insert((*connection, *channel), (gap.latest, entry));
        }
        Fact::Unsubscribed {
            connection,
            channel,
        } => {
            positions.remove(&(*connection, *channel));
        }
        Fact::Closed { connection } => positions.retain(|(of, _), _| of != connection),
        _ => {}
    }
}

fn settled(
    entry: usize,
    acknowledged: &HashMap<(Channel, Position), (RequestNumber, usize)>,
    positions: &Positions,
) -> Verdict {
    for ((channel, position), (order, placed_at)) in acknowledged {
        for ((connection, of), (at, since)) in positions {
            // Offsets of different epochs cannot be compared. But a publication that was
            // placed after the subscription last moved cannot have been covered by that
            // move.
            let missed = if at.epoch == position.epoch {
                at.offset < position.offset
            } else {
                placed_at > since
            };
            if of == channel && missed {
                return broken(
                    entry,
                    format!(
                        "order {order} was acknowledged at {position} of channel {channel}, and connection {connection} is still at {at}"
                    ),
                );
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::{
        accepted, asked, attached, delivered, gap, published, subscribed,
    };

    #[test]
    fn an_acknowledged_publication_that_never_comes_is_noticed() {
        let begin = [
            subscribed(),
            attached(1, 0),
            asked(1),
            published(1, 1, 1),
            accepted(1, 1, 1),
        ];
        let then = |facts: Vec<Fact>| {
            let settled = [Fact::Settled];
            check(&Trace::of(begin.into_iter().chain(facts).chain(settled)))
        };
        assert_eq!(then(vec![delivered(1, 1, 1)]), Ok(()));
        assert_eq!(then(vec![gap(2, 0)]), Ok(()));
        assert_eq!(then(vec![]).unwrap_err().entry, 5);
        let gone = Fact::Closed { connection: 1 };
        assert_eq!(then(vec![gone]), Ok(()));
    }

    #[test]
    fn a_needless_gap_is_noticed() {
        let begin = [subscribed(), attached(1, 0)];
        let many = |count: u32, latest: u32| {
            let published = (1..=count).map(|n| published(1, u64::from(n), n));
            let gap = [gap(1, u64::from(latest)), Fact::Settled];
            check(&Trace::of(begin.into_iter().chain(published).chain(gap)))
        };
        let limit = HistoryLimits::default().publications;
        assert_eq!(many(limit + 1, limit + 1), Ok(()));
        assert_eq!(many(limit + 1, limit), Ok(()));
        assert_eq!(many(limit, limit).unwrap_err().entry, limit as usize + 2);
        assert_eq!(many(limit, 1).unwrap_err().entry, limit as usize + 2);
        let aged = [
            (0, subscribed()),
            (1, attached(1, 0)),
            (2, published(1, 1, 1)),
            (400_000, gap(1, 1)),
        ];
        assert_eq!(check(&Trace::timed(aged)), Ok(()));
    }

    #[test]
    fn unacknowledged_publications_may_be_missing() {
        let facts = [
            subscribed(),
            attached(1, 0),
            asked(1),
            published(1, 1, 1),
            Fact::Settled,
        ];
        assert_eq!(check(&Trace::of(facts)), Ok(()));
    }
}
