//! The shards of one worker. They start and stop as the shard map says.
//!
//! A shard is served under exactly one fence. When the map names another owner,
//! another incarnation of this node, or a higher fence, the state of the shard is
//! dropped, and channels that are created later have new epochs.
//!
//! A request for a shard that is not served here is answered with the owner that
//! the map names. If the map names this node, or if the gateway knows a later map,
//! the request waits until the shard has started here or the later map arrives.
//!
//! | file | job |
//! |---|---|
//! | `ownership` | starts and stops shards |
//! | `requests` | passes a request to its shard, queues it, or redirects it |
//! | `standbys` | applies what standbys report |
//! | `recruiting` | decides when a shard gets new standbys |
//! | `gateways` | passes on what is known about gateways |
//! | `leases`, `memory`, `writing` | applies leases, the memory budget, the log on disk |
//! | `describing` | answers operators |

mod describing;
mod gateways;
mod leases;
mod memory;
mod ownership;
mod recruiting;
mod requests;
mod standbys;
mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;

use indexmap::IndexSet;
use proto::id::{GatewayRef, NodeRef};
use proto::message::{Request, ShardInterest};
use proto::namespace::Namespaces;
use proto::payload::PayloadLimit;
use proto::quota::Quota;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::handoff::{self, Handoffs};
use super::pairs;
use super::replicas::Succession;
use crate::budget::{PartlyRefused, Refusals, Refused, Round};
use crate::cluster::agreed::Agreed;
use crate::cluster::gateways::LiveGateways;
use crate::disk::Receipt;
use crate::feed::FeedItem;
use crate::shard::effect::{Decision, Effect, ToWorker};
use crate::shard::replication::Leases;
use crate::shard::{self, Shard};
use crate::sharing::FOLLOWERS_MIN;
use crate::webhooks::Settlement;
use crate::webhooks::endpoints::Endpoints;
pub use gateways::GatewaysWithoutMembers;
use gateways::MemberReports;
pub use leases::Lease;
pub use recruiting::Recruiter;
use requests::{Backlog, GatewayRequest};

/// Most decisions that one shard holds for standbys and leases. Beyond it, requests
/// are dropped, and gateways repeat them.
const HELD_MAX: usize = 65_536;

/// What happens to the shards of a worker.
#[derive(Debug)]
pub enum Input {
    /// The cluster has agreed on other owners, standbys or dead gateways.
    Agreed(Arc<Agreed>),
    /// This node takes over a shard with its state.
    Begin(Box<Succession>),
    /// Until when this node may act as an owner.
    Leases(Arc<Leases>),
    /// The nodes that should be standbys of a shard.
    Want {
        /// The shard.
        shard: ShardId,
        /// The nodes.
        standbys: Vec<NodeRef>,
    },
    /// News from a standby.
    Pair(pairs::Effect),
    /// A gateway sends a request to a shard.
    Request {
        /// The gateway.
        from: GatewayRef,
        /// The shard.
        shard: ShardId,
        /// The request.
        request: Request,
    },
    /// A gateway reports which channels of a shard it follows. The shard may be served
    /// by another node.
    Beat {
        /// The gateway.
        from: GatewayRef,
        /// The channels.
        interest: ShardInterest,
    },
    /// A gateway has a new incarnation, which replaces earlier ones in all shards.
    Met(GatewayRef),
    /// A gateway has been silent for so long that it counts as dead.
    Forget(GatewayRef),
    /// The gateways that this node currently receives beats from.
    LiveGateways(Arc<LiveGateways>),
    /// A gateway has no members in most shards.
    WithoutMembers(Arc<GatewaysWithoutMembers>),
    /// The node writes a log from now on.
    UseDisk,
    /// Entries of the log are on disk.
    Synced(Vec<Receipt>),
    /// The log has passed entries, and has left out some of these or of earlier ones.
    LeftOut(Vec<Receipt>),
    /// Whether the log cannot grow.
    DiskFull(bool),
    /// The apps for which this node has no more memory.
    Refuse(Refused),
    /// The apps of which it refuses some requests.
    RefusePartly(PartlyRefused),
    /// The size of messages that the bus takes.
    PayloadLimit(PayloadLimit),
    /// Where webhooks go.
    Endpoints(Arc<Endpoints>),
    /// What has become of webhook jobs.
    Settle(Vec<Settlement>),
    /// A message from the feed.
    Feed(FeedItem),
    /// Time has passed.
    Tick,
    /// Do the next slice of the work that [is left](Shards::has_more).
    Continue,
}

/// The shards that belong to a worker if its node owns them: every `of`-th.
#[derive(Debug, Clone, Copy)]
pub struct Part {
    /// The first of them.
    pub index: usize,
    /// The number of workers.
    pub of: usize,
}

impl Part {
    /// The shards of this part, in a cluster with `count` shards.
    fn shards(self, count: usize) -> impl Iterator<Item = ShardId> {
        let numbers = (0..count as u16).skip(self.index);
        numbers.step_by(self.of.max(1)).map(ShardId)
    }

