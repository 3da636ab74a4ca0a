//! Counts what has happened in runs. A promise about clients that receive nothing holds trivially.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::instance::Timeline;
use crate::trace::{Answer, Fact, MastodonFact, Protocol, Trace};
use proto::error::ErrorCode;

/// Something that the simulation must exercise.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Case {
    PusherDelivery,
    EventStreamDelivery,
    /// A delivery to an event stream that began with a cursor.
    ResumedEventStreamDelivery,
    EventStreamGap,
    HomeDelivery,
    /// A list needs a lookup.
    ListDelivery,
    /// The public timeline needs a lookup and the filter.
    PublicDelivery,
    RefusedLookup,
    /// The connection has ended before its lookup was answered.
    LateLookup,
    BytesOrTags,
    /// The shard has had a new owner since the message was published.
    BytesOrTagsAfterFailover,
    /// A gateway has refused bytes or tags, because the cluster has format 1.
    UpgradePending,
}

impl Case {
    /// All cases.
    pub const ALL: [Self; 12] = [
        Self::PusherDelivery,
        Self::EventStreamDelivery,
        Self::ResumedEventStreamDelivery,
        Self::EventStreamGap,
        Self::HomeDelivery,
        Self::ListDelivery,
        Self::PublicDelivery,
        Self::RefusedLookup,
        Self::LateLookup,
        Self::BytesOrTags,
        Self::BytesOrTagsAfterFailover,
        Self::UpgradePending,
    ];
}

/// How often each case has happened.
#[derive(Debug, Default)]
pub struct Coverage(BTreeMap<Case, u64>);

impl Coverage {
    /// The cases of one run.
    pub fn of(trace: &Trace) -> Self {
        let mut coverage = Self::default();
        let mut count = |case| *coverage.0.entry(case).or_default() += 1;
        let (mut open, mut resumed) = (HashMap::new(), HashSet::new());
        // The entries at which an order was published, and at which a shard got its owner.
        let (mut published, mut owned) = (HashMap::new(), HashMap::new());
        for (entry, fact) in trace.facts() {
            let is_stream = |connection| open.get(&connection) == Some(&Protocol::EventStream);
            match *fact {
                Fact::Connected {
                    connection,
                    protocol,
                    ..
                } => drop(open.insert(connection, protocol)),
                Fact::Closed { connection } => drop(open.remove(&connection)),
                Fact::Subscribed {
                    connection,
                    channel,
                    cursor: Some(_),
                } => drop(resumed.insert((connection, channel))),
                Fact::Published { order, .. } => drop(published.insert(order, entry)),
                Fact::Serves {
                    shard,
                    begins: true,
                    ..
                } => drop(owned.insert(shard, entry)),
                Fact::Delivered {
                    connection,
                    channel,
                    ..
                } => count(match is_stream(connection) {
                    false => Case::PusherDelivery,
                    true if resumed.contains(&(connection, channel)) => {
                        Case::ResumedEventStreamDelivery
                    }
                    true => Case::EventStreamDelivery,
                }),
                Fact::Gap { connection, .. } if is_stream(connection) => {
                    count(Case::EventStreamGap)
                }
                Fact::Arrived { channel, order, .. } => {
                    let shard = trace.shards[usize::from(channel)];
                    count(match owned.get(&shard) > published.get(&order) {
                        true => Case::BytesOrTagsAfterFailover,
                        false => Case::BytesOrTags,
                    });
                }
                Fact::Answered {
                    answer: Answer::Failed(ErrorCode::UpgradePending),
                    ..
                } => count(Case::UpgradePending),
                Fact::Mastodon(MastodonFact::Received { timeline, .. }) => count(match timeline {
                    Timeline::Home(_) => Case::HomeDelivery,
                    Timeline::List(_) => Case::ListDelivery,
                    Timeline::Public => Case::PublicDelivery,
                }),
                Fact::Mastodon(MastodonFact::LookedUp { connection, .. })
                    if !open.contains_key(&connection) =>
                {
                    count(Case::LateLookup)
                }
                Fact::Mastodon(MastodonFact::LookedUp {
                    is_allowed: false, ..
                }) => count(Case::RefusedLookup),
                _ => {}
            }
        }
        coverage
    }

    /// Adds the cases of other runs.
    pub fn add(&mut self, other: Self) {
        for (case, count) in other.0 {
            *self.0.entry(case).or_default() += count;
        }
    }

    /// How often a case has happened.
    pub fn count(&self, case: Case) -> u64 {
        self.0.get(&case).copied().unwrap_or_default()
    }
}
