//! Moving and pinning single shards, at the request of an operator.

use std::sync::Arc;

use proto::id::NodeId;
use proto::shard::ShardId;
use tokio::time::timeout;

use super::Membership;
use super::host::DECIDE;
use crate::core::cluster::Command;
use crate::core::cluster::destinations::{Placement, PlacementKind};
use crate::core::cluster::placement::requests::{PlacementRefusal, PlacementRequest, requested};

/// Why a request about a shard was not fulfilled.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlacementError {
    /// The state of the cluster does not allow it.
    #[error(transparent)]
    Unplaceable(#[from] PlacementRefusal),
    /// There was no decision, or its result is unknown.
    #[error("nothing is decided about shard {0}: {1}")]
    Undecided(ShardId, String),
}

/// The place of a shard, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PlacedShard {
    /// The shard.
    pub shard: ShardId,
    /// Its owner.
    pub owner: Option<NodeId>,
    /// The nodes that have a complete replica.
    pub standbys: Vec<NodeId>,
    /// The next owner, if the shard is moving.
    pub moves_to: Option<NodeId>,
    /// The node at which the shard is pinned.
    pub pinned: Option<NodeId>,
}

impl Membership {
    /// Moves, pins or unpins a shard. Returns the shards that move, with their next owners.
    /// They arrive some time later.
    ///
    /// # Errors
    /// [`PlacementError`].
    pub async fn place(
        &self,
        shard: ShardId,
        request: PlacementRequest,
    ) -> Result<Vec<(ShardId, NodeId)>, PlacementError> {
        let undecided = |why: String| PlacementError::Undecided(shard, why);
        let consensus = self.host.consensus();
        let consensus =
            consensus.ok_or_else(|| undecided("this node is not in a cluster yet".into()))?;
        let known = Arc::clone(&self.view.snapshot.borrow());
        let placements = requested(&known.cluster, &known.given_up, shard, &request)?;
        let command = Command::place(placements.clone()).in_format(known.cluster.format());
        // A leader without a majority decides nothing, and does not report it.
        let proposing = timeout(DECIDE, self.host.propose(&consensus, command)).await;
        let proposed = proposing.unwrap_or_else(|_| Err("there may be no majority".into()));
        proposed.map_err(undecided)?;
        Ok(moves(placements))
    }

    /// The shards that [`Self::place`] would move now.
    ///
    /// # Errors
    /// [`PlacementRefusal`].
    pub fn would_place(
        &self,
        shard: ShardId,
        request: &PlacementRequest,
    ) -> Result<Vec<(ShardId, NodeId)>, PlacementRefusal> {
        let known = Arc::clone(&self.view.snapshot.borrow());
        requested(&known.cluster, &known.given_up, shard, request).map(moves)
    }

    /// The places of all shards.
    pub fn placed_shards(&self) -> Vec<PlacedShard> {
        let known = Arc::clone(&self.view.snapshot.borrow());
        let rows = (0..).map(ShardId).zip(known.cluster.rows());
        rows.map(|(shard, row)| {
            let target = known.targets.get(&shard);
            let next = target.and_then(|target| target.owner.as_ref());
            let standbys = row.iter().flat_map(|row| row.in_sync());
            PlacedShard {
                shard,
                owner: row.as_ref().map(|row| row.owner.id.clone()),
                standbys: standbys.map(|node| node.id.clone()).collect(),
                moves_to: next.map(|node| node.id.clone()),
                pinned: known.cluster.destinations().pin(shard).cloned(),
            }
        })
        .collect()
    }
}

fn moves(placements: Vec<Placement>) -> Vec<(ShardId, NodeId)> {
    let moving = |placement: Placement| {
        let is_moving = placement.kind != PlacementKind::Unpin;
        is_moving.then_some((placement.shard, placement.node.id))
    };
    placements.into_iter().filter_map(moving).collect()
}
