//! The state that a gateway has once: the owners of all shards, the unanswered requests to
//! them, and the position of each followed channel.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::ops::Range;
use std::time::Duration;

use proto::channel::ChannelKey;
use proto::deliveries::GatewayDeliveries;
use proto::error::ErrorCode;
use proto::format::Format;
use proto::id::{ClusterUuid, ConnectionId, GatewayRef, Incarnation, NodeId, NodeRef};
use proto::inspection;
use proto::inspection::Question;
use proto::message::{
    GatewayBeat, InterestDigest, LinkKind, Message, QueryAnswer, QueryKind, Request,
};
use proto::namespace::Namespaces;
use proto::position::Position;
use proto::presence::Member;
use proto::recent::Recent;
use proto::shard::{Fence, MapUpdate, ShardId, Sharding};
use proto::time::{Timers, Timestamp};

use super::attachment::{Attachment, FollowId, Place, Step};
use super::deliveries::{Deliveries, Totals};
use super::uplink::{Answer, Order, Ticket, Uplink};
use super::workers::WorkerId;
use crate::memory::Shares;
use crate::prober;

mod asking;
mod beats;
mod following;
mod incoming;
mod links;
mod living;
mod nodes;
mod owners;
mod presence;
mod probing;
mod publishing;
mod querying;
mod restating;
mod shared;

pub use asking::PATIENCE as ASK_PATIENCE;
use nodes::Nodes;
use restating::Restating;

/// How long a channel without subscribers stays joined. A page that is reloaded leaves and
/// returns within this time.
const LINGER: Duration = Duration::from_secs(5);
/// After how long without an answer a join is sent again.
const RETRY: Duration = Duration::from_secs(1);
/// After how long a node is asked again that does not know yet that it owns a shard.
const SOON: Duration = Duration::from_millis(100);
/// After how long without an answer a newer map is requested again.
const MAP_RETRY: Duration = Duration::from_secs(1);
/// How often a node with other namespaces is asked for them.
const NAMESPACES_RETRY: Duration = Duration::from_secs(10);
/// How long delivered publications are kept for clients that resume. Clients of a gateway
/// that has died take as long to connect to another one.
const WINDOW_AGE: Duration = Duration::from_secs(30);
/// Channels that are asked about in one tick after a loss on a link that cannot be
/// repaired. An owner of 100,000 channels does not receive all questions at once.
const REFRESH_PER_TICK: usize = 512;

