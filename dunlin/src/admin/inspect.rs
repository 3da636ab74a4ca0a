//! `/admin/inspect/…`: the state of a server and its cluster, as JSON for scripts and
//! for `dunlin inspect`. Members may be added, but not removed or changed. The types are
//! separate from the ones on the bus, which may change with the protocol between
//! processes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Router;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::get;
use futures_util::stream::{self, StreamExt};
use proto::channel::ChannelKey;
use proto::id::{GatewayRef, NodeId, NodeRef};
use proto::inspection::{
    self, Answer, ChannelInfo, EventInfo, GatewayInfo, NodeInfo, Question, ReplicaInfo, ShardInfo,
    StandbyInfo,
};
use proto::shard::{Fence, MapUpdate, ShardId};
use proto::time::UnixTime;
use serde::{Deserialize, Serialize};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{Admin, problem};

/// Maximum time for an answer; shorter than the timeout of the tools.
const PATIENCE: Duration = Duration::from_secs(5);
/// Most nodes that are asked at the same time. A gateway accepts twice as many questions.
const ASKED_MAX: usize = 32;
/// Most channels in the list of the busiest.
const BUSIEST_MAX: usize = 50;

/// `GET /admin/inspect/nodes`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Nodes {
    pub(crate) nodes: Vec<Node>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Node {
    pub(crate) name: String,
    /// `null` until the node has registered.
    pub(crate) incarnation: Option<u64>,
    pub(crate) address: String,
    pub(crate) zone: String,
    pub(crate) witness: bool,
    pub(crate) role: String,
    pub(crate) gossip: String,
    pub(crate) shards: u32,
    pub(crate) version: String,
}

/// `GET /admin/inspect/gateways`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Gateways {
    pub(crate) gateways: Vec<Gateway>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Gateway {
    pub(crate) name: String,
    pub(crate) incarnation: u64,
    pub(crate) heard_ms: u64,
    pub(crate) map_version: u64,
    pub(crate) connections: u32,
}

/// `GET /admin/inspect/shards`. Does not contain the hash seed, because an attacker could
/// use it to choose channels that all belong to one shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shards {
    /// UUID of the cluster, in hex.
    pub(crate) cluster: String,
    pub(crate) version: u64,
    pub(crate) shards: Vec<Shard>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Shard {
    pub(crate) shard: u16,
    /// `null` if the shard has no owner.
    pub(crate) owner: Option<Ref>,
    pub(crate) fence: u64,
    /// Names of the standbys that are in sync. `null` if the queried node does not know
    /// the shard under this fence.
    pub(crate) standbys: Option<Vec<String>>,
    /// The next owner, if the shard is moving.
    pub(crate) moves_to: Option<String>,
}

/// `GET /admin/inspect/shard?number=N`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct OneShard {
    pub(crate) shard: u16,
    pub(crate) owner: Ref,
    pub(crate) fence: u64,
    /// `serves`, `waits` or `begins`.
    pub(crate) state: String,
    /// `null` if the shard does not wait.
    pub(crate) waits_for: Option<String>,
    pub(crate) waits_ms: u64,
    pub(crate) held: u32,
    pub(crate) channels: u32,
    pub(crate) interest: u32,
    /// `null` if the owner is the only node and needs no lease.
    pub(crate) node_lease_ms: Option<u64>,
    pub(crate) standbys: Vec<OneStandby>,
    /// The next owner, if the shard is moving.
    pub(crate) moves_to: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct OneStandby {
    pub(crate) node: Ref,
    /// `filling`, `counting`, `in_sync`, `retiring` or `leaving`.
    pub(crate) state: String,
    pub(crate) lag_records: u64,
    /// `null` if the standby has not confirmed anything yet.
    pub(crate) lag_ms: Option<u64>,
    pub(crate) lease_ms: u64,
}

/// `GET /admin/inspect/events`, newest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Events {
    pub(crate) events: Vec<Event>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// When the queried node noticed the event: RFC 3339, in UTC.
    pub(crate) at: String,
    pub(crate) version: u64,
    pub(crate) kind: String,
    pub(crate) from: Option<Ref>,
    pub(crate) to: Option<Ref>,
    pub(crate) shards: u32,
}

