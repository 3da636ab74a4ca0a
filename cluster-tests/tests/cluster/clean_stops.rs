//! The last node of a cluster, or its only one, is stopped and started again without a
//! gap, as in an upgrade. Also `dunlin nodes recover`, for when the other nodes never
//! return.

use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, Pusher};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::nats::NatsServer;
use cluster_tests::process::run;
use cluster_tests::traffic::Publisher;
use cluster_tests::verify::{Load, Verify, is_soak};
use serde_json::{Value, json};

/// A cluster of one node, with two gateways.
async fn alone() -> Result<Cluster> {
    let mut cluster = Cluster::on(NatsServer::start().await?, &["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    cluster.add_gateway("g1", &[]).await?;
    cluster.add_gateway("g2", &[]).await?;
    cluster.ready().await;
    Ok(cluster)
}

async fn stop(cluster: &mut Cluster, name: &str) -> Result<()> {
    let mut node = cluster.nodes.remove(name).context("it runs")?;
    let status = node.terminate_despite_its_vote().await?;
    anyhow::ensure!(status.success(), "{}", node.log());
    Ok(())
}

#[tokio::test]
async fn a_node_that_is_alone_is_restarted_under_load_without_a_gap() -> Result<()> {
    let mut cluster = alone().await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for _ in 0..if is_soak() { 10 } else { 2 } {
        stop(&mut cluster, "n1").await?;
        cluster.add_node("n1", &[]).await?;
        cluster.ready().await;
    }
    let verdict = verify.judge().await?;
    println!("the only node restarted: {:#}", verdict.report);
    verdict.is_kept();
    verdict.has_no_gaps();
    Ok(())
}

/// Clients that follow a channel, one at each gateway.
struct Followers {
    socket: Pusher,
    stream: EventStream,
    publisher: Publisher,
}

impl Followers {
    async fn of(cluster: &Cluster) -> Result<Self> {
        let g1 = &cluster.gateway("g1").clients;
        let mut socket = Pusher::connect_to(g1).await?;
        socket.subscribe("room").await?;
        let g2 = &cluster.gateway("g2").clients;
        let mut stream = EventStream::open_at(g2, "channel=room", "").await?;
        assert!(stream.block().await?.starts_with("id: "), "attached");
        let publisher = Publisher::connect(g1).await?;
        Ok(Self {
            socket,
            stream,
            publisher,
        })
    }

    /// Checks that both receive this as their next publication.
    async fn expect_next(&mut self, data: &str) -> Result<()> {
        self.publisher.publish("room", data).await?;
        assert_eq!(self.socket.frame().await?["data"], data);
        expect_next(&mut self.stream, &format!("data: {data}")).await
    }
}

#[tokio::test]
async fn a_checkpoint_is_used_only_once() -> Result<()> {
    let mut cluster = alone().await?;
    let mut followers = Followers::of(&cluster).await?;
    followers.expect_next("first").await?;
    stop(&mut cluster, "n1").await?;
    let kept = cluster.data("n1").join("checkpoint");
    let copy = std::fs::read(&kept).context("the node has written a checkpoint")?;
    cluster.add_node("n1", &[]).await?;
    cluster.ready().await;
    followers.expect_next("second").await?;
    assert!(!kept.exists(), "the checkpoint is deleted when it is used");
    // An old copy that is restored must not be used again: "second" is not in it.
    cluster.kill_node("n1").await?;
    std::fs::write(&kept, copy)?;
    cluster.add_node("n1", &[]).await?;
    cluster.ready().await;
    let gap: Value = followers.socket.frame().await?;
    assert_eq!(gap["event"], "dunlin:gap", "{gap}");
    let gap: Value = serde_json::from_str(gap["data"].as_str().context("a text")?)?;
    assert_eq!(gap["reason"], json!("epoch"));
    let block = followers.stream.block().await?;
    assert!(block.contains("event: gap"), "{block}");
    followers.expect_next("third").await
}

#[tokio::test]
async fn all_nodes_are_stopped_one_after_another_and_the_last_keeps_everything() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    let mut followers = Followers::of(&cluster).await?;
    followers.expect_next("before").await?;
    for name in ["n1", "n2", "n3"] {
        stop(&mut cluster, name).await?;
    }
    for name in ["n1", "n2", "n3"] {
        cluster.add_node(name, &[]).await?;
    }
    cluster.ready().await;
    followers.expect_next("after").await
}

/// Checks that this is the next publication of a stream. After a restart, its new epoch comes first.
async fn expect_next(stream: &mut EventStream, text: &str) -> Result<()> {
    let mut block = stream.block().await?;
    if block.starts_with("id: ") && text.starts_with("data: ") {
        block = stream.block().await?;
    }
    assert!(block.contains(text), "{text}: {block}");
    Ok(())
}

/// A channel of which n1 has no copy.
async fn channel_of_n2_and_n3(cluster: &Cluster) -> Result<String> {
    let admin = &cluster.node("n1").admin;
    let map = Cluster::inspect(admin, "shards").await?;
    for name in cluster.channels_of("n2", 30).await? {
        let channel = Cluster::inspect_channel(admin, &name).await?;
        let shard = channel["shard"].as_u64().context("a shard")?;
        if map["shards"][shard as usize]["standbys"] == json!(["n3"]) {
            return Ok(name);
        }
    }
    anyhow::bail!("n1 is the standby of all channels of n2")
}

#[tokio::test]
async fn a_node_continues_alone_after_a_forced_recovery() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    let kept = cluster.channels_of("n1", 1).await?.remove(0);
    let lost = channel_of_n2_and_n3(&cluster).await?;
    let clients = cluster.gateway("g1").clients.clone();
    let follow = async |channel: &str| {
        let mut stream = EventStream::open_at(&clients, &format!("channel={channel}"), "").await?;
        expect_next(&mut stream, "id: ").await?;
        anyhow::Ok(stream)
    };
    let (mut of_kept, mut of_lost) = (follow(&kept).await?, follow(&lost).await?);
    let mut publisher = Publisher::connect(&clients).await?;
    publisher.publish(&kept, "before").await?;
    expect_next(&mut of_kept, "data: before").await?;
    publisher.publish(&lost, "before").await?;
    expect_next(&mut of_lost, "data: before").await?;

    for name in ["n2", "n3"] {
        cluster.kill_node(name).await?;
        std::fs::remove_dir_all(cluster.data(name))?;
    }
    stop(&mut cluster, "n1").await?;
    let data = cluster.data("n1");
    let data = data.to_str().context("a path")?;
    let looked = run(["nodes", "recover", "--data", data]).await?;
    assert_eq!(looked.status.code(), Some(64), "{looked:?}");
    for text in ["node n1 of cluster", "other member: n2", "other member: n3"] {
        assert!(looked.stdout.contains(text), "{looked:?}");
    }
    assert!(looked.stderr.contains("nothing was changed"));
    let forced = run(["nodes", "recover", "--data", data, "--force"]).await?;
    assert!(forced.status.success(), "{forced:?}");
    let again = run(["nodes", "recover", "--data", data, "--force"]).await?;
    assert!(again.stdout.contains("decides alone already"), "{again:?}");

    cluster.add_node("n1", &[]).await?;
    cluster.ready().await;
    publisher.publish(&kept, "after").await?;
    expect_next(&mut of_kept, "data: after").await?;
    expect_next(&mut of_lost, "event: gap").await?;
    publisher.publish(&lost, "after").await?;
    expect_next(&mut of_lost, "data: after").await?;

    // New nodes start with empty directories, and one old node does not return.
    cluster.add_node("n2", &[]).await?;
    cluster.ready().await;
    let at = cluster.node("n1").admin.clone();
    eventually("n3 is removed", async || {
        let removed = run(["nodes", "remove", "n3", "--admin", &at]).await.ok()?;
        removed.status.success().then_some(())
    })
    .await;
    cluster.protected().await;
    publisher.publish(&kept, "protected").await?;
    expect_next(&mut of_kept, "data: protected").await
}
