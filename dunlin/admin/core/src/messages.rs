//! The messages of the subjects `admin.watch`, `admin.vitals` and `admin.orders`.
//!
//! They are JSON. Receivers ignore unknown members and messages, and give missing figures
//! the value zero, so that processes of different releases understand each other.

use std::collections::BTreeMap;

use apps_core::{Envelope, Page};
use proto::channel::ChannelKey;
use proto::format::Format;
use proto::id::{AppId, GatewayId, NodeId};
use proto::inspection::BusyChannel;
use proto::time::UnixTime;
use proto::timing::Timing;
use serde::{Deserialize, Serialize};

use crate::journal::Entry;

/// Most channels whose delays a gateway measures.
pub const TRACED_MAX: usize = 32;
/// Most busy channels in the vitals of a node.
pub const BUSY_MAX: usize = 8;
/// Most apps in the vitals of a gateway.
pub const APPS_MAX: usize = 16;

/// A message on `admin.watch`.
#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub enum ToAll {
    Apps(Envelope),
    Watch(Watch),
}

/// A request for vitals, repeated once a second while a dashboard is open.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Watch {
    /// The sender has no vitals yet, so processes answer at once.
    pub first: bool,
    /// Channels whose delays the gateways should measure, the most important first.
    pub channels: Vec<ChannelKey>,
}

/// A message for the processes that watch.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Report {
    /// The vitals of a node.
    Node(NodeId, NodeVitals),
    /// The vitals of a gateway.
    Gateway(GatewayId, GatewayVitals),
    /// A gateway has carried out an order, or failed to.
    Done { id: u64, error: Option<String> },
}

/// A message that only nodes may send.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// A part of the catalog of apps, for gateways.
    Apps(Page),
    /// One gateway has to do something, and to answer with [`Report::Done`].
    Do {
        id: u64,
        gateway: GatewayId,
        task: Task,
    },
    /// An operator has acted. All processes record it.
    Record(Entry),
    /// A node has started, and asks another one for the events of its absence.
    Recall {
        by: NodeId,
        from: NodeId,
        after: UnixTime,
        before: UnixTime,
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

/// One value for every ten seconds of the last 15 minutes, the latest last.
pub type Trend = Vec<u32>;

/// What all processes report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Process {
    pub version: String,
    /// The highest format that it reads. A number, because later versions have more formats.
    pub format: u8,
    /// The address of its dashboard, as it is bound.
    pub admin: String,
    /// 100 is one core.
    pub cpu_percent: u32,
    pub memory_mb: u32,
}

impl Default for Process {
    fn default() -> Self {
        Self {
            version: String::new(),
            format: Format::One.into(),
            admin: String::new(),
            cpu_percent: 0,
            memory_mb: 0,
        }
    }
}

/// What a node reports. Rates and delays cover the last ten seconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeVitals {
    pub process: Process,
    pub published_per_s: f32,
    /// Time until a standby confirms. `None` without publications.
    pub standby_p99_us: Option<u32>,
    pub standby_mean_us: Option<u32>,
    /// Whether its shards have waited for a lease during most of the last second.
    pub is_paused: bool,
    /// Whether it has no connection to the Redis of Mastodon.
    pub lacks_redis: bool,
    /// Webhook jobs that were given up, and wait for an operator.
    pub jobs_failed: u64,
    /// Whether the last request to any webhook endpoint has failed.
    pub webhooks_fail: bool,
    /// For each shard number a digit of base 36: the number of bits of its publications in ten
    /// seconds. Ends with the last shard that has any.
    pub loads: String,
    pub busy: Vec<BusyChannel>,
    pub published_trend: Trend,
    pub standby_trend: Trend,
    /// Of the whole cluster.
    pub one_copy_trend: Trend,
    /// `None` from a release without a memory budget.
    pub memory: Option<MemoryVitals>,
}

