//! Durable channels through crashes and power cuts.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::{metric, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::single::{AbsentClient, Single};
use cluster_tests::verify::{Load, Verify, times};
use cluster_tests::{eventually, lasts};

#[tokio::test]
async fn a_server_is_killed_under_load() -> Result<()> {
    // The history covers the time that clients need to reconnect.
    let config = "durable = true\n[[namespaces]]\nmatch = '*'\nhistory_publications = 20000\nhistory_bytes = '16M'";
    let place = Single::new()?;
    let mut server = place.start(config).await?;
    let load = Load {
        rate: 100,
        channels: 5,
        size: 128,
    };
    // Each client receives all publications of its group.
    let (mut groups, half) = (Vec::new(), times(5, 50).to_string());
    for _ in 0..times(2, 10) {
        let prefix = format!("group-{}", groups.len());
        let clients = ["--sockets", &half, "--streams", &half, "--prefix", &prefix];
        groups.push(Verify::start_at(&[server.url()], load, &clients).await?);
    }
    let per_second = f64::from(load.rate) * groups.len() as f64;
    for _ in 0..times(3, 20) {
        eventually("it has acknowledged publications", async || {
            let acks = metric(&server, "dunlin_acks_total", &["copies=\"1\""])
                .await
                .ok()?;
            (acks > 2.0 * per_second).then_some(())
        })
        .await;
        server.kill().await?;
        server = place.start(config).await?;
    }
    for verify in groups {
        let verdict = verify.judge().await?;
        println!("{}", verdict.report);
        verdict.is_kept();
        verdict.has_no_gaps();
    }
    Ok(())
}

/// The first node dies a moment earlier, so that its standbys are made owners just before their
/// own end. The last node returns after all leases have ended.
#[tokio::test]
async fn all_nodes_are_killed_and_one_returns_late() -> Result<()> {
    const NODES: [&str; 3] = ["n1", "n2", "n3"];
    let mut cluster = Cluster::empty(&NODES).await?;
    for name in NODES {
        cluster.add_node(name, &["--durable"]).await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    let mut clients = Vec::new();
    for number in 0..30 {
        clients.push(
            AbsentClient::from(&cluster.gateway("g1").clients, &format!("room-{number}")).await?,
        );
    }
    let load = Load {
        rate: 100,
        ..Load::of_this_run()
    };
    let verify = Verify::start(&cluster, load, &[]).await?;
    for round in 0..times(1, 6) {
        cluster.protected().await;
        let admin = cluster.node("n2").admin.clone();
        let version = async || metric_at(&admin, "dunlin_map_version", &[]).await.ok();
        let before = version().await;
        cluster.kill_node("n1").await?;
        if round % 2 == 0 {
            eventually("a promotion", async || {
                (version().await > before).then_some(())
            })
            .await;
        }
        for name in ["n2", "n3"] {
            cluster.kill_node(name).await?;
        }
        for (name, pause) in NODES.into_iter().zip([0, 0, 5]) {
            lasts(Duration::from_secs(pause)).await;
            cluster.add_node(name, &["--durable"]).await?;
        }
        cluster.ready().await;
    }
    let verdict = verify.judge().await?;
    verdict.is_kept();
    verdict.has_no_gaps();
    // A gateway that remembers no publication.
    cluster.add_gateway("g2", &[]).await?;
    cluster.ready().await;
    for client in &clients {
        assert!(client.resumes(&cluster.gateway("g2").clients).await?);
    }
    Ok(())
}
