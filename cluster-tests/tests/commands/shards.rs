//! What `dunlin inspect shard` shows.

use anyhow::{Context, Result};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::process::run;
use rustix::process::Signal;
use serde_json::Value;

/// A shard as this process reports it.
async fn shard(admin: &str, number: usize) -> Result<Value> {
    Cluster::inspect(admin, &format!("shard?number={number}")).await
}

/// Finds a shard with this owner and this standby.
async fn shard_of(cluster: &Cluster, owner: &str, standby: &str) -> Result<usize> {
    let map = Cluster::inspect(&cluster.node(owner).admin, "shards").await?;
    let shards = map["shards"].as_array().context("a list")?;
    let is_it = |shard: &Value| shard["owner"]["id"] == owner && shard["standbys"][0] == standby;
    shards.iter().position(is_it).context("one of them")
}

#[tokio::test]
async fn any_process_reports_the_lag_and_leases_of_a_shard() -> Result<()> {
    let cluster = Cluster::start_with_all_shards().await?;
    cluster.protected().await;
    let number = shard_of(&cluster, "n1", "n2").await?;
    let map = Cluster::inspect(&cluster.node("n3").admin, "shards").await?;
    for admin in cluster.admins().values() {
        // A lease lapses for a moment on busy cores, and a probe can be on its way to the standby.
        let report = eventually(
            "the shard is at rest, and its leases are valid",
            async || {
                let report = shard(admin, number).await.ok()?;
                let standby = &report["standbys"][0];
                let leases = [&report["node_lease_ms"], &standby["lease_ms"]];
                let are_valid = leases.iter().all(|lease| lease.as_u64() > Some(0));
                (are_valid && standby["lag_records"] == 0).then_some(report)
            },
        )
        .await;
        assert_eq!(report["owner"]["id"], "n1", "{report}");
        assert_eq!(report["fence"], map["shards"][number]["fence"]);
        assert_eq!(
            (&report["state"], &report["moves_to"]),
            (&"serves".into(), &Value::Null)
        );
        let lease = report["node_lease_ms"].as_u64().context("a lease")?;
        assert!(lease <= 3_000, "{report}");
        let [standby] = &report["standbys"].as_array().context("a list")?[..] else {
            panic!("one standby: {report}")
        };
        assert_eq!(
            (&standby["node"]["id"], &standby["state"]),
            (&"n2".into(), &"in_sync".into())
        );
        let lease = standby["lease_ms"].as_u64().context("a lease")?;
        assert!(lease <= 300, "{report}");
    }
    let number = number.to_string();
    let at = &cluster.gateway("g1").admin;
    let shown = run(["inspect", "shard", &number, "--admin", at]).await?;
    assert!(shown.status.success(), "{shown:?}");
    for text in [
        "owner    n1 (incarnation ",
        "state    serves",
        "valid for another",
    ] {
        assert!(shown.stdout.contains(text), "{shown:?}");
    }
    let none = run(["inspect", "shard", "1024", "--admin", at]).await?;
    assert!(none.stderr.contains("shards 0 to 1023"), "{none:?}");
    Ok(())
}

#[tokio::test]
async fn an_owner_without_its_standby_reports_what_it_waits_for_and_recovers() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1", "n2"]).await?;
    for name in ["n1", "n2"] {
        cluster.add_node(name, &[]).await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    cluster.protected().await;
    let number = shard_of(&cluster, "n1", "n2").await?;
    let admin = cluster.node("n1").admin.clone();
    // Two nodes without a witness: a single node has no majority, and cannot even agree
    // to continue alone.
    cluster.node("n2").signal(Signal::STOP)?;
    eventually("the owner waits for its standby", async || {
        let report = shard(&admin, number).await.ok()?;
        let standby = &report["standbys"][0];
        let waits_for = report["waits_for"].as_str().unwrap_or_default().to_owned();
        let is_it = report["state"] == "waits"
            && standby["lease_ms"] == 0
            && standby["state"] == "leaving"
            && (waits_for.contains("n2") || waits_for.contains("leader"));
        is_it.then_some(())
    })
    .await;
    eventually("the leader's lease has expired", async || {
        let report = shard(&admin, number).await.ok()?;
        (report["node_lease_ms"] == 0).then_some(())
    })
    .await;
    cluster.node("n2").signal(Signal::CONT)?;
    eventually("n2 is the standby again", async || {
        let map = Cluster::inspect(&admin, "shards").await.ok()?;
        let owner = map["shards"][number]["owner"]["id"].as_str()?.to_owned();
        let report = shard(&admin, number).await.ok()?;
        let is_it = report["owner"]["id"] == *owner
            && report["state"] == "serves"
            && report["standbys"][0]["state"] == "in_sync";
        is_it.then_some(())
    })
    .await;
    Ok(())
}
