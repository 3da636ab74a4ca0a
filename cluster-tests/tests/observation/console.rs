//! What the admin address knows about single clients. Clusters run with the permissions of
//! docs/operating/bus.md.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: asks about the present time"
)]

mod ordinary;
mod protocols;

use anyhow::{Result, ensure};
use cluster_tests::client::{Answer, KEY, Pusher, SECRET, publish, request};
use cluster_tests::cluster::Cluster;
use cluster_tests::member::Member;
use cluster_tests::nats::{Folder, NatsServer};
use cluster_tests::process::{Dev, older_or_skip};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::{WAIT_TIMEOUT, eventually, pace};
use gateway::protocol::pusher::auth::user_signature;
use proto::app::Secret;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::{Duration, Instant};

/// A token with `content:read`.
const READER: &str = "token-of-the-reader-0123456789abcdef";
/// A token without it.
const VIEWER: &str = "token-of-the-viewer-0123456789abcdef";
const POLL: Duration = Duration::from_millis(100);

/// An admin address, with a token.
#[derive(Clone)]
pub(crate) struct Operator(String, &'static str);

/// A live trace, and what it has shown.
pub(crate) struct Trace {
    operator: Operator,
    query: String,
    cursor: String,
    pub(crate) events: Vec<Value>,
    left_out: u64,
}

impl Operator {
    pub(crate) fn at(admin: &str) -> Self {
        Self(admin.into(), READER)
    }

    async fn request(&self, path: &str) -> Result<Answer> {
        let header = format!("authorization: Bearer {}\r\n", self.1);
        request(&self.0, "GET", &format!("/admin/{path}"), &header, "").await
    }

    /// Asks until the answer contains `part`.
    pub(crate) async fn sees(&self, path: &str, part: Value) -> Result<Value> {
        let began = Instant::now();
        loop {
            let answer = self.request(path).await?;
            if answer.status == 200 && contains(&answer.json(), &part) {
                return Ok(answer.json());
            }
            ensure!(
                began.elapsed() < WAIT_TIMEOUT,
                "{path}: expected {part} in {}",
                answer.body
            );
            pace(POLL).await;
        }
    }

    /// Asks until the verdict is this one, and its sentence or a note has these words.
    async fn explanation(&self, query: &str, verdict: &str, words: &str) -> Result<Value> {
        let (path, began) = (format!("explain?app=app-id&{query}"), Instant::now());
        loop {
            let answer = self.sees(&path, json!({ "verdict": verdict })).await?;
            let said = json!([answer["sentence"], answer["notes"]]).to_string();
            if said.contains(words) {
                println!("{query}: {said}");
                ensure!(answer["next"].is_string(), "no next step in {answer}");
                return Ok(answer);
            }
            ensure!(
                began.elapsed() < WAIT_TIMEOUT,
                "expected {words} in {answer}"
            );
            pace(POLL).await;
        }
    }

    async fn explains(&self, query: &str, verdict: &str, words: &str) -> Result<()> {
        self.explanation(query, verdict, words).await.map(drop)
    }

    pub(crate) async fn trace(&self, query: &str) -> Result<Trace> {
        let mut trace = Trace {
            operator: self.clone(),
            query: query.into(),
            cursor: String::new(),
            events: Vec::new(),
            left_out: 0,
        };
        trace.poll().await?;
        Ok(trace)
    }
}

impl Trace {
    pub(crate) async fn poll(&mut self) -> Result<()> {
        let path = format!("trace?{}&cursor={}", self.query, self.cursor);
        let answer = self
            .operator
            .sees(&path, json!({ "unanswered": [] }))
            .await?;
        self.cursor = answer["cursor"].as_str().unwrap_or_default().into();
        self.events
            .extend(answer["events"].as_array().into_iter().flatten().cloned());
        self.left_out += answer["left_out"].as_u64().unwrap_or_default();
        Ok(())
    }

    async fn shows(&mut self, events: Value) -> Result<()> {
        let began = Instant::now();
        while !contains(&json!(self.events), &events) {
            ensure!(
                began.elapsed() < WAIT_TIMEOUT,
                "expected {events} in {}",
                json!(self.events)
            );
            pace(POLL).await;
            self.poll().await?;
        }
        Ok(())
    }
}

/// Whether `whole` has all members and elements of `part`. An empty array matches only itself.
fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (_, Value::Object(members)) => members
            .iter()
            .all(|(name, part)| contains(&whole[name], part)),
        (Value::Array(all), Value::Array(parts)) if !parts.is_empty() => parts
            .iter()
            .all(|part| all.iter().any(|one| contains(one, part))),
        _ => whole == part,
    }
}

