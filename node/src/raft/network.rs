//! The network of `openraft`: each of its messages is a call to another node.
//!
//! A call may take seconds, because the other node syncs before it answers, or the link is slow.
//! `openraft` sends nothing else to that node meanwhile. So a leader sends keep-alives beside a
//! slow append, and a candidate checks whether a voter that has not answered is alive.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use openraft::Vote;
use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use proto::id::ClusterUuid;
use proto::time::Timestamp;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::activity::SharedActivity;
use super::{Peer, Types};
use crate::addresses::Addresses;
use crate::core::cluster::RaftId;
use crate::core::wire::unpack;
use crate::peers::wire::{Call, Reply};
use crate::peers::{self, Peers};

/// Pause before an unreachable node is tried again.
const RETRY: Duration = Duration::from_millis(100);
/// Longest time for a call. A call to a dead node fails earlier, with its connection.
pub(super) const CALL: Duration = Duration::from_secs(5);
/// Longest time for a call that waits for no disk.
const QUICK_CALL: Duration = Duration::from_secs(1);
/// Time between two keep-alives.
pub(super) const KEEP_ALIVE_PACE: Duration = Duration::from_millis(100);
/// How often a candidate checks a voter that has not answered. Shorter than an election timeout.
const PROBE_PACE: Duration = Duration::from_millis(50);

type AppendResult =
    Result<AppendEntriesResponse<RaftId>, RPCError<RaftId, Peer, RaftError<RaftId>>>;

/// A message of `openraft`.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Rpc {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<RaftId>),
    Snapshot(InstallSnapshotRequest<Types>),
}

impl Rpc {
    fn encode(&self) -> Bytes {
        rmp_serde::to_vec(self)
            .expect("our types always encode into memory")
            .into()
    }
}

/// An append without entries that fits every log. It only asks whether the receiver accepts the
/// vote.
pub(super) fn keep_alive(vote: Vote<RaftId>) -> AppendEntriesRequest<Types> {
    AppendEntriesRequest {
        vote,
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    }
}

/// Whether an append is a [`keep_alive`].
pub(super) fn is_keep_alive(rpc: &AppendEntriesRequest<Types>) -> bool {
    rpc.prev_log_id.is_none() && rpc.entries.is_empty() && rpc.leader_commit.is_none()
}

#[derive(Clone)]
pub(super) struct Network {
    pub(super) peers: Peers,
    pub(super) addresses: Addresses,
    pub(super) cluster: ClusterUuid,
    pub(super) activity: SharedActivity,
}

/// The connection to one node.
pub(super) struct Target {
    network: Network,
    id: RaftId,
    peer: Peer,
}

