//! The promises to clients of Mastodon. Their protocol has no positions, so the checks compare
//! what they receive with what Rails has published.

use std::collections::{BTreeMap, BTreeSet};

use proto::mastodon::BEGINS_WITHIN;

use super::{Verdict, broken};
use crate::clock::Moment;
use crate::coverage::Case;
use crate::faults::{Fault, Harm};
use crate::instance::{Account, Post, Timeline};
use crate::trace::{Connection, Fact, MastodonFact, Process, Trace};

/// A stream receives its events in the order of Rails.
pub fn events_in_order(trace: &Trace) -> Verdict {
    let mut latest = BTreeMap::new();
    for (entry, stream, post) in received(trace) {
        if let Some(before) = latest.insert(stream, post).filter(|before| *before > post) {
            return broken(entry, format!("{post} comes after {before}"));
        }
    }
    Ok(())
}

/// A stream receives no event twice.
pub fn no_event_twice(trace: &Trace) -> Verdict {
    let mut known = BTreeSet::new();
    match received(trace).find(|(_, stream, post)| !known.insert((*stream, *post))) {
        Some((entry, _, post)) => broken(entry, format!("{post} comes twice")),
        None => Ok(()),
    }
}

/// A stream receives only events of its timeline that its account may see.
pub fn no_forbidden_event(trace: &Trace) -> Verdict {
    let mut streams = Streams::default();
    for (entry, fact) in trace.facts() {
        streams.apply(trace, entry);
        if let Fact::Mastodon(MastodonFact::Received {
            connection,
            timeline,
            post,
        }) = *fact
            && let Some(stream) = streams.open.get(&(connection, timeline))
            && !(streams.posts.contains(&(timeline, post)) && timeline.shows(post, stream.account))
        {
            return broken(
                entry,
                format!(
                    "account {} may not see {post} in {timeline:?}",
                    stream.account
                ),
            );
        }
    }
    Ok(())
}

/// A stream receives nothing before its own lookup has allowed it, or after it was cancelled.
pub fn no_event_before_lookup(trace: &Trace) -> Verdict {
    let mut streams = Streams::default();
    for (entry, fact) in trace.facts() {
        streams.apply(trace, entry);
        if let Fact::Mastodon(MastodonFact::Received {
            connection,
            timeline,
            ..
        }) = *fact
            && streams
                .open
                .get(&(connection, timeline))
                .is_none_or(|stream| stream.allowed.is_none())
        {
            return broken(
                entry,
                format!("connection {connection} has no allowed stream of {timeline:?}"),
            );
        }
    }
    Ok(())
}

