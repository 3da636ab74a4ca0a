//! The state that a gateway has once: the owners of all shards, the unanswered requests to
//! them, and the position of each followed channel.
//!
//! [`Edge`] only dispatches inputs and checks messages of nodes against the fences. Each part
//! owns its state, and borrows what it needs for one call:
//!
//! | part | state |
//! |---|---|
//! | `cluster`, `owners` | format and map; the route and fences of each shard |
//! | `tables` | the namespaces of each node |
//! | `continuity` | signs that the nodes are not the cluster of that map any more |
//! | `nodes`, `incoming`, `shared` | the links of each node, their holes, and silence |
//! | `uplinks`, `presence` | numbered publishes, and the members of this gateway |
//! | `channels` | an attachment for each followed channel, and the digests |
//! | `joins`, `passes`, `querying` | unanswered requests about channels; `following` connects them |
//! | `allowances` | which of them may bring content |
//! | `revocations` | the revocations of users, and the leases on them |
//! | `beats`, `probing`, `inspect` | reports to nodes, probes, and questions of operators |

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, NodeId};
use proto::message::{LinkKind, Message};
use proto::namespace::Namespaces;
use proto::payload::PayloadLimit;
use proto::presence::Member;
use proto::quota::Quota;
use proto::rules::NamespaceRules;
use proto::shard::{Fence, MapUpdate, ShardId};
use proto::time::{Timers, Timestamp, UnixTime};

use crate::memory::Shares;
use crate::prober::{Prober, Record};
use crate::revocations::Revocations;
use crate::step::Step;
use crate::uplink::{Action, OwnerRequest, Ticket};
use allowances::Allowances;
use beats::Beats;
use channels::Channels;
use cluster::Cluster;
use context::{ChannelAddress, Context, Timer, Versions};
use continuity::Continuity;
use deferred::{DeferredFollow, DeferredFollows};
use following::Following;
use inspect::Inspections;
use joins::Joins;
use nodes::Nodes;
use owners::Owners;
use passes::Passes;
use presence::Membership;
use probing::Probing;
use querying::Queries;
use revocations::Copying;
use uplinks::Uplinks;

mod allowances;
mod beats;
mod by_app;
mod channels;
mod cluster;
mod context;
mod continuity;
mod deferred;
mod effect;
mod entering;
mod following;
mod incoming;
mod input;
mod inspect;
mod joins;
mod links;
mod nodes;
mod owners;
mod passes;
mod presence;
mod probing;
mod querying;
mod replies;
mod revocations;
mod rooms;
mod shared;
mod tables;
mod uplinks;

pub use beats::BEAT;
pub use continuity::ClusterChange;
pub use effect::Effect;
pub use input::{Input, WorkerCount};
pub use inspect::ANSWER_TIMEOUT as ASK_TIMEOUT;

/// The side of a gateway that talks to nodes.
#[derive(Debug)]
pub struct Edge {
    me: GatewayRef,
    cluster: Cluster,
    owners: Owners,
    nodes: Nodes,
    uplinks: Uplinks,
    rooms: rooms::Rooms,
    channels: Channels,
    deferred: DeferredFollows,
    joins: Joins,
    passes: Passes,
    queries: Queries,
    allowances: Allowances,
    inspections: Inspections,
    beats: Beats,
    probing: Probing,
    copying: Copying,
    versions: Versions,
    timers: Timers<Timer>,
    /// Reused: the entries of a batch that are new.
    fresh: Vec<Range<usize>>,
    continuity: Continuity,
    payload_limit: PayloadLimit,
    quota: Quota,
    has_more: bool,
    /// Whether a rejoin has begun since joins were last sent.
    has_new_owner: bool,
}

impl Edge {
    /// An edge that follows no channel. The map must be complete and valid. `namespaces`: those that
    /// came with it.
    pub fn new(me: GatewayRef, map: &MapUpdate, namespaces: Namespaces) -> Self {
        let shards = map.sharding.count;
        Self {
            me,
            cluster: Cluster::new(map, namespaces),
            owners: Owners::new(map),
            nodes: Nodes::default(),
            uplinks: Uplinks::new(shards),
            rooms: rooms::Rooms::default(),
            channels: Channels::new(shards, &Shares::of(None)),
            deferred: DeferredFollows::new(),
            joins: Joins::default(),
            passes: Passes::new(shards),
            queries: Queries::default(),
            allowances: Allowances::default(),
            inspections: Inspections::default(),
            beats: Beats::new(shards),
            probing: Probing::default(),
            copying: Copying::default(),
            versions: Versions::default(),
            timers: Timers::default(),
            fresh: Vec::new(),
            continuity: Continuity::default(),
            payload_limit: PayloadLimit::default(),
            quota: Quota::default(),
            has_more: false,
            has_new_owner: false,
        }
    }

