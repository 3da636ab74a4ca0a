//! Shell: the membership of this node in its cluster. It opens the data directory, listens
//! to other nodes, joins or founds a cluster, and registers. Then it follows the agreed
//! state, and acts as the leader while Raft has elected this node.

mod affiliation;
mod certificates;
mod conditions;
mod config;
mod drain;
mod format;
#[cfg(test)]
mod golden;
pub(crate) mod host;
mod identity;
mod join;
mod lead;
mod leaderless;
mod leases;
mod machine;
mod monitor;
mod place;
pub mod recover;
mod restore;
pub mod single;
mod state_publisher;
pub mod tenants;

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use proto::id::{NodeId, NodeRef};
use proto::inspection::{Answer, Question};

use proto::time::Timestamp;
use tokio::sync::{mpsc, watch};

use crate::View;
use crate::agreement::{MapSnapshot, MapWatch};
use crate::core::cluster::gossip::{GossipStates, NodeReport};
use crate::core::cluster::placement::{self, FirstBalance, UnprotectedShards};
use crate::core::cluster::raft_status::RaftStatus;
use crate::core::cluster::{Cluster, Command, Outcome, Registration};
use crate::core::disk::claims::{Claimant, LivingStandbys};
use crate::gossip::Gossip;
use crate::metrics::ClusterMetrics;
use crate::peers::Peers;
use crate::peers::tls;
use crate::raft::Consensus;
use crate::raft::store::{self, Store};
use crate::saved::SavedShards;
use certificates::Certificates;
pub use config::Config;
pub use drain::MemberError;
use host::Host;
use identity::Identity;
pub use place::{PlacedShard, PlacementError};
pub use recover::Recovery;
use state_publisher::StatePublisher;

/// How often a node with trouble checks its state, in addition to when it is notified.
const TICK: Duration = Duration::from_millis(50);
/// How often a leader without trouble looks for decisions, which visits every shard. Whatever is
/// urgent marks trouble first.
const LEAD_QUIET: Duration = Duration::from_millis(500);
/// How often a waiting node logs the reason.
const COMPLAIN: Duration = Duration::from_secs(5);
/// Most gossip datagrams in the queue. Further ones are dropped.
const DATAGRAMS: usize = 1_024;

/// Why a node is not in a cluster, or not any more.
#[derive(Debug, Clone, thiserror::Error)]
pub enum Error {
    /// The data directory cannot be used.
    #[error(transparent)]
    Store(#[from] store::Error),
    /// The certificates cannot be used.
    #[error(transparent)]
    Tls(#[from] tls::Error),
    /// The data directory belongs to another node.
    #[error(
        "the data directory {data} belongs to {found}, but this node was started as {wanted}: use its original names, or another --data"
    )]
    OtherNode {
        /// The directory.
        data: String,
        /// The node that it belongs to.
        found: String,
        /// The node that was started.
        wanted: String,
    },
    /// The address is in use, or does not belong to this machine.
    #[error("could not listen on {address} (UDP): {problem}; choose another address with --quic")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        problem: String,
    },
    /// The other nodes reject this one.
    #[error("{0}")]
    Refused(String),
    /// Raft has failed on this node, so it cannot vote any more.
    #[error(
        "this node cannot take part in decisions any more: {0}; it stops, so that it does not harm the others"
    )]
    Failed(String),
}

/// The progress of a node.
#[derive(Debug, Clone)]
enum Phase {
    /// Not registered yet, for this reason.
    Starting(String),
    /// A member with this incarnation.
    Registered(NodeRef),
    Failed(Error),
}

/// The membership of this node.
#[derive(Debug)]
pub struct Membership {
    /// The address for other nodes, with the port that was bound.
    pub address: String,
    /// The agreed state, for the parts of the node that serve shards.
    pub view: View,
    phase: watch::Receiver<Phase>,
    host: Arc<Host>,
    saved: Mutex<SavedShards>,
    first_balance: Mutex<FirstBalance>,
    ended: watch::Receiver<bool>,
}

impl Membership {
    /// Opens the data directory and listens. The rest happens in the background;
    /// [`Self::registered`] waits until the node is a member.
    ///
    /// # Errors
    /// Everything that can be checked at once: a damaged data directory, certificates that
    /// cannot be used, an address in use.
    pub fn open(
        config: Config,
        metrics: Arc<ClusterMetrics>,
        shutdown: watch::Receiver<bool>,
    ) -> Result<Self, Error> {
        let (certs, name) = (config.certs.clone(), config.name.clone());
        let (certificates, tls) = Certificates::load(certs, name, Arc::clone(&metrics))?;
        let store = Store::open(&config.data)?;
        let describe =
            |name: &NodeId, cluster: &NodeId| format!("node {name} of cluster {cluster}");
        let identity = Identity::of(&store, &config)?.map_err(|other| Error::OtherNode {
            data: config.data.display().to_string(),
            found: describe(&other.name, &other.cluster),
            wanted: describe(&config.name, &config.cluster),
        })?;
        let reset_key = identity::reset_key(&store)?;
        let host = Arc::new(Host::new(config.clone(), identity, store, metrics)?);
        let saved = restore::open(&host)?;
        let is_forced = recover::take_forced(&host.store)?;
        let (datagrams, heard) = mpsc::channel(DATAGRAMS);
        let node = Arc::clone(&host) as _;
        let peers = Peers::bind(config.quic, tls, &reset_key, node, datagrams);
        let peers = peers.map_err(|error| Error::Listen {
            address: config.quic,
            problem: error.to_string(),
        })?;
        let bound = peers.local_address().unwrap_or(config.quic);
        let address = match &config.advertise {
            // With port 0 the system has chosen a port, which the others need.
            Some(advertise) => match advertise.strip_suffix(":0") {
                Some(name) => format!("{name}:{}", bound.port()),
                None => advertise.clone(),
            },
            None => bound.to_string(),
        };
        host.listen(address.clone(), peers.clone());
        tokio::spawn(certificates.keep_fresh(peers.clone(), shutdown.clone()));
        let (snapshot, known) = watch::channel(Arc::new(MapSnapshot::unknown()));
        let (phase, phase_seen) = watch::channel(Phase::Starting("it has just begun".into()));
        let shown = StatePublisher { snapshot, phase };
        let (end, ended) = watch::channel(false);
        let claimant = restore::claimant(&saved);
        let driver = Driver {
            follows_planned_stop: saved.checkpoint.is_found && !is_forced,
            host: Arc::clone(&host),
            peers,
            shown,
        };
        tokio::spawn(async move {
            driver.run(claimant, heard, shutdown).await;
            end.send_replace(true);
        });
        Ok(Self {
            address,
            view: View {
                snapshot: known.clone(),
                agreement: Some(MapWatch {
                    snapshot: known,
                    host: Arc::clone(&host),
                }),
            },
            phase: phase_seen,
            host,
            saved: Mutex::new(saved),
            first_balance: Mutex::default(),
            ended,
        })
    }

