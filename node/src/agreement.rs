//! The cluster, as this node knows it: one immutable snapshot that all parts of the node
//! read, and the requests of a node to its cluster.
//!
//! ```text
//!   Raft, gossip ──▶ MapSnapshot ──┬──▶ ingress, admin address
//!                     (watched)    └──▶ replicator ──▶ snapshot + leases ──▶ workers, egress
//! ```

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use proto::catalog::Catalog;
use proto::format::Format;
use proto::id::{ClusterUuid, NodeId, NodeRef};
use proto::inspection::{EventInfo, NodeInfo};
use proto::shard::{ShardId, ShardMap, Sharding};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;

use crate::core::cluster::agreed::Agreed;
use crate::core::cluster::detection::Cause;
use crate::core::cluster::gateways::Silence;
use crate::core::cluster::lease::{Grant, NODE_LEASE};
use crate::core::cluster::neighbours;
use crate::core::cluster::placement::Targets;
use crate::core::cluster::placement::exchange::Work;
use crate::core::cluster::{Cluster, Command, RaftId};
use crate::core::webhooks::endpoints::Endpoints;
use crate::membership::host::Host;
use crate::peers::streams::Stream;
use crate::peers::wire::Beat;

/// How long to wait for a decision on a proposal while no other node becomes the leader.
/// A repeated proposal would only slow down a slow leader. The result appears in the next
/// snapshot.
const PROPOSE: Duration = Duration::from_secs(3);

/// The state of the cluster, as far as this node knows it. A new snapshot replaces it as a
/// whole, so no reader combines parts of different versions.
#[derive(Debug, Clone)]
pub struct MapSnapshot {
    /// The shard map, the standbys and the dead gateways. The pointer changes only with one
    /// of them.
    pub agreed: Arc<Agreed>,
    /// The members, for operators.
    pub members: Arc<Vec<NodeInfo>>,
    /// The latest events in the cluster since this node started, for operators.
    pub events: Arc<VecDeque<EventInfo>>,
    /// Whether this node is the leader, which sends map changes to gateways.
    pub leads: bool,
    /// Whether this node knows a leader.
    pub(crate) has_leader: bool,
    /// Everything that the cluster has agreed.
    pub(crate) cluster: Arc<Cluster>,
    /// The index of the last log entry in `cluster`.
    pub(crate) applied: u64,
    /// The nodes that vote.
    pub(crate) voters: BTreeSet<RaftId>,
    /// The nodes that gossip reports as dead.
    pub(crate) given_up: BTreeSet<RaftId>,
    /// The owner and standbys that each shard should have.
    pub(crate) targets: Arc<Targets>,
    /// The stored apps.
    pub(crate) catalog: Arc<Catalog>,
    /// Their webhooks. The pointer changes only with the catalog.
    pub(crate) endpoints: Arc<Endpoints>,
}

impl MapSnapshot {
    /// For a node without a cluster, which only knows a map and its members.
    pub fn alone(map: Arc<ShardMap>, members: Vec<NodeInfo>) -> Self {
        Self {
            agreed: Arc::new(Agreed::alone(map)),
            members: Arc::new(members),
            leads: true,
            ..Self::unknown()
        }
    }

    /// For a node that does not know its cluster yet.
    pub(crate) fn unknown() -> Self {
        let map = ShardMap::unassigned(ClusterUuid(0), Sharding { seed: 0, count: 0 });
        Self {
            agreed: Arc::new(Agreed::alone(Arc::new(map))),
            members: Arc::default(),
            events: Arc::default(),
            leads: false,
            has_leader: false,
            cluster: Arc::default(),
            applied: 0,
            voters: BTreeSet::new(),
            given_up: BTreeSet::new(),
            targets: Arc::default(),
            catalog: Arc::default(),
            endpoints: Arc::default(),
        }
    }

    /// For a node without a cluster.
    pub(crate) fn set_format(&mut self, format: Format) {
        self.agreed = Arc::new(Agreed {
            format,
            ..Agreed::alone(Arc::clone(self.map()))
        });
    }

    pub(crate) fn set_catalog(&mut self, catalog: &Arc<Catalog>) {
        if catalog.version != self.catalog.version {
            self.catalog = Arc::clone(catalog);
            self.endpoints = Arc::new(Endpoints::of(catalog));
        }
    }

    /// Whether all nodes write a log, even without durable channels.
    pub(crate) fn needs_log(&self) -> bool {
        !self.endpoints.is_empty() || self.cluster.has_revocations
    }

    /// The shard map. It has no rows until the cluster has assigned shards.
    pub fn map(&self) -> &Arc<ShardMap> {
        &self.agreed.map
    }
}

