//! The log of a durable server contains history that has expired since.

use anyhow::Result;
use cluster_tests::client::post_event;
use cluster_tests::cluster::{is_ready, with_wrong_clock};
use cluster_tests::eventually;
use cluster_tests::memory::without_caches;
use cluster_tests::process::Dev;
use cluster_tests::single::{AbsentClient, Single};
use serde_json::json;

const CONFIG: &str = "durable = true\n[[namespaces]]\nmatch = 'short-*'\nhistory_age_s = 30";

/// The most memory that the server has had, once it is ready.
async fn peak_kib(server: &Dev) -> Result<u64> {
    eventually("the server is ready", || is_ready(&server.admin)).await;
    Ok(server.usage()?.peak_bytes / 1_024)
}

#[tokio::test]
async fn a_start_does_not_load_expired_history() -> Result<()> {
    if cluster_tests::process::is_skipped_in_release() {
        return Ok(());
    }
    let place = Single::new()?;
    let mut server = place.start(CONFIG).await?;
    let empty_kib = peak_kib(&server).await?;
    let client = AbsentClient::from(&server.clients, "long").await?;
    // 36 MB, which fit into the histories of these channels.
    for round in 0..80 {
        let channels: Vec<String> = (0..50)
            .map(|n| format!("short-{}-{n}", round % 4))
            .collect();
        let event = json!({ "name": "e", "channels": channels, "data": "x".repeat(9_000) });
        assert_eq!(post_event(&server, &event).await?.status, 200);
    }
    server.kill().await?;

    let a_minute_later = with_wrong_clock(without_caches(place.command(CONFIG)?), 60);
    let server = Dev::start_command(a_minute_later).await?;
    let loaded_kib = peak_kib(&server).await?.saturating_sub(empty_kib);
    assert!(loaded_kib < 20_000, "the start has taken {loaded_kib} KiB");
    assert!(client.resumes(&server.clients).await?);
    Ok(())
}
