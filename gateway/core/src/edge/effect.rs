//! The effects of the edge.

use proto::channel::ChannelKey;
use proto::deliveries::GatewayDeliveries;
use proto::error::ErrorCode;
use proto::id::{ClusterUuid, Incarnation, NodeId};
use proto::inspection;
use proto::message::{GatewayBeat, LinkKind, QueryAnswer, Request};

use crate::prober;
use crate::step::Step;
use crate::uplink::{Answer, Ticket};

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
    /// Send such a beat, with digests, to the owner of their shards.
    Digests(NodeId, GatewayBeat),
    /// Report deliveries to the owner of their shards.
    Counts(NodeId, GatewayDeliveries),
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
        /// Whether channels wait for it. A node that has stopped as planned owns no shard.
        is_awaited: bool,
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
    /// A channel has more members than a list can have, and its app has not expected that.
    ListExceeded(ChannelKey),
    /// Log and count: this gateway was declared dead, and continues under a new
    /// incarnation. Requests that have not been sent yet must be dropped.
    Reborn {
        /// The new incarnation.
        incarnation: Incarnation,
    },
    /// The nodes are not the cluster that this gateway knows, so it has to start again.
    ClusterReplaced(super::ClusterChange),
    /// End: another process has this gateway's id and a higher incarnation.
    Superseded {
        /// The incarnation of the other process.
        newer: Incarnation,
    },
}
