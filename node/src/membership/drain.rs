//! Draining and removing members.

use std::sync::Arc;
use std::time::Duration;

use proto::id::{NodeId, NodeRef};
use proto::time::Timestamp;
use tokio::time::{sleep, timeout};

use super::host::DECIDE;
use super::{Membership, TICK};
use crate::core::cluster::placement;
use crate::core::cluster::stopping::{ClusterView, Stage, Stop};
use crate::core::cluster::{Command, Outcome};

/// Pause before a proposal is repeated.
const AGAIN: Duration = Duration::from_millis(200);
const NO_LEADER: &str = "there is no leader; start a majority of the voters, or use `dunlin nodes recover` if their disks are lost";

/// Why a member was not drained or removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MemberError {
    /// There is no member with this name.
    #[error("node {0} is not a member of the cluster")]
    NoMember(NodeId),
    /// The cluster has refused it.
    #[error("{0}")]
    Refused(String),
    /// There was no decision, or its result is unknown.
    #[error("there is no decision about node {0}: {1}; try again")]
    Undecided(NodeId, String),
}

impl Membership {
    /// Moves all shards away from a member, until the node is started again. Returns the
    /// incarnation that drains.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn drain_member(&self, name: &NodeId) -> Result<NodeRef, MemberError> {
        self.decide(name, Command::Drain).await
    }

    /// Removes a member that has no shards. If it is running it stops; if it is started
    /// again it joins again.
    ///
    /// # Errors
    /// [`MemberError`].
    pub async fn remove_member(&self, name: &NodeId) -> Result<NodeRef, MemberError> {
        self.decide(name, Command::Remove).await
    }

    async fn decide(
        &self,
        name: &NodeId,
        command: impl FnOnce(NodeRef) -> Command,
    ) -> Result<NodeRef, MemberError> {
        let undecided = |why: String| MemberError::Undecided(name.clone(), why);
        let consensus = self.host.consensus();
        let consensus =
            consensus.ok_or_else(|| undecided("this node is not in a cluster yet".into()))?;
        let cluster = Arc::clone(&consensus.cluster().borrow());
        let Some(member) = cluster.members().get(name) else {
            return Err(MemberError::NoMember(name.clone()));
        };
        let node = NodeRef {
            id: name.clone(),
            incarnation: member.incarnation,
        };
        let command = command(node.clone());
        // A leader without a majority decides nothing, and does not report it.
        let proposing = timeout(DECIDE, self.host.propose(&consensus, command)).await;
        let proposed = proposing.unwrap_or_else(|_| Err("there may be no majority".into()));
        let explained = |why| match self.view.snapshot.borrow().has_leader {
            true => undecided(why),
            false => undecided(NO_LEADER.into()),
        };
        match proposed.map_err(explained)? {
            Outcome::Refused(why) => Err(MemberError::Refused(why)),
            _ => Ok(node),
        }
    }

    /// Moves all shards away from this node, as far as other nodes can take them, and waits while
    /// its vote is needed. Returns when the node may exit. `report` receives each new stage.
    pub async fn drain(&self, node: &NodeRef, report: impl FnMut(Stage)) {
        let known = Arc::clone(&self.view.snapshot.borrow());
        let shards = placement::remaining(&known.cluster, &known.given_up, node);
        tracing::info!(shards, "moving all shards away from this node");
        let propose = async {
            while let Err(why) = self.drain_member(&node.id).await {
                tracing::info!(%why, "the drain of this node is not decided yet");
                sleep(AGAIN).await;
            }
            std::future::pending().await
        };
        tokio::select! {
            () = propose => {}
            () = self.follow_stop(node, report) => {}
        }
    }

    async fn follow_stop(&self, node: &NodeRef, mut report: impl FnMut(Stage)) {
        let mut stop = Stop::new(node.clone(), self.host.raft_id());
        let mut tick = runtime::ticks::every(TICK);
        let mut stage = Stage::HandingOver;
        while matches!(stage, Stage::HandingOver | Stage::VoteNeeded)
            && let Some(consensus) = self.host.consensus()
        {
            tick.tick().await;
            let known = Arc::clone(&self.view.snapshot.borrow());
            let view = ClusterView {
                cluster: &known.cluster,
                status: &consensus.shown_status(),
                given_up: &known.given_up,
                silences: &self.host.monitor.silences(&known.cluster),
            };
            let next = stop.stage(Timestamp::now(), view);
            if std::mem::replace(&mut stage, next) != next {
                report(next);
            }
        }
    }
}
