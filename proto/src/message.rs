//! The messages between gateways and nodes.
//!
//! A gateway sends [`Requests`] to a node and receives [`Replies`]. Replies are matched by
//! content: a publish by shard and sequence, a join by its interest version. A batch of
//! requests is therefore not a unit: a request that has to wait does not delay the replies
//! to the others, and a repeated request gets the same reply as the first. Publications
//! arrive over the link, as entries of a [`Batch`].

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::channel::{ChannelKey, ChannelName};
use crate::compat::PublishWire;
use crate::content::Content;
use crate::deliveries::GatewayDeliveries;
use crate::format::Format;
use crate::id::{AppId, ClusterUuid, ConnectionId, GatewayRef, Incarnation, NodeRef};
use crate::inspection::{Answer, Question};
use crate::namespace::Namespaces;
use crate::position::{Epoch, Gap, Position};
use crate::presence::{Member, MembersPage, RosterPage};
use crate::publication::Publication;
use crate::shard::{Fence, MapUpdate, ShardId};
use crate::time::UnixTime;

/// One message on the bus.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Message {
    /// Gateway to node.
    Requests(Requests),
    /// Node to the inbox of a gateway.
    Replies(Replies),
    /// Node to gateway: a piece of the link.
    Batch(Batch),
    /// Node to gateway: entries of the link that are sent again on request, with their
    /// original numbers.
    Repair(Batch),
    /// Node to all gateways and nodes.
    NodeBeat(NodeBeat),
    /// Gateway to all nodes.
    GatewayBeat(GatewayBeat),
    /// Gateway to all nodes, after its beats.
    GatewayDeliveries(GatewayDeliveries),
    /// What [`encode`](crate::codec::encode) writes for `GatewayDeliveries` in format 1.
    GatewayCounts(GatewayCounts),
    /// Node to all gateways: the shard map has changed.
    Map(MapUpdate),
    /// Node to all gateways: a piece of its shared link.
    Shared(SharedBatch),
    /// Node to one gateway or to all: entries of the shared link that are sent again on
    /// request, with their original numbers.
    SharedRepair(SharedBatch),
}

/// Requests of a gateway to one node, collected while the previous message was sent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Requests {
    /// The sender, which is also the destination of replies and batches.
    pub from: GatewayRef,
    /// The version of the sender's map; zero if it has none.
    pub map_version: u64,
    /// In order for each shard.
    pub requests: Vec<Request>,
}

/// One request.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Publish into a channel.
    Publish(Publish),
    /// Do something that has a place among the publishes, and is no message.
    Command(Command),
    /// Cancels a publish, so that its sequence number leaves no gap.
    Skip(Sequenced),
    /// Start to follow a channel.
    Join(Join),
    /// Stop following a channel.
    Leave(Leave),
    /// Ends a restatement: the gateway has joined all its channels of a shard again.
    RestateEnd(RestateEnd),
    /// Ask for the changes of the map since a version.
    Map {
        /// The version that the gateway has; zero asks for the whole map.
        since: u64,
    },
    /// Ask a question for an operator.
    Inspect {
        /// Returned with the answer.
        id: u64,
        /// The question.
        question: Question,
    },
    /// Ask for entries of the link that are missing.
    Repair(Repair),
    /// Add a member to a channel, or confirm a member to a new owner.
    Enter(Enter),
    /// Remove a member from a channel.
    Exit(Exit),
    /// Ends a restatement: the gateway has sent all its members of a shard.
    #[serde(rename = "stated")]
    MembersComplete(MembersComplete),
    /// Ask the owner of a shard a question.
    Query(Query),
    /// List the shards in which this gateway may have members. It is sent in a message of
    /// its own.
    #[serde(rename = "greet")]
    NoMembersExcept(NoMembersExcept),
    /// Start or stop to rely on the node's shared link.
    ReadShared(ReadShared),
}