/// What the edge receives.
#[derive(Debug)]
pub enum Input {
    /// A publish of a backend or a client.
    Publish {
        /// Identifies the answer.
        ticket: Ticket,
        /// What to publish.
        order: Order,
    },
    /// A worker has its first subscriber of a channel.
    Follow {
        /// The worker.
        worker: WorkerId,
        /// Identifies this follow.
        follow: FollowId,
        /// The channel.
        key: ChannelKey,
        /// The lowest cursor, if subscribers resume.
        cursor: Option<Position>,
    },
    /// Clients resume a channel that their worker follows.
    Resume {
        /// The worker.
        worker: WorkerId,
        /// The channel.
        key: ChannelKey,
        /// The lowest of their cursors.
        cursor: Position,
    },
    /// A channel of Mastodon that a worker follows has one more subscriber.
    Renew {
        /// The channel.
        key: ChannelKey,
    },
    /// A worker has lost its last subscriber of a channel.
    Unfollow {
        /// The worker.
        worker: WorkerId,
        /// The channel.
        key: ChannelKey,
    },
    /// A client wants to become a member of a channel that its worker follows.
    Enter {
        /// Its place.
        place: Place,
        /// The channel.
        key: ChannelKey,
        /// The connection and its user.
        member: Member,
        /// The limit of users in the channel, if the app has a lower one than the server.
        users_max: Option<u32>,
        /// The position from which it resumes.
        cursor: Option<Position>,
    },
    /// The same in a channel whose members are only counted.
    Attend {
        /// Its place.
        place: Place,
        /// The channel.
        key: ChannelKey,
        /// The connection and its user.
        member: Member,
        /// The position from which it resumes.
        cursor: Option<Position>,
    },
    /// A client wants to know the members of a channel without being one.
    Watch {
        /// Its place.
        place: Place,
        /// The channel.
        key: ChannelKey,
        /// Its connection.
        connection: ConnectionId,
    },
    /// A client is no longer a member of a channel.
    Exit {
        /// The channel.
        key: ChannelKey,
        /// Its connection.
        connection: ConnectionId,
        /// It has lost its connection, and may reconnect within this time.
        grace: Option<Duration>,
    },
    /// The numbers of subscribers that a worker has in some channels.
    Counts {
        /// The worker.
        worker: WorkerId,
        /// The numbers, by channel.
        counts: Vec<(ChannelKey, u32)>,
    },
    /// Deliveries of a worker: by shard, and by the fence under which the publications
    /// arrived.
    Delivered {
        /// The worker.
        worker: WorkerId,
        /// The deliveries of publications under these fences.
        shards: Vec<(ShardId, Fence, Deliveries)>,
    },
    /// A backend queries the owner of a shard.
    Query {
        /// Identifies the answer.
        ticket: Ticket,
        /// The shard; `None`: that of the channel in the query.
        shard: Option<ShardId>,
        /// The query.
        what: QueryKind,
    },
    /// An operator asks for internal state.
    Ask {
        /// Identifies the answer.
        ticket: Ticket,
        /// The question.
        question: Question,
    },
    /// Begin or end to send probes. A new edge sends none.
    Probe(bool),
    /// A message from the bus.
    Message(Message),
    /// Time has passed. Sent about every 20 ms.
    Tick,
}

/// What the driver does, in this order.
#[derive(Debug, PartialEq)]
pub enum Effect {
    /// Send a request to a node.
    Request {
        /// The node.
        node: NodeId,
        /// The request.
        request: Request,
    },
    /// Answer a publisher.
    PublishReply(Answer),
    /// Answer a query of a backend.
    QueryReply {
        /// Identifies the query.
        ticket: Ticket,
        /// The answer of the owner.
        result: Result<QueryAnswer, ErrorCode>,
    },
    /// Answer an operator's question.
    InspectReply {
        /// Identifies the question.
        ticket: Ticket,
        /// The answer.
        answer: inspection::Answer,
    },
    /// Announce this gateway to all nodes. The driver fills in the number of connections.
    Beat(GatewayBeat),
    /// Report the deliveries to all nodes.
    Counts(GatewayDeliveries),
    /// Send a step to its workers.
    Step {
        /// The channel.
        key: ChannelKey,
        /// The step.
        step: Step,
    },
    /// Count: a link has lost this many entries. They are requested again.
    LinkGap {
        /// The node.
        node: NodeId,
        /// The link.
        link: LinkKind,
        /// The number of entries.
        missed: u64,
    },
    /// Count: the link has repaired this many entries.
    LinkRepaired {
        /// The link.
        link: LinkKind,
        /// The number of entries.
        entries: u64,
    },
    /// Count and log: this many entries cannot be repaired. The channels of that node are
    /// asked for by position.
    LinkFallback {
        /// The node.
        node: NodeId,
        /// The link.
        link: LinkKind,
        /// The number of entries.
        lost: u64,
    },
    /// Count: entries of a shared link.
    SharedEntries {
        /// Those of channels that this gateway follows.
        followed: u64,
        /// The others.
        other: u64,
    },
    /// Log: a node has sent neither batches nor beats for a while, or sends again.
    Silence {
        /// The node.
        node: NodeId,
        /// Whether it is silent now.
        silent: bool,
    },
    /// Count: ignored a beat or map of another cluster, or of one with other shards.
    Stranger {
        /// The sender, if it is known.
        from: Option<NodeId>,
        /// The cluster in the message.
        cluster: ClusterUuid,
        /// Whether to log it: at most once per 10 s.
        log: bool,
    },
    /// Count: a probe has ended.
    Probed(prober::Outcome),
    /// Show what the probes have found.
    Probes(prober::Record),
    /// Count and log: a message is invalid.
    Malformed,
    /// Log and count: this gateway was declared dead, and continues under a new
    /// incarnation. Requests that have not been sent yet must be dropped.
    Reborn {
        /// The new incarnation.
        incarnation: Incarnation,
    },
    /// End: another process has this gateway's id and a higher incarnation.
    Superseded {
        /// The incarnation of the other process.
        newer: Incarnation,
    },
}

