//! What ends or stalls Mastodon's own streaming server.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::{get, metric};
use cluster_tests::process::Dev;
use cluster_tests::verify::times;
use cluster_tests::{eventually, lasts};
use redis::AsyncCommands;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{DELETE, Instance, STATUS, follow, listened, passes};
use crate::observation::node_conditions::{status_drops, status_says};

async fn headline(server: &Dev, expected: &str) {
    eventually(expected, async || {
        let findings = get(&server.admin, "/admin/findings").await.ok()?;
        findings.body.contains(expected).then_some(())
    })
    .await;
}

#[tokio::test]
async fn streams_outlive_postgresql_and_redis_and_close_cleanly_at_a_stop() -> Result<()> {
    let mut it = Instance::start().await?;
    let mut server = it.serve(&[]).await?;
    let (mut home, mut public) = (
        follow(&server, 1, "user").await?,
        follow(&server, 2, "public").await?,
    );
    assert_eq!(
        passes(&it.redis, "public", &[STATUS], &mut public).await?,
        "update"
    );

    it.database.kill();
    assert_eq!(
        passes(&it.redis, "1", &[STATUS], &mut home).await?,
        "update"
    );
    for message in [STATUS, DELETE] {
        it.redis.ask(&["PUBLISH", "timeline:public", message])?;
    }
    assert_eq!(
        get(
            &server.clients,
            "/api/v1/streaming/user?access_token=bench-3"
        )
        .await?
        .status,
        500
    );

    headline(&server, "Queries to PostgreSQL fail").await;
    it.database.restart().await?;
    for event in ["update", "delete"] {
        assert_eq!(public.frame().await?["event"], event);
    }
    headline(&server, "Nothing needs attention.").await;

    it.redis.kill();
    let mut late = follow(&server, 3, "user").await?;
    lasts(Duration::from_secs(times(1, 30) as u64)).await;
    assert_eq!(metric(&server, "dunlin_redis_connected", &[]).await?, 0.0);
    let texts = [
        "A node has no connection to Redis",
        "Events of Mastodon may be lost",
    ];
    assert_eq!(
        status_says(&server.admin, &texts).await.status.code(),
        Some(1)
    );
    assert_eq!(get(&server.clients, "/ready").await?.status, 200);
    it.redis.restart().await?;
    assert_eq!([home.closed().await?, late.closed().await?], [1001; 2]);
    let mut home = follow(&server, 1, "user").await?;
    assert_eq!(
        passes(&it.redis, "1", &[STATUS], &mut home).await?,
        "update"
    );

    status_drops(&server.admin, texts[0]).await;
    it.redis.ask(&["PUBLISH", "timeline:1", "no JSON"])?;
    status_says(
        &server.admin,
        &[texts[1], "Events of Mastodon were dropped", "malformed"],
    )
    .await;
    let log = server.log();
    assert!(
        log.contains("no connection to Redis")
            && log.contains("postgres_fails")
            && !log.contains("bench-"),
        "{log}"
    );

    let mut stream = TcpStream::connect(&server.clients).await?;
    let request = "GET /api/v1/streaming/user?access_token=bench-4 HTTP/1.1\r\nhost: x\r\n\r\n";
    stream.write_all(request.as_bytes()).await?;
    timeout(cluster_tests::WAIT_TIMEOUT, stream.peek(&mut [0])).await??;
    assert!(server.terminate().await?.success());
    assert_eq!(home.closed().await?, 1001);
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    assert!(
        response.ends_with(":)\n\r\n"),
        "no last chunk: {response:?}"
    );
    Ok(())
}

#[tokio::test]
async fn a_burst_for_a_reader_that_has_stopped_ends_only_that_reader() -> Result<()> {
    let it = Instance::start().await?;
    let server = it.serve(&[]).await?;
    let (_stopped, mut other) = (
        follow(&server, 1, "user").await?,
        follow(&server, 2, "user").await?,
    );
    listened(&it.redis, "1").await;
    let mut rails = redis::Client::open(&*it.redis.url)?
        .get_multiplexed_async_connection()
        .await?;
    rails.set_response_timeout(cluster_tests::WAIT_TIMEOUT);
    let large = format!(
        r#"{{"event":"update","payload":"{}"}}"#,
        "x".repeat(100_000)
    );
    let memory = async || metric(&server, "process_resident_memory_bytes", &[]).await;
    let before = memory().await?;
    // Redis drops a subscriber that is 32 MB behind, which is a gap for all clients.
    for _ in 0..20 {
        for _ in 0..100 {
            let () = rails.publish("timeline:1", &large).await?;
        }
        passes(&it.redis, "2", &[DELETE], &mut other).await?;
    }
    let is_alone = async || {
        (metric(&server, "connected_clients", &["websocket"])
            .await
            .ok()?
            == 1.0)
            .then_some(())
    };
    eventually("the end of the reader", is_alone).await;
    assert_eq!(
        passes(&it.redis, "2", &[DELETE], &mut other).await?,
        "delete"
    );
    println!(
        "200 MB have added {:.0} MB",
        (memory().await? - before) / 1e6
    );
    eventually("bounded memory", async || {
        (memory().await.ok()? - before < 150e6).then_some(())
    })
    .await;
    Ok(())
}
