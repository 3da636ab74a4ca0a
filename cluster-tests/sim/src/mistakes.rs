//! Mistakes planted on purpose, to verify that the simulation finds them.
//!
//! Each one changes the inputs or effects of a core, or a message on its way. The product
//! has no switch for any of them.
//!
//! Each must be found within 200 seeds, in worlds that have the features and faults that it needs. A
//! saved seed is tried first. `make sim MISTAKE=NoTailBeat` shows how often ordinary worlds find one.

pub(crate) mod leading;
mod losing;
mod owning;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use gateway_core::edge;
use gateway_core::step::{Resumption, Step};
use gateway_core::worker::Input;
use node_core::cluster::agreed::Agreed;
use node_core::serving::outbound::{Kind, Parcel};
use node_core::serving::pairs::{Ack, Batch};
use node_core::shard::effect::ToEgress;
use node_core::shard::record::Record;
use proto::channel::ChannelKey;
use proto::content::Content;
use proto::id::{ConnectionId, GatewayRef, Incarnation, NodeId, NodeRef};
use proto::message::{Enter, GatewayBeat, ReadShared, Reply, Request, Since};
use proto::position::{Epoch, Position};
use proto::publication::{Body, Publication};
use proto::shard::{Fence, ShardId};
use proto::subject::Address;
use proto::time::Timestamp;

use serde::{Deserialize, Serialize};

use super::rules::Rules;
use super::scenario::Scenario;
use super::worker::Worker;

pub use owning::FirstJoins;

