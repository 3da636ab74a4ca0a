//! Shell: the task that joins the cluster, and then keeps this node a member until it stops.

use std::sync::Arc;

use proto::id::NodeRef;
use proto::pace::Pace;
use proto::random;
use proto::time::Timestamp;
use runtime::conditions::{clear, of_nodes, raise};
use runtime::ticks::{self, Ticker};
use tokio::sync::{mpsc, watch};

use super::host::Host;
use super::state_publisher::StatePublisher;
use super::{
    COMPLAIN, Error, LEAD_QUIET, Phase, TICK, conditions, join, lead, leaderless, machine,
};
use crate::agreement::MapSnapshot;
use crate::core::cluster::gossip::{GossipStates, NodeReport};
use crate::core::cluster::raft_status::RaftStatus;
use crate::core::cluster::{Cluster, Command, Outcome, Registration};
use crate::core::disk::claims::{Claimant, LivingStandbys};
use crate::gossip::Gossip;
use crate::peers::Peers;
use crate::raft::Consensus;

/// The task that runs the membership.
pub(super) struct Driver {
    /// Whether the previous process stopped as planned.
    pub(super) follows_planned_stop: bool,
    pub(super) host: Arc<Host>,
    pub(super) peers: Peers,
    pub(super) shown: StatePublisher,
}

impl Driver {
    pub(super) async fn run(
        self,
        claimant: Claimant,
        datagrams: mpsc::Receiver<crate::peers::Datagram>,
        mut shutdown: watch::Receiver<bool>,
    ) {
        let mut stopped = shutdown.clone();
        let lived = tokio::select! {
            lived = self.live(claimant, datagrams, shutdown.clone()) => lived,
            _ = shutdown.wait_for(|stop| *stop) => Ok(()),
        };
        if let Err(error) = lived {
            self.shown.phase.send_replace(Phase::Failed(error));
            // Until the caller has received the error and begins the shutdown.
            let _ = stopped.wait_for(|stop| *stop).await;
        }
        if let Some(consensus) = self.host.end() {
            consensus.shutdown().await;
        }
        self.peers.close().await;
    }

    pub(super) async fn live(
        &self,
        claimant: Claimant,
        datagrams: mpsc::Receiver<crate::peers::Datagram>,
        shutdown: watch::Receiver<bool>,
    ) -> Result<(), Error> {
        let consensus = join::enter(&self.host, &self.peers, |why| self.wait_for(why)).await?;
        // Concurrently, because a founder has to lead before any node can register, and its
        // work as the leader must not be interrupted then.
        tokio::select! {
            failed = self.follow(&consensus) => Err(failed),
            failed = self.begin(&consensus, claimant, datagrams, shutdown) => Err(failed),
        }
    }

    /// Registers the node and starts gossip. Returns only if the node cannot become a
    /// member.
    async fn begin(
        &self,
        consensus: &Consensus,
        claimant: Claimant,
        datagrams: mpsc::Receiver<crate::peers::Datagram>,
        shutdown: watch::Receiver<bool>,
    ) -> Error {
        let node = match self.register_and_claim(consensus, claimant).await {
            Ok(node) => node,
            Err(error) => return error,
        };
        tracing::info!(node = %node.id, incarnation = node.incarnation.0, "registered");
        clear(of_nodes::NODE_NOT_REGISTERED, "");
        self.spawn_gossip(datagrams, &node, shutdown);
        self.shown
            .phase
            .send_replace(Phase::Registered(node.clone()));
        machine::record(&self.host, consensus, node).await;
        std::future::pending().await
    }

    pub(super) fn wait_for(&self, why: String) {
        raise(of_nodes::NODE_NOT_REGISTERED, "", &why);
        self.shown.phase.send_if_modified(|phase| match phase {
            Phase::Starting(known) if *known == why => false,
            _ => {
                *phase = Phase::Starting(why);
                true
            }
        });
    }

