//! The dashboard in a browser, while its cluster is under load and is taken apart.

use anyhow::{Context, Result};
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::run;
use serde_json::json;

use crate::protocols::clients::run_node_test;

#[tokio::test]
async fn an_operator_reads_the_dashboard_and_acts() -> Result<()> {
    let folder = Folder::new()?;
    let file = folder.path("tokens");
    let file = file.to_str().context("a path")?;
    let token = async |name, scope| {
        let made = run([
            "token", "admin", "--name", name, "--scope", scope, "--file", file,
        ])
        .await?;
        anyhow::Ok(made.stdout.trim().to_owned())
    };
    let tokens = json!({
        "admin": token("on-call", "cluster:admin,content:read").await?,
        "read": token("wall", "cluster:read").await?,
        "metrics": token("prometheus", "metrics:read").await?,
    });
    let mut cluster = Cluster::empty(&["n1", "n2", "n3"]).await?;
    let mut pids = json!({ "nats": cluster.nats.pid() });
    for (name, arguments) in [
        ("n1", &["--admin-token-file", file][..]),
        ("n2", &[]),
        ("n3", &[]),
    ] {
        cluster.add_node(name, arguments).await?;
        pids[name] = cluster.node(name).pid().into();
    }
    for name in ["g1", "g2"] {
        cluster.add_gateway(name, &[]).await?;
        pids[name] = cluster.gateway(name).pid().into();
    }
    cluster.ready().await;
    let urls = ["g1", "g2"].map(|name| cluster.gateway(name).url());
    let described = json!({ "admins": cluster.admins(), "pids": pids, "tokens": tokens });
    let places = [
        ("DUNLIN_URL", urls[0].clone()),
        ("DUNLIN_URLS", urls.join(",")),
        ("DUNLIN_CLUSTER", described.to_string()),
    ];
    run_node_test("dashboard.test.mjs", &places, || cluster.node("n1").log()).await
}

#[tokio::test]
async fn the_dashboard_works_behind_proxies() -> Result<()> {
    let folder = Folder::new()?;
    let file = folder.path("tokens");
    let file = file.to_str().context("a path")?;
    let scope = "cluster:admin,content:read";
    let made = run([
        "token", "admin", "--name", "on-call", "--scope", scope, "--file", file,
    ])
    .await?;
    let mut cluster = Cluster::empty(&["n1", "n2", "n3"]).await?;
    let mut pids = json!({});
    for name in ["n1", "n2", "n3"] {
        cluster
            .add_node(name, &["--admin-token-file", file])
            .await?;
        pids[name] = cluster.node(name).pid().into();
    }
    cluster
        .add_gateway("g1", &["--admin-hosts", "ops.localhost"])
        .await?;
    cluster.ready().await;
    let described =
        json!({ "admins": cluster.admins(), "pids": pids, "token": made.stdout.trim() });
    let places = [
        ("DUNLIN_URL", cluster.gateway("g1").url()),
        ("DUNLIN_CLUSTER", described.to_string()),
    ];
    run_node_test("dashboard-proxy.test.mjs", &places, || {
        cluster.node("n1").log()
    })
    .await
}

#[tokio::test]
async fn an_ordinary_day_raises_no_alarm() -> Result<()> {
    let nats = cluster_tests::nats::binary()?.display().to_string();
    run_node_test(
        "ordinary-day.test.mjs",
        &[("NATS_SERVER", nats)],
        String::new,
    )
    .await
}