/// The mistakes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mistake {
    /// A node sends no beats after the last batch of a link.
    NoTailBeat,
    /// An owner applies joins and leaves in the order of their arrival and ignores their
    /// versions.
    UnversionedInterest,
    /// The beats of gateways contain no digests of their interest.
    NoDigests,
    /// A standby writes format 2 before the upgrade is finished.
    FormatAssumed,
    /// A restarted node claims only the shards that it owned.
    StandbyNotClaimed,
    /// A node continues its epochs although its log has lost its end.
    LostEndIgnored,
    /// A standby confirms records before they are on its disk.
    ConfirmedUnsynced,
    /// A node keeps all history, whatever its budget.
    NeverEvicts,
    /// An owner accepts what its standby has no memory for.
    StandbyRefusalIgnored,
    /// A node does not count the memory of its replicas.
    ReplicasNotCounted,
    /// A node that refuses one app refuses all.
    AllAppsRefused,
    /// A leader gives away the shards of a node that has stopped with their only copy.
    StopNotAwaited,
    /// A stopping node saves only the shards that it owns.
    ReplicasNotSaved,
    /// A node whose disk hangs is chosen as a standby like any other.
    StalledDiskIgnored,
    /// An owner keeps a standby whose acks are too late for a lease, and does not report it.
    SlowStandbyKept,
    /// An expired publish leaves a hole in the sequence.
    NoSkip,
    /// An owner forgets its results and repeats a publish when it is asked again.
    ForgottenResults,
    /// A gateway delivers the entries of links without checking their offsets.
    LinkOrder,
    /// A channel that is created again keeps its epoch, and its offsets start again.
    KeptEpoch,
    /// A gateway delivers repaired entries at once without checking their offsets.
    RepairUnordered,
    /// The window of a gateway answers although the channel is not attached.
    WindowUnattached,
    /// An owner ignores idempotency keys.
    ForgottenKeys,
    /// A join does not reach back to the lowest waiting cursor.
    JoinFromNow,
    /// An owner treats everything it has sent to its standby as confirmed.
    Unconfirmed,
    /// An owner counts its pair lease from the arrival of the ack.
    LeaseFromReceipt,
    /// A standby that has become the owner does not report it.
    NoRefusal,
    /// A standby that becomes the owner does not wait for the lease that it has granted.
    NoWait,
    /// A standby does not receive the publish tables of gateways.
    TablesNotCarried,
    /// A standby does not receive existing channels.
    ChannelsNotSent,
    /// An owner continues without its standby before the cluster has decided it.
    DroppedAlone,
    /// A leader reassigns shards without waiting for leases.
    LapseNotWaited,
    /// A new leader ignores leases that its predecessor has granted.
    NewLeaderInHaste,
    /// A leader grants leases without confirming that it still leads.
    NoRound,
    /// A standby that has become the owner reports it a few acks late.
    RefusedLate,
    /// A standby drops a shard that moves, although it should stay its standby.
    ReplicaNotKept,
    /// A restarted node continues with its checkpoint, whatever has happened since.
    StaleCheckpoint,
    /// A leader judges the silence of nodes although it receives no beats at all.
    DeafLeaderJudges,
    /// The shards of a node are given up because the node cannot be reached, although it is
    /// running.
    UnreachableForsaken,
    /// A leader declares a node dead whose beats it does not receive, although others receive them.
    OneJudges,
    /// A node reports silent gateways although it does not receive its own beats.
    DeafJudges,
    /// A node trusts its own beats as proof that it has the bus, and no process looks for another
    /// server.
    OwnEchoTrusted,
    /// A node counts the time without the bus as silence of the gateways.
    OutageIsSilence,
    /// A gateway with a new incarnation repeats the requests of the earlier one.
    ResentInNextLife,
    /// A gateway joins the channels of a new owner from now on, and not from its position.
    RestatedFromNow,
    /// A standby counts as in sync as soon as its synchronisation begins.
    FillingPromoted,
    /// A restarted node continues as the owner of its earlier shards.
    OwnershipKept,
    /// A leader grants leases to nodes whose shards it is reassigning.
    GrantedMeanwhile,
    /// Before a reassignment only the lease of the last owner is awaited, not those of
    /// earlier owners.
    EarlierNotWaited,
    /// An owner needs the lease of its standby only while the map, as far as the owner
    /// knows it, lists the standby as in sync.
    PairByMap,
    /// Publications are sent to gateways before the standby has confirmed them. Only their
    /// acknowledgements wait.
    FannedOutEarly,
    /// The exit of a member is lost.
    ExitLost,
    /// A restatement contradicts later changes: it includes a member that has left
    /// meanwhile.
    RestatedOutOfOrder,
    /// A gateway reports the end of a restatement to a new owner, although members are
    /// missing.
    StatedInPart,
    /// After the death of its owner, a channel without a standby continues in its epoch,
    /// from the last position that other nodes know.
    AloneGoesOn,
    /// A node keeps its leases after its machine was paused.
    PauseUnnoticed,
    /// The leader chooses the voters as if all nodes were in one zone.
    VotesIgnoreZones,
    /// A node takes each gateway for a reader of its shared link.
    SharedAssumed,
    /// A gateway resumes an event stream one offset before its cursor.
    CursorMisread,
    /// A standby receives messages without their tags.
    TagsNotReplicated,
    /// A gateway accepts bytes and tags before the upgrade is finished.
    FormatAssumedByGateway,
    /// A stream of Mastodon begins before the database has answered.
    LookupNotAwaited,
    /// A failed query of the filter counts as "no mutes and blocks".
    FailedQueryAllows,
    /// A delete does not wait behind the statuses in the filter.
    DeleteOvertakes,
    /// A node publishes each message of Redis twice.
    FedTwice,
    /// A node does not announce that it may have lost messages of Redis.
    FeedGapDropped,
    /// The `next` of a page is one offset too high.
    NextOffByOne,
    /// A standby keeps a history that its owner has cleared.
    ClearNotReplicated,
    /// A history is cleared in memory, but not in the logs on disk.
    ClearNotWritten,
    /// A worker passes cursors on, although clients may not read the history.
    ClientHistoryIgnored,
    /// Workers apply only the namespaces of their gateway's file.
    NodesTablesIgnored,
    /// The leeway for `nbf` also extends `exp`.
    ExpiryWithLeeway,
    /// The exit of a Centrifuge client is lost, in a channel that lists connections.
    ConnectionExitLost,
    /// A restarted node claims the shards of its log, although their standbys are alive.
    LogBeatsStandby,
    /// A leader gives up shards while a majority does not answer it.
    MajorityIgnored,
    /// Status receives neither the outcomes of requests nor the results of probes.
    FailuresHidden,
    /// Status knows nothing of lost shards.
    LossHidden,
    /// The console knows nothing of subscriptions that have ended.
    ClosesNotRecorded,
    /// A revocation is answered when it is replicated, without waiting for the gateways.
    RevokedAtOnce,
    /// A standby receives no revocations.
    RevocationsNotReplicated,
    /// The logs on disk have no revocations.
    RevocationsNotWritten,
    /// Workers do not report that they have applied the revocations.
    AppliedNotReported,
    /// Each repetition of a join or a query brings its whole answer.
    SizeNotAsked,
    /// A gateway goes on repeating a large read, although it has the answer.
    ReadRepeated,
}

