//! The metrics of a node. The handles of a shard are created when the shard starts, so that
//! counting needs no look-up.

mod cluster;
mod consensus;
mod disk;
mod jobs;
mod memory;
mod shards;

use std::sync::Arc;
use std::time::Duration;

use prometheus::{
    Counter, CounterVec, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec,
    IntGauge, IntGaugeVec, Opts, Registry,
};
use runtime::metrics::Registrar;

use crate::core::cluster::detection::Cause;
pub use cluster::ClusterMetrics;
pub(crate) use consensus::{GossipMetrics, RaftMetrics};
pub(crate) use disk::DiskMetrics;
pub use memory::{MemoryMetrics, MemoryReading};
pub(crate) use shards::ShardMetrics;
pub use shards::{SHARD_FAMILIES, ShardTable};

/// Buckets for the time of confirmations. A pair lease lasts 0.3 s.
const LAG_SECONDS: [f64; 9] = [0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.3, 1.0];
/// Buckets for the time until a new owner knows all members. It waits for at least 2 s.
const CONVERGENCE_SECONDS: [f64; 9] = [2.0, 2.1, 2.25, 2.5, 3.0, 4.0, 5.0, 10.0, 60.0];
/// Buckets for the time of hand-offs.
const HANDOFF_SECONDS: [f64; 20] = [
    0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.4, 0.5, 0.6, 0.75, 1.0, 1.5, 2.0, 3.0, 4.0, 6.0,
    10.0, 30.0, 60.0,
];

/// All metrics of a node.
#[derive(Debug)]
pub struct Metrics {
    /// Messages on the bus.
    pub bus: BusMetrics,
    /// The shards that this node serves. They are not in the registry.
    pub shards: ShardTable,
    pub(crate) disk: Arc<DiskMetrics>,
    /// The memory budget.
    pub memory: Arc<MemoryMetrics>,
    /// Webhook deliveries.
    pub jobs: jobs::JobMetrics,
    /// The live traces of operators, which show webhooks.
    pub traces: runtime::traces::SharedTraces,
    /// Shards that this node serves.
    pub shards_owned: IntGauge,
    /// Requests that were not valid.
    pub malformed: IntCounter,
    /// The version of this node's shard map.
    pub map_version: IntGauge,
    /// Gateways with a message in the last 2 s.
    pub gateways: IntGauge,
    /// Gateways that do not read the shared link.
    pub gateways_direct_only: IntGauge,
    /// Gateway incarnations that were declared dead.
    pub gateways_gone: IntCounter,
    /// Nodes whose namespaces currently differ from this node's.
    pub namespaces_differ: IntGauge,
    /// Differences of interest that a restatement has ended.
    pub interest_healed: IntCounter,
    /// Members of presence channels that this node owns, by app.
    pub presence_members: IntGaugeVec,
    /// How long new owners take until they know all members.
    pub presence_convergence: Histogram,
    /// Publishes that were repeated with their idempotency key.
    pub publishes_repeated: IntCounter,
    /// Idempotency keys that were used again for another request.
    pub idempotency_mismatch: IntCounter,
    /// Idempotency keys that could not be remembered.
    pub idempotency_full: IntCounter,
    /// Shards that this node took over as a standby.
    pub failovers: Failovers,
    moves: IntCounterVec,
    handoffs: HistogramVec,
    /// Time from sending records to a standby until it has confirmed them.
    pub replication_lag: Histogram,
    /// Seconds in which workers could not act as owners, by the missing lease.
    pub paused: PauseCounters,
    /// Acknowledged publishes, by the number of processes with the publication.
    pub acks: Acks,
    /// Beats of gateways of another cluster.
    pub stranger_gateways: IntCounter,
    /// Beats of nodes of another cluster.
    pub stranger_nodes: IntCounter,
}

/// Why a standby on this node becomes the owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TakeoverReason {
    /// A planned move: the previous owner drains.
    Drained,
    /// A planned move: the previous owner had more than its share.
    Balanced,
    /// The previous owner was lost.
    TakenOver(Cause),
}

/// Time without a lease.
#[derive(Debug)]
pub struct PauseCounters {
    /// From the leader.
    pub node: Counter,
    /// From a standby.
    pub pair: Counter,
}

/// Acknowledged publishes.
#[derive(Debug)]
pub struct Acks {
    /// Only the owner has the publication.
    pub alone: IntCounter,
    /// A standby has it, too.
    pub replicated: IntCounter,
}

/// Shards taken over, by reason.
#[derive(Debug)]
pub struct Failovers {
    restart: IntCounter,
    farewell: IntCounter,
    silence: IntCounter,
}

