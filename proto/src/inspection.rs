//! Questions about the state of a cluster, for operators, and the answers of nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::channel::ChannelKey;
use crate::compat::TERMINATE;
use crate::id::{GatewayId, GatewayRef, Incarnation, NodeId, NodeRef};
use crate::node_state::{Liveness, NodeRole};
use crate::position::{Offset, Position};
use crate::publication::{Body, Publication};
use crate::shard::{Fence, MapUpdate, ShardId};
use crate::time::UnixTime;
use crate::webhook::{JobAction, JobFilter, Jobs};

/// A question of an operator.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Question {
    /// The members of the cluster. Any node can answer.
    Nodes,
    /// The gateways that the node knows. Any node can answer.
    Gateways,
    /// The owners of all shards. Any node can answer.
    Shards,
    /// The standbys of all shards, and planned moves. Any node can answer.
    Standbys,
    /// What happened to nodes and shards since the node started. Any node can answer.
    Events,
    /// One channel. Only its owner can answer.
    Channel {
        /// The channel.
        key: ChannelKey,
    },
    /// One shard. Only its owner can answer.
    Shard {
        /// The shard.
        shard: ShardId,
    },
    /// The busiest channels of the shards that a node owns. Only that node can answer.
    Busiest {
        /// The node.
        node: NodeId,
    },
    /// The latest publications of a channel. Only its owner can answer.
    Latest {
        /// The channel.
        key: ChannelKey,
    },
    /// Lists, retries or deletes the jobs of a node. Not answered on the bus.
    Jobs {
        /// What to do.
        action: JobAction,
        /// With which jobs.
        filter: Box<JobFilter>,
    },
}

/// The answer to a [`Question`] on the bus. The admin address converts it to JSON with
/// stable keys.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    /// Members, by name.
    Nodes(Vec<NodeInfo>),
    /// Gateways, by name.
    Gateways(Vec<GatewayInfo>),
    /// The whole shard map.
    Shards(MapUpdate),
    /// By shard number, without shards that have no owner.
    Standbys(Vec<StandbyInfo>),
    /// Latest first.
    Events(Vec<EventInfo>),
    /// The channel.
    Channel(ChannelInfo),
    /// The shard.
    Shard(ShardInfo),
    /// The busiest channels of a node.
    Busiest(BusiestInfo),
    /// The latest publications of a channel, latest first.
    Latest(Vec<Excerpt>),
    /// The jobs of a node.
    Jobs(Jobs),
    /// Another node has to be asked.
    NotOwner {
        /// The owner, as far as this node knows.
        owner: NodeRef,
    },
    /// There is no answer at the moment, for this reason.
    Unavailable(String),
}

/// One member of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Its name.
    pub name: NodeId,
    /// `None` until it has registered.
    pub incarnation: Option<Incarnation>,
    /// The address for other nodes.
    pub address: String,
    /// Its rack or data centre.
    pub zone: String,
    /// Whether it votes without owning shards.
    pub witness: bool,
    /// What it does.
    pub role: NodeRole,
    /// Whether it runs.
    pub gossip: Liveness,
    /// Number of shards that it owns.
    pub shards: u32,
    /// The version of the program, from gossip.
    pub version: String,
}

/// The standbys of a shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StandbyInfo {
    /// Which one.
    pub shard: ShardId,
    /// The owner's fence.
    pub fence: Fence,
    /// Nodes that have a complete replica.
    pub in_sync: Vec<NodeId>,
    /// The next owner, if the shard is about to move.
    pub moves_to: Option<NodeId>,
}

/// An event in the cluster, for operators.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct EventInfo {
    /// When the answering node noticed it.
    pub at: UnixTime,
    /// The Raft log index of the last change of a shard at that time.
    pub version: u64,
    /// What happened.
    pub kind: EventKind,
    /// The previous owner, or the node that is affected.
    pub from: Option<NodeRef>,
    /// The new owner, or the node that has started or returned.
    pub to: Option<NodeRef>,
    /// Number of affected shards.
    pub shards: u32,
}

/// The kinds of events in a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventKind {
    /// A node has started with a new incarnation.
    Started,
    /// A node has begun to give all its shards away.
    Drains,
    /// A node does not receive its own beats from the bus, so it gives all its shards away.
    OffBus,
    /// A node receives its own beats from the bus again.
    OnBus,
    /// A node has been removed from the cluster.
    #[serde(rename = "struck")]
    Removed,
    /// Shards have got their first owner.
    Assigned,
    /// Shards have moved as planned.
    Moved,
    /// Standbys have become owners because the owner was silent.
    FailedOver,
    /// Shards have lost their state and begin new epochs.
    #[serde(rename = "began_anew")]
    StateLost,
    /// A node that has started again has got back the shards in its checkpoint.
    #[serde(rename = "came_back")]
    Restored,
    /// A node is stalled, by its disk or otherwise, so it gives all its shards away. From format 2 on.
    DiskStalled,
    /// The disk of a node is no worse than those of the others any more. From format 2 on.
    DiskUsable,
}

