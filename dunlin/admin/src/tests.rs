use axum::body::Body;
use axum::http::header::{AUTHORIZATION, HOST, ORIGIN};
use dunlin_config::tokens;
use http_body_util::BodyExt;
use proto::channel::ChannelKey;
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::inspection::{
    BusiestInfo, BusyChannel, ChannelInfo, ChannelState, EventInfo, EventKind, GatewayInfo,
    HotReason, NodeInfo, ReplicaInfo, ReplicaState, ShardInfo, ShardState, StandbyInfo,
};
use proto::position::{Epoch, Offset, Position};
use proto::shard::{Fence, ShardId, ShardMap};
use proto::time::UnixTime;
use runtime::MemoryBus;
use serde_json::Value;

use super::*;
use dunlin_config::tokens::Scope;
use serde_json::json;

mod access;

/// Answers like a small cluster. Some channel names select another answer.
struct Cluster;

fn node() -> NodeRef {
    NodeRef {
        id: "n".parse().unwrap(),
        incarnation: Incarnation(4),
    }
}

impl Inspect for Cluster {
    fn ask(&self, question: Question) -> BoxFuture<'_, Answer> {
        Box::pin(async move {
            match question {
                Question::Nodes => Answer::Nodes(vec![NodeInfo {
                    name: "n".parse().unwrap(),
                    incarnation: None,
                    address: "n:7601".into(),
                    zone: "z".into(),
                    witness: false,
                    role: "leader".into(),
                    gossip: "alive".into(),
                    shards: 2,
                    version: "1".into(),
                }]),
                Question::Gateways => Answer::Gateways(vec![GatewayInfo {
                    name: "g".parse().unwrap(),
                    incarnation: Incarnation(5),
                    heard_ms: 6,
                    map_version: 7,
                    connections: 8,
                }]),
                Question::Shards => {
                    let mut map = ShardMap::standalone(ClusterUuid(0xab), 4_711, node());
                    map.sharding.count = 1;
                    map.rows.truncate(1);
                    Answer::Shards(map.since(0))
                }
                Question::Standbys => Answer::Standbys(vec![StandbyInfo {
                    shard: ShardId(0),
                    fence: Fence(1),
                    in_sync: vec!["m".parse().unwrap()],
                    moves_to: Some("m".parse().unwrap()),
                }]),
                Question::Events => Answer::Events(vec![EventInfo {
                    at: UnixTime(1_795_725_063_612_999),
                    version: 7,
                    kind: EventKind::FailedOver,
                    from: Some(node()),
                    to: None,
                    shards: 3,
                }]),
                Question::Shard { shard: ShardId(0) } => Answer::Shard(ShardInfo {
                    shard: ShardId(0),
                    owner: node(),
                    fence: Fence(1),
                    state: ShardState::Waits,
                    waits_for: Some("why".into()),
                    waits_ms: 300,
                    held: 2,
                    channels: 5,
                    interest: 6,
                    node_lease_ms: Some(2_500),
                    standbys: vec![ReplicaInfo {
                        node: node(),
                        state: ReplicaState::InSync,
                        lag_records: 3,
                        lag_ms: None,
                        lease_ms: 260,
                    }],
                }),
                Question::Shard { .. } => Answer::Unavailable("no such shard".into()),
                Question::Busiest { node: name } => Answer::Busiest(BusiestInfo {
                    node: NodeRef { id: name, ..node() },
                    period_ms: 10_003,
                    channels: vec![busy("quiet", 0.25), busy("news", 12_003.0)],
                }),
                Question::Latest { .. } => Answer::Latest(Vec::new()),
                Question::Channel { key } => match key.channel.as_str() {
                    "away" => Answer::Unavailable("no map yet".into()),
                    "elsewhere" => Answer::NotOwner { owner: node() },
                    name => Answer::Channel(ChannelInfo {
                        state: (name == "news").then(|| ChannelState {
                            position: Position {
                                epoch: Epoch(0xab),
                                offset: Offset(20),
                            },
                            earliest: Offset(11),
                            kept: 10,
                            is_unreplicated: true,
                            followers: vec![(
                                GatewayRef {
                                    id: "g".parse().unwrap(),
                                    incarnation: Incarnation(5),
                                },
                                3,
                            )],
                        }),
                        key,
                        shard: ShardId(9),
                        owner: node(),
                        fence: Fence(11),
                        members: None,
                    }),
                },
                Question::Jobs { .. } => unreachable!("nodes answer it directly"),
            }
        })
    }
}

