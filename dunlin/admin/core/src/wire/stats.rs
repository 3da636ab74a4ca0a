//! The figures that processes report in their [messages](super::messages).

use std::cmp::Reverse;
use std::collections::BTreeMap;

use proto::channel::ChannelKey;
use proto::condition::Condition;
use proto::deliveries::Spread;
use proto::format::Format;
use proto::id::AppId;
use proto::inspection::BusyChannel;
use proto::outcome::{CallerId, Operation, Verdict};
use proto::payload::PayloadLimit;
use proto::probe::Evidence;
use proto::shard::ShardId;
use proto::timing::Timing;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::entry::Entry;
use super::messages::is_zero;

/// Most busy channels in the stats of a node.
pub const BUSY_MAX: usize = 8;

/// Most apps in the stats of a gateway.
pub const APPS_MAX: usize = 16;

/// One value for every ten seconds of the last 15 minutes, the latest last.
pub type Trend = Vec<u32>;

/// What all processes report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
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
    pub pending: Option<PendingSettings>,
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
pub struct NodeStats {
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
    pub memory: Option<MemoryStats>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
    /// From the leader, for gateways, which record none: the latest events of gateways and outages.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub events: Vec<Entry>,
    /// Likewise the [recent failures](crate::events::journal::Journal::recent_failures) of owners. They are
    /// not in `events`, because gateways of 0.2.0 would count them twice.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<Entry>,
    /// `None` from a release that does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<ShardStats>,
}

/// The shards of a node in about the last minute. Gateways report deliveries some seconds late, so
/// in a shorter time they would not belong to the publications.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShardStats {
    pub seconds: f64,
    /// The publications and the deliveries of each shard that has had any.
    pub counts: Vec<(ShardId, u64, u64)>,
    /// Whether `counts` lacks the quieter shards, because they do not fit a message.
    pub is_cut: bool,
}

impl ShardStats {
    /// Drops the quietest shards until the rest leaves room for the other figures.
    pub fn fit(&mut self, limit: PayloadLimit) {
        while !fits_stats(self, limit) {
            self.is_cut = true;
            self.counts
                .sort_by_key(|(_, publications, deliveries)| Reverse((*deliveries, *publications)));
            self.counts.truncate(self.counts.len() / 2);
        }
    }
}

/// Whether a part of the stats takes at most a quarter of a message.
fn fits_stats(part: &impl Serialize, limit: PayloadLimit) -> bool {
    serde_json::to_vec(part).map_or(0, |bytes| bytes.len()) <= limit.message() / 4
}

/// The memory of a node's shards.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
#[schemars(rename = "MemoryVitals")]
pub struct MemoryStats {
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
pub struct GatewayStats {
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
    /// Some senders of the refused ones, who may try other gateways too.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub callers: Vec<CallerRefusals>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub delivered_trend: Trend,
    /// `None` from a release that does not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deliveries: Option<DeliveryStats>,
}

/// The requests of one app that have one outcome.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Requests {
    /// `None`: it is not known.
    pub app: Option<AppId>,
    pub operation: Operation,
    pub verdict: Verdict,
    pub reason: String,
    pub count: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CallerRefusals {
    pub app: AppId,
    pub caller: CallerId,
    pub count: u64,
}

/// How often clients of a gateway had trouble.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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

/// Most channels that a gateway lists for their deliveries.
pub const HEAVIEST_MAX: usize = 50;

/// Most channels in a list of the largest fan-outs.
pub const LARGEST_MAX: usize = 10;

/// What a gateway reports about its channels.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeliveryStats {
    /// The length of the period, which ends now. So a single post is in the lists of all gateways at
    /// the same time. 0 at the start.
    pub period_ms: u64,
    /// In all channels, in that period.
    pub deliveries: u64,
    /// The heaviest first.
    pub channels: Vec<DeliveredChannel>,
    /// Some messages of the channels with the largest fan-outs, the oldest first.
    pub largest: Vec<(ChannelKey, Vec<Spread>)>,
    /// Whether the lists were shortened for a bus that takes only small messages.
    pub is_cut: bool,
}

/// One channel at one gateway in one period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeliveredChannel {
    pub key: ChannelKey,
    pub shard: ShardId,
    pub deliveries: u64,
    /// Those of them that are joins and leaves.
    #[serde(default)]
    pub joins: u64,
    pub publications: u32,
    pub bytes_mean: u64,
    pub subscribers: u32,
}

impl DeliveryStats {
    /// Drops the lightest channels until the rest leaves room for the other figures.
    pub fn fit(mut self, limit: PayloadLimit) -> Self {
        while !fits_stats(&self, limit) {
            self.is_cut = true;
            self.channels.truncate(self.channels.len() / 2);
            self.largest.truncate(self.largest.len() / 2);
        }
        self
    }

    /// Whether `channels` may lack a channel with deliveries.
    pub fn may_lack_channels(&self) -> bool {
        self.is_cut || self.channels.len() >= HEAVIEST_MAX
    }

    /// Whether `largest` may lack a channel with deliveries.
    pub fn may_lack_fanouts(&self) -> bool {
        self.is_cut || self.largest.len() >= LARGEST_MAX
    }
}

/// Most keys in [`PendingSettings`].
pub const KEYS_MAX: usize = 50;

/// The settings of a process whose effect depends on the format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PendingSettings {
    /// The values in its `[[namespaces]]` that gateways apply.
    pub keys: Vec<String>,
    /// Its apps without `[apps.centrifuge]`.
    pub plain_apps: usize,
    /// Why they would not work in the next format.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub objection: Option<String>,
}