/// See the [module](self).
#[derive(Debug)]
pub struct Edge {
    me: GatewayRef,
    cluster: ClusterUuid,
    sharding: Sharding,
    map_version: u64,
    map_asked_at: Option<Timestamp>,
    namespaces: Namespaces,
    /// The [`Namespaces::digest`] of `namespaces`.
    namespaces_digest: u64,
    shards: Vec<Shard>,
    /// Shards whose uplink has unanswered requests.
    busy: BTreeSet<ShardId>,
    nodes: Nodes,
    /// The last version of a join or leave of this incarnation.
    version: u64,
    joins: HashMap<u64, Joining>,
    timers: Timers<Timer>,
    /// The publications in the windows of all channels.
    windows: Recent<(ShardId, ChannelKey)>,
    /// Channels that may have missed something. The owners are asked about them in this
    /// order.
    refresh: VecDeque<(ShardId, ChannelKey)>,
    /// The same channels, for lookups.
    refreshing: HashSet<(ShardId, ChannelKey)>,
    /// Shards whose interest is being restated.
    restating: BTreeMap<ShardId, Restating>,
    /// The highest format in the beats of this cluster's nodes.
    format: Format,
    /// The number of queries so far, and those without an answer.
    queries: u64,
    asking: BTreeMap<u64, querying::Asking>,
    /// Questions of operators without an answer.
    asked: BTreeMap<Ticket, asking::Asked>,
    beat_at: Timestamp,
    /// Channels whose owner receives a new number of subscribers with the next beat.
    recount: BTreeSet<(ShardId, ChannelKey)>,
    /// The shard with which the next beat begins.
    beat_from: u16,
    /// `None`: the edge sends no probes.
    probing: Option<probing::Probing>,
    /// Reused, so that deliveries do not allocate.
    steps: Vec<Step>,
    /// Reused: the entries of a batch that are new.
    fresh: Vec<Range<usize>>,
}

#[derive(Debug)]
struct Shard {
    id: ShardId,
    /// The receiver of requests. Only used for routing.
    owner: NodeRef,
    /// The fence of this owner, as far as it is known.
    fence: Fence,
    /// Messages with a lower fence are dropped. It rises with each message of a later
    /// owner.
    floor: Fence,
    uplink: Uplink,
    /// Channels that are followed, or were until recently. Boxed, because up to half of the
    /// places in a map are empty.
    channels: HashMap<ChannelKey, Box<Attachment>>,
    /// The digest of `channels`.
    digest: InterestDigest,
    /// The members at this gateway.
    members: BTreeMap<(ChannelKey, ConnectionId), presence::Present>,
    /// The members are being restated.
    stating: Option<presence::Stating>,
    /// Whether this incarnation has sent anything about members.
    has_stated: bool,
    /// The deliveries under the highest fence so far.
    spread: (Fence, Totals),
    /// When all channels were last joined again because of a new owner, and the lowest
    /// version of these joins.
    rejoined: Option<(Timestamp, u64)>,
}

/// A join without an answer.
#[derive(Debug)]
struct Joining {
    shard: ShardId,
    key: ChannelKey,
    /// When it is sent again. Timers that expire earlier are outdated.
    due: Timestamp,
}

#[derive(Debug)]
enum Timer {
    Join(u64),
    Linger(ShardId, ChannelKey),
    Exit(ChannelKey, ConnectionId),
    Query(u64),
    Roster(ShardId, ChannelKey),
}