impl Mistake {
    /// Whether only a world with a crowd can reveal it.
    pub fn concerns_crowds(self) -> bool {
        matches!(self, Self::SizeNotAsked | Self::ReadRepeated)
    }

    /// Whether only a world with revocations can reveal it.
    pub fn concerns_revocations(self) -> bool {
        matches!(
            self,
            Self::RevokedAtOnce
                | Self::RevocationsNotReplicated
                | Self::RevocationsNotWritten
                | Self::AppliedNotReported
        )
    }
}

/// A mistake in one incarnation of a node.
#[derive(Debug, Default)]
pub struct NodeMistake {
    mistake: Option<Mistake>,
    /// The real versions, by the versions that the owner received.
    versions: BTreeMap<u64, u64>,
    /// The real sender and sequence number, by the incarnation that the owner received.
    strangers: BTreeMap<Incarnation, (GatewayRef, u64)>,
    performed: BTreeSet<(GatewayRef, ShardId, u64)>,
    /// Known channels, and by how much their offsets are reduced.
    seen: BTreeMap<ChannelKey, KnownChannel>,
    /// When the node last received its own beat.
    echoed_at: Option<Timestamp>,
    /// The last known positions of channels without a standby.
    mentioned: BTreeMap<Epoch, Position>,
    /// Refusals that owners have not received yet.
    refused: BTreeMap<NodeRef, VecDeque<Vec<(ShardId, Fence)>>>,
}

/// A channel at one incarnation of a node.
#[derive(Debug, Clone, Copy)]
struct KnownChannel {
    epoch: Epoch,
    head: u64,
    less: u64,
    /// Its state has been removed.
    evicted: bool,
}

/// By how many acks refusals are late.
const LATE_ACKS: usize = 8;

/// The first version that the owner receives, above all real ones.
const VERSIONS: u64 = 1 << 40;

impl NodeMistake {
    /// With or without a mistake.
    pub fn new(mistake: Option<Mistake>) -> Self {
        Self {
            mistake,
            ..Self::default()
        }
    }

    /// Changes a request before the owner receives it.
    pub fn request(&mut self, from: &mut GatewayRef, request: &mut Request) {
        match self.mistake {
            Some(Mistake::UnversionedInterest) => {
                let version = match request {
                    Request::Join(join) => &mut join.version,
                    Request::Leave(leave) => &mut leave.version,
                    _ => return,
                };
                let next = VERSIONS + self.versions.len() as u64;
                self.versions.insert(next, *version);
                *version = next;
            }
            Some(Mistake::ForgottenResults) => {
                let Request::Publish(publish) = request else {
                    return;
                };
                let place = &mut publish.place;
                let performed = (from.clone(), place.shard, place.sequence);
                if !self.performed.contains(&performed) {
                    return;
                }
                let incarnation = Incarnation(VERSIONS + self.strangers.len() as u64);
                self.strangers
                    .insert(incarnation, (from.clone(), place.sequence));
                from.id = "stranger".parse().expect("a valid id");
                from.incarnation = incarnation;
                (place.sequence, place.low_mark) = (1, 1);
            }
            Some(Mistake::ForgottenKeys) => {
                if let Request::Publish(publish) = request {
                    publish.idempotency = None;
                }
            }
            Some(Mistake::KeptEpoch) => {
                if let Request::Join(join) = request
                    && let Since::Delivered(have) | Since::Cursor(have) = &mut join.since
                    && let Some(seen) = self.seen.get(&join.key)
                    && seen.epoch == have.epoch
                {
                    have.offset.0 += seen.less;
                }
            }
            _ => {}
        }
    }

    /// A request about the shared link of this node that no gateway has sent.
    pub fn assumed_reading(&self, me: &NodeRef) -> Option<ReadShared> {
        self.is(Mistake::SharedAssumed).then_some(ReadShared {
            node: me.incarnation,
            version: u64::MAX,
            reads: true,
        })
    }