impl Request {
    /// The fence under which the gateway knows the owner, for requests to an owner.
    pub fn fence(&self) -> Option<Fence> {
        match self {
            Self::Publish(publish) => Some(publish.place.fence),
            Self::Command(command) => Some(command.place.fence),
            Self::Skip(place) => Some(place.fence),
            Self::Join(join) => Some(join.fence),
            Self::Leave(leave) => Some(leave.fence),
            Self::RestateEnd(end) => Some(end.fence),
            Self::Enter(enter) => Some(enter.place.fence),
            Self::Exit(exit) => Some(exit.place.fence),
            Self::MembersComplete(stated) => Some(stated.place.fence),
            Self::Query(query) => Some(query.fence),
            Self::Map { .. }
            | Self::Inspect { .. }
            | Self::Repair(_)
            | Self::NoMembersExcept(_)
            | Self::ReadShared(_) => None,
        }
    }
}

/// The number of a request in the sequence from one gateway to one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sequenced {
    /// The shard, as computed by the gateway.
    pub shard: ShardId,
    /// The fence under which the gateway knows the owner.
    pub fence: Fence,
    /// Counts the publishes and member changes of this gateway incarnation for this shard.
    pub sequence: u64,
    /// The lowest sequence without a reply. The owner may forget the results below it.
    pub low_mark: u64,
}

/// A publish request.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(from = "PublishWire")]
pub struct Publish {
    /// Its number in the sequence.
    pub place: Sequenced,
    /// The channel.
    pub key: ChannelKey,
    /// The message.
    pub content: Content,
    /// When the gateway accepted it.
    pub accepted_at: UnixTime,
    /// The publisher's idempotency key, if it gave one.
    pub idempotency: Option<Idempotency>,
}

/// A request that is numbered, repeated and answered like a publish.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Command {
    /// Its number in the sequence.
    pub place: Sequenced,
    /// The channel.
    pub key: ChannelKey,
    /// What the owner does.
    pub kind: CommandKind,
    /// When the gateway accepted it.
    pub accepted_at: UnixTime,
}

/// What an owner does for a [`Command`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CommandKind {
    /// Appends [`Body::Disconnect`](crate::publication::Body::Disconnect) to a user's channel.
    Disconnect,
    /// Sends the webhook for a cache channel that a client has found empty.
    CacheMiss,
    /// Sends an echo for the [probe](crate::probe) with this number.
    Probe(u64),
}

/// Identifies a publish that its publisher may repeat, also through another gateway. It has
/// digests, because the owner only compares the values, and publishers may choose long
/// ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Idempotency {
    /// Digest of app, channel and the publisher's key.
    pub key: Digest,
    /// Digest of the publisher's whole request. If it differs for the same key, the
    /// publisher made a mistake.
    pub body: Digest,
}

/// The first 16 bytes of a SHA-256.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Digest(pub u128);

/// Registers interest and asks for missed publications, in one atomic message.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Join {
    /// The shard, as computed by the gateway.
    pub shard: ShardId,
    /// The fence under which the gateway knows the owner.
    pub fence: Fence,
    /// The channel.
    pub key: ChannelKey,
    /// Number of subscribers at this gateway.
    pub count: u32,
    /// From where the gateway needs earlier publications. Later ones always arrive over the
    /// link.
    pub since: Since,
    /// From one counter per gateway incarnation. The higher version wins.
    pub version: u64,
    /// Whether the gateway receives [`Reply::Subscribers`] for this channel. It then also
    /// keeps `count` up to date, in connections.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_counted: bool,
}

/// From where a join asks for publications.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Since {
    /// No earlier publications.
    Now,
    /// After the last publication that the gateway has delivered. Answered from the history
    /// or from the repair log.
    Delivered(Position),
    /// After the position of a client that resumes. Answered from the history only. The
    /// answer may begin a little earlier, for other clients that resume.
    Cursor(Position),
}

/// Removes interest.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Leave {
    /// The shard, as computed by the gateway.
    pub shard: ShardId,
    /// The fence under which the gateway knows the owner.
    pub fence: Fence,
    /// The channel.
    pub key: ChannelKey,
    /// As in [`Join::version`].
    pub version: u64,
    /// Whether the owner omits the reply. If the leave is lost, the digests in beats reveal
    /// it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_unanswered: bool,
}

/// Ends a restatement: the owner forgets all interest of this gateway in the shard with a
/// version below `since`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestateEnd {
    /// The shard.
    pub shard: ShardId,
    /// The fence under which the gateway knows the owner.
    pub fence: Fence,
    /// The lowest version of the joins in this restatement.
    pub since: u64,
}

