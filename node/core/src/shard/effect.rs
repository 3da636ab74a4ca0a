//! What a shard decides, and what its node does about it.
//!
//! ```text
//!                  Decision                 Effect   ┌▶ ToEgress ─────▶ gateways
//!   Shard::handle ─────────▶ Shard::gate ────────────┼▶ ToReplicator ─▶ standbys, Raft
//!                     holds it until every standby   ├▶ ToWorker
//!                     that counts has confirmed      └▶ Count
//! ```
//!
//! A shard returns only decisions, and only the gate turns a decision into an
//! effect. So no gateway can learn of a change that its standbys lack.

use std::sync::Arc;
use std::time::Duration;

use proto::id::{AppId, GatewayRef, NodeRef};
use proto::message::{Entry, Published, ReadShared, Refusal, Repair, Reply};
use proto::namespace::Standby;
use proto::shard::{Fence, ShardId};

use super::interest::Recipients;
use super::record::Changes;
use crate::disk;
use crate::feed::{Demand, FeedItem};
use crate::webhooks::Offer;

/// What a shard wants to be done, in this order.
#[derive(Debug, Clone, PartialEq)]
pub enum Decision {
    /// Put a publication on the links of these gateways. Each publication causes
    /// one such decision, even without recipients.
    Deliver {
        /// All publications share this list until interest changes.
        to: Recipients,
        /// One copy goes to all gateways, instead of one to each of these.
        is_wide: bool,
        /// The publication.
        entry: Entry,
    },
    /// Answer a gateway.
    Reply {
        /// The gateway.
        to: GatewayRef,
        /// The answer.
        reply: Reply,
    },
    /// Answer a gateway that its publication was accepted. The gate adds how many
    /// processes hold the publication.
    Acknowledge {
        /// The gateway.
        to: GatewayRef,
        /// The answer.
        reply: Reply,
        /// Whether one process is enough.
        allows_one_copy: bool,
    },
    /// Deliver a webhook.
    Offer(Offer),
    /// Count something.
    Count(Count),
}

/// What a node has to do, by the part that does it. Effects for one part are
/// performed in order.
#[derive(Debug, Clone, PartialEq)]
pub enum Effect {
    /// For the egress, which sends messages to gateways.
    Egress(ToEgress),
    /// For the replicator, which talks to other nodes.
    Replicator(ToReplicator),
    /// For the worker that drives the shard.
    Worker(ToWorker),
    /// For the metrics.
    Count(Count),
}

/// What the egress has to do.
#[derive(Debug, Clone, PartialEq)]
pub enum ToEgress {
    /// Put a publication on the links of these gateways.
    Deliver {
        /// The gateways.
        to: Recipients,
        /// One copy goes to all gateways, instead of one to each of these.
        is_wide: bool,
        /// The publication.
        entry: Entry,
    },
    /// Answer a gateway.
    Reply {
        /// The gateway.
        to: GatewayRef,
        /// The answer.
        reply: Reply,
    },
    /// Perform these effects in order, but only while the leases hold. Without
    /// effects, it only replaces the leases on which earlier ones depend.
    Leased(Leased),
    /// A gateway relies on the shared link of this node from now on, or no longer does.
    ReadShared {
        /// The gateway.
        to: GatewayRef,
        /// Its request.
        request: ReadShared,
    },
    /// Send a gateway again what its link has lost.
    Repair {
        /// The gateway.
        to: GatewayRef,
        /// The lost messages.
        repair: Repair,
    },
    /// End the link to a gateway that has been silent for too long.
    Forget(GatewayRef),
    /// Drop what still waits for a lease of this shard: the node has stopped
    /// serving it.
    Stopped(ShardId),
    /// Tell the new owner of a shard that it may begin, after everything that this
    /// node decided as the owner.
    Release {
        /// The new owner.
        to: NodeRef,
        /// The records that say so.
        part: Changes,
    },
}

/// What the replicator has to do.
#[derive(Debug, Clone, PartialEq)]
pub enum ToReplicator {
    /// Send changes to a standby.
    Replicate {
        /// The standby.
        to: NodeRef,
        /// The changes.
        part: Changes,
    },
    /// Propose which standbys are in sync.
    Propose(Proposal),
    /// Propose [`Command::KeepLogs`](crate::cluster::Command::KeepLogs).
    KeepLogs,
}

