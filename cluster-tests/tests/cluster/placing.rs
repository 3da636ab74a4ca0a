//! `dunlin shards` moves and pins single shards.

use anyhow::{Context, Result};
use cluster_tests::cluster::Cluster;
use cluster_tests::process::{CommandOutput, run};
use cluster_tests::traffic::{END, Follower, Publisher};
use cluster_tests::{SETTLES, eventually_within};
use serde_json::Value;

/// Runs `dunlin shards` at a node.
async fn shards(cluster: &Cluster, node: &str, arguments: &[&str]) -> Result<CommandOutput> {
    let at = ["--admin", &cluster.node(node).admin];
    run(["shards"].iter().chain(arguments).chain(&at)).await
}

/// The owners of all shards, by shard number.
async fn owners(cluster: &Cluster, node: &str) -> Result<Vec<String>> {
    let map = Cluster::inspect(&cluster.node(node).admin, "shards").await?;
    let shards = map["shards"].as_array().context("a list")?;
    let owner = |shard: &Value| shard["owner"]["id"].as_str().unwrap_or_default().to_owned();
    Ok(shards.iter().map(owner).collect())
}

async fn arrives(cluster: &Cluster, at: &str, shard: usize, node: &str) {
    let what = format!("{node} owns shard {shard}");
    eventually_within(SETTLES, &what, async || {
        let owners = owners(cluster, at).await.ok()?;
        (owners[shard] == node).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_shard_is_pinned_moved_and_unpinned_while_clients_publish() -> Result<()> {
    let mut cluster = Cluster::start_with_all_shards().await?;
    cluster.protected().await;
    let channel = cluster.channels_of("n1", 1).await?.remove(0);
    let shown = Cluster::inspect_channel(&cluster.node("n1").admin, &channel).await?;
    let shard = shown["shard"].as_u64().context("a number")? as usize;
    let number = shard.to_string();
    let clients = cluster.gateway("g1").clients.clone();
    let follower = Follower::by_socket(&clients, std::slice::from_ref(&channel)).await?;
    let mut publisher = Publisher::connect(&clients).await?;
    let mut sent = Vec::new();
    let mut publish = async |data: &str| {
        publisher.publish(&channel, data).await?;
        if data != END {
            sent.push(data.to_owned());
        }
        anyhow::Ok(())
    };

    publish("at n1").await?;
    // Not the owner, the next one or always the leader.
    let pinned = shards(&cluster, "n3", &["pin", &number, "n2"]).await?;
    assert!(pinned.status.success(), "{pinned:?}");
    assert_eq!(owners(&cluster, "n2").await?[shard], "n2");
    publish("pinned to n2").await?;
    let listed = shards(&cluster, "n1", &["list", "--pinned", "--json"]).await?;
    let listed: Value = serde_json::from_str(&listed.stdout)?;
    assert_eq!(listed["shards"].as_array().map(Vec::len), Some(1));
    assert_eq!(listed["shards"][0]["pinned"], "n2", "{listed}");
    for (arguments, why) in [
        (["move", &number, "n3"], "is pinned to node n2"),
        (["pin", &number, "n9"], "node n9 is not a member"),
        (["pin", "1024", "n3"], "shards 0 to 1023"),
    ] {
        let refused = shards(&cluster, "n1", &arguments).await?;
        assert!(!refused.status.success());
        assert!(refused.stderr.contains(why), "{refused:?}");
    }

    // The shard returns with its node.
    cluster.protected().await;
    cluster.kill_node("n2").await?;
    eventually_within(SETTLES, "another node owns the shard", async || {
        let owners = owners(&cluster, "n1").await.ok()?;
        (owners[shard] != "n2").then_some(())
    })
    .await;
    publish("without n2").await?;
    cluster.add_node("n2", &[]).await?;
    arrives(&cluster, "n1", shard, "n2").await;
    publish("at n2 again").await?;

    let unpinned = shards(&cluster, "n1", &["unpin", &number]).await?;
    assert!(unpinned.status.success(), "{unpinned:?}");
    cluster.protected().await;
    let before = owners(&cluster, "n1").await?;
    let moved = shards(&cluster, "n1", &["move", &number, "n3"]).await?;
    assert!(moved.status.success(), "{moved:?}");
    publish("at n3").await?;
    cluster.protected().await;
    let after = owners(&cluster, "n1").await?;
    assert_eq!(after[shard], "n3");
    let count = |owners: &[String], node| owners.iter().filter(|owner| *owner == node).count();
    for node in ["n1", "n2", "n3"] {
        let (before, after) = (count(&before, node), count(&after, node));
        assert!(before.abs_diff(after) <= 1, "{node}: {before}, {after}");
    }
    let events = Cluster::inspect(&cluster.node("n1").admin, "events").await?;
    let events = events["events"].as_array().context("a list")?;
    let is_move = |event: &&Value| event["kind"] == "moved" && event["to"]["id"] == "n3";
    assert!(events.iter().any(|event| is_move(&event)), "{events:?}");
    publish(END).await?;
    assert_eq!(follower.received().await?[&channel], sent);
    Ok(())
}
