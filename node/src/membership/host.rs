//! The state of a node that its tasks share: identity, consensus, connections and what
//! gossip knows. [`calls`] answers other nodes, and [`requests`] calls them.

mod calls;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use futures_util::future::BoxFuture;
use proto::format::Format;
use proto::id::{ClusterUuid, Incarnation, NodeId};
use proto::inspection::{Answer, Question};
use proto::random;
use tokio::sync::{mpsc, watch};

use super::affiliation::Affiliation;
use super::config::Config;
use super::format::StoredFormat;
use super::identity::Identity;
use super::leases::Leases;
use super::monitor::Monitor;
use super::single::Origin;
use crate::addresses::Addresses;
use crate::core::cluster::formation::Status;
use crate::core::cluster::gossip::{GossipStates, NodeReport};
use crate::core::cluster::{Cluster, RaftId, Registration};
use crate::disk_probe::DiskProbe;
use crate::metrics::ClusterMetrics;
use crate::peers::Peers;
use crate::peers::streams::Stream;
use crate::raft::store::{self, Store};
use crate::raft::{Consensus, Peer};

/// Longest time in which another node must decide a command.
pub(super) const DECIDE: Duration = Duration::from_secs(3);
/// Longest time in which another node must answer a simple question.
pub(super) const ASK: Duration = Duration::from_millis(500);
/// Most addresses of calling nodes that are remembered, for nodes without a cluster.
const CALLERS_MAX: usize = 64;

/// Answers a question of an operator.
type InspectHandler = Arc<dyn Fn(Question) -> BoxFuture<'static, Answer> + Send + Sync>;

/// The state of a node that its membership tasks and the calls of other nodes share.
pub(crate) struct Host {
    pub(super) config: Config,
    pub(super) store: Store,
    pub(super) metrics: Arc<ClusterMetrics>,
    pub(super) addresses: Addresses,
    pub(super) gossip_members: watch::Sender<Vec<(RaftId, Incarnation)>>,
    pub(super) gossip_states: watch::Sender<Arc<GossipStates>>,
    pub(super) affiliation: Affiliation,
    pub(super) format: StoredFormat,
    pub(super) leases: Leases,
    pub(crate) monitor: Monitor,
    pub(crate) disk_probe: DiskProbe,
    /// Shards that have continued from a partial copy, and are not in the journal yet.
    pub(crate) partial_shards: AtomicU32,
    identity: Identity,
    /// Random, one per start of the process.
    start: AtomicU64,
    /// Whether the beats of this node come back from the bus, and no split cuts it off.
    has_bus: AtomicBool,
    origin: Mutex<Option<Origin>>,
    address: OnceLock<String>,
    inspect: OnceLock<InspectHandler>,
    /// Receives the streams that owners open to this node.
    ways: OnceLock<mpsc::Sender<(NodeId, Stream)>>,
    report: OnceLock<watch::Sender<NodeReport>>,
    running: Mutex<ActiveParts>,
}

/// Parts that exist only while the node is running.
#[derive(Default)]
struct ActiveParts {
    consensus: Option<Consensus>,
    peers: Option<Peers>,
    /// Addresses that calling nodes have reported, by their names, so that a node that has
    /// moved is not counted twice.
    callers: BTreeMap<NodeId, String>,
}

impl std::fmt::Debug for Host {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Host").finish_non_exhaustive()
    }
}

impl Host {
    pub(super) fn new(
        config: Config,
        identity: Identity,
        store: Store,
        metrics: Arc<ClusterMetrics>,
    ) -> Result<Self, store::Error> {
        Ok(Self {
            disk_probe: DiskProbe::new(&config.data),
            config,
            affiliation: Affiliation::open(store.clone())?,
            format: StoredFormat::open(store.clone())?,
            origin: Mutex::new(Origin::read(&store)?),
            store,
            metrics,
            addresses: Addresses::default(),
            gossip_members: watch::Sender::new(Vec::new()),
            gossip_states: watch::Sender::new(Arc::default()),
            leases: Leases::default(),
            monitor: Monitor::new(identity.raft_id),
            identity,
            start: random::number().into(),
            partial_shards: 0.into(),
            has_bus: true.into(),
            address: OnceLock::new(),
            inspect: OnceLock::new(),
            ways: OnceLock::new(),
            report: OnceLock::new(),
            running: Mutex::default(),
        })
    }