    fn contains(self, shard: ShardId) -> bool {
        usize::from(shard.0) % self.of.max(1) == self.index
    }
}

/// The shards that one worker serves, is about to serve, or hands over.
#[derive(Debug)]
pub struct Shards {
    me: NodeRef,
    part: Part,
    namespaces: Arc<Namespaces>,
    agreed: Arc<Agreed>,
    leases: Arc<Leases>,
    live_gateways: Arc<LiveGateways>,
    member_reports: MemberReports,
    /// In boxes, so that a search of the tree touches little memory.
    served: BTreeMap<ShardId, Box<Shard>>,
    unsettled: leases::UnsettledShards,
    /// The shards that have work left, each once, the next one first.
    unfinished: IndexSet<ShardId>,
    /// What is left of the quota, which ticks and [`Input::Continue`] renew.
    quota: Quota,
    full_quota: Quota,
    /// The fence under which each shard was last stopped. A standby's refusal stops it before the map does.
    stopped: BTreeMap<ShardId, Fence>,
    handoffs: Handoffs,
    backlog: Backlog,
    /// The fewest gateways for which a publication takes the shared link.
    followers_min: usize,
    /// The node stops, and serves nothing any more.
    rests: bool,
    uses_disk: bool,
    /// Whether the node has a log that the first revocation can begin.
    has_disk: bool,
    /// Whether [`Command::KeepLogs`](crate::cluster::Command::KeepLogs) was proposed since the last tick.
    has_proposed_logs: bool,
    endpoints: Arc<Endpoints>,
    is_disk_full: bool,
    payload_limit: PayloadLimit,
    refusals: Arc<Refusals>,
    changed_memory: usize,
    round: Round,
    /// Where the shards begin to count their epochs.
    epoch_seed: u64,
    /// Empty between inputs. Reused, so that decisions cost no allocation.
    decisions: Vec<Decision>,
}

impl Shards {
    /// A worker that serves nothing until it receives a map.
    pub fn new(
        me: NodeRef,
        part: Part,
        namespaces: Arc<Namespaces>,
        agreed: Arc<Agreed>,
        leases: Arc<Leases>,
    ) -> Self {
        Self {
            me,
            part,
            namespaces,
            agreed,
            leases,
            live_gateways: Arc::default(),
            member_reports: MemberReports::default(),
            served: BTreeMap::new(),
            unsettled: leases::UnsettledShards::default(),
            unfinished: IndexSet::new(),
            quota: Quota::default(),
            full_quota: Quota::default(),
            stopped: BTreeMap::new(),
            handoffs: Handoffs::default(),
            backlog: Backlog::default(),
            followers_min: FOLLOWERS_MIN,
            rests: false,
            uses_disk: false,
            has_disk: false,
            has_proposed_logs: false,
            endpoints: Arc::default(),
            is_disk_full: false,
            payload_limit: PayloadLimit::default(),
            refusals: Arc::default(),
            changed_memory: 0,
            round: Round::default(),
            epoch_seed: 0,
            decisions: Vec::new(),
        }
    }

    /// Sets the fewest gateways for which a publication takes the shared link, before any
    /// shard is served.
    #[must_use]
    pub fn sharing_from(mut self, followers_min: usize) -> Self {
        self.followers_min = followers_min;
        self
    }

    /// Sets a random number from which the shards count their epochs, before any shard is served.
    #[must_use]
    pub fn minting_from(mut self, epoch_seed: u64) -> Self {
        self.epoch_seed = epoch_seed;
        self
    }

    /// Sets whether the node has a log. It is written from [`Input::UseDisk`] or the first revocation on.
    pub fn set_disk(&mut self, has_disk: bool) {
        self.has_disk = has_disk;
    }

    /// Sets the visits of one call. For tests with few channels.
    #[must_use]
    pub fn with_quota(mut self, quota: Quota) -> Self {
        (self.quota, self.full_quota) = (quota, quota);
        self
    }

    /// Whether work is left for [`Input::Continue`].
    pub fn has_more(&self) -> bool {
        !self.rests && !self.unfinished.is_empty()
    }

