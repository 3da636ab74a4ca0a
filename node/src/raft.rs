//! Shell: Raft, with `openraft`. No other module uses that library: the rest of the node
//! proposes [`Command`]s and watches the resulting [`Cluster`].

mod activity;
#[cfg(test)]
mod golden;
mod log;
mod network;
pub(crate) mod recover;
mod rounds;
mod runtime;
mod snapshots;
mod state;
pub mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Cursor;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::error::{ClientWriteError, Fatal, RaftError};
use openraft::raft::{AppendEntriesResponse, ClientWriteResponse};
use openraft::{Config, Raft, ServerState, SnapshotPolicy};
use proto::id::ClusterUuid;
use proto::time::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::{Mutex, watch};

use crate::addresses::Addresses;
use crate::core::cluster::raft_status::RaftStatus;
use crate::core::cluster::{Cluster, Command, Outcome, RaftId};
use crate::core::wire::unpack;
use crate::metrics::RaftMetrics;
use crate::peers::Peers;
use activity::SharedActivity;
use log::Log;
use network::{Network, Rpc, is_keep_alive};
use snapshots::Snapshots;
use state::State;
use store::Store;

openraft::declare_raft_types!(
    pub(super) Types:
        D = Command,
        R = Outcome,
        NodeId = RaftId,
        Node = Peer,
        AsyncRuntime = runtime::Runtime,
);

type Entry = openraft::Entry<Types>;
type WriteError = RaftError<RaftId, ClientWriteError<RaftId, Peer>>;

/// Shortest interval of the leader's heartbeats, in ms. `openraft` sends them at its ticks, which
/// are half as long again.
const HEARTBEAT_MS: u64 = 50;
/// The election timeout, in ms. Each process chooses a value between these at its start. A
/// candidate tries again after it. For a follower `openraft` adds the upper value as the lease of
/// the leader, so an election starts after 450 to 600 ms of silence.
const ELECTION_MS: (u64, u64) = (150, 300);
/// Number of entries after which a snapshot replaces the log.
const SNAPSHOT_AFTER: u64 = 1_000;

/// Most log entries that are read at a time to be sent.
const ENTRIES_MAX: u64 = 64;
/// Longest wait for the reason after the Raft task has ended.
const SAYS_WHY: Duration = Duration::from_secs(1);
/// Longest time to send a snapshot, in ms.
const SNAPSHOT_MS: u64 = 5_000;

/// What Raft knows of a node in addition to its id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Peer {
    pub(crate) address: String,
}

/// Why a proposal was not decided.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// Another node leads: this one, if it is known.
    #[error("this node is not the leader")]
    NotLeader(Option<RaftId>),
    /// It is unknown whether the proposal will be decided.
    #[error("{0}")]
    Failed(String),
}

/// This node's access to Raft. Clones share it.
#[derive(Clone)]
pub(crate) struct Consensus {
    raft: Raft<Types>,
    me: RaftId,
    cluster: watch::Receiver<Arc<Cluster>>,
    network: Network,
    activity: SharedActivity,
    /// Held by the proposal that is passed to Raft next.
    next_proposal: Arc<Mutex<()>>,
    metrics: RaftMetrics,
}

