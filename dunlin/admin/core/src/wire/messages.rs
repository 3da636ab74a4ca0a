//! The messages of the subjects `admin.watch`, `admin.stats` and `admin.orders`.
//!
//! They are JSON, after a [header](proto::codec::encode_json). Receivers ignore unknown members and
//! messages, and give missing figures the value zero, so that processes of different releases
//! understand each other.

use apps_core::{Envelope, Page};
use proto::channel::ChannelKey;
use proto::condition::Depth;
use proto::id::{GatewayId, GatewayRef, NodeId};
use proto::time::UnixTime;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::entry::{Entry, EventDetails, GatewayEvent};
use super::stats::{GatewayStats, NodeStats};

/// Most channels whose delays a gateway measures.
pub const TRACED_MAX: usize = 32;
/// What arrives on one of these subjects.
pub trait Relayed: DeserializeOwned {
    /// `false`: it only asks for figures, or answers a question.
    fn changes_state(&self) -> bool;
}

impl Relayed for WatchMessage {
    fn changes_state(&self) -> bool {
        !matches!(self, Self::Watch(_))
    }
}

impl Relayed for AdminMessage {
    fn changes_state(&self) -> bool {
        true
    }
}

impl Relayed for Report {
    fn changes_state(&self) -> bool {
        false
    }
}

impl Relayed for crate::wire::admin_request::Fragment {
    fn changes_state(&self) -> bool {
        false
    }
}

/// A message on `admin.watch`.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum WatchMessage {
    Apps(Envelope),
    Notice {
        notice: Notice,
    },
    Load(proto::load::Announcement),
    /// From a gateway, after any text. Version 0.1.0 would take an object for a `Watch`.
    Inquiry(String, crate::wire::admin_request::Request),
    Watch(Watch),
}

/// What nodes must know of a process without a viewer, to record it as an event. A process
/// sends it when it changes. A release that does not know it answers with stats for some seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Notice {
    /// The name of the process.
    pub from: String,
    /// The summary of the condition by which it does not serve.
    pub outage: Option<Outage>,
    /// `None` from a node, and from a gateway that has not been ready yet.
    pub gateway: Option<GatewayNotice>,
}

/// Something is not served.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    pub depth: Depth,
    /// A sentence without its full stop.
    pub summary: String,
    pub lasted_s: u64,
}

/// What is lost if a gateway ends now.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GatewayNotice {
    /// With the incarnation of its start.
    pub gateway: GatewayRef,
    /// Times that the cluster has declared it dead, although it was not.
    pub rebirths: u64,
    /// Whether it has become ready in the last seconds.
    pub is_new: bool,
    /// Whether it was asked to stop.
    pub stops: bool,
    pub clients: Clients,
}

impl GatewayNotice {
    pub(crate) fn event(&self, event: GatewayEvent) -> EventDetails {
        EventDetails::Gateway {
            gateway: self.gateway.clone(),
            rebirths: self.rebirths,
            event,
            clients: self.clients,
        }
    }
}

/// The clients of a gateway.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Clients {
    pub all: u32,
    /// Those with a subscription that they cannot resume.
    pub plain: u32,
    /// Times that clients have missed messages in the last hour.
    pub losses: u32,
    /// Those of the losses that were [resets](super::stats::ClientProblems::gaps_reset). Version 0.2.0 does not report it.
    #[serde(skip_serializing_if = "is_zero")]
    pub resets: u32,
    /// Gaps in the last hour that answered the cursor of a client, and are not among the losses.
    #[serde(skip_serializing_if = "is_zero")]
    pub resume_gaps: u32,
    /// Seconds from the announcement of a stop until the last of them is disconnected. Only a gateway
    /// that stops reports it, and not in version 0.2.0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leave_within_s: Option<u32>,
}

pub(super) fn is_zero(number: &u32) -> bool {
    *number == 0
}

/// A request for stats, repeated once a second while a dashboard is open.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Watch {
    /// The sender has no stats yet, so processes answer at once.
    pub first: bool,
    /// Channels whose delays the gateways should measure, the most important first.
    pub channels: Vec<ChannelKey>,
}

