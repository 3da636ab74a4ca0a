//! What `dunlin status` says about gateways, and about the requests that they refuse.

#![expect(
    clippy::disallowed_methods,
    reason = "shell: signs by the clock, and publishes in a task"
)]

use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::{
    Pusher, get, metric_at, post_event_to, publish, request, signed_query,
};
use cluster_tests::cluster::Cluster;
use cluster_tests::process::{Dev, run};
use cluster_tests::traffic::Publisher;
use cluster_tests::{eventually, pace, referee};
use proto::time::UnixTime;
use serde_json::{Value, json};
use tokio::time::Instant;

const EVENTS: &str = "/apps/app-id/events";

/// Waits until status exits with this code and contains this text. Returns all of it.
async fn says(admin: &str, code: i32, text: &str) -> String {
    eventually(text, async || {
        let status = run(["status", "--admin", admin]).await.ok()?;
        println!("{}", status.stdout);
        (status.status.code() == Some(code) && status.stdout.contains(text))
            .then_some(status.stdout)
    })
    .await
}

/// Waits for an event that begins with this text. Returns all of it.
async fn event(admin: &str, text: &str) -> String {
    eventually(text, async || {
        let overview = get(admin, "/admin/overview").await.ok()?.json();
        let told = |event: &Value| {
            Some(format!(
                "{} {}",
                event["text"].as_str()?,
                event["more"].as_str()?
            ))
        };
        let mut events = overview["events"].as_array()?.iter().filter_map(told);
        events.find(|event| event.starts_with(text))
    })
    .await
}

/// Clients that cannot resume, and one that can. Returns when the nodes know of them.
async fn clients(gateway: &Dev, plain: usize) -> Result<Vec<Pusher>> {
    let mut clients = vec![Pusher::connect(gateway).await?];
    let data = json!({ "channel": "news", "recover": true });
    clients[0]
        .send(&json!({ "event": "pusher:subscribe", "data": data }))
        .await?;
    clients[0].frame().await?;
    for _ in 0..plain {
        let mut client = Pusher::connect(gateway).await?;
        client.subscribe("news").await?;
        clients.push(client);
    }
    cluster_tests::lasts(Duration::from_secs(2)).await;
    Ok(clients)
}

#[tokio::test]
async fn starts_stops_and_crashes_of_gateways_are_reported_with_their_losses() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    let admin = cluster.node("n1").admin.clone();
    cluster.add_gateway("g3", &[]).await?;
    event(&admin, "Gateway g3 was added.").await;
    let _stopped = clients(cluster.gateway("g3"), 2).await?;
    cluster
        .gateways
        .remove("g3")
        .expect("it runs")
        .terminate()
        .await?;
    let stopped = event(&admin, "Gateway g3 was stopped.").await;
    assert!(
        stopped.ends_with("It had 3 clients, of which 2 cannot resume."),
        "{stopped}"
    );
    let status = says(&admin, 0, "Nothing needs attention.").await;
    assert!(
        status.contains("2 clients may have missed messages at the stop of g3"),
        "{status}"
    );

    let _killed = clients(cluster.gateway("g1"), 10).await?;
    cluster.kill_gateway("g1").await?;
    event(&admin, "Gateway g1 crashed or lost NATS.").await;
    says(&admin, 1, "g1 fell silent").await;
    cluster.add_gateway("g1", &[]).await?;
    for admin in [&admin, &cluster.gateway("g2").admin] {
        let status = says(
            admin,
            0,
            "10 clients may have missed messages at the failure of g1",
        )
        .await;
        assert!(status.starts_with("10 clients may have"), "{status}");
    }
    let missed = get(&admin, "/admin/overview").await?.json()["missed"]["now"].clone();
    assert_eq!(missed, 12);
    let log = cluster.node("n1").log();
    let warnings = Vec::from_iter(
        log.lines()
            .filter(|line| line.contains("declared dead and")),
    );
    assert!(
        matches!(warnings[..], [only] if only.contains("WARN") && only.contains("g1")),
        "{warnings:?}"
    );
    Ok(())
}

/// With `TESTED_BINARY` of a release whose status ignores gateways, the referee fails this test.
#[tokio::test]
async fn a_gateway_that_vanishes_while_all_nodes_are_down_is_named() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let _clients = clients(cluster.gateway("g2"), 3).await?;
    for node in ["n1", "n2", "n3"] {
        let journal = cluster.data(node).join("events.jsonl");
        let has_clients = async || {
            std::fs::read_to_string(&journal)
                .ok()
                .filter(|text| text.contains("\"plain\":3"))
        };
        eventually("the node has stored the clients of g2", has_clients).await;
    }
    for node in ["n1", "n2", "n3"] {
        cluster.kill_node(node).await?;
    }
    cluster.kill_gateway("g2").await?;
    for node in ["n1", "n2", "n3"] {
        cluster.add_node(node, &[]).await?;
    }
    cluster.ready().await;
    let admin = &cluster.node("n1").admin;
    event(admin, "Gateway g2 crashed or lost NATS").await;
    let status = run(["status", "--admin", admin]).await?.stdout;
    assert!(status.starts_with("g2 fell silent"), "{status}");
    Ok(())
}