    /// Applies one input. Nothing else changes the shards, except [`Self::rest`] and [`Self::evict`].
    pub fn handle(&mut self, now: Timestamp, input: Input, effects: &mut Vec<Effect>) {
        if self.rests {
            return;
        }
        match input {
            Input::Agreed(agreed) => self.follow(now, agreed, effects),
            Input::Begin(succession) => self.begin(now, *succession, effects),
            Input::Leases(leases) => self.set_leases(now, leases, effects),
            Input::Want { shard, standbys } => {
                self.one(now, shard, shard::Input::Want(standbys), effects);
            }
            Input::Pair(news) => self.pair(now, news, effects),
            Input::Request {
                from,
                shard,
                request,
            } => {
                let request = GatewayRequest::new(now, from, request);
                self.request(now, shard, request, effects);
            }
            Input::Beat { from, .. } if self.agreed.gone.contains(&from) => {}
            Input::Beat { from, interest } => {
                let digest = interest.digest;
                let input = shard::Input::Beat { from, digest };
                self.one(now, interest.shard, input, effects);
            }
            Input::WithoutMembers(report) => self.set_without_members(now, report, effects),
            Input::Met(gateway) => self.replace_gateway(now, &gateway, effects),
            Input::Forget(gateway) => self.forget_gateway(now, gateway, effects),
            Input::LiveGateways(live) => {
                self.live_gateways = Arc::clone(&live);
                let input = || shard::Input::LiveGateways(Arc::clone(&live));
                self.all(now, input, effects);
            }
            Input::Endpoints(endpoints) => {
                self.endpoints = Arc::clone(&endpoints);
                self.all(
                    now,
                    || shard::Input::Endpoints(Arc::clone(&endpoints)),
                    effects,
                );
            }
            Input::Settle(settlements) => {
                for settlement in settlements {
                    let shard = settlement.shard;
                    self.one(now, shard, shard::Input::Settle(settlement), effects);
                }
            }
            Input::Feed(fed) if self.shard(fed.shard).is_some_and(has_room) => {
                self.one(now, fed.shard, shard::Input::Feed(fed), effects);
            }
            Input::Feed(fed) => effects.push(Effect::Worker(ToWorker::Dropped(fed))),
            Input::Refuse(refused) => self.refuse(now, None, refused, effects),
            Input::RefusePartly(partly) => self.set_refusals(
                now,
                Refusals {
                    partly,
                    ..Refusals::clone(&self.refusals)
                },
                effects,
            ),
            Input::PayloadLimit(limit) => {
                self.payload_limit = limit;
                self.served
                    .values_mut()
                    .for_each(|shard| shard.answer_within(limit));
            }
            Input::UseDisk => self.use_disk(now, effects),
            Input::Synced(receipts) => {
                for receipt in receipts {
                    self.one(now, receipt.shard, shard::Input::Synced(receipt), effects);
                }
            }
            Input::LeftOut(receipts) => {
                for receipt in receipts {
                    self.one(now, receipt.shard, shard::Input::LeftOut(receipt), effects);
                }
            }
            Input::DiskFull(is_full) => {
                self.is_disk_full = is_full;
                self.all(now, || shard::Input::DiskFull(is_full), effects);
            }
            Input::Continue => {
                self.quota = self.full_quota;
                while !self.quota.is_spent()
                    && let Some(id) = self.unfinished.shift_remove_index(0)
                {
                    self.one(now, id, shard::Input::Continue, effects);
                }
            }
            Input::Tick => {
                self.quota = self.full_quota;
                self.all(now, || shard::Input::Tick, effects);
                self.handoffs.all(now, || handoff::Input::Tick, effects);
                self.backlog.expire(now);
                self.has_proposed_logs = false;
                if self.served.values().any(|shard| shard.has_revocations()) {
                    self.keep_revocations(now, effects);
                }
            }
        }
        assert!(
            self.decisions.is_empty(),
            "a decision has not passed its gate"
        );
    }

    /// The shards that this node serves.
    pub fn served(&self) -> impl Iterator<Item = (ShardId, &Shard)> {
        self.served.iter().map(|(id, shard)| (*id, &**shard))
    }

    /// The fence under which a shard is served. `None`: it is not served here.
    pub fn fence(&self, shard: ShardId) -> Option<Fence> {
        self.shard(shard).map(Shard::fence)
    }

    fn shard(&self, id: ShardId) -> Option<&Shard> {
        self.served.get(&id).map(|shard| &**shard)
    }

    /// Applies an input to all shards, and passes their decisions through their gates.
    fn all(&mut self, now: Timestamp, input: impl Fn() -> shard::Input, effects: &mut Vec<Effect>) {
        for (id, shard) in &mut self.served {
            shard.handle_within(now, input(), &mut self.quota, &mut self.decisions);
            self.unfinished.extend(shard.has_more().then_some(*id));
            shard.gate(now, &self.leases, &mut self.decisions, effects);
            self.unsettled.update(*id, shard);
        }
    }

    /// Applies an input to one shard, if it is served here.
    fn one(&mut self, now: Timestamp, id: ShardId, input: shard::Input, effects: &mut Vec<Effect>) {
        if let Some(shard) = self.served.get_mut(&id) {
            let before = shard.memory();
            shard.handle_within(now, input, &mut self.quota, &mut self.decisions);
            if shard.has_more() {
                self.unfinished.insert(id);
            }
            shard.gate(now, &self.leases, &mut self.decisions, effects);
            self.unsettled.update(id, shard);
            let grown = shard.memory().saturating_sub(before);
            self.changed_memory = self.changed_memory.saturating_add(grown);
            if shard.has_revocations() {
                self.keep_revocations(now, effects);
            }
        }
    }
}

/// Whether a shard may take further requests and messages.
fn has_room(shard: &Shard) -> bool {
    shard.replication().held() < HELD_MAX
}

#[cfg(test)]
mod tests;
