//! The network of `openraft`: each of its messages is a call to another node.
//!
//! `openraft` gives up a message after the interval of a heartbeat, and sends it again. On a slow
//! link or a busy machine, large entries would never be confirmed, and a node would never catch
//! up. So they travel in a [`Transfer`], which outlives the attempt that began it.

use std::time::Duration;

use bytes::Bytes;
use openraft::error::{
    InstallSnapshotError, NetworkError, RPCError, RaftError, RemoteError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    VoteRequest, VoteResponse,
};
use openraft::{LogId, Vote};
use proto::id::ClusterUuid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;

use super::{Peer, Types};
use crate::addresses::Addresses;
use crate::core::cluster::RaftId;
use crate::core::wire::unpack;
use crate::peers::wire::{Call, Reply};
use crate::peers::{self, Peers};

/// Pause before an unreachable node is tried again.
const RETRY: Duration = Duration::from_millis(100);
/// Longest time to send a snapshot.
const SNAPSHOT: Duration = Duration::from_secs(5);
/// Messages of this size travel in a [`Transfer`].
const TRANSFER_BYTES: usize = 4 * 1_024;
/// Longest time for a [`Transfer`].
const TRANSFER: Duration = Duration::from_secs(1);

type Appended = Result<AppendEntriesResponse<RaftId>, RPCError<RaftId, Peer, RaftError<RaftId>>>;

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

#[derive(Clone)]
pub(super) struct Network {
    pub(super) peers: Peers,
    pub(super) addresses: Addresses,
    pub(super) cluster: ClusterUuid,
}

/// The connection to one node.
pub(super) struct Target {
    route: Route,
    transfer: Option<Transfer>,
}

/// Entries on their way to a node. Dropping the transfer cancels it.
struct Transfer {
    vote: Vote<RaftId>,
    after: Option<LogId<RaftId>>,
    last: Option<LogId<RaftId>>,
    call: JoinSet<Appended>,
}

#[derive(Clone)]
struct Route {
    network: Network,
    id: RaftId,
    peer: Peer,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Target;

    async fn new_client(&mut self, target: RaftId, node: &Peer) -> Target {
        let route = Route {
            network: self.clone(),
            id: target,
            peer: node.clone(),
        };
        Target {
            route,
            transfer: None,
        }
    }
}

/// Why a message got no answer.
enum Lost {
    Unreachable(peers::Error),
    Refused(std::io::Error),
}

impl Route {
    async fn send<T: DeserializeOwned>(&self, rpc: Bytes, within: Duration) -> Result<T, Lost> {
        let known = self.network.addresses.get(self.id);
        let address = known.as_deref().unwrap_or(&self.peer.address);
        let call = Call::Raft {
            cluster: self.network.cluster,
            to: self.id,
            rpc,
        };
        let reply = self.network.peers.call(address, &call, within).await;
        match reply.map_err(Lost::Unreachable)? {
            Reply::Raft(bytes) => {
                unpack(&bytes).map_err(|error| Lost::Refused(std::io::Error::other(error)))
            }
            Reply::Refused(reason) => Err(Lost::Refused(std::io::Error::other(reason))),
            _ => Err(Lost::Refused(std::io::Error::other(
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
            Err(Lost::Unreachable(error)) => Err(RPCError::Unreachable(Unreachable::new(&error))),
            Err(Lost::Refused(error)) => Err(RPCError::Network(NetworkError::new(&error))),
        }
    }
}

impl Transfer {
    /// Whether a message repeats these entries, perhaps with more after them.
    fn is_repeated_by(&self, rpc: &AppendEntriesRequest<Types>) -> bool {
        (self.vote, self.after) == (rpc.vote, rpc.prev_log_id)
            && rpc
                .entries
                .iter()
                .any(|entry| Some(entry.log_id) == self.last)
    }

    /// Safe to cancel.
    async fn answer(&mut self) -> Appended {
        let answer = self.call.join_next().await.and_then(Result::ok);
        let ended = || NetworkError::new(&std::io::Error::other("the transfer was cancelled"));
        answer.ok_or_else(ended)?
    }

    /// Answers a repetition without sending the entries again. `openraft` takes the answer as
    /// proof that the node follows this leader now, so a heartbeat has to show that first. The
    /// heartbeat also keeps the node from starting an election. Safe to cancel.
    async fn resume(&mut self, route: &Route, mut rpc: AppendEntriesRequest<Types>) -> Appended {
        rpc.entries.clear();
        match route.exchange(Rpc::Append(rpc).encode(), TRANSFER).await? {
            AppendEntriesResponse::Success => {}
            refusal => return Ok(refusal),
        }
        Ok(match self.answer().await? {
            AppendEntriesResponse::Success => AppendEntriesResponse::PartialSuccess(self.last),
            refusal => refusal,
        })
    }
}

impl RaftNetwork<Types> for Target {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Appended {
        let answer =
            if let Some(transfer) = self.transfer.as_mut().filter(|it| it.is_repeated_by(&rpc)) {
                transfer.resume(&self.route, rpc).await
            } else {
                let (vote, after) = (rpc.vote, rpc.prev_log_id);
                let last = rpc.entries.last().map(|entry| entry.log_id);
                let bytes = Rpc::Append(rpc).encode();
                if bytes.len() < TRANSFER_BYTES {
                    return self.route.exchange(bytes, option.hard_ttl()).await;
                }
                let (route, mut call) = (self.route.clone(), JoinSet::new());
                call.spawn(async move { route.exchange(bytes, TRANSFER).await });
                self.transfer
                    .insert(Transfer {
                        vote,
                        after,
                        last,
                        call,
                    })
                    .answer()
                    .await
            };
        self.transfer = None;
        answer
    }

    async fn install_snapshot(
        &mut self,
        rpc: InstallSnapshotRequest<Types>,
        _option: RPCOption,
    ) -> Result<
        InstallSnapshotResponse<RaftId>,
        RPCError<RaftId, Peer, RaftError<RaftId, InstallSnapshotError>>,
    > {
        self.route
            .exchange(Rpc::Snapshot(rpc).encode(), SNAPSHOT)
            .await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<RaftId>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftId>, RPCError<RaftId, Peer, RaftError<RaftId>>> {
        self.route
            .exchange(Rpc::Vote(rpc).encode(), option.hard_ttl())
            .await
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(RETRY))
    }
}