/// A client that has lost an event is disconnected, so that it reloads: a stream that is open at
/// the end has missed nothing since it began. A stream begins with the first event that was
/// published after it was allowed, and at the latest with the probe.
pub fn loss_ends_connection(trace: &Trace) -> Verdict {
    let mut streams = Streams::default();
    let mut settled = None;
    for (entry, fact) in trace.facts() {
        streams.apply(trace, entry);
        match fact {
            Fact::Settled => settled = Some((trace.entries[entry].at, streams.last_post)),
            Fact::End => {
                for (&(connection, timeline), stream) in &streams.open {
                    if let Some(post) = stream.first_lost(timeline, &streams.posts, settled) {
                        return broken(
                            entry,
                            format!(
                                "connection {connection} has lost {post} of {timeline:?}, and is still open"
                            ),
                        );
                    }
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// No timeline has a gap as long as shards only move as planned.
pub fn moves_lose_no_event(trace: &Trace) -> Verdict {
    const PLANNED: [Case; 5] = [
        Case::FirstOwner,
        Case::StandbyAdded,
        Case::StandbyDropped,
        Case::OwnerConfirmed,
        Case::ShardMoved,
    ];
    let mut served = BTreeSet::new();
    for (entry, fact) in trace.facts() {
        match *fact {
            Fact::Serves {
                node,
                shard,
                begins,
            } => match begins {
                true => _ = served.insert((node, shard)),
                false => _ = served.remove(&(node, shard)),
            },
            Fact::Ended {
                process: Process::Node(ended),
            } => served.retain(|(node, _)| *node != ended),
            // The drain limit ends an owner. The leader may still decide the moves that it had planned.
            Fact::Ends(Fault::Restart(late)) if served.iter().any(|(node, _)| *node == late) => {
                break;
            }
            Fact::Begins(Fault::RedisCut(_)) => break,
            Fact::Row { change, .. } if !PLANNED.contains(&change) => break,
            Fact::Begins(fault)
                if fault.harm() != Harm::None && !matches!(fault, Fault::Restart(_)) =>
            {
                break;
            }
            Fact::Mastodon(MastodonFact::Gap { .. }) => {
                return broken(entry, format!("{fact}, although nothing has failed"));
            }
            _ => {}
        }
    }
    Ok(())
}

type StreamId = (Connection, Timeline);
/// A moment, and the last post before it.
type Mark = (Moment, Option<Post>);

fn received(trace: &Trace) -> impl Iterator<Item = (usize, StreamId, Post)> {
    trace.facts().filter_map(|(entry, fact)| match *fact {
        Fact::Mastodon(MastodonFact::Received {
            connection,
            timeline,
            post,
        }) => Some((entry, (connection, timeline), post)),
        _ => None,
    })
}

#[derive(Default)]
struct Streams {
    open: BTreeMap<StreamId, Stream>,
    posts: BTreeSet<(Timeline, Post)>,
    last_post: Option<Post>,
}

struct Stream {
    account: Account,
    /// `None`: it waits for its lookup.
    allowed: Option<Mark>,
    received: BTreeSet<Post>,
}

impl Streams {
    fn apply(&mut self, trace: &Trace, entry: usize) {
        let now = (trace.entries[entry].at, self.last_post);
        let fact = match trace.entries[entry].fact {
            Fact::Closed { connection } => return self.open.retain(|(of, _), _| *of != connection),
            Fact::Mastodon(fact) => fact,
            _ => return,
        };
        match fact {
            MastodonFact::Posted { timeline, post } => {
                self.posts.insert((timeline, post));
                self.last_post = Some(post);
            }
            MastodonFact::Requested {
                connection,
                timeline,
                account,
            } => {
                self.open.entry((connection, timeline)).or_insert(Stream {
                    account,
                    allowed: (!timeline.needs_lookup()).then_some(now),
                    received: BTreeSet::new(),
                });
            }
            MastodonFact::Cancelled {
                connection,
                timeline,
            } => drop(self.open.remove(&(connection, timeline))),
            MastodonFact::LookedUp {
                connection,
                timeline,
                is_allowed,
            } => {
                let id = (connection, timeline);
                match self
                    .open
                    .get_mut(&id)
                    .filter(|stream| stream.allowed.is_none())
                {
                    Some(stream) if is_allowed => stream.allowed = Some(now),
                    Some(_) => drop(self.open.remove(&id)),
                    None => {}
                }
            }
            MastodonFact::Received {
                connection,
                timeline,
                post,
            } => {
                if let Some(stream) = self.open.get_mut(&(connection, timeline)) {
                    stream.received.insert(post);
                }
            }
            MastodonFact::Gap { .. } => {}
        }
    }
}

impl Stream {
    fn first_lost(
        &self,
        timeline: Timeline,
        posts: &BTreeSet<(Timeline, Post)>,
        settled: Option<Mark>,
    ) -> Option<Post> {
        let (allowed_at, before_allowed) = self.allowed?;
        let first = self
            .received
            .iter()
            .find(|post| Some(**post) > before_allowed);
        let probes = settled.filter(|(at, _)| at.since(allowed_at) >= BEGINS_WITHIN);
        let is_owed = |post: Post| {
            first.is_some_and(|first| post > *first)
                || probes.is_some_and(|(_, before)| Some(post) > before)
        };
        let mut posts = posts
            .iter()
            .filter(|(of, _)| *of == timeline)
            .map(|(_, post)| *post);
        posts.find(|post| {
            is_owed(*post) && timeline.shows(*post, self.account) && !self.received.contains(post)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::invariants::testing::broken_at;

    const CONNECTION: Connection = 1;
    const TIMELINE: Timeline = Timeline::Public;
    /// Account 1 has muted its author. Multiples of five are visible to all.
    const MUTED: u32 = 6;

    fn posted(number: u32) -> Fact {
        Fact::Mastodon(MastodonFact::Posted {
            timeline: TIMELINE,
            post: Post(number),
        })
    }

    fn requested() -> Fact {
        Fact::Mastodon(MastodonFact::Requested {
            connection: CONNECTION,
            timeline: TIMELINE,
            account: 1,
        })
    }

    fn looked_up(connection: Connection, is_allowed: bool) -> Fact {
        Fact::Mastodon(MastodonFact::LookedUp {
            connection,
            timeline: TIMELINE,
            is_allowed,
        })
    }

    fn got(number: u32) -> Fact {
        Fact::Mastodon(MastodonFact::Received {
            connection: CONNECTION,
            timeline: TIMELINE,
            post: Post(number),
        })
    }

    /// An allowed stream and four posts, followed by these facts from entry 6 on.
    fn after_posts(facts: &[Fact]) -> Vec<Fact> {
        let start = [requested(), looked_up(CONNECTION, true)];
        [&start[..], &[5, MUTED, 10, 15].map(posted), facts].concat()
    }

    #[test]
    fn swapped_events_are_noticed() {
        assert_eq!(
            broken_at(events_in_order, [got(5), got(15), got(10)]),
            Some(2)
        );
    }

    #[test]
    fn a_repeated_event_is_noticed() {
        assert_eq!(
            broken_at(no_event_twice, [got(5), got(10), got(5)]),
            Some(2)
        );
    }

    #[test]
    fn muted_and_unpublished_events_are_noticed() {
        for forbidden in [MUTED, 20] {
            let facts = after_posts(&[got(5), got(forbidden)]);
            assert_eq!(broken_at(no_forbidden_event, facts), Some(7));
        }
    }

    #[test]
    fn only_its_own_successful_lookup_allows_a_stream() {
        let after = |lookup| broken_at(no_event_before_lookup, [requested(), lookup, got(5)]);
        assert_eq!(after(looked_up(CONNECTION, true)), None);
        assert_eq!(after(looked_up(CONNECTION, false)), Some(2));
        assert_eq!(after(looked_up(CONNECTION + 1, true)), Some(2));
    }

    #[test]
    fn a_loss_is_noticed_unless_the_connection_ends() {
        let is_broken = |facts: &[Fact]| {
            broken_at(
                loss_ends_connection,
                after_posts(&[facts, &[Fact::End]].concat()),
            )
            .is_some()
        };
        assert!(!is_broken(&[got(5), got(10), got(15)]));
        assert!(!is_broken(&[got(10), got(15)]));
        assert!(is_broken(&[got(5), got(15)]));
        assert!(is_broken(&[got(5), got(10)]));
        assert!(!is_broken(&[
            got(5),
            got(15),
            Fact::Closed {
                connection: CONNECTION
            }
        ]));
    }

    #[test]
    fn a_stream_that_never_begins_is_noticed() {
        let facts = [
            (0, requested()),
            (1, looked_up(CONNECTION, true)),
            (9_000, Fact::Settled),
            (9_000, posted(5)),
            (10_000, Fact::End),
        ];
        assert!(loss_ends_connection(&Trace::timed(facts)).is_err());
    }
}
