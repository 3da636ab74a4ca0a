//! The shards of one worker. They start and stop as the shard map says.
//!
//! A shard is served under exactly one fence. When the map names another owner,
//! another incarnation of this node, or a higher fence, the state of the shard is
//! dropped, and channels that are created later have new epochs.
//!
//! A request for a shard that is not served here is answered with the owner that
//! the map names. If the map names this node, or if the gateway knows a later map,
//! the request waits until the shard has started here or the later map arrives.

mod describing;
mod leases;
mod memory;
mod writing;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::id::{GatewayId, GatewayRef, NodeRef};
use proto::inspection::{Answer, ChannelInfo, Question};
use proto::message::{NoMembersExcept, Reply, Request, ShardInterest};
use proto::namespace::Namespaces;
use proto::shard::{Fence, ShardId};
use proto::time::Timestamp;

use super::checkpoint::ShardCheckpoint;
use super::handoff::{self, Handoff};
use super::pairs;
use super::replicas::Succession;
use super::routing::{Elsewhere, elsewhere};
use crate::budget::{Refusals, Refused, Round};
use crate::cluster::agreed::Agreed;
use crate::cluster::gateways::LiveGateways;
use crate::cluster::gone::Gone;
use crate::cluster::placement::Targets;
use crate::disk::Receipt;
use crate::feed::Fed;
use crate::shard::effect::{Count, Decision, Effect, ToEgress, ToReplicator, ToWorker};
use crate::shard::record::{Changes, Record};
use crate::shard::replication::Leases;
use crate::shard::{self, Shard, Tenure};
use crate::sharing::FOLLOWERS_MIN;
use crate::webhooks::Settlement;
use crate::webhooks::endpoints::Endpoints;

/// Most decisions that one shard holds for standbys and leases. Beyond it, requests
/// are dropped, and gateways repeat them.
const HELD_MAX: usize = 65_536;

/// Most requests that wait for one shard to start here: as many as one gateway may
/// have unanswered. Further ones are dropped, and gateways repeat them.
const WAITING_MAX: usize = 1_024;
/// How long such a request waits. After that its gateway has given up.
const WAITS: Duration = Duration::from_secs(5);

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
    /// Whether the log cannot grow.
    DiskFull(bool),
    /// The apps for which this node has no more memory.
    Refuse(Refused),
    /// Where webhooks go.
    Endpoints(Arc<Endpoints>),
    /// What has become of webhook jobs.
    Settle(Vec<Settlement>),
    /// A message from Redis.
    Feed(Fed),
    /// Time has passed.
    Tick,
}

/// A gateway that has never had a member since it started, except in some shards. It
/// holds for owners that the gateway's map names. A member that joins later is stated
/// to its owner.
#[derive(Debug)]
pub struct GatewaysWithoutMembers {
    /// The gateway.
    pub gateway: GatewayRef,
    /// The version of the gateway's map.
    pub map_version: u64,
    /// The shards in which the gateway may have members.
    pub except: Vec<ShardId>,
}

impl GatewaysWithoutMembers {
    /// Takes such a message. Returns the answer, too.
    pub fn from_message(
        from: &GatewayRef,
        map_version: u64,
        message: &NoMembersExcept,
    ) -> (Arc<Self>, ToEgress) {
        let without_members = Arc::new(Self {
            gateway: from.clone(),
            map_version,
            except: message.except.clone(),
        });
        let to = from.clone();
        let reply = Reply::Greeted { map_version };
        (without_members, ToEgress::Reply { to, reply })
    }

    fn concerns(&self, shard: &Shard, id: ShardId) -> bool {
        shard.fence().0 <= self.map_version && !self.except.contains(&id)
    }
}

/// A lease that an owner lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Lease {
    /// The lease of the cluster's leader.
    Node,
    /// The lease of a standby.
    Pair,
}

/// The shards that belong to a worker if its node owns them: every `of`-th.
#[derive(Debug, Clone, Copy)]
pub struct Part {
    /// The first of them.
    pub index: usize,
    /// The number of workers.
    pub of: usize,
}

