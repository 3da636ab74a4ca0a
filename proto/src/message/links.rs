//! What travels on a link, and the requests that repair it.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::channel::ChannelKey;
use crate::id::{ClusterUuid, Incarnation, NodeRef};
use crate::position::Epoch;
use crate::publication::Publication;
use crate::shard::{Fence, ShardId};

/// Asks for missing entries of a link. The answer is [`Message::Repair`](super::Message::Repair), and
/// [`Reply::Unrepairable`](super::Reply::Unrepairable) for entries that the node has dropped.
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
    pub(super) fn is_direct(&self) -> bool {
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
    #[serde(deserialize_with = "crate::shared::value")]
    pub publication: Arc<Publication>,
}
