//! Draining and removing members.

use std::sync::Arc;
use std::time::Duration;

use proto::id::{NodeId, NodeRef};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::Membership;
use super::host::DECIDE;
use crate::agreement::MapSnapshot;
use crate::core::cluster::placement;
use crate::core::cluster::{Command, Outcome};

/// Pause before a proposal is repeated.
const AGAIN: Duration = Duration::from_millis(200);
/// How long a drained node keeps running after its last shard was moved. The next owners
/// may wait for it to release their shards for this long, and not longer.
const HAND_OVER: Duration = Duration::from_millis(500);
/// How long a draining node waits for a leader. Without one, no shard moves.
const LEADERLESS: Duration = Duration::from_millis(1_500);
const NO_LEADER: &str = "there is no leader; start a majority of the voters, or use `dunlin nodes recover` if their disks are lost";

/// Why a member was not drained or removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NotDecided {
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
    /// [`NotDecided`].
    pub async fn drain_member(&self, name: &NodeId) -> Result<NodeRef, NotDecided> {
        self.decide(name, Command::Drain).await
    }

    /// Removes a member that has no shards. If it is running it stops; if it is started
    /// again it joins again.
    ///
    /// # Errors
    /// [`NotDecided`].
    pub async fn remove_member(&self, name: &NodeId) -> Result<NodeRef, NotDecided> {
        self.decide(name, Command::Remove).await
    }

    async fn decide(
        &self,
        name: &NodeId,
        command: impl FnOnce(NodeRef) -> Command,
    ) -> Result<NodeRef, NotDecided> {
        let undecided = |why: String| NotDecided::Undecided(name.clone(), why);
        let consensus = self.host.consensus();
        let consensus =
            consensus.ok_or_else(|| undecided("this node is not in a cluster yet".into()))?;
        let cluster = Arc::clone(&consensus.cluster().borrow());
        let Some(member) = cluster.members().get(name) else {
            return Err(NotDecided::NoMember(name.clone()));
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
            Outcome::Refused(why) => Err(NotDecided::Refused(why)),
            _ => Ok(node),
        }
    }

    /// Moves all shards away from this node, as far as other nodes can take them. Returns
    /// `true` when this is done, and `false` when there is no leader.
    pub async fn drain(&self, node: &NodeRef) -> bool {
        let mut known = self.view.snapshot.clone();
        tokio::select! {
            () = self.drain_led(node, &mut known) => true,
            () = self.is_leaderless() => false,
        }
    }

    async fn drain_led(&self, node: &NodeRef, known: &mut watch::Receiver<Arc<MapSnapshot>>) {
        let left =
            |known: &MapSnapshot| placement::remaining(&known.cluster, &known.given_up, node);
        let before = left(&known.borrow());
        tracing::info!(shards = before, "moving all shards away from this node");
        while let Err(why) = self.drain_member(&node.id).await {
            tracing::info!(%why, "the drain of this node is not decided yet");
            sleep(AGAIN).await;
        }
        // An error means that the node is shutting down.
        let _ = known.wait_for(|known| left(known) == 0).await;
        sleep(HAND_OVER).await;
    }

    async fn is_leaderless(&self) {
        let mut known = self.view.snapshot.clone();
        loop {
            // An error means that the node is shutting down.
            let _ = known.wait_for(|known| !known.has_leader).await;
            let back = known.wait_for(|known| known.has_leader);
            if timeout(LEADERLESS, back).await.is_err() {
                return;
            }
        }
    }
}