/// Adds a member to a channel. It has a number in the sequence of publishes, so that the
/// joins, leaves and publications of members stay in order.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Enter {
    /// Its number in the sequence.
    pub place: Sequenced,
    /// The channel.
    pub key: ChannelKey,
    /// The member.
    pub member: Member,
    /// The app's limit of users in this channel, if it is below
    /// [`USERS_MAX`](crate::presence::USERS_MAX).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub users_max: Option<u32>,
}

/// Removes a member from a channel.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Exit {
    /// Its number in the sequence.
    pub place: Sequenced,
    /// The channel.
    pub key: ChannelKey,
    /// The connection of the member.
    pub connection: ConnectionId,
}

/// Ends a restatement of members: the owner removes the members of this gateway in the
/// shard that were not stated to it again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MembersComplete {
    /// Its number in the sequence.
    pub place: Sequenced,
    /// The fence of the owner to which the members were stated. A later owner that receives
    /// a repetition has not received all of them.
    pub to: Fence,
}

/// Lists the shards in which this gateway may have members. It never had one in any other
/// shard in this incarnation. The owners of those shards, in the map version of the
/// message, do not wait for [`MembersComplete`]; members that join later are sent to them
/// as usual.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoMembersExcept {
    /// The shards in which the gateway may have members.
    pub except: Vec<ShardId>,
}

/// A question to the owner of a shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Query {
    /// Returned with the answer.
    pub id: u64,
    /// The shard, as computed by the gateway.
    pub shard: ShardId,
    /// The fence under which the gateway knows the owner.
    pub fence: Fence,
    /// The question.
    pub what: QueryKind,
}

/// The questions that the owner of a shard answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryKind {
    /// The users that are present in a channel.
    Roster {
        /// The channel.
        key: ChannelKey,
        /// Only users after this one, in order of their ids.
        after: Option<Arc<str>>,
    },
    /// The connections that are present in a channel. Since format 2.
    Members {
        /// The channel.
        key: ChannelKey,
        /// Only connections after this one.
        after: Option<ConnectionId>,
    },
    /// The numbers of users and subscribers of a channel.
    Channel {
        /// The channel.
        key: ChannelKey,
    },
    /// The last event of a cache channel.
    Cached {
        /// The channel.
        key: ChannelKey,
    },
    /// The occupied channels of the shard.
    Channels {
        /// The app of the channels.
        app: AppId,
        /// Only names with this prefix.
        prefix: Arc<str>,
        /// Only names after this one.
        after: Option<ChannelName>,
    },
}

impl QueryKind {
    /// The lowest format that can carry the question.
    pub fn format(&self) -> Format {
        match self {
            Self::Members { .. } => Format::Two,
            Self::Roster { key, .. } | Self::Channel { key } | Self::Cached { key } => {
                key.channel.format()
            }
            Self::Channels { after, .. } => after.as_ref().map_or(Format::One, ChannelName::format),
        }
    }

    /// The channel of the question, if it is about a single one.
    pub fn key(&self) -> Option<&ChannelKey> {
        match self {
            Self::Roster { key, .. }
            | Self::Members { key, .. }
            | Self::Channel { key }
            | Self::Cached { key } => Some(key),
            Self::Channels { .. } => None,
        }
    }
}

/// The answer to a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum QueryAnswer {
    /// To [`QueryKind::Roster`].
    Roster(RosterPage),
    /// To [`QueryKind::Members`].
    Members(MembersPage),
    /// To [`QueryKind::Channel`].
    Channel(ChannelCounts),
    /// To [`QueryKind::Cached`].
    Cached {
        /// The owner's fence.
        fence: Fence,
        /// The last event; `None` if there is none.
        cached: Option<Cached>,
    },
    /// To [`QueryKind::Channels`].
    Channels(ChannelsPage),
}

/// Occupied channels of a shard, in order of their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelsPage {
    /// The owner's fence.
    pub fence: Fence,
    /// Names, each with the number of present users.
    pub channels: Vec<(ChannelName, u32)>,
    /// Whether more channels follow the last one.
    pub more: bool,
    /// Whether the numbers of users include the members of all gateways.
    pub complete: bool,
    /// The number of connections of each channel, where they are counted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub subscribers: Vec<u32>,
}