impl EventKind {
    /// The name in metrics and JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Started => "started",
            Self::Drains => "drains",
            Self::OffBus => "off_bus",
            Self::OnBus => "on_bus",
            Self::Removed => "struck",
            Self::Assigned => "assigned",
            Self::Moved => "moved",
            Self::FailedOver => "failed_over",
            Self::StateLost => "began_anew",
            Self::Restored => "came_back",
            Self::DiskStalled => "disk_stalled",
            Self::DiskUsable => "disk_usable",
        }
    }
}

/// A gateway, as known to a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatewayInfo {
    /// Its name.
    pub name: GatewayId,
    /// Its current incarnation.
    pub incarnation: Incarnation,
    /// Milliseconds since its last message.
    pub heard_ms: u64,
    /// The version of its shard map.
    pub map_version: u64,
    /// Number of connected clients.
    pub connections: u32,
}

/// A channel, as known to its owner.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ChannelInfo {
    /// The channel.
    pub key: ChannelKey,
    /// Its shard.
    pub shard: ShardId,
    /// The node that answers.
    pub owner: NodeRef,
    /// The owner's fence.
    pub fence: Fence,
    /// `None` if the channel has no state: no gateway follows it, and nothing is kept.
    pub state: Option<ChannelState>,
    /// Of a presence channel. Since format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<Box<MembersInfo>>,
}

/// Who is in a presence channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersInfo {
    /// The number of users. 0 if the namespace only counts connections.
    pub users: u32,
    /// The ids of the first [`Self::LISTED_MAX`] users, in order.
    pub ids: Vec<String>,
    /// The number of connections at each gateway.
    pub connections: BTreeMap<GatewayId, u32>,
    /// Format 4: the connections beyond the list.
    #[serde(default, skip_serializing_if = "crate::message::is_zero")]
    pub counted: u32,
}

impl MembersInfo {
    /// Most ids in an answer.
    pub const LISTED_MAX: usize = 100;
}

/// The state of a channel at its owner.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ChannelState {
    /// Position of the latest publication.
    pub position: Position,
    /// The lowest offset that is still available.
    pub earliest: Offset,
    /// Number of publications in the history.
    pub kept: u32,
    /// The gateways that follow the channel, with the number of subscribers that each
    /// reported last.
    pub followers: Vec<(GatewayRef, u32)>,
    /// Whether the channel is not replicated, so that only the owner has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    #[serde(rename = "is_alone")]
    pub is_unreplicated: bool,
}

/// A publication, with the beginning of its data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Excerpt {
    /// Its offset.
    pub offset: Offset,
    /// When a gateway accepted it. 0 if the owner made it.
    pub accepted_at: UnixTime,
    /// The name of the event. Empty for a change of members.
    pub event: String,
    /// Size of the whole data.
    pub bytes: u32,
    /// At most [`Self::BYTES_MAX`] of the data.
    pub data: String,
    /// If the owner made it: how many milliseconds ago, and why. Since format 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub made: Option<(u64, OwnerEvent)>,
}

/// Why an owner has made a publication.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OwnerEvent {
    /// A connection of this user has joined.
    Joined(String),
    /// A connection of this user has left.
    Left(String),
    /// The channel has a new epoch.
    Branched,
}

impl Excerpt {
    /// Most excerpts in an answer.
    pub const LISTED_MAX: usize = 20;
    /// Most bytes of data in an excerpt.
    pub const BYTES_MAX: usize = 1_024;

    /// The excerpt of a publication.
    pub fn of(publication: &Publication) -> Self {
        let content = publication.content();
        let data = content
            .map(|content| content.data.to_text())
            .unwrap_or_default();
        let event = match &publication.body {
            Body::Message(content) => &content.event,
            Body::Disconnect => TERMINATE,
            _ => "",
        };
        Self {
            offset: publication.offset,
            accepted_at: publication.accepted_at,
            event: event.to_owned(),
            bytes: publication.data().len() as u32,
            data: data[..data.floor_char_boundary(Self::BYTES_MAX)].to_owned(),
            made: None,
        }
    }
}

/// A shard, as known to its owner.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardInfo {
    /// The shard.
    pub shard: ShardId,
    /// The node that answers.
    pub owner: NodeRef,
    /// The owner's fence.
    pub fence: Fence,
    /// Whether the owner serves the shard.
    pub state: ShardState,
    /// A description of what the shard waits for.
    pub waits_for: Option<String>,
    /// For how many milliseconds the shard has been waiting without progress.
    pub waits_ms: u64,
    /// Number of replies and publications that wait for standbys or leases.
    pub held: u32,
    /// Number of channels with state.
    pub channels: u32,
    /// Number of pairs of gateway and followed channel.
    pub interest: u32,
    /// Remaining time of the node lease. `None` if the node runs alone and needs no lease.
    pub node_lease_ms: Option<u64>,
    /// Nodes that receive the changes of this shard.
    pub standbys: Vec<ReplicaInfo>,
}

