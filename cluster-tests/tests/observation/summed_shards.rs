//! The setting `metrics_sum_shards`.

use anyhow::Result;
use cluster_tests::client::{Pusher, get, metric, publish};
use cluster_tests::eventually;
use cluster_tests::process::Dev;

#[tokio::test]
async fn a_server_exports_one_sum_for_all_its_shards() -> Result<()> {
    let server = Dev::start_configured("metrics_sum_shards = true", &[]).await?;
    let mut client = Pusher::connect(&server).await?;
    for channel in ["a", "b", "c"] {
        client.subscribe(channel).await?;
        publish(&server, channel, "e", "data").await?;
        assert_eq!(client.frame().await?["channel"], channel);
    }
    for name in [
        "publications_total",
        "deliveries_total",
        "e2e_latency_seconds_count",
        "interest",
    ] {
        let name = format!("dunlin_shard_{name}");
        eventually(&name, async || {
            let sum = metric(&server, &name, &["shard=\"all\""]).await.ok()?;
            (sum == 3.0).then_some(())
        })
        .await;
    }
    let page = get(&server.admin, "/metrics").await?.body;
    let of_shards = page.lines().filter(|line| line.contains("shard=\""));
    assert_eq!(of_shards.count(), 15, "{page}");
    Ok(())
}