impl Network {
    pub(super) fn target(&self, id: RaftId, peer: &Peer) -> Target {
        Target {
            network: self.clone(),
            id,
            peer: peer.clone(),
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Target;

    async fn new_client(&mut self, target: RaftId, node: &Peer) -> Target {
        self.target(target, node)
    }
}

/// Why a message got no answer.
enum SendError {
    Unreachable(peers::Error),
    Refused(std::io::Error),
}

impl Target {
    /// Sends a keep-alive. Returns whether the node accepts the vote.
    pub(super) async fn confirms(&self, vote: Vote<RaftId>) -> bool {
        let rpc = Rpc::Append(keep_alive(vote)).encode();
        let answer: AppendResult = self.exchange(rpc, QUICK_CALL).await;
        matches!(answer, Ok(AppendEntriesResponse::Success))
    }

    /// Keeps the node from starting an election, while this node leads with this vote.
    async fn send_keep_alives(&self, vote: Vote<RaftId>) -> Infallible {
        loop {
            sleep(KEEP_ALIVE_PACE).await;
            let leading = self.network.activity.lock().leading_vote(Timestamp::now());
            if leading == Some(vote) {
                self.confirms(vote).await;
            }
        }
    }

    /// Reports that the node is alive, while this node is a candidate with this vote.
    async fn probe_voter(&self, vote: Vote<RaftId>) -> Infallible {
        let Network {
            peers, activity, ..
        } = &self.network;
        sleep(PROBE_PACE).await;
        while activity.lock().vote == vote {
            let reply = peers.call(&self.address(), &Call::Status, QUICK_CALL).await;
            if matches!(reply, Ok(Reply::Status(status)) if status.raft_id == self.id) {
                activity.lock().elections.voter_is_busy(Timestamp::now());
            }
            sleep(PROBE_PACE).await;
        }
        std::future::pending().await
    }

    fn address(&self) -> String {
        let known = self.network.addresses.get(self.id);
        known.unwrap_or_else(|| self.peer.address.clone())
    }

    /// Returns when the node has another address. A call to the old one would take seconds to fail.
    async fn has_moved(&self, from: &str) -> peers::Error {
        loop {
            sleep(RETRY).await;
            if self.address() != from {
                return peers::Error::Unreachable {
                    address: from.to_owned(),
                    reason: "the node has another address now".into(),
                };
            }
        }
    }

    async fn send<T: DeserializeOwned>(
        &self,
        rpc: Bytes,
        within: Duration,
    ) -> Result<T, SendError> {
        let address = self.address();
        let call = Call::Raft {
            cluster: self.network.cluster,
            to: self.id,
            rpc,
        };
        let reply = tokio::select! {
            reply = self.network.peers.call(&address, &call, within) => reply,
            moved = self.has_moved(&address) => Err(moved),
        };
        match reply.map_err(SendError::Unreachable)? {
            Reply::Raft(bytes) => {
                unpack(&bytes).map_err(|error| SendError::Refused(std::io::Error::other(error)))
            }
            Reply::Refused(reason) => Err(SendError::Refused(std::io::Error::other(reason))),
            _ => Err(SendError::Refused(std::io::Error::other(
                "an answer to another kind of message",
            ))),
        }
    }

    async fn exchange<T, E>(
        &self,
        rpc: Bytes,
        within: Duration,
    ) -> Result<T, RPCError<RaftId, Peer, RaftError<RaftId, E>>>
    where
        T: DeserializeOwned,
        E: std::error::Error + DeserializeOwned,
        RaftError<RaftId, E>: DeserializeOwned + std::error::Error,
    {
        match self
            .send::<Result<T, RaftError<RaftId, E>>>(rpc, within)
            .await
        {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => Err(RPCError::RemoteError(RemoteError::new(self.id, error))),
            Err(SendError::Unreachable(error)) => {
                Err(RPCError::Unreachable(Unreachable::new(&error)))
            }
            Err(SendError::Refused(error)) => Err(RPCError::Network(NetworkError::new(&error))),
        }
    }
}

impl RaftNetwork<Types> for Target {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        _option: RPCOption,
    ) -> AppendResult {
        let vote = rpc.vote;
        tokio::select! {
            answer = self.exchange(Rpc::Append(rpc).encode(), CALL) => answer,
            never = self.send_keep_alives(vote) => match never {},
        }
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> Result<
        InstallSnapshotResponse<RaftId>,
        RPCError<RaftId, Peer, RaftError<RaftId, InstallSnapshotError>>,
    > {
        self.exchange(Rpc::Snapshot(rpc).encode(), CALL).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<RaftId>,
        _option: RPCOption,
    ) -> Result<VoteResponse<RaftId>, RPCError<RaftId, Peer, RaftError<RaftId>>> {
        let (vote, last_log_id) = (rpc.vote, rpc.last_log_id);
        let answer: VoteResponse<RaftId> = tokio::select! {
            answer = self.exchange(Rpc::Vote(rpc).encode(), CALL) => answer?,
            never = self.probe_voter(vote) => match never {},
        };
        let mut activity = self.network.activity.lock();
        if activity.vote == vote && answer.last_log_id > last_log_id {
            activity.elections.voter_has_longer_log();
        }
        Ok(answer)
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY))
    }
}
