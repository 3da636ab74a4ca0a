//! The messages of the subjects `admin.watch`, `admin.vitals` and `admin.orders`.
//!
//! They are JSON, after a [header](proto::codec::encode_json). Receivers ignore unknown members and
//! messages, and give missing figures the value zero, so that processes of different releases
//! understand each other.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use apps_core::{Envelope, Page};
use proto::channel::ChannelKey;
use proto::condition::{Condition, Depth};
use proto::format::Format;
use proto::id::{AppId, GatewayId, GatewayRef, NodeId};
use proto::inspection::BusyChannel;
use proto::outcome::{Operation, Verdict};
use proto::payload::PayloadLimit;
use proto::probe::Evidence;
use proto::shard::ShardId;
use proto::time::UnixTime;
use proto::timing::Timing;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::deliveries::DeliveryVitals;
use crate::journal::Entry;

/// Most channels whose delays a gateway measures.
pub const TRACED_MAX: usize = 32;
/// Most busy channels in the vitals of a node.
pub const BUSY_MAX: usize = 8;
/// Most apps in the vitals of a gateway.
pub const APPS_MAX: usize = 16;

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

impl Relayed for Order {
    fn changes_state(&self) -> bool {
        true
    }
}

impl Relayed for Report {
    fn changes_state(&self) -> bool {
        false
    }
}

impl Relayed for crate::errand::Fragment {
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
    Inquiry(String, crate::errand::Request),
    Watch(Watch),
}

/// What nodes must know of a process without a viewer, to record it as an event. A process
/// sends it when it changes. A release that does not know it answers with vitals for some seconds.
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

/// The clients of a gateway.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Clients {
    pub all: u32,
    /// Those with a subscription that they cannot resume.
    pub plain: u32,
    /// Times that clients have missed messages in the last hour.
    pub losses: u32,
    /// Those of the losses that were [resets](ClientProblems::gaps_reset). Version 0.2.0 does not report it.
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

fn is_zero(number: &u32) -> bool {
    *number == 0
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
    /// Some processes have to do something, and to reply with its result.
    Errand(crate::errand::Request),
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
    /// 0 if it is unknown.
    pub memory_mb: u32,
    /// Only until the upgrade is finished.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pending: Option<crate::upgrade::PendingSettings>,
}

impl Default for Process {
    fn default() -> Self {
        Self {
            version: String::new(),
            format: Format::One.into(),
            admin: String::new(),
            cpu_percent: 0,
            memory_mb: 0,
            pending: None,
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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// From the leader, for gateways, which record none: the latest events of gateways and outages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<Entry>,
    /// Likewise the [recent failures](crate::journal::Journal::recent_failures) of owners. They are
    /// not in `events`, because gateways of 0.2.0 would count them twice.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Entry>,
    /// `None` from a release that does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<ShardVitals>,
}

/// The shards of a node in about the last minute. Gateways report deliveries some seconds late, so
/// in a shorter time they would not belong to the publications.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardVitals {
    pub seconds: f64,
    /// The publications and the deliveries of each shard that has had any.
    pub counts: Vec<(ShardId, u64, u64)>,
    /// Whether `counts` lacks the quieter shards, because they do not fit a message.
    pub is_cut: bool,
}

impl ShardVitals {
    /// Drops the quietest shards until the rest leaves room for the other figures.
    pub fn fit(&mut self, limit: PayloadLimit) {
        while !fits_vitals(self, limit) {
            self.is_cut = true;
            self.counts
                .sort_by_key(|(_, publications, deliveries)| Reverse((*deliveries, *publications)));
            self.counts.truncate(self.counts.len() / 2);
        }
    }
}

/// Whether a part of the vitals takes at most a quarter of a message.
pub(crate) fn fits_vitals(part: &impl Serialize, limit: PayloadLimit) -> bool {
    serde_json::to_vec(part).map_or(0, |bytes| bytes.len()) <= limit.message() / 4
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
    pub last_hour: ClientProblems,
    /// The channel of the latest gap.
    pub gap_in: Option<ChannelKey>,
    /// Of the requested channels, since the previous report.
    pub timings: Vec<(ChannelKey, Timing)>,
    pub clients_trend: Trend,
    pub delay_trend: Trend,
    /// `None` from a release without probes.
    pub probes: Option<Evidence>,
    /// Gaps, and clients that were disconnected and cannot resume.
    pub missed_trend: Trend,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// Why `/readyz` reports that it is not ready.
    pub not_ready: Option<String>,
    /// `None` from a release that does not report it.
    pub clients_max: Option<u32>,
    pub is_full: bool,
    /// When it has refused clients for lack of room in the last hour: the seconds since the beginning
    /// and since the end of each period.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub full_periods: Vec<(u32, u32)>,
    /// Requests that have failed by the cluster's fault.
    pub failed: u64,
    /// Requests that were wrong, or exceeded a limit.
    pub refused: u64,
    /// The requests, or the most important ones.
    pub requests: Vec<Requests>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub delivered_trend: Trend,
    /// `None` from a release that does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<DeliveryVitals>,
}

/// The requests of one app that have one outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    /// `None`: it is not known.
    pub app: Option<AppId>,
    pub operation: Operation,
    pub verdict: Verdict,
    pub reason: String,
    pub count: u64,
}

