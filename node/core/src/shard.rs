//! One shard: the only place where its channels change. [`Shard`] routes each input to its parts.
//!
//! | part | owns | changed through |
//! |---|---|---|
//! | `Channels` | histories, interest, rosters, caches, tombstones | `Appender`, `Members`, `Following` |
//! | `Gateways` | incarnations, publish tables, who is alive | `Following` |
//! | `Keys` | idempotency keys | `Publishing` |
//! | `Revocations`, `Copies` | revoked and blocked users; the leases of gateways on them | `Revoking` |
//! | `Presence` | grace periods, how far rosters are known | |
//! | `Counting` | when subscriber counts are sent | |
//! | `Hooks` | webhook jobs and doubts | `Webhooks` |
//! | `Feeding` | demands for the external source | |
//! | [`Replication`] | standbys and held decisions | |
//!
//! The types in the last column live for one step, and borrow only the parts that they need. None
//! of them calls `Webhooks`: they list the changes of channels, and the shard passes the list on.
//!
//! Each change is a [`Record`](record::Record) for the standbys. What the shard decides is a
//! [`Decision`], and [`Shard::gate`] holds it until the standbys have confirmed all
//! changes on which it depends. A standby has a `Shard`, too, and changes it only
//! through [`Shard::replay`].

mod appending;
mod attendance;
mod branching;
pub mod caches;
mod capacity;
mod census;
mod change;
pub mod channel;
mod channels;
mod counting;
mod describing;
pub mod effect;
mod epochs;
mod feeding;
mod following;
pub(crate) mod fragments;
mod gateways;
pub mod history;
pub mod hooks;
pub mod idempotency;
pub mod interest;
pub mod interest_check;
mod memory;
mod outcome;
mod presence;
mod probing;
pub mod publish_table;
mod publishing;
mod queries;
mod reading;
pub mod record;
mod replaying;
pub mod replication;
mod requests;
mod revocations;
mod revoking;
pub mod roster;
mod rosters;
mod snapshot;
pub mod tombstones;
pub mod work;

use std::collections::VecDeque;
use std::sync::Arc;

use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, NodeRef};
use proto::message::{InterestDigest, Refusal, Request};
use proto::namespace::Namespaces;
use proto::payload::PayloadLimit;
use proto::quota::Quota;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use crate::budget::Refusals;
use crate::cluster::agreed::Standbys;
use crate::cluster::gateways::LiveGateways;
use crate::cluster::gone::Gone;
use crate::disk::Receipt;
use crate::feed::FeedItem;
use crate::serving::pairs::SyncReport;
use crate::webhooks::Settlement;
use crate::webhooks::endpoints::Endpoints;
use appending::Appender;
use attendance::Rooms;
use capacity::Capacity;
use change::ChannelChange;
use channels::Channels;
use counting::Counting;
use effect::{Count, Decision, Effect, ToWorker};
use feeding::Feeding;
use following::{EndedInterest, Following};
use gateways::Gateways;
use hooks::{Hooks, Webhooks};
use idempotency::Keys;
pub use presence::LostRosters;
use presence::{Members, Presence};
use replication::{Leases, Replication};
use revocations::Revocations;
use revoking::{Copies, Revoking};
use rosters::MemberRef;
use work::Work;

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
    /// The log has passed an entry, and has left out this one or an earlier one.
    LeftOut(Receipt),
    /// A standby has dealt with a [`Record::Sync`](record::Record::Sync).
    StandbySynced(NodeRef, SyncReport),
    /// Whether the leader would give up the shard after a crash, without waiting for its logs.
    LogsIgnored(bool),
    /// Whether the log cannot grow.
    DiskFull(bool),
    /// The apps for which there is no more memory.
    Refusals(Arc<Refusals>),
    /// Where webhooks go.
    Endpoints(Arc<Endpoints>),
    /// What has become of a webhook job.
    Settle(Settlement),
    /// A message from an external source.
    Feed(FeedItem),
    /// Time has passed.
    Tick,
    /// Do the next slice of the work that [is left](Shard::has_more).
    Continue,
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

impl Tenure {
    /// Refuses a request under another fence: it was meant for another owner.
    fn check_fence(&self, fence: Fence) -> Result<(), Refusal> {
        if fence == self.fence {
            return Ok(());
        }
        Err(Refusal::NotOwner {
            owner: self.owner.clone(),
            fence: self.fence,
        })
    }
}

/// The state of one shard at its owner, under one fence.
#[derive(Debug)]
pub struct Shard {
    tenure: Tenure,
    channels: Channels,
    gateways: Gateways,
    keys: Keys,
    revocations: Revocations,
    copies: Copies,
    capacity: Capacity,
    presence: Presence,
    counting: Counting,
    rooms: Rooms,
    hooks: Hooks,
    feeding: Feeding,
    /// The changes that the webhooks have not consumed. Empty between inputs.
    channel_changes: Vec<ChannelChange>,
    ended_interest: VecDeque<EndedInterest>,
    /// Whether a tick has work left.
    is_ticking: bool,
    replication: Replication,
    work: Work,
}

