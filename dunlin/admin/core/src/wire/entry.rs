//! An entry of the journal, as nodes store and send it.

use proto::id::{GatewayId, GatewayRef, NodeId, NodeRef};
use proto::inspection::{EventInfo, EventKind};
use proto::time::UnixTime;
use serde::{Deserialize, Serialize};

use crate::wire::messages::Clients;

/// The ways in which shards get a new owner without a planned move.
pub(crate) const TAKEOVERS: [EventKind; 3] = [
    EventKind::StateLost,
    EventKind::FailedOver,
    EventKind::Restored,
];

/// One event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub at: UnixTime,
    pub what: EventDetails,
}

/// What an entry records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventDetails {
    /// A change of members or owners.
    Cluster {
        kind: EventKind,
        from: Option<NodeRef>,
        to: Option<NodeRef>,
        shards: u32,
        /// Of the new owner, after a failure. It is the same at all nodes. Version 0.2.0 has none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        fence: Option<u64>,
    },
    /// The last beat of a node before its failover.
    LastBeat(NodeId),
    /// Another node leads, or none.
    Leader(Option<NodeId>),
    /// After a failure, all shards have two copies again.
    Protected,
    /// A gateway that sends no notices has stopped, or was declared dead.
    GatewayGone(GatewayId),
    /// A gateway has started or ended. The fields are those of its last notice.
    Gateway {
        gateway: GatewayRef,
        rebirths: u64,
        event: GatewayEvent,
        clients: Clients,
    },
    /// Something was not served.
    Outage {
        cause: String,
        lasted_ms: u64,
        is_over: bool,
    },
    /// The recording node has lost the bus, or has it again.
    Bus { node: NodeId, connected: bool },
    /// The token `by` did something: "drained n3". `subject` is the process that it affects.
    Acted {
        by: String,
        did: String,
        subject: String,
    },
}

/// What has happened to a gateway.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GatewayEvent {
    /// It has become ready.
    Started,
    /// It was asked to stop.
    Stopped,
    /// It has fallen silent without that: it has crashed, or has lost NATS.
    Failed,
    /// It had failed, and is back with its clients.
    Returned,
}

impl From<&EventInfo> for Entry {
    fn from(event: &EventInfo) -> Self {
        let EventInfo {
            at,
            kind,
            from,
            to,
            shards,
            version,
        } = event.clone();
        let what = EventDetails::Cluster {
            fence: (TAKEOVERS.contains(&kind) && from.is_some()).then_some(version),
            kind,
            from,
            to,
            shards,
        };
        Self { at, what }
    }
}

impl Entry {
    /// The start of a node.
    pub fn started(at: UnixTime, node: NodeRef) -> Self {
        let what = EventDetails::Cluster {
            kind: EventKind::Started,
            from: None,
            to: Some(node),
            shards: 0,
            fence: None,
        };
        Self { at, what }
    }

    /// Shards have continued at a node from a partial copy. The agreed state does not show this, so
    /// only that node can record it. It is the only loss without a previous owner.
    pub fn partial_copy(at: UnixTime, node: NodeRef, shards: u32) -> Self {
        let what = EventDetails::Cluster {
            kind: EventKind::StateLost,
            from: None,
            to: Some(node),
            shards,
            fence: None,
        };
        Self { at, what }
    }

    pub(crate) fn is_partial_copy(&self) -> bool {
        self.is(EventKind::StateLost)
            && matches!(self.what, EventDetails::Cluster { from: None, .. })
    }

    pub(crate) fn is(&self, wanted: EventKind) -> bool {
        matches!(self.what, EventDetails::Cluster { kind, .. } if kind == wanted)
    }

    /// Whether it comes from notices. Releases without notices cannot read it.
    pub fn is_noticed(&self) -> bool {
        matches!(
            self.what,
            EventDetails::Gateway { .. } | EventDetails::Outage { .. }
        )
    }

    /// For the event of a gateway: its kind, the gateway, and its clients.
    pub(crate) fn of_gateway(&self) -> Option<(GatewayEvent, &GatewayRef, Clients)> {
        match &self.what {
            EventDetails::Gateway {
                gateway,
                event,
                clients,
                ..
            } => Some((*event, gateway, *clients)),
            _ => None,
        }
    }

    /// What identifies the event of a gateway. Each node may know another number of its clients.
    pub(crate) fn without_clients(&self) -> Option<(GatewayEvent, &GatewayRef, u64)> {
        match &self.what {
            EventDetails::Gateway {
                gateway,
                event,
                rebirths,
                ..
            } => Some((*event, gateway, *rebirths)),
            _ => None,
        }
    }

    /// For one of the [`TAKEOVERS`]: its kind, and the owners before and after it.
    pub(crate) fn takeover(&self) -> Option<(EventKind, Option<&NodeRef>, Option<&NodeRef>)> {
        match &self.what {
            EventDetails::Cluster { kind, from, to, .. } if TAKEOVERS.contains(kind) => {
                Some((*kind, from.as_ref(), to.as_ref()))
            }
            _ => None,
        }
    }

    /// The fence with its owner.
    pub(crate) fn fence(&self) -> Option<(u64, &NodeRef)> {
        match &self.what {
            EventDetails::Cluster { fence, to, .. } => fence.zip(to.as_ref()),
            _ => None,
        }
    }

    pub(crate) fn is_failure(&self) -> bool {
        self.is(EventKind::FailedOver) || self.is(EventKind::StateLost)
    }

    pub(crate) fn shards(&self) -> usize {
        match self.what {
            EventDetails::Cluster { shards, .. } => shards as usize,
            _ => 0,
        }
    }

    /// The process that the entry is about; for shards, their previous owner.
    pub(crate) fn subject(&self) -> &str {
        match &self.what {
            EventDetails::Cluster {
                from: Some(from), ..
            } => from.id.as_str(),
            EventDetails::Cluster { .. } => self.receiver(),
            EventDetails::LastBeat(node) | EventDetails::Bus { node, .. } => node.as_str(),
            EventDetails::GatewayGone(gateway) => gateway.as_str(),
            EventDetails::Acted { subject, .. } => subject,
            EventDetails::Gateway { gateway, .. } => gateway.id.as_str(),
            EventDetails::Leader(_) | EventDetails::Protected | EventDetails::Outage { .. } => "",
        }
    }

    /// The new owner of shards.
    pub(crate) fn receiver(&self) -> &str {
        match &self.what {
            EventDetails::Cluster { to: Some(to), .. } => to.id.as_str(),
            _ => "",
        }
    }
}
