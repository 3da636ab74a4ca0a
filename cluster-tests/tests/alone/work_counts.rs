//! What a publication and an idle cluster cost, in counts that do not depend on the machine.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::NatsServer;
use cluster_tests::process::{is_skipped_in_release, run};
use cluster_tests::{SETTLES, eventually_within, pace};
use proto::shard::SHARDS_DEFAULT;
use serde_json::Value;
use tokio::time::Instant;

const CENTRIFUGE: &str = include_str!("../../examples/bars/centrifuge.toml");

/// Makes a debug build print jemalloc's counters as JSON when it ends.
const COUNTERS: (&str, &str) = (
    "_RJEM_MALLOC_CONF",
    "stats_print:true,stats_print_opts:Jgdablxe",
);

/// Timers run whatever the load, and a slow machine has fewer publications to share them. So the
/// counts of these few publications, in the same time, are subtracted.
const FEW: &str = "--rate 2 --no-floor --seconds 12";
const IN_A_ROW: &str = "--in-flight 1 --seconds 12";

/// Nodes with one thread, and gateways for Centrifuge clients.
async fn start(nodes: usize, gateways: usize, shards: Option<u16>) -> Result<Cluster> {
    let names =
        |letter, count| Vec::from_iter((1..=count).map(|number| format!("{letter}{number}")));
    let nats = NatsServer::start_with("http: \"127.0.0.1:-1\"").await?;
    let mut cluster = Cluster::on(nats, &["n1", "n2", "n3"]).await?;
    cluster.shards = shards.unwrap_or(cluster.shards);
    for name in names('n', nodes) {
        let mut node = cluster.node_command(&name, &[]).await?;
        node.envs([COUNTERS, ("DUNLIN_WORKERS", "1")]);
        cluster.add_node_by(&name, node).await?;
    }
    let apps = cluster.certs().with_file_name("apps.toml");
    std::fs::write(&apps, CENTRIFUGE)?;
    for name in names('g', gateways) {
        let mut gateway = cluster.gateway_without_apps(&name);
        gateway.arg("--config").arg(&apps);
        gateway.envs([
            COUNTERS,
            ("DUNLIN_WORKERS", "1"),
            ("DUNLIN_REBALANCE", "none"),
        ]);
        cluster.add_gateway_by(&name, gateway).await?;
    }
    cluster.ready().await;
    cluster.protected().await;
    Ok(cluster)
}

/// Publishes at `g1`. Returns the number of deliveries.
async fn publish(cluster: &Cluster, arguments: &str) -> Result<f64> {
    let url = cluster.gateway("g1").url();
    let line = format!("bench many --protocol centrifugo --url {url} {arguments}");
    let ended = run(line.split_whitespace()).await?;
    assert!(ended.status.success(), "{ended:?}");
    let report: Value = serde_json::from_str(&ended.stdout)?;
    assert_eq!(report["deliveries"], report["deliveries_expected"]);
    report["deliveries"]
        .as_f64()
        .filter(|count| *count > 0.0)
        .context("no deliveries")
}

/// The same, to 100 channels with one subscriber each at `g2`.
async fn publish_across(cluster: &Cluster, arguments: &str) -> Result<f64> {
    let url = cluster.gateway("g2").url();
    publish(
        cluster,
        &format!("--channels 100 --followers 1 --subscribe-url {url} {arguments}"),
    )
    .await
}

/// From the count and the publications of a load, and those of [`FEW`].
fn per_publication((all, many): (f64, f64), (base, few): (f64, f64)) -> f64 {
    (all - base) / (many - few)
}

/// The sum of a figure of NATS over the connections whose names begin so.
async fn on_bus(cluster: &Cluster, process: &str, figure: &str) -> Result<f64> {
    let connections = cluster.nats.connections().await?;
    let is_meant = |it: &&Value| {
        it["name"]
            .as_str()
            .is_some_and(|name| name.starts_with(process))
    };
    let figures = connections
        .iter()
        .filter(is_meant)
        .map(|it| it[figure].as_f64());
    figures.sum::<Option<f64>>().context("no such figure")
}

#[tokio::test]
async fn a_parallel_batch_needs_few_bus_messages() -> Result<()> {
    let cluster = start(3, 2, None).await?;
    let before = on_bus(&cluster, "", "in_msgs").await?;
    let load = "--in-flight 1 --batch 100 --seconds 3";
    let batches = publish_across(&cluster, load).await? / 100.0;
    let each = (on_bus(&cluster, "", "in_msgs").await? - before) / batches;
    println!("{each:.1} bus messages for a batch of 100");
    assert!((3.0..=40.0).contains(&each), "{each}");
    Ok(())
}