impl Consensus {
    /// Starts Raft with the state in the store.
    ///
    /// # Errors
    /// [`store::Error`].
    pub(crate) async fn start(
        me: RaftId,
        cluster: ClusterUuid,
        store: Store,
        peers: Peers,
        addresses: Addresses,
        metrics: RaftMetrics,
    ) -> Result<Self, store::Error> {
        let config = Config {
            cluster_name: cluster.to_string(),
            heartbeat_interval: HEARTBEAT_MS,
            election_timeout_min: ELECTION_MS.0,
            election_timeout_max: ELECTION_MS.1,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_AFTER),
            max_in_snapshot_log_to_keep: SNAPSHOT_AFTER / 2,
            max_payload_entries: ENTRIES_MAX,
            install_snapshot_timeout: SNAPSHOT_MS,
            ..Config::default()
        };
        let config = config.validate().expect("the constants are valid");
        let (shown, watched) = watch::channel(Arc::default());
        let (snapshots, applied) = Snapshots::open(store.clone())?;
        let activity = SharedActivity::new(me);
        let network = Network {
            peers,
            addresses,
            cluster,
            activity: activity.clone(),
        };
        let failed = |error: Fatal<RaftId>| store::Error::Io {
            file: format!("{store:?}"),
            problem: error.to_string(),
        };
        let log = Log {
            store: store.clone(),
            me,
            snapshot: snapshots.reach(),
            metrics: metrics.clone(),
            activity: activity.clone(),
        };
        let state = State::new(snapshots, applied, shown, metrics.clone());
        let raft = Raft::new(me, Arc::new(config), network.clone(), log, state)
            .await
            .map_err(failed)?;
        Ok(Self {
            raft,
            me,
            cluster: watched,
            network,
            activity,
            next_proposal: Arc::default(),
            metrics,
        })
    }

    /// Founds a cluster of these nodes. Only one node may do this, and only once.
    pub(crate) async fn initialize(&self, members: BTreeMap<RaftId, Peer>) -> Result<(), String> {
        if self.is_initialized().await {
            return Ok(());
        }
        let begun = self.raft.initialize(members).await;
        begun.map_err(|error| error.to_string())
    }

    /// Whether the log has any entries.
    pub(crate) async fn is_initialized(&self) -> bool {
        self.raft.is_initialized().await.unwrap_or(false)
    }

    /// The agreed state, as far as this node has received it.
    pub(crate) fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.cluster.clone()
    }

    /// The present state of Raft, as seen by this node.
    pub(crate) fn status(&self) -> RaftStatus {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let last = metrics.last_log_index.unwrap_or(0);
        let near = |index: u64| index + 10 >= last;
        let replication = metrics.replication.iter().flatten();
        let (now, activity) = (Timestamp::now(), self.activity.lock());
        // The metrics stand still while Raft waits for the disk.
        let later = Some(activity.latest_leader).filter(|leader| *leader > metrics.vote.leader_id);
        let leads = metrics.state == ServerState::Leader && later.is_none();
        // A leader considers itself the leader, even after a restart, until it learns of
        // another.
        let confirmed = activity
            .confirmed_at
            .map(|at| now.since(at).as_millis() as u64);
        let mut acked = confirmed.into_iter().chain(metrics.millis_since_quorum_ack);
        let has_quorum = acked.any(|ago| ago < RaftStatus::QUORUM_SILENCE_MS);
        let in_vain = leads && (!has_quorum || activity.disk.hangs(now));
        let leader = later
            .map(|leader| leader.node_id)
            .or(metrics.current_leader);
        RaftStatus {
            leader: leader.filter(|_| !in_vain),
            leads,
            term: later.map_or(metrics.current_term, |leader| leader.term),
            voters: membership.voter_ids().collect(),
            unfinished: match &membership.get_joint_config()[..] {
                [_, .., goal] => Some(goal.clone()),
                _ => None,
            },
            members: membership.nodes().map(|(id, _)| *id).collect(),
            keep_up: replication
                .filter(|(_, matched)| matched.is_some_and(|log| near(log.index)))
                .map(|(id, _)| *id)
                .chain([self.me])
                .collect(),
            last_log: last,
            applied: metrics.last_applied.map_or(0, |log| log.index),
            failure: metrics
                .running_state
                .as_ref()
                .err()
                .map(ToString::to_string),
        }
    }

    /// The status for operators.
    pub(crate) fn shown_status(&self) -> RaftStatus {
        let led_at = self.activity.lock().led_at;
        let silence = Timestamp::now().since(led_at.unwrap_or(Timestamp(0)));
        self.status().shown(self.me, silence)
    }

    /// The longer of the last sync of Raft and the age of its write in progress. It never waits
    /// for the disk. Raft writes rarely, so the last sync may be long ago.
    pub(crate) fn sync_time(&self) -> Duration {
        self.activity.lock().disk.sync_time(Timestamp::now())
    }

    /// The time that slow disks add to a decision: the leader and a follower each finish an
    /// earlier write, and then sync the entry. It is estimated from the disk of this node.
    pub(crate) fn disk_delay(&self) -> Duration {
        self.activity.lock().disk.allowance(Timestamp::now(), 4)
    }

    /// Why Raft has ended on this node. It must have ended, or be about to.
    pub(crate) async fn end_reason(&self) -> String {
        let mut metrics = self.raft.metrics();
        let ended = metrics.wait_for(|metrics| metrics.running_state.is_err());
        let why = match tokio::time::timeout(SAYS_WHY, ended).await {
            Ok(Ok(metrics)) => metrics
                .running_state
                .as_ref()
                .err()
                .map(ToString::to_string),
            _ => None,
        };
        why.unwrap_or_else(|| "the Raft task has ended".into())
    }

    /// The address of a node when it was added.
    pub(crate) fn address_of(&self, node: RaftId) -> Option<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        membership.get_node(&node).map(|peer| peer.address.clone())
    }

    /// The addresses of all nodes when they were added or registered.
    pub(crate) fn addresses(&self) -> BTreeSet<String> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow();
        let let_in = metrics.membership_config.membership().nodes();
        let cluster = self.cluster.borrow();
        let registered = cluster.members().values();
        let_in
            .map(|(_, peer)| peer.address.clone())
            .chain(registered.map(|member| member.registration.address.clone()))
            .collect()
    }

    /// Stops or resumes the heartbeats of this node as the leader, so that another node can
    /// be elected.
    pub(crate) fn mute(&self, muted: bool) {
        if std::mem::replace(&mut self.activity.lock().is_muted, muted) == muted {
            return;
        }
        self.raft.runtime_config().heartbeat(!muted);
        if muted {
            tracing::warn!(
                "this leader receives nothing from a majority of the voters, is far from them, or cannot reach a node that another voter reaches, so it lets another node lead"
            );
        }
    }

    /// Whether the heartbeats are stopped.
    pub(crate) fn is_muted(&self) -> bool {
        self.activity.lock().is_muted
    }

    /// Returns when the leader or its term has changed, as far as this node knows. Requests
    /// to the previous leader may be lost.
    pub(crate) fn leader_changed(&self) -> impl Future<Output = ()> + use<> {
        let mut metrics = self.raft.metrics();
        let now = {
            let metrics = metrics.borrow();
            (metrics.current_term, metrics.current_leader)
        };
        async move {
            let changed = metrics
                .wait_for(|metrics| (metrics.current_term, metrics.current_leader) != now)
                .await
                .is_ok();
            if !changed {
                // The Raft task has ended, which is reported elsewhere.
                std::future::pending().await
            }
        }
    }

    /// Decides a command, if this node leads. Returns after it is applied here.
    pub(crate) async fn propose(&self, command: Command) -> Result<Outcome, Error> {
        if self.is_muted() && !command.admits_node() {
            self.metrics.failed.inc();
            return Err(Error::Failed(
                "the leader receives nothing from a majority of the voters".into(),
            ));
        }
        let timer = self.metrics.proposal_duration.start_timer();
        match self.write(command).await {
            Ok(written) => {
                timer.observe_duration();
                self.metrics.decided.inc();
                Ok(written.data)
            }
            Err(error) => {
                timer.stop_and_discard();
                let error = propose_error(&error);
                let counter = match &error {
                    Error::NotLeader(_) => &self.metrics.not_leader,
                    Error::Failed(_) => &self.metrics.failed,
                };
                counter.inc();
                Err(error)
            }
        }
    }

    /// Passes a command to Raft once the earlier ones are written. `openraft` writes all commands
    /// in its queue, with one sync each, before it reads any answer of a follower. With a slow
    /// disk the queue would never be empty, and nothing would be decided. A command that waits
    /// here is dropped when its caller gives up.
    async fn write(&self, command: Command) -> Result<ClientWriteResponse<Types>, WriteError> {
        let turn = self.next_proposal.lock().await;
        self.raft.with_raft_state(|_| ()).await?;
        let decided = self.raft.client_write_ff(command).await?;
        drop(turn);
        let decided = decided.await.map_err(|_| Fatal::Stopped)?;
        decided.map_err(RaftError::APIError)
    }

    /// Adds a node as a learner, if this node leads.
    pub(crate) async fn add(&self, node: RaftId, peer: Peer) -> Result<(), Error> {
        match self.raft.add_learner(node, peer, false).await {
            Ok(_) => Ok(()),
            Err(error) => Err(propose_error(&error)),
        }
    }

    /// Changes the voters to exactly these. Previous voters become learners.
    pub(crate) async fn set_voters(&self, voters: BTreeSet<RaftId>) -> Result<(), Error> {
        match self.raft.change_membership(voters, true).await {
            Ok(_) => Ok(()),
            Err(error) => Err(propose_error(&error)),
        }
    }

    /// Removes a learner.
    pub(crate) async fn remove(&self, node: RaftId) -> Result<(), Error> {
        let change = openraft::ChangeMembers::RemoveNodes([node].into());
        match self.raft.change_membership(change, true).await {
            Ok(_) => Ok(()),
            Err(error) => Err(propose_error(&error)),
        }
    }

    /// Handles a message of another node's [`Consensus`].
    pub(crate) async fn receive(&self, rpc: &[u8]) -> Result<Bytes, String> {
        let rpc: Rpc = unpack(rpc).map_err(|error| error.to_string())?;
        let leader = match &rpc {
            Rpc::Append(rpc) => Some(rpc.vote.leader_id),
            Rpc::Snapshot(rpc) => Some(rpc.vote.leader_id),
            Rpc::Vote(_) => None,
        };
        let now = Timestamp::now();
        let follows = leader.is_some_and(|leader| self.activity.lock().receive_from(now, leader));
        let encoded = match rpc {
            Rpc::Append(rpc) if follows && is_keep_alive(&rpc) => {
                let confirmed = AppendEntriesResponse::<RaftId>::Success;
                rmp_serde::to_vec(&Ok::<_, RaftError<RaftId>>(confirmed))
            }
            Rpc::Append(rpc) => rmp_serde::to_vec(&self.raft.append_entries(rpc).await),
            Rpc::Vote(rpc) => rmp_serde::to_vec(&self.raft.vote(rpc).await),
            Rpc::Snapshot(rpc) => rmp_serde::to_vec(&self.raft.install_snapshot(rpc).await),
        };
        encoded.map(Into::into).map_err(|error| error.to_string())
    }

    /// Stops Raft.
    pub(crate) async fn shutdown(&self) {
        // In case of an error, its task has already ended.
        let _ = self.raft.shutdown().await;
    }
}

fn propose_error(error: &WriteError) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            Error::NotLeader(forward.leader_id)
        }
        other => Error::Failed(other.to_string()),
    }
}
