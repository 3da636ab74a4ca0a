//! What nodes answer to requests.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{CachedEvent, LinkKind, QueryAnswer, RevocationChanges};
use crate::channel::ChannelKey;
use crate::id::{Incarnation, NodeRef};
use crate::inspection::Answer;
use crate::namespace::Namespaces;
use crate::position::{Gap, Position};
use crate::publication::Publication;
use crate::shard::{Fence, MapUpdate, ShardId};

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
    /// [`Request::RestateEnd`](super::Request::RestateEnd).
    Restate {
        /// The shard.
        shard: ShardId,
        /// The owner's fence.
        fence: Fence,
    },
    /// To [`Request::Inspect`](super::Request::Inspect).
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
    /// To [`Request::NoMembersExcept`](super::Request::NoMembersExcept).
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
    /// To a [`Request::Repair`](super::Request::Repair) for entries that the node has dropped.
    Unrepairable {
        /// The lowest number that can still be repaired. If there is no link to this
        /// gateway, it is the highest possible number.
        below: u64,
        /// The link.
        #[serde(default, skip_serializing_if = "LinkKind::is_direct")]
        link: LinkKind,
    },
    /// To [`Request::ReadShared`](super::Request::ReadShared): the request is in force.
    ReadShared {
        /// The version of the request.
        version: u64,
        /// The number of the next entry of the shared link. All entries below it have been
        /// sent.
        next: u64,
    },
    /// To [`Request::Revocations`](super::Request::Revocations), or after a change.
    #[serde(rename = "standings")]
    Revocations(RevocationChanges),
    /// To [`Request::Renew`](super::Request::Renew).
    Renewed(super::RenewedLeases),
    /// Format 4: the members of a channel that exceeds its list, or just did.
    Attendance(Attendance),
}

/// The numbers of members in a channel. The owner sends them to all its gateways.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attendance {
    /// The owner's fence.
    pub fence: Fence,
    /// The channel.
    pub key: ChannelKey,
    /// The users in the list, or its connections where each is listed.
    pub listed: u32,
    /// The connections beyond it. 0: the channel is within its list again.
    pub counted: u32,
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
    pub missed: MissedPublications,
    /// The last event, if this is a cache channel.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cached: Option<CachedEvent>,
}

impl Joined {
    /// The approximate size of its publications.
    pub fn content_bytes(&self) -> usize {
        let missed = match &self.missed {
            MissedPublications::Publications(publications) => &publications[..],
            MissedPublications::Gap(_) => &[],
        };
        let cached = self.cached.iter().map(|cached| &cached.publication);
        missed.iter().chain(cached).map(|it| it.bytes()).sum()
    }
}

/// What was published between the position in a join and the position in its answer.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MissedPublications {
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
    /// The shard has no room for the revocation state of another user of this app. Since format 3.
    #[serde(rename = "standings_full")]
    RevocationsFull,
    /// The answer to a join or a query has more content than the request allows. A join is
    /// registered all the same. Since format 4.
    TooLarge {
        /// The bytes of that content.
        bytes: u32,
    },
}