impl Failovers {
    fn of(by_cause: &IntCounterVec) -> Self {
        Self {
            restart: by_cause.with_label_values(&["restart"]),
            farewell: by_cause.with_label_values(&["farewell"]),
            silence: by_cause.with_label_values(&["silence"]),
        }
    }

    fn by(&self, cause: Cause) -> &IntCounter {
        match cause {
            Cause::Restart => &self.restart,
            Cause::Farewell => &self.farewell,
            Cause::Silence => &self.silence,
        }
    }
}

/// Repairs of the shared link, by recipient.
#[derive(Debug)]
pub struct SharedRepairs {
    /// For one gateway.
    pub one: IntCounter,
    /// For all gateways, because several had missed the same entries.
    pub all: IntCounter,
}

/// Messages of this node on the bus, by kind.
#[derive(Debug)]
pub struct BusMetrics {
    /// Requests received.
    pub requests: IntCounter,
    /// Beats received, of gateways and nodes.
    pub beats_heard: IntCounter,
    /// Replies published.
    pub replies: IntCounter,
    /// Batches published.
    pub batches: IntCounter,
    /// Batches published again, because a gateway had missed them.
    pub repairs: IntCounter,
    /// Batches published for all gateways.
    pub shared_batches: IntCounter,
    /// Batches of the shared link published again.
    pub shared_repairs: SharedRepairs,
    /// Beats published, of links and of the node.
    pub beats: IntCounter,
    /// Changes of the map published.
    pub maps: IntCounter,
    /// Messages that the bus rejected.
    pub refused: IntCounter,
}

