//! Founds the cluster, and passes the decisions of [`Leadership`] to Raft.

use std::sync::Arc;

use proto::random;
use proto::shard::{SHARDS_DEFAULT, Sharding};
use proto::time::Timestamp;

use super::host::Host;
use crate::core::cluster::gossip;
use crate::core::cluster::leadership::{Decision, Leadership, RaftRequest, Settings, View};
use crate::core::cluster::periods::Periods;
use crate::core::cluster::placement::Targets;
use crate::core::cluster::raft_status::RaftStatus;
use crate::core::cluster::{Cluster, Command, Founding};
use crate::raft::{self, Consensus};

/// The leader's tasks.
pub(super) struct Leader {
    host: Arc<Host>,
    leadership: Leadership,
    /// Whether two nodes without a witness have been reported.
    warned: bool,
}

impl Leader {
    pub(super) fn new(host: Arc<Host>, follows_planned_stop: bool) -> Self {
        let leadership = Leadership::new(Settings {
            raft_id: host.raft_id(),
            disk_wait: host.config.disk_wait,
            has_durable: host.config.namespaces.has_durable(),
            follows_planned_stop,
            periods: Periods::DEFAULT,
        });
        Self {
            host,
            leadership,
            warned: false,
        }
    }

    /// Proposes the next decisions.
    pub(super) async fn lead(
        &mut self,
        consensus: &Consensus,
        cluster: &Cluster,
        targets: &Targets,
        status: &RaftStatus,
    ) {
        if cluster.founding().is_none() {
            is_done(self.found(consensus, status).await);
        } else {
            self.run_round(consensus, cluster, targets, status.clone())
                .await;
        }
        self.warn(cluster, status);
    }

    async fn found(&self, consensus: &Consensus, status: &RaftStatus) -> Result<(), raft::Error> {
        let Some(uuid) = self.host.member_of() else {
            return Ok(());
        };
        // After a restart, the founding may be among the entries that are not applied yet.
        if status.applied < status.last_log {
            return Ok(());
        }
        let format = super::format::of_founders(&self.host, consensus).await;
        // Another leader may have founded the cluster meanwhile.
        if consensus.status().term != status.term {
            return Ok(());
        }
        // First, so that no node serves before the format is decided.
        if !format.is_one() {
            consensus.propose(Command::Format(format)).await?;
        }
        let (seed, count) = match *self.host.origin() {
            Some(origin) => (origin.seed, SHARDS_DEFAULT),
            None => (random::number(), self.host.config.shards),
        };
        let founding = Founding {
            uuid,
            sharding: Sharding { seed, count },
            expect: status.voters.len() as u16,
        };
        consensus.propose(Command::Found(founding)).await.map(drop)
    }

    async fn run_round(
        &mut self,
        consensus: &Consensus,
        cluster: &Cluster,
        targets: &Targets,
        mut status: RaftStatus,
    ) {
        let (host, term) = (&self.host, status.term);
        let given_up = gossip::given_up(&host.gossip_states.borrow());
        let sole_owner = host.origin().is_some().then_some(&host.config.name);
        loop {
            let view = View {
                cluster,
                targets,
                status: &status,
                given_up: &given_up,
                sole_owner,
            };
            let decision = host.leases.in_term(term, |leases| {
                let mut observations = host.monitor.lock();
                self.leadership
                    .next(Timestamp::now(), view, &mut observations, leases)
            });
            host.metrics
                .load_ratio
                .set(self.leadership.load_ratio().unwrap_or_default());
            let Some(decision) = decision else { return };
            log(&decision, cluster);
            let is_exchange = matches!(decision, Decision::Exchange(_));
            let is_done = is_done(match decision.into_request(cluster.format()) {
                RaftRequest::Propose(command) => consensus.propose(command).await.map(drop),
                RaftRequest::SetVoters(voters) => consensus.set_voters(voters).await,
                RaftRequest::RemoveLearner(node) => consensus.remove(node).await,
            });
            host.metrics
                .exchanges
                .inc_by((is_exchange && is_done).into());
            status = consensus.status();
            host.leases.in_term(term, |leases| {
                self.leadership.finished(is_done, &status, leases)
            });
        }
    }

    fn warn(&mut self, cluster: &Cluster, status: &RaftStatus) {
        // A third voter is a founder that has not registered yet.
        let two = cluster.members().len() == 2 && status.voters.len() < 3;
        if two && !self.warned {
            tracing::warn!(
                "two nodes without a witness: if either fails, no decisions are possible until it is back; add a third node, for example with --witness"
            );
        }
        self.warned = two;
    }
}

fn is_done(result: Result<(), raft::Error>) -> bool {
    // Another node is the leader now, or will be.
    result
        .inspect_err(|error| tracing::debug!(%error, "a decision was not made"))
        .is_ok()
}

fn log(decision: &Decision, cluster: &Cluster) {
    match decision {
        Decision::Promote(all) => tracing::info!(
            shards = all.len(),
            "standbys become owners, because the previous owners are dead, unreachable or stalled"
        ),
        Decision::StartEmpty(all) => {
            tracing::info!(shards = all.len(), "giving shards to new owners")
        }
        Decision::GatewaysGone(gateways) => {
            for gateway in gateways {
                let (id, incarnation) = (&gateway.id, gateway.incarnation.0);
                tracing::info!(gateway = %id, incarnation, "most nodes have received nothing from this gateway for 2 s, so it has stopped or failed");
            }
        }
        Decision::Bus(node, true) => {
            tracing::info!(node = %node.id, "the node receives its own beats from the bus again, so it gets shards again");
        }
        Decision::Bus(node, false) => {
            tracing::info!(node = %node.id, "the node is alive but does not receive its own beats from the bus, while most others do: its shards move to other nodes until it does");
        }
        Decision::Stall(node, true) => {
            tracing::info!(node = %node.id, "the node is stalled by its disk or its network, or keeps failing: other nodes take over its shards and replicas until it has recovered");
        }
        Decision::Stall(node, false) => {
            tracing::info!(node = %node.id, "the node has recovered, or the others are no better off, so it gets shards again");
        }
        Decision::Move(all) => {
            tracing::info!(shards = all.len(), "shards move to their planned owners")
        }
        Decision::CancelMoves(_) => {}
        Decision::Exchange([given, taken]) => tracing::info!(
            shard = given.shard.0,
            node = %taken.node.id,
            to = %given.node.id,
            in_exchange = taken.shard.0,
            "a node is much busier than the others: it exchanges a shard with the least busy one"
        ),
        Decision::RemoveLearner(node) => tracing::warn!(
            node,
            "a node was added to Raft but has not registered; it is removed until it comes back"
        ),
        Decision::SetVoters(voters) => {
            let members = cluster.members().iter();
            let voting =
                members.filter(|(_, member)| voters.contains(&member.registration.raft_id));
            let nodes = Vec::from_iter(voting.map(|(name, _)| name.as_str())).join(",");
            tracing::info!(voters = voters.len(), nodes, "changing the voters");
        }
        Decision::FinishVoters(voters) => {
            tracing::info!(voters = voters.len(), "completing a change of the voters")
        }
        Decision::RemoveMember(node) => {
            tracing::info!(node = %node.id, "the node was drained and has been away for 10 minutes: it is removed, and joins again when it is started");
        }
    }
}
