//! Measures what many channels on two gateways cost at the owners and at NATS.
//!
//! `CHANNELS` sets their number, 10,000 by default; `make soak` uses 100,000 with a
//! release build. The test process needs one open file per connection.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::client::{Pusher, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::memory::without_caches;
use cluster_tests::process::Dev;
use cluster_tests::{eventually, pace};
use futures_util::future::try_join_all;

/// Channels per connection.
const PER_CONNECTION: usize = 200;
/// Bar for the memory of one channel: 512 bytes at its owner, and as much at its standby.
const BYTES_PER_CHANNEL_MAX: f64 = 2.0 * 512.0;
/// Memory that does not depend on the number of channels, but matters when there are few:
/// allocator slack, buffers of the bus, and stacks that are used for the first time.
const BYTES_FIXED: f64 = 3.0 * 1_024.0 * 1_024.0;

fn channels() -> Result<usize> {
    match std::env::var_os("CHANNELS") {
        None => Ok(10_000),
        Some(text) => Ok(text.to_str().context("CHANNELS is a number")?.parse()?),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn channels_cost_the_owners_little_and_nats_nothing() -> Result<()> {
    let count = channels()?;
    let nodes = ["n1", "n2", "n3"];
    let mut cluster = Cluster::empty(&nodes).await?;
    for name in nodes {
        let command = cluster.node_command(name, &[]).await?;
        cluster.add_node_by(name, without_caches(command)).await?;
    }
    for name in ["g1", "g2"] {
        cluster.add_gateway(name, &[]).await?;
    }
    cluster.ready().await;
    cluster.protected().await;
    // Ten channels first, so that the costs of the first use are not measured.
    let mut clients = follow(&cluster, 0, 10).await?;
    let subscriptions = subscriptions(&cluster).await?;
    ensure!(
        subscriptions.iter().all(|count| [5.0, 7.0].contains(count)),
        "{subscriptions:?}"
    );
    let before = settled_rss(&cluster).await?;
    let mut from = 10;
    while from < count {
        let until = (from + 20 * PER_CONNECTION).min(count);
        clients.extend(follow(&cluster, from, until).await?);
        from = until;
    }
    eventually("the owners count all channels", async || {
        let counts = cluster.nodes.values().map(async |node| -> Result<f64> {
            let page = cluster_tests::client::get(&node.admin, "/metrics").await?;
            Ok(sum(&page.body, "dunlin_shard_interest{"))
        });
        let interest: f64 = try_join_all(counts).await.ok()?.iter().sum();
        (interest == 2.0 * count as f64).then_some(())
    })
    .await;
    let grown = settled_rss(&cluster).await?.saturating_sub(before) as f64;
    let each = grown / count as f64;
    println!(
        "{count} channels: {each:.0} bytes each at owners and standbys, {subscriptions:?} subscriptions"
    );
    ensure!(
        grown <= BYTES_FIXED + BYTES_PER_CHANNEL_MAX * count as f64,
        "{each} bytes per channel"
    );
    if count >= 100_000 {
        ensure!(each <= BYTES_PER_CHANNEL_MAX, "{each} bytes per channel");
    }
    ensure!(
        self::subscriptions(&cluster).await? == subscriptions,
        "the number of subscriptions does not depend on the channels"
    );
    drop(clients);
    Ok(())
}

/// Follows each channel once at each gateway.
async fn follow(cluster: &Cluster, from: usize, until: usize) -> Result<Vec<Pusher>> {
    let mut connections = Vec::new();
    for gateway in cluster.gateways.values() {
        for start in (from..until).step_by(PER_CONNECTION) {
            let mine = start..(start + PER_CONNECTION).min(until);
            connections.push(connect(gateway, mine));
        }
    }
    try_join_all(connections).await
}

async fn connect(gateway: &Dev, channels: Range<usize>) -> Result<Pusher> {
    let mut client = Pusher::connect(gateway).await?;
    let names = Vec::from_iter(channels.map(|number| format!("room-{number}")));
    client.subscribe_all(&names).await?;
    Ok(client)
}

/// The number of NATS subscriptions of each process.
async fn subscriptions(cluster: &Cluster) -> Result<Vec<f64>> {
    let nodes = cluster.nodes.values().map(|node| &node.admin);
    let gateways = cluster.gateways.values().map(|gateway| &gateway.admin);
    let counts = nodes
        .chain(gateways)
        .map(|admin| metric_at(admin, "dunlin_bus_subscriptions", &[]));
    try_join_all(counts).await
}

/// Waits until memory has stopped falling. The buffers of a burst of requests are freed within a second.
async fn settled_rss(cluster: &Cluster) -> Result<u64> {
    let mut last = rss(cluster)?;
    for _ in 0..20 {
        pace(Duration::from_millis(1_500)).await;
        let now = rss(cluster)?;
        if now >= last - last / 100 {
            return Ok(now);
        }
        last = now;
    }
    bail!("memory keeps falling")
}

/// Resident memory of all nodes together, without their code.
fn rss(cluster: &Cluster) -> Result<u64> {
    let nodes = cluster.nodes.values();
    nodes.map(|node| Ok(node.usage()?.anonymous_bytes)).sum()
}

fn sum(page: &str, family: &str) -> f64 {
    let lines = page.lines().filter(|line| line.starts_with(family));
    lines
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum()
}
