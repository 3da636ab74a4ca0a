//! Gateways whose nodes were replaced, or whose bus is away, slow or narrow.

use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use cluster_tests::client::{EventStream, Pusher, post_event, post_event_to, publish, request};
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::NatsServer;
use cluster_tests::proxy::{Direction, TcpProxy};
use cluster_tests::{SETTLES, eventually_within, lasts};
use serde_json::json;

use crate::configuration::stored_apps::{ADMITTED, admin, greeted};
use crate::observation::node_conditions::{status_drops, status_says};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

async fn start_nodes(cluster: &mut Cluster) -> Result<()> {
    for name in NODES {
        cluster.add_node(name, &[]).await?;
    }
    Ok(())
}

async fn kill_nodes(cluster: &mut Cluster) -> Result<()> {
    for name in NODES {
        cluster.kill_node(name).await?;
    }
    Ok(())
}

/// Three nodes and a gateway that keeps its address.
async fn with_fixed_gateway() -> Result<Cluster> {
    let mut cluster = Cluster::empty(&NODES).await?;
    cluster.keep_place("g1")?;
    start_nodes(&mut cluster).await?;
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    Ok(cluster)
}

/// The gateway disconnects its client, and then serves all shards.
async fn starts_again(cluster: &Cluster, mut client: Pusher, why: &str) -> Result<()> {
    let gateway = cluster.gateway("g1");
    let is_logged = async || gateway.log().contains(why).then_some(());
    eventually_within(SETTLES, why, is_logged).await;
    // Libraries reconnect at once after this code.
    assert_eq!(client.frame().await?["data"]["code"], 4200);
    let connect = async || Pusher::connect(gateway).await.ok();
    let mut client = eventually_within(SETTLES, "it accepts clients", connect).await;
    for channel in (0..20).map(|number| format!("room-{number}")) {
        client.subscribe(&channel).await?;
        publish(gateway, &channel, "e", "again").await?;
        assert_eq!(client.frame().await?["data"], "again");
    }
    status_says(&cluster.node("n1").admin, &["revocations, blocks", why]).await;
    Ok(())
}

#[tokio::test]
async fn a_gateway_serves_nodes_that_were_founded_again() -> Result<()> {
    let mut cluster = with_fixed_gateway().await?;
    let client = Pusher::connect(cluster.gateway("g1")).await?;
    kill_nodes(&mut cluster).await?;
    for name in NODES {
        fs::remove_dir_all(cluster.data(name))?;
    }
    start_nodes(&mut cluster).await?;
    starts_again(&cluster, client, "have founded a new cluster").await
}

#[tokio::test]
async fn a_gateway_serves_nodes_that_were_restored_from_snapshots() -> Result<()> {
    let mut cluster = with_fixed_gateway().await?;
    let mut client = Pusher::connect(cluster.gateway("g1")).await?;
    let places = NODES.map(|name| (cluster.data(name), cluster.data(&format!("{name}-old"))));
    for round in 0..3 {
        kill_nodes(&mut cluster).await?;
        for (data, snapshot) in places.iter().filter(|_| round == 0) {
            let copied = Command::new("cp")
                .arg("-a")
                .args([data, snapshot])
                .status()?;
            ensure!(copied.success());
        }
        start_nodes(&mut cluster).await?;
        cluster.ready().await;
        cluster.protected().await;
    }
    // Ordinary restarts disconnect no client.
    client.subscribe("room").await?;
    kill_nodes(&mut cluster).await?;
    for (data, snapshot) in places {
        fs::remove_dir_all(&data)?;
        fs::rename(snapshot, data)?;
    }
    start_nodes(&mut cluster).await?;
    starts_again(&cluster, client, "have returned to an earlier state").await
}

#[tokio::test]
async fn a_gateway_without_the_bus_stays_in_status_and_closes_clients_only_on_request() -> Result<()>
{
    let mut cluster = Cluster::empty(&["n1"]).await?;
    let proxy = TcpProxy::start(&cluster.nats.address()).await?;
    cluster.add_node("n1", &[]).await?;
    cluster.add_gateway("g1", &[]).await?;
    for (name, arguments) in [
        ("keeps", &[][..]),
        ("closes", &["--close-without-bus-s", "2"]),
    ] {
        cluster.reach_bus_by(name, proxy.address());
        cluster.add_gateway(name, arguments).await?;
    }
    cluster.ready().await;
    let mut streams = Vec::new();
    for name in ["keeps", "closes"] {
        let mut stream = EventStream::open(cluster.gateway(name), "channel=room", "").await?;
        stream.block().await?;
        streams.push(stream);
    }
    let mut plain = Pusher::connect(cluster.gateway("closes")).await?;
    plain.subscribe("room").await?;
    // Gateways report their clients every ten seconds at most.
    lasts(Duration::from_secs(11)).await;

    proxy.refuse();
    assert!(streams[1].block().await?.starts_with("id: "));
    let closed = streams[1].block().await.expect_err("it ends");
    assert!(closed.to_string().contains("ended"), "{closed:#}");
    let admin = &cluster.node("n1").admin;
    lasts(Duration::from_secs(22)).await;
    status_says(admin, &["keeps", "fell silent", "with 3 clients"]).await;

    proxy.heal();
    status_drops(admin, "fell silent").await;
    publish(cluster.gateway("g1"), "room", "e", "back").await?;
    assert!(streams[0].block().await?.contains("data: back"));
    assert_eq!(plain.frame().await?["data"], "back");
    Ok(())
}

