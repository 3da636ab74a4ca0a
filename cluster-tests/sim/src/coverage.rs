//! Counts what has happened in runs. A promise about clients that receive nothing holds trivially.
//!
//! The 400 seeds of `make nightly` and the saved scenarios must reach every case together, and so must
//! a sweep of 2,000 seeds. The flag `--save CASE` of the example `sim` finds a small scenario for a
//! case.

use std::collections::{BTreeMap, HashMap, HashSet};

use crate::instance::Timeline;
use crate::invariants::nothing_after_expiry::DELAY_MAX;
use crate::rules::Ack;
use crate::trace::{
    Answer, Fact, HistoryFact, MastodonFact, Protocol, RevocationFact, SessionFact, Trace,
};
use crate::workload::CACHE;
use node_core::cluster::Command;
use node_core::cluster::leadership::Decision;
use proto::error::ErrorCode;
use proto::position::GapReason;
use serde::{Deserialize, Serialize};
use strum::VariantArray;

/// Something that the simulation must exercise.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, VariantArray,
)]
pub enum Case {
    /// A gateway has started again, because the nodes have founded a new cluster.
    FoundingNoticed,
    /// A shard of that cluster has had the same owner, incarnation and fence as in the earlier one.
    FoundingWithEqualFences,
    /// A gateway has started again, because the nodes were restored.
    RestoreNoticed,
    /// A gateway has continued with restored nodes, which have overtaken their earlier state.
    RestoreOvertaken,
    PusherDelivery,
    EventStreamDelivery,
    /// A delivery to an event stream that began with a cursor.
    ResumedEventStreamDelivery,
    EventStreamGap,
    /// In a cache channel, where the retained publication does not follow the gap.
    EventStreamGapInCache,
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
    /// A publication is written to a client whose unsubscribe waits.
    CentrifugeLateUnsubscribe,
    /// A command has failed while the unsubscribe of its channel waited for it.
    CentrifugeErrorAfterUnsubscribe,
    CentrifugeLeave,
    /// A client of the app that revokes tokens has received a message.
    RevocableDelivery,
    /// A request of such a client was performed.
    RevocableRequest,
    RevocationAnswered,
    RevocationFailed,
    /// A client of a crowd has resumed, and received the whole history.
    CrowdResumed,
    /// Another one has rewound through it.
    CrowdRewound,
    /// A request has had to be served while a crowd was there.
    ServiceBesideCrowd,
    GapExpired,
    GapNewEpoch,
    GapAhead,
    /// A page has messages of a log that has lost its end.
    PageOfTruncatedLog,
    /// A new subscriber of a cache channel has received the retained publication.
    RetainedDelivery,
    /// A gateway continues after a gap, before the retained publication.
    RetainedAhead,
    /// A repeated request is performed again, because its first publication was lost with its channel.
    RepeatedAfterLoss,
    /// A member of a channel that only counts its members has left.
    CountedMemberLeft,
    /// A member is welcomed in a channel that has continued from disk.
    MemberAfterBranch,

    // The commands of Raft.
    Found,
    Register,
    Assign,
    Forget,
    Replicas,
    GatewaysGone,
    Drain,
    Bus,
    Remove,
    App,
    Format,
    Place,
    Apps,
    Disk,
    Machine,
    KeepLogs,

    // The decisions of the leader.
    DecidedPromotion,
    DecidedEmptyStart,
    DecidedGatewaysGone,
    DecidedBusLost,
    DecidedBusBack,
    DecidedDiskStalled,
    DecidedDiskUsable,
    DecidedMove,
    DecidedCancel,
    DecidedExchange,
    DecidedLearnerRemoval,
    DecidedVoters,
    DecidedUnfinishedVoters,
    DecidedMemberRemoval,
    /// An entry that a leader could not commit is committed after the next election.
    KeptEntryCommitted,

    // The transitions of a row.
    FirstOwner,
    StandbyAdded,
    StandbyDropped,
    /// A new owner has proposed the standbys that it already had.
    OwnerConfirmed,
    /// A quiet node has sent its slower beats to a standby.
    IdleBeat,
    /// Leases were extended without waking the workers.
    LeaseExtendedUnread,
    /// A standby has learnt that a gateway is dead, and has dropped its publish tables.
    TablesDropped,
    StandbyPromoted,
    StandbyRestored,
    RestoredStandbyPromoted,
    ShardMoved,
    StateLost,
    /// An assignment has changed nothing, because its rows had changed meanwhile.
    OutdatedAssignment,
    CheckpointClaimed,
    CheckpointClaimedBesideStandby,
    LogClaimed,
    /// The standby runs, but is paused or cut off from the claiming node.
    LogClaimedBesideSilentStandby,
    /// A node has registered again at once, and has become a standby with the copy in its log.
    StandbyRestoredLate,
    /// A node has registered at a leader that receives no beats from a majority.
    RegisteredAtMutedLeader,
    /// A node has stopped as planned before it could serve a partial copy.
    StoppedWithPartialCopy,