fn busy(channel: &str, load_per_s: f64) -> BusyChannel {
    BusyChannel {
        key: ChannelKey {
            app: "a".parse().unwrap(),
            channel: channel.parse().unwrap(),
        },
        shard: ShardId(0),
        publications_per_s: 99.98,
        gateways: 64,
        subscribers: Some(1_000),
        bytes_mean: 200,
        is_shared: true,
        load_per_s,
        load_ratio: 0.123_456,
        reason: (channel == "news").then_some(HotReason::Gateways),
    }
}

pub(crate) fn admin(ready: Result<(), String>) -> Admin {
    let exporter =
        Exporter::new(Vec::new(), Arc::new(MemoryBus::default()), &[], "unknown").unwrap();
    Admin {
        tokens: None,
        content_token: None,
        hosts: ["ops.example".parse().unwrap()].into(),
        exporter: Arc::new(exporter),
        ready: Arc::new(move || ready.clone()),
        status: Status {
            name: "dev".into(),
            ..Status::default()
        },
        inspector: Arc::new(Cluster),
        nodes: Some(Arc::new(Cluster)),
        role: Role::Node,
        relay: Relay::new(Arc::new(MemoryBus::default()), node().id),
        journal: watch::Sender::default(),
        watcher: Arc::default(),
        admin_requests: Arc::default(),
        roster: Arc::default(),
        leave: None,
        tenants: None,
        apps: None,
        gateway_format: None,
    }
}

impl Nodes for Cluster {
    fn connections(&self) -> Result<Figures, Missing> {
        Err(Missing::All)
    }

    fn drain(&self, name: NodeId) -> BoxFuture<'_, Result<NodeRef, MemberError>> {
        Box::pin(async move {
            match name.as_str() {
                "n" => Ok(node()),
                "late" => Err(MemberError::Undecided(name, "no leader".into())),
                _ => Err(MemberError::NoMember(name)),
            }
        })
    }

    fn remove(&self, name: NodeId) -> BoxFuture<'_, Result<NodeRef, MemberError>> {
        Box::pin(async move {
            match name.as_str() {
                "n" => Ok(node()),
                _ => Err(MemberError::Refused("it owns something".into())),
            }
        })
    }

    fn protection(&self) -> Result<(), String> {
        Err("2 shards wait for a standby".into())
    }

    fn shards(&self) -> Vec<PlacedShard> {
        vec![PlacedShard {
            shard: ShardId(7),
            owner: Some(node().id),
            standbys: Vec::new(),
            moves_to: None,
            pinned: Some(node().id),
        }]
    }

    fn would_place(
        &self,
        shard: ShardId,
        _: &PlacementRequest,
    ) -> Result<Vec<(ShardId, NodeId)>, PlacementRefusal> {
        Err(PlacementRefusal::NoShard(shard, 8))
    }

    fn place(&self, shard: ShardId, request: PlacementRequest) -> BoxFuture<'_, PlacementResult> {
        Box::pin(async move {
            match request {
                PlacementRequest::Unpin if shard == ShardId(7) => Ok(Vec::new()),
                PlacementRequest::Unpin => {
                    let why = PlacementRefusal::Refused("it is not pinned".into());
                    Err(why.into())
                }
                PlacementRequest::Pin(node) | PlacementRequest::Move(node) => match shard.0 {
                    7 => Ok(vec![(shard, node)]),
                    8 => Err(PlacementError::Undecided(shard, "no leader".into())),
                    _ => Err(PlacementRefusal::NoShard(shard, 8).into()),
                },
            }
        })
    }
}

async fn drain(admin: Admin, name: &str, origin: Option<&str>) -> (u16, String) {
    change(admin, &format!("{name}/drain"), origin).await
}

