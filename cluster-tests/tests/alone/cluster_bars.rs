//! Measures how long a cluster takes to start, and a publication to pass through it.
//! `make nightly` checks that the figures exist, and `make soak` compares them with the bars.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::bar;
use cluster_tests::client::metric_at;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::NatsServer;
use cluster_tests::process::run;
use cluster_tests::verify::is_soak;

/// From the start of the first process until all shards have owners and all processes are
/// ready.
#[tokio::test]
async fn a_cold_cluster_is_ready_soon() -> Result<()> {
    let mut cluster = Cluster::on(NatsServer::start().await?, &["n1", "n2", "n3"]).await?;
    let began = tokio::time::Instant::now();
    cluster.add_all().await?;
    cluster.ready().await;
    for gateway in cluster.gateways.values() {
        let shards = Cluster::inspect(&gateway.admin, "shards").await?;
        let owned = shards["shards"].as_array().context("a list")?;
        assert_eq!(owned.len(), usize::from(cluster.shards));
    }
    let took = began.elapsed();
    println!("three nodes and two gateways, cold: {took:?}");
    if is_soak() {
        bar::at_most("cold start", took, Duration::from_secs(5));
    }
    Ok(())
}

/// Publishes at one gateway and subscribes at the other.
#[tokio::test]
async fn the_benchmark_measures_from_one_gateway_to_another() -> Result<()> {
    let cluster = Cluster::start().await?;
    cluster.protected().await;
    let (from, to) = (cluster.gateway("g1").url(), cluster.gateway("g2").url());
    let mut pids = vec![cluster.gateway("g1").pid(), cluster.gateway("g2").pid()];
    pids.extend(cluster.nodes.values().map(|node| node.pid()));
    let pids: Vec<String> = pids.iter().map(ToString::to_string).collect();
    let pids = pids.join(",");
    let ended = run([
        "bench",
        "fanout",
        "--url",
        &from,
        "--subscribe-url",
        &to,
        "--channels",
        "10",
        "--subscribers",
        "20",
        "--rate",
        "200",
        "--seconds",
        "2",
        "--pid",
        &pids,
    ])
    .await?;
    assert!(ended.status.success(), "{ended:?}");
    let report: serde_json::Value = serde_json::from_str(&ended.stdout)?;
    // Each publication reaches the two subscribers of its channel.
    assert_eq!(report["deliveries"], 2 * 400, "{report}");
    assert_eq!(report["connections_lost"], 0, "{report}");
    let at = |name: &str| report["latency_us"][name].as_u64().context("a latency");
    let (p50, p99) = (at("p50")?, at("p99")?);
    println!("across gateways: p50 {p50} us, p99 {p99} us");
    assert!(p50 > 0 && p50 <= p99, "{report}");
    if is_soak() {
        bar::at_most("p50 across gateways, in us", p50, 1_000);
        bar::at_most("p99 across gateways, in us", p99, 4_000);
    }
    Ok(())
}

/// Acknowledgements that owners sent after their standby had confirmed.
async fn acks_of(cluster: &Cluster) -> Result<f64> {
    let mut acks = 0.0;
    for node in cluster.nodes.values() {
        let own = metric_at(&node.admin, "dunlin_acks_total", &["copies=\"2\""]);
        // The metric appears with the first acknowledgement.
        acks += own.await.unwrap_or_default();
    }
    Ok(acks)
}

/// Measures how long acknowledgements take that need a standby, and how many are possible
/// per second. The owners must have counted each of them.
#[tokio::test]
async fn the_benchmark_publishes_over_http_and_as_a_gateway() -> Result<()> {
    let cluster = Cluster::start().await?;
    cluster.protected().await;
    let (gateway, bus) = (cluster.gateway("g1").url(), cluster.nats.url());
    let nodes = cluster.nodes.values().map(|node| node.pid().to_string());
    let pids: Vec<String> = nodes.collect();
    let seconds = if is_soak() { "10" } else { "1" };
    let mut reports = Vec::new();
    for how in [
        ["--bus", &bus, "--in-flight", "1"],
        ["--bus", &bus, "--in-flight", "512"],
        ["--url", &gateway, "--in-flight", "1"],
        ["--url", &gateway, "--in-flight", "64"],
        ["--url", &gateway, "--batch", "10"],
    ] {
        let before = acks_of(&cluster).await?;
        let pids = pids.join(",");
        let what = ["bench", "publish", "--seconds", seconds, "--pid", &pids];
        let ended = run(what.iter().chain(&how)).await?;
        assert!(ended.status.success(), "{ended:?}");
        println!("{how:?}\n{}", ended.stderr);
        let report: serde_json::Value = serde_json::from_str(&ended.stdout)?;
        let acks = report["acks"].as_u64().context("acks")?;
        assert_eq!(report["refused"], serde_json::json!({}), "{report}");
        // Plus the first publication into each channel, which is not measured.
        let counted = acks_of(&cluster).await? - before;
        assert_eq!(counted, (acks + 1_000) as f64, "{report}");
        if how[0] == "--bus" {
            let both = serde_json::json!({ "2": acks });
            assert_eq!(report["acks_by_copies"], both, "{report}");
        }
        let cpu = report["cpu"].as_array().context("a list")?;
        assert_eq!(cpu.len(), 4, "three nodes and the load: {report}");
        reports.push(report);
    }
    let (sequential, pipelined) = (&reports[0], &reports[1]);
    let latency = |name: &str| sequential["latency_us"][name].as_u64().context("a latency");
    let (p50, p99) = (latency("p50")?, latency("p99")?);
    let rate = pipelined["acks_per_s"].as_f64().context("a rate")?;
    println!("one after the other: p50 {p50} us, p99 {p99} us; together {rate:.0}/s");
    assert!(p50 > 0 && p50 <= p99, "{sequential}");
    if is_soak() {
        bar::at_most("p50 of acknowledgements, in us", p50, 1_000);
        bar::at_most("p99 of acknowledgements, in us", p99, 5_000);
        bar::at_least("acknowledgements per second", rate, 25_000.0);
    }
    Ok(())
}