    /// Registers the node, and repeats the proposal until it is decided. Also returns the standbys
    /// that lived just before.
    pub(super) async fn register(
        &self,
        consensus: &Consensus,
        claimant: &Claimant,
    ) -> Result<(NodeRef, LivingStandbys), Error> {
        let name = self.host.config.name.clone();
        let mut living = LivingStandbys::default();
        let mut log = Pace::new(COMPLAIN);
        // The first attempts often fail because there is no leader yet.
        log.allows(Timestamp::now());
        let incarnation = loop {
            if claimant.has_log() {
                living = self.host.living_standbys(consensus).await;
            }
            let known = Arc::clone(&consensus.cluster().borrow());
            let command = Command::Register(Registration {
                kept: claimant.claims(&known, &living),
                ..self.host.registration()
            });
            match self.host.propose(consensus, command).await {
                Ok(Outcome::Registered(incarnation)) => break incarnation,
                Ok(Outcome::Refused(why)) => return Err(Error::Refused(why)),
                Ok(Outcome::Done) => {}
                Err(why) => {
                    self.wait_for(format!("it is not registered yet: {why}"));
                    if log.allows(Timestamp::now()) {
                        tracing::info!(%why, "not registered yet; trying again");
                    }
                }
            }
            tokio::time::sleep(TICK / 2).await;
        };
        self.wait_for("it is registered, but has not received all earlier decisions yet".into());
        // Wait until it is published too, because other tasks read the published state from
        // now on.
        let mut known = self.shown.snapshot.subscribe();
        let here = |known: &Arc<MapSnapshot>| {
            let member = known.cluster.members().get(&name);
            known.cluster.founding().is_some()
                && member.is_some_and(|member| member.incarnation >= incarnation)
        };
        if known.wait_for(here).await.is_err() {
            return Err(Error::Failed("the Raft task has ended".into()));
        }
        let me = NodeRef {
            id: name,
            incarnation,
        };
        Ok((me, living))
    }

    fn spawn_gossip(
        &self,
        datagrams: mpsc::Receiver<crate::peers::Datagram>,
        node: &NodeRef,
        shutdown: watch::Receiver<bool>,
    ) {
        let registration = self.host.registration();
        let report = NodeReport {
            raft_id: registration.raft_id,
            incarnation: node.incarnation,
            edition: 0,
            name: node.id.clone(),
            address: registration.address,
            zone: registration.zone,
            version: self.host.config.version.to_owned(),
            shards: 0,
            has_bus: None,
        };
        let gossip = Gossip {
            peers: self.peers.clone(),
            addresses: self.host.addresses.clone(),
            datagrams,
            report: self.host.begin_gossip(report),
            members: self.host.gossip_members.subscribe(),
            states: self.host.gossip_states.clone(),
            metrics: self.host.metrics.gossiping.clone(),
            seed: random::number(),
        };
        tokio::spawn(gossip.run(shutdown));
    }

    /// Follows the agreed state, and acts as the leader while this node leads. Returns only
    /// when the node can no longer be a member.
    pub(super) async fn follow(&self, consensus: &Consensus) -> Error {
        tokio::select! {
            failed = self.watch(consensus) => failed,
            // In a task of its own, because without a majority a decision can take forever.
            never = self.lead(consensus) => match never {},
            never = consensus.supervise() => match never {},
            never = self.host.leases.grant(consensus) => match never {},
            failed = join::look_for_others(&self.host, &self.peers, consensus) => failed,
        }
    }

