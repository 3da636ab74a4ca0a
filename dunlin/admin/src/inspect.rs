//! `/admin/inspect/…`: the state of a server and its cluster, as JSON for scripts and
//! for `dunlin inspect`.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_core::routes;
use admin_core::status::busiest::{Order, Selection};
use admin_core::wire::api::inspect::ShardFanout;
use admin_core::wire::api::inspect::{
    BusiestChannels, Channel, Events, Gateways, Nodes, ShardDetails, Shards,
};
use apps_core::edit::Refusal;
use futures_util::stream::{self, StreamExt};
use proto::channel::{Alphabet, ChannelKey, ChannelName};
use proto::id::NodeId;
use proto::inspection::{Answer, Question};
use proto::shard::{MapUpdate, ShardId};
use serde::Deserialize;

use super::Admin;
use super::admin_requests::unanswered;
use super::parameters::Call;
use super::router::{EarlyResponse, Routes};

/// Maximum time for an answer; shorter than the timeout of the tools.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Most nodes that are asked at the same time. A gateway accepts twice as many questions.
const ASKED_MAX: usize = 32;
const NEEDS_FORMAT_2: &str = "name: such a channel name needs format 2; see `dunlin upgrade`";

pub(super) fn add_to(router: &mut Routes) {
    router.json(&routes::INSPECT_NODES, nodes);
    router.json(&routes::INSPECT_GATEWAYS, gateways);
    router.json(&routes::INSPECT_SHARDS, shards);
    router.json(&routes::INSPECT_EVENTS, events);
    router.json(&routes::INSPECT_CHANNEL, channel);
    router.json(&routes::INSPECT_SHARD, shard);
    router.json(&routes::INSPECT_BUSIEST, busiest);
}

async fn nodes(call: Call) -> Result<Nodes, Refusal> {
    match answer(&call.admin, Question::Nodes).await {
        Answer::Nodes(nodes) => Ok(nodes.into()),
        other => Err(unanswered(other)),
    }
}

async fn gateways(call: Call) -> Result<Gateways, Refusal> {
    match answer(&call.admin, Question::Gateways).await {
        Answer::Gateways(gateways) => Ok(gateways.into()),
        other => Err(unanswered(other)),
    }
}

#[derive(Debug, Deserialize)]
struct ChannelQuery {
    app: Option<String>,
    name: Option<String>,
}

/// The channel that a query names.
pub(super) fn channel_key(call: &Call) -> Result<ChannelKey, EarlyResponse> {
    let ChannelQuery { app, name } = call.lenient_query()?;
    let expected = || (400, "expected the query ?app=ID&name=NAME".to_owned());
    let (app, name) = app.zip(name).ok_or_else(expected)?;
    let channel = ChannelName::new(&name, Alphabet::Wide);
    // An app or a channel with an invalid name cannot exist.
    Ok(ChannelKey {
        app: app
            .parse()
            .map_err(|error| (404, format!("app: {error}")))?,
        channel: channel.map_err(|error| (404, format!("name: {error}")))?,
    })
}

async fn channel(call: Call) -> Result<Channel, EarlyResponse> {
    let key = channel_key(&call)?;
    if key.channel.format() > call.admin.format() {
        return Err((404, NEEDS_FORMAT_2.into()).into());
    }
    match answer(&call.admin, Question::Channel { key }).await {
        Answer::Channel(info) => Ok(info.into()),
        other => Err(unanswered(other).into()),
    }
}

async fn events(Call { admin, .. }: Call) -> Result<Events, Refusal> {
    let mut events = match answer(&admin, Question::Events).await {
        Answer::Events(events) => events,
        other => return Err(unanswered(other)),
    };
    admin.journal.borrow().complete(&mut events);
    Ok(events.into())
}

#[derive(Debug, Deserialize)]
struct ShardQuery {
    number: Option<String>,
}

/// Asks the owner for the state of a shard, then the cluster for its next owner, which
/// the present owner does not decide.
async fn shard(call: Call) -> Result<ShardDetails, EarlyResponse> {
    let (ShardQuery { number }, admin) = (call.lenient_query()?, call.admin);
    let number = number.and_then(|number| number.parse().ok());
    let shard = ShardId(number.ok_or((400, "expected /admin/inspect/shard?number=N".to_owned()))?);
    let info = match answer(&admin, Question::Shard { shard }).await {
        Answer::Shard(info) => info,
        other => return Err(unanswered(other).into()),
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
        (
            ShardFanout::of(seen.stats_cache, owner, shard),
            busiest.channels,
        )
    });
    let (fanout, busiest) = figures.await;
    Ok(ShardDetails {
        moves_to,
        fanout,
        busiest,
        ..ShardDetails::from(info)
    })
}

/// Asks for the shard map, then for the standbys.
async fn shards(Call { admin, .. }: Call) -> Result<Shards, Refusal> {
    let map = shard_map(&admin).await?;
    match answer(&admin, Question::Standbys).await {
        Answer::Standbys(standbys) => Ok(Shards::of(map, standbys)),
        // Without the standbys, the response contains only the map.
        _ => Ok(Shards::of(map, Vec::new())),
    }
}

async fn shard_map(admin: &Admin) -> Result<MapUpdate, Refusal> {
    match answer(admin, Question::Shards).await {
        Answer::Shards(map) => Ok(map),
        other => Err(unanswered(other)),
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
async fn busiest(call: Call) -> Result<BusiestChannels, EarlyResponse> {
    let (which, admin): (BusiestQuery, _) = (call.lenient_query()?, call.admin);
    let map = shard_map(&admin).await?;
    let selection = which.selection(&map).map_err(|error| (400, error))?;
    let mut nodes = owners(&map);
    if let Some(name) = which.node {
        nodes.retain(|node| node.as_str() == name);
        if nodes.is_empty() {
            let error = format!("node {name} owns no shards, so it has no channels");
            return Err((404, error).into());
        }
    }
    let answers = ask_for_busiest(&admin, nodes).await;
    let list = admin.with_view(|seen| BusiestChannels::of(seen, answers, selection));
    Ok(list.await)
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

pub(super) async fn answer(admin: &Admin, question: Question) -> Answer {
    // A node of 0.1.0 cannot decode such a name.
    if let Question::Channel { key } | Question::Latest { key } = &question
        && key.channel.format() > admin.format()
    {
        return Answer::Unavailable(NEEDS_FORMAT_2.into());
    }
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, admin.inspector.ask(question)).await;
    answer.unwrap_or_else(|_| {
        Answer::Unavailable(format!(
            "no node answered within {} s",
            ANSWER_TIMEOUT.as_secs()
        ))
    })
}
