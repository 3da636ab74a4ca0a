//! Planned moves of shards under load: nodes are restarted one after another, drained,
//! and added. Nothing fails, and no publication is delayed much. `make soak` sets `SOAK`,
//! for the load and the repetitions of the bars.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::client::metric_at;
use cluster_tests::cluster::Cluster;
use cluster_tests::probes::Probes;
use cluster_tests::process::run;
use cluster_tests::verify::{Load, Verify, is_soak};
use cluster_tests::{SETTLES, bar, eventually, eventually_within, lasts};
use serde_json::Value;

/// Longest delay of a publication during a move, on a busy machine. `make soak` checks
/// the bar of 250 ms.
const DELAY_MAX: Duration = Duration::from_secs(3);

/// Number of measured channels of each node.
const PROBED: usize = 4;

/// Number of shards that a node owns, as reported by this process.
async fn owned(admin: &str, node: &str) -> Option<u64> {
    let node = Cluster::inspect_one(admin, "nodes", node).await.ok()?;
    node["shards"].as_u64()
}

/// Waits until every node owns its share.
async fn spread(cluster: &Cluster) {
    let share = u64::from(cluster.shards) / cluster.nodes.len() as u64;
    let admin = &cluster.gateway("g1").admin;
    eventually_within(SETTLES, "every node owns its share", async || {
        for name in cluster.nodes.keys() {
            if owned(admin, name).await? < share {
                return None;
            }
        }
        Some(())
    })
    .await;
}

async fn probes(cluster: &Cluster) -> Result<Probes> {
    let mut channels = Vec::new();
    for node in cluster.nodes.keys() {
        channels.extend(cluster.channels_of(node, PROBED).await?);
    }
    let (g1, g2) = (cluster.gateway("g1"), cluster.gateway("g2"));
    Probes::start(&g1.clients, &g2.clients, channels).await
}

/// Prints the log lines about shards that had to wait for leases because no owner
/// released them. They explain slow publications.
fn print_waits(cluster: &Cluster, after: &str) {
    for (name, node) in &cluster.nodes {
        let log = node.log();
        for line in log.lines().filter(|line| line.contains("takes over")) {
            println!("{name}, when {after} was restarted: {line}");
        }
    }
}

/// Checks that every probe was answered, and prints how long the slowest took.
async fn judge(what: &str, probes: Probes) -> Result<()> {
    let took = probes.end().await?;
    let at = |permille: usize| took[(took.len() - 1) * permille / 1_000].received;
    println!(
        "{what}: {} publications took {:?} (p50), {:?} (p99), {:?} (longest)",
        took.len(),
        at(500),
        at(990),
        at(1_000)
    );
    for slow in took.iter().rev().take(8) {
        println!("  {slow:?}");
    }
    assert!(at(1_000) <= DELAY_MAX, "for too long");
    if is_soak() {
        bar::at_most(what, at(1_000), Duration::from_millis(250));
    }
    Ok(())
}

/// With `OLDER_BINARY`, all processes begin with the earlier version. Nodes get this
/// version when they are restarted; gateways keep the earlier one.
#[tokio::test]
async fn nodes_are_restarted_one_after_another_without_interruption() -> Result<()> {
    let mut cluster = Cluster::start_older().await?;
    cluster.protected().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    let probes = probes(&cluster).await?;
    for _ in 0..if is_soak() { 5 } else { 1 } {
        for name in ["n1", "n2", "n3"] {
            let mut node = cluster.nodes.remove(name).context("it runs")?;
            let ended = node.terminate().await;
            let status = ended.with_context(|| node.log())?;
            assert!(status.success(), "{status}: {}", node.log());
            let log = node.log();
            assert!(log.contains("are handed over"), "{log}");
            cluster.add_node(name, &[]).await?;
            cluster.ready().await;
            spread(&cluster).await;
            cluster.protected().await;
            print_waits(&cluster, name);
        }
    }
    judge("restarted one after another", probes).await?;
    let verdict = verify.judge().await?;
    println!("{:#}", verdict.report);
    verdict.is_kept();
    verdict.has_no_gaps();
    let retried = &verdict.report["publish_retries"];
    assert_eq!(retried.as_u64(), Some(0), "no publish has failed");
    Ok(())
}

#[tokio::test]
async fn a_leader_that_was_drained_is_killed_and_no_channel_waits() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    let admin = cluster.gateway("g1").admin.clone();
    let nodes = Cluster::inspect(&admin, "nodes").await?;
    let leads = |node: &&Value| node["role"] == "leader";
    let leader = nodes["nodes"]
        .as_array()
        .context("a list")?
        .iter()
        .find(leads);
    let leader = leader.context("a leader")?["name"]
        .as_str()
        .context("a name")?
        .to_owned();
    let probes = probes(&cluster).await?;

    let at = cluster.node(&leader).admin.clone();
    let drained = run(["nodes", "drain", &leader, "--admin", &at]).await?;
    assert!(drained.status.success(), "{drained:?}");
    assert!(drained.stdout.contains("owns 0 shards"), "{drained:?}");
    let known = Cluster::inspect_one(&admin, "nodes", &leader).await?;
    assert_eq!(known["role"], "leader, drains");
    judge("drained", probes).await?;

    // It is the standby of no shard either.
    cluster.protected().await;
    let mut channels = Vec::new();
    for node in cluster.nodes.keys().filter(|name| **name != leader) {
        channels.extend(cluster.channels_of(node, PROBED).await?);
    }
    let (g1, g2) = (cluster.gateway("g1"), cluster.gateway("g2"));
    let probes = Probes::start(&g1.clients, &g2.clients, channels).await?;
    cluster.kill_node(&leader).await?;
    eventually("another node leads", async || {
        for node in cluster.nodes.values() {
            let leads = metric_at(&node.admin, "dunlin_raft_is_leader", &[])
                .await
                .ok()?;
            if leads > 0.0 {
                return Some(());
            }
        }
        None
    })
    .await;
    // Longer than all leases.
    lasts(Duration::from_secs(4)).await;
    judge("a leader without shards was killed", probes).await?;

    cluster.add_node(&leader, &[]).await?;
    cluster.ready().await;
    spread(&cluster).await;
    Ok(())
}
