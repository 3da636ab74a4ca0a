//! One channel as a room: a list with few places, visits beside messages, and members that return.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, KEY, Pusher, SECRET, get, publish, signed_query};
use cluster_tests::cluster::Cluster;
use cluster_tests::member::{Member, ask_to_enter};
use cluster_tests::process::Dev;
use cluster_tests::proxy::TcpProxy;
use cluster_tests::{eventually_within, pace};
use futures_util::future::try_join_all;
use proto::app::Secret;
use proto::time::UnixTime;
use serde_json::{Value, json};

pub(crate) const ROOM: &str = "presence-room";
const APP: &str = r#"
[[apps]]
id = "app-id"
key = "app-key"
secret = "app-secret"
client_events = true
client_events_per_s = 0
transient_events = ["client-typing*"]
"#;

/// Three nodes and two gateways, with further keys for the app.
pub(crate) async fn start(keys: &str) -> Result<Cluster> {
    let names = ["n1", "n2", "n3"];
    let mut cluster = Cluster::empty(&names).await?;
    for name in names {
        cluster.add_node(name, &[]).await?;
    }
    cluster
        .add_gateways_of(&format!("{APP}{keys}"), &["g1", "g2"])
        .await?;
    Ok(cluster)
}

async fn kill_owner(cluster: &mut Cluster) -> Result<()> {
    cluster.protected().await;
    let channel = Cluster::inspect_channel(&cluster.gateway("g1").admin, ROOM).await?;
    let owner = channel["owner"]["id"]
        .as_str()
        .context("an owner")?
        .to_owned();
    cluster.kill_node(&owner).await
}

fn token(user: &str, info: &str) -> String {
    let claims = json!({ "sub": user, "info": info, "exp": u32::MAX, "subscribe": [ROOM] });
    let header = json!({ "alg": "HS256", "kid": KEY });
    gateway_core::token::sign(&Secret::new(SECRET), &header, &claims)
}

/// Subscribes a Centrifuge client to the room, and to its joins unless the wish declines them. Returns
/// the reply too.
pub(crate) async fn centrifuge(
    gateway: &Dev,
    user: &str,
    mut wish: Value,
) -> Result<(Pusher, Value)> {
    let mut client = Pusher::open(gateway, &format!("/app/{KEY}/connection/websocket")).await?;
    ask(
        &mut client,
        "connect",
        json!({ "token": token(user, &"i".repeat(90)) }),
    )
    .await?;
    (wish["channel"], wish["join_leave"]) = (json!(ROOM), json!(wish["join_leave"] != false));
    let reply = ask(&mut client, "subscribe", wish).await?;
    Ok((client, reply))
}

/// The result of a Centrifuge command. Pushes before it are skipped.
async fn ask(client: &mut Pusher, method: &str, request: Value) -> Result<Value> {
    client.send(&json!({ "id": 1, method: request })).await?;
    let reply = next(client, "/id").await?;
    reply
        .get(method)
        .cloned()
        .with_context(|| reply.to_string())
}

/// The next frame that has something at this JSON pointer.
pub(crate) async fn next(client: &mut Pusher, pointer: &str) -> Result<Value> {
    for _ in 0..100_000 {
        let frame = client.frame().await?;
        if frame.pointer(pointer).is_some() {
            return Ok(frame);
        }
    }
    anyhow::bail!("no frame has {pointer}")
}

/// The `data` of the next Pusher event with this ending. Only counts may come before it.
async fn event(client: &mut Pusher, name: &str) -> Result<Value> {
    for _ in 0..100 {
        let frame = client.frame().await?;
        let event = frame["event"].as_str().context("an event")?;
        if event.ends_with(name) {
            return Ok(serde_json::from_str(
                frame["data"].as_str().context("data")?,
            )?);
        }
        anyhow::ensure!(
            event.ends_with("subscription_count"),
            "{frame} before {name}"
        );
    }
    anyhow::bail!("no {name}")
}

/// What the backend learns at a path below the room's.
#[expect(clippy::disallowed_methods, reason = "shell: dates a request")]
pub(super) async fn of_backend(gateway: &Dev, path: &str) -> Option<Value> {
    let path = format!("/apps/app-id/channels/{path}");
    let query = signed_query("GET", &path, "", SECRET, UnixTime::now());
    Some(
        get(&gateway.clients, &format!("{path}?{query}"))
            .await
            .ok()?
            .json(),
    )
}

pub(crate) async fn counts(client: &mut Pusher, expected: u32) -> Result<()> {
    for _ in 0..100 {
        let stats = ask(client, "presence_stats", json!({ "channel": ROOM })).await;
        if stats.is_ok_and(|it| it == json!({ "num_clients": expected, "num_users": expected })) {
            return Ok(());
        }
        pace(Duration::from_millis(100)).await;
    }
    anyhow::bail!("the room never has {expected} members")
}

