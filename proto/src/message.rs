//! The messages between gateways and nodes.
//!
//! A gateway sends [`Requests`] to a node and receives [`Replies`]. Replies are matched by
//! content: a publish by shard and sequence, a join by its interest version. A batch of
//! requests is therefore not a unit: a request that has to wait does not delay the replies
//! to the others, and a repeated request gets the same reply as the first. Publications
//! arrive over the link, as entries of a [`Batch`].

mod beats;
mod links;
mod queries;
mod reading;
mod replies;
mod requests;
mod revocations;

use serde::{Deserialize, Serialize};

use crate::deliveries::GatewayDeliveries;
use crate::shard::MapUpdate;

pub use beats::*;
pub use links::*;
pub use queries::*;
pub use reading::*;
pub use replies::*;
pub use requests::*;
pub use revocations::*;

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
    /// Gateway to all nodes, or with digests to one.
    GatewayBeat(GatewayBeat),
    /// Gateway to the owner of the shards. Gateways of 0.2.0 send it to all nodes.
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
