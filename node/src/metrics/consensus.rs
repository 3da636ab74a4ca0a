//! Metrics of Raft and gossip that are counted where events happen. Those that are read
//! from the present state are in [`super::ClusterMetrics`].

use prometheus::{
    Gauge, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, Opts, Registry,
};
use runtime::metrics::Registrar;

/// Buckets for the time of log writes and decisions.
const SECONDS: [f64; 10] = [
    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 2.5,
];

/// Metrics of Raft. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct RaftMetrics {
    /// Index of the last entry that this node knows to be decided.
    pub(crate) commit: IntGauge,
    /// Decided, with this node as the leader.
    pub(crate) decided: IntCounter,
    /// This node was not the leader, or lost its leadership.
    pub(crate) not_leader: IntCounter,
    /// Not decided, as far as this node knows.
    pub(crate) failed: IntCounter,
    /// Time of decisions.
    pub(crate) proposal_duration: Histogram,
    /// Time of disk writes.
    pub(crate) fsync_duration: Histogram,
    /// Index of the last entry in the last snapshot.
    pub(crate) snapshot_index: IntGauge,
    /// Its size.
    pub(crate) snapshot_bytes: IntGauge,
    /// Snapshots made by this node.
    pub(crate) snapshots_built: IntCounter,
    /// Snapshots received from the leader.
    pub(crate) snapshots_installed: IntCounter,
    /// Time to make a snapshot.
    pub(crate) snapshot_duration: Histogram,
}

impl RaftMetrics {
    pub(crate) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let registrar = Registrar { registry };
        let seconds = |name: &str, help: &str| {
            let options = HistogramOpts::new(name, help).buckets(SECONDS.into());
            registrar.add(Histogram::with_opts(options)?)
        };
        let counters =
            |name: &str, help: &str, label: &str| registrar.counters(name, help, &[label]);
        let proposals = counters(
            "dunlin_raft_proposals_total",
            "Proposals at this node: `ok` was decided, `not_leader` was forwarded to the leader, and for `failed` the result is unknown here.",
            "result",
        )?;
        let snapshots = counters(
            "dunlin_raft_snapshots_total",
            "Snapshots of the agreed state: made here (`built`), or received from the leader because this node was far behind (`installed`).",
            "kind",
        )?;
        Ok(Self {
            commit: registrar.gauge(
                "dunlin_raft_commit_index",
                "Index of the last log entry that this node knows to be decided.",
            )?,
            decided: proposals.with_label_values(&["ok"]),
            not_leader: proposals.with_label_values(&["not_leader"]),
            failed: proposals.with_label_values(&["failed"]),
            proposal_duration: seconds(
                "dunlin_raft_proposal_duration_seconds",
                "Time from a proposal at this node until it was decided and applied here.",
            )?,
            fsync_duration: seconds(
                "dunlin_raft_fsync_duration_seconds",
                "Time to write Raft data to this node's disk.",
            )?,
            snapshot_index: registrar.gauge(
                "dunlin_raft_snapshot_index",
                "Index of the last log entry in the last snapshot of this process; 0 if it has \
                 made none.",
            )?,
            snapshot_bytes: registrar.gauge(
                "dunlin_raft_snapshot_bytes",
                "Size of the last snapshot that this process has made or received.",
            )?,
            snapshots_built: snapshots.with_label_values(&["built"]),
            snapshots_installed: snapshots.with_label_values(&["installed"]),
            snapshot_duration: seconds(
                "dunlin_raft_snapshot_duration_seconds",
                "Time to make a snapshot and write it to disk.",
            )?,
        })
    }
}

/// Metrics of gossip. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct GossipMetrics {
    /// Datagrams to other nodes.
    pub(crate) sent: IntCounter,
    /// Datagrams from other nodes.
    pub(crate) received: IntCounter,
    /// New suspicions.
    pub(crate) suspicions: IntCounter,
    /// Age of the oldest report.
    pub(crate) convergence: Gauge,
}

impl GossipMetrics {
    pub(crate) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let registrar = Registrar { registry };
        let messages = IntCounterVec::new(
            Opts::new(
                "dunlin_gossip_messages_total",
                "Datagrams of gossip between nodes.",
            ),
            &["direction"],
        )?;
        let messages = registrar.add(messages)?;
        Ok(Self {
            sent: messages.with_label_values(&["sent"]),
            received: messages.with_label_values(&["received"]),
            suspicions: registrar.counter(
                "dunlin_gossip_suspicions_total",
                "How often a node was newly suspected to be dead. No decision depends on it.",
            )?,
            convergence: registrar.add(Gauge::new(
                "dunlin_gossip_convergence_seconds",
                "Age of the oldest gossip report among the nodes that gossip has not given up. \
                 Each node sends a report every second, so the value is about 1.",
            )?)?,
        })
    }
}