    /// Sets the format that the cluster is known to have.
    #[must_use]
    pub fn with_format(mut self, format: Format) -> Self {
        self.cluster.format = format;
        self
    }

    /// Sets the namespaces of the gateway's own file.
    #[must_use]
    pub fn with_own_namespaces(mut self, own: Namespaces) -> Self {
        self.cluster.tables.set_own(own);
        self
    }

    /// Sets the bytes for windows and for channels without subscribers. Call it before the first input.
    #[must_use]
    pub fn with_shares(mut self, shares: &Shares) -> Self {
        assert_eq!(
            self.channels(),
            0,
            "the limit is set before the first follow"
        );
        self.channels = Channels::new(self.shards(), shares);
        self
    }

    /// Sets the visits of one call, and the joins of a window. For tests with few channels.
    #[must_use]
    pub fn with_slices(mut self, quota: Quota, window: usize) -> Self {
        (self.quota, self.joins.window_max) = (quota, window);
        self
    }

    /// Sets the number of workers that [apply revocations](Input::RevocationsApplied).
    #[must_use]
    pub fn with_workers(mut self, workers: usize) -> Self {
        self.copying.set_workers(workers);
        self
    }

    /// Applies one input. `now` must have been read after a message has arrived.
    pub fn handle(&mut self, now: Timestamp, input: Input, effects: &mut Vec<Effect>) {
        self.copying.end_leases(now);
        let Some(input) = self.check_format(input, effects) else {
            return;
        };
        if let Some(key) = input.resumed() {
            self.check_window(now, key);
        }
        match input {
            Input::Publish { ticket, order } => self.publish(now, ticket, order, effects),
            Input::Follow {
                worker,
                follow,
                key,
                cursor,
            } => {
                // A client may have become a member first.
                let counted = Some(self.rooms.counted(&key)).filter(|count| *count > 0);
                let counted = counted.map(|count| (key.clone(), count));
                let mut following = self.following(now, effects);
                following.follow(worker, follow, key, cursor);
                if let Some((key, count)) = counted {
                    following.set_counted(key, count);
                }
            }
            Input::Resume {
                worker,
                key,
                cursor,
            } => self.following(now, effects).resume(worker, key, cursor),
            Input::Renew { key } => self.following(now, effects).renew(key),
            Input::Sign { key } => self.following(now, effects).sign(key),
            Input::Unfollow { worker, key } => self.following(now, effects).unfollow(worker, key),
            Input::Enter {
                place,
                key,
                member,
                places,
                cursor,
            } => {
                let Member { connection, user } = member;
                self.following(now, effects)
                    .update(key.clone(), |attachment, _| {
                        attachment.enter(connection, place, Arc::clone(&user.id), cursor);
                    });
                let membership = Membership::new(place, user, places);
                self.enter(now, (key, connection), membership, effects);
            }
            Input::Register {
                place,
                key,
                member: Member { connection, user },
                places,
                promotion,
            } => {
                let membership = Membership::new(place, user, places).without_list(promotion);
                self.enter(now, (key, connection), membership, effects);
            }
            Input::Places { key, places } => self.rooms.set_places(&key, places),
            Input::Attend {
                place,
                key,
                member,
                cursor,
            } => self
                .following(now, effects)
                .update(key, |attachment, steps| {
                    attachment.attend(member.connection, place, member.user, cursor, steps);
                }),
            Input::Watch {
                place,
                key,
                connection,
            } => self
                .following(now, effects)
                .update(key, |attachment, steps| {
                    attachment.watch(connection, place, steps);
                }),
            Input::Exit {
                key,
                connection,
                grace,
            } => self.exit(now, (key, connection), grace, effects),
            Input::Counts { worker, counts } => {
                for (key, count) in counts {
                    self.following(now, effects).set_count(worker, key, count);
                }
            }
            Input::Delivered { worker, shards } => {
                for (shard, fence, deliveries) in shards {
                    self.beats.count(worker, shard, fence, deliveries);
                }
            }
            Input::Query {
                ticket,
                shard,
                what,
            } => {
                let Following {
                    mut context,
                    queries,
                    channels,
                    ..
                } = self.following(now, effects);
                queries.ask_for_backend(&mut context, channels, ticket, shard, what);
            }
            Input::Ask { ticket, question } => {
                effects.push(self.inspections.ask(
                    now,
                    ticket,
                    question,
                    &self.owners,
                    &self.nodes,
                ));
            }
            Input::Probe(is_on) => {
                self.probing = Probing::new(is_on.then(|| Prober::new(now, self.map_version())));
                effects.push(Effect::Probes(Record::default()));
                self.tick_probes(now, effects);
            }
            Input::RevocationsApplied { worker, number } => {
                self.copying.set_applied(worker, number);
                self.copying.confirm(now, &self.owners, effects);
            }
            Input::Message(message) => {
                let has_replies = matches!(message, Message::Replies(_));
                let was_blocked = self.joins.is_blocked;
                self.receive(now, message, effects);
                let makes_room = has_replies && (was_blocked || self.allowances.has_waiting());
                if makes_room || self.has_new_owner {
                    self.send_joins(now, self.quota, effects);
                }
            }
            Input::Tick => self.tick(now, effects),
            Input::Continue => {
                self.has_more = false;
                let quota = self.expire(now, effects);
                self.send_joins(now, quota, effects);
            }
        }
    }