impl Edge {
    /// An edge that follows no channel. The map must be complete and valid.
    pub fn new(me: GatewayRef, map: &MapUpdate, namespaces: Namespaces) -> Self {
        assert!(
            map.since == 0 && map.is_sound(),
            "discovery takes no other map"
        );
        let shards = map
            .rows
            .iter()
            .map(|(id, row)| Shard {
                id: *id,
                owner: map
                    .owner(row)
                    .expect("a sound map names its owners")
                    .clone(),
                fence: row.fence,
                floor: Fence(0),
                uplink: Uplink::new(*id),
                channels: HashMap::new(),
                digest: InterestDigest::default(),
                members: BTreeMap::new(),
                stating: None,
                has_stated: false,
                spread: (Fence(0), Totals::default()),
                rejoined: None,
            })
            .collect();
        Self {
            me,
            cluster: map.cluster,
            sharding: map.sharding,
            map_version: map.version,
            map_asked_at: None,
            namespaces_digest: namespaces.digest(),
            namespaces,
            shards,
            busy: BTreeSet::new(),
            nodes: Nodes::default(),
            version: 0,
            joins: HashMap::new(),
            timers: Timers::default(),
            windows: Recent::new(Shares::of(None).window_bytes, WINDOW_AGE),
            refresh: VecDeque::new(),
            refreshing: HashSet::new(),
            restating: BTreeMap::new(),
            format: Format::One,
            queries: 0,
            asking: BTreeMap::new(),
            asked: BTreeMap::new(),
            beat_at: Timestamp(0),
            recount: BTreeSet::new(),
            beat_from: 0,
            probing: None,
            steps: Vec::new(),
            fresh: Vec::new(),
        }
    }

    /// The same edge, in a cluster that is known to have this format.
    #[must_use]
    pub fn with_format(self, format: Format) -> Self {
        Self { format, ..self }
    }

    /// Sets the bytes of the windows of all channels, beyond which they reach back less far. Call
    /// it before the first input.
    #[must_use]
    pub fn with_window_bytes(mut self, bytes_max: usize) -> Self {
        self.windows = Recent::new(bytes_max, WINDOW_AGE);
        self
    }

    /// Applies one input. Nothing else changes an edge.
    pub fn handle(&mut self, now: Timestamp, input: Input, effects: &mut Vec<Effect>) {
        match input {
            Input::Publish { ticket, order } => self.publish(now, ticket, order, effects),
            Input::Follow {
                worker,
                follow,
                key,
                cursor,
            } => self.follow(now, worker, follow, &key, cursor, effects),
            Input::Resume {
                worker,
                key,
                cursor,
            } => self.resume(now, worker, &key, cursor, effects),
            Input::Renew { key } => self.renew(now, &key, effects),
            Input::Unfollow { worker, key } => self.unfollow(now, worker, &key),
            Input::Enter {
                place,
                key,
                member,
                users_max,
                cursor,
            } => self.enter(now, &key, (member, users_max), (place, cursor), effects),
            Input::Attend {
                place,
                key,
                member,
                cursor,
            } => self.attend(now, &key, member, (place, cursor), effects),
            Input::Watch {
                place,
                key,
                connection,
            } => self.watch(now, &key, connection, place, effects),
            Input::Exit {
                key,
                connection,
                grace: None,
            } => self.exit(now, &key, connection, effects),
            Input::Exit {
                key,
                connection,
                grace: Some(grace),
            } => self.linger(now, key, connection, grace),
            Input::Counts { worker, counts } => {
                for (key, count) in counts {
                    self.count(worker, key, count);
                }
            }
            Input::Delivered { worker, shards } => {
                for (shard, fence, deliveries) in shards {
                    self.spread(worker, shard, fence, deliveries);
                }
            }
            Input::Query {
                ticket,
                shard,
                what,
            } => self.query(now, ticket, shard, what, effects),
            Input::Ask { ticket, question } => self.ask_node(now, ticket, question, effects),
            Input::Message(Message::Batch(batch)) => self.batch(now, &batch, false, effects),
            Input::Message(Message::Repair(batch)) => self.batch(now, &batch, true, effects),
            Input::Message(Message::Shared(it)) => self.shared_batch(now, &it, false, effects),
            Input::Message(Message::SharedRepair(it)) => {
                self.shared_batch(now, &it, true, effects);
            }
            Input::Message(Message::Replies(replies)) => self.replies(now, replies, effects),
            Input::Message(Message::NodeBeat(beat)) => self.node_beat(now, &beat, effects),
            Input::Message(Message::Map(update)) => self.map(now, None, &update, effects),
            // These are for nodes.
            Input::Message(
                Message::Requests(_)
                | Message::GatewayBeat(_)
                | Message::GatewayDeliveries(_)
                | Message::GatewayCounts(_),
            ) => {
                effects.push(Effect::Malformed);
            }
            Input::Probe(is_on) => self.set_probing(now, is_on, effects),
            Input::Tick => self.tick(now, effects),
        }
    }