/// What the worker of a shard has to note.
#[derive(Debug, Clone, PartialEq)]
pub enum ToWorker {
    /// Begin or end to listen to a channel of the external source.
    Demand(Demand),
    /// The shard holds too much to take this message of the feed.
    Dropped(FeedItem),
    /// Give a job to the dispatcher of webhooks.
    Offer(Offer),
    /// Append an entry to the log, and return the receipt when it is on disk.
    Write(disk::Entry, disk::Receipt),
    /// The node serves a shard from now on.
    Started(ShardId),
    /// A shard has begun without its earlier state, which may have had revocations.
    RevocationsUnknown,
    /// The node no longer serves a shard.
    Stopped(ShardId),
    /// The next owner of a stopped shard has all that this one has published.
    Released(ShardId),
    /// A gateway has been silent for too long.
    Forget(GatewayRef),
}

/// Something that metrics count.
#[derive(Debug, Clone, PartialEq)]
pub enum Count {
    /// A request of this app was refused for lack of memory.
    MemoryRefused(AppId),
    /// A restatement of interest has ended a difference.
    InterestHealed,
    /// A new owner knows all members of its presence channels, after this time.
    PresenceConverged(Duration),
    /// A publish was repeated with its idempotency key, and got the first result.
    PublishRepeated,
    /// A publish was refused because of its idempotency key: the key was used for
    /// another request, or (`full`) could not be remembered.
    KeyRefused {
        /// There was no room for the key.
        full: bool,
    },
    /// A request named a shard that does not exist: its sender does not have the
    /// map of this cluster.
    Unroutable,
}

/// Effects that a node may perform only while it is the owner of a shard.
#[derive(Debug, Clone, PartialEq)]
pub struct Leased {
    /// The shard.
    pub shard: ShardId,
    /// The fence under which this node owns the shard.
    pub fence: Fence,
    /// The standbys whose leases are required, in addition to the leader's.
    pub standbys: Arc<[NodeRef]>,
    /// The effects.
    pub effects: Vec<ToEgress>,
}

/// The standbys that an owner wants to be recorded as in sync.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// The shard.
    pub shard: ShardId,
    /// The proposal is void under another fence.
    pub fence: Fence,
    /// The proposal is void if the shard's replicas have another version.
    pub version: u64,
    /// The standbys.
    pub in_sync: Vec<NodeRef>,
}

impl Decision {
    /// Answers a request. `standby` is the rule of its channel, which decides whether the gate adds
    /// the number of copies to an accepted publication.
    pub(super) fn answer(to: GatewayRef, reply: Reply, standby: Standby) -> Self {
        if standby == Standby::None || !matches!(reply, Reply::Published { result: Ok(_), .. }) {
            return Self::Reply { to, reply };
        }
        Self::Acknowledge {
            to,
            reply,
            allows_one_copy: standby != Standby::Require,
        }
    }

    /// The effect of a decision that this many processes have confirmed.
    pub(super) fn confirmed_by(self, copies: u8) -> Effect {
        match self {
            Self::Deliver { to, is_wide, entry } => {
                Effect::Egress(ToEgress::Deliver { to, is_wide, entry })
            }
            Self::Reply { to, reply } => Effect::Egress(ToEgress::Reply { to, reply }),
            Self::Acknowledge {
                to,
                mut reply,
                allows_one_copy,
            } => {
                acknowledge(&mut reply, copies, allows_one_copy);
                Effect::Egress(ToEgress::Reply { to, reply })
            }
            Self::Offer(offer) => Effect::Worker(ToWorker::Offer(offer)),
            Self::Count(count) => Effect::Count(count),
        }
    }
}

/// Adds to an acknowledgement how many processes hold the publication. If that is
/// too few, the acknowledgement becomes a refusal.
fn acknowledge(reply: &mut Reply, count: u8, allows_one_copy: bool) {
    if let Reply::Published { result, .. } = reply
        && let Ok(Published::Accepted { copies, .. }) = result
    {
        *copies = count;
        if count < 2 && !allows_one_copy {
            *result = Err(Refusal::AcceptedUnreplicated);
        }
    }
}
