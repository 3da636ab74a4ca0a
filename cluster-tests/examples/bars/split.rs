//! One large channel: what further gateways take from each other and from its owner, and how many
//! publications that owner can order.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cluster_tests::client::{get, sum_in};
use cluster_tests::process::command;
use cluster_tests::usage::Usage;
use cluster_tests::{SETTLES, eventually_within, lasts};
use futures_util::future::try_join_all;
use serde_json::Value;

use crate::loads::{Load, bench};
use crate::rows::ACKS;
use crate::servers::Servers;
use crate::turns::Limit::Times;
use crate::turns::Row;
use crate::variant::{CLUSTER, Shape, Variant};

const SIZE: usize = 1_000;
const SENT: &str = "dunlin_messages_sent_total";
const SHAPES: [Shape; 3] = [Shape::Two, Shape::Four, Shape::Spread];
const GATEWAY_FIGURES: [&str; 2] = ["/gateway_deliveries_per_s", "/gateway_cpu_ms_per_s"];
const OWNER_CPU: &str = "/owner_cpu_ms_per_s";
const OWNER_BYTES: &str = "/owner_sent_bytes_per_s";
/// The seconds before the measurement. Twice as many follow it.
const MARGIN_S: usize = 1;

pub(crate) fn rows(clients: usize, seconds: usize) -> Vec<Row> {
    let variants = SHAPES.map(Variant::of);
    let mut followers = Row::new("followers", Load::Split(clients, seconds), &variants);
    for pair in variants.windows(2) {
        for figure in GATEWAY_FIGURES {
            followers = followers.bar(figure, pair[1], Times(0.75, pair[0]));
        }
        followers = followers.bar(OWNER_BYTES, pair[1], Times(1.05, pair[0]));
    }
    let publish = format!("publish --channels 1 --in-flight 256 --seconds {seconds}");
    vec![
        followers.shows(&[OWNER_CPU]),
        Row::bench("http", publish.clone(), &[CLUSTER]).shows(&[ACKS]),
        Row::new("bus", Load::OverBus(publish), &[CLUSTER])
            .shows(&[ACKS, "/owner_cpu_us_per_publication"]),
    ]
}

/// One process at one moment.
#[derive(Debug, Clone, Copy)]
struct Reading {
    at: Instant,
    cpu_s: f64,
    count: f64,
}

impl Reading {
    async fn of(pid: u32, admin: &str, counter: &str) -> Result<Self> {
        let page = get(admin, "/metrics").await?.body;
        Ok(Self {
            at: Instant::now(),
            cpu_s: Usage::of(pid)?.cpu.as_secs_f64(),
            count: sum_in(&page, counter)?,
        })
    }
}

/// The CPU in ms per second, and the rate of a counter, of the process whose counter grows most.
async fn busiest(processes: &[(u32, &str)], counter: &str, time: Duration) -> Result<(f64, f64)> {
    let rates = processes.iter().map(async |&(pid, admin)| {
        let before = Reading::of(pid, admin, counter).await?;
        lasts(time).await;
        let after = Reading::of(pid, admin, counter).await?;
        let seconds = (after.at - before.at).as_secs_f64();
        let cpu_ms = (after.cpu_s - before.cpu_s) * 1_000.0;
        anyhow::Ok((cpu_ms / seconds, (after.count - before.count) / seconds))
    });
    let rates = try_join_all(rates).await?.into_iter();
    let busiest = rates.max_by(|this, other| this.1.total_cmp(&other.1));
    busiest.context("no process")
}

/// Measures the fullest gateway and the owner while `bench fanout` publishes.
pub(crate) async fn followers(servers: &Servers, clients: usize, seconds: usize) -> Result<Value> {
    let cluster = servers.cluster.as_ref().context("no cluster")?;
    let gateways = Vec::from_iter(servers.gateways().map(|one| (one.pid(), &*one.admin)));
    let nodes = Vec::from_iter(cluster.nodes.values().map(|one| (one.pid(), &*one.admin)));
    let arguments = format!(
        "fanout --no-floor --subscribers {clients} --rate 10 --size {SIZE} --seconds {}",
        seconds + 3 * MARGIN_S
    );
    let watching = async {
        eventually_within(SETTLES, "the first delivery", async || {
            let first = Reading::of(gateways[0].0, gateways[0].1, SENT).await.ok()?;
            (first.count > 0.0).then_some(())
        })
        .await;
        lasts(Duration::from_secs(MARGIN_S as u64)).await;
        let time = Duration::from_secs(seconds as u64);
        tokio::try_join!(
            busiest(&gateways, SENT, time),
            busiest(&nodes, "dunlin_shard_copies_total", time)
        )
    };
    let (mut report, (gateway, owner)) = tokio::try_join!(bench(servers, &arguments), watching)?;
    report["gateway_cpu_ms_per_s"] = gateway.0.into();
    report["gateway_deliveries_per_s"] = gateway.1.into();
    report["owner_cpu_ms_per_s"] = owner.0.into();
    report["owner_sent_bytes_per_s"] = (owner.1 * SIZE as f64).into();
    Ok(report)
}

/// Runs `bench publish` in place of a gateway, so that only the owner limits it.
pub(crate) async fn over_bus(servers: &Servers, arguments: &str) -> Result<Value> {
    let cluster = servers.cluster.as_ref().context("no cluster")?;
    let cpu_s = || {
        let nodes = cluster.nodes.values();
        let used = nodes.map(|node| Ok(node.usage()?.cpu.as_secs_f64()));
        used.collect::<Result<Vec<_>>>()
    };
    let line = format!("bench {arguments} --bus {}", cluster.nats.url());
    let before = cpu_s()?;
    let ended = command(line.split_whitespace()).output().await?;
    let notes = String::from_utf8_lossy(&ended.stderr);
    ensure!(ended.status.success(), "{notes}");
    let used = cpu_s()?
        .into_iter()
        .zip(before)
        .map(|(now, then)| now - then);
    let mut report: Value = serde_json::from_slice(&ended.stdout).context("the report")?;
    let acks = report["acks"].as_f64().context("no acknowledgements")?;
    report["owner_cpu_us_per_publication"] = (used.fold(0.0, f64::max) * 1e6 / acks).into();
    Ok(report)
}