    /// Whether a call has spent its [quota](proto::quota), so that [`Input::Continue`] should follow.
    pub fn has_more(&self) -> bool {
        self.has_more
    }

    /// Visits all followed channels, and panics if one is inconsistent. For tests.
    pub fn check_invariants(&self) {
        self.channels.check_invariants();
    }

    /// This gateway with its current incarnation.
    pub fn me(&self) -> &GatewayRef {
        &self.me
    }

    /// The format in which this gateway writes.
    pub fn format(&self) -> Format {
        self.cluster.format
    }

    /// The cluster that this gateway belongs to.
    pub fn cluster(&self) -> ClusterUuid {
        self.cluster.uuid
    }

    /// The rules in force. If they are another snapshot after an input, the driver passes them on.
    pub fn rules(&self) -> &Arc<NamespaceRules> {
        self.cluster.tables.namespace_rules()
    }

    /// The revocations of users. If they are another snapshot after an input, the driver passes them to
    /// routes and workers before it performs the effects.
    pub fn revocations(&self) -> &Arc<Revocations> {
        self.copying.snapshot()
    }

    /// Sets whether an app is revocable, so that the gateway needs the revocations. To be called before
    /// each tick.
    pub fn want_revocations(&mut self, now: Timestamp, is_wanted: bool) {
        let sharding = (self.cluster.format >= Format::Three).then(|| self.owners.sharding());
        self.copying.configure(now, sharding, is_wanted);
    }

    /// While the gateway copies the revocations, takes the wall clock. To be called before each tick and
    /// each message.
    pub fn set_clock(&mut self, now: Timestamp, wall: impl FnOnce() -> UnixTime) {
        if self.copying.is_on() {
            self.copying.set_clock(now, wall());
        }
    }

    /// The size of messages that the bus takes.
    pub fn payload_limit(&self) -> PayloadLimit {
        self.payload_limit
    }

    /// Publications that do not fit are refused from now on.
    pub fn set_payload_limit(&mut self, limit: PayloadLimit) {
        self.payload_limit = limit;
    }

    /// The shard of a channel, and the fence under which its publications arrive.
    pub fn place_of(&self, key: &ChannelKey) -> (ShardId, Fence) {
        let route = self.owners.of(key);
        (route.shard, route.floor)
    }

    /// The number of shards of the cluster.
    pub fn shards(&self) -> u16 {
        self.owners.sharding().count
    }

    /// The version of the map in use.
    pub fn map_version(&self) -> u64 {
        self.cluster.map_version()
    }

    /// The nodes that own shards, as far as this gateway knows.
    pub fn owners(&self) -> BTreeSet<NodeId> {
        self.owners.nodes()
    }

    /// The number of channels whose subscribers have waited for seconds for publications that an
    /// owner has. It visits each channel that waits.
    pub fn channels_behind(&self, now: Timestamp) -> usize {
        self.joins.behind(now)
    }

