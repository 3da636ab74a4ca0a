//! What webhooks cost. `SOAK=1` measures at full size, and compares with the limits.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::{Pusher, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::receiver::{Behaviour, Receiver};
use cluster_tests::verify::times;
use cluster_tests::{SETTLES, bar, eventually_within, lasts, pace};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::channels::webhooks::cluster_with;

/// Each client occupies and leaves 40 channels per second.
const PERIOD: Duration = Duration::from_millis(25);

/// Returns each channel, and when it was subscribed to.
async fn churn(cluster: &Cluster, name: &'static str) -> Result<Vec<(String, Instant)>> {
    let (clients, mut tasks) = (times(10, 125) as u32, JoinSet::new());
    let start = Instant::now() + Duration::from_millis(500);
    for number in 0..clients {
        let mut client =
            Pusher::connect(cluster.gateway(["g1", "g2"][number as usize % 2])).await?;
        tasks.spawn(async move {
            let mut began = Vec::new();
            for turn in 0..times(20, 400) as u32 {
                let due = start + PERIOD * turn + PERIOD * number / clients;
                pace(due.saturating_duration_since(Instant::now())).await;
                let channel = format!("{name}-{number}-{turn}");
                began.push((channel.clone(), Instant::now()));
                client.subscribe(&channel).await?;
                client
                    .send(&json!({ "event": "pusher:unsubscribe", "data": { "channel": channel } }))
                    .await?;
            }
            anyhow::Ok(began)
        });
    }
    let all = tasks
        .join_all()
        .await
        .into_iter()
        .collect::<Result<Vec<_>>>()?
        .concat();
    println!(
        "{:.0} changes/s",
        2.0 * all.len() as f64 / start.elapsed().as_secs_f64()
    );
    Ok(all)
}

async fn of_nodes(cluster: &Cluster, metric: &str) -> Result<f64> {
    let mut sum = 0.0;
    for node in cluster.nodes.values() {
        sum += metric_at(&node.admin, metric, &[]).await?;
    }
    Ok(sum)
}

/// CPU seconds of all nodes. The metric has only whole seconds.
fn cpu_s(cluster: &Cluster) -> Result<f64> {
    let nodes = cluster.nodes.values();
    nodes.map(|node| Ok(node.usage()?.cpu.as_secs_f64())).sum()
}

async fn measure(cluster: &Cluster) -> Result<(f64, Vec<(String, Instant)>)> {
    let before = cpu_s(cluster)?;
    let channels = churn(cluster, "well").await?;
    // The load ends when gateways leave the channels, after five seconds. Asking the nodes for
    // that would add to the measured CPU time.
    lasts(Duration::from_secs(times(0, 6) as u64)).await;
    Ok((cpu_s(cluster)? - before, channels))
}

#[tokio::test]
async fn changes_of_channels_are_cheap_and_leave_soon() -> Result<()> {
    let receiver = Receiver::start(Behaviour::Accepts).await?;
    let cluster = cluster_with(&[&receiver.url]).await?;
    let (with, channels) = measure(&cluster).await?;
    let names: Vec<String> = channels.iter().map(|(name, _)| name.clone()).collect();
    receiver.expect(&names, &["occupied", "vacated"]).await;
    if times(0, 1) == 0 {
        return Ok(());
    }
    let mut delays: Vec<Duration> = channels
        .iter()
        .map(|(name, at)| receiver.seen().events[name][0].1 - *at)
        .collect();
    delays.sort();
    let p99 = delays[delays.len() * 99 / 100];
    drop(cluster);

    let plain = cluster_with(&[]).await?;
    let (without, _) = measure(&plain).await?;
    let memory = of_nodes(&plain, "process_resident_memory_bytes").await?;
    drop(plain);

    receiver.seen().behaviour = Behaviour::Answers500;
    let cluster = cluster_with(&[&receiver.url]).await?;
    let jobs = 2.0 * churn(&cluster, "away").await?.len() as f64;
    eventually_within(SETTLES, "all jobs", async || {
        (of_nodes(&cluster, "dunlin_jobs_waiting").await.ok()? == jobs).then_some(())
    })
    .await;
    let memory = (of_nodes(&cluster, "process_resident_memory_bytes").await? - memory) / 3e6;
    let disk = of_nodes(&cluster, "dunlin_disk_log_bytes").await? / 3e6;
    println!(
        "CPU of the nodes: {:.2} times that without webhooks ({with:.2} and {without:.2} s); p99 {p99:?}",
        with / without
    );
    println!("{jobs} waiting jobs, per node: {memory:.0} MB of memory, {disk:.0} MB on disk");
    bar::at_most("CPU with webhooks to that without", with / without, 1.2);
    bar::at_most("p99 of webhooks", p99, Duration::from_millis(300));
    assert!(
        memory <= 50.0 && disk <= 200.0,
        "waiting jobs are too large"
    );
    Ok(())
}