/// The file with both tokens.
fn tokens(folder: &Folder) -> Result<String> {
    let (reader, viewer) = (
        folder.file("reader", READER)?,
        folder.file("viewer", VIEWER)?,
    );
    let lines = format!(
        "file:{} cluster:read,content:read reader\nfile:{} cluster:read viewer\n",
        reader.display(),
        viewer.display()
    );
    Ok(folder.file("tokens", &lines)?.display().to_string())
}

/// One node and two gateways, and operators at the node and at `g1`.
async fn start(folder: &Folder, webhooks: &[&str]) -> Result<(Cluster, [Operator; 2])> {
    let nats = NatsServer::start_with(&crate::cluster::refusals::two_users()?).await?;
    let (bus, tokens) = (nats.address(), tokens(folder)?);
    let apps = folder.file("apps.toml", &crate::channels::webhooks::config(webhooks))?;
    let mut cluster = Cluster::on(nats, &["n1"]).await?;
    cluster.reach_bus_by("n1", &format!("node:for-node@{bus}"));
    cluster
        .add_node("n1", &["--admin-token-file", &tokens])
        .await?;
    for name in ["g1", "g2"] {
        cluster.reach_bus_by(name, &format!("gateway:for-gateway@{bus}"));
        let mut gateway = cluster.gateway_without_apps(name);
        gateway
            .args(["--admin-token-file", &tokens, "--config"])
            .arg(&apps);
        cluster.add_gateway_by(name, gateway).await?;
    }
    cluster.ready().await;
    let operators = ["n1", "g1"].map(|name| Operator::at(cluster.admins()[name]));
    operators[0]
        .sees(
            "inspect/gateways",
            json!({ "gateways": [{ "name": "g1" }, { "name": "g2" }] }),
        )
        .await?;
    Ok((cluster, operators))
}

pub(crate) async fn sign_in(gateway: &Dev, user: &str) -> Result<Pusher> {
    let mut client = Pusher::connect(gateway).await?;
    let user_data = json!({ "id": user }).to_string();
    let signature = user_signature(&Secret::new(SECRET), client.socket_id.parse()?, &user_data);
    let data = json!({ "auth": format!("{KEY}:{signature}"), "user_data": user_data });
    client
        .send(&json!({ "event": "pusher:signin", "data": data }))
        .await?;
    ensure!(client.frame().await?["event"] == "pusher:signin_success");
    Ok(client)
}

async fn subscribe_wrongly(client: &mut Pusher, channel: &str) -> Result<()> {
    let data = json!({ "channel": channel, "auth": format!("{KEY}:{}", "feed".repeat(16)) });
    client
        .send(&json!({ "event": "pusher:subscribe", "data": data }))
        .await?;
    ensure!(client.frame().await?["event"] == "pusher:subscription_error");
    Ok(())
}

