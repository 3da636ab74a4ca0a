//! The work of the leader: it proposes what [`placement`] has planned.

use std::sync::Arc;
use std::time::Duration;

use proto::id::NodeRef;
use proto::random;
use proto::shard::{SHARDS_DEFAULT, Sharding};
use proto::time::Timestamp;

use super::host::Host;
use crate::core::cluster::detection::Unavailable;
use crate::core::cluster::placement::exchange::REPORT_EVERY;
use crate::core::cluster::placement::{
    self, Absences, AwaitedNodes, LeaderView, MissingVoters, NodeObservations, Outages, Plan,
    RaftNodes, Targets, UnregisteredNodes, WaitLimits,
};
use crate::core::cluster::raft_status::RaftStatus;
use crate::core::cluster::{Cluster, Command, Founding};
use crate::raft::{self, Consensus};

/// After this time without a decision, the leader searches for moves only this often.
const QUIET: Duration = Duration::from_secs(1);

/// The leader's tasks.
pub(super) struct Leader {
    host: Arc<Host>,
    /// Whether two nodes without a witness have been reported.
    warned: bool,
    unregistered: UnregisteredNodes,
    voting: MissingVoters,
    absences: Absences,
    outages: Outages,
    /// Whether the previous process of this node stopped as planned.
    follows_planned_stop: bool,
    /// Some leases are withheld until this entry is applied.
    withheld_until: Option<u64>,
    /// When the loads of the nodes were last compared.
    compared_at: Option<Timestamp>,
    /// The last applied entry, and since when it is known.
    applied: (u64, Timestamp),
    /// When the leader last searched for shards that should move.
    searched_at: Timestamp,
}

