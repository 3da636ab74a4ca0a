//! `/admin/inspect/…`: the state of a server and its cluster, as JSON for scripts and
//! for `dunlin inspect`.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_core::status::busiest::{Order, Selection};
use admin_core::wire::api::inspect::ShardFanout;
use admin_core::wire::api::inspect::{
    BusiestChannels, Channel, Events, Gateways, Nodes, ShardDetails, Shards,
};
use axum::Router;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use futures_util::stream::{self, StreamExt};
use proto::channel::{Alphabet, ChannelKey, ChannelName};
use proto::id::NodeId;
use proto::inspection::{Answer, Question};
use proto::shard::{MapUpdate, ShardId};
use serde::Deserialize;

use super::{Admin, problem};

/// Maximum time for an answer; shorter than the timeout of the tools.
const PATIENCE: Duration = Duration::from_secs(5);
/// Most nodes that are asked at the same time. A gateway accepts twice as many questions.
const ASKED_MAX: usize = 32;
const NEEDS_FORMAT_2: &str = "name: such a channel name needs format 2; see `dunlin upgrade`";

pub(super) fn routes() -> Router<Admin> {
    Router::new()
        .route(
            "/admin/inspect/nodes",
            get(async |State(admin): State<Admin>| ask(&admin, Question::Nodes).await),
        )
        .route(
            "/admin/inspect/gateways",
            get(async |State(admin): State<Admin>| ask(&admin, Question::Gateways).await),
        )
        .route(
            "/admin/inspect/shards",
            get(async |State(admin): State<Admin>| shards(&admin).await),
        )
        .route("/admin/inspect/events", get(events))
        .route("/admin/inspect/channel", get(channel))
        .route("/admin/inspect/shard", get(shard))
        .route("/admin/inspect/busiest", get(busiest))
}

#[derive(Debug, Deserialize)]
pub(super) struct ChannelQuery {
    app: Option<String>,
    name: Option<String>,
}

impl ChannelQuery {
    pub(super) fn key(self) -> Result<ChannelKey, Box<Response>> {
        let (Some(app), Some(name)) = (self.app, self.name) else {
            let error = "expected the query ?app=ID&name=NAME".to_owned();
            return Err(problem(StatusCode::BAD_REQUEST, error).into());
        };
        // An app or a channel with an invalid name cannot exist.
        let not_found = |error: String| Box::new(problem(StatusCode::NOT_FOUND, error));
        Ok(ChannelKey {
            app: app
                .parse()
                .map_err(|error| not_found(format!("app: {error}")))?,
            channel: ChannelName::new(&name, Alphabet::Wide)
                .map_err(|error| not_found(format!("name: {error}")))?,
        })
    }
}

async fn channel(State(admin): State<Admin>, Query(which): Query<ChannelQuery>) -> Response {
    match which.key() {
        Ok(key) if key.channel.format() > admin.format() => {
            problem(StatusCode::NOT_FOUND, NEEDS_FORMAT_2.into())
        }
        Ok(key) => ask(&admin, Question::Channel { key }).await,
        Err(problem) => *problem,
    }
}

async fn events(State(admin): State<Admin>) -> Response {
    let mut answer = answer(&admin, Question::Events).await;
    if let Answer::Events(events) = &mut answer {
        admin.journal.borrow().complete(events);
    }
    respond(answer)
}

#[derive(Debug, Deserialize)]
struct ShardQuery {
    number: Option<String>,
}

/// Asks the owner for the state of a shard, then the cluster for its next owner, which
/// the present owner does not decide.
async fn shard(State(admin): State<Admin>, Query(which): Query<ShardQuery>) -> Response {
    let number = which.number.map(|number| number.parse::<u16>());
    let Some(Ok(number)) = number else {
        let error = "expected /admin/inspect/shard?number=N".to_owned();
        return problem(StatusCode::BAD_REQUEST, error);
    };
    let shard = ShardId(number);
    let info = match answer(&admin, Question::Shard { shard }).await {
        Answer::Shard(info) => info,
        other => return respond(other),
    };
    let moves_to = match answer(&admin, Question::Standbys).await {
        Answer::Standbys(standbys) => standbys
            .into_iter()
            .find(|known| (known.shard, known.fence) == (shard, info.fence))
            .and_then(|known| Some(known.moves_to?.to_string())),
        _ => None,
    };
    let owner = &info.owner.id;
    let answers = ask_for_busiest(&admin, [owner.clone()].into()).await;
    let selection = Selection {
        order: Order::Deliveries,
        shard: Some(shard),
    };
    let figures = admin.with_view(|seen| {
        let busiest = BusiestChannels::of(seen, answers, selection);
        (ShardFanout::of(seen.board, owner, shard), busiest.channels)
    });
    let (fanout, busiest) = figures.await;
    Json(ShardDetails {
        moves_to,
        fanout,
        busiest,
        ..ShardDetails::from(info)
    })
    .into_response()
}