#[tokio::test]
async fn any_process_gives_each_of_the_seven_answers() -> Result<()> {
    let folder = Folder::new()?;
    let (mut cluster, operators) = start(&folder, &[]).await?;
    let (g1, g2) = (cluster.gateway("g1"), cluster.gateway("g2"));
    let mut client = sign_in(g2, "42").await?;
    publish(g1, "news", "early", "1").await?;
    client.subscribe("news").await?;
    subscribe_wrongly(&mut client, "private-orders").await?;
    let mut rude = Member::join(&g1.clients, "presence-room", "7")
        .await?
        .client;
    rude.subscribe("news").await?;
    publish(g1, "news", "both", "2").await?;
    assert_eq!(
        (
            rude.frame().await?["event"].take(),
            client.frame().await?["event"].take()
        ),
        (json!("both"), json!("both"))
    );
    // The gateway may close before all of it is sent.
    let _ = rude.send_text(&"x".repeat(2 << 20)).await;
    operators[0]
        .sees(
            "inspect/user?app=app-id&id=7",
            json!({ "events": [{ "kind": "close" }] }),
        )
        .await?;
    for channel in ["news", "private-orders"] {
        publish(g1, channel, "late", "3").await?;
    }
    let now = proto::time::UnixTime::now().millis();
    for operator in &operators {
        for (query, verdict, words) in [
            ("user=42&channel=quiet", "never_published", "quiet"),
            ("user=42&channel=news&position=4", "never_published", "-3"),
            ("user=9&channel=news", "not_connected", "user 9"),
            (
                "user=42&channel=news&position=1",
                "not_subscribed",
                "1 connection",
            ),
            (
                &format!("user=42&channel=private-orders&at={now}"),
                "refused",
                "bad_signature",
            ),
            ("user=7&channel=news", "cut_off", "frame_too_large"),
            ("user=7&channel=news&position=2", "written", "at g1"),
            (
                &format!("connection={}&channel=news", client.socket_id),
                "written",
                "at g2",
            ),
        ] {
            operator.explains(query, verdict, words).await?;
        }
    }
    g2.signal(Signal::STOP)?;
    operators[1]
        .sees(
            "inspect/user?app=app-id&id=42",
            json!({ "connections": [], "unanswered": [{ "name": "g2" }] }),
        )
        .await?;
    cluster.kill_gateway("g2").await?;
    operators[0]
        .explains("user=42&channel=news", "unknown", "g2")
        .await?;
    cluster.add_gateway("g2", &[]).await?;
    cluster.ready().await;
    for operator in &operators {
        operator
            .explains("user=42&channel=news", "unknown", "g2")
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn traces_and_errors_cover_the_cluster_and_respect_scopes() -> Result<()> {
    let (folder, endpoint) = (Folder::new()?, Receiver::start(Behaviour::default()).await?);
    let (cluster, [node, gateway]) = start(&folder, &[&endpoint.url]).await?;
    let (g1, g2) = (cluster.gateway("g1"), cluster.gateway("g2"));
    let viewer = Operator(node.0.clone(), VIEWER);
    let mut of_user = gateway.trace("app=app-id&user=user-42").await?;
    let mut of_channel = viewer.trace("app=app-id&channel=presence-room").await?;
    let mut other = sign_in(g1, "other").await?;
    subscribe_wrongly(&mut other, "private-a").await?;
    let mut client = Member::enter(sign_in(g2, "user-42").await?, "presence-room", "user-42")
        .await?
        .client;
    subscribe_wrongly(&mut client, "private-a").await?;
    publish(g1, "presence-room", "e", "confidential").await?;
    client.frame().await?;
    let connection = format!("inspect/connection?id={}", client.socket_id);
    let open = json!({ "gateway": "g2", "library": "test", "address": "127.0.0.1", "users": ["user-42"], "can_resume": false });
    node.sees(&connection, json!({ "connections": [open] }))
        .await?;
    let mut shown = vec![
        viewer
            .sees(
                &connection,
                json!({ "connections": [{ "protocol": "pusher" }] }),
            )
            .await?,
    ];
    drop(client);
    let kinds = ["connect", "identify", "subscribe", "refusal", "close"];
    of_user
        .shows(kinds.map(|kind| json!({ "kind": kind })).into())
        .await?;
    of_channel.shows(json!([{ "kind": "publication", "process": "g1" }, { "kind": "delivery", "count": 1 }, { "kind": "webhook" }, { "kind": "close" }])).await?;
    of_user
        .shows(json!([
            { "kind": "delivery", "reason": "written", "data": "confidential" },
            { "kind": "webhook", "process": "n1", "event": "member_added", "reason": "delivered" },
        ]))
        .await?;
    assert!(
        of_user
            .events
            .iter()
            .all(|event| event["users"] == json!(["user-42"]))
    );

    Pusher::open(g2, "/app/wrong-key?protocol=7").await?;
    request(&g2.clients, "POST", "/apps/app-id/events", "", "").await?;
    let groups = json!({ "groups": [
        { "reason": "bad_signature", "count": 2, "examples": [{ "process": "g1" }, { "process": "g2" }] },
        { "app": null, "operation": "connect", "reason": "unknown_app" },
        { "app": "app-id", "operation": "publish", "reason": "missing_signature" },
    ] });
    let errors = gateway
        .sees("inspect/errors", groups.clone())
        .await?
        .to_string();
    assert!(
        !errors.contains("feedfeed") && !errors.contains("client_gone"),
        "{errors}"
    );
    shown.push(viewer.sees("inspect/errors", groups).await?);
    shown.push(
        viewer
            .sees(&connection, json!({ "events": [{ "kind": "close" }] }))
            .await?,
    );
    let shown = json!([shown, of_channel.events]).to_string();
    for hidden in ["user-42", "127.0.0.1", "confidential"] {
        assert!(!shown.contains(hidden), "{hidden} in {shown}");
    }
    for (operator, path, status) in [
        (&viewer, "inspect/user?app=app-id&id=1", 403),
        (&viewer, "trace?app=app-id&user=1", 403),
        (&viewer, "inspect/subscribers?app=app-id&channel=%231", 403),
        (&viewer, "explain?app=app-id&channel=a&user=1", 403),
        (&node, "trace?all=true", 403),
        (&node, "trace?app=app-id", 400),
        (&node, "trace?connection=1.2&cursor=x", 400),
        (&node, "inspect/connection?id=x", 400),
        (&node, "explain?app=app-id&channel=a&user=1&position=0", 400),
        (
            &node,
            "explain?app=app-id&channel=a&user=1&position=1&at=1&within_s=1",
            400,
        ),
        (&node, "inspect/user?app=typo&id=1", 404),
        (&gateway, "explain?app=typo&channel=a&user=1", 404),
    ] {
        assert_eq!(operator.request(path).await?.status, status, "{path}");
    }
    Ok(())
}

#[tokio::test]
async fn a_slow_client_lags_first_and_its_record_matches_what_it_has_read() -> Result<()> {
    let server = Dev::start_configured("outbox_age_max_s = 600\n", &[]).await?;
    let operator = Operator::at(&server.admin);
    let mut client = sign_in(&server, "42").await?;
    client.subscribe("news").await?;
    let (data, mut has_lagged) = ("x".repeat(90_000), false);
    for _ in 0..500 {
        publish(&server, "news", "e", &data).await?;
        let lagging = operator.request("inspect/lagging").await?.json();
        let lags = contains(
            &lagging,
            &json!({ "connections": [{ "users": ["42"], "is_lagging": true }] }),
        );
        has_lagged |= lags;
        if !lags
            && operator
                .request("inspect/errors")
                .await?
                .body
                .contains("slow_consumer")
        {
            break;
        }
    }
    assert!(has_lagged);
    let mut read = 0;
    while client.frame().await?["event"] == "e" {
        read += 1;
    }
    // A frame that was begun before the cut is completed after it.
    for (offset, verdict, words) in [
        (read - 1, "written", "socket"),
        (read + 1, "cut_off", "slow_consumer"),
    ] {
        operator
            .explains(
                &format!("user=42&channel=news&position={offset}"),
                verdict,
                words,
            )
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_flood_of_refusals_is_counted_and_displaces_no_other_error() -> Result<()> {
    let server = Dev::start().await?;
    let operator = Operator::at(&server.admin);
    let mut client = sign_in(&server, "42").await?;
    subscribe_wrongly(&mut client, "private-a").await?;
    let mut trace = operator.trace("all=true").await?;
    let invalid = json!({ "event": "pusher:subscribe", "data": { "channel": "!".repeat(500) } });
    let mut ids = Vec::new();
    for _ in 0..10 {
        let mut flooder = Pusher::connect(&server).await?;
        for _ in 0..500 {
            flooder.send(&invalid).await?;
            flooder.text().await?;
        }
        trace.poll().await?;
        ids.push(flooder.socket_id);
    }
    let refusals = trace
        .events
        .iter()
        .filter(|event| event["kind"] == "refusal");
    assert!(trace.left_out > 0);
    assert_eq!(refusals.count() as u64 + trace.left_out, 5_000);
    let groups = json!([{ "reason": "invalid_channel", "count": 5_000 }, { "reason": "bad_signature", "examples": [{ "users": ["42"] }] }]);
    operator
        .sees("inspect/errors", json!({ "groups": groups }))
        .await?;
    let first = operator
        .sees(
            &format!("inspect/connection?id={}", ids[0]),
            json!({ "events": [{ "kind": "close" }] }),
        )
        .await?;
    assert!(
        !first.to_string().contains("refusal"),
        "the oldest of the flood are dropped"
    );
    for (channel, verdict, words) in [
        ("private-a", "refused", "bad_signature"),
        ("b", "unknown", "record"),
    ] {
        publish(&server, channel, "e", "x").await?;
        operator
            .explains(&format!("user=42&channel={channel}"), verdict, words)
            .await?;
    }
    Ok(())
}

#[tokio::test]
async fn gateways_of_the_earlier_version_answer_the_console() -> Result<()> {
    if older_or_skip().is_none() {
        return Ok(());
    }
    let mut cluster = Cluster::start_older().await?;
    cluster.add_gateway("g3", &[]).await?;
    cluster.ready().await;
    let (old, new) = (cluster.gateway("g1"), cluster.gateway("g3"));
    let mut client = Pusher::connect(old).await?;
    client.subscribe("news").await?;
    for path in [
        "inspect/errors",
        "trace?app=app-id&channel=news",
        "explain?app=app-id&channel=news&connection=1.2",
    ] {
        eventually(path, async || {
            let answer = cluster_tests::client::get(&new.admin, &format!("/admin/{path}"))
                .await
                .ok()?;
            (answer.json()["unanswered"] == json!([])).then_some(())
        })
        .await;
    }
    publish(new, "news", "e", "x").await?;
    assert_eq!(client.frame().await?["event"], "e");
    Ok(())
}