/// See the [module](self).
#[derive(Debug)]
pub struct Shards {
    me: NodeRef,
    part: Part,
    namespaces: Arc<Namespaces>,
    agreed: Arc<Agreed>,
    leases: Arc<Leases>,
    live_gateways: Arc<LiveGateways>,
    /// The latest such message of each gateway, for shards that start here later.
    without_members: BTreeMap<GatewayId, Arc<GatewaysWithoutMembers>>,
    served: BTreeMap<ShardId, Shard>,
    unsettled: leases::Unsettled,
    /// Shards that this node served, until their next owner has begun.
    leaving: BTreeMap<ShardId, Handoff>,
    /// Requests for shards that are to start here, in order.
    waiting: BTreeMap<ShardId, Vec<Waiting>>,
    /// The fewest gateways for which a publication takes the shared link.
    followers_min: usize,
    /// The node stops, and serves nothing any more.
    rests: bool,
    uses_disk: bool,
    endpoints: Arc<Endpoints>,
    is_disk_full: bool,
    refusals: Arc<Refusals>,
    changed_memory: usize,
    round: Round,
    /// Where the shards begin to count their epochs.
    epoch_seed: u64,
    /// Empty between inputs. Reused, so that decisions cost no allocation.
    decisions: Vec<Decision>,
}