#[tokio::test]
async fn a_cluster_without_gateways_is_not_served_and_the_outage_stays_in_the_events() -> Result<()>
{
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    let (admin, address) = (
        cluster.node("n1").admin.clone(),
        cluster.gateway("g1").clients.clone(),
    );
    referee::is_served_again().await?;
    cluster.kill_gateway("g1").await?;
    cluster.kill_gateway("g2").await?;
    let body = json!({ "name": "e", "channel": "news", "data": "x" });
    let end = Instant::now() + Duration::from_secs(8);
    while Instant::now() < end {
        assert!(post_event_to(&address, &body).await.is_err());
        pace(Duration::from_millis(100)).await;
    }
    assert_eq!(referee::take_breach(), None);
    says(&admin, 1, "No gateway is running. Start one").await;

    for name in ["g1", "g2"] {
        cluster.add_gateway(name, &[]).await?;
    }
    referee::is_served_again().await?;
    let outage = event(&admin, "Outage: No gateway can be reached. It lasted").await;
    let seconds: u64 = outage.rsplit(' ').nth(1).expect("a number").parse()?;
    assert!(seconds >= 6, "{outage}");
    Ok(())
}

#[tokio::test]
async fn a_full_server_is_not_served_and_wrong_signatures_are_a_finding_of_their_own() -> Result<()>
{
    let server = Dev::start_configured("[limits]\nconnections_max = 2", &[]).await?;
    let admin = &server.admin;
    let body = json!({ "name": "e", "channel": "news", "data": "x" }).to_string();
    let query = signed_query("POST", EVENTS, &body, "wrong", UnixTime::now());
    for _ in 0..40 {
        publish(&server, "news", "e", "x").await?;
        let answer = request(
            &server.clients,
            "POST",
            &format!("{EVENTS}?{query}"),
            "",
            &body,
        )
        .await?;
        assert_eq!(answer.status, 401);
    }
    let cause = "40 of 80 publishes in the last minute (bad_signature)";
    let status = says(admin, 0, cause).await;
    assert!(
        status.starts_with("Many requests are refused as wrong (app-id at dev)."),
        "{status}"
    );
    let ready = get(admin, "/readyz").await?;
    assert!(
        ready.status == 200 && ready.body.contains(cause),
        "{ready:?}"
    );
    let labels = ["condition=\"requests_refused\"", "impact=\"risk\""];
    assert_eq!(metric_at(admin, "dunlin_conditions", &labels).await?, 1.0);
    assert!(
        server.log().contains("requests_refused"),
        "{}",
        server.log()
    );

    let clients = (
        Pusher::connect(&server).await?,
        Pusher::connect(&server).await?,
    );
    says(admin, 1, "All gateways are full. Add a gateway").await;
    assert!(Pusher::connect(&server).await.is_err());
    says(
        admin,
        1,
        "1 of 3 connections in the last 10 seconds (over_capacity)",
    )
    .await;
    let row = get(admin, "/admin/overview").await?.json()["gateways"]["dev"].clone();
    assert_eq!(
        json!([row["note"], row["clients_max"], row["failed"]]),
        json!(["is full", 2, 1])
    );
    drop(clients);
    referee::is_served_again().await
}

#[tokio::test]
async fn scaling_and_a_rolling_restart_raise_nothing() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    let mut publisher = Publisher::connect(&cluster.gateway("g1").clients).await?;
    let traffic = tokio::spawn(async move {
        for number in 0..100_000 {
            publisher
                .publish(&format!("room-{}", number % 40), "x")
                .await?;
            pace(Duration::from_millis(20)).await;
        }
        anyhow::Ok(())
    });
    let mut logs = String::new();
    cluster.add_gateway("g3", &[]).await?;
    for name in ["n1", "n2", "n3"] {
        let mut node = cluster.nodes.remove(name).expect("it runs");
        node.terminate().await?;
        logs += &node.log();
        cluster.add_node(name, &[]).await?;
        cluster.ready().await;
        cluster.protected().await;
    }
    for name in ["g2", "g3"] {
        let mut gateway = cluster.gateways.remove(name).expect("it runs");
        gateway.terminate().await?;
        logs += &gateway.log();
    }
    says(&cluster.node("n1").admin, 0, "Nothing needs attention.").await;
    assert!(!traffic.is_finished(), "{:?}", traffic.await);
    logs.extend(cluster.nodes.values().map(|node| node.log()));
    logs += &cluster.gateway("g1").log();
    assert!(!logs.contains("condition="), "{logs}");
    for node in cluster.nodes.values() {
        let events = get(&node.admin, "/admin/overview").await?.json()["events"].to_string();
        assert!(
            !events.contains("Outage") && !events.contains("crashed"),
            "{events}"
        );
    }
    Ok(())
}