    /// Publishes the agreed state.
    pub(super) async fn watch(&self, consensus: &Consensus) -> Error {
        let mut cluster = consensus.cluster();
        let mut gossip = self.host.gossip_states.subscribe();
        let mut tick = Ticker::for_trouble(TICK, ticks::QUIET_STEP);
        let mut shown: Option<Observation> = None;
        let mut leaderless = leaderless::Leaderless::default();
        let mut checks = Pace::new(conditions::PERIOD);
        loop {
            let status = consensus.shown_status();
            leaderless.observe(&status);
            if let Some(failure) = &status.failure {
                return Error::Failed(failure.clone());
            }
            let agreed = Arc::clone(&cluster.borrow_and_update());
            if let Err(error) = self.host.format.follow(agreed.format()).await {
                return error;
            }
            self.host
                .monitor
                .observe(&agreed, &status, consensus.disk_delay());
            // Here, because this loop never waits for a decision: the proposals of an
            // isolated leader may never be decided.
            consensus.mute(self.host.monitor.is_isolated(&agreed, &status));
            let sight = Observation {
                cluster: Arc::clone(&agreed),
                status,
                gossip: Arc::clone(&gossip.borrow_and_update()),
                is_registered: matches!(*self.shown.phase.borrow(), Phase::Registered(_)),
            };
            if checks.allows(Timestamp::now()) {
                conditions::observe(&self.host, &sight, consensus.hanging_write());
            }
            if shown
                .as_ref()
                .is_none_or(|shown| !shown.has_same_raft(&sight))
            {
                ticks::mark_trouble();
            }
            // Only after a change, because publishing looks at every shard.
            if shown.as_ref() != Some(&sight) {
                self.publish(&sight);
                shown = Some(sight);
            }
            if let Phase::Registered(node) = &*self.shown.phase.borrow()
                && let Err(why) = agreed.check_incarnation(self.host.raft_id(), node)
            {
                return Error::Refused(why);
            }
            tokio::select! {
                changed = cluster.changed() => {
                    if changed.is_err() {
                        return Error::Failed(consensus.end_reason().await);
                    }
                }
                _ = gossip.changed() => {}
                () = tick.tick() => {}
            }
        }
    }

    pub(super) async fn lead(&self, consensus: &Consensus) -> std::convert::Infallible {
        let mut cluster = consensus.cluster();
        let mut tick = Ticker::for_trouble(TICK, ticks::QUIET_STEP);
        let mut searches = Pace::new(LEAD_QUIET);
        let mut leader = lead::Leader::new(Arc::clone(&self.host), self.follows_planned_stop);
        loop {
            let status = consensus.status();
            let agreed = Arc::clone(&cluster.borrow_and_update());
            let is_due = !tick.is_slow() || searches.allows(Timestamp::now());
            if is_due && status.leads && !consensus.is_muted() {
                let targets = Arc::clone(&self.shown.snapshot.borrow().targets);
                leader.lead(consensus, &agreed, &targets, &status).await;
            }
            tokio::select! {
                Ok(()) = cluster.changed() => ticks::mark_trouble(),
                () = tick.tick() => {}
            }
        }
    }

    pub(super) fn publish(&self, sight: &Observation) {
        let Observation {
            cluster,
            status,
            gossip,
            ..
        } = sight;
        let members = cluster.members().values().map(|m| &m.registration);
        let members = members.map(|member| (member.raft_id, member.address.as_str()));
        self.host.addresses.set_members(members);
        self.host.update_gossip(cluster);
        // A former single server gets its shards empty, but then claims their state.
        let is_imported = self.host.origin().is_some();
        let starting = (!is_imported).then(|| self.host.registration());
        self.shown.publish(cluster, status, gossip, starting);
        let targets = Arc::clone(&self.shown.snapshot.borrow().targets);
        self.host.metrics.observe(cluster, &targets, status, gossip);
    }
}

/// The inputs of [`Driver::publish`].
#[derive(PartialEq, Eq)]
pub(super) struct Observation {
    pub(super) cluster: Arc<Cluster>,
    pub(super) status: RaftStatus,
    pub(super) gossip: Arc<GossipStates>,
    pub(super) is_registered: bool,
}

impl Observation {
    /// Whether Raft has neither decided nor elected between the two. Gossip changes every second.
    fn has_same_raft(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.cluster, &other.cluster) && self.status == other.status
    }
}
