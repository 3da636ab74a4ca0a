//! At level `debug`, the logs tell what happens to clients, channels, owners and leases.

use anyhow::Result;
use cluster_tests::client::{Pusher, publish};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::member::Member;
use serde_json::json;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

async fn shows(log: impl Fn() -> String, words: &[&str]) {
    let has_all = |line: &str| words.iter().all(|word| line.contains(word));
    let is_shown = async || log().lines().any(has_all).then_some(());
    eventually(&words.join(" and "), is_shown).await;
}

#[tokio::test]
async fn the_debug_log_follows_a_channel_through_a_failover_without_contents() -> Result<()> {
    let mut cluster = Cluster::empty(&NODES).await?;
    for name in NODES {
        let mut node = cluster.node_command(name, &[]).await?;
        node.env("RUST_LOG", "debug");
        cluster.add_node_by(name, node).await?;
    }
    let mut gateway = cluster.gateway_command("g1", &[]);
    gateway.env("RUST_LOG", "debug");
    cluster.add_gateway_by("g1", gateway).await?;
    cluster.ready().await;
    cluster.protected().await;

    let channel = cluster.channels_of("n1", 1).await?.remove(0);
    let named = format!("channel=\"{channel}\"");
    let mut client = Pusher::connect(cluster.gateway("g1")).await?;
    client.subscribe(&channel).await?;
    let member = Member::join(&cluster.gateway("g1").clients, "presence-a", "ada").await?;
    for _ in 0..100 {
        publish(cluster.gateway("g1"), &channel, "an-event", "a content").await?;
        client.frame().await?;
    }
    client
        .send(&json!({"event": "pusher:subscribe", "data": {"channel": "a misplaced token"}}))
        .await?;
    client.frame().await?;
    let of_owner = || cluster.node("n1").log();
    shows(of_owner, &["a gateway follows", &named, "gateway=g1"]).await;
    shows(of_owner, &["has the node lease", "node=n1"]).await;
    let mut all = of_owner();

    cluster.kill_node("n1").await?;
    let of_nodes = || cluster.node("n2").log() + &cluster.node("n3").log();
    shows(of_nodes, &["a pair lease has ended", "standby=n1"]).await;
    shows(of_nodes, &["takes over the shard", "fence="]).await;
    shows(of_nodes, &["a gateway follows", &named]).await;
    drop((client, member));
    let of_gateway = || cluster.gateway("g1").log();
    shows(of_gateway, &["a client has connected", "connection="]).await;
    shows(of_gateway, &["a subscription has begun", &named]).await;
    shows(of_gateway, &["follows the channel at", &named, "node=n1"]).await;
    shows(
        of_gateway,
        &["a request has got an error", "invalid_channel"],
    )
    .await;
    shows(of_gateway, &["a subscription has ended", &named]).await;
    shows(of_gateway, &["a connection has ended", "user=ada"]).await;

    all += &(of_nodes() + &of_gateway());
    // A signature begins with the key and a colon.
    for private in [
        "an-event",
        "a content",
        "misplaced",
        "app-secret",
        "app-key:",
    ] {
        assert!(!all.contains(private), "{private}: {all}");
    }
    let lines = all.matches(&named).count();
    assert!(lines < 50, "publications are logged: {lines} lines");
    Ok(())
}