/// The event that new subscribers of a cache channel receive: the last publication of a
/// backend, for [`CACHE_AGE`](crate::channel::CACHE_AGE).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cached {
    /// Age in milliseconds. Not a time, because the clocks of machines differ.
    pub age_ms: u64,
    /// The publication.
    pub publication: Arc<Publication>,
}

/// The numbers of users and subscribers of a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelCounts {
    /// The owner's fence.
    pub fence: Fence,
    /// Whether any gateway follows the channel, or did a moment ago.
    pub is_followed: bool,
    /// Number of present users.
    pub users: u32,
    /// Whether `users` includes the members of all gateways.
    pub complete: bool,
    /// Number of connections, where they are counted.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub subscribers: u32,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
fn is_zero(count: &u32) -> bool {
    *count == 0
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
fn is_false(word: &bool) -> bool {
    !word
}

impl QueryAnswer {
    /// The fence of the owner that answered.
    pub fn fence(&self) -> Fence {
        match self {
            Self::Roster(page) => page.fence,
            Self::Members(page) => page.fence,
            Self::Channel(attendance) => attendance.fence,
            Self::Cached { fence, .. } => *fence,
            Self::Channels(page) => page.fence,
        }
    }
}

/// Asks for missing entries of a link. The answer is [`Message::Repair`], and
/// [`Reply::Unrepairable`] for entries that the node has dropped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Repair {
    /// The incarnation of the node. Each incarnation numbers its entries from 1.
    pub node: Incarnation,
    /// The missing entries.
    pub spans: Vec<Span>,
    /// The link that has lost them.
    #[serde(default, skip_serializing_if = "LinkKind::is_direct")]
    pub link: LinkKind,
}

/// A link from a node to gateways.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkKind {
    /// To one gateway.
    #[default]
    Direct,
    /// To all gateways.
    Shared,
}

impl LinkKind {
    /// The name of the kind, for metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Direct => "direct",
            Self::Shared => "shared",
        }
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
    fn is_direct(&self) -> bool {
        *self == Self::Direct
    }
}

/// Whether a gateway relies on the shared link of a node. Until it does, the node sends
/// these publications over the direct link as well.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadShared {
    /// The incarnation of the node. Each incarnation has its own shared link.
    pub node: Incarnation,
    /// Rises with each change, so that a late request does not undo a newer one.
    pub version: u64,
    /// Whether the gateway counts the entries of the link and asks for missing ones.
    pub reads: bool,
}

/// Consecutive entries of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The number of the first entry.
    pub first: u64,
    /// The number of entries.
    pub count: u64,
}

impl Span {
    /// The number after the last entry.
    pub fn end(&self) -> u64 {
        self.first.saturating_add(self.count)
    }
}

/// Replies of a node to one gateway, collected like requests.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Replies {
    /// The node that replies.
    pub from: NodeRef,
    /// The incarnation of the gateway that asked.
    pub to: Incarnation,
    /// The version of the sender's map.
    pub map_version: u64,
    /// The answers.
    pub replies: Vec<Reply>,
}

