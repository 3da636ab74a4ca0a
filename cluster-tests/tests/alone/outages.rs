//! All nodes end at the same moment, and standbys claim their copies when they return.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::post_event_to;
use cluster_tests::cluster::Cluster;
use cluster_tests::log_kind::LogKind;
use cluster_tests::process::run;
use cluster_tests::single::AbsentClient;
use cluster_tests::{eventually, lasts};
use rustix::process::Signal;
use serde_json::json;

const NODES: [&str; 3] = ["n1", "n2", "n3"];

async fn start(arguments: &[&str]) -> Result<Cluster> {
    let mut cluster = Cluster::empty(&NODES).await?;
    for name in NODES {
        cluster.add_node(name, arguments).await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    Ok(cluster)
}

/// Clients that have each missed one publication, with their channels.
async fn absent_clients(cluster: &Cluster, prefix: &str) -> Result<Vec<(String, AbsentClient)>> {
    cluster.protected().await;
    let mut clients = Vec::new();
    for number in 0..30 {
        let channel = format!("{prefix}-{number}");
        let client = AbsentClient::from(&cluster.gateway("g1").clients, &channel).await?;
        clients.push((channel, client));
    }
    Ok(clients)
}

async fn end_all_nodes(cluster: &mut Cluster, signal: Signal) -> Result<()> {
    let mut nodes = std::mem::take(&mut cluster.nodes);
    for node in nodes.values() {
        node.signal(signal)?;
    }
    for node in nodes.values_mut() {
        node.ended().await?;
    }
    Ok(())
}

/// Each channel accepts a publication, and then its client resumes without a gap.
async fn expect_no_gap(cluster: &mut Cluster, clients: &[(String, AbsentClient)]) -> Result<()> {
    // A new gateway remembers no publication.
    cluster.kill_gateway("g1").await?;
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    let address = cluster.gateway("g1").clients.as_str();
    for (channel, client) in clients {
        let event = json!({ "name": "e", "channel": channel, "data": "later" });
        eventually("the channel is served", async || {
            (post_event_to(address, &event).await.ok()?.status == 200).then_some(())
        })
        .await;
        assert!(client.resumes(address).await?, "{channel} has a gap");
    }
    Ok(())
}

#[tokio::test]
async fn durable_channels_survive_a_power_cut_that_destroys_one_disk() -> Result<()> {
    let mut cluster = start(&["--durable"]).await?;
    for (prefix, returning) in [("empty", &NODES[..]), ("never", &NODES[..2])] {
        let clients = absent_clients(&cluster, prefix).await?;
        end_all_nodes(&mut cluster, Signal::KILL).await?;
        std::fs::remove_dir_all(cluster.data("n3"))?;
        for name in returning {
            cluster.add_node(name, &["--durable"]).await?;
        }
        expect_no_gap(&mut cluster, &clients).await?;
    }
    Ok(())
}

/// Only the durable channels are left, and every process says so.
#[tokio::test]
async fn shards_that_continue_from_a_partial_log_are_reported_as_a_loss() -> Result<()> {
    let mut cluster = Cluster::start_with_log(LogKind::SomeDurable).await?;
    let clients = absent_clients(&cluster, "mixed").await?;
    let is_durable = |(channel, _): &(String, _)| channel.ends_with(['0', '5']);
    let (durable, others): (Vec<_>, Vec<_>) = clients.into_iter().partition(is_durable);
    end_all_nodes(&mut cluster, Signal::KILL).await?;
    std::fs::remove_dir_all(cluster.data("n3"))?;
    for name in &NODES[..2] {
        cluster.add_node(name, &[]).await?;
    }
    expect_no_gap(&mut cluster, &durable).await?;
    assert!(!others[0].1.resumes(&cluster.gateway("g1").clients).await?);
    for name in ["n1", "n2", "g2"] {
        let admin = cluster.admins()[name];
        eventually("the loss is an event, and in the status", async || {
            let events = Cluster::inspect(admin, "events").await.ok()?.to_string();
            let status = run(["status", "--admin", admin]).await.ok()?.stdout;
            (events.contains("began_anew") && status.contains("Only a partial copy")).then_some(())
        })
        .await;
    }
    Ok(())
}

/// The rows list the standby as in sync, and the leader has not noticed its end.
#[tokio::test]
async fn an_owner_claims_its_log_if_its_standby_dies_during_its_restart() -> Result<()> {
    let mut cluster = start(&["--durable"]).await?;
    let clients = absent_clients(&cluster, "orphaned").await?;
    cluster.node("n2").signal(Signal::STOP)?;
    cluster.kill_node("n1").await?;
    cluster.add_node("n1", &["--durable"]).await?;
    cluster.kill_node("n2").await?;
    std::fs::remove_dir_all(cluster.data("n2"))?;
    expect_no_gap(&mut cluster, &clients).await
}

/// The last node returns after all leases have ended.
#[tokio::test]
async fn all_nodes_stop_at_once_and_one_returns_late_without_a_gap() -> Result<()> {
    let mut cluster = start(&["--drain-timeout-s", "0"]).await?;
    for prefix in ["undrained", "half-drained"] {
        let clients = absent_clients(&cluster, prefix).await?;
        end_all_nodes(&mut cluster, Signal::TERM).await?;
        for (name, pause) in NODES.into_iter().zip([0, 0, 5]) {
            lasts(Duration::from_secs(pause)).await;
            cluster.add_node(name, &["--drain-timeout-s", "1"]).await?;
        }
        expect_no_gap(&mut cluster, &clients).await?;
    }
    Ok(())
}