#[tokio::test]
async fn a_full_list_counts_further_members_in_every_protocol() -> Result<()> {
    let mut cluster = start("listed_max = 2").await?;
    let (g1, g2) = (cluster.gateway("g1"), cluster.gateway("g2"));
    let mut ann = Member::join(&g1.clients, ROOM, "ann").await?.client;
    let (mut bob, _) = centrifuge(g2, "bob", json!({})).await?;
    assert_eq!(event(&mut ann, "member_added").await?["user_id"], "bob");
    let mut cy = Member::join(&g2.clients, ROOM, "cy").await?.client;
    let (mut dee, _) = centrifuge(g1, "dee", json!({})).await?;
    let query = format!("channel={ROOM}&token={}", token("eve", ""));
    let mut eve = EventStream::open(g2, &query, "").await?;
    for client in [&mut ann, &mut cy] {
        while event(client, "subscription_count").await?["subscription_count"] != 5 {}
    }
    while !eve.block().await?.contains(r#""count":5"#) {}
    counts(&mut bob, 5).await?;
    let users = json!({ "complete": false, "users": [{ "id": "ann" }, { "id": "bob" }] });
    assert_eq!(of_backend(g1, &format!("{ROOM}/users")).await, Some(users));
    let shown = Cluster::inspect_channel(&g1.admin, ROOM).await?;
    assert_eq!(shown["members"], json!({ "listed": 2, "counted": 3 }));

    // A further page of a listed user needs no place, and a counted Centrifuge client takes a free one.
    let page = Member::join(&g2.clients, ROOM, "ann").await?;
    assert_eq!(page.users, ["ann".into(), "bob".into()].into());
    ask(&mut bob, "unsubscribe", json!({ "channel": ROOM })).await?;
    assert_eq!(event(&mut ann, "member_removed").await?["user_id"], "bob");
    assert_eq!(event(&mut ann, "member_added").await?["user_id"], "dee");
    assert_eq!(dee.frame().await?["push"]["join"]["info"]["user"], "dee");
    let leave = json!({ "event": "pusher:unsubscribe", "data": { "channel": ROOM } });
    let mut page = page.client;
    page.send(&leave).await?;

    kill_owner(&mut cluster).await?;
    counts(&mut dee, 4).await?;
    publish(cluster.gateway("g1"), ROOM, "goal", "1").await?;
    for client in [&mut ann, &mut cy] {
        assert_eq!(event(client, "goal").await?, 1);
    }
    assert_eq!(next(&mut dee, "/push/pub").await?["push"]["pub"]["data"], 1);
    while !eve.block().await?.contains("event: goal") {}
    Ok(())
}

#[tokio::test]
async fn a_longer_list_takes_counted_members_and_no_list_ends_streams() -> Result<()> {
    let cluster = start("listed_max = 1").await?;
    let gateway = cluster.gateway("g1");
    let mut ann = Member::join(&gateway.clients, ROOM, "ann").await?.client;
    let (mut bob, begun) = centrifuge(gateway, "bob", json!({})).await?;
    ask(&mut bob, "presence", json!({ "channel": ROOM })).await?;
    let query = format!("channel={ROOM}&token={}", token("eve", ""));
    let mut eve = EventStream::open(gateway, &query, "").await?;
    while !eve.block().await?.contains("dunlin:count") {}

    cluster.set_apps(APP)?;
    assert_eq!(event(&mut ann, "member_added").await?["user_id"], "bob");
    // It has read a list without its changes, so it must subscribe again. It keeps its place meanwhile.
    assert_eq!(bob.frame().await?["push"]["unsubscribe"]["code"], 2_500);
    publish(gateway, ROOM, "goal", "1").await?;
    let (epoch, offset) = (&begun["epoch"], &begun["offset"]);
    let wish = json!({ "channel": ROOM, "recover": true, "epoch": epoch, "offset": offset });
    let reply = ask(&mut bob, "subscribe", wish).await?;
    assert_eq!(reply["publications"][0]["data"], 1, "{reply}");
    assert_eq!(event(&mut ann, "goal").await?, 1);
    counts(&mut bob, 2).await
}

#[tokio::test]
async fn visits_and_typing_cost_no_message_and_are_not_replayed() -> Result<()> {
    let mut cluster = start("").await?;
    let gateway = cluster.gateway("g1");
    let (_, begun) = centrifuge(gateway, "ann", json!({})).await?;
    for number in 0..50 {
        publish(gateway, ROOM, "said", &number.to_string()).await?;
    }
    // Their joins and leaves exceed both the repair log and what a history keeps of them.
    let leave = json!({ "event": "pusher:unsubscribe", "data": { "channel": ROOM } });
    let visit = async |number| {
        let user =
            json!({ "user_id": format!("visitor {number}"), "user_info": "i".repeat(2_000) });
        for _ in 0..5 {
            let mut visitor = Pusher::connect(gateway).await?;
            for _ in 0..25 {
                ask_to_enter(&mut visitor, ROOM, &user).await?;
                while next(&mut visitor, "/event").await?["event"]
                    != "pusher_internal:subscription_succeeded"
                {}
                let typing = json!({ "event": "client-typing", "channel": ROOM, "data": {} });
                visitor.send(&typing).await?;
                visitor.send(&leave).await?;
            }
        }
        anyhow::Ok(())
    };
    try_join_all((0..10).map(visit)).await?;
    kill_owner(&mut cluster).await?;
    let gateway = cluster.gateway("g2");
    publish(gateway, ROOM, "said", "50").await?;
    let wish = json!({ "recover": true, "epoch": begun["epoch"], "offset": begun["offset"] });
    let (mut ann, reply) = centrifuge(gateway, "ann", wish).await?;
    assert_eq!(reply["recovered"], true);
    let said = reply["publications"].as_array().context("publications")?;
    assert!(
        said.iter()
            .map(|it| it["data"].as_u64())
            .eq((0..=50).map(Some)),
        "{said:?}"
    );
    publish(gateway, ROOM, "said", "51").await?;
    for _ in 0..3 {
        let push = ann.frame().await?["push"].take();
        assert!(!push.to_string().contains("visitor"), "{push}");
        if push["pub"]["data"] == 51 {
            return Ok(());
        }
    }
    anyhow::bail!("the last message has not arrived")
}

#[tokio::test]
async fn members_that_ask_for_the_list_at_once_share_the_answer() -> Result<()> {
    const MEMBERS: usize = 200;
    let mut cluster = Cluster::empty(&["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    let bus = TcpProxy::start(&cluster.nats.address()).await?;
    cluster.reach_bus_by("g1", bus.address());
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    let mut members = Vec::new();
    for number in 0..MEMBERS {
        members.push(
            centrifuge(cluster.gateway("g1"), &number.to_string(), json!({}))
                .await?
                .0,
        );
    }
    let before = bus.bytes_to_clients();
    let asking = members
        .iter_mut()
        .map(|it| ask(it, "presence", json!({ "channel": ROOM })));
    for answer in try_join_all(asking).await? {
        assert_eq!(
            answer["presence"].as_object().map(|all| all.len()),
            Some(MEMBERS)
        );
    }
    let lists = (bus.bytes_to_clients() - before) / (MEMBERS * 100);
    assert!(lists < MEMBERS / 4, "the bus has carried {lists} lists");
    Ok(())
}

#[tokio::test]
async fn a_member_that_reloads_stays_and_the_list_has_its_new_info() -> Result<()> {
    let gateway = Dev::start().await?;
    let join = async |name: &str, info: &str| {
        let mut client = Pusher::connect(&gateway).await?;
        ask_to_enter(
            &mut client,
            ROOM,
            &json!({ "user_id": name, "user_info": info }),
        )
        .await?;
        let list = event(&mut client, "subscription_succeeded").await?;
        anyhow::Ok((client, list["presence"]["hash"]["ann"].clone()))
    };
    let before = join("ann", "Ann").await?;
    let (mut bob, _) = join("bob", "").await?;
    drop(before);
    pace(Duration::from_millis(1_500)).await;
    let (_page, info) = join("ann", "Anna").await?;
    assert_eq!(info, "Anna");
    let (mut tab, _) = join("ann", "Annie").await?;
    tab.send(&json!({ "event": "pusher:unsubscribe", "data": { "channel": ROOM } }))
        .await?;
    pace(Duration::from_secs(2)).await;
    assert_eq!(join("cy", "").await?.1, "Anna");
    assert_eq!(event(&mut bob, "member_added").await?["user_id"], "cy");
    Ok(())
}

#[tokio::test]
async fn a_channel_is_unoccupied_before_its_gateway_has_left_it() -> Result<()> {
    let gateway = Dev::start().await?;
    for _ in 0..2 {
        let mut client = Pusher::connect(&gateway).await?;
        client.subscribe("news").await?;
        assert_eq!(
            of_backend(&gateway, "news").await.context("an answer")?["occupied"],
            true
        );
        drop(client);
        let is_empty =
            async || (of_backend(&gateway, "news").await?["occupied"] == false).then_some(());
        eventually_within(Duration::from_secs(3), "the channel is empty", is_empty).await;
    }
    Ok(())
}
