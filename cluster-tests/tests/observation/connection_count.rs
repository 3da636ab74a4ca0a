//! `/admin/connections`, asked as the `metrics-api` scaler of KEDA asks: with a bearer token, and
//! at any node.

use anyhow::{Context, Result};
use cluster_tests::client::{Answer, EventStream, Pusher, get, request};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::nats::Folder;
use serde_json::json;

const ROUTE: &str = "/admin/connections";

async fn ask(cluster: &Cluster, node: &str) -> Result<Answer> {
    let token = "Authorization: Bearer of-keda\r\n";
    request(&cluster.node(node).admin, "GET", ROUTE, token, "").await
}

/// Waits for the figures of three clients. Any other figure would be too low.
async fn has_three(cluster: &Cluster, node: &str, gateways: u32) {
    eventually("the node has all figures", async || {
        let answer = ask(cluster, node).await.ok()?;
        if answer.status == 503 {
            return None;
        }
        assert_eq!(answer.json()["connections"], 3, "{answer:?}");
        (answer.json() == json!({ "connections": 3, "gateways": gateways })).then_some(())
    })
    .await;
}

#[tokio::test]
async fn each_node_counts_all_connections_or_reports_an_error() -> Result<()> {
    let folder = Folder::new()?;
    let token = folder.file("token", "of-keda\n")?;
    let tokens = folder.file(
        "tokens",
        &format!("file:{} metrics:read keda\n", token.display()),
    )?;
    let tokens = format!("--admin-token-file={}", tokens.display());
    let mut cluster = Cluster::empty(&["n1"]).await?;
    cluster.add_node("n1", &[&tokens]).await?;
    assert_eq!(ask(&cluster, "n1").await?.status, 503);
    assert_eq!(get(&cluster.node("n1").admin, ROUTE).await?.status, 401);
    for name in ["g1", "g2"] {
        cluster.add_gateway(name, &[]).await?;
    }
    cluster.ready().await;
    let _clients = (
        Pusher::connect(cluster.gateway("g1")).await?,
        Pusher::connect(cluster.gateway("g2")).await?,
        EventStream::open(cluster.gateway("g2"), "channel=news", "").await?,
    );
    eventually("the clients are counted", async || {
        (ask(&cluster, "n1").await.ok()?.json()["connections"] == 3).then_some(())
    })
    .await;

    cluster.add_node("n2", &[&tokens]).await?;
    has_three(&cluster, "n2", 2).await;
    cluster.kill_gateway("g2").await?;
    has_three(&cluster, "n1", 1).await;

    // A gateway that stops has sent its clients away, so they do not count for another minute.
    cluster.add_gateway("g3", &[]).await?;
    cluster.ready().await;
    let _leaving = Pusher::connect(cluster.gateway("g3")).await?;
    // A gateway announces only a stop that comes after its first notice.
    cluster_tests::lasts(std::time::Duration::from_secs(2)).await;
    let counts = async |cluster: &Cluster, connections: u32, gateways: u32| {
        let answer = ask(cluster, "n1").await.ok()?.json();
        (answer == json!({ "connections": connections, "gateways": gateways })).then_some(())
    };
    eventually("the fourth client", async || counts(&cluster, 4, 2).await).await;
    cluster
        .gateways
        .remove("g3")
        .context("it runs")?
        .terminate()
        .await?;
    eventually("g3 is forgotten", async || counts(&cluster, 3, 1).await).await;

    cluster.nats.kill();
    eventually("the node reports that it lacks the bus", async || {
        let answer = ask(&cluster, "n1").await.ok()?;
        (answer.status == 503 && answer.body.contains("bus")).then_some(())
    })
    .await;
    Ok(())
}