    /// Nodes that have sent batches or beats before and are silent now.
    pub fn silent_nodes(&self) -> usize {
        self.nodes.silent()
    }

    /// The number of channels that are followed, or were until recently.
    pub fn channels(&self) -> usize {
        self.channels.count()
    }

    /// The bytes that count against the [budget](crate::memory).
    pub fn memory(&self) -> usize {
        self.channels.followed_bytes()
            + self.joins.bytes()
            + self.uplinks.member_bytes()
            + self.timers.len() * 2 * size_of::<(Timestamp, u64, Timer)>()
    }

    /// The number of channels with a subscriber at any worker, without the internal ones.
    pub fn active_channels(&self) -> usize {
        self.channels.active
    }

    /// The number of users that have a connection at any worker.
    pub fn users(&self) -> usize {
        self.channels.users
    }

    /// Whether a channel is followed, or was until recently.
    pub fn follows(&self, key: &ChannelKey) -> bool {
        self.channels.get(self.owners.of(key).shard, key).is_some()
    }

    /// Refuses or defers an input that needs a later format than the cluster has. Returns all
    /// other inputs.
    fn check_format(&mut self, input: Input, effects: &mut Vec<Effect>) -> Option<Input> {
        let code = ErrorCode::UpgradePending;
        let is_wide = |key: &ChannelKey| self.cluster.is_older_than(|| key.channel.format());
        match input {
            Input::Publish { ticket, order } if self.cluster.is_older_than(|| order.format()) => {
                effects.push(Effect::PublishReply((ticket, Err(code))));
            }
            Input::Query { ticket, what, .. } if self.cluster.is_older_than(|| what.format()) => {
                effects.push(querying::refusal(ticket, code));
            }
            Input::Enter {
                place,
                key,
                member: Member { connection, .. },
                ..
            }
            | Input::Attend {
                place,
                key,
                member: Member { connection, .. },
                ..
            }
            | Input::Watch {
                place,
                key,
                connection,
            } if is_wide(&key) => {
                let step = Step::Refused {
                    place,
                    connection,
                    code,
                };
                effects.push(Effect::Step { key, step });
            }
            Input::Follow {
                worker,
                follow,
                key,
                cursor,
            } if is_wide(&key) => {
                self.deferred.insert(
                    (key, worker),
                    DeferredFollow {
                        follow,
                        cursor,
                        count: None,
                    },
                );
            }
            Input::Resume {
                worker,
                key,
                cursor,
            } if is_wide(&key) => {
                self.deferred.get_mut(&(key, worker))?.cursor = Some(cursor);
            }
            Input::Unfollow { worker, key } if is_wide(&key) => {
                self.deferred.remove(&(key, worker));
            }
            Input::Counts { worker, counts } if !self.deferred.is_empty() => {
                for (key, count) in &counts {
                    if let Some(deferred) = self.deferred.get_mut(&(key.clone(), worker)) {
                        deferred.count = Some(*count);
                    }
                }
                return Some(Input::Counts { worker, counts });
            }
            input => return Some(input),
        }
        None
    }

    /// A client resumes a channel. The window must not give it what the owner has cleared or hidden,
    /// while this gateway was frozen or cut off.
    fn check_window(&mut self, now: Timestamp, key: &ChannelKey) {
        let route = self.owners.of(key);
        if self.nodes.may_have_news(now, &route.owner.id) || self.cluster.tables.lacks(&route.owner)
        {
            let channel = ChannelAddress {
                shard: route.shard,
                key: key.clone(),
            };
            if let Some(attachment) = self.channels.get_mut(&channel) {
                attachment.doubt_window();
            }
        }
    }

    fn publish(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        order: OwnerRequest,
        effects: &mut Vec<Effect>,
    ) {
        if matches!(&order.action, Action::Publish(content) if content.bytes() > self.payload_limit.content())
        {
            return effects.push(Effect::PublishReply((ticket, Err(ErrorCode::TooLarge))));
        }
        if let Action::Publish(content) = &order.action
            && content.keeping().is_transient
            && content.publisher().is_some()
            && (self.attachment(&order.key)).is_some_and(|it| !it.admits_transient(now))
        {
            return effects.push(Effect::PublishReply((ticket, Err(ErrorCode::RateLimited))));
        }
        let route = self.owners.of(&order.key);
        let queued = self.uplinks.change(now, route, effects, |uplink, _| {
            uplink.push(now, ticket, order)
        });
        if let Err(code) = queued {
            effects.push(Effect::PublishReply((ticket, Err(code))));
        }
    }

