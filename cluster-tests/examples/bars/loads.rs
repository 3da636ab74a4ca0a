//! Runs a load against servers, and returns its report.

use std::fmt;
use std::fs::{self, File};
use std::io::Write;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use cluster_tests::client::{get, metric};
use cluster_tests::cluster::is_ready;
use cluster_tests::traffic::Publisher;
use cluster_tests::{crowd, eventually, lasts, pace};
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use crate::counts::Count;
use crate::room::Event;
use crate::servers::Servers;
use crate::split;
use crate::variant::{Program, Shape};

#[derive(Debug)]
pub(crate) enum Load {
    /// The arguments of `dunlin bench`.
    Bench(String),
    Failover,
    /// The number of followed channels.
    Crowd(usize),
    Restart,
    /// The number of clients, and the seconds of publishing.
    Http2(usize, usize),
    /// The same for one channel at all gateways.
    Split(usize, usize),
    /// The arguments of `dunlin bench publish`, which takes the place of a gateway.
    OverBus(String),
    Room(Event),
    /// The arguments of `dunlin bench`, which runs in both directions.
    Paired(String),
    /// The seconds at each rate.
    HighestRate(usize),
    Count(Count),
}

impl fmt::Display for Load {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&match self {
            Self::Bench(arguments) => format!("dunlin bench {arguments}"),
            Self::Failover => "a cluster is idle, then loses a follower and its leader".into(),
            Self::Crowd(channels) => format!("a node dies, with {channels} followed channels"),
            Self::Restart => "a server with up to 1 GB of log is killed and started".into(),
            Self::Http2(clients, _) | Self::Split(clients, _) => {
                format!("{clients} clients of one channel")
            }
            Self::OverBus(arguments) => format!("dunlin bench {arguments} --bus"),
            Self::Room(event) => format!("{} viewers; {:?}", event.viewers, event.faults),
            Self::Paired(arguments) => format!("twice dunlin bench {arguments}"),
            Self::HighestRate(_) => "single publications, with a p99 below 50 ms".into(),
            Self::Count(count) => format!("{count:?}"),
        })
    }
}

impl Load {
    pub(crate) async fn measure(&self, servers: &mut Servers) -> Result<Value> {
        match self {
            Self::Bench(arguments) => {
                let report = tokio::select! {
                    report = bench(servers, arguments) => report?,
                    failure = scrape(servers), if servers.variant.is_scraped => failure?,
                };
                with_derived_figures(report, servers).await
            }
            Self::Failover => failover(servers).await,
            Self::Crowd(channels) => {
                let cluster = servers.cluster.as_mut().context("no cluster")?;
                Ok(json!(crowd::lose_a_node(cluster, *channels).await?))
            }
            Self::Restart => restart(servers).await,
            Self::Http2(clients, seconds) => crate::http2::run(servers, *clients, *seconds).await,
            Self::Split(clients, seconds) => split::followers(servers, *clients, *seconds).await,
            Self::OverBus(arguments) => split::over_bus(servers, arguments).await,
            Self::Room(event) => event.play(servers).await,
            Self::Paired(arguments) => crate::paired::measure(servers, arguments).await,
            Self::HighestRate(seconds) => crate::rates::highest(servers, *seconds).await,
            Self::Count(count) => count.take(servers).await,
        }
    }
}

pub(crate) async fn bench(servers: &Servers, arguments: &str) -> Result<Value> {
    bench_between(servers, arguments, [0, 1]).await
}

/// `gateways`: the places of the one for publishers, and of the one for the subscribers of a cluster.
pub(crate) async fn bench_between(
    servers: &Servers,
    arguments: &str,
    gateways: [usize; 2],
) -> Result<Value> {
    let (variant, urls) = (servers.variant, servers.urls());
    let line = format!("bench {arguments} {}", variant.arguments);
    let mut bench = servers.tool_at(&line, gateways[0]);
    let pids = Vec::from_iter(servers.pids()?.iter().map(u32::to_string));
    bench.args(["--pid", &pids.join(",")]);
    bench.args(variant.has_compression.then_some("--compression"));
    let scenario = arguments.split(' ').next().unwrap_or_default();
    match variant.shape {
        Shape::Cluster | Shape::Pair if scenario != "publish" => {
            bench.args(["--subscribe-url", &urls[gateways[1]]])
        }
        Shape::Two | Shape::Four | Shape::Spread => bench.args(["--spread", &urls.join(",")]),
        _ => &mut bench,
    };
    let is_paced = matches!(scenario, "fanout" | "many");
    if variant.program == Program::Centrifugo {
        bench.args((!servers.has_apps()).then_some("--protocol=centrifugo"));
        // The floor does not depend on the server.
        bench.args((is_paced && !arguments.contains("--no-floor")).then_some("--no-floor"));
    }
    let ended = bench.output().await?;
    let notes = String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.success(), "{notes}");
    let report: Value = serde_json::from_slice(&ended.stdout).context("the report")?;
    let is_whole = report["connections_lost"].as_u64().unwrap_or_default() == 0
        && report["deliveries"] == report["deliveries_expected"]
        && report["crowd_deliveries"] == report["crowd_deliveries_expected"];
    ensure!(is_whole, "something was lost: {report}");
    // A refused publication is not among the expected deliveries.
    let is_accepted = !is_paced || report["refused"] == 0;
    ensure!(is_accepted, "publications were refused: {report}");
    let is_timed = report["latency_us"]["max"] != 0;
    ensure!(is_timed, "the run was too short for a latency: {report}");
    Ok(report)
}