    /// Changes an effect of the owner.
    pub fn effect(&mut self, effect: &mut ToEgress) {
        match self.mistake {
            Some(Mistake::UnversionedInterest) => {
                if let ToEgress::Reply { reply, .. } = effect
                    && let Reply::Joined { version, .. } | Reply::Left { version, .. } = reply
                    && let Some(real) = self.versions.get(version)
                {
                    *version = *real;
                }
            }
            Some(Mistake::ForgottenResults) => {
                let ToEgress::Reply { to, reply } = effect else {
                    return;
                };
                let Reply::Published {
                    shard,
                    sequence,
                    result: Ok(_),
                } = reply
                else {
                    return;
                };
                if let Some((real, place)) = self.strangers.get(&to.incarnation) {
                    *to = real.clone();
                    *sequence = *place;
                }
                self.performed.insert((to.clone(), *shard, *sequence));
            }
            Some(Mistake::KeptEpoch) => self.keep_epoch(effect),
            _ => {}
        }
    }

    fn keep_epoch(&mut self, effect: &mut ToEgress) {
        let ToEgress::Deliver { entry, .. } = effect else {
            return;
        };
        // The echo of a probe has no offset.
        let head @ 1.. = entry.publication.offset.0 else {
            return;
        };
        let seen = self.seen.entry(entry.key.clone()).or_insert(KnownChannel {
            epoch: entry.epoch,
            head,
            less: 0,
            evicted: false,
        });
        if seen.evicted && seen.epoch == entry.epoch {
            seen.less = head - 1;
        }
        (seen.epoch, seen.head, seen.evicted) = (entry.epoch, head, false);
        if seen.less > 0 && seen.less < head {
            let mut publication = (*entry.publication).clone();
            publication.offset.0 -= seen.less;
            entry.publication = publication.into();
        }
    }

    /// Marks channels whose state has been removed.
    pub fn evicted(&mut self, is_gone: impl Fn(&ChannelKey) -> bool) {
        if self.mistake == Some(Mistake::KeptEpoch) {
            for (key, seen) in &mut self.seen {
                seen.evicted |= is_gone(key);
            }
        }
    }

    /// The node has received its own beat. Returns the times at which the node seems to have
    /// received one.
    pub fn echoes(&mut self, now: Timestamp) -> Vec<Timestamp> {
        let before = self.echoed_at.replace(now);
        let missing = before.filter(|_| self.is(Mistake::OutageIsSilence));
        let missing = missing.map_or(now.0..now.0, |before| before.0..now.0);
        missing.step_by(500).map(Timestamp).collect()
    }