/// Asks for the shard map, then for the standbys.
async fn shards(admin: &Admin) -> Response {
    let map = match answer(admin, Question::Shards).await {
        Answer::Shards(map) => map,
        other => return respond(other),
    };
    match answer(admin, Question::Standbys).await {
        Answer::Standbys(standbys) => Json(Shards::of(map, standbys)).into_response(),
        // Without the standbys, the response contains only the map.
        _ => Json(Shards::of(map, Vec::new())).into_response(),
    }
}

#[derive(Debug, Deserialize)]
struct BusiestQuery {
    node: Option<String>,
    shard: Option<String>,
    by: Option<String>,
}

impl BusiestQuery {
    fn selection(&self, map: &MapUpdate) -> Result<Selection, String> {
        let count = map.sharding.count;
        let shard = self.shard.as_ref().map(|text| {
            let number = text.parse().ok().filter(|number| *number < count);
            number.ok_or_else(|| {
                format!(
                    "shard: expected a number from 0 to {}",
                    count.saturating_sub(1)
                )
            })
        });
        let order = self.by.as_deref().map(str::parse).transpose();
        Ok(Selection {
            order: order
                .map_err(|why| format!("by: {why}"))?
                .unwrap_or_default(),
            shard: shard.transpose()?.map(ShardId),
        })
    }
}

/// Asks all nodes that own shards, or one of them, for their busiest channels.
async fn busiest(State(admin): State<Admin>, Query(which): Query<BusiestQuery>) -> Response {
    let map = match answer(&admin, Question::Shards).await {
        Answer::Shards(map) => map,
        other => return respond(other),
    };
    let selection = match which.selection(&map) {
        Ok(selection) => selection,
        Err(error) => return problem(StatusCode::BAD_REQUEST, error),
    };
    let mut nodes = owners(&map);
    if let Some(name) = which.node {
        nodes.retain(|node| node.as_str() == name);
        if nodes.is_empty() {
            let error = format!("node {name} owns no shards, so it has no channels");
            return problem(StatusCode::NOT_FOUND, error);
        }
    }
    let answers = ask_for_busiest(&admin, nodes).await;
    let list = admin.with_view(|seen| BusiestChannels::of(seen, answers, selection));
    Json(list.await).into_response()
}

/// The nodes that own shards.
fn owners(map: &MapUpdate) -> BTreeSet<NodeId> {
    let owners = map.rows.iter().filter_map(|(_, row)| map.owner(row));
    owners.map(|owner| owner.id.clone()).collect()
}

async fn ask_for_busiest(admin: &Admin, nodes: BTreeSet<NodeId>) -> Vec<(NodeId, Answer)> {
    let answers = nodes.into_iter().map(async |node| {
        let question = Question::Busiest { node: node.clone() };
        (node, answer(admin, question).await)
    });
    stream::iter(answers).buffered(ASKED_MAX).collect().await
}

async fn ask(admin: &Admin, question: Question) -> Response {
    respond(answer(admin, question).await)
}

pub(super) async fn answer(admin: &Admin, question: Question) -> Answer {
    // A node of 0.1.0 cannot decode such a name.
    if let Question::Channel { key } | Question::Latest { key } = &question
        && key.channel.format() > admin.format()
    {
        return Answer::Unavailable(NEEDS_FORMAT_2.into());
    }
    let answer = tokio::time::timeout(PATIENCE, admin.inspector.ask(question)).await;
    answer.unwrap_or_else(|_| {
        Answer::Unavailable(format!("no node answered within {} s", PATIENCE.as_secs()))
    })
}

pub(super) fn respond(answer: Answer) -> Response {
    let unavailable = |why: String| problem(StatusCode::SERVICE_UNAVAILABLE, why);
    match answer {
        Answer::Unavailable(why) => unavailable(why),
        Answer::NotOwner { owner } => unavailable(format!(
            "the shard is moving, probably to node {}; try again",
            owner.id
        )),
        Answer::Nodes(nodes) => Json(Nodes::from(nodes)).into_response(),
        Answer::Gateways(gateways) => Json(Gateways::from(gateways)).into_response(),
        Answer::Shards(map) => Json(Shards::of(map, Vec::new())).into_response(),
        Answer::Standbys(_) | Answer::Busiest(_) | Answer::Latest(_) => {
            unavailable("unexpected answer from a node".into())
        }
        Answer::Events(events) => Json(Events::from(events)).into_response(),
        Answer::Channel(info) => Json(Channel::from(info)).into_response(),
        Answer::Shard(info) => Json(ShardDetails::from(info)).into_response(),
        Answer::Jobs(_) => unavailable("the node has answered another question".into()),
    }
}
