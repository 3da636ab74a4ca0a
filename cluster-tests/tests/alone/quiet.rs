//! A cluster without traffic sends little, and still notices a dead node.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use cluster_tests::log_kind::LogKind;
use cluster_tests::proxy::UdpProxy;
use cluster_tests::traffic::Publisher;
use cluster_tests::{SETTLES, eventually, eventually_within, pace};
use tokio::time::Instant;

use super::faults_nodes::behind_proxies;

/// Per node and second. A quiet node sends about 75, or some more on a slow machine; a busy one 165.
const DATAGRAMS_MAX: f64 = 100.0;

/// Waits for two seconds with few datagrams. A busy machine only delays them.
async fn becomes_quiet(proxies: &BTreeMap<&str, UdpProxy>) {
    let count = || proxies.values().map(UdpProxy::datagrams).sum::<u64>();
    eventually_within(SETTLES, "the nodes send few datagrams", async || {
        let (began, before) = (Instant::now(), count());
        pace(Duration::from_secs(2)).await;
        let each = (count() - before) as f64 / proxies.len() as f64;
        let rate = each / began.elapsed().as_secs_f64();
        println!("{rate:.0} datagrams per node and second");
        (rate > 0.0 && rate <= DATAGRAMS_MAX).then_some(())
    })
    .await;
}

#[tokio::test]
async fn idle_cluster_sends_few_datagrams_and_replaces_a_dead_leader() -> Result<()> {
    let (mut cluster, proxies) = behind_proxies(LogKind::NoLog, true).await?;
    let leader = cluster.leader().await?;
    let channel = cluster.channels_of(&leader, 1).await?.remove(0);
    let clients = cluster.gateway("g1").clients.clone();
    let publish = async || {
        Publisher::connect(&clients)
            .await?
            .publish(&channel, "x")
            .await
    };
    publish().await?;
    becomes_quiet(&proxies).await;
    cluster.kill_node(&leader).await?;
    eventually("the other nodes own all shards", async || {
        let owned = cluster.sum_at_nodes("dunlin_shards_owned").await.ok()?;
        (owned == f64::from(cluster.shards)).then_some(())
    })
    .await;
    eventually("the channel continues", async || publish().await.ok()).await;
    Ok(())
}
