//! What `dunlin status` says while processes stop as planned.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, Pusher, get};
use cluster_tests::cluster::Cluster;
use cluster_tests::{eventually, lasts, pace};

use super::process_conditions::status_names;

/// The parts of headlines that a healthy rollout may cause.
const CALM: [&str; 6] = [
    "Nothing needs attention.",
    "hands over its shards.",
    "restarts. Other nodes serve all shards.",
    "restarts. The other nodes elect a leader.",
    "has restarted. Shards are moving.",
    "moving to another node.",
];

#[tokio::test]
async fn a_rolling_restart_raises_no_alarming_headline() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    let leader = cluster.leader().await?;
    let mut others = Vec::from_iter(
        cluster
            .nodes
            .keys()
            .filter(|name| **name != leader)
            .cloned(),
    );
    let admin = cluster.node(&others.remove(0)).admin.clone();
    status_names(&admin, &[CALM[0]]).await;
    let mut headlines = BTreeSet::new();
    let watch = async {
        while let Ok(findings) = get(&admin, "/admin/findings").await {
            headlines.extend(findings.json()["headline"].as_str().map(str::to_owned));
            pace(Duration::from_millis(50)).await;
        }
    };
    let roll = async {
        for name in [&leader, &others[0]] {
            let mut node = cluster.nodes.remove(name).context("it runs")?;
            node.terminate().await?;
            status_names(&admin, &[&format!("{name} restarts.")]).await;
            lasts(Duration::from_secs(3)).await;
            cluster.add_node(name, &[]).await?;
            cluster.protected().await;
        }
        cluster.add_gateway("g3", &[]).await?;
        cluster.ready().await;
        let mut gateway = cluster.gateways.remove("g1").context("it runs")?;
        gateway.terminate().await?;
        lasts(Duration::from_secs(5)).await;
        anyhow::Ok(())
    };
    tokio::select! {
        () = watch => anyhow::bail!("the node that stays does not answer"),
        rolled = roll => rolled?,
    }
    headlines.retain(|headline| !CALM.iter().any(|calm| headline.contains(calm)));
    assert_eq!(headlines, BTreeSet::new());
    let mut logs = String::from_iter(cluster.nodes.values().map(|node| node.log()));
    logs.extend(cluster.gateways.values().map(|gateway| gateway.log()));
    for alarm in ["is silent", "rejected a connection", "declared dead"] {
        let warns = |line: &&str| line.contains("WARN") && line.contains(alarm);
        assert_eq!(logs.lines().find(warns), None);
    }
    Ok(())
}

#[tokio::test]
async fn clients_that_find_no_room_after_a_stop_may_have_missed_messages() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    let config = "apps = [{ id = 'app-id', key = 'app-key', secret = 'app-secret' }]\n[limits]\nconnections_max = 1";
    cluster.add_gateways_of(config, &["g1", "g2"]).await?;
    let admin = cluster.node("n1").admin.clone();
    let _staying = Pusher::connect(cluster.gateway("g1")).await?;
    let _leaving = Pusher::connect(cluster.gateway("g2")).await?;
    // A gateway announces only a stop that comes after its first notice.
    lasts(Duration::from_secs(2)).await;
    cluster
        .gateways
        .remove("g2")
        .context("it runs")?
        .terminate()
        .await?;
    status_names(&admin, &["No gap was announced"]).await;
    eventually("the refusal is named", async || {
        let refused = EventStream::open(cluster.gateway("g1"), "channel=news", "")
            .await
            .ok()?;
        assert!(refused.head.starts_with("http/1.1 503"), "{}", refused.head);
        let findings = get(&admin, "/admin/findings").await.ok()?.json();
        let missed = &findings["answers"][2];
        (missed["say"] == "Possibly" && missed["why"].as_str()?.starts_with("Clients lost g2"))
            .then_some(())
    })
    .await;
    Ok(())
}
