//! The subjects of the bus. Their number depends on the number of gateways and nodes, never
//! on the number of channels.

use std::fmt;
use std::str::FromStr;

use crate::id::{GatewayId, InvalidId, NodeId};

/// The part of a subject after the name of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Address {
    /// Requests to a node, and reports about its shards.
    Node(NodeId),
    /// Link batches to a gateway.
    Gateway(GatewayId),
    /// Replies to a gateway's requests.
    Inbox(GatewayId),
    /// Beats of all nodes, to all gateways and nodes.
    NodeBeats,
    /// Beats of all gateways, to all nodes.
    GatewayBeats,
    /// Changes of the shard map, to all gateways.
    Map,
    /// Publications that go to all gateways.
    Shared,
    /// Requests for stats, from processes with an open dashboard to all processes.
    Watch,
    /// Stats and results of orders, to the processes that have requested them.
    Stats,
    /// Orders of operators, and events, from nodes to all processes.
    Orders,
}

/// A full subject: `dunlin.<cluster>.<address>`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Subject {
    /// The name of the cluster. Several clusters can share a bus.
    pub cluster: ClusterName,
    /// The rest of the subject.
    pub address: Address,
}

/// The name of a cluster. It is a part of subjects, so the same characters are allowed as
/// in process ids.
pub type ClusterName = NodeId;

/// Why a text is not a subject.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidSubject {
    /// It does not have the form `dunlin.<cluster>.<address>`.
    #[error("{0:?} is not a Dunlin subject")]
    Unknown(String),
    /// The name of the cluster or of the process is not valid.
    #[error(transparent)]
    Id(#[from] InvalidId),
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "dunlin.{}.", self.cluster)?;
        match &self.address {
            Address::Node(id) => write!(f, "node.{id}"),
            Address::Gateway(id) => write!(f, "gw.{id}"),
            Address::Inbox(id) => write!(f, "inbox.{id}"),
            Address::NodeBeats => f.write_str("beat.node"),
            Address::GatewayBeats => f.write_str("beat.gw"),
            Address::Map => f.write_str("map"),
            Address::Shared => f.write_str("shared"),
            Address::Watch => f.write_str("admin.watch"),
            Address::Stats => f.write_str("admin.vitals"),
            Address::Orders => f.write_str("admin.orders"),
        }
    }
}

impl FromStr for Subject {
    type Err = InvalidSubject;

    fn from_str(text: &str) -> Result<Self, InvalidSubject> {
        let tokens: Vec<&str> = text.split('.').collect();
        let ["dunlin", cluster, ref address @ ..] = tokens[..] else {
            return Err(InvalidSubject::Unknown(text.into()));
        };
        let address = match *address {
            ["node", id] => Address::Node(id.parse()?),
            ["gw", id] => Address::Gateway(id.parse()?),
            ["inbox", id] => Address::Inbox(id.parse()?),
            ["beat", "node"] => Address::NodeBeats,
            ["beat", "gw"] => Address::GatewayBeats,
            ["map"] => Address::Map,
            ["shared"] => Address::Shared,
            ["admin", "watch"] => Address::Watch,
            ["admin", "vitals"] => Address::Stats,
            ["admin", "orders"] => Address::Orders,
            _ => return Err(InvalidSubject::Unknown(text.into())),
        };
        Ok(Self {
            cluster: cluster.parse()?,
            address,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subjects_round_trip() {
        for text in [
            "dunlin.c.node.n1",
            "dunlin.c.gw.g-1",
            "dunlin.c.inbox.g-1",
            "dunlin.c.beat.node",
            "dunlin.c.beat.gw",
            "dunlin.c.map",
            "dunlin.c.shared",
            "dunlin.c.admin.watch",
            "dunlin.c.admin.vitals",
            "dunlin.c.admin.orders",
        ] {
            assert_eq!(text.parse::<Subject>().unwrap().to_string(), text);
        }
        for text in [
            "",
            "dunlin",
            "dunlin.c.node",
            "dunlin.c.node.",
            "x.c.node.n",
            "dunlin.c.beat.x",
            "dunlin.c.gw.a.b",
        ] {
            assert!(text.parse::<Subject>().is_err(), "{text:?}");
        }
    }
}
