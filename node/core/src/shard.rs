//! One shard: the only place where its channels change. `following` handles which
//! gateways follow what, `publishing` what they publish, `presence` their members.
//!
//! The **repair log** covers the last ten seconds of publications of all channels,
//! whatever their namespaces keep. The publications are in the channels' histories,
//! and the log determines when they may be dropped. A gateway that has lost a
//! message on the bus can get it again from there; clients never see the log.
//!
//! Each change is a [`Record`] for the standbys. What the shard decides is a
//! [`Decision`], and [`Shard::gate`] holds it until the standbys have confirmed all
//! changes on which it depends. A standby has a `Shard`, too, and changes it only
//! through [`Shard::replay`].

mod branching;
pub mod caches;
pub mod channel;
mod counting;
mod describing;
pub mod effect;
mod feeding;
mod following;
pub mod history;
pub mod hooks;
pub mod idempotency;
pub mod interest;
pub mod interest_check;
mod memory;
mod presence;
mod probing;
pub mod publish_table;
mod publishing;
pub mod record;
mod replaying;
pub mod replication;
pub mod roster;
pub mod tombstones;
pub mod work;

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use crate::budget::{Refusals, Usage};
use crate::cluster::gateways::LiveGateways;
use crate::disk::Receipt;
use crate::feed::{Demand, FeedItem};
use crate::sharing::Sharing;
use crate::webhooks::Settlement;
use crate::webhooks::endpoints::Endpoints;
use proto::channel::ChannelKey;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayId, GatewayRef, NodeRef};
use proto::inspection::ChannelState;
use proto::message::{
    Command, CommandKind, InterestDigest, Missed, PublishResult, Published, Refusal, Reply,
    Request, Sequenced, Since,
};
use proto::namespace::{HistoryLimits, Namespaces, Standby};
use proto::position::{Epoch, Position};
use proto::recent::Recent;
use proto::shard::{Fence, ShardId};
use proto::time::{Timers, Timestamp};

use super::cluster::agreed::Standbys;
use super::cluster::gone::Gone;
use caches::Caches;
use channel::Channel;
use effect::{Decision, Effect, ToWorker};
use idempotency::Keys;
use interest_check::InterestCheck;
use publish_table::PublishTable;
use record::Record;
use replication::{Leases, Replication};
use roster::Roster;
use tombstones::{LastPosition, Tombstones};
use work::Work;

use counting::Counting;
use presence::Presence;

/// Most channels of one shard; more are refused. With 1,024 shards this allows 67
/// million channels in a cluster.
const CHANNELS_MAX: usize = 65_536;
/// Most publish tables of silent gateways. The oldest is dropped first.
const SILENT_MAX: usize = 256;
/// The shortest time between two checks of a channel.
const CHECK_EVERY: Duration = Duration::from_secs(1);
/// How long the repair log keeps a publication. Longer than a restart of the bus,
/// and than a gateway needs to notice a gap in a link.
const REPAIR_AGE: Duration = Duration::from_secs(10);
/// Most bytes of one shard's repair log. Beyond it, the log covers less time.
const REPAIR_BYTES_MAX: usize = 4 * 1_024 * 1_024;

/// What happens to a shard.
#[derive(Debug)]
pub enum Input {
    /// A gateway sends a request.
    Request {
        /// The gateway.
        from: GatewayRef,
        /// The request.
        request: Request,
    },
    /// A gateway reports which channels it follows.
    Beat {
        /// The gateway.
        from: GatewayRef,
        /// The channels.
        digest: InterestDigest,
    },
    /// A gateway has a new incarnation.
    Met(GatewayRef),
    /// A gateway has been silent for so long that it counts as dead.
    Forget(GatewayRef),
    /// The cluster has agreed that these gateways are dead.
    Gone(Arc<Gone>),
    /// The gateways that this node currently receives beats from.
    LiveGateways(Arc<LiveGateways>),
    /// A gateway has no members here.
    WithoutMembers(GatewayRef),
    /// What the cluster has agreed about the standbys.
    Agreed(Standbys),
    /// The nodes that should be standbys.
    Want(Vec<NodeRef>),
    /// A standby has confirmed all records up to a number.
    Confirmed {
        /// The standby.
        from: NodeRef,
        /// The recruitment to which the number belongs.
        fill: u64,
        /// The number.
        number: u64,
    },
    /// There is a new connection to a standby. Records on the old one may be lost.
    Reopened(NodeRef),
    /// A standby has lost its copy, or has stopped.
    Lost(NodeRef),
    /// An entry of the log is on disk.
    Synced(Receipt),
    /// Whether the log cannot grow.
    DiskFull(bool),
    /// The apps for which there is no more memory.
    Refusals(Arc<Refusals>),
    /// Where webhooks go.
    Endpoints(Arc<Endpoints>),
    /// What has become of a webhook job.
    Settle(Settlement),
    /// A message from Redis.
    Feed(FeedItem),
    /// Time has passed.
    Tick,
}