/// `GET /admin/inspect/busiest`: the channels with the highest load in the last 10 s.
/// `?node=NAME` lists only those of one node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Busiest {
    /// At most 50, by load, highest first.
    pub(crate) channels: Vec<BusyChannel>,
    /// The nodes that own shards, by name.
    pub(crate) nodes: Vec<BusyNode>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct BusyChannel {
    pub(crate) app: String,
    pub(crate) channel: String,
    pub(crate) shard: u16,
    pub(crate) node: String,
    pub(crate) publications_per_s: f64,
    /// Number of gateways that follow the channel.
    pub(crate) gateways: u32,
    /// `null` if the gateways have not reported it.
    pub(crate) subscribers: Option<u32>,
    /// Mean size of the event data.
    pub(crate) mean_bytes: u64,
    /// `direct` or `shared`.
    pub(crate) link: String,
    /// Each publication adds 1, 1 for each following gateway, and 1 for each KiB.
    pub(crate) load_per_s: f64,
    /// The channel's part of its node's load, from 0 to 1.
    pub(crate) load_ratio: f64,
    /// `publications`, `gateways`, `size` or `subscribers`. `null` if the channel causes
    /// less than 1% of its node's load, or less than 10 per second.
    pub(crate) reason: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct BusyNode {
    pub(crate) name: String,
    /// Length of the period that the figures cover; 0 until the first one has ended.
    pub(crate) period_ms: u64,
    /// Why the channels of this node are missing; otherwise `null`.
    pub(crate) problem: Option<String>,
}

/// One run of a process: its name and its incarnation.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Ref {
    pub(crate) id: String,
    pub(crate) incarnation: u64,
}

/// `GET /admin/inspect/channel`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Channel {
    pub(crate) app: String,
    pub(crate) channel: String,
    pub(crate) shard: u16,
    pub(crate) owner: Ref,
    pub(crate) fence: u64,
    /// `null` if the channel has no subscribers and no history.
    pub(crate) state: Option<ChannelState>,
}

/// The state of a channel at its owner.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ChannelState {
    /// In hex.
    pub(crate) epoch: String,
    pub(crate) offset: u64,
    pub(crate) earliest: u64,
    pub(crate) kept: u32,
    /// `standby` or `owner`, as configured in the namespace.
    pub(crate) ack: String,
    pub(crate) followers: Vec<Follower>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Follower {
    pub(crate) gateway: Ref,
    pub(crate) subscribers: u32,
}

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
        .route(
            "/admin/inspect/events",
            get(async |State(admin): State<Admin>| ask(&admin, Question::Events).await),
        )
        .route("/admin/inspect/channel", get(channel))
        .route("/admin/inspect/shard", get(shard))
        .route("/admin/inspect/busiest", get(busiest))
}

#[derive(Debug, Deserialize)]
pub(super) struct Which {
    app: Option<String>,
    name: Option<String>,
}

impl Which {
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
            channel: name
                .parse()
                .map_err(|error| not_found(format!("name: {error}")))?,
        })
    }
}

async fn channel(State(admin): State<Admin>, Query(which): Query<Which>) -> Response {
    match which.key() {
        Ok(key) => ask(&admin, Question::Channel { key }).await,
        Err(problem) => *problem,
    }
}

#[derive(Debug, Deserialize)]
struct WhichShard {
    number: Option<String>,
}

