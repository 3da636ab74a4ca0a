//! The Centrifuge protocol, with its official SDKs. If `CENTRIFUGO` names that program, the tests that
//! are meant for both run against it instead, which shows that they are right.

use std::process::Stdio;

use anyhow::{Context, Result};
use cluster_tests::cluster::Cluster;
use cluster_tests::log_kind::LogKind;
use cluster_tests::nats::{Folder, free_address};
use cluster_tests::process::Dev;
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;

use crate::protocols::clients::{kill_on_request, run_node_test};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const APPS: &str = include_str!("../../clients/centrifuge/dunlin.toml");
const OF_CENTRIFUGO: &str = include_str!("../../clients/centrifuge/centrifugo.json");

#[tokio::test]
async fn the_sdk_for_javascript() -> Result<()> {
    against_either("centrifuge/clients.test.mjs").await
}

#[tokio::test]
async fn the_server_api_and_the_proxies() -> Result<()> {
    against_either("centrifuge/backend.test.mjs").await
}

#[tokio::test]
async fn the_sdks_for_python_go_and_java() -> Result<()> {
    against_either("centrifuge/sdks.test.mjs").await
}

#[tokio::test]
async fn beside_the_other_protocols() -> Result<()> {
    against_dunlin("centrifuge/shared.test.mjs").await
}

#[tokio::test]
async fn no_protocol_opens_what_another_protects() -> Result<()> {
    against_dunlin("centrifuge/access.test.mjs").await
}

#[tokio::test]
async fn no_client_gets_more_than_it_is_granted() -> Result<()> {
    against_dunlin("centrifuge/guards.test.mjs").await
}

#[tokio::test]
async fn nothing_is_lost_after_the_api_has_subscribed_a_user() -> Result<()> {
    against_dunlin("centrifuge/ordered.test.mjs").await
}

#[tokio::test]
async fn imported_settings_work_as_in_centrifugo() -> Result<()> {
    crate::protocols::token_clients::with_own_servers("centrifuge/imported.test.mjs").await
}

#[tokio::test]
async fn only_the_listed_answers_differ_from_centrifugo() -> Result<()> {
    crate::protocols::token_clients::with_own_servers("centrifuge/comparison.test.mjs").await
}

#[tokio::test]
async fn a_durable_restart_costs_no_publication_and_no_subscription() -> Result<()> {
    crate::protocols::token_clients::with_own_servers("centrifuge/restart.test.mjs").await
}

#[tokio::test]
async fn clients_stay_connected_while_durable_nodes_restart() -> Result<()> {
    with_killer("centrifuge/power-cut.test.mjs", LogKind::AllDurable).await
}

#[tokio::test]
async fn sdks_miss_nothing_while_gateway_owner_and_bus_are_killed() -> Result<()> {
    with_killer("centrifuge/faults.test.mjs", LogKind::NoLog).await
}

async fn with_killer(file: &str, log: LogKind) -> Result<()> {
    let (mut cluster, mut places) = start(log).await?;
    let killer = TcpListener::bind("127.0.0.1:0").await?;
    places.push(("DUNLIN_KILLER", format!("http://{}", killer.local_addr()?)));
    let outcome = tokio::select! {
        outcome = run_node_test(file, &places, String::new) => outcome,
        ended = kill_on_request(&killer, &mut cluster) => ended,
    };
    outcome.with_context(|| cluster.gateway("c2").log())
}

#[tokio::test]
async fn the_configuration_in_the_manual_is_accepted() -> Result<()> {
    let page =
        std::fs::read_to_string(cluster_tests::repository().join("docs/protocol/centrifuge.md"))?;
    let config = page
        .split("```")
        .find_map(|block| block.strip_prefix("toml"));
    Dev::start_configured(config.context("a configuration")?, &[])
        .await
        .map(drop)
}

async fn against_either(file: &str) -> Result<()> {
    let Some(program) = std::env::var_os("CENTRIFUGO") else {
        return against_dunlin(file).await;
    };
    let (folder, backend, address) = (Folder::new()?, free_address()?, free_address()?);
    let (_, port) = address.split_once(':').context("a port")?;
    let config = folder.file("config.json", &OF_CENTRIFUGO.replace("BACKEND", &backend))?;
    let _server = Command::new(program)
        .args(["--http_server.port", port, "--config"])
        .arg(config)
        .stderr(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;
    let is_open = async || TcpStream::connect(&address).await.ok();
    cluster_tests::eventually("Centrifugo listens", is_open).await;
    let places = [
        ("DUNLIN_URL", format!("http://{address}")),
        ("BACKEND", format!("http://{backend}")),
        ("IS_CENTRIFUGO", "1".to_owned()),
    ];
    run_node_test(file, &places, String::new).await
}

async fn against_dunlin(file: &str) -> Result<()> {
    let (cluster, places) = start(LogKind::NoLog).await?;
    let log = || {
        ["c1", "c2"]
            .map(|name| cluster.gateway(name).log())
            .concat()
    };
    run_node_test(file, &places, log).await
}

/// Starts three nodes and two gateways. Returns the variables that tell a test their addresses.
async fn start(log: LogKind) -> Result<(Cluster, Vec<(&'static str, String)>)> {
    let (mut cluster, backend) = (Cluster::empty(&NODES).await?, free_address()?);
    let (folder, apps) = (Folder::new()?, APPS.replace("BACKEND", &backend));
    let (namespaces, _) = apps.split_once("[[apps]]").context("an app")?;
    let config = folder.file("node.toml", namespaces)?;
    let arguments = ["--config", &config.to_string_lossy()];
    // A kind of log brings its own file.
    let arguments = if log == LogKind::NoLog {
        &arguments[..]
    } else {
        &[]
    };
    cluster.log = log;
    for name in NODES {
        cluster.add_node(name, arguments).await?;
    }
    cluster.add_gateways_of(&apps, &["c1", "c2"]).await?;
    cluster.protected().await;
    let gateways = ["c1", "c2"].map(|name| cluster.gateway(name));
    let places = vec![
        ("DUNLIN_URL", gateways[0].url()),
        ("DUNLIN_URLS", gateways.map(Dev::url).join(",")),
        ("DUNLIN_ADMIN", format!("http://{}", gateways[0].admin)),
        ("DUNLIN_PID", gateways[0].pid().to_string()),
        ("BACKEND", format!("http://{backend}")),
    ];
    Ok((cluster, places))
}
