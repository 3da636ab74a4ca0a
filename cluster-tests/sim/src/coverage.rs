//! Counts what has happened in runs. A promise about clients that receive nothing holds trivially.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::instance::Timeline;
use crate::invariants::nothing_after_expiry::DELAY_MAX;
use crate::trace::{Answer, Fact, HistoryFact, MastodonFact, Protocol, SessionFact, Trace};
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
    /// A page with messages that is followed by another.
    NextPage,
    /// A page forwards that announces a gap.
    PageWithGap,
    /// The shard has had a new owner since the history was cleared.
    PageAfterClearAndFailover,
    /// A client that rewinds has received a message from before its subscription.
    RewoundDelivery,
    /// A client has shown a cursor for a history that is closed to it.
    ForbiddenResume,
    /// A delivery that the connection's first token no longer allows.
    RefreshedDelivery,
    CentrifugeDelivery,
    /// A Centrifuge client has recovered a message from before its subscription.
    RecoveredCentrifugeDelivery,
    CentrifugeGap,
    /// A Centrifuge client has received the code 2500.
    CentrifugeResubscription,
    CentrifugePong,
    CentrifugeLeave,
}

impl Case {
    /// The cases that any seed can have.
    pub const BASIC: [Self; 12] = [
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

    /// The cases of [extended](crate::features::FIRST_EXTENDED) seeds.
    pub const EXTENDED: [Self; 12] = [
        Self::NextPage,
        Self::PageWithGap,
        Self::PageAfterClearAndFailover,
        Self::RewoundDelivery,
        Self::ForbiddenResume,
        Self::RefreshedDelivery,
        Self::CentrifugeDelivery,
        Self::RecoveredCentrifugeDelivery,
        Self::CentrifugeGap,
        Self::CentrifugeResubscription,
        Self::CentrifugePong,
        Self::CentrifugeLeave,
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
            let is_centrifuge = |connection| open.get(&connection) == Some(&Protocol::Centrifuge);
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
                    false if is_centrifuge(connection) => Case::CentrifugeDelivery,
                    false => Case::PusherDelivery,
                    true if resumed.contains(&(connection, channel)) => {
                        Case::ResumedEventStreamDelivery
                    }
                    true => Case::EventStreamDelivery,
                }),
                Fact::Gap { connection, .. } if is_stream(connection) => {
                    count(Case::EventStreamGap)
                }
                Fact::Gap { connection, .. } if is_centrifuge(connection) => {
                    count(Case::CentrifugeGap)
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
        count_histories(trace, &mut count);
        count_sessions(trace, &mut count);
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

fn count_histories(trace: &Trace, count: &mut impl FnMut(Case)) {
    let centrifuge = trace.connections_of(Protocol::Centrifuge);
    // Each has the entry at which it happened last.
    let (mut published, mut owned, mut cleared) = (HashMap::new(), HashMap::new(), HashMap::new());
    // The subscriptions that ask for earlier messages: since when, and the case of such a message.
    let mut asking = HashMap::new();
    let mut closed = None;
    for (entry, fact) in trace.facts() {
        match *fact {
            Fact::Published { order, .. } => drop(published.insert(order, entry)),
            Fact::Serves {
                shard,
                begins: true,
                ..
            } => drop(owned.insert(shard, entry)),
            Fact::History(channel, HistoryFact::ClosedToClients) => closed = Some(channel),
            Fact::History(channel, HistoryFact::ClearAnswered(_)) => {
                cleared.insert(channel, entry);
            }
            Fact::History(channel, HistoryFact::Rewinds(connection)) => {
                asking.insert((connection, channel), (entry, Case::RewoundDelivery));
            }
            Fact::Subscribed {
                connection,
                channel,
                cursor: Some(_),
            } => {
                if centrifuge.contains(&connection) {
                    asking.insert(
                        (connection, channel),
                        (entry, Case::RecoveredCentrifugeDelivery),
                    );
                } else if closed == Some(channel) {
                    count(Case::ForbiddenResume);
                }
            }
            Fact::Delivered {
                connection,
                channel,
                order,
                ..
            } => {
                if let Some((since, case)) = asking.get(&(connection, channel))
                    && published.get(&order) < Some(since)
                {
                    count(*case);
                }
            }
            Fact::History(channel, HistoryFact::Page(page)) => {
                if page.next.is_some() {
                    count(Case::NextPage);
                }
                if page.is_forward && page.is_partial {
                    count(Case::PageWithGap);
                }
                let owned_at = owned.get(&trace.shards[usize::from(channel)]);
                if cleared.get(&channel).is_some_and(|at| Some(at) < owned_at) {
                    count(Case::PageAfterClearAndFailover);
                }
            }
            _ => {}
        }
    }
}

fn count_sessions(trace: &Trace, count: &mut impl FnMut(Case)) {
    let mut first_ends = HashMap::new();
    for (_, fact) in trace.facts() {
        let Fact::Session(connection, fact) = *fact else {
            continue;
        };
        match fact {
            SessionFact::Token { until, .. } => {
                first_ends.entry(connection).or_insert(until + DELAY_MAX);
            }
            SessionFact::Received { at, .. } if at > first_ends[&connection] => {
                count(Case::RefreshedDelivery)
            }
            SessionFact::InsufficientState(_) => count(Case::CentrifugeResubscription),
            SessionFact::Pong => count(Case::CentrifugePong),
            SessionFact::Left(..) => count(Case::CentrifugeLeave),
            _ => {}
        }
    }
}
