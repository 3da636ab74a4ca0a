//! The places of single shards: `/admin/shards` lists them, and the routes below it change
//! them.

use admin_core::actions::plans::Action;
use admin_core::wire::api::shards::{Move, Moves, Shard, Shards};
use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use node::core::cluster::placement::requests::{PlacementRefusal, PlacementRequest};
use node::{PlacedShard, PlacementError};
use proto::id::NodeId;
use proto::shard::ShardId;

use super::actions::Change;
use super::{Admin, PlacementResult, named, nodes, problem};

pub(super) fn reading() -> Router<Admin> {
    Router::new().route("/admin/shards", get(list))
}

pub(super) fn changing() -> Router<Admin> {
    Router::new()
        .route("/admin/shards/{number}/move/{node}", post(relocate))
        .route("/admin/shards/{number}/pin/{node}", post(pin))
        .route("/admin/shards/{number}/unpin", post(unpin))
}

async fn list(State(admin): State<Admin>) -> Response {
    match nodes(&admin) {
        Ok(nodes) => {
            let shards = nodes.shards().into_iter().map(listed).collect();
            Json(Shards { shards }).into_response()
        }
        Err(problem) => *problem,
    }
}

async fn relocate(Path((number, node)): Path<(String, String)>, change: Change) -> Response {
    to_node(&change, &number, &node, PlacementRequest::Move).await
}

async fn pin(Path((number, node)): Path<(String, String)>, change: Change) -> Response {
    to_node(&change, &number, &node, PlacementRequest::Pin).await
}

async fn unpin(Path(number): Path<String>, change: Change) -> Response {
    place(&change, &number, PlacementRequest::Unpin).await
}

async fn to_node(
    change: &Change,
    number: &str,
    node: &str,
    request: impl FnOnce(NodeId) -> PlacementRequest,
) -> Response {
    match named(&change.admin, node) {
        Ok((_, node)) => place(change, number, request(node)).await,
        Err(problem) => *problem,
    }
}

async fn place(change: &Change, number: &str, request: PlacementRequest) -> Response {
    let nodes = match nodes(&change.admin) {
        Ok(nodes) => nodes,
        Err(problem) => return *problem,
    };
    let Ok(shard) = number.parse().map(ShardId) else {
        let error = format!("{number} is not the number of a shard");
        return problem(StatusCode::NOT_FOUND, error);
    };
    let action = match request.clone() {
        PlacementRequest::Move(node) => Action::Move(shard, node),
        PlacementRequest::Pin(node) => Action::Pin(shard, node),
        PlacementRequest::Unpin => Action::Unpin(shard),
    };
    change
        .run(action, async { placed(nodes.place(shard, request).await) })
        .await
}

fn placed(placed: PlacementResult) -> Response {
    let error = match placed {
        Ok(moves) => {
            let moves = moves.into_iter().map(|(shard, to)| Move {
                shard: shard.0,
                to: to.to_string(),
            });
            let moves = moves.collect();
            return (StatusCode::ACCEPTED, Json(Moves { moves })).into_response();
        }
        Err(error) => error,
    };
    let status = match &error {
        PlacementError::Unplaceable(PlacementRefusal::Refused(_)) => StatusCode::CONFLICT,
        PlacementError::Unplaceable(_) => StatusCode::NOT_FOUND,
        PlacementError::Undecided(..) => StatusCode::SERVICE_UNAVAILABLE,
    };
    problem(status, error.to_string())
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