    /// Waits until the node is a member of a cluster. Returns its incarnation.
    ///
    /// # Errors
    /// The reason why it cannot become a member.
    pub async fn registered(&self) -> Result<NodeRef, Error> {
        let mut phase = self.phase.clone();
        loop {
            match &*phase.borrow_and_update() {
                Phase::Registered(node) => return Ok(node.clone()),
                Phase::Failed(error) => return Err(error.clone()),
                Phase::Starting(_) => {}
            }
            if phase.changed().await.is_err() {
                return Err(Error::Failed("it was ended".into()));
            }
        }
    }

    /// Waits until the node can no longer be a member.
    pub async fn failed(&self) -> Error {
        let mut phase = self.phase.clone();
        loop {
            if let Phase::Failed(error) = &*phase.borrow_and_update() {
                return error.clone();
            }
            if phase.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Whether the node is registered and knows a leader.
    ///
    /// # Errors
    /// The reason why not, for the log and the readiness probe.
    pub fn readiness(&self) -> Result<(), String> {
        match &*self.phase.borrow() {
            Phase::Starting(why) => return Err(why.clone()),
            Phase::Failed(error) => return Err(error.to_string()),
            Phase::Registered(_) => {}
        }
        if self.view.snapshot.borrow().has_leader {
            Ok(())
        } else {
            Err("it knows no leader: a majority of the voters is unreachable".into())
        }
    }

    /// Whether each shard of the cluster has a standby, as far as there are nodes for it, and
    /// the shards have been balanced since this node started.
    ///
    /// # Errors
    /// [`UnprotectedShards`], for the readiness probe.
    pub fn protection(&self) -> Result<(), UnprotectedShards> {
        let known = Arc::clone(&self.view.snapshot.borrow());
        placement::protection(&known.cluster, &known.given_up)?;
        let unsettled = placement::unsettled(&known.cluster, &known.targets);
        let balance = self.first_balance.lock();
        let mut balance = balance.unwrap_or_else(PoisonError::into_inner);
        balance.check(Timestamp::now(), unsettled)
    }

    /// The cluster of the data directory. `None` until the node has joined one.
    pub fn cluster(&self) -> Option<proto::id::ClusterUuid> {
        self.host.member_of()
    }

    /// The time since the last beat of a member. Only voters receive beats.
    pub fn silence(&self, node: &NodeRef) -> Option<Duration> {
        self.host.monitor.silence(node)
    }

    /// Sets the function that answers questions from other nodes.
    pub fn answer_with(
        &self,
        answer: impl Fn(Question) -> futures_util::future::BoxFuture<'static, Answer>
        + Send
        + Sync
        + 'static,
    ) {
        self.host.answer_with(Arc::new(answer));
    }

    /// Asks another member a question.
    pub async fn ask(&self, node: &NodeId, question: Question) -> Answer {
        self.host.ask(node, question).await
    }

    /// Returns when everything has stopped after a shutdown.
    pub async fn ended(&self) {
        let mut ended = self.ended.clone();
        // An error means that it has stopped, too.
        let _ = ended.wait_for(|ended| *ended).await;
    }
}

/// The task that runs the membership.
struct Driver {
    /// Whether the previous process stopped as planned.
    follows_planned_stop: bool,
    host: Arc<Host>,
    peers: Peers,
    shown: StatePublisher,
}

impl Driver {
    async fn run(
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

    async fn live(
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

    fn wait_for(&self, why: String) {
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
    async fn register(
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
    async fn follow(&self, consensus: &Consensus) -> Error {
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
    async fn watch(&self, consensus: &Consensus) -> Error {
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

    async fn lead(&self, consensus: &Consensus) -> std::convert::Infallible {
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

    fn publish(&self, sight: &Observation) {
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
struct Observation {
    cluster: Arc<Cluster>,
    status: RaftStatus,
    gossip: Arc<GossipStates>,
    is_registered: bool,
}

impl Observation {
    /// Whether Raft has neither decided nor elected between the two. Gossip changes every second.
    fn has_same_raft(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.cluster, &other.cluster) && self.status == other.status
    }
}