/// Asks the owner for the state of a shard, then the cluster for its next owner, which
/// the present owner does not decide.
async fn shard(State(admin): State<Admin>, Query(which): Query<WhichShard>) -> Response {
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
    Json(OneShard {
        moves_to,
        ..OneShard::from(info)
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
struct WhichNode {
    node: Option<String>,
}

/// Asks all nodes that own shards, or one of them, for their busiest channels.
async fn busiest(State(admin): State<Admin>, Query(which): Query<WhichNode>) -> Response {
    let map = match answer(&admin, Question::Shards).await {
        Answer::Shards(map) => map,
        other => return respond(other),
    };
    let mut nodes = owners(&map);
    if let Some(name) = which.node {
        nodes.retain(|node| node.as_str() == name);
        if nodes.is_empty() {
            let error = format!("node {name} owns no shards, so it has no channels");
            return problem(StatusCode::NOT_FOUND, error);
        }
    }
    Json(busiest_of(&admin, nodes).await).into_response()
}

/// The nodes that own shards.
fn owners(map: &MapUpdate) -> BTreeSet<NodeId> {
    let owners = map.rows.iter().filter_map(|(_, row)| map.owner(row));
    owners.map(|owner| owner.id.clone()).collect()
}

async fn busiest_of(admin: &Admin, nodes: BTreeSet<NodeId>) -> Busiest {
    let answers = nodes.into_iter().map(async |node| {
        let question = Question::Busiest { node: node.clone() };
        (node, answer(admin, question).await)
    });
    let answers = stream::iter(answers).buffered(ASKED_MAX).collect();
    Busiest::of(answers.await)
}

async fn ask(admin: &Admin, question: Question) -> Response {
    respond(answer(admin, question).await)
}

pub(super) async fn answer(admin: &Admin, question: Question) -> Answer {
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
        Answer::Shard(info) => Json(OneShard::from(info)).into_response(),
        Answer::Jobs(_) => unavailable("the node has answered another question".into()),
    }
}

impl From<NodeRef> for Ref {
    fn from(node: NodeRef) -> Self {
        Self {
            id: node.id.to_string(),
            incarnation: node.incarnation.0,
        }
    }
}

impl From<GatewayRef> for Ref {
    fn from(gateway: GatewayRef) -> Self {
        Self {
            id: gateway.id.to_string(),
            incarnation: gateway.incarnation.0,
        }
    }
}

impl From<Vec<NodeInfo>> for Nodes {
    fn from(nodes: Vec<NodeInfo>) -> Self {
        let node = |info: NodeInfo| Node {
            name: info.name.to_string(),
            incarnation: info.incarnation.map(|incarnation| incarnation.0),
            address: info.address,
            zone: info.zone,
            witness: info.witness,
            role: info.role,
            gossip: info.gossip,
            shards: info.shards,
            version: info.version,
        };
        Self {
            nodes: nodes.into_iter().map(node).collect(),
        }
    }
}

impl From<Vec<GatewayInfo>> for Gateways {
    fn from(gateways: Vec<GatewayInfo>) -> Self {
        let gateway = |info: GatewayInfo| Gateway {
            name: info.name.to_string(),
            incarnation: info.incarnation.0,
            heard_ms: info.heard_ms,
            map_version: info.map_version,
            connections: info.connections,
        };
        Self {
            gateways: gateways.into_iter().map(gateway).collect(),
        }
    }
}

impl From<Vec<EventInfo>> for Events {
    fn from(events: Vec<EventInfo>) -> Self {
        let event = |info: EventInfo| Event {
            at: rfc3339(info.at),
            version: info.version,
            kind: info.kind.as_str().to_owned(),
            from: info.from.map(Ref::from),
            to: info.to.map(Ref::from),
            shards: info.shards,
        };
        Self {
            events: events.into_iter().map(event).collect(),
        }
    }
}

/// A time with milliseconds, or an empty text for a year with more than four digits.
fn rfc3339(at: UnixTime) -> String {
    let nanos = i128::from(at.0 / 1_000) * 1_000_000;
    let at = OffsetDateTime::from_unix_timestamp_nanos(nanos).ok();
    at.and_then(|at| at.format(&Rfc3339).ok())
        .unwrap_or_default()
}

impl Shards {
    fn of(map: MapUpdate, standbys: Vec<StandbyInfo>) -> Self {
        let known: BTreeMap<(ShardId, Fence), StandbyInfo> = standbys
            .into_iter()
            .map(|info| ((info.shard, info.fence), info))
            .collect();
        let shards = map.rows.iter().map(|(shard, row)| {
            let known = known.get(&(*shard, row.fence));
            Shard {
                shard: shard.0,
                owner: map.owner(row).cloned().map(Ref::from),
                fence: row.fence.0,
                standbys: known
                    .map(|known| known.in_sync.iter().map(ToString::to_string).collect()),
                moves_to: known.and_then(|known| Some(known.moves_to.as_ref()?.to_string())),
            }
        });
        Self {
            cluster: map.cluster.to_string(),
            version: map.version,
            shards: shards.collect(),
        }
    }
}

impl Busiest {
    /// The list for all nodes that have answered, and why others have not.
    pub(super) fn of(answers: Vec<(NodeId, Answer)>) -> Self {
        let (mut channels, mut nodes) = (Vec::new(), Vec::new());
        for (node, answer) in answers {
            let name = node.to_string();
            let (period_ms, problem) = match answer {
                Answer::Busiest(info) => {
                    let listed = info.channels.into_iter();
                    channels.extend(listed.map(|channel| BusyChannel::of(&name, channel)));
                    (info.period_ms, None)
                }
                Answer::Unavailable(why) => (0, Some(unlisted(&why))),
                _ => (0, Some("unexpected answer from the node".into())),
            };
            nodes.push(BusyNode {
                name,
                period_ms,
                problem,
            });
        }
        channels.sort_by(|this, other| {
            let loads = other.load_per_s.total_cmp(&this.load_per_s);
            let name = |it: &BusyChannel| (it.app.clone(), it.channel.clone());
            loads.then_with(|| name(this).cmp(&name(other)))
        });
        channels.truncate(BUSIEST_MAX);
        Self { channels, nodes }
    }
}

/// Why the channels of a node are missing. Nodes of earlier versions do not understand the
/// question: they reject it, or do not answer at all.
fn unlisted(why: &str) -> String {
    let hint = "a node of an earlier version cannot list its channels";
    if why.contains("unknown variant `busiest`") {
        return hint.into();
    }
    format!("{why}; {hint}")
}

impl BusyChannel {
    fn of(node: &str, channel: inspection::BusyChannel) -> Self {
        let rounded = |value: f64, digits: i32| {
            let scale = 10_f64.powi(digits);
            (value * scale).round() / scale
        };
        Self {
            app: channel.key.app.to_string(),
            channel: channel.key.channel.to_string(),
            shard: channel.shard.0,
            node: node.to_owned(),
            publications_per_s: rounded(channel.publications_per_s, 1),
            gateways: channel.gateways,
            subscribers: channel.subscribers,
            mean_bytes: channel.bytes_mean,
            link: if channel.is_shared {
                "shared"
            } else {
                "direct"
            }
            .into(),
            load_per_s: rounded(channel.load_per_s, 1),
            load_ratio: rounded(channel.load_ratio, 4),
            reason: channel.reason.map(|reason| reason.as_str().into()),
        }
    }
}

impl From<ShardInfo> for OneShard {
    fn from(info: ShardInfo) -> Self {
        let standby = |standby: ReplicaInfo| OneStandby {
            node: standby.node.into(),
            state: standby.state.as_str().to_owned(),
            lag_records: standby.lag_records,
            lag_ms: standby.lag_ms,
            lease_ms: standby.lease_ms,
        };
        Self {
            shard: info.shard.0,
            owner: info.owner.into(),
            fence: info.fence.0,
            state: info.state.as_str().to_owned(),
            waits_for: info.waits_for,
            waits_ms: info.waits_ms,
            held: info.held,
            channels: info.channels,
            interest: info.interest,
            node_lease_ms: info.node_lease_ms,
            standbys: info.standbys.into_iter().map(standby).collect(),
            moves_to: None,
        }
    }
}

impl From<ChannelInfo> for Channel {
    fn from(info: ChannelInfo) -> Self {
        let state = info.state.map(|state| ChannelState {
            epoch: state.position.epoch.to_string(),
            offset: state.position.offset.0,
            earliest: state.earliest.0,
            kept: state.kept,
            ack: if state.is_alone { "owner" } else { "standby" }.into(),
            followers: state
                .followers
                .into_iter()
                .map(|(gateway, subscribers)| Follower {
                    gateway: gateway.into(),
                    subscribers,
                })
                .collect(),
        });
        Self {
            app: info.key.app.to_string(),
            channel: info.key.channel.to_string(),
            shard: info.shard.0,
            owner: info.owner.into(),
            fence: info.fence.0,
            state,
        }
    }
}
