//! The responses of `/admin/inspect/…`.

mod from_answers;

pub use from_answers::rfc3339;
use proto::node_state::{Liveness, NodeRole};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /admin/inspect/nodes`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Nodes {
    pub nodes: Vec<Node>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Node {
    pub name: String,
    /// `null` until the node has registered.
    pub incarnation: Option<u64>,
    pub address: String,
    pub zone: String,
    pub witness: bool,
    #[schemars(with = "String")]
    pub role: NodeRole,
    #[schemars(with = "String")]
    pub gossip: Liveness,
    pub shards: u32,
    pub version: String,
}

/// `GET /admin/inspect/gateways`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Gateways {
    pub gateways: Vec<Gateway>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Gateway {
    pub name: String,
    pub incarnation: u64,
    pub heard_ms: u64,
    pub map_version: u64,
    pub connections: u32,
}

/// `GET /admin/inspect/shards`. Does not contain the hash seed, because an attacker could
/// use it to choose channels that all belong to one shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Shards {
    /// UUID of the cluster, in hex.
    pub cluster: String,
    pub version: u64,
    pub shards: Vec<Shard>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Shard {
    pub shard: u16,
    /// `null` if the shard has no owner.
    pub owner: Option<ProcessRef>,
    pub fence: u64,
    /// Names of the standbys that are in sync. `null` if the queried node does not know
    /// the shard under this fence.
    pub standbys: Option<Vec<String>>,
    /// The next owner, if the shard is moving.
    pub moves_to: Option<String>,
}

/// `GET /admin/inspect/shard?number=N`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ShardDetails {
    pub shard: u16,
    pub owner: ProcessRef,
    pub fence: u64,
    /// `serves`, `waits` or `begins`.
    pub state: String,
    /// `null` if the shard does not wait.
    pub waits_for: Option<String>,
    pub waits_ms: u64,
    pub held: u32,
    pub channels: u32,
    pub interest: u32,
    /// `null` if the owner is the only node and needs no lease.
    pub node_lease_ms: Option<u64>,
    pub standbys: Vec<StandbyDetails>,
    /// The next owner, if the shard is moving.
    pub moves_to: Option<String>,
    /// `null` if the owner has not reported it.
    #[serde(default)]
    pub fanout: Option<ShardFanout>,
    /// Its channels in the list of the busiest, by deliveries plus load.
    #[serde(default)]
    pub busiest: Vec<BusyChannel>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StandbyDetails {
    pub node: ProcessRef,
    /// `filling`, `counting`, `in_sync`, `retiring` or `leaving`.
    pub state: String,
    pub lag_records: u64,
    /// `null` if the standby has not confirmed anything yet.
    pub lag_ms: Option<u64>,
    pub lease_ms: u64,
}

/// `GET /admin/inspect/events`, newest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Events {
    pub events: Vec<Event>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// When the queried node noticed the event: RFC 3339, in UTC.
    pub at: String,
    pub version: u64,
    pub kind: String,
    pub from: Option<ProcessRef>,
    pub to: Option<ProcessRef>,
    pub shards: u32,
}

/// `GET /admin/inspect/busiest`: the channels with the highest load in the last 10 s.
/// `?node=NAME` and `?shard=N` list only some. `?by=deliveries` adds those of the gateways.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BusiestChannels {
    /// At most 50, the heaviest first.
    pub channels: Vec<BusyChannel>,
    /// The nodes that own shards, by name.
    pub nodes: Vec<BusyNode>,
    /// The largest fan-outs of the whole cluster in the last 15 minutes.
    #[serde(default)]
    pub largest: Vec<FanoutRow>,
    /// Sentences about the deliveries, such as the gateways that are missing.
    #[serde(default)]
    pub notes: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BusyChannel {
    pub app: String,
    pub channel: String,
    pub shard: u16,
    pub node: String,
    pub publications_per_s: f64,
    /// Number of gateways that follow the channel.
    pub gateways: u32,
    /// `null` if the gateways have not reported it.
    pub subscribers: Option<u32>,
    /// Mean size of the event data.
    pub mean_bytes: u64,
    /// `direct` or `shared`; `unknown` if only gateways list the channel.
    pub link: String,
    /// Each publication adds 1, 1 for each following gateway, and 1 for each KiB.
    pub load_per_s: f64,
    /// The channel's part of its node's load, from 0 to 1.
    pub load_ratio: f64,
    /// `publications`, `gateways`, `size` or `subscribers`. `null` if the channel is not hot.
    pub reason: Option<String>,
    /// `null` if no gateway lists the channel.
    #[serde(default)]
    pub deliveries_per_s: Option<f64>,
    /// The part of all connections that one publication reaches, from 0 to 1.
    #[serde(default)]
    pub reach: Option<f64>,
    /// Whether a user was left out of the name.
    #[serde(default)]
    pub is_hidden: bool,
    /// Whether subscribers and deliveries may lack those of a gateway.
    #[serde(default)]
    pub is_lower_bound: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct BusyNode {
    pub name: String,
    /// Length of the period that the figures cover; 0 until the first one has ended.
    pub period_ms: u64,
    /// Why the channels of this node are missing; otherwise `null`.
    pub problem: Option<String>,
}

/// One run of a process: its name and its incarnation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct ProcessRef {
    pub id: String,
    pub incarnation: u64,
}

/// `GET /admin/inspect/channel`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Channel {
    pub app: String,
    pub channel: String,
    pub shard: u16,
    pub owner: ProcessRef,
    pub fence: u64,
    /// `null` if the channel has no subscribers and no history.
    pub state: Option<ChannelState>,
    /// Absent if the channel has no members, or its namespace only counts subscribers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<MemberCounts>,
}

/// How many members a channel has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberCounts {
    /// The users in the list.
    pub listed: u32,
    /// The connections beyond it.
    pub counted: u32,
}

/// The state of a channel at its owner.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelState {
    /// In hex.
    pub epoch: String,
    pub offset: u64,
    pub earliest: u64,
    pub kept: u32,
    /// `standby` or `owner`, as configured in the namespace.
    pub ack: String,
    pub followers: Vec<Follower>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Follower {
    pub gateway: ProcessRef,
    pub subscribers: u32,
}

/// The name of a channel, as far as it may be shown.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChannelName {
    pub app: String,
    pub channel: String,
    /// Whether a user was left out of the name.
    pub is_hidden: bool,
}

/// The largest publication of a channel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FanoutRow {
    #[serde(flatten)]
    pub name: ChannelName,
    /// When it was accepted, in milliseconds since 1970.
    pub at: u64,
    pub recipients: u32,
    /// From then until its last write.
    pub lasted_us: u32,
    /// Whether a gateway may have had further recipients.
    pub is_lower_bound: bool,
}

/// One shard in about the last minute.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ShardFanout {
    pub publications_per_s: f64,
    pub deliveries_per_s: f64,
    /// `None` without publications.
    pub recipients_per_publication: Option<f64>,
}