    /// Whether this mistake is planted.
    pub fn is(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    /// Changes a batch of an owner to its standby.
    pub fn batch(&mut self, batch: &mut Batch) {
        if self.is(Mistake::AloneGoesOn) {
            self.note_mentioned(batch);
        }
        for part in &mut batch.parts {
            self.lose_replicated(&mut part.records);
        }
        if self.is(Mistake::TagsNotReplicated) {
            remove_tags(batch);
        }
        if !self.is(Mistake::TablesNotCarried) && !self.is(Mistake::ChannelsNotSent) {
            return;
        }
        for part in &mut batch.parts {
            for record in &mut part.records {
                let record = Arc::make_mut(record);
                if self.is(Mistake::ChannelsNotSent) {
                    if matches!(record, Record::Channel(_)) {
                        *record = Record::Keys(Vec::new());
                    }
                    continue;
                }
                match record {
                    Record::Begin(begin) => begin.tables.clear(),
                    Record::Publish(performed) => {
                        performed.from.id = "stranger".parse().expect("a valid id");
                        performed.idempotency = None;
                    }
                    Record::Keys(keys) => keys.clear(),
                    _ => {}
                }
            }
        }
    }

    /// Changes the refusals of a standby.
    pub fn refuse(&mut self, ack: &mut Ack) {
        match self.mistake {
            Some(Mistake::NoRefusal) => ack.refused.clear(),
            Some(Mistake::RefusedLate) => {
                let late = self.refused.entry(ack.to.clone()).or_default();
                late.push_back(std::mem::take(&mut ack.refused));
                if late.len() > LATE_ACKS {
                    ack.refused = late.pop_front().unwrap_or_default();
                }
            }
            _ => {}
        }
    }

    /// Changes the agreed state that a standby receives.
    pub fn agreed(&self, me: &NodeRef, agreed: &Arc<Agreed>) -> Arc<Agreed> {
        if self.is(Mistake::FormatAssumed) {
            let format = proto::format::Format::Two;
            return Arc::new(Agreed {
                format,
                ..Agreed::clone(agreed)
            });
        }
        if !self.is(Mistake::ReplicaNotKept) {
            return Arc::clone(agreed);
        }
        let mut told = Agreed::clone(agreed);
        for (number, replicas) in (0..).zip(&mut told.shards) {
            if told
                .map
                .owner(ShardId(number))
                .is_some_and(|(owner, _)| owner != me)
            {
                replicas.row.in_sync.clear();
            }
        }
        Arc::new(told)
    }

    /// Changes an ack before the owner receives it.
    pub fn ack(&self, now: Timestamp, ack: &mut Ack) {
        if self.is(Mistake::LeaseFromReceipt) {
            ack.sent_at = now.0;
        }
        if self.is(Mistake::StandbyRefusalIgnored) {
            ack.refused_apps = Default::default();
        }
    }

    /// Whether a message of a node is sent.
    pub fn sends(&self, parcel: &Parcel) -> bool {
        let tail_beat = parcel.kind == Kind::Beat && matches!(parcel.to, Address::Gateway(_));
        self.mistake != Some(Mistake::NoTailBeat) || !tail_beat
    }
}

/// The settings of the namespaces, as the processes know them.
pub fn rules(scenario: &Scenario) -> Rules {
    let mut rules = scenario.rules;
    for settings in &mut rules.0 {
        settings.is_closed &= scenario.mistake != Some(Mistake::ClientHistoryIgnored);
    }
    rules
}

fn remove_tags(batch: &mut Batch) {
    for record in batch.parts.iter_mut().flat_map(|part| &mut part.records) {
        if let Record::Publish(performed) = Arc::make_mut(record)
            && let Body::Message(content) = &mut Arc::make_mut(&mut performed.publication).body
        {
            *content = Content::new(Arc::clone(&content.event), content.data.clone());
        }
    }
}

/// Whether a request of a gateway is sent.
pub fn asks(mistake: Option<Mistake>, request: &Request) -> bool {
    mistake != Some(Mistake::NoSkip) || !matches!(request, Request::Skip(_))
}

/// Changes a request of a gateway.
pub fn asked(mistake: Option<Mistake>, request: &mut Request) {
    match (mistake, request) {
        (Some(Mistake::JoinFromNow), Request::Join(join))
            if matches!(join.since, Since::Cursor(_)) =>
        {
            join.since = Since::Now;
        }
        (Some(Mistake::SizeNotAsked), Request::Join(join)) => join.bytes_max = None,
        (Some(Mistake::SizeNotAsked), Request::Query(query)) => query.bytes_max = None,
        _ => {}
    }
}

/// The request that [`Mistake::ReadRepeated`] sends with each beat.
#[derive(Debug, Default)]
pub struct LastRead(pub Option<(NodeId, Request)>);

impl LastRead {
    /// A request is sent to a node.
    pub fn ask(&mut self, mistake: Option<Mistake>, node: &NodeId, request: &Request) {
        if mistake == Some(Mistake::ReadRepeated)
            && matches!(request, Request::Query(query) if query.bytes_max > Some(100_000))
        {
            self.0 = Some((node.clone(), request.clone()));
        }
    }
}

/// What a gateway has sent about its members, for mistakes with them.
#[derive(Debug, Default)]
pub struct Statements {
    members: BTreeMap<(ChannelKey, ConnectionId), Enter>,
    exits: BTreeMap<(ShardId, u64), Fence>,
}

impl Statements {
    /// Changes a request about members.
    pub fn ask(&mut self, mistake: Option<Mistake>, request: &mut Request) {
        let changed = match (mistake, &*request) {
            (Some(Mistake::ExitLost), Request::Exit(exit)) => Request::Skip(exit.place),
            (Some(Mistake::ConnectionExitLost), Request::Exit(exit))
                if exit.key.channel.kind().lists_connections() =>
            {
                Request::Skip(exit.place)
            }
            (Some(Mistake::StatedInPart), Request::Enter(enter)) => {
                let name = (enter.key.clone(), enter.member.connection);
                let known = self.members.insert(name, enter.clone());
                let is_other = |known: &Enter| {
                    known.place.sequence != enter.place.sequence
                        && known.place.fence < enter.place.fence
                };
                if !known.as_ref().is_some_and(is_other) {
                    return;
                }
                Request::Skip(enter.place)
            }
            (Some(Mistake::RestatedOutOfOrder), Request::Enter(enter)) => {
                let name = (enter.key.clone(), enter.member.connection);
                self.members.insert(name, enter.clone());
                return;
            }
            (Some(Mistake::RestatedOutOfOrder), Request::Exit(exit)) => {
                let place = exit.place;
                let first = self.exits.entry((place.shard, place.sequence));
                let first = *first.or_insert(place.fence);
                let name = (exit.key.clone(), exit.connection);
                match self.members.get(&name) {
                    Some(enter) if place.fence > first => Request::Enter(Enter {
                        place,
                        ..enter.clone()
                    }),
                    _ => return,
                }
            }
            _ => return,
        };
        *request = changed;
    }
}

/// Unanswered publishes of a gateway, for [`Mistake::ResentInNextLife`].
#[derive(Debug, Default)]
pub struct UnansweredPublishes(BTreeMap<(ShardId, u64), (NodeId, Request)>);

impl UnansweredPublishes {
    /// A request is sent to a node.
    pub fn asked(&mut self, node: &NodeId, request: &Request) {
        if let Request::Publish(publish) = request {
            let place = (publish.place.shard, publish.place.sequence);
            self.0.insert(place, (node.clone(), request.clone()));
        }
    }