impl Metrics {
    /// Registers all metrics.
    ///
    /// # Errors
    /// When a name is in use: a node was registered here before.
    pub fn register(registry: &Registry, bus: &str) -> Result<Self, prometheus::Error> {
        let registrar = Registrar { registry };
        let received = registrar.counters(
            "dunlin_bus_messages_received_total",
            "Messages received from the bus.",
            &["bus", "kind"],
        )?;
        let published = registrar.counters(
            "dunlin_bus_messages_published_total",
            "Messages published to the bus.",
            &["bus", "kind"],
        )?;
        let errors = registrar.counters(
            "dunlin_bus_errors_total",
            "Messages that were not valid (malformed) or that the bus rejected (refused).",
            &["bus", "kind"],
        )?;
        let shared_repairs = registrar.counters(
            "dunlin_shared_repairs_total",
            "Batches of the shared link that this node has sent again: for one gateway that had \
             missed them (`one`), or once for all (`all`).",
            &["to"],
        )?;
        let strangers = registrar.counters(
            "dunlin_strangers_total",
            "Beats from processes of another cluster that uses this cluster's name on the bus, by \
             kind of process.",
            &["kind"],
        )?;
        let keys_refused = registrar.counters(
            "dunlin_idempotency_refusals_total",
            "Publishes refused because of their idempotency key: it was used for another request \
             (mismatch), or the shard cannot remember more keys (full).",
            &["reason"],
        )?;
        let acks = registrar.counters(
            "dunlin_acks_total",
            "Publishes that this node has acknowledged, by the number of processes that had the \
             publication. 1 means that it would have been lost with this node.",
            &["copies"],
        )?;
        let paused = Opts::new(
            "dunlin_owner_paused_seconds_total",
            "Seconds in which workers had shards and could not act as their owners, by the missing lease: the node lease from the leader, or a pair lease from a standby. Sum of all workers.",
        );
        let paused = registrar.add(CounterVec::new(paused, &["lease"])?)?;
        let moves = registrar.counters(
            "dunlin_shard_moves_total",
            "Planned shard moves to this node, by the previous owner's reason: `drain` (it is \
             leaving, stalled or off the bus) or `balance` (it had more than its share).",
            &["reason"],
        )?;
        let handoffs = HistogramVec::new(
            HistogramOpts::new(
                "dunlin_shard_handoff_duration_seconds",
                "Time until this node serves a shard that it takes over. For a `failover`, it \
                 counts from the last message of the previous owner. For planned moves (`drain`, \
                 `balance`), it counts from when this node learns of the move.",
            )
            .buckets(HANDOFF_SECONDS.into()),
            &["reason"],
        )?;
        let handoffs = registrar.add(handoffs)?;
        for reason in ["drain", "balance"] {
            moves.with_label_values(&[reason]);
            handoffs.with_label_values(&[reason]);
        }
        handoffs.with_label_values(&["failover"]);
        Ok(Self {
            bus: BusMetrics {
                requests: received.with_label_values(&[bus, "request"]),
                replies: published.with_label_values(&[bus, "reply"]),
                beats_heard: received.with_label_values(&[bus, "beat"]),
                maps: published.with_label_values(&[bus, "map"]),
                batches: published.with_label_values(&[bus, "batch"]),
                repairs: published.with_label_values(&[bus, "repair"]),
                shared_batches: published.with_label_values(&[bus, "shared"]),
                shared_repairs: SharedRepairs {
                    one: shared_repairs.with_label_values(&["one"]),
                    all: shared_repairs.with_label_values(&["all"]),
                },
                beats: published.with_label_values(&[bus, "beat"]),
                refused: errors.with_label_values(&[bus, "refused"]),
            },
            malformed: errors.with_label_values(&[bus, "malformed"]),
            shards: ShardTable::default(),
            jobs: jobs::JobMetrics::register(registry)?,
            traces: Default::default(),
            disk: Arc::new(DiskMetrics::register(registry)?),
            memory: Arc::new(MemoryMetrics::register(registry)?),
            shards_owned: registrar
                .gauge("dunlin_shards_owned", "Shards that this node serves.")?,
            map_version: registrar.gauge(
                "dunlin_map_version",
                "Version of the shard map that this node uses; 0 without one.",
            )?,
            gateways: registrar.gauge(
                "dunlin_gateways",
                "Gateways from which this node has received something in the last 2 s.",
            )?,
            gateways_direct_only: registrar.gauge(
                "dunlin_gateways_direct_only",
                "Gateways that receive copies of their own, because they do not read the shared \
                 link of this node. Not 0 for minutes: these gateways have an earlier version, or \
                 lack the permission to subscribe to `dunlin.*.shared`.",
            )?,
            gateways_gone: registrar.counter(
                "dunlin_gateways_gone_total",
                "Gateways declared dead by the cluster since this node started, because most \
                 nodes received nothing from them for 2 s. Every node counts all of them.",
            )?,
            namespaces_differ: registrar.gauge(
                "dunlin_namespaces_differ",
                "Nodes whose namespaces currently differ from this node's. Any value but 0 means \
                 a mistake in the configuration.",
            )?,
            interest_healed: registrar.counter(
                "dunlin_interest_healed_total",
                "Differences between the interest of a gateway and what this node knew of it, \
                 ended by a restatement.",
            )?,
            presence_members: registrar.gauges(
                "dunlin_presence_members",
                "Members of the channels that this node owns, in any protocol, by app. Each \
                 connection counts. Channels with `presence = \"count\"` are not included.",
                &["app"],
            )?,
            presence_convergence: registrar.histogram(
                "dunlin_presence_convergence_seconds",
                "Time from when this node begins to serve a shard with present members until it \
                 knows all members, because every gateway has stated its own.",
                &CONVERGENCE_SECONDS,
            )?,
            publishes_repeated: registrar.counter(
                "dunlin_idempotent_repeats_total",
                "Publishes that were repeated with their idempotency key and got the first result.",
            )?,
            idempotency_mismatch: keys_refused.with_label_values(&["mismatch"]),
            idempotency_full: keys_refused.with_label_values(&["full"]),
            failovers: Failovers::of(&registrar.counters(
                "dunlin_failovers_total",
                "Shards that this node has taken over with everything that was acknowledged, by \
                 reason: their owner was restarted (`restart`), announced its end (`farewell`), \
                 or was silent or unreachable (`silence`).",
                &["cause"],
            )?),
            moves,
            handoffs,
            replication_lag: registrar.histogram(
                "dunlin_replication_lag_seconds",
                "Time from sending changes to a standby until it has confirmed them.",
                &LAG_SECONDS,
            )?,
            paused: PauseCounters {
                node: paused.with_label_values(&["node"]),
                pair: paused.with_label_values(&["pair"]),
            },
            acks: Acks {
                alone: acks.with_label_values(&["1"]),
                replicated: acks.with_label_values(&["2"]),
            },
            stranger_gateways: strangers.with_label_values(&["gateway"]),
            stranger_nodes: strangers.with_label_values(&["node"]),
        })
    }

    /// This node begins to own a shard as its former standby.
    pub fn record_takeover(&self, after: Duration, why: TakeoverReason) {
        let reason = match why {
            TakeoverReason::Drained => "drain",
            TakeoverReason::Balanced => "balance",
            TakeoverReason::TakenOver(_) => "failover",
        };
        match why {
            TakeoverReason::TakenOver(cause) => self.failovers.by(cause).inc(),
            _ => self.moves.with_label_values(&[reason]).inc(),
        }
        let took = self.handoffs.with_label_values(&[reason]);
        took.observe(after.as_secs_f64());
    }
}