impl Shard {
    /// A shard without channels.
    pub fn new(tenure: Tenure, namespaces: Arc<Namespaces>) -> Self {
        Self {
            tenure,
            channels: Channels::new(namespaces),
            gateways: Gateways::default(),
            keys: Keys::default(),
            revocations: Revocations::default(),
            copies: Copies::default(),
            capacity: Capacity::default(),
            presence: Presence::default(),
            counting: Counting::default(),
            rooms: Rooms::default(),
            hooks: Hooks::default(),
            feeding: Feeding::default(),
            channel_changes: Vec::new(),
            ended_interest: VecDeque::new(),
            is_ticking: false,
            replication: Replication::default(),
            work: Work::default(),
        }
    }

    /// Applies one input. Nothing else changes the shard of an owner. The decisions
    /// are for [`Self::gate`].
    pub fn handle(&mut self, now: Timestamp, input: Input, decisions: &mut Vec<Decision>) {
        self.handle_within(now, input, &mut Quota::default(), decisions);
    }

    /// Whether work is left for [`Input::Continue`].
    pub fn has_more(&self) -> bool {
        self.is_ticking || !self.ended_interest.is_empty() || self.hooks.has_more()
    }

    /// Like [`Self::handle`], with a quota that several shards share.
    pub fn handle_within(
        &mut self,
        now: Timestamp,
        input: Input,
        quota: &mut Quota,
        decisions: &mut Vec<Decision>,
    ) {
        match input {
            Input::Request { from, request } => self.answer(now, &from, request, decisions),
            Input::Beat { from, digest } => {
                decisions.extend(Following::new(self, now).beat(&from, digest))
            }
            Input::Met(gateway) => Following::new(self, now).meet_if_known(&gateway),
            Input::Forget(gateway) => {
                Following::new(self, now).forget(&gateway);
                self.is_ticking |= self.presence.has_leaving(now);
            }
            Input::Gone(gone) => Following::new(self, now).remove_dead(&gone),
            Input::LiveGateways(live) => self.set_live(now, live),
            Input::WithoutMembers(gateway) => {
                if Following::new(self, now).meet(&gateway).is_ok() {
                    self.gateways.met(&gateway).has_stated_members = true;
                }
            }
            Input::Agreed(row) => self.replication.agreed(row),
            Input::Want(wanted) => self.recruit(now, &wanted),
            Input::Confirmed { from, fill, number } => {
                self.replication.confirmed(&from, fill, number);
                self.fill(now);
            }
            Input::Reopened(node) => self.replication.reopened(&node),
            Input::Lost(node) => self.replication.leave_out(&node),
            Input::Synced(receipt) | Input::LeftOut(receipt) => {
                if receipt.fence == self.tenure.fence {
                    let is_written = matches!(input, Input::Synced(_));
                    self.replication.set_synced(receipt.number, is_written);
                }
            }
            Input::StandbySynced(from, report) => {
                let SyncReport {
                    fill,
                    number,
                    is_written,
                    ..
                } = report;
                self.replication
                    .set_standby_synced(&from, fill, number, is_written);
            }
            Input::LogsIgnored(are_ignored) => self.copies.are_logs_ignored = are_ignored,
            Input::DiskFull(is_full) => self.capacity.is_disk_full = is_full,
            Input::Refusals(refusals) => self.capacity.refusals = refusals,
            Input::Endpoints(endpoints) => {
                Webhooks::new(self, now, decisions).set_endpoints(endpoints)
            }
            Input::Settle(settlement) => Webhooks::new(self, now, decisions).settle(settlement),
            Input::Feed(item) => {
                let format = self.channels.format;
                feeding::publish(Appender::new(self, now, decisions), format, item);
            }
            Input::Tick => self.is_ticking = true,
            Input::Continue => {}
        }
        self.emit_webhooks(now, decisions);
        if self.copies.has_queries() {
            Revoking::new(self, now, decisions).answer_queries();
        }
        if self.has_more() && !quota.is_spent() {
            Following::new(self, now).remove_ended(quota, decisions);
            self.emit_webhooks(now, decisions);
            Webhooks::new(self, now, decisions).report_occupied(quota);
            if self.is_ticking {
                self.tick(now, quota, decisions);
                self.is_ticking = quota.is_spent();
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
        let demands = self.feeding.demands.drain(..);
        effects.extend(demands.map(|demand| Effect::Worker(ToWorker::Demand(demand))));
        let Tenure { shard, fence, .. } = self.tenure;
        self.replication
            .gate(now, shard, fence, leases, decisions, effects);
    }

    /// Visits everything, and panics if the parts or their counters disagree. For tests.
    pub fn check_invariants(&self) {
        self.channels.check_invariants();
        let (mut counted, mut found) = Default::default();
        self.measure(&mut counted);
        self.recount_memory(&mut found);
        assert_eq!(counted, found, "the memory of shard {}", self.tenure.shard);
    }

    /// Sets whether publishes are refused, because a standby does not keep up.
    pub fn check_congestion(&mut self, now: Timestamp, leases: &Leases) {
        let mut standbys = self.replication.standbys();
        self.capacity.is_congested =
            standbys.any(|(node, counts)| counts && leases.is_congested(now, node));
    }

    /// This node begins to serve the shard, so gateways state their members to it.
    pub fn listen(&mut self, now: Timestamp, live: Arc<LiveGateways>) {
        self.presence.begin();
        self.gateways.census.began = Some(now);
        self.set_live(now, live);
    }

    /// Inherited members may be of a gateway that has restarted, and sends nothing to this shard.
    fn set_live(&mut self, now: Timestamp, live: Arc<LiveGateways>) {
        if !self.presence.has_converged() {
            self.presence
                .end_gateways(now, &self.channels.rosters, |gateway| {
                    live.has_replaced(gateway)
                });
        }
        self.gateways.census.set_live(live);
    }

    /// Counts, once, how long it took until this owner knew all members.
    pub fn converge(&mut self, now: Timestamp) -> Option<Count> {
        self.presence
            .converge(now, &self.gateways, &self.channels.rosters)
    }

    /// Sets the fewest gateways for which a publication takes the shared link.
    pub fn share_from(&mut self, followers_min: usize) {
        self.gateways.census.sharing.followers_min = followers_min;
    }

    /// Sets the size of answers.
    pub fn answer_within(&mut self, limit: PayloadLimit) {
        self.capacity.payload_limit = limit;
    }

    /// Sets the format in which the shard writes its records.
    pub fn write_in(&mut self, format: Format) {
        self.channels.format = format;
    }

    /// Whether an external source feeds some of its channels, or has fed them.
    pub fn has_fed_channels(&self) -> bool {
        self.channels.has_fed()
    }

    /// Sets which rosters this owner has begun without.
    pub fn set_lost_rosters(&mut self, lost: LostRosters) {
        self.presence.lost = lost;
    }

    /// Sets whether the previous owner has handed over all that it has published.
    pub fn set_released(&mut self, is_released: bool) {
        self.feeding.is_released = is_released;
    }

    fn tick(&mut self, now: Timestamp, quota: &mut Quota, decisions: &mut Vec<Decision>) {
        let knows_interest = self.gateways.census.settle(now);
        self.channels
            .expire(now, knows_interest, &mut self.replication, quota);
        self.keys.expire(now, quota);
        self.revocations.expire(now);
        self.presence
            .remove_orphans(now, &self.gateways.census, &self.channels.rosters);
        while let Some(members) =
            quota.next(|| self.presence.pop_leaving(now, &self.channels.rosters))
        {
            quota.spend(members.len().saturating_sub(1));
            self.remove_members(now, members, decisions);
        }
        self.send_counts(now, quota, decisions);
        Webhooks::new(self, now, decisions).tick(quota);
    }

    /// Removes members whose gateway cannot report that they have left.
    fn remove_members(
        &mut self,
        now: Timestamp,
        members: Vec<MemberRef>,
        decisions: &mut Vec<Decision>,
    ) {
        for member in members {
            // The channel has a member, so it exists and is not refused.
            if let Ok(Some(appended)) = Members::new(self, now, decisions).remove_absent(member) {
                self.emit_webhooks(now, decisions);
                appended.log_if_replicated(&mut self.replication);
            }
        }
    }

    fn send_counts(&mut self, now: Timestamp, quota: &mut Quota, decisions: &mut Vec<Decision>) {
        let knows_interest = self.gateways.census.knows_interest(now);
        while let Some(sum) =
            quota.next(|| self.counting.pop_due(now, &self.channels, knows_interest))
        {
            sum.send(&self.tenure, decisions, &mut self.channel_changes);
            self.emit_webhooks(now, decisions);
        }
        if knows_interest {
            let (channels, fence) = (&self.channels, self.tenure.fence);
            self.rooms.send_due(now, channels, fence, quota, decisions);
        }
    }

    /// Passes the changes of channels to the webhooks. It follows each step at once, because the
    /// webhooks compare a change with the present state of its channel.
    fn emit_webhooks(&mut self, now: Timestamp, decisions: &mut Vec<Decision>) {
        if self.channel_changes.is_empty() {
            return;
        }
        let mut changes = std::mem::take(&mut self.channel_changes);
        let mut webhooks = Webhooks::new(self, now, decisions);
        changes
            .drain(..)
            .for_each(|change| webhooks.consume(change));
        // A request causes one change, but the end of a gateway one for each of its channels.
        changes.shrink_to(4);
        self.channel_changes = changes;
    }
}

#[cfg(test)]
mod tests;