/// How often clients of a gateway had trouble.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientProblems {
    /// A client read too slowly.
    pub slow_clients: u32,
    /// An operation exceeded a limit.
    pub limited: u32,
    /// A client resumed after its position had left the history.
    pub late_resumes: u32,
    /// A channel without a standby lost its state. 0.2.0 counts all channels here.
    pub gaps_reset: u32,
    /// Another channel did, or the gateway missed publications that could not be repaired.
    pub gaps_expired: u32,
    /// The part of `gaps_reset` in which a client resumed with an epoch that its channel does not know,
    /// except just after a crash of a single server.
    #[serde(skip_serializing_if = "is_zero")]
    pub resumes_reset: u32,
    /// The same part of `gaps_expired`.
    #[serde(skip_serializing_if = "is_zero")]
    pub resumes_expired: u32,
    /// A client that cannot resume was disconnected for reading too slowly.
    pub plain_slow: u32,
    /// The gateway disconnected a client that cannot resume for a reason of its own.
    pub plain_interrupted: u32,
}

impl ClientProblems {
    /// Leaves out the gaps that rest only on the cursor of a client, which anybody can invent.
    pub fn without_unknown_epochs(self) -> Self {
        Self {
            gaps_reset: self.gaps_reset.saturating_sub(self.resumes_reset),
            gaps_expired: self.gaps_expired.saturating_sub(self.resumes_expired),
            resumes_reset: 0,
            resumes_expired: 0,
            ..self
        }
    }

    /// Resumes that were late, or had an unknown epoch.
    pub fn resume_gaps(self) -> u32 {
        self.late_resumes
            .saturating_add(self.resumes_reset)
            .saturating_add(self.resumes_expired)
    }

    /// Gaps other than late resumes, and slow clients that cannot resume.
    pub fn losses(self) -> u32 {
        self.gaps_reset
            .saturating_add(self.gaps_expired)
            .saturating_add(self.plain_slow)
    }

    /// Times that any client has missed messages, or may have.
    pub(crate) fn missed(self) -> u32 {
        self.losses()
            .saturating_add(self.late_resumes)
            .saturating_add(self.plain_interrupted)
    }

    /// The increase since earlier totals, which may have wrapped around.
    pub(crate) fn since(self, old: Self) -> Self {
        Self {
            slow_clients: self.slow_clients.wrapping_sub(old.slow_clients),
            limited: self.limited.wrapping_sub(old.limited),
            late_resumes: self.late_resumes.wrapping_sub(old.late_resumes),
            gaps_reset: self.gaps_reset.wrapping_sub(old.gaps_reset),
            gaps_expired: self.gaps_expired.wrapping_sub(old.gaps_expired),
            resumes_reset: self.resumes_reset.wrapping_sub(old.resumes_reset),
            resumes_expired: self.resumes_expired.wrapping_sub(old.resumes_expired),
            plain_slow: self.plain_slow.wrapping_sub(old.plain_slow),
            plain_interrupted: self.plain_interrupted.wrapping_sub(old.plain_interrupted),
        }
    }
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