/// Under which conditions a node owns a shard.
#[derive(Debug, Clone)]
pub struct Tenure {
    /// The shard.
    pub shard: ShardId,
    /// The fence under which this node owns it.
    pub fence: Fence,
    /// This node.
    pub owner: NodeRef,
    /// The cluster. Epochs contain it.
    pub cluster: ClusterUuid,
}

/// The state of one shard at its owner, under one fence.
#[derive(Debug)]
pub struct Shard {
    tenure: Tenure,
    namespaces: Arc<Namespaces>,
    channels: HashMap<ChannelKey, Channel>,
    /// The members of channels that have any.
    rosters: BTreeMap<ChannelKey, Roster>,
    /// The last events of cache channels.
    caches: Caches,
    presence: Presence,
    counting: Counting,
    hooks: hooks::Hooks,
    /// They depend on no standby, so the gate does not hold them.
    demands: Vec<Demand>,
    /// Whether the previous owner has handed over all that it has published.
    is_released: bool,
    /// The last positions of channels that have no state any more.
    tombstones: Tombstones,
    repair: Recent<ChannelKey>,
    gateways: HashMap<GatewayId, Gateway>,
    /// Publish tables of forgotten gateways. Their requests may have been delayed on
    /// the bus for as long as they were silent.
    silent: VecDeque<(GatewayRef, PublishTable)>,
    keys: Keys,
    /// Epochs that were read from disk, and get no more publications.
    closed: HashSet<Epoch>,
    /// The memory of channels and rosters.
    usage: Usage,
    refusals: Arc<Refusals>,
    format: Format,
    /// Counts the epochs that were created, and is part of them.
    created: u64,
    /// The number of (gateway, channel) pairs that receive publications.
    interest: usize,
    timers: Timers<ChannelKey>,
    replication: Replication,
    is_disk_full: bool,
    sharing: Sharing,
    work: Work,
}

/// A channel with what a change of it needs.
struct OpenChannel<'a> {
    channel: &'a mut Channel,
    limits: &'a HistoryLimits,
    usage: &'a mut Usage,
}

/// One incarnation of a gateway.
#[derive(Debug)]
struct Gateway {
    /// Shared by all rows of this gateway.
    me: GatewayRef,
    publishes: Option<PublishTable>,
    /// Compares the interest that this owner knows with what the gateway reports.
    check: InterestCheck,
    /// Joins and leaves with a lower version are void, because the gateway has
    /// restated its interest since. So a late join cannot bring back a channel that
    /// the restatement removed.
    restated: u64,
    /// Whether this owner has received all members of the gateway.
    stated: bool,
}

impl Gateway {
    fn new(me: GatewayRef) -> Self {
        Self {
            me,
            publishes: None,
            check: InterestCheck::default(),
            restated: 0,
            stated: false,
        }
    }
}

impl Shard {
    /// A shard without channels.
    pub fn new(tenure: Tenure, namespaces: Arc<Namespaces>) -> Self {
        Self {
            tenure,
            namespaces,
            channels: HashMap::new(),
            rosters: BTreeMap::new(),
            caches: Caches::default(),
            presence: Presence::default(),
            counting: Counting::default(),
            hooks: hooks::Hooks::default(),
            demands: Vec::new(),
            is_released: false,
            tombstones: Tombstones::default(),
            repair: Recent::new(REPAIR_BYTES_MAX, REPAIR_AGE),
            gateways: HashMap::new(),
            silent: VecDeque::new(),
            keys: Keys::default(),
            closed: HashSet::new(),
            usage: Usage::default(),
            refusals: Arc::default(),
            format: Format::One,
            created: 0,
            interest: 0,
            timers: Timers::default(),
            replication: Replication::default(),
            is_disk_full: false,
            sharing: Sharing::default(),
            work: Work::default(),
        }
    }

