//! The places of single shards: `/admin/shards` lists them, and the routes below it change
//! them.

use admin_core::actions::plans::Action;
use admin_core::routes;
use admin_core::wire::api::shards::{Move, Moves, Shard, Shards};
use apps_core::edit::Refusal;
use node::core::cluster::placement::requests::{PlacementRefusal, PlacementRequest};
use node::{PlacedShard, PlacementError};
use proto::id::NodeId;
use proto::shard::ShardId;

use super::PlacementResult;
use super::actions::Change;
use super::nodes::{named, nodes};
use super::parameters::Call;
use super::router::{EarlyResponse, Routes};

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::LIST_SHARDS, list);
    router.json(&routes::MOVE_SHARD, |change| {
        to_node(change, PlacementRequest::Move)
    });
    router.json(&routes::PIN_SHARD, |change| {
        to_node(change, PlacementRequest::Pin)
    });
    router.json(&routes::UNPIN_SHARD, |change| {
        place(change, PlacementRequest::Unpin)
    });
}

async fn list(call: Call) -> Result<Shards, Refusal> {
    let shards = nodes(&call.admin)?
        .shards()
        .into_iter()
        .map(listed)
        .collect();
    Ok(Shards { shards })
}

async fn to_node(
    change: Change,
    request: fn(NodeId) -> PlacementRequest,
) -> Result<Moves, EarlyResponse> {
    let (_, node) = named(&change.call.admin, change.call.in_path("node"))?;
    place(change, request(node)).await
}

async fn place(change: Change, request: PlacementRequest) -> Result<Moves, EarlyResponse> {
    let (nodes, number) = (nodes(&change.call.admin)?, change.call.in_path("number"));
    let shard = number.parse().map(ShardId);
    let shard = shard.map_err(|_| (404, format!("{number} is not the number of a shard")))?;
    let action = match request.clone() {
        PlacementRequest::Move(node) => Action::Move(shard, node),
        PlacementRequest::Pin(node) => Action::Pin(shard, node),
        PlacementRequest::Unpin => Action::Unpin(shard),
    };
    change
        .run(action, async { placed(nodes.place(shard, request).await) })
        .await
}

fn placed(placed: PlacementResult) -> Result<Moves, Refusal> {
    let moves = placed.map_err(|error| match &error {
        PlacementError::Unplaceable(PlacementRefusal::Refused(_)) => (409, error.to_string()),
        PlacementError::Unplaceable(_) => (404, error.to_string()),
        PlacementError::Undecided(..) => (503, error.to_string()),
    })?;
    let moves = moves.into_iter().map(|(shard, to)| Move {
        shard: shard.0,
        to: to.to_string(),
    });
    Ok(Moves {
        moves: moves.collect(),
    })
}

fn listed(shard: PlacedShard) -> Shard {
    let name = |node: NodeId| node.to_string();
    Shard {
        shard: shard.shard.0,
        owner: shard.owner.map(name),
        standbys: shard.standbys.into_iter().map(name).collect(),
        moves_to: shard.moves_to.map(name),
        pinned: shard.pinned.map(name),
    }
}