    /// This gateway with its current incarnation.
    pub fn me(&self) -> &GatewayRef {
        &self.me
    }

    /// The format in which this gateway writes.
    pub fn format(&self) -> Format {
        self.format
    }

    /// The cluster that this gateway belongs to.
    pub fn cluster(&self) -> ClusterUuid {
        self.cluster
    }

    /// The namespaces, as a node last sent them.
    pub fn namespaces(&self) -> &Namespaces {
        &self.namespaces
    }

    /// The shard of a channel, and the fence under which its publications arrive.
    pub fn place_of(&self, key: &ChannelKey) -> (ShardId, Fence) {
        let shard = &self.shards[usize::from(self.sharding.shard_of(key).0)];
        (shard.id, shard.floor)
    }

    /// The number of shards of the cluster.
    pub fn shards(&self) -> u16 {
        self.sharding.count
    }

    /// The version of the map in use.
    pub fn map_version(&self) -> u64 {
        self.map_version
    }

    /// The number of channels that are followed, or were until recently.
    pub fn channels(&self) -> usize {
        self.shards.iter().map(|shard| shard.channels.len()).sum()
    }

    /// Whether a channel is followed, or was until recently.
    pub fn follows(&self, key: &ChannelKey) -> bool {
        let shard = &self.shards[usize::from(self.sharding.shard_of(key).0)];
        shard.channels.contains_key(key)
    }

    fn tick(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        while let Some(timer) = self.timers.pop_due(now) {
            match timer {
                Timer::Join(version) => self.join_again(now, version, effects),
                Timer::Linger(id, key) => self.leave_if_unfollowed(now, id, key, effects),
                Timer::Exit(key, connection) => self.exit(now, &key, connection, effects),
                Timer::Query(query) => self.query_again(now, query, effects),
                Timer::Roster(id, key) => self.ask_roster(now, id, &key, effects),
            }
        }
        self.tick_greetings(now, effects);
        self.release_windows(now);
        self.tick_uplinks(now, effects);
        self.tick_links(now, effects);
        self.tick_refresh(now, effects);
        self.tick_asked(now, effects);
        self.tick_beat(now, effects);
        self.tick_probes(now, effects);
    }

    fn shard(&mut self, id: ShardId) -> &mut Shard {
        &mut self.shards[usize::from(id.0)]
    }

    fn shard_of(&mut self, key: &ChannelKey) -> &mut Shard {
        let id = self.sharding.shard_of(key);
        self.shard(id)
    }
}

impl Shard {
    fn send(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        self.uplink
            .send(now, self.fence, to(&self.owner.id, effects));
    }
}

fn to<'a>(node: &'a NodeId, effects: &'a mut Vec<Effect>) -> impl FnMut(Request) + 'a {
    |request| {
        effects.push(Effect::Request {
            node: node.clone(),
            request,
        })
    }
}

#[cfg(test)]
mod tests;