    /// Applies one input. Nothing else changes the shard of an owner. The decisions
    /// are for [`Self::gate`].
    pub fn handle(&mut self, now: Timestamp, input: Input, decisions: &mut Vec<Decision>) {
        match input {
            Input::Request { from, request } => self.answer(now, &from, request, decisions),
            Input::Beat { from, digest } => self.beat(now, &from, digest, decisions),
            Input::Met(gateway) => self.met(now, &gateway),
            Input::Forget(gateway) => self.forget(now, &gateway, decisions),
            Input::Gone(gone) => self.lose(now, &gone),
            Input::LiveGateways(gateways) => self.set_live_gateways(gateways),
            Input::WithoutMembers(gateway) => self.has_no_members(now, &gateway),
            Input::Agreed(row) => self.replication.agreed(row),
            Input::Want(wanted) => {
                let wanted: Vec<&NodeRef> = wanted.iter().collect();
                for node in self.replication.want(&wanted) {
                    self.recruit(now, node.clone());
                }
            }
            Input::Confirmed { from, fill, number } => {
                self.replication.confirmed(&from, fill, number);
                self.fill(now);
            }
            Input::Reopened(node) => self.replication.reopened(&node),
            Input::Lost(node) => self.replication.leave_out(&node),
            Input::Synced(receipt) => self.synced(receipt),
            Input::DiskFull(is_full) => self.is_disk_full = is_full,
            Input::Refusals(refusals) => self.refusals = refusals,
            Input::Endpoints(endpoints) => self.set_endpoints(now, endpoints, decisions),
            Input::Feed(fed) => self.feed(now, fed, decisions),
            Input::Settle(settlement) => self.settle(now, settlement),
            Input::Tick => {
                self.expire(now);
                self.expire_members(now, decisions);
                self.send_counts(now, decisions);
                self.tick_hooks(now, decisions);
            }
        }
    }

    /// Takes all decisions and returns the effects that may be performed now: those
    /// of decisions that all standbys have confirmed, while the leases hold. To be
    /// called after each input, and whenever the leases have changed.
    pub fn gate(
        &mut self,
        now: Timestamp,
        leases: &Leases,
        decisions: &mut Vec<Decision>,
        effects: &mut Vec<Effect>,
    ) {
        let Tenure { shard, fence, .. } = self.tenure;
        effects.extend(
            self.demands
                .drain(..)
                .map(|it| Effect::Worker(ToWorker::Demand(it))),
        );
        self.replication
            .gate(now, (shard, fence), leases, decisions, effects);
    }

    /// The standbys.
    pub fn replication(&self) -> &Replication {
        &self.replication
    }

    /// Ends the shard at this owner. Returns the standbys, and the state that the
    /// next owner needs and no standby has.
    pub fn stop(self, now: Timestamp) -> (Replication, Vec<Record>) {
        let unreplicated = self.alone(now);
        (self.replication, unreplicated)
    }

    /// Sets the fewest gateways for which a publication takes the shared link.
    pub fn share_from(&mut self, followers_min: usize) {
        self.sharing.followers_min = followers_min;
    }

    /// Sets the format in which the shard writes its records.
    pub fn write_in(&mut self, format: Format) {
        self.format = format;
    }

    /// Which publications go to all gateways at once.
    pub fn sharing(&self) -> Sharing {
        self.sharing
    }

    /// The fence under which this node serves the shard.
    pub fn fence(&self) -> Fence {
        self.tenure.fence
    }

    /// How many channels have state.
    pub fn channels(&self) -> usize {
        self.channels.len()
    }

    /// The number of (gateway, channel) pairs that receive publications.
    pub fn interest(&self) -> usize {
        self.interest
    }

    /// An estimate of the work for this shard since this node became its owner.
    pub fn work(&self) -> Work {
        self.work
    }

    /// How many idempotency keys are remembered.
    pub fn idempotency_keys(&self) -> usize {
        self.keys.len()
    }

    /// The state of a channel, for operators. `None`: the channel has no state.
    pub fn describe(&self, key: &ChannelKey) -> Option<ChannelState> {
        self.channels.get(key).map(Channel::describe)
    }

    /// The gateways that follow a channel.
    pub fn followers(&self, key: &ChannelKey) -> impl Iterator<Item = &GatewayRef> {
        let channel = self.channels.get(key).into_iter();
        let followers = channel.flat_map(|channel| channel.interest.followers());
        followers.map(|(gateway, _)| gateway)
    }