async fn change(admin: Admin, what: &str, origin: Option<&str>) -> (u16, String) {
    let path = format!("/admin/nodes/{what}");
    let mut request = Request::post(path).header(HOST, "127.0.0.1:9611");
    if let Some(origin) = origin {
        request = request.header(ORIGIN, origin);
    }
    answer(admin, request.body(Body::empty()).unwrap()).await
}

#[tokio::test]
async fn nodes_are_drained_by_name_and_not_by_a_page() {
    let drained = drain(admin(Ok(())), "n", None).await;
    assert_eq!(drained, (202, r#"{"incarnation":4,"node":"n"}"#.into()));
    for (name, expected, why) in [
        ("other", 404, "node other is not a member"),
        ("not%20a%20name", 404, "name: "),
        ("late", 503, "no leader; try again"),
    ] {
        let (status, body) = drain(admin(Ok(())), name, None).await;
        assert_eq!(status, expected);
        assert!(body.contains(why), "{body}");
    }
    let page = drain(admin(Ok(())), "n", Some("http://127.0.0.1:9611")).await;
    assert_eq!(page.0, 401);
    let gateway = Admin {
        nodes: None,
        ..admin(Ok(()))
    };
    let (status, body) = drain(gateway, "n", None).await;
    assert_eq!(status, 404);
    assert!(body.contains("not a node of a cluster"), "{body}");
    let asked = get(admin(Ok(())), "/admin/nodes/n/drain").await;
    assert_eq!(asked.0, 405);
}

#[tokio::test]
async fn leave_needs_permission_and_works_only_at_gateways() {
    let (leave, mut told) = mpsc::channel(1);
    let gateway = || Admin {
        leave: Some(leave.clone()),
        ..admin(Ok(()))
    };
    let ask = |origin: Option<&str>| {
        let mut request = Request::post("/admin/drain").header(HOST, "127.0.0.1:9601");
        if let Some(origin) = origin {
            request = request.header(ORIGIN, origin);
        }
        request.body(Body::empty()).unwrap()
    };
    let page = answer(gateway(), ask(Some("http://127.0.0.1:9601"))).await;
    assert_eq!(page.0, 401);
    assert!(told.try_recv().is_err(), "the gateway goes on");
    for _ in 0..2 {
        let (status, body) = answer(gateway(), ask(None)).await;
        assert_eq!((status, body.as_str()), (202, r#"{"draining":true}"#));
    }
    assert!(told.try_recv().is_ok());
    let (status, body) = answer(admin(Ok(())), ask(None)).await;
    assert_eq!(status, 404);
    assert!(body.contains("not a gateway"), "{body}");
}

#[tokio::test]
async fn nodes_without_shards_are_removed() {
    let removed = change(admin(Ok(())), "n/remove", None).await;
    assert_eq!(removed, (200, r#"{"incarnation":4,"node":"n"}"#.into()));
    let (status, body) = change(admin(Ok(())), "busy/remove", None).await;
    assert_eq!(status, 409);
    assert!(body.contains("it owns something"), "{body}");
    let page = change(admin(Ok(())), "n/remove", Some("http://127.0.0.1:9611"));
    assert_eq!(page.await.0, 401);
}

#[tokio::test]
async fn shards_are_listed_moved_and_pinned_at_nodes() {
    let change = async |admin: Admin, path: &str| {
        let path = format!("/admin/shards/{path}");
        let request = Request::post(path).header(HOST, "127.0.0.1:9611");
        answer(admin, request.body(Body::empty()).unwrap()).await
    };
    let moves = r#"{"moves":[{"shard":7,"to":"n"}]}"#;
    for (path, expected, text) in [
        ("7/move/n", 202, moves),
        ("7/pin/n", 202, moves),
        ("7/unpin", 202, r#"{"moves":[]}"#),
        ("6/unpin", 409, "it is not pinned"),
        ("8/pin/n", 503, "no leader"),
        ("9/pin/n", 404, "shards 0 to 7"),
        ("x/pin/n", 404, "x is not the number of a shard"),
        ("7/pin/not%20a%20name", 404, "name: "),
    ] {
        let (status, body) = change(admin(Ok(())), path).await;
        assert_eq!(status, expected, "{path}: {body}");
        assert!(body.contains(text), "{path}: {body}");
    }
    let listed = get(admin(Ok(())), "/admin/shards").await;
    let expected =
        r#"{"shards":[{"shard":7,"owner":"n","standbys":[],"moves_to":null,"pinned":"n"}]}"#;
    assert_eq!(listed, (200, expected.into()));
    let gateway = Admin {
        nodes: None,
        ..admin(Ok(()))
    };
    let (status, body) = change(gateway, "7/unpin").await;
    assert_eq!(status, 404);
    assert!(body.contains("not a node of a cluster"), "{body}");
}

async fn get(admin: Admin, path: &str) -> (u16, String) {
    let request = Request::get(path).header(HOST, "127.0.0.1:9601");
    answer(admin, request.body(Body::empty()).unwrap()).await
}

async fn answer(admin: Admin, request: Request) -> (u16, String) {
    let answer = Routes::all(admin).into_router().call(request);
    let answer = answer.await.unwrap_or_else(|never| match never {});
    let status = answer.status().as_u16();
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

async fn inspect(what: &str) -> (u16, Value) {
    let (status, body) = get(admin(Ok(())), &format!("/admin/inspect/{what}")).await;
    (status, serde_json::from_str(&body).unwrap())
}

#[tokio::test]
async fn draining_a_node_needs_its_scope() {
    let file = std::env::temp_dir().join(format!("dunlin-drain-tokens-{}", std::process::id()));
    let (reads, changes) = (
        tokens::Token::create().unwrap(),
        tokens::Token::create().unwrap(),
    );
    let lines = [
        reads.line(&[Scope::ClusterRead], "reads"),
        changes.line(&[Scope::ClusterAdmin], "changes"),
    ];
    std::fs::write(&file, lines.join("\n")).unwrap();
    let tokens = tokens::TokenFile::open(&file).unwrap().tokens();
    std::fs::remove_file(file).unwrap();
    for (token, expected) in [(None, 401), (Some(&reads), 403), (Some(&changes), 202)] {
        let admin = Admin {
            tokens: Some(Arc::clone(&tokens)),
            ..admin(Ok(()))
        };
        let mut request = Request::post("/admin/nodes/n/drain").header(HOST, "n1.example:9611");
        if let Some(token) = token {
            request = request.header(AUTHORIZATION, format!("Bearer {}", token.expose()));
        }
        let (status, body) = answer(admin, request.body(Body::empty()).unwrap()).await;
        assert_eq!(status, expected, "{body}");
    }
}

#[tokio::test]
async fn unready_process_reports_the_reason() {
    let ready = get(admin(Ok(())), "/readyz").await;
    assert_eq!(ready, (200, "ready\n".into()));
    let away = get(admin(Err("the bus is away".into())), "/readyz").await;
    assert_eq!(away, (503, "not ready: the bus is away\n".into()));
    let lives = get(admin(Err("the bus is away".into())), "/livez").await;
    assert_eq!(lives.0, 200);
    let bare = get(admin(Ok(())), "/readyz?protected").await;
    let why = "not ready: 2 shards wait for a standby\n";
    assert_eq!(bare, (503, why.into()));
    let away = get(admin(Err("the bus is away".into())), "/readyz?protected").await;
    assert_eq!(away, (503, "not ready: the bus is away\n".into()));
    let gateway = Admin {
        nodes: None,
        ..admin(Ok(()))
    };
    assert_eq!(get(gateway, "/readyz?protected").await.0, 200);
}

/// Scripts rely on these names.
#[tokio::test]
async fn shapes_of_answers_are_pinned() {
    let busiest = json!([
        {
            "app": "a", "channel": "news", "shard": 0, "node": "n",
            "publications_per_s": 100.0, "gateways": 64, "subscribers": 1_000,
            "mean_bytes": 200, "link": "shared", "load_per_s": 12_003.0,
            "load_ratio": 0.1235, "reason": "subscribers",
            "deliveries_per_s": null, "reach": null, "is_hidden": false, "is_lower_bound": false,
        },
        {
            "app": "a", "channel": "quiet", "shard": 0, "node": "n",
            "publications_per_s": 100.0, "gateways": 64, "subscribers": 1_000,
            "mean_bytes": 200, "link": "shared", "load_per_s": 0.3,
            "load_ratio": 0.1235, "reason": null,
            "deliveries_per_s": null, "reach": null, "is_hidden": false, "is_lower_bound": false,
        },
    ]);
    for (what, expected) in [
        (
            "nodes",
            json!({ "nodes": [{
                "name": "n", "incarnation": null, "address": "n:7601", "zone": "z", "witness": false,
                "role": "leader", "gossip": "alive", "shards": 2, "version": "1",
            }] }),
        ),
        (
            "gateways",
            json!({ "gateways": [{
                "name": "g", "incarnation": 5, "heard_ms": 6, "map_version": 7, "connections": 8,
            }] }),
        ),
        (
            "shards",
            json!({
                "cluster": "000000000000000000000000000000ab", "version": 1,
                "shards": [{
                    "shard": 0, "owner": { "id": "n", "incarnation": 4 }, "fence": 1,
                    "standbys": ["m"], "moves_to": "m",
                }],
            }),
        ),
        (
            "events",
            json!({ "events": [{
                "at": "2026-11-26T20:31:03.612Z", "version": 7, "kind": "failed_over",
                "from": { "id": "n", "incarnation": 4 }, "to": null, "shards": 3,
            }] }),
        ),
        (
            "shard?number=0",
            json!({
                "shard": 0, "owner": { "id": "n", "incarnation": 4 }, "fence": 1, "state": "waits",
                "waits_for": "why", "waits_ms": 300, "held": 2, "channels": 5, "interest": 6,
                "node_lease_ms": 2_500, "moves_to": "m", "fanout": null, "busiest": busiest,
                "standbys": [{
                    "node": { "id": "n", "incarnation": 4 }, "state": "in_sync", "lag_records": 3,
                    "lag_ms": null, "lease_ms": 260,
                }],
            }),
        ),
        (
            "busiest?node=n",
            json!({
                "channels": busiest, "largest": [],
                "notes": ["Without the deliveries of g: no figures arrive from it."],
                "nodes": [{ "name": "n", "period_ms": 10_003, "problem": null }],
            }),
        ),
        (
            "channel?app=a&name=news",
            json!({
                "app": "a", "channel": "news", "shard": 9, "owner": { "id": "n", "incarnation": 4 }, "fence": 11,
                "state": {
                    "epoch": "00000000000000ab", "offset": 20, "earliest": 11, "kept": 10, "ack": "owner",
                    "followers": [{ "gateway": { "id": "g", "incarnation": 5 }, "subscribers": 3 }],
                },
            }),
        ),
    ] {
        assert_eq!(inspect(what).await, (200, expected), "{what}");
    }
    assert_eq!(
        inspect("channel?app=a&name=quiet").await.1["state"],
        Value::Null
    );
}

#[tokio::test]
async fn unavailable_answer_is_an_error_with_a_reason() {
    for (what, status, word) in [
        ("channel", 400, "name=NAME"),
        ("channel?app=a", 400, "name=NAME"),
        ("shard", 400, "number=N"),
        ("shard?number=70000", 400, "number=N"),
        ("shard?number=9", 503, "no such shard"),
        ("busiest?node=m", 404, "node m owns no shards"),
        ("channel?app=a.b&name=news", 404, "app"),
        ("channel?app=a&name=a%20b", 404, "name"),
        ("channel?app=a&name=away", 503, "no map yet"),
        ("channel?app=a&name=elsewhere", 503, "node n"),
    ] {
        let (got, body) = inspect(what).await;
        assert_eq!(got, status, "{what}: {body}");
        let error = body["error"].as_str().unwrap_or_default();
        assert!(error.contains(word), "{what}: {body}");
        assert_eq!(body["status"], status);
    }
}