impl Leader {
    pub(super) fn new(host: Arc<Host>, follows_planned_stop: bool) -> Self {
        Self {
            host,
            follows_planned_stop,
            warned: false,
            unregistered: UnregisteredNodes::default(),
            voting: MissingVoters::default(),
            absences: Absences::default(),
            outages: Outages::default(),
            withheld_until: None,
            compared_at: None,
            applied: (0, Timestamp(0)),
            searched_at: Timestamp(0),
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
        let result = if cluster.founding().is_none() {
            self.found(consensus, status).await
        } else {
            self.assign(consensus, cluster, targets, status).await
        };
        // Another node is the leader now, or will be.
        if let Err(error) = result {
            tracing::debug!(%error, "a decision was not made");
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

    async fn assign(
        &mut self,
        consensus: &Consensus,
        cluster: &Cluster,
        targets: &Targets,
        status: &RaftStatus,
    ) -> Result<(), raft::Error> {
        if let Some(voters) = &status.unfinished {
            tracing::info!(voters = voters.len(), "completing a change of the voters");
            return consensus.set_voters(voters.clone()).await;
        }
        self.replace_owners(consensus, cluster, status).await?;
        self.declare_dead(consensus, cluster, status).await?;
        self.record_buses(consensus, cluster).await?;
        self.record_disks(consensus, cluster).await?;
        self.move_shards(consensus, cluster, targets, status)
            .await?;
        self.update_destinations(consensus, cluster, status).await?;
        self.exchange_shards(consensus, cluster, targets, status)
            .await?;
        let listening = status.members.difference(&status.voters);
        let listening = listening.copied().collect();
        if let Some(late) = self
            .unregistered
            .overdue(cluster, &listening, Timestamp::now())
        {
            tracing::warn!(
                node = late,
                "a node was added to Raft but has not registered; it is removed until it comes back"
            );
            consensus.remove(late).await?;
        }
        let states = Arc::clone(&self.host.gossip_states.borrow());
        let given_up = states.iter().filter(|(_, state)| !state.is_seen());
        let seen = RaftNodes {
            leader: self.host.raft_id(),
            silent: self.host.monitor.missed(cluster),
            voting: status.voters.clone(),
            present: status.members.clone(),
            keep_up: status.keep_up.clone(),
            given_up: given_up.map(|(id, _)| *id).collect(),
        };
        if let Some(voters) = self.voting.next(Timestamp::now(), cluster, &seen) {
            let members = cluster
                .members()
                .values()
                .map(|member| &member.registration);
            let names = members.filter(|registration| voters.contains(&registration.raft_id));
            let names: Vec<&str> = names
                .map(|registration| registration.name.as_str())
                .collect();
            let nodes = names.join(",");
            tracing::info!(voters = voters.len(), nodes, "changing the voters");
            return consensus.set_voters(voters).await;
        }
        if let Some(node) = self.absences.overdue(Timestamp::now(), cluster, &seen) {
            tracing::info!(node = %node.id, "the node was drained and has been away for 10 minutes: it is removed, and joins again when it is started");
            consensus.propose(Command::Remove(node)).await?;
        }
        Ok(())
    }

    /// Gives owners to shards of dead nodes, and to shards that never had one.
    async fn replace_owners(
        &mut self,
        consensus: &Consensus,
        cluster: &Cluster,
        status: &RaftStatus,
    ) -> Result<(), raft::Error> {
        let (now, term) = (Timestamp::now(), status.term);
        self.grant_again(consensus, term);
        let mut out = self.host.out(cluster, status);
        out.unreachable.extend(self.excluded(cluster));
        let awaited = self.awaited(cluster, &out);
        // After a split, beats may return before the leader learns of a later term. It would give up
        // the shards of a node that reconnects a moment later, and its entry is decided if it is
        // elected again. The leases have then ended because of its own isolation.
        let has_quorum = status.leader.is_some();
        let plan = self.host.leases.in_term(term, |table| {
            let lapsed =
                |node: &NodeRef, told| has_quorum && table.lapsed_below_index(now, node, told);
            let plan = placement::plan(
                cluster,
                &LeaderView {
                    out,
                    awaited,
                    lapsed: &lapsed,
                },
            );
            table.stop_granting(&plan.withhold);
            plan
        });
        if plan.is_empty() {
            return Ok(());
        }
        if !plan.withhold.is_empty() {
            self.withheld_until = Some(u64::MAX);
        }
        let proposed = self.propose_plan(consensus, plan, term).await;
        if self.withheld_until.is_some() {
            // It can still be decided until the log has passed this index.
            self.withheld_until = Some(consensus.status().last_log);
            self.grant_again(consensus, term);
        }
        proposed
    }

    /// While this node has the state of all shards, from a single server, the others get none.
    fn excluded(&self, cluster: &Cluster) -> Vec<NodeRef> {
        if self.host.origin().is_none() {
            return Vec::new();
        }
        let others = cluster.members().iter();
        let others = others.filter(|(id, _)| **id != self.host.config.name);
        others
            .map(|(id, member)| NodeRef {
                id: id.clone(),
                incarnation: member.incarnation,
            })
            .collect()
    }

    /// Nodes that may return with copies of shards.
    fn awaited(&mut self, cluster: &Cluster, out: &Unavailable) -> AwaitedNodes {
        let config = &self.host.config;
        let mut apps = cluster.catalog.entries.values();
        let has_webhooks = apps.any(|app| app.webhooks.is_some() || app.declared.is_some());
        let patience = WaitLimits::new(
            config.disk_wait,
            config.namespaces.has_durable(),
            has_webhooks,
        );
        let seen = NodeObservations {
            out,
            beats: &self.host.monitor.beats(),
            follows_planned_stop: self.follows_planned_stop,
        };
        self.outages
            .awaited(Timestamp::now(), patience, cluster, seen)
    }

    /// Declares gateways dead that a majority of the nodes has reported.
    async fn declare_dead(
        &self,
        consensus: &Consensus,
        cluster: &Cluster,
        status: &RaftStatus,
    ) -> Result<(), raft::Error> {
        let dead_nodes = || self.host.out(cluster, status).dead;
        let gone = self.host.monitor.dead_gateways(cluster, dead_nodes);
        if gone.is_empty() {
            return Ok(());
        }
        for gateway in &gone {
            let (id, incarnation) = (&gateway.id, gateway.incarnation.0);
            tracing::warn!(gateway = %id, incarnation, "most nodes have received nothing from this gateway for 2 s: it is declared dead and its subscriptions are dropped; if it is alive, it continues with a new incarnation");
        }
        consensus
            .propose(Command::GatewaysGone(gone))
            .await
            .map(drop)
    }

    /// Records which nodes have lost the bus, and which have it again.
    async fn record_buses(
        &self,
        consensus: &Consensus,
        cluster: &Cluster,
    ) -> Result<(), raft::Error> {
        for (node, hears) in self.host.monitor.bus_changes(cluster) {
            if hears {
                tracing::info!(node = %node.id, "the node receives its own beats from the bus again, so it gets shards again");
            } else {
                tracing::info!(node = %node.id, "the node is alive but does not receive its own beats from the bus, while most others do: its shards move to other nodes until it does");
            }
            consensus.propose(Command::Bus { node, hears }).await?;
        }
        Ok(())
    }

    /// Records which nodes have a stalled disk, and which have a usable one again.
    async fn record_disks(
        &self,
        consensus: &Consensus,
        cluster: &Cluster,
    ) -> Result<(), raft::Error> {
        for (node, is_stalled) in self.host.monitor.disk_changes(cluster) {
            if is_stalled {
                tracing::info!(node = %node.id, "the disk of the node is full or needs a second or more for a sync: other nodes take over its shards and replicas until it has recovered");
            } else {
                tracing::info!(node = %node.id, "the disk of the node has recovered, or fewer than two other nodes have a fast one, so the node gets shards again");
            }
            consensus
                .propose(Command::Disk { node, is_stalled })
                .await?;
        }
        Ok(())
    }

    /// Completes planned moves whose next owners are ready.
    async fn move_shards(
        &mut self,
        consensus: &Consensus,
        cluster: &Cluster,
        targets: &Targets,
        status: &RaftStatus,
    ) -> Result<(), raft::Error> {
        let now = Timestamp::now();
        if self.applied.0 != status.applied {
            self.applied = (status.applied, now);
        }
        if now.since(self.applied.1) >= QUIET && now.since(self.searched_at) < QUIET {
            return Ok(());
        }
        self.searched_at = now;
        let out = self.host.out(cluster, status);
        let moves = placement::moves(cluster, targets, &out);
        if moves.is_empty() {
            return Ok(());
        }
        tracing::info!(shards = moves.len(), "shards move to their planned owners");
        consensus.propose(Command::Assign(moves)).await.map(drop)
    }

    /// Ends moves that cannot be completed.
    async fn update_destinations(
        &self,
        consensus: &Consensus,
        cluster: &Cluster,
        status: &RaftStatus,
    ) -> Result<(), raft::Error> {
        if cluster.destinations().is_empty() {
            return Ok(());
        }
        let out = self.host.out(cluster, status);
        let placements = self.host.monitor.moves_to_cancel(cluster, &out);
        if placements.is_empty() {
            return Ok(());
        }
        consensus
            .propose(Command::place(placements).in_format(cluster.format()))
            .await
            .map(drop)
    }

    /// Compares the loads of the nodes. If one is too busy, it exchanges a shard with the
    /// least busy one.
    async fn exchange_shards(
        &mut self,
        consensus: &Consensus,
        cluster: &Cluster,
        targets: &Targets,
        status: &RaftStatus,
    ) -> Result<(), raft::Error> {
        let now = Timestamp::now();
        let is_soon = |at| now.since(at) < REPORT_EVERY;
        if self.compared_at.is_some_and(is_soon) {
            return Ok(());
        }
        self.compared_at = Some(now);
        let out = self.host.out(cluster, status);
        let monitor = &self.host.monitor;
        let balance = monitor.balance(status.term, cluster, targets, &out);
        let metrics = &self.host.metrics;
        metrics.load_ratio.set(balance.ratio.unwrap_or_default());
        let [given, taken] = &balance.exchange[..] else {
            return Ok(());
        };
        tracing::info!(
            shard = given.shard.0,
            node = %taken.node.id,
            to = %given.node.id,
            in_exchange = taken.shard.0,
            "a node is much busier than the others: it exchanges a shard with the least busy one"
        );
        let command = Command::place(balance.exchange).in_format(cluster.format());
        consensus.propose(command).await?;
        metrics.exchanges.inc();
        Ok(())
    }

    async fn propose_plan(
        &self,
        consensus: &Consensus,
        plan: Plan,
        term: u64,
    ) -> Result<(), raft::Error> {
        let Plan {
            promotions, afresh, ..
        } = plan;
        if !promotions.is_empty() {
            tracing::info!(
                shards = promotions.len(),
                "standbys become owners, because the previous owners are dead or unreachable"
            );
            consensus.propose(Command::Assign(promotions)).await?;
        }
        // A plan that relies on ended leases is valid only in its own term, because a later
        // leader may have granted new ones.
        let status = consensus.status();
        let is_same = status.leads && status.term == term;
        if !afresh.is_empty() && is_same {
            tracing::info!(shards = afresh.len(), "giving shards to new owners");
            consensus.propose(Command::Assign(afresh)).await?;
        }
        Ok(())
    }

    /// Grants the withheld leases again, once the proposal is decided or can no longer be.
    fn grant_again(&mut self, consensus: &Consensus, term: u64) {
        if let Some(until) = self.withheld_until
            && consensus.status().applied >= until
        {
            self.withheld_until = None;
            self.host.leases.in_term(term, |table| {
                let withheld = table.withheld().clone();
                table.grant_again(&withheld);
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
