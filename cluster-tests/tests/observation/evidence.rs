//! Without any traffic, the probes of gateways find outages, and count as no traffic themselves.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::bad_disk::BadDisk;
use cluster_tests::bar::promised;
use cluster_tests::client::{get, metric};
use cluster_tests::cluster::Cluster;
use cluster_tests::process::{Dev, run};
use cluster_tests::proxy::{Direction, TcpProxy};
use cluster_tests::single::Single;
use cluster_tests::{bus_messages, eventually, eventually_within};
use rustix::process::Signal;

const FAILING: &str = "Probes do not come back from a node: publishes get no answer";

/// The bar for a total outage, and two seconds for a busy machine.
const NOTICED: Duration = Duration::from_secs(5 + 2);

async fn delivered(gateway: &Dev) -> Result<f64> {
    metric(gateway, "dunlin_probes_total", &["delivered"]).await
}

async fn probes_return(gateway: &Dev, count: f64) -> Result<()> {
    let before = delivered(gateway).await?;
    eventually("probes come back", async || {
        (delivered(gateway).await.ok()? >= before + count).then_some(())
    })
    .await;
    Ok(())
}

/// The output of `dunlin status`, if it exits with this code.
async fn status(admin: &str, code: i32) -> Option<String> {
    let ended = run(["status", "--admin", admin]).await.ok()?;
    (ended.status.code() == Some(code)).then_some(ended.stdout)
}

/// Waits until the gateway has raised the condition for the `nth` time.
async fn is_noticed(gateway: &Dev, nth: usize) {
    eventually_within(
        promised(NOTICED),
        "the gateway raises a condition",
        async || {
            let log = gateway.log();
            let raised = log
                .lines()
                .filter(|line| line.contains(FAILING) && line.contains("n1"));
            (raised.count() == nth).then_some(())
        },
    )
    .await;
}

#[tokio::test]
async fn an_idle_node_that_loses_nats_or_is_frozen_is_noticed() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1"]).await?;
    let url = cluster.nats.url();
    let proxy = TcpProxy::start(url.trim_start_matches("nats://")).await?;
    cluster.reach_bus_by("n1", proxy.address());
    cluster.add_node("n1", &[]).await?;
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    let (node, gateway) = (cluster.node("n1"), cluster.gateway("g1"));
    let is_served = async || {
        probes_return(gateway, 1.0).await?;
        eventually("all is served", || status(&gateway.admin, 0)).await;
        anyhow::Ok(())
    };
    is_served().await?;
    assert!(!gateway.log().contains(FAILING), "{}", gateway.log());

    proxy.stall(Direction::Both);
    is_noticed(gateway, 1).await;
    proxy.heal();
    is_served().await?;

    node.signal(Signal::STOP)?;
    is_noticed(gateway, 2).await;
    node.signal(Signal::CONT)?;
    is_served().await
}

#[tokio::test]
async fn an_idle_durable_server_whose_disk_hangs_is_not_served() -> Result<()> {
    let (place, disk) = (Single::new()?, BadDisk::new()?);
    let mut command = place.command("durable = true\n")?;
    command.envs(disk.env());
    let server = Dev::start_command(command).await?;
    probes_return(&server, 1.0).await?;
    assert!(status(&server.admin, 0).await.is_some());

    disk.hang();
    eventually_within(
        promised(NOTICED),
        "status names the failing probes",
        async || {
            let text = status(&server.admin, 1).await?;
            text.contains("publishes get no answer").then_some(())
        },
    )
    .await;
    disk.heal();
    eventually("all is served again", || status(&server.admin, 0)).await;
    Ok(())
}

#[tokio::test]
async fn probes_of_a_starting_durable_cluster_raise_nothing_and_are_no_traffic() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1", "n2", "n3"]).await?;
    for name in ["n1", "n2", "n3"] {
        cluster.add_node(name, &["--durable"]).await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    cluster.protected().await;
    let gateway = cluster.gateway("g1");
    let before = bus_messages::at_rest(&cluster).await;
    probes_return(gateway, 3.0).await?;
    let messages = bus_messages::since(&cluster, &before).await;
    assert!(messages.is_empty(), "{messages:?}");

    for name in [
        "dunlin_acks_total",
        "dunlin_shard_publications_total",
        "dunlin_shard_fanout_messages_total",
        "dunlin_shard_channels",
        "dunlin_shard_interest",
    ] {
        assert_eq!(cluster.sum_at_nodes(name).await?, 0.0, "{name}");
    }
    let app = proto::probe::key().app.as_str();
    for (name, admin) in cluster.admins() {
        assert!(!get(admin, "/metrics").await?.body.contains(app), "{name}");
    }
    assert!(!gateway.log().contains("probes_fail"), "{}", gateway.log());
    assert!(status(&cluster.node("n1").admin, 0).await.is_some());
    Ok(())
}
