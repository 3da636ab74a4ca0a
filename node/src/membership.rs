//! Shell: the membership of this node in its cluster. It opens the data directory, listens
//! to other nodes, joins or founds a cluster, and registers. Then it follows the agreed
//! state, and acts as the leader while Raft has elected this node.

mod affiliation;
mod certificates;
mod conditions;
mod config;
mod drain;
mod driver;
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
use crate::core::cluster::placement::{self, FirstBalance, UnprotectedShards};
use crate::metrics::ClusterMetrics;
use crate::peers::Peers;
use crate::peers::tls;
use crate::raft::store::{self, Store};
use crate::saved::SavedShards;
use certificates::Certificates;
pub use config::Config;
pub use drain::MemberError;
use driver::Driver;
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