/// A node's connection to its cluster. Cheap to clone.
#[derive(Debug, Clone)]
pub struct MapWatch {
    pub(crate) snapshot: watch::Receiver<Arc<MapSnapshot>>,
    pub(crate) host: Arc<Host>,
}

impl MapWatch {
    /// Requests a lease from the leader. It is counted from before this call.
    pub(crate) async fn renew(&self, me: NodeRef, renewal: u64) -> Option<Grant> {
        timeout(NODE_LEASE, self.host.renew(me, renewal))
            .await
            .ok()?
    }

    /// Proposes what the owner of a shard needs, such as the standbys that are in sync.
    pub(crate) async fn propose(&self, command: Command) {
        let Some(consensus) = self.host.consensus() else {
            return;
        };
        let admitted = match command {
            Command::Replicas(sets) => self.host.admit(&consensus, sets),
            other => Some(other),
        };
        let Some(command) = admitted else {
            return;
        };
        let another_leads = consensus.leader_changed();
        let proposing = self.host.propose(&consensus, command);
        let within = PROPOSE + consensus.disk_delay();
        let why = tokio::select! {
            proposed = timeout(within, proposing) => match proposed {
                Ok(Ok(_)) => return,
                Ok(Err(why)) => why,
                Err(_) => format!("no decision within {within:?}"),
            },
            () = another_leads => "another node has become the leader".into(),
        };
        // Owners repeat proposals until the snapshot contains them.
        tracing::debug!(%why, "a proposal of an owner was not decided");
    }

    /// Reports to the leader which gateways are silent. The report is repeated while they
    /// are, so it may be lost.
    pub(crate) async fn report(&self, me: NodeRef, silence: Silence) {
        if self.host.report(me, silence).await.is_none() {
            tracing::debug!("a report of silent gateways did not reach the leader");
        }
    }

    /// Reports the work of this node's shards to the leader. Later reports make up for a
    /// lost one.
    pub(crate) async fn report_work(&self, me: NodeRef, work: Work) {
        if self.host.report_work(me, work).await.is_none() {
            tracing::debug!("a report of work did not reach the leader");
        }
    }

    /// Opens a stream to a standby.
    ///
    /// # Errors
    /// The reason, in words.
    pub(crate) async fn open(&self, to: &NodeRef) -> Result<Stream, String> {
        self.host.open(to).await
    }

    /// Sets the receiver of streams that owners open to this node.
    pub(crate) fn accept_stream(&self, ways: mpsc::Sender<(NodeId, Stream)>) {
        self.host.set_stream_receiver(ways);
    }

    /// Why the previous owner of a shard has lost it.
    pub(crate) fn cause(&self, shard: ShardId) -> Cause {
        let cluster = Arc::clone(&self.snapshot.borrow().cluster);
        let row = cluster.rows().get(usize::from(shard.0));
        let earlier = row.and_then(|row| row.as_ref()?.earlier.last());
        earlier.map_or(Cause::Silence, |node| {
            self.host.monitor.cause(&cluster, node)
        })
    }

    /// Counts shards that continue from a partial copy, for the journal.
    pub(crate) fn count_partial(&self, shards: u32) {
        let counted = &self.host.partial_shards;
        counted.fetch_add(shards, Ordering::Relaxed);
    }

    /// Whether the previous owner of a shard is being drained.
    pub(crate) fn is_drained(&self, shard: ShardId) -> bool {
        let cluster = Arc::clone(&self.snapshot.borrow().cluster);
        let row = cluster.rows().get(usize::from(shard.0));
        let earlier = row.and_then(|row| row.as_ref()?.earlier.last());
        earlier.is_some_and(|node| cluster.gives_away(node))
    }

    /// The nodes whose beats this node should receive from the bus.
    pub(crate) fn expected_on_bus(&self, me: &NodeRef) -> BTreeSet<NodeId> {
        let known = Arc::clone(&self.snapshot.borrow());
        let member = known.cluster.members().get(&me.id);
        if member.is_some_and(|member| known.voters.contains(&member.registration.raft_id)) {
            neighbours::expected_by_voter(&known.cluster, me, |node| {
                self.host.monitor.silence(node)
            })
        } else {
            neighbours::expected_by_learner(&known.cluster, me, &known.members)
        }
    }

    /// Records whether this node can use the bus, for gossip and conditions.
    pub(crate) fn set_has_bus(&self, has_bus: bool) {
        let format = self.snapshot.borrow().cluster.format();
        self.host.set_has_bus(has_bus, format);
    }

    /// Sends a beat to all voters. Must be called on a runtime.
    pub(crate) fn beat(&self, beat: Beat) {
        let snapshot = Arc::clone(&self.snapshot.borrow());
        self.host.beat(&snapshot.cluster, &snapshot.voters, beat);
    }
}
