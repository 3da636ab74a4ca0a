//! What gateways ask of nodes.

use serde::ser::SerializeStruct;
use serde::{Deserialize, Serialize, Serializer};

use super::{CopyRevocations, Query, ReadShared, Repair};
use crate::channel::ChannelKey;
use crate::compat::PublishWire;
use crate::content::Content;
use crate::id::{ConnectionId, GatewayRef};
use crate::inspection::Question;
use crate::position::Position;
use crate::presence::Member;
use crate::revocation::Revocation;
use crate::shard::{Fence, ShardId};
use crate::time::UnixTime;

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
    Skip(SequenceNumber),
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
    /// Ask for the revocations of users, and for a lease on them.
    #[serde(rename = "standings")]
    Revocations(CopyRevocations),
    /// Format 4: renew many such leases.
    Renew(super::RenewLeases),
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
            Self::Revocations(copy) => Some(copy.fence),
            Self::Map { .. }
            | Self::Inspect { .. }
            | Self::Repair(_)
            | Self::NoMembersExcept(_)
            | Self::Renew(_)
            | Self::ReadShared(_) => None,
        }
    }
}

/// The number of a request in the sequence from one gateway to one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceNumber {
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
    pub place: SequenceNumber,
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
    pub place: SequenceNumber,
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
    /// Appends [`Body::Clear`](crate::publication::Body::Clear). Since format 2.
    ClearHistory,
    /// Changes the revocation state of the channel's user. Since format 3.
    Revoke(Revocation),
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
#[derive(Debug, Clone, PartialEq, Deserialize)]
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
    /// Whether the gateway receives [`Reply::Subscribers`](super::Reply::Subscribers) for this channel. It then also
    /// keeps `count` up to date, in connections.
    #[serde(default)]
    pub is_counted: bool,
    /// Format 4: the most [content](super::Joined::content_bytes) that the answer may have.
    #[serde(default)]
    pub bytes_max: Option<u32>,
    /// Format 4: whether a client with a token or a signature waits for the channel.
    #[serde(default)]
    pub is_signed: bool,
    /// Format 4: the gateway's members that are [counted](crate::presence::MemberKind::Counted).
    #[serde(default)]
    pub counted: u32,
}

/// Fields are encoded by position, so only trailing ones can be omitted.
impl Serialize for Join {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let is_set = [
            self.is_counted,
            self.bytes_max.is_some(),
            self.is_signed,
            self.counted > 0,
        ];
        let further = is_set.iter().rposition(|it| *it).map_or(0, |at| at + 1);
        let mut fields = to.serialize_struct("Join", 6 + further)?;
        fields.serialize_field("shard", &self.shard)?;
        fields.serialize_field("fence", &self.fence)?;
        fields.serialize_field("key", &self.key)?;
        fields.serialize_field("count", &self.count)?;
        fields.serialize_field("since", &self.since)?;
        fields.serialize_field("version", &self.version)?;
        if further > 0 {
            fields.serialize_field("is_counted", &self.is_counted)?;
        }
        if further > 1 {
            fields.serialize_field("bytes_max", &self.bytes_max)?;
        }
        if further > 2 {
            fields.serialize_field("is_signed", &self.is_signed)?;
        }
        if further > 3 {
            fields.serialize_field("counted", &self.counted)?;
        }
        fields.end()
    }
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
    pub place: SequenceNumber,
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
    pub place: SequenceNumber,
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
    pub place: SequenceNumber,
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

#[expect(clippy::trivially_copy_pass_by_ref, reason = "as serde calls it")]
fn is_false(word: &bool) -> bool {
    !word
}