/// One answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// To a publish, a skip or a change of members.
    Published {
        /// The shard it was for.
        shard: ShardId,
        /// The sequence of the request.
        sequence: u64,
        /// The answer.
        result: PublishResult,
    },
    /// To a join.
    Joined {
        /// The version of the join.
        version: u64,
        /// The answer.
        result: JoinResult,
    },
    /// To a leave, unless that wants none.
    Left {
        /// Which leave.
        version: u64,
        /// The answer.
        result: Result<(), Refusal>,
    },
    /// To a request for the map.
    Map {
        /// The changes since the requested version.
        update: MapUpdate,
        /// The namespaces of the node.
        namespaces: Namespaces,
    },
    /// Sent without a request: the interest digest in a beat differs from the owner's. The
    /// gateway joins all its channels of the shard again, and then sends
    /// [`Request::RestateEnd`].
    Restate {
        /// The shard.
        shard: ShardId,
        /// The owner's fence.
        fence: Fence,
    },
    /// To [`Request::Inspect`].
    Inspected {
        /// The id of the question.
        id: u64,
        /// The answer.
        answer: Answer,
    },
    /// To any request of an incarnation that a higher one has replaced.
    Gone {
        /// The higher incarnation.
        newer: Incarnation,
    },
    /// To any request of an incarnation that the cluster has declared dead. The request was
    /// not performed, and the interest of this incarnation is forgotten. The gateway
    /// continues with a higher incarnation.
    DeclaredGone {
        /// The last incarnation that was declared dead.
        through: Incarnation,
    },
    /// To [`Request::NoMembersExcept`].
    Greeted {
        /// The map version of the request.
        map_version: u64,
    },
    /// Sent without a request to gateways that asked for it in a join: the number of
    /// subscribers of a channel.
    Subscribers(Subscribers),
    /// To a query.
    Queried {
        /// The id of the query.
        id: u64,
        /// The answer.
        result: Result<QueryAnswer, Refusal>,
    },
    /// To a [`Request::Repair`] for entries that the node has dropped.
    Unrepairable {
        /// The lowest number that can still be repaired. If there is no link to this
        /// gateway, it is the highest possible number.
        below: u64,
        /// The link.
        #[serde(default, skip_serializing_if = "LinkKind::is_direct")]
        link: LinkKind,
    },
    /// To [`Request::ReadShared`]: the request is in force.
    ReadShared {
        /// The version of the request.
        version: u64,
        /// The number of the next entry of the shared link. All entries below it have been
        /// sent.
        next: u64,
    },
}

/// The recent number of subscribers of a channel at all gateways.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscribers {
    /// The shard.
    pub shard: ShardId,
    /// The owner's fence.
    pub fence: Fence,
    /// The channel.
    pub key: ChannelKey,
    /// Number of connections.
    pub count: u32,
}

/// The result of a publish.
pub type PublishResult = Result<Published, Refusal>;

/// The result of a join.
pub type JoinResult = Result<Joined, Refusal>;

/// A publish that was accepted or skipped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Published {
    /// The publication is in the channel.
    Accepted {
        /// The owner's fence.
        fence: Fence,
        /// The position of the publication.
        position: Position,
        /// The number of processes that hold it.
        copies: u8,
    },
    /// The sequence number is closed without a publication.
    Skipped,
}

/// A join that was accepted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Joined {
    /// The owner's fence.
    pub fence: Fence,
    /// The position of the channel. Everything after it arrives over the link.
    pub position: Position,
    /// The publications that the gateway has missed.
    pub missed: Missed,
    /// The last event, if this is a cache channel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cached: Option<Cached>,
}

/// What was published between the position in a join and the position in its answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Missed {
    /// The publications, without holes. Empty if there were none, or if the join asked for
    /// none. If they end before [`Joined::position`], the gateway joins again from the last
    /// one.
    Publications(Vec<Arc<Publication>>),
    /// They are not available any more.
    Gap(Gap),
}

/// Why a request was refused.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Refusal {
    /// Another node owns the shard, as far as this node knows.
    NotOwner {
        /// The owner.
        owner: NodeRef,
        /// The owner's fence.
        fence: Fence,
    },
    /// An earlier request is missing. The gateway sends its requests again from there.
    OutOfSequence {
        /// The lowest sequence that is missing.
        expected: u64,
    },
    /// The sequence is below an earlier low mark, so its result has been dropped.
    Forgotten,
    /// A limit of the shard is reached.
    Overloaded,
    /// The idempotency key was used for another request.
    IdempotencyMismatch,
    /// The shard cannot remember more idempotency keys.
    IdempotencyFull,
    /// Refused, because the owner has no standby and the namespace requires one.
    NoStandby,
    /// Accepted, but the standby was lost before it was replicated, and the namespace
    /// requires one. Only the owner has the publication.
    #[serde(rename = "unprotected")]
    AcceptedUnreplicated,
    /// The channel has reached its limit of present users.
    RosterFull,
    /// The channel is durable, and the owner cannot write to its disk.
    DiskFull,
}

/// Consecutive entries of a link: `first`, `first + 1`, … A batch without entries is a tail
/// beat: everything below `first` has been sent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Batch {
    /// The sending node.
    pub from: NodeRef,
    /// The incarnation of the gateway that it is for.
    pub to: Incarnation,
    /// The number of the first entry.
    pub first: u64,
    /// Encoded [`Entry`]s.
    pub entries: Vec<Bytes>,
}