/// Whether an owner serves a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ShardState {
    /// It has become the owner and does not serve yet.
    Begins,
    /// It serves.
    Serves,
    /// It lacks a lease, so requests wait.
    Waits,
}

impl ShardState {
    /// The name in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Begins => "begins",
            Self::Serves => "serves",
            Self::Waits => "waits",
        }
    }
}

/// A standby, as known to the owner.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ReplicaInfo {
    /// Which node.
    pub node: NodeRef,
    /// Its state.
    pub state: ReplicaState,
    /// Number of changes that it has not confirmed.
    pub lag_records: u64,
    /// If there are unconfirmed changes: milliseconds since the last confirmation was sent.
    /// `None`: there was no confirmation yet.
    pub lag_ms: Option<u64>,
    /// Remaining time of the pair lease that it granted to the owner; 0 without one.
    pub lease_ms: u64,
}

/// The state of a standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ReplicaState {
    /// It is receiving the existing state.
    Filling,
    /// It has everything and the owner waits for its confirmations, but Raft has not agreed
    /// on it yet.
    Counting,
    /// It may become the owner.
    InSync,
    /// It is being removed because another node replaces it. The owner waits for its
    /// confirmations until Raft has agreed.
    Retiring,
    /// It is being removed because it is silent.
    Leaving,
}

impl ReplicaState {
    /// The name in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Filling => "filling",
            Self::Counting => "counting",
            Self::InSync => "in_sync",
            Self::Retiring => "retiring",
            Self::Leaving => "leaving",
        }
    }
}

/// The busiest channels of the shards that a node owns.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BusiestInfo {
    /// The node that answers.
    pub node: NodeRef,
    /// Length of the period that was counted, in milliseconds. 0: the node has just
    /// started, and the first period has not ended.
    pub period_ms: u64,
    /// By load, highest first.
    pub channels: Vec<BusyChannel>,
}

/// What a channel has caused in the last period.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct BusyChannel {
    /// The channel.
    pub key: ChannelKey,
    /// Its shard.
    pub shard: ShardId,
    /// Publications per second.
    pub publications_per_s: f64,
    /// Number of gateways that received the last publication.
    pub gateways: u32,
    /// Number of subscribers at these gateways. `None`: the owner does not know it.
    pub subscribers: Option<u32>,
    /// Mean size of the event data, in bytes.
    pub bytes_mean: u64,
    /// Whether the last publication was sent on the shared link, instead of one copy for
    /// each gateway.
    pub is_shared: bool,
    /// Load per second. Each publication adds 1, 1 for each following gateway, and 1 for
    /// each KiB of event data.
    pub load_per_s: f64,
    /// The channel's part of the load of all channels that the node owns, from 0 to 1.
    pub load_ratio: f64,
    /// Why the channel is hot. `None`: it is not hot, or none of its figures is high.
    pub reason: Option<HotReason>,
}

impl BusyChannel {
    /// Whether it causes at least 1% of its node's load, and a load of 10 a second. The second mark
    /// keeps the only channel of an idle node from being hot.
    pub fn is_hot_at_owner(&self) -> bool {
        self.load_ratio >= 0.01 && self.load_per_s >= 10.0
    }

    /// The figure that exceeds its mark most, or the first of two equal ones. `None`: no figure
    /// reaches its mark.
    pub fn highest_figure(&self) -> Option<HotReason> {
        let subscribers = self.subscribers.unwrap_or_default();
        let heights = [
            (HotReason::Publications, self.publications_per_s / 100.0),
            (HotReason::Gateways, f64::from(self.gateways) / 10.0),
            (HotReason::Size, self.bytes_mean as f64 / 4_096.0),
            (HotReason::Subscribers, f64::from(subscribers) / 100.0),
        ];
        let high = heights.into_iter().filter(|(_, height)| *height >= 1.0);
        let highest = high.reduce(|known, next| if next.1 > known.1 { next } else { known });
        highest.map(|(reason, _)| reason)
    }
}

/// The load of one publication for its owner.
pub const fn publication_load(gateways: u32, bytes: u64) -> u64 {
    1 + gateways as u64 + bytes / 1_024
}

/// Why a channel is hot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HotReason {
    /// It has many publications.
    Publications,
    /// Many gateways follow it.
    Gateways,
    /// Its messages are large.
    Size,
    /// It has many subscribers.
    Subscribers,
    /// Most of its deliveries are joins and leaves. Only gateways know that, so no owner sends it.
    Joins,
}

impl HotReason {
    /// The name in JSON.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Publications => "publications",
            Self::Gateways => "gateways",
            Self::Size => "size",
            Self::Subscribers => "subscribers",
            Self::Joins => "joins",
        }
    }
}