/// A message for the processes that watch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// The stats of a node.
    Node(NodeId, NodeStats),
    /// The stats of a gateway.
    Gateway(GatewayId, GatewayStats),
    /// A gateway has carried out an order, or failed to.
    Done { id: u64, error: Option<String> },
}

/// A message that only nodes may send.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AdminMessage {
    /// A part of the catalog of apps, for gateways.
    Apps(Page),
    /// One gateway has to do something, and to answer with [`Report::Done`].
    Do {
        id: u64,
        gateway: GatewayId,
        task: Task,
    },
    /// Some processes have to do something, and to reply with its result.
    #[serde(rename = "errand")]
    AdminRequest(crate::wire::admin_request::Request),
    /// An operator has acted. All processes record it.
    Record(Entry),
    /// A node has started, and asks another one for the events of its absence.
    Recall {
        by: NodeId,
        from: NodeId,
        after: UnixTime,
        before: UnixTime,
        /// Whether it reads the events of gateways and outages.
        #[serde(default)]
        reads_notices: bool,
        /// Whether it recognises the failures that it already has.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        reads_fences: bool,
    },
    /// The answer to `Recall`.
    Recalled { to: NodeId, entries: Vec<Entry> },
}

/// What a gateway does for an operator.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Task {
    /// Disconnect all clients and stop.
    Drain,
    /// Close the connections of the user with this channel, at all gateways.
    Disconnect(ChannelKey),
}

#[cfg(test)]
mod tests {
    use proto::format::Format;

    use super::*;
    use apps_core::FromGateway;

    #[test]
    fn stats_of_another_release_are_understood() {
        let text = r#"{"gateway":["g1",{"clients":7,"later":true,"last_hour":{"limited":2}}]}"#;
        let Report::Gateway(name, stats) = serde_json::from_str(text).unwrap() else {
            panic!("stats of a gateway");
        };
        assert_eq!(
            (name.as_str(), stats.clients, stats.last_hour.limited),
            ("g1", 7, 2)
        );
        assert_eq!(stats.process.format, 1);
    }

    #[test]
    fn a_node_of_an_earlier_release_reports_no_memory() {
        let stats: NodeStats = serde_json::from_str(r#"{"is_paused":true}"#).unwrap();
        assert_eq!((stats.is_paused, stats.memory), (true, None));
    }

    #[test]
    fn the_form_of_an_order_is_fixed() {
        let gateway = "g1".parse().unwrap();
        let order = AdminMessage::Do {
            id: 7,
            gateway,
            task: Task::Drain,
        };
        let text = r#"{"do":{"id":7,"gateway":"g1","task":"drain"}}"#;
        assert_eq!(serde_json::to_string(&order).unwrap(), text);
    }

    #[test]
    fn messages_of_gateways_are_no_requests_for_stats_in_either_format() {
        let message = FromGateway::Declare("a".parse().unwrap(), None);
        for (format, text) in [
            (Format::One, r#"[{"declare":["a",null]}]"#),
            (Format::Two, r#"{"apps":{"declare":["a",null]}}"#),
        ] {
            let envelope = Envelope::new(format, message.clone());
            assert_eq!(serde_json::to_string(&envelope).unwrap(), text);
            let Ok(WatchMessage::Apps(envelope)) = serde_json::from_str(text) else {
                panic!("a message about apps: {text}");
            };
            assert_eq!(envelope.open(), message);
        }
        let load = r#"{"load":{"gateway":"g1","uptime_ms":1,"clients":2,"capacity":3,"arrivals":4,"state":"serving","sheds":false}}"#;
        let Ok(WatchMessage::Load(announcement)) = serde_json::from_str(load) else {
            panic!("the load of a gateway: {load}");
        };
        assert_eq!(serde_json::to_string(&announcement).unwrap(), load);
        let watch = serde_json::from_str(r#"{"first":true,"channels":[]}"#);
        assert!(matches!(watch, Ok(WatchMessage::Watch(_))));
    }
}