    /// The publications after a cursor, for tests. `None`: the channel has no state.
    pub fn since(&self, key: &ChannelKey, since: Since) -> Option<(Position, Missed)> {
        Some(self.channels.get(key)?.since(since))
    }

    fn answer(
        &mut self,
        now: Timestamp,
        from: &GatewayRef,
        request: Request,
        decisions: &mut Vec<Decision>,
    ) {
        if let Err(newer) = self.meet(now, from) {
            decisions.push(Decision::Reply {
                to: from.clone(),
                reply: Reply::Gone { newer },
            });
            return;
        }
        match &request {
            Request::Command(Command {
                place,
                kind: CommandKind::Probe(number),
                ..
            }) => {
                return self.probe(from, *place, *number, decisions);
            }
            Request::Publish(publish) => self.work.publish(publish.content.data.as_bytes().len()),
            Request::Command(_) => self.work.publish(0),
            _ => self.work.request(),
        }
        // A skip does not name its channel, so the default applies to it.
        let mut standby = Standby::Prefer;
        let reply = match request {
            Request::Publish(publish) => {
                let place = publish.place;
                standby = self.namespaces.standby(&publish.key);
                let result = self.sequenced(from, place, |shard, done| {
                    shard.publish_once(now, publish, standby, done, decisions)
                });
                published(place, result)
            }
            Request::Command(command) => {
                let place = command.place;
                standby = self.namespaces.standby(&command.key);
                let result = self.sequenced(from, place, |shard, done| {
                    shard.command(now, command, standby, done, decisions)
                });
                published(place, result)
            }
            Request::Skip(place) => {
                let result = self.sequenced(from, place, |_, _| Ok(Published::Skipped));
                published(place, result)
            }
            Request::Enter(enter) => {
                let place = enter.place;
                let result = self.sequenced(from, place, |shard, done| {
                    shard.enter(now, from, enter, done, decisions)
                });
                published(place, result)
            }
            Request::Exit(exit) => {
                let place = exit.place;
                let result = self.sequenced(from, place, |shard, done| {
                    shard.exit(now, exit, done, decisions)
                });
                published(place, result)
            }
            Request::MembersComplete(stated) => {
                let place = stated.place;
                let result = self.sequenced(from, place, |shard, _| {
                    shard.end_statement(now, from, stated, decisions)
                });
                published(place, result)
            }
            Request::Query(query) => self.query(now, &query),
            Request::Join(join) => {
                let version = join.version;
                match self.join(now, from, join, decisions) {
                    Some(result) => Reply::Joined { version, result },
                    None => return,
                }
            }
            Request::Leave(leave) => {
                let result = self.leave(now, from, &leave, decisions);
                if leave.is_unanswered {
                    return;
                }
                let version = leave.version;
                Reply::Left { version, result }
            }
            Request::RestateEnd(end) => return self.restated(now, from, end, decisions),
            // The node answers these requests, not a shard.
            Request::Map { .. }
            | Request::Inspect { .. }
            | Request::Repair(_)
            | Request::NoMembersExcept(_)
            | Request::ReadShared(_) => {
                return;
            }
        };
        let to = from.clone();
        let is_accepted = matches!(&reply, Reply::Published { result: Ok(_), .. });
        decisions.push(if standby != Standby::None && is_accepted {
            let allows_one_copy = standby != Standby::Require;
            Decision::Acknowledge {
                to,
                reply,
                allows_one_copy,
            }
        } else {
            Decision::Reply { to, reply }
        });
    }

    /// The state of a gateway that [`Self::meet`] has accepted.
    fn gateway(&mut self, met: &GatewayRef) -> &mut Gateway {
        self.gateways.get_mut(&met.id).expect("meet() has added it")
    }

    /// Refuses a request under another fence: it was meant for another owner.
    fn check_fence(&self, fence: Fence) -> Result<(), Refusal> {
        if fence == self.tenure.fence {
            return Ok(());
        }
        Err(Refusal::NotOwner {
            owner: self.tenure.owner.clone(),
            fence: self.tenure.fence,
        })
    }

    /// Drops publications that are too old, or too many, for the repair log. Those that wait for
    /// the gate stay: no gateway has them yet, and they still take memory.
    fn release_repaired(&mut self, now: Timestamp) {
        let clock = self.replication.clock(now);
        while self.repair.count() > self.replication.held()
            && let Some((key, _)) = self.repair.pop_due(clock)
        {
            if let Some(channel) = self.channels.get_mut(&key) {
                channel.change(&key, &mut self.usage, Channel::release);
                if channel.is_idle() && !self.rosters.contains_key(&key) {
                    self.set_check(now, &key);
                }
            }
        }
    }