/// The memory of a node's shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MemoryVitals {
    /// 0: there is no budget.
    pub budget_bytes: u64,
    /// By kind, as in `dunlin_memory_used_bytes`. Kinds without bytes are left out.
    pub used_bytes: BTreeMap<String, u64>,
    /// The part that cannot be evicted.
    pub pinned_bytes: u64,
    /// In the last ten minutes.
    pub evicted_bytes: u64,
    /// In the last ten seconds, for the memory of this node or of a standby.
    pub refusals: u64,
    /// The app with the most history that can be evicted.
    pub most_evictable: Option<AppId>,
    /// The app with the most pinned bytes, and its largest kind.
    pub most_pinned: Option<(AppId, String)>,
}

/// What a gateway reports. Rates and delays cover the last ten seconds.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayVitals {
    pub process: Process,
    pub apps: Vec<AppId>,
    pub drains: bool,
    /// Whether its last query to the PostgreSQL of Mastodon has failed.
    pub lacks_postgres: bool,
    pub clients: u32,
    pub delivered_per_s: f32,
    /// From accepting a publication until its last write. `None` without deliveries.
    pub delay_p99_us: Option<u32>,
    pub waiting_bytes: u64,
    pub last_hour: Troubles,
    /// The channel of the latest gap.
    pub gap_in: Option<ChannelKey>,
    /// Of the requested channels, since the previous report.
    pub timings: Vec<(ChannelKey, Timing)>,
    pub clients_trend: Trend,
    pub delay_trend: Trend,
}

/// How often clients of a gateway had trouble.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Troubles {
    /// A client read too slowly.
    pub slow_clients: u32,
    /// An operation exceeded a limit.
    pub limited: u32,
    /// A client resumed after its position had left the history.
    pub late_resumes: u32,
    /// A channel with subscribers lost its state.
    pub gaps_reset: u32,
    /// The gateway missed publications that could not be repaired.
    pub gaps_expired: u32,
}

#[cfg(test)]
mod tests {
    use super::*;
    use apps_core::FromGateway;

    #[test]
    fn vitals_of_another_release_are_understood() {
        let text = r#"{"gateway":["g1",{"clients":7,"later":true,"last_hour":{"limited":2}}]}"#;
        let Report::Gateway(name, vitals) = serde_json::from_str(text).unwrap() else {
            panic!("vitals of a gateway");
        };
        assert_eq!(
            (name.as_str(), vitals.clients, vitals.last_hour.limited),
            ("g1", 7, 2)
        );
        assert_eq!(vitals.process.format, 1);
    }

    #[test]
    fn a_node_of_an_earlier_release_reports_no_memory() {
        let vitals: NodeVitals = serde_json::from_str(r#"{"is_paused":true}"#).unwrap();
        assert_eq!((vitals.is_paused, vitals.memory), (true, None));
    }

    #[test]
    fn the_form_of_an_order_is_fixed() {
        let gateway = "g1".parse().unwrap();
        let order = Order::Do {
            id: 7,
            gateway,
            task: Task::Drain,
        };
        let text = r#"{"do":{"id":7,"gateway":"g1","task":"drain"}}"#;
        assert_eq!(serde_json::to_string(&order).unwrap(), text);
    }

    #[test]
    fn messages_of_gateways_are_no_requests_for_vitals_in_either_format() {
        let message = FromGateway::Declare("a".parse().unwrap(), None);
        for (format, text) in [
            (Format::One, r#"[{"declare":["a",null]}]"#),
            (Format::Two, r#"{"apps":{"declare":["a",null]}}"#),
        ] {
            let envelope = Envelope::new(format, message.clone());
            assert_eq!(serde_json::to_string(&envelope).unwrap(), text);
            let Ok(ToAll::Apps(envelope)) = serde_json::from_str(text) else {
                panic!("a message about apps: {text}");
            };
            assert_eq!(envelope.open(), message);
        }
        let watch = serde_json::from_str(r#"{"first":true,"channels":[]}"#);
        assert!(matches!(watch, Ok(ToAll::Watch(_))));
    }
}
