//! The metrics that only a node of a cluster has. Most are read from its present state.

use prometheus::{Gauge, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use proto::node_state::Liveness;
use runtime::metrics::Registrar;

use super::{GossipMetrics, RaftMetrics};
use crate::core::cluster::Row;
use crate::core::cluster::placement::{self, Targets};
use crate::core::cluster::raft_status::RaftStatus;

/// The metrics of the cluster.
#[derive(Debug)]
pub struct ClusterMetrics {
    pub(crate) raft: RaftMetrics,
    pub(crate) gossiping: GossipMetrics,
    is_leader: IntGauge,
    term: IntGauge,
    voters: IntGauge,
    voters_alive: IntGauge,
    stalled: IntGauge,
    last_log: IntGauge,
    applied: IntGauge,
    leader_changes: IntCounter,
    gossip: IntGaugeVec,
    unassigned: IntGauge,
    unprotected: IntGauge,
    moving: IntGauge,
    pub(crate) load_ratio: Gauge,
    pub(crate) exchanges: IntCounter,
    /// When the certificate of this node expires, in seconds since 1970; 0: unknown.
    pub(crate) certificate_expiry: IntGauge,
    /// For how many seconds that certificate was issued.
    pub(crate) certificate_lifetime: IntGauge,
    /// Reloads of the certificates: successful and failed.
    pub(crate) certificate_reloads: [IntCounter; 2],
    leader: std::sync::Mutex<Option<u64>>,
}

/// The states of a node in gossip.
const GOSSIP_STATES: [&str; 4] = ["alive", "suspect", "down", "unknown"];

impl ClusterMetrics {
    /// Registers all metrics.
    ///
    /// # Errors
    /// When a name is in use: a node was registered here before.
    pub fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let registrar = Registrar { registry };
        let gossip = registrar.gauges(
            "dunlin_gossip_members",
            "Members of the cluster, by their state in gossip.",
            &["state"],
        )?;
        for state in GOSSIP_STATES {
            gossip.with_label_values(&[state]).set(0);
        }
        let of_certificate = |(name, help): (&str, &str)| {
            let gauges = registrar.gauges(name, help, &["use"]);
            gauges.map(|gauges| gauges.with_label_values(&["node"]))
        };
        let reloads = IntCounterVec::new(
            Opts::new(
                "dunlin_certificate_reloads_total",
                "Reloads of the certificate after its files had changed, by result.",
            ),
            &["result"],
        )?;
        let reloads = registrar.add(reloads)?;
        Ok(Self {
            raft: RaftMetrics::register(registry)?,
            gossiping: GossipMetrics::register(registry)?,
            is_leader: registrar.gauge(
                "dunlin_raft_is_leader",
                "1 on the leader; 0 on all other nodes, and on a leader that a majority of the \
                 voters has not answered for a second.",
            )?,
            term: registrar.gauge("dunlin_raft_term", "The term of Raft.")?,
            voters: registrar.gauge("dunlin_raft_voters", "Nodes that vote.")?,
            voters_alive: registrar.gauge(
                "dunlin_raft_voters_alive",
                "Voters that are alive in the gossip of this node.",
            )?,
            stalled: registrar.gauge(
                "dunlin_nodes_disk_stalled",
                "Nodes that get no shards because they are stalled, by their disks or otherwise, \
                 as known to this node.",
            )?,
            last_log: registrar.gauge(
                "dunlin_raft_last_log_index",
                "Index of the last log entry on this node.",
            )?,
            applied: registrar.gauge(
                "dunlin_raft_applied_index",
                "Index of the last log entry that this node has applied.",
            )?,
            leader_changes: registrar.counter(
                "dunlin_raft_leader_changes_total",
                "How often the leader has changed, as seen by this node.",
            )?,
            gossip,
            unassigned: registrar.gauge(
                "dunlin_shards_unassigned",
                "Shards without an owner, or whose owner is not registered.",
            )?,
            unprotected: registrar.gauge(
                "dunlin_shards_without_standby",
                "Shards of the cluster that no other node has completely, as known to this node. \
                 Their state would be lost with their owner.",
            )?,
            moving: registrar.gauge(
                "dunlin_shards_moving",
                "Shards of the cluster that are to get another owner or standby, as known to this \
                 node.",
            )?,
            load_ratio: registrar.add(Gauge::new(
                "dunlin_node_load_ratio",
                "Estimated load of the busiest node divided by the mean of all nodes that own \
                 shards, over 5 minutes. Only the leader knows it, 5 minutes after it became the \
                 leader; otherwise 0.",
            )?)?,
            exchanges: registrar.counter(
                "dunlin_shard_exchanges_total",
                "How often this node, as the leader, has exchanged two shards between a busy and \
                 an idle node.",
            )?,
            certificate_expiry: of_certificate(runtime::pem::EXPIRY_METRIC)?,
            certificate_lifetime: of_certificate(runtime::pem::LIFETIME_METRIC)?,
            certificate_reloads: ["ok", "failed"]
                .map(|result| reloads.with_label_values(&[result])),
            leader: std::sync::Mutex::new(None),
        })
    }

    pub(crate) fn observe(
        &self,
        cluster: &crate::core::cluster::Cluster,
        targets: &Targets,
        status: &RaftStatus,
        gossip: &crate::core::cluster::gossip::GossipStates,
    ) {
        // Without a majority, only the node itself considers itself the leader.
        let leads = status.leads && status.leader.is_some();
        self.is_leader.set(i64::from(leads));
        if !leads {
            self.load_ratio.set(0.0);
        }
        self.term.set(status.term as i64);
        self.voters.set(status.voters.len() as i64);
        self.last_log.set(status.last_log as i64);
        self.applied.set(status.applied as i64);
        let mut leader = self
            .leader
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner);
        if status.leader.is_some() && *leader != status.leader {
            if leader.is_some() {
                self.leader_changes.inc();
            }
            *leader = status.leader;
        }
        let members = cluster.members();
        let stalled = members.values().filter(|member| member.is_stalled);
        self.stalled.set(stalled.count() as i64);
        let state_of = |raft_id: &u64| gossip.get(raft_id).map_or(&Liveness::Unknown, |r| &r.state);
        let alive = status
            .voters
            .iter()
            .filter(|id| *state_of(id) == Liveness::Alive);
        self.voters_alive.set(alive.count() as i64);
        for state in GOSSIP_STATES {
            let count = members
                .values()
                .filter(|member| state_of(&member.registration.raft_id).as_str() == state);
            self.gossip
                .with_label_values(&[state])
                .set(count.count() as i64);
        }
        let rows = cluster.rows().iter().flatten();
        let served = rows.filter(|row| cluster.is_current(&row.owner)).count();
        self.unassigned.set((cluster.rows().len() - served) as i64);
        let rows = cluster.rows().iter().flatten();
        let is_protected = |row: &&Row| row.in_sync().any(|node| cluster.is_current(node));
        let protected = rows.filter(is_protected).count();
        self.unprotected
            .set((cluster.rows().len() - protected) as i64);
        self.moving
            .set(placement::unsettled(cluster, targets) as i64);
    }
}