#[derive(Debug)]
struct Waiting {
    since: Timestamp,
    from: GatewayRef,
    request: Request,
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
            without_members: BTreeMap::new(),
            served: BTreeMap::new(),
            unsettled: leases::Unsettled::default(),
            leaving: BTreeMap::new(),
            waiting: BTreeMap::new(),
            followers_min: FOLLOWERS_MIN,
            rests: false,
            uses_disk: false,
            endpoints: Arc::default(),
            is_disk_full: false,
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
                let since = now;
                let asked = Waiting {
                    since,
                    from,
                    request,
                };
                self.request(now, shard, asked, effects);
            }
            Input::Beat { from, .. } if self.agreed.gone.contains(&from) => {}
            Input::Beat { from, interest } => {
                let digest = interest.digest;
                let input = shard::Input::Beat { from, digest };
                self.one(now, interest.shard, input, effects);
            }
            Input::WithoutMembers(it) => self.set_without_members(now, it, effects),
            Input::Met(gateway) => {
                self.waiting.retain(|_, waiting| {
                    // The earlier incarnation no longer receives answers.
                    waiting.retain(|Waiting { from, .. }| {
                        from.id != gateway.id || from.incarnation >= gateway.incarnation
                    });
                    !waiting.is_empty()
                });
                self.all(now, || shard::Input::Met(gateway.clone()), effects);
            }
            Input::Forget(gateway) => {
                self.without_members.remove(&gateway.id);
                self.all(now, || shard::Input::Forget(gateway.clone()), effects);
                effects.push(Effect::Worker(ToWorker::Forget(gateway.clone())));
                // After everything that this worker has sent to the gateway.
                effects.push(Effect::Egress(ToEgress::Forget(gateway)));
            }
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
                for it in settlements {
                    self.one(now, it.shard, shard::Input::Settle(it), effects);
                }
            }
            Input::Feed(fed) => {
                if self
                    .served
                    .get(&fed.shard)
                    .is_some_and(|it| it.replication().held() < HELD_MAX)
                {
                    self.one(now, fed.shard, shard::Input::Feed(fed), effects);
                } else {
                    effects.push(Effect::Worker(ToWorker::Dropped(fed)));
                }
            }
            Input::Refuse(refused) => self.refuse(now, None, refused, effects),
            Input::UseDisk => self.use_disk(now, effects),
            Input::Synced(receipts) => self.synced(now, receipts, effects),
            Input::DiskFull(is_full) => {
                self.is_disk_full = is_full;
                self.all(now, || shard::Input::DiskFull(is_full), effects);
            }
            Input::Tick => {
                self.all(now, || shard::Input::Tick, effects);
                self.hand_over(now, || handoff::Input::Tick, effects);
                self.waiting.retain(|_, waiting| {
                    waiting.retain(|asked| now.since(asked.since) < WAITS);
                    !waiting.is_empty()
                });
            }
        }
    }

    /// Stops serving, and returns the state of all shards. Later requests and held
    /// decisions are not answered. Gateways repeat these requests, and the changes
    /// that they have already made are in the state.
    pub fn rest(&mut self, now: Timestamp, effects: &mut Vec<Effect>) -> Vec<ShardCheckpoint> {
        self.rests = true;
        let served = std::mem::take(&mut self.served).into_iter();
        let kept = served.map(|(id, shard)| {
            stopped(id, effects);
            ShardCheckpoint {
                shard: id,
                fence: shard.fence(),
                waits: false,
                records: shard.checkpoint(now),
            }
        });
        kept.collect()
    }

    /// The shards that this node serves.
    pub fn served(&self) -> impl Iterator<Item = (ShardId, &Shard)> {
        self.served.iter().map(|(id, shard)| (*id, shard))
    }

    /// The fence under which a shard is served. `None`: it is not served here.
    pub fn fence(&self, shard: ShardId) -> Option<Fence> {
        self.served.get(&shard).map(Shard::fence)
    }

    /// The shards whose standbys differ from the targets, with the wanted standbys.
    /// Shards without any standby come first.
    pub fn differing<'a>(
        &'a self,
        targets: &'a Targets,
    ) -> impl Iterator<Item = (ShardId, Vec<NodeRef>)> + 'a {
        let differing = self.served.iter().filter_map(|(id, shard)| {
            let target = targets.get(id)?;
            let known = shard.replication().standbys();
            let is_wanted = |node: &NodeRef| target.standbys().any(|wanted| wanted == node);
            let are_wanted = known.filter(|(node, _)| is_wanted(node)).count();
            let are_all = are_wanted == shard.replication().standbys().count();
            let is_settled = are_all && are_wanted == target.standbys().count();
            (!is_settled).then_some((*id, shard, target))
        });
        let (bare, rest): (Vec<_>, Vec<_>) =
            differing.partition(|(_, shard, _)| !shard.replication().is_replicated());
        let all = bare.into_iter().chain(rest);
        all.map(|(id, _, target)| (id, target.standbys().cloned().collect()))
    }

    /// The shards for which this node may act as the owner now, with their fences.
    pub fn acting(&self, now: Timestamp) -> impl Iterator<Item = (ShardId, Fence)> {
        let acts = move |shard: &Shard| shard.replication().acts(now, &self.leases);
        let served = self.served.iter();
        let acting = served.filter(move |(_, shard)| acts(shard));
        acting.map(|(id, shard)| (*id, shard.fence()))
    }

    /// The lease without which this node may not act as the owner of a shard that it
    /// serves. `None`: it has all leases.
    pub fn lacks(&self, now: Timestamp) -> Option<Lease> {
        if self.served.is_empty() {
            return None;
        }
        if now >= self.leases.node {
            return Some(Lease::Node);
        }
        // Usually all leases hold, and the shards need not be checked.
        let mut pairs = self.leases.pairs.values();
        let are_all_held = pairs.all(|pair| pair.holds(now));
        let mut served = self.served.values();
        let waits = |shard: &Shard| !shard.replication().acts(now, &self.leases);
        (!are_all_held && served.any(waits)).then_some(Lease::Pair)
    }

    /// Answers an operator's question about a channel or shard. `None`: the question
    /// concerns something else.
    fn inspect(&self, now: Timestamp, question: &Question) -> Option<Answer> {
        match question {
            Question::Channel { key } => Some(self.describe(key)),
            Question::Latest { key } => Some(self.latest(now, key)),
            Question::Shard { shard } => Some(self.describe_shard(now, *shard)),
            _ => None,
        }
    }

    /// The state of a channel, for operators.
    pub fn describe(&self, key: &ChannelKey) -> Answer {
        let map = &self.agreed.map;
        if map.rows.is_empty() {
            return Answer::Unavailable("this node has no shard map yet".into());
        }
        let shard = map.sharding.shard_of(key);
        match (self.served.get(&shard), map.owner(shard)) {
            (Some(served), _) => Answer::Channel(ChannelInfo {
                key: key.clone(),
                shard,
                owner: self.me.clone(),
                fence: served.fence(),
                state: served.describe(key),
                members: served.describe_members(key).map(Box::new),
            }),
            (None, Some((owner, _))) if *owner != self.me => Answer::NotOwner {
                owner: owner.clone(),
            },
            (None, _) => Answer::Unavailable(format!("shard {shard} is not served by any node")),
        }
    }

    fn all(&mut self, now: Timestamp, input: impl Fn() -> shard::Input, effects: &mut Vec<Effect>) {
        for (id, shard) in &mut self.served {
            shard.handle(now, input(), &mut self.decisions);
            shard.gate(now, &self.leases, &mut self.decisions, effects);
            self.unsettled.update(*id, shard);
        }
    }

    fn one(&mut self, now: Timestamp, id: ShardId, input: shard::Input, effects: &mut Vec<Effect>) {
        if let Some(shard) = self.served.get_mut(&id) {
            let before = shard.memory();
            shard.handle(now, input, &mut self.decisions);
            shard.gate(now, &self.leases, &mut self.decisions, effects);
            self.unsettled.update(id, shard);
            let grown = shard.memory().saturating_sub(before);
            self.changed_memory = self.changed_memory.saturating_add(grown);
        }
    }

    fn pair(&mut self, now: Timestamp, news: pairs::Effect, effects: &mut Vec<Effect>) {
        let is_of = |served: &BTreeMap<ShardId, Shard>, id, fence| {
            let shard: Option<&Shard> = served.get(id);
            shard.is_some_and(|shard| shard.fence() == fence)
        };
        match news {
            pairs::Effect::Confirmed(from, confirmed) => {
                let pairs::Confirmation {
                    shard,
                    fence,
                    fill,
                    number,
                } = confirmed;
                if is_of(&self.served, &shard, fence) {
                    self.dismiss_if_unknown(&from, confirmed, effects);
                    let input = shard::Input::Confirmed { from, fill, number };
                    self.one(now, shard, input, effects);
                } else if let Some(handoff) = self.leaving.get_mut(&shard)
                    && handoff.fence() == fence
                {
                    let input = handoff::Input::Confirmed { from, fill, number };
                    handoff.handle(now, input, effects);
                }
            }
            pairs::Effect::Lost(from, shard, fence) => {
                if is_of(&self.served, &shard, fence) {
                    self.one(now, shard, shard::Input::Lost(from), effects);
                }
            }
            pairs::Effect::Refused(from, shard, fence) => {
                let served = self.served.get(&shard);
                if served.is_some_and(|served| served.fence() < fence) {
                    self.stop(now, shard, effects);
                }
                if let Some(handoff) = self.leaving.get_mut(&shard)
                    && handoff.fence() < fence
                {
                    handoff.handle(now, handoff::Input::Refused(from), effects);
                }
            }
            pairs::Effect::Reopened(node) => {
                self.all(now, || shard::Input::Reopened(node.clone()), effects);
                self.hand_over(now, || handoff::Input::Reopened(node.clone()), effects);
            }
            pairs::Effect::RefusedApps(node, refused) => {
                self.refuse(now, Some(node), refused, effects)
            }
            pairs::Effect::Ended(node) => {
                self.refuse(now, Some(node.clone()), Refused::None, effects);
                self.all(now, || shard::Input::Lost(node.clone()), effects);
            }
            pairs::Effect::Send(_) => {}
        }
    }

    /// Tells a node to drop its replica if it is no standby any more. The node cannot decide that,
    /// because the owner may be about to propose it as in sync.
    fn dismiss_if_unknown(
        &self,
        node: &NodeRef,
        confirmed: pairs::Confirmation,
        effects: &mut Vec<Effect>,
    ) {
        let pairs::Confirmation {
            shard, fence, fill, ..
        } = confirmed;
        let is_known = |served: &Shard| served.replication().has_recruited(node, fill);
        if self.agreed.format.is_one()
            || self.served.get(&shard).is_none_or(is_known)
            || self.agreed.stands_by(shard, node)
        {
            return;
        }
        let records = vec![Arc::new(Record::Dismiss)];
        let part = Changes {
            shard,
            fence,
            fill,
            first: 0,
            records,
        };
        effects.push(Effect::Replicator(ToReplicator::Replicate {
            to: node.clone(),
            part,
        }));
    }

    /// Stops serving a shard, and begins to hand it over.
    fn stop(&mut self, now: Timestamp, id: ShardId, effects: &mut Vec<Effect>) {
        let Some(shard) = self.served.remove(&id) else {
            return;
        };
        stopped(id, effects);
        self.end_log(id, shard.fence(), effects);
        let place = (id, shard.fence());
        let handoff = Handoff::stop(now, place, shard.stop(now));
        self.leaving.extend(handoff.map(|handoff| (id, handoff)));
    }

    fn hand_over(
        &mut self,
        now: Timestamp,
        input: impl Fn() -> handoff::Input,
        effects: &mut Vec<Effect>,
    ) {
        for handoff in self.leaving.values_mut() {
            handoff.handle(now, input(), effects);
        }
        self.leaving.retain(|_, handoff| !handoff.is_done());
    }

    fn begin(&mut self, now: Timestamp, succession: Succession, effects: &mut Vec<Effect>) {
        let Succession {
            tenure,
            shard,
            is_released,
            is_on_disk,
            ..
        } = succession;
        let id = tenure.shard;
        let is_known = |known: Fence| known >= tenure.fence;
        let known = self.agreed.map.owner(id);
        let is_over = known.is_some_and(|(owner, fence)| {
            fence > tenure.fence || (fence == tenure.fence && *owner != self.me)
        });
        if is_over || self.served.get(&id).is_some_and(|s| is_known(s.fence())) {
            return;
        }
        let mut shard = shard.unwrap_or_else(|| {
            let mut shard = Shard::new(tenure.clone(), Arc::clone(&self.namespaces));
            shard.succeed(now, tenure, None);
            shard
        });
        shard.set_released(is_released);
        if self.served.insert(id, shard).is_none() {
            effects.push(Effect::Worker(ToWorker::Started(id)));
        }
        self.begin_log(now, id, is_on_disk, effects);
        // The state may contain gateways that were declared dead since.
        let gone = Arc::clone(&self.agreed.gone);
        self.one(now, id, shard::Input::Gone(gone), effects);
        self.listen(now, id, effects);
        self.set_standbys(now, id, effects);
        for asked in self.waiting.remove(&id).unwrap_or_default() {
            self.request(now, id, asked, effects);
        }
    }

    /// A shard has started here: it receives what is known about gateways.
    fn listen(&mut self, now: Timestamp, id: ShardId, effects: &mut Vec<Effect>) {
        let Some(shard) = self.served.get_mut(&id) else {
            return;
        };
        shard.share_from(self.followers_min);
        shard.mint_from(self.epoch_seed);
        shard.write_in(self.agreed.format);
        let refusals = shard::Input::Refusals(Arc::clone(&self.refusals));
        shard.handle(now, refusals, &mut self.decisions);
        shard.listen(now, Arc::clone(&self.live_gateways));
        shard.handle(
            now,
            shard::Input::Endpoints(Arc::clone(&self.endpoints)),
            &mut self.decisions,
        );
        if !self.decisions.is_empty() {
            shard.gate(now, &self.leases, &mut self.decisions, effects);
        }
        self.unsettled.update(id, shard);
        let known = self.without_members.values();
        let concerned = known.filter(|it| it.concerns(shard, id));
        let concerned: Vec<GatewayRef> = concerned.map(|it| it.gateway.clone()).collect();
        for gateway in concerned {
            self.one(now, id, shard::Input::WithoutMembers(gateway), effects);
        }
    }

    /// A gateway has reported in which shards it has no members.
    fn set_without_members(
        &mut self,
        now: Timestamp,
        report: Arc<GatewaysWithoutMembers>,
        effects: &mut Vec<Effect>,
    ) {
        if self.agreed.gone.contains(&report.gateway) {
            return;
        }
        let known = self.without_members.get(&report.gateway.id);
        let order = |it: &GatewaysWithoutMembers| (it.gateway.incarnation, it.map_version);
        if known.is_none_or(|known| order(known) <= order(&report)) {
            let id = report.gateway.id.clone();
            self.without_members.insert(id, Arc::clone(&report));
        }
        let served = self.served.iter();
        let concerned = served.filter(|(id, shard)| report.concerns(shard, **id));
        let concerned: Vec<ShardId> = concerned.map(|(id, _)| *id).collect();
        for id in concerned {
            let gateway = report.gateway.clone();
            self.one(now, id, shard::Input::WithoutMembers(gateway), effects);
        }
    }

    /// Removes gateways that were declared dead since the last snapshot.
    fn lose(&mut self, now: Timestamp, before: &Arc<Gone>, effects: &mut Vec<Effect>) {
        let gone = Arc::clone(&self.agreed.gone);
        if !Arc::ptr_eq(&gone, before) {
            let known = &mut self.without_members;
            known.retain(|_, it| !gone.contains(&it.gateway));
            self.all(now, || shard::Input::Gone(Arc::clone(&gone)), effects);
        }
    }

    /// Tells a shard what the cluster has agreed about its standbys.
    fn set_standbys(&mut self, now: Timestamp, id: ShardId, effects: &mut Vec<Effect>) {
        let agreed = Arc::clone(&self.agreed);
        let fence = self.served.get(&id).map(Shard::fence);
        if let Some(replicas) = agreed.replicas(id)
            && agreed.fence_of(id, &self.me) == fence
        {
            let row = replicas.row.clone();
            self.one(now, id, shard::Input::Agreed(row), effects);
        }
    }

    fn request(&mut self, now: Timestamp, id: ShardId, asked: Waiting, effects: &mut Vec<Effect>) {
        let Waiting {
            since,
            from,
            request,
        } = asked;
        if let Some(through) = self.agreed.gone.through(&from) {
            // The gateway's publish table is gone, so a repeated request would take effect
            // twice.
            let reply = Reply::DeclaredGone { through };
            effects.push(Effect::Egress(ToEgress::Reply { to: from, reply }));
        } else if let Request::Inspect { id, question } = &request {
            let (id, answer) = (*id, self.inspect(now, question));
            let reply = answer.map(|answer| Reply::Inspected { id, answer });
            let reply = reply.map(|reply| ToEgress::Reply { to: from, reply });
            effects.extend(reply.map(Effect::Egress));
        } else if let Some(shard) = self.served.get(&id) {
            if shard.replication().held() < HELD_MAX {
                self.one(now, id, shard::Input::Request { from, request }, effects);
            }
        } else if self.agreed.fence_of(id, &self.me).is_some() || self.is_ahead(id, &request) {
            // The shard is to start here, or this node does not know the new owner yet.
            let waiting = self.waiting.entry(id).or_default();
            if waiting.len() < WAITING_MAX {
                waiting.push(Waiting {
                    since,
                    from,
                    request,
                });
            }
        } else {
            effects.extend(match elsewhere(&self.agreed.map, id, &request) {
                Elsewhere::Answer(reply) => {
                    Some(Effect::Egress(ToEgress::Reply { to: from, reply }))
                }
                Elsewhere::Nothing => None,
                Elsewhere::Unroutable => Some(Effect::Count(Count::Unroutable)),
            });
        }
    }

    /// Whether a gateway knows a later owner of a shard, which may be this node.
    fn is_ahead(&self, id: ShardId, request: &Request) -> bool {
        let known = self.agreed.map.owner(id).map(|(_, fence)| fence);
        known.is_some_and(|known| request.fence().is_some_and(|fence| fence > known))
    }

    fn follow(&mut self, now: Timestamp, agreed: Arc<Agreed>, effects: &mut Vec<Effect>) {
        let before = std::mem::replace(&mut self.agreed, agreed);
        if before.format != self.agreed.format {
            self.served
                .values_mut()
                .for_each(|shard| shard.write_in(self.agreed.format));
        }
        self.lose(now, &before.gone, effects);
        let map = Arc::clone(&self.agreed.map);
        // A shard whose fence is higher than the map's stays: the map is older.
        let is_over = |id: &ShardId, shard: &Shard| match map.owner(*id) {
            Some((owner, fence)) if *owner == self.me => shard.fence() < fence,
            Some((_, fence)) => shard.fence() <= fence,
            None => true,
        };
        let served = self.served.iter();
        let ended: Vec<ShardId> = served
            .filter(|(id, shard)| is_over(id, shard))
            .map(|(id, _)| *id)
            .collect();
        for id in ended {
            self.stop(now, id, effects);
        }
        for (id, handoff) in &mut self.leaving {
            if let Some((owner, fence)) = map.owner(*id)
                && fence > handoff.fence()
            {
                handoff.handle(now, handoff::Input::Agreed(owner.clone()), effects);
            }
        }
        self.leaving.retain(|_, handoff| !handoff.is_done());
        let mine = (0..map.rows.len() as u16)
            .skip(self.part.index)
            .step_by(self.part.of.max(1))
            .map(ShardId);
        for id in mine {
            let Some(fence) = self.agreed.fence_of(id, &self.me) else {
                continue;
            };
            let comes = self.agreed.replicas(id).is_some_and(|r| r.promoted);
            if !self.served.contains_key(&id) && !comes {
                let tenure = Tenure {
                    shard: id,
                    fence,
                    owner: self.me.clone(),
                    cluster: map.cluster,
                };
                let shard = Shard::new(tenure, Arc::clone(&self.namespaces));
                self.served.insert(id, shard);
                self.begin_log(now, id, false, effects);
                self.listen(now, id, effects);
                effects.push(Effect::Worker(ToWorker::Started(id)));
            }
            self.set_standbys(now, id, effects);
        }
        // Requests for shards that are now served here, or by another node.
        let is_known = |id: &ShardId| {
            self.served.contains_key(id) || self.agreed.fence_of(*id, &self.me).is_none()
        };
        let known = self.waiting.extract_if(.., |id, _| is_known(id));
        let known: Vec<_> = known.collect();
        for (id, waiting) in known {
            for asked in waiting {
                self.request(now, id, asked, effects);
            }
        }
    }
}

/// This node no longer serves a shard.
fn stopped(id: ShardId, effects: &mut Vec<Effect>) {
    effects.push(Effect::Worker(ToWorker::Stopped(id)));
    effects.push(Effect::Egress(ToEgress::Stopped(id)));
}

#[cfg(test)]
mod tests;