#[tokio::test]
async fn status_names_a_node_with_a_slow_way_to_the_bus() -> Result<()> {
    let mut cluster = Cluster::empty(&NODES).await?;
    let proxy = TcpProxy::start(&cluster.nats.address()).await?;
    cluster.reach_bus_by("n2", proxy.address());
    cluster.add_all().await?;
    cluster.ready().await;
    cluster.protected().await;
    proxy.delay(Direction::Both, Duration::from_millis(300));
    let admin = &cluster.node("n1").admin;
    status_says(admin, &["A node answers slowly (n2"]).await;
    proxy.heal();
    status_drops(admin, "answers slowly").await;
    Ok(())
}

#[tokio::test]
async fn a_batch_that_has_timed_out_publishes_nothing_more() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    let gateway = cluster.gateway("g1");
    let mut client = Pusher::connect(gateway).await?;
    client.subscribe("room-2").await?;
    let command = |n| json!({ "publish": { "channel": format!("room-{n}"), "data": "old" } });
    let batch = json!({ "commands": Vec::from_iter((0..3).map(command)) }).to_string();
    let (path, key) = ("/apps/app-id/api/batch", "x-api-key: app-secret\r\n");
    cluster.nats.pause()?;
    let answer = request(&gateway.clients, "POST", path, key, &batch).await?;
    cluster.nats.resume()?;
    let counts = ["unknown_outcome", "unavailable"].map(|code| answer.body.matches(code).count());
    assert_eq!(counts, [1, 2], "{answer:?}");
    let event = json!({ "name": "e", "channel": "room-2", "data": "new" });
    let succeeds = async || {
        post_event(gateway, &event)
            .await
            .ok()
            .filter(|it| it.status == 200)
    };
    eventually_within(SETTLES, "a publish succeeds", succeeds).await;
    assert_eq!(client.frame().await?["data"], "new");
    Ok(())
}

#[tokio::test]
async fn a_large_stored_app_fits_the_smallest_max_payload() -> Result<()> {
    let nats = NatsServer::start_with("max_payload: 16384").await?;
    let mut cluster = Cluster::on(nats, &["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    cluster.add_gateways_of("", &["g1"]).await?;
    let origins = (0..100).map(|n| format!("https://{}.{n}.example", "a".repeat(60)));
    let origins = format!("allowed_origins={}", json!(Vec::from_iter(origins)));
    for id in ["a", "b", "c", "d"] {
        let add = [
            "apps",
            "add",
            id,
            &format!("key=key-{id}"),
            "secret=s",
            &origins,
        ];
        admin(&cluster.node("n1").admin, &add).await?;
    }
    // A gateway that starts needs all apps at once.
    cluster.add_gateways_of("", &["g2"]).await?;
    for name in ["g1", "g2"] {
        greeted(cluster.gateway(name), "key-d", ADMITTED).await;
    }
    Ok(())
}

#[tokio::test]
async fn messages_fit_a_small_max_payload() -> Result<()> {
    let nats = NatsServer::start_with("max_payload: 65536").await?;
    let cluster = Cluster::start_on(nats).await?;
    serves_within_64_kib(&cluster).await?;
    let large = json!({ "name": "e", "channel": "room", "data": "x".repeat(70_000) });
    let refused = post_event(cluster.gateway("g1"), &large).await?;
    assert_eq!((refused.status, refused.code()), (413, "too_large".into()));
    assert!(refused.body.contains("max_payload"), "{refused:?}");
    Ok(())
}

fn account_with(max_payload: usize) -> String {
    format!(
        "accounts {{ A {{ users: [{{ user: u, password: p }}], \
         limits {{ max_payload: {max_payload} }} }} }}\nno_auth_user: u"
    )
}

#[tokio::test]
async fn the_max_payload_of_an_account_is_known_from_the_login() -> Result<()> {
    let cluster = Cluster::start_on(NatsServer::start_with(&account_with(65_536)).await?).await?;
    serves_within_64_kib(&cluster).await?;
    status_says(&cluster.node("n1").admin, &["it accepts 65536 bytes"]).await;
    Ok(())
}

#[tokio::test]
async fn the_max_payload_of_an_account_is_noticed() -> Result<()> {
    let cluster = Cluster::start_on(NatsServer::start_with(&account_with(1 << 20)).await?).await?;
    cluster.nats.reload(&account_with(65_536)).await?;
    serves_within_64_kib(&cluster).await?;
    status_says(
        &cluster.node("n1").admin,
        &["the account or user has a lower max_payload"],
    )
    .await;
    Ok(())
}

async fn serves_within_64_kib(cluster: &Cluster) -> Result<()> {
    let (from, to) = (cluster.gateway("g1"), cluster.gateway("g2"));
    let mut stream = EventStream::open(to, "channel=room", "").await?;
    let cursor = stream.block().await?.trim().replace("id: ", "");
    let data = |number: usize| format!("{number}{}", "x".repeat(4_000));
    for number in 0..40 {
        publish(from, "room", "e", &data(number)).await?;
    }
    let query = format!("channel=room&last_event_id={cursor}");
    for mut stream in [stream, EventStream::open(from, &query, "").await?] {
        let mut number = 0;
        while number < 40 {
            let block = stream.block().await?;
            if block.contains("data: ") {
                assert!(block.contains(&data(number)), "{number}: {block:.80}");
                number += 1;
            }
        }
    }
    // One request has more than a message can hold.
    let channels = Vec::from_iter((0..100).map(|number| format!("room-{number}")));
    let wide = json!({ "name": "e", "channels": channels, "data": data(0) });
    assert_eq!(post_event_to(&from.clients, &wide).await?.status, 200);
    cluster.ready().await;
    Ok(())
}
