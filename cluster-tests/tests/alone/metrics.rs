//! Starts the cluster in which `clients/metrics` compares the metrics with its own counts and times.

use anyhow::Result;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::is_debug_build;
use serde_json::{Map, json};

use crate::protocols::clients::run_node_test;
use crate::protocols::mastodon::Instance;

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const OF_NODES: [&str; 2] = ["--workers=2", "--memory-budget=64MiB"];
const OF_GATEWAYS: [&str; 4] = [
    "--rebalance=none",
    "--outbox-bytes-max=65536",
    "--metrics-names=sockudo",
    "--drain-delay-s=5",
];

#[tokio::test]
async fn metrics_agree_with_what_clients_count() -> Result<()> {
    let (instance, folder) = (Instance::start().await?, Folder::new()?);
    let apps = folder.file("apps.toml", include_str!("../../clients/metrics/apps.toml"))?;
    let (mut cluster, mut processes) = (Cluster::empty(&NODES).await?, Map::new());
    for name in NODES {
        let command = instance.configure(cluster.node_command(name, &OF_NODES).await?);
        cluster.add_node_by(name, command).await?;
        let node = cluster.node(name);
        let process = json!({ "pid": node.pid(), "admin": node.admin, "workers": 2 });
        processes.insert(name.into(), process);
    }
    for (name, workers) in [("g1", 4), ("g2", 1), ("m", 2)] {
        let mut command = cluster.gateway_without_apps(name);
        if name == "m" {
            // By this name, the test finds its connections in PostgreSQL.
            let database = format!("{}?application_name=gateway", instance.database.url);
            command = instance.configure(command);
            command.env("DATABASE_URL", database).env("DB_POOL", "2");
        } else {
            command.arg("--config").arg(&apps).args(OF_GATEWAYS);
        }
        command.arg(format!("--workers={workers}"));
        cluster.add_gateway_by(name, command).await?;
        let gateway = cluster.gateway(name);
        let (pid, admin, url) = (gateway.pid(), &gateway.admin, gateway.url());
        let process = json!({ "pid": pid, "admin": admin, "workers": workers, "url": url });
        processes.insert(name.into(), process);
    }
    cluster.ready().await;
    cluster.protected().await;
    let urls = ["g1", "g2"].map(|name| cluster.gateway(name).url());
    let places = [
        ("PROCESSES", json!(processes).to_string()),
        ("DUNLIN_URL", urls[0].clone()),
        ("DUNLIN_URLS", urls.join(",")),
        ("APPS_FILE", apps.display().to_string()),
        ("CERTS", cluster.certs().display().to_string()),
        ("SHARDS", cluster.shards.to_string()),
        ("NATS_PID", json!(cluster.nats.pid()).to_string()),
        ("IS_DEBUG_BUILD", is_debug_build().to_string()),
        ("TEST_REDIS", instance.redis.url.clone()),
        ("TEST_DATABASE", instance.database.url.clone()),
    ];
    let log = || cluster.gateway("g1").log();
    run_node_test("metrics/metrics.test.mjs", &places, log).await
}