    // Operators.
    Pin,
    Unpin,
    RequestedMove,
    StopWaitsForVote,
    /// A gateway has been disconnecting its clients one after the other.
    GatewayDrained,
    /// The app of connected clients has begun to count them.
    AppBeganToCount,
    /// A member has got no place in a list.
    MemberBeyondList,
    Compaction,

    // Service and status.
    /// A request had to be served while a fault lasted.
    ServiceDuringFault,
    LoneZoneDeath,
    LoneHungDisk,
    UsersFailForLong,
    AcknowledgedLost,
    StatusServed,
    StatusNotServed,
    StatusNothingMissed,
    StatusMissedByChoice,
    StatusMissed,
    VerdictWritten,
    VerdictMissed,
    /// It was written to a connection without a known user.
    VerdictUnidentified,
    VerdictUnknown,
    OutageRecorded,

    // The excuses of invariants.
    /// A channel lost its epoch, because its shard started empty.
    ExcusedNoCopyLeft,
    /// A channel with `ack = "owner"` lost its epoch.
    ExcusedNotReplicated,
    /// A channel that is not durable lost its epoch, because its shard continued from a log.
    ExcusedPartialCopy,
    /// A shard started empty, because a node with its copy stayed away for longer than `disk_wait_s`.
    ExcusedDiskWaitOver,
    /// A durable channel whose history had expired lost its epoch, because a log that lacks some channels
    /// has no tombstones.
    ExcusedUnusedChannel,
    /// Gateway and owner disagree at the end, because the shard has just moved.
    ExcusedMovingShard,
    /// A gap for publications that were cleared.
    ExcusedCleared,
    /// Before format 4, a client has a gap without a message, because a join or leave expired before its gateway had it.
    ExcusedExpiredJoin,
    /// A deposed leader has planned to give up a shard whose row has changed since.
    ExcusedOutdatedPlan,
    /// A publish requires a standby, and format 1 cannot set aside a node that keeps failing.
    ExcusedFailingStandby,
    /// A revoked token was accepted, because its shard had lost its state.
    ExcusedLostRevocation,
    /// A present user has left, because the nodes did not hear that user's gateways.
    ExcusedSilentGateway,
    /// Webhooks were lost with the state of their shard.
    ExcusedLostJobs,
    /// A node has pinned more than its budget, because it had to take whole shards.
    ExcusedTakenShards,
    /// A request need not be served, because only a node with a lasting fault has its shard.
    ExcusedOnlyCopyHarmed,
    /// An owner has replicated a revocation after the end of an upgrade, before it has applied that itself.
    ExcusedRevocationAtLaggingOwner,
    /// A request need not be served, because it requires a standby, or its disk, and no healthy node can be one.
    ExcusedNoNodeForStandby,
    /// A request need not be served in time, because its shard stays on a slow disk in format 1.
    ExcusedSlowDiskInFormat1,
}

impl Case {
    /// The case of a command that is committed.
    pub fn of_command(command: &Command) -> Self {
        match command {
            Command::Found(_) => Self::Found,
            Command::Register(_) => Self::Register,
            Command::Assign(_) => Self::Assign,
            Command::Forget(_) => Self::Forget,
            Command::Replicas(_) => Self::Replicas,
            Command::GatewaysGone(_) => Self::GatewaysGone,
            Command::Drain(_) => Self::Drain,
            Command::Bus { .. } => Self::Bus,
            Command::Remove(_) => Self::Remove,
            Command::App(_) => Self::App,
            Command::Format(_) => Self::Format,
            Command::Place(_) => Self::Place,
            Command::Apps(_) => Self::Apps,
            Command::Disk { .. } => Self::Disk,
            Command::Machine { .. } => Self::Machine,
            Command::KeepLogs => Self::KeepLogs,
        }
    }

    fn of_revocation(fact: RevocationFact) -> Option<Self> {
        match fact {
            RevocationFact::Received(..) => Some(Self::RevocableDelivery),
            RevocationFact::Performed(_) => Some(Self::RevocableRequest),
            RevocationFact::Answered(_, None) => Some(Self::RevocationAnswered),
            RevocationFact::Answered(..) => Some(Self::RevocationFailed),
            _ => None,
        }
    }