    fn receive(&mut self, now: Timestamp, message: Message, effects: &mut Vec<Effect>) {
        let is_repair = matches!(message, Message::Repair(_) | Message::SharedRepair(_));
        match message {
            Message::Batch(batch) | Message::Repair(batch) => {
                if batch.to == self.me.incarnation {
                    self.receive_batch(now, LinkKind::Direct, &batch, is_repair, effects);
                }
            }
            Message::Shared(shared) | Message::SharedRepair(shared) => {
                if shared.cluster == self.cluster.uuid {
                    self.receive_batch(now, LinkKind::Shared, &shared.batch, is_repair, effects);
                }
            }
            Message::Replies(replies) => self.replies(now, replies, effects),
            Message::NodeBeat(beat) => self.node_beat(now, &beat, effects),
            Message::Map(update) => self.map(now, None, &update, effects),
            // These are for nodes.
            Message::Requests(_)
            | Message::GatewayBeat(_)
            | Message::GatewayDeliveries(_)
            | Message::GatewayCounts(_) => {
                effects.push(Effect::Malformed);
            }
        }
    }

    /// Handles the timers that are due. Returns what is left of the quota.
    fn expire(&mut self, now: Timestamp, effects: &mut Vec<Effect>) -> Quota {
        let mut quota = self.quota;
        while let Some(timer) = quota.next(|| self.timers.pop_due(now)) {
            let mut following = self.following(now, effects);
            let Following {
                context,
                channels,
                joins,
                queries,
                ..
            } = &mut following;
            match timer {
                Timer::Join(version) => joins.repeat(context, channels, version),
                Timer::Query(id) => queries.repeat(context, channels, id),
                Timer::Roster(channel) => queries.ask_for_members(context, channels, &channel),
                Timer::Linger(channel) => following.leave_if_unfollowed(&channel),
                Timer::Exit(key, connection) => self.end_grace(now, (key, connection), effects),
                Timer::Room(key) => self.try_again(now, key, effects),
            }
        }
        self.channels.release_windows(now, &mut quota);
        quota
    }

    fn send_joins(&mut self, now: Timestamp, mut quota: Quota, effects: &mut Vec<Effect>) {
        self.following(now, effects).send_joins(&mut quota);
        self.has_more |= quota.is_spent();
        self.has_new_owner = false;
    }

    fn tick(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let quota = self.expire(now, effects);
        for node in self.nodes.greet(now) {
            let request = self.uplinks.greeting();
            effects.push(Effect::Request { node, request });
        }
        for answer in self.uplinks.tick(now, &self.owners, effects) {
            self.probing.answer(now, answer, false, effects);
        }
        self.copying
            .tick(now, self.cluster.format, &self.owners, effects);
        self.tick_links(now, effects);
        self.allowances.tick(now);
        self.joins.shrink();
        self.timers.shrink();
        self.send_joins(now, quota, effects);
        self.inspections.tick(now, effects);
        if self.beats.is_due(now) {
            self.joins.due_recounts.append(&mut self.joins.recounts);
            let sender = beats::Sender {
                me: &self.me,
                cluster: &self.cluster,
                owners: &self.owners,
                channels: &self.channels,
            };
            self.beats.send(now, sender, &mut self.passes, effects);
        }
        self.tick_probes(now, effects);
    }

    fn tick_probes(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        let map_version = self.map_version();
        self.probing.tick(
            now,
            map_version,
            &self.owners,
            &self.nodes,
            &mut self.uplinks,
            effects,
        );
    }

    fn following<'a>(&'a mut self, now: Timestamp, effects: &'a mut Vec<Effect>) -> Following<'a> {
        Following {
            context: Context {
                now,
                me: &self.me,
                format: self.cluster.format,
                owners: &self.owners,
                versions: &mut self.versions,
                timers: &mut self.timers,
                effects,
            },
            namespace_rules: self.cluster.tables.namespace_rules(),
            channels: &mut self.channels,
            joins: &mut self.joins,
            passes: &mut self.passes,
            queries: &mut self.queries,
            allowances: &mut self.allowances,
        }
    }
}

#[cfg(test)]
mod tests;