/// Reads the metrics of each process twice a second, for longer than any load takes.
async fn scrape(servers: &Servers) -> Result<Value> {
    let nodes = servers.cluster.iter().flat_map(|it| it.nodes.values());
    let gateways = servers.gateways().map(|gateway| &gateway.admin);
    let admins = Vec::from_iter(gateways.chain(nodes.map(|node| &node.admin)));
    for admin in admins.iter().cycle().take(100_000) {
        let (page, ()) = tokio::join!(
            get(admin, "/metrics"),
            pace(Duration::from_millis(500) / admins.len() as u32)
        );
        ensure!(page?.status == 200, "{admin} has no metrics");
    }
    bail!("the load does not end")
}

/// Adds each figure whose sources the report has.
async fn with_derived_figures(mut report: Value, servers: &Servers) -> Result<Value> {
    if let Some(gateway) = servers.gateways().last() {
        for (name, counter) in [
            ("token_checks", "dunlin_token_checks_total"),
            ("owner_reads", "dunlin_history_reads_total"),
        ] {
            report[name] = metric(gateway, counter, &[]).await.ok().into();
        }
    }
    if servers.variant.shape == Shape::Durable {
        report["syncs_per_s"] = syncs_per_s(servers)?.into();
    }
    let sum = |names: &[&str]| {
        let values = names.iter().map(|name| report[name].as_f64());
        values.sum::<Option<f64>>()
    };
    let ratios: [(&str, &str, &[&str]); 4] = [
        (
            "again_to_first",
            "subscribed_per_s",
            &["first_subscribed_per_s"],
        ),
        // Each client connects twice.
        (
            "token_checks_per_connection",
            "token_checks",
            &["connections", "connections", "retried"],
        ),
        (
            "owner_reads_per_s",
            "owner_reads",
            &["first_connect_s", "reconnect_s"],
        ),
        ("ack_to_sync", "syncs_per_s", &["acks_per_s"]),
    ];
    let ratios = ratios.map(|(name, part, whole)| Some((name, sum(&[part])? / sum(whole)?)));
    for (name, ratio) in ratios.into_iter().flatten() {
        report[name] = ratio.into();
    }
    Ok(report)
}

/// Synced writes to the disk of the server, one after another.
fn syncs_per_s(servers: &Servers) -> Result<f64> {
    let (mut file, began) = (File::create(servers.folder.path("synced"))?, Instant::now());
    for _ in 0..1_000 {
        file.write_all(&[0; 300])?;
        file.sync_data()?;
    }
    Ok(1_000.0 / began.elapsed().as_secs_f64())
}

/// Sent by the whole machine. procfs cannot read this file if the kernel lacks UDP-Lite.
pub(crate) fn datagrams() -> Result<f64> {
    let table = fs::read_to_string("/proc/net/snmp")?;
    let values = table.lines().rfind(|line| line.starts_with("Udp:"));
    let sent = values.and_then(|values| values.split(' ').nth(4));
    Ok(sent.context("no count of datagrams")?.parse()?)
}

/// A failover lasts until 16 channels have acknowledged.
async fn failover(servers: &mut Servers) -> Result<Value> {
    lasts(Duration::from_secs(2)).await;
    let (cpu_s, sent, seconds) = (servers.cpu_s()?, datagrams()?, 10.0);
    lasts(Duration::from_secs_f64(seconds)).await;
    let mut report = json!({
        "idle_cpu_ms_per_s": (servers.cpu_s()? - cpu_s) * 1_000.0 / seconds,
        "datagrams_per_node_and_s": (datagrams()? - sent) / 3.0 / seconds,
    });
    let cluster = servers.cluster.as_mut().context("no cluster")?;
    let address = &cluster.gateway("g1").clients.clone();
    for (figure, turn) in [("follower_failover_ms", 1), ("leader_failover_ms", 0)] {
        let (victim, began) = (cluster.victim(turn).await?, Instant::now());
        cluster.kill_node(&victim).await?;
        let publish = async |number| {
            let mut publisher = Publisher::connect(address).await?;
            publisher.publish(&format!("after-{number}"), "x").await
        };
        try_join_all((0..16).map(publish)).await?;
        report[figure] = (began.elapsed().as_secs_f64() * 1_000.0).into();
        cluster.add_node(&victim, &[]).await?;
        cluster.ready().await;
        cluster.protected().await;
    }
    Ok(report)
}

async fn restart(servers: &mut Servers) -> Result<Value> {
    let fill = "publish --seconds 5 --in-flight 64 --channels 100000 --batch 10 --size 2000";
    let mut log_mb = 0.0;
    for _ in 0..8 {
        bench(servers, fill).await?;
        let files = fs::read_dir(servers.folder.path("data/log"))?.flatten();
        let sizes = files.filter_map(|file| Some(file.metadata().ok()?.len()));
        log_mb = sizes.sum::<u64>() as f64 / 1e6;
        if log_mb >= 1_000.0 {
            break;
        }
    }
    servers.single.take().context("no server")?.kill().await?;
    let began = Instant::now();
    servers.start_single().await?;
    let server = servers.single.as_ref().context("no server")?;
    eventually("the server is ready", || is_ready(&server.admin)).await;
    let mut publisher = Publisher::connect(&server.clients).await?;
    publisher.publish("after", "x").await?;
    Ok(json!({ "log_mb": log_mb, "start_ms": began.elapsed().as_secs_f64() * 1_000.0 }))
}