    /// Other nodes can reach this node from now on.
    pub(super) fn listen(&self, address: String, peers: Peers) {
        self.addresses.set(self.identity.raft_id, &address);
        let _ = self.address.set(address);
        self.running().peers = Some(peers);
    }

    /// Drops the connections, and returns Raft for its shutdown.
    pub(super) fn end(&self) -> Option<Consensus> {
        let mut running = self.running();
        running.peers = None;
        running.consensus.take()
    }

    fn peers(&self) -> Option<Peers> {
        self.running().peers.clone()
    }

    pub(super) fn answer_with(&self, inspect: InspectHandler) {
        let _ = self.inspect.set(inspect);
    }

    /// Sets the receiver of streams that owners open to this node.
    pub(crate) fn set_stream_receiver(&self, ways: mpsc::Sender<(NodeId, Stream)>) {
        let _ = self.ways.set(ways);
    }

    /// The single server whose shards this node is about to bring into its cluster.
    pub(super) fn origin(&self) -> MutexGuard<'_, Option<Origin>> {
        self.origin.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The next registration gets a new incarnation.
    pub(super) fn start_again(&self) {
        self.start.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn registration(&self) -> Registration {
        Registration {
            raft_id: self.identity.raft_id,
            name: self.identity.name.clone(),
            start: self.start.load(Ordering::Relaxed),
            address: self.address(),
            zone: self.config.zone.clone(),
            witness: self.config.witness,
            kept: Vec::new(),
        }
    }

    pub(super) fn status(&self) -> Status {
        Status {
            raft_id: self.identity.raft_id,
            name: self.identity.name.clone(),
            address: self.address(),
            member_of: self.member_of(),
            expect: self.config.bootstrap_expect,
        }
    }

    pub(super) fn raft_id(&self) -> RaftId {
        self.identity.raft_id
    }

    pub(super) fn member_of(&self) -> Option<ClusterUuid> {
        self.affiliation.current().cluster
    }

    pub(super) fn callers(&self) -> BTreeSet<String> {
        self.running().callers.values().cloned().collect()
    }

    pub(crate) fn consensus(&self) -> Option<Consensus> {
        self.running().consensus.clone()
    }

    pub(super) fn set_consensus(&self, consensus: Consensus) {
        self.running().consensus = Some(consensus);
    }

    /// Sets the first report of this node in gossip. Later ones arrive at the receiver.
    pub(super) fn begin_gossip(&self, report: NodeReport) -> watch::Receiver<NodeReport> {
        self.report
            .get_or_init(|| watch::Sender::new(report))
            .subscribe()
    }

    /// Passes the agreed members and this node's number of shards to gossip.
    pub(super) fn update_gossip(&self, cluster: &Cluster) {
        let members: Vec<_> = cluster
            .members()
            .values()
            .map(|member| (member.registration.raft_id, member.incarnation))
            .collect();
        self.gossip_members.send_if_modified(|known| {
            let changed = *known != members;
            *known = members;
            changed
        });
        if let Some(report) = self.report.get() {
            let owned = cluster.rows().iter().flatten();
            let owned = owned.filter(|row| row.owner.id == self.identity.name);
            let shards = owned.count() as u32;
            report
                .send_if_modified(|report| std::mem::replace(&mut report.shards, shards) != shards);
        }
    }

    pub(super) fn has_bus(&self) -> bool {
        self.has_bus.load(Ordering::Relaxed)
    }

    /// `format` is that of the cluster. Nodes of format 1 cannot decode a report with this field.
    pub(crate) fn set_has_bus(&self, has_bus: bool, format: Format) {
        self.has_bus.store(has_bus, Ordering::Relaxed);
        let has_bus = (!format.is_one()).then_some(has_bus);
        if let Some(report) = self.report.get() {
            report.send_if_modified(|report| {
                std::mem::replace(&mut report.has_bus, has_bus) != has_bus
            });
        }
    }

    fn address(&self) -> String {
        self.address.get().cloned().unwrap_or_default()
    }

    fn running(&self) -> MutexGuard<'_, ActiveParts> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The members of a new cluster, as Raft needs them.
pub(super) fn peers_of(members: &[Status]) -> BTreeMap<RaftId, Peer> {
    let peer = |member: &Status| {
        let address = member.address.clone();
        (member.raft_id, Peer { address })
    };
    members.iter().map(peer).collect()
}
