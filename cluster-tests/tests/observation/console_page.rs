//! The console in a browser, and the admin API behind it, mostly against a cluster with three gateways.

use anyhow::{Context, Result};
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::run;
use serde_json::json;

use crate::protocols::clients::{self, run_node_test};
use crate::protocols::mastodon;

#[tokio::test]
async fn an_operator_finds_out_why_a_user_missed_a_message() -> Result<()> {
    in_a_cluster("console-answers.test.mjs").await
}

#[tokio::test]
async fn an_operator_works_with_channels_and_apps() -> Result<()> {
    in_a_cluster("console-tools.test.mjs").await
}

#[tokio::test]
async fn the_admin_api_matches_its_description() -> Result<()> {
    in_a_cluster("admin-openapi.test.mjs").await
}

#[tokio::test]
async fn the_dashboard_of_one_server_shows_its_app() -> Result<()> {
    clients::node_test("dashboard-app.test.mjs").await
}

#[tokio::test]
async fn the_buttons_of_the_dashboard_work() -> Result<()> {
    clients::node_test("dashboard-buttons.test.mjs").await
}

#[tokio::test]
async fn the_dashboard_of_mastodon_shows_its_timelines() -> Result<()> {
    mastodon::node_test("dashboard-mastodon.test.mjs").await
}

async fn in_a_cluster(script: &str) -> Result<()> {
    let folder = Folder::new()?;
    let path = folder.path("tokens");
    let file = path.to_str().context("the path is not valid UTF-8")?;
    let mut tokens = json!({});
    for (name, scope) in [
        ("support", "cluster:admin,content:read"),
        ("wall", "cluster:read"),
        ("scraper", "metrics:read"),
    ] {
        let options = ["--name", name, "--scope", scope, "--file", file];
        let created = run(["token", "admin"].iter().chain(&options)).await?;
        tokens[name] = created.stdout.trim().into();
    }
    let (nodes, gateways) = (["n1", "n2", "n3"], ["g1", "g2", "g3"]);
    let mut cluster = Cluster::empty(&nodes).await?;
    cluster
        .add_node("n1", &["--admin-token-file", file])
        .await?;
    for name in &nodes[1..] {
        cluster.add_node(name, &[]).await?;
    }
    for name in gateways {
        // A client that lags stays until the test fills its queue.
        let mut command = cluster.gateway_command(name, &[]);
        command.env("DUNLIN_OUTBOX_AGE_MAX_S", "600");
        cluster.add_gateway_by(name, command).await?;
    }
    cluster.ready().await;
    let urls = gateways.map(|name| cluster.gateway(name).url());
    let pids = gateways.map(|name| cluster.gateway(name).pid());
    let described = json!({ "admins": cluster.admins(), "gatewayPids": pids, "tokens": tokens });
    let places = [
        ("DUNLIN_CLUSTER", described.to_string()),
        ("DUNLIN_URLS", urls.join(",")),
        ("DUNLIN_URL", urls[0].clone()),
    ];
    run_node_test(script, &places, || cluster.node("n1").log()).await
}