    /// The case of a decision of the leader.
    pub fn of_decision(decision: &Decision) -> Self {
        match decision {
            Decision::Promote(_) => Self::DecidedPromotion,
            Decision::StartEmpty(_) => Self::DecidedEmptyStart,
            Decision::GatewaysGone(_) => Self::DecidedGatewaysGone,
            Decision::Bus(_, false) => Self::DecidedBusLost,
            Decision::Bus(_, true) => Self::DecidedBusBack,
            Decision::Stall(_, true) => Self::DecidedDiskStalled,
            Decision::Stall(_, false) => Self::DecidedDiskUsable,
            Decision::Move(_) => Self::DecidedMove,
            Decision::CancelMoves(_) => Self::DecidedCancel,
            Decision::Exchange(_) => Self::DecidedExchange,
            Decision::RemoveLearner(_) => Self::DecidedLearnerRemoval,
            Decision::SetVoters(_) => Self::DecidedVoters,
            Decision::FinishVoters(_) => Self::DecidedUnfinishedVoters,
            Decision::RemoveMember(_) => Self::DecidedMemberRemoval,
        }
    }
}

/// In how many runs each case has happened.
#[derive(Debug, Clone, Default)]
pub struct Coverage(BTreeMap<Case, u64>);

impl Coverage {
    /// The cases of one run.
    pub fn of(trace: &Trace) -> Self {
        let mut coverage = trace.cases.borrow().clone();
        let mut count = |case| coverage.record(case);
        let mut has_log_claim = false;
        let (mut open, mut resumed) = (HashMap::new(), HashSet::new());
        // The entries at which an order was published, and at which a shard got its owner.
        let (mut published, mut owned) = (HashMap::new(), HashMap::new());
        for (entry, fact) in trace.facts() {
            if let Fact::Gap { gap, .. } = fact {
                match gap.reason {
                    GapReason::Expired => count(Case::GapExpired),
                    GapReason::NewEpoch => count(Case::GapNewEpoch),
                    GapReason::Ahead => count(Case::GapAhead),
                    // An owner remembers the position of an unused channel for longer than a run lasts.
                    GapReason::Forgotten => {}
                }
            }
            let is_stream = |connection| open.get(&connection) == Some(&Protocol::EventStream);
            let is_centrifuge = |connection| open.get(&connection) == Some(&Protocol::Centrifuge);
            match *fact {
                Fact::Connected {
                    connection,
                    protocol,
                    ..
                } => drop(open.insert(connection, protocol)),
                Fact::Retained { order: Some(_), .. } => count(Case::RetainedDelivery),
                Fact::Closed { connection } => drop(open.remove(&connection)),
                Fact::Subscribed {
                    connection,
                    channel,
                    cursor: Some(_),
                } => drop(resumed.insert((connection, channel))),
                Fact::Published { order, .. } if published.insert(order, entry).is_some() => {
                    count(Case::RepeatedAfterLoss);
                }
                Fact::Reached(case) => count(case),
                Fact::Revocation(fact) => {
                    Case::of_revocation(fact).into_iter().for_each(&mut count)
                }
                Fact::Unsubscribed { channel, .. } if trace.rules.of(channel).counts_members => {
                    count(Case::CountedMemberLeft)
                }
                Fact::Entered { channel, .. }
                    if trace.rules.of(channel).ack == Ack::Disk && has_log_claim =>
                {
                    count(Case::MemberAfterBranch)
                }
                Fact::Row {
                    change: Case::LogClaimed,
                    ..
                } => has_log_claim = true,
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
                Fact::Gap {
                    connection,
                    channel,
                    ..
                } if is_stream(connection) => count(match channel {
                    CACHE => Case::EventStreamGapInCache,
                    _ => Case::EventStreamGap,
                }),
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

    /// Records a case of one run.
    pub fn record(&mut self, case: Case) {
        self.0.insert(case, 1);
    }

    /// The cases that have not happened.
    pub fn missing(&self) -> Vec<Case> {
        Case::VARIANTS
            .iter()
            .copied()
            .filter(|case| self.count(*case) == 0)
            .collect()
    }

    /// Adds the cases of other runs.
    pub fn add(&mut self, other: Self) {
        for (case, count) in other.0 {
            *self.0.entry(case).or_default() += count;
        }
    }

    /// In how many runs a case has happened.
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
    for (entry, fact) in trace.facts() {
        match *fact {
            Fact::Published { order, .. } => drop(published.insert(order, entry)),
            Fact::Serves {
                shard,
                begins: true,
                ..
            } => drop(owned.insert(shard, entry)),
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
                } else if trace.rules.of(channel).is_closed {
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
            SessionFact::Discarded(_) => count(Case::CentrifugeLateUnsubscribe),
            SessionFact::Pong => count(Case::CentrifugePong),
            SessionFact::Left(..) => count(Case::CentrifugeLeave),
            _ => {}
        }
    }
}
