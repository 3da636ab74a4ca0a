//! Data directories that an earlier version has written open with everything in them.

use anyhow::{Context, Result, ensure};
use cluster_tests::client::{Pusher, get};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::process::{Dev, binary};
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::single::{AbsentClient, Single};

use super::{NODES, all_have_format, finishes, older_or_skip, pin, with_binary};
use crate::stored_apps::{ADMITTED, admin, greeted};

async fn start_all(cluster: &mut Cluster, nodes: &[&str]) -> Result<()> {
    for name in nodes {
        cluster.add_node(name, &[]).await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    Ok(())
}

/// Stops all processes, and starts them with this version.
async fn restart_all(cluster: &mut Cluster, nodes: &[&str]) -> Result<()> {
    cluster.gateways.clear();
    for name in nodes {
        let mut node = cluster.nodes.remove(*name).context("it runs")?;
        ensure!(node.terminate().await?.success(), "{}", node.log());
    }
    cluster.binary = binary().to_owned();
    start_all(cluster, nodes).await
}

/// `make soak` also runs this with the preview release, which has no stored apps, no webhooks
/// and no `dunlin server`.
async fn channels_are_kept(nodes: &[&str]) -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let mut cluster = Cluster::empty(nodes).await?;
    cluster.binary = older;
    start_all(&mut cluster, nodes).await?;
    if nodes.len() > 1 {
        cluster.protected().await;
    }
    let mut absent = Vec::new();
    for number in 0..60 {
        let channel = format!("room-{number}");
        absent.push(AbsentClient::from(&cluster.gateway("g1").clients, &channel).await?);
    }
    restart_all(&mut cluster, nodes).await?;
    all_have_format(&cluster, 1).await;
    finishes(&cluster.node("n1").admin).await;
    for client in absent {
        assert!(
            client.resumes(&cluster.gateway("g1").clients).await?,
            "{client:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn channels_of_one_node_are_kept() -> Result<()> {
    channels_are_kept(&["n1"]).await
}

#[tokio::test]
async fn channels_of_three_nodes_are_kept() -> Result<()> {
    channels_are_kept(&NODES).await
}

#[tokio::test]
async fn a_stopped_cluster_keeps_its_apps_and_pins() -> Result<()> {
    if older_or_skip().is_none() {
        return Ok(());
    }
    let mut cluster = Cluster::start_older().await?;
    pin(&cluster, "n1", "7").await;
    store_app(&cluster.node("n1").admin).await?;
    cluster.protected().await;
    restart_all(&mut cluster, &NODES).await?;
    serves_stored_app(cluster.gateway("g1")).await;
    let listed = admin(
        &cluster.node("n3").admin,
        &["shards", "list", "--pinned", "--json"],
    )
    .await?;
    let listed: serde_json::Value = serde_json::from_str(&listed)?;
    assert_eq!(listed["shards"][0]["pinned"], "n2", "{listed}");
    Ok(())
}

#[tokio::test]
async fn a_server_keeps_its_apps_channels_and_webhook_jobs() -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let receiver = Receiver::start(Behaviour::Answers500).await?;
    let (place, config) = (Single::new()?, crate::webhooks::config(&[&receiver.url]));
    let mut server = Dev::start_command(with_binary(&older, &place.command(&config)?)).await?;
    store_app(&server.admin).await?;
    Pusher::connect(&server).await?.subscribe("visited").await?;
    eventually("both webhooks wait", async || {
        let jobs = get(&server.admin, "/admin/jobs").await.ok()?;
        (jobs.json()["found"] == 2).then_some(())
    })
    .await;
    let absent = AbsentClient::from(&place.clients, "room").await?;
    server.terminate().await?;

    receiver.seen().behaviour = Behaviour::Accepts;
    let server = place.start(&config).await?;
    serves_stored_app(&server).await;
    assert!(absent.resumes(&place.clients).await?);
    receiver
        .expect(&["visited".into()], &["occupied", "vacated"])
        .await;
    Ok(())
}

async fn store_app(address: &str) -> Result<String> {
    admin(address, &["apps", "add", "stored", "key=stored-key"]).await
}

async fn serves_stored_app(gateway: &Dev) {
    greeted(gateway, "stored-key", ADMITTED).await;
}