#[tokio::test]
async fn a_publication_wakes_the_nodes_few_times() -> Result<()> {
    let cluster = start(3, 2, None).await?;
    let switches = || {
        let of_nodes = (cluster.nodes.values())
            .map(|node| cluster_tests::system::voluntary_switches(node.pid()));
        anyhow::Ok(of_nodes.sum::<Result<u64>>()? as f64)
    };
    let measure = async |load| {
        let before = switches()?;
        let publications = publish_across(&cluster, load).await?;
        anyhow::Ok((switches()? - before, publications))
    };
    let (all, base) = (measure(IN_A_ROW).await?, measure(FEW).await?);
    let each = per_publication(all, base);
    println!("{each:.2} voluntary context switches for a publication: {all:?}, {base:?}");
    assert!((0.1..=3.5).contains(&each), "{each}");
    Ok(())
}

/// The allocations of all processes in their whole life, and the publications of this load.
async fn allocations(load: &str) -> Result<(f64, f64)> {
    let mut cluster = start(3, 2, None).await?;
    let publications = publish_across(&cluster, load).await?;
    let mut logs = Vec::new();
    for gateway in cluster.gateways.values_mut() {
        gateway.terminate().await?;
        logs.push(gateway.log());
    }
    for node in cluster.nodes.values_mut() {
        node.terminate_despite_its_vote().await?;
        logs.push(node.log());
    }
    let mut sum = 0.0;
    for log in logs {
        let start = log
            .find("{\"jemalloc\"")
            .with_context(|| format!("no counters in {log}"))?;
        let counters: Value = serde_json::Deserializer::from_str(&log[start..])
            .into_iter()
            .next()
            .context("JSON")??;
        for size in ["small", "large"] {
            let requests = &counters["jemalloc"]["stats.arenas"]["merged"][size]["nrequests"];
            sum += requests
                .as_f64()
                .with_context(|| format!("no requests in {counters}"))?;
        }
    }
    Ok((sum, publications))
}

#[tokio::test]
async fn a_publication_needs_few_allocations() -> Result<()> {
    if is_skipped_in_release() {
        return Ok(());
    }
    // This also leaves out the start and the end of the processes.
    let (base, all) = (allocations(FEW).await?, allocations(IN_A_ROW).await?);
    let alone = per_publication(all, base);
    let broadcasts = allocations(&format!("{IN_A_ROW} --broadcast 100")).await?;
    let in_broadcast = per_publication(broadcasts, base);
    println!(
        "{alone:.1} allocations for a publication, {in_broadcast:.1} in a broadcast: {all:?}, {base:?}"
    );
    assert!((10.0..=100.0).contains(&alone), "{alone}");
    assert!((10.0..=35.0).contains(&in_broadcast), "{in_broadcast}");
    Ok(())
}

#[tokio::test]
async fn an_idle_cluster_sends_little_to_its_nodes() -> Result<()> {
    let cluster = start(6, 8, Some(SHARDS_DEFAULT)).await?;
    // Each gateway delivers in almost every shard. Publishing is the same for all eight.
    let urls = Vec::from_iter(cluster.gateways.values().map(|gateway| gateway.url())).join(",");
    let load = format!(
        "--channels 1000 --followers 8 --in-flight 1 --broadcast 1000 --seconds 1 \
         --no-floor --spread {urls}"
    );
    // Each run has other channels. One run with all of them takes long on a slow machine.
    for _ in 0..2 {
        publish(&cluster, &load).await?;
    }
    eventually_within(
        SETTLES,
        "the nodes receive at most 60,000 bytes a second",
        async || {
            let (began, before) = (
                Instant::now(),
                on_bus(&cluster, "node", "out_bytes").await.ok()?,
            );
            // Each owner gets its digests once in this time.
            pace(Duration::from_secs(4)).await;
            let bytes = on_bus(&cluster, "node", "out_bytes").await.ok()? - before;
            let rate = bytes / began.elapsed().as_secs_f64();
            println!("{rate:.0} bytes a second");
            (10_000.0..=60_000.0).contains(&rate).then_some(())
        },
    )
    .await;
    Ok(())
}