/// Consecutive entries of a node's shared link, which all gateways receive.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SharedBatch {
    /// The cluster of the node. Two clusters may use the same subject by mistake.
    pub cluster: ClusterUuid,
    /// The entries. They are for no incarnation in particular, so `to` is zero.
    pub batch: Batch,
}

/// One publication on its way to a gateway. It is encoded once, and shared by the links to
/// all gateways that follow the channel.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Entry {
    /// The channel's shard.
    pub shard: ShardId,
    /// The owner's fence.
    pub fence: Fence,
    /// The channel.
    pub key: ChannelKey,
    /// The channel's epoch.
    pub epoch: Epoch,
    /// The publication.
    pub publication: Arc<Publication>,
}

/// Shows that a node is alive, and finds differences between processes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeBeat {
    /// The node.
    pub from: NodeRef,
    /// Its cluster.
    pub cluster: ClusterUuid,
    /// The version of its map.
    pub map_version: u64,
    /// [`Namespaces::digest`] of its configuration.
    pub namespaces: u64,
    /// The format of its cluster. On the wire, this is the version byte of the message.
    #[serde(skip)]
    pub format: Format,
}

/// Shows that a gateway is alive, and finds differences between its interest and the
/// owner's.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatewayBeat {
    /// The gateway.
    pub from: GatewayRef,
    /// Its cluster.
    pub cluster: ClusterUuid,
    /// The version of its map.
    pub map_version: u64,
    /// [`Namespaces::digest`] of the namespaces that it received.
    pub namespaces: u64,
    /// Number of connected clients.
    pub connections: u32,
    /// Digests for some of the shards. The next beats have the others.
    pub interest: Vec<ShardInterest>,
}

/// A digest of a gateway's interest in one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardInterest {
    /// The shard.
    pub shard: ShardId,
    /// The channels that the gateway follows there.
    pub digest: InterestDigest,
}

/// [`GatewayDeliveries`] in format 1.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GatewayCounts {
    /// The gateway.
    pub from: GatewayRef,
    /// Its cluster.
    pub cluster: ClusterUuid,
    /// Two elements per shard.
    pub counts: Vec<ShardCounts>,
}

/// Delivery figures of a gateway for one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardCounts {
    /// The shard.
    pub shard: ShardId,
    /// The fence of the publications that were counted.
    pub fence: Fence,
    /// Totals since the first publication under this fence, so the next message makes up
    /// for a lost one.
    pub fanout: Fanout,
}

/// How publications were delivered to the connections of a gateway.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fanout {
    /// Sum over publications of the connections that they were written to or queued for.
    pub deliveries: u64,
    /// Sum over publications of the workers that had connections for them.
    pub spreads: u64,
    /// Sum over `spreads` of the fraction of the worker's connections that received the
    /// publication, in millionths.
    pub share_ppm: u64,
    /// Microseconds that workers spent on delivery.
    pub busy_us: u64,
}

impl Fanout {
    /// The sum of both.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            deliveries: self.deliveries.saturating_add(other.deliveries),
            spreads: self.spreads.saturating_add(other.spreads),
            share_ppm: self.share_ppm.saturating_add(other.share_ppm),
            busy_us: self.busy_us.saturating_add(other.busy_us),
        }
    }

    /// The difference to an earlier count.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            deliveries: self.deliveries.saturating_sub(earlier.deliveries),
            spreads: self.spreads.saturating_sub(earlier.spreads),
            share_ppm: self.share_ppm.saturating_sub(earlier.share_ppm),
            busy_us: self.busy_us.saturating_sub(earlier.busy_us),
        }
    }
}

/// A digest of a set of channels, updated one channel at a time by gateway and owner.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InterestDigest {
    /// Number of channels.
    pub count: u32,
    /// The exclusive or of each [`ChannelKey::fingerprint`].
    pub hash: u64,
}

impl InterestDigest {
    /// Adds a channel.
    pub fn insert(&mut self, key: &ChannelKey) {
        self.count += 1;
        self.hash ^= key.fingerprint();
    }

    /// Removes a channel.
    pub fn remove(&mut self, key: &ChannelKey) {
        self.count = self.count.saturating_sub(1);
        self.hash ^= key.fingerprint();
    }
}