    /// Nodes have answered.
    pub fn answered(&mut self, replies: &[Reply]) {
        for reply in replies {
            if let Reply::Published {
                shard, sequence, ..
            } = reply
            {
                self.0.remove(&(*shard, *sequence));
            }
        }
    }

    /// What the gateway repeats under its next incarnation.
    pub fn begin_life(&mut self) -> Vec<(NodeId, Request)> {
        std::mem::take(&mut self.0).into_values().collect()
    }
}

/// The delivered publications by channel, kept beyond the attachment of the channel: for
/// [`Mistake::WindowUnattached`].
#[derive(Debug, Default)]
pub struct Windows(BTreeMap<ChannelKey, (Epoch, Vec<Arc<Publication>>)>);

impl Windows {
    /// A step is sent to workers.
    pub fn see(&mut self, mistake: Option<Mistake>, key: &ChannelKey, step: &Step) {
        if mistake != Some(Mistake::WindowUnattached) {
            return;
        }
        match step {
            Step::Deliver {
                epoch, publication, ..
            } => {
                let fresh = || (*epoch, Vec::new());
                let window = self.0.entry(key.clone()).or_insert_with(fresh);
                let next = window.1.last().map(|last| last.offset.next());
                if window.0 != *epoch || next.is_some_and(|next| next != publication.offset) {
                    *window = fresh();
                }
                window.1.push(Arc::clone(publication));
            }
            Step::Gap { .. } => {
                self.0.remove(key);
            }
            _ => {}
        }
    }

    /// Answers a worker at once, if that is possible. Returns what is left for the edge.
    pub fn answer(&self, asked: edge::Input, to: &mut Worker) -> edge::Input {
        let edge::Input::Follow {
            worker,
            follow,
            key,
            cursor: Some(cursor),
        } = asked
        else {
            return asked;
        };
        let follows = |key, cursor| edge::Input::Follow {
            worker,
            follow,
            key,
            cursor,
        };
        let window = self.0.get(&key).filter(|(epoch, _)| *epoch == cursor.epoch);
        let reaches = |all: &&Vec<Arc<Publication>>| {
            let (Some(first), Some(last)) = (all.first(), all.last()) else {
                return false;
            };
            (first.offset..=last.offset.next()).contains(&cursor.offset.next())
        };
        let Some(all) = window.map(|(_, all)| all).filter(reaches) else {
            return follows(key, Some(cursor));
        };
        let missed = all.iter().filter(|p| p.offset > cursor.offset);
        let missed: Vec<_> = missed.cloned().collect();
        let position = Position {
            offset: missed.last().map_or(cursor.offset, |last| last.offset),
            ..cursor
        };
        let attached = Step::Attached {
            worker,
            follow,
            position,
            kept: None,
        };
        to.push(Input::Step(key.clone(), attached));
        let resumed = Step::Resumed {
            worker,
            cursor,
            resumption: Resumption::Whole(missed),
            changes_after: proto::position::Offset::ZERO,
        };
        to.push(Input::Step(key.clone(), resumed));
        follows(key, None)
    }
}

/// Changes a beat of a gateway.
pub fn beat(mistake: Option<Mistake>, beat: &mut GatewayBeat) {
    if mistake == Some(Mistake::NoDigests) {
        beat.interest.clear();
    }
}