    /// The state of a channel. Creates it if there is none.
    fn channel(&mut self, key: &ChannelKey) -> Result<OpenChannel<'_>, Refusal> {
        if !self.channels.contains_key(key) {
            self.create(key)?;
        }
        Ok(OpenChannel {
            channel: self.channels.get_mut(key).expect("it was just put there"),
            limits: self.namespaces.history(key),
            usage: &mut self.usage,
        })
    }

    fn create(&mut self, key: &ChannelKey) -> Result<(), Refusal> {
        if self.channels.len() >= CHANNELS_MAX {
            return Err(Refusal::Overloaded);
        }
        let is_alone = self.namespaces.standby(key) == Standby::None;
        let last = self.tombstones.take(key);
        let mut channel = match last {
            Some(last) if last.is_alone == is_alone => Channel::resumed(last.position),
            _ => Channel::new(self.mint(), self.tombstones.is_forgetful()),
        };
        channel.is_alone = is_alone;
        channel.is_unfollowed = true;
        if !is_alone {
            self.replication.log(|| Record::Create {
                key: key.clone(),
                position: channel.position(),
                forgetful: channel.is_forgetful(),
            });
        } else if last.is_some_and(|last| !last.is_alone) {
            self.replication.log(|| Record::Forget { key: key.clone() });
        }
        self.insert_channel(key.clone(), channel);
        Ok(())
    }

    fn set_check(&mut self, now: Timestamp, key: &ChannelKey) {
        let limits = self.namespaces.history(key);
        let Some(channel) = self
            .channels
            .get_mut(key)
            .filter(|channel| !channel.has_timer)
        else {
            return;
        };
        // An idle channel (without history and followers) is checked soon, too.
        let due = channel
            .check_at(limits)
            .into_iter()
            .chain(self.caches.expires_at(key))
            .min();
        let due = due.or((channel.is_idle() && !self.rosters.contains_key(key)).then_some(now));
        if let Some(due) = due {
            channel.has_timer = true;
            self.timers.set(due.max(now + CHECK_EVERY), key.clone());
        }
    }

    fn expire(&mut self, now: Timestamp) {
        self.tombstones.expire(now);
        self.release_repaired(now);
        self.keys.expire(now);
        while let Some(key) = self.timers.pop_due(now) {
            self.expire_channel(now, &key);
            if !self.remove_if_unused(now, &key) {
                self.set_check(now, &key);
            }
        }
        self.forget_closed();
        self.shrink();
    }

    /// The timer of a channel is due.
    fn expire_channel(&mut self, now: Timestamp, key: &ChannelKey) {
        if let Some(channel) = self.channels.get_mut(key) {
            channel.has_timer = false;
            let (clock, limits) = (self.replication.clock(now), self.namespaces.history(key));
            channel.change(key, &mut self.usage, |channel| {
                channel.expire(clock, limits)
            });
            self.caches.expire(now, key);
        }
    }

    /// Replaces a channel by its tombstone if nothing is left of it. Returns whether it did.
    fn remove_if_unused(&mut self, now: Timestamp, key: &ChannelKey) -> bool {
        let is_kept = self.rosters.contains_key(key) || self.caches.contains(key);
        let channel = self.channels.get(key);
        let Some(channel) = channel.filter(|channel| channel.is_idle() && !is_kept) else {
            return false;
        };
        let (position, is_alone) = (channel.position(), channel.is_alone);
        self.tombstones
            .insert(now, key, LastPosition { position, is_alone });
        self.remove_channel(key);
        if !is_alone {
            let key = key.clone();
            self.replication.log(|| Record::Evict { key, position });
        }
        true
    }

    /// Returns the memory of channels that have gone, because a node has many shards.
    fn shrink(&mut self) {
        if self.channels.len() * 4 < self.channels.capacity() {
            self.channels.shrink_to(self.channels.len() * 2);
        }
        self.timers.shrink();
    }
}

/// The answer to a request with a sequence number.
fn published(place: Sequenced, result: PublishResult) -> Reply {
    Reply::Published {
        shard: place.shard,
        sequence: place.sequence,
        result,
    }
}

#[cfg(test)]
mod tests;
