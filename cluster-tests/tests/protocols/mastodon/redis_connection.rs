//! Logins, stalls and sentinels of Redis.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::certificate::Certificate;
use cluster_tests::client::metric;
use cluster_tests::nats::free_address;
use cluster_tests::process::Dev;
use cluster_tests::services::{Service, hand_over};
use cluster_tests::{eventually, lasts, repository};
use rustix::process::Signal;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;

use super::{DELETE, Instance, follow, listened, passes};
use crate::observation::node_conditions::{status_drops, status_says};

async fn logs(server: &Dev, text: &str) {
    eventually(text, async || server.log().contains(text).then_some(())).await;
}

#[tokio::test]
async fn a_frozen_redis_delays_events_and_each_subscription_sets_its_key() -> Result<()> {
    let it = Instance::start().await?;
    // This Redis needs no password.
    let url = format!("{}?password=confidential&colour=confidential", it.redis.url);
    let server = it.serve(&[("REDIS_URL", &url)]).await?;
    let mut client = follow(&server, 1, "user").await?;
    listened(&it.redis, "1").await;

    let mut rails = TcpStream::connect(format!("127.0.0.1:{}", it.redis.port)).await?;
    it.redis.send(Signal::STOP)?;
    lasts(Duration::from_secs(7)).await;
    let status = status_says(&server.admin, &["Redis is stalled", "colour has no effect"]).await;
    assert_eq!(status.status.code(), Some(1), "{status:?}");
    assert_eq!(metric(&server, "dunlin_redis_connected", &[]).await?, 0.0);
    rails
        .write_all(
            &redis::cmd("PUBLISH")
                .arg("timeline:1")
                .arg(DELETE)
                .get_packed_command(),
        )
        .await?;
    it.redis.send(Signal::CONT)?;
    assert_eq!(client.frame().await?["event"], "delete");
    status_drops(&server.admin, "Redis is stalled").await;
    assert_eq!(
        metric(&server, "dunlin_redis_connects_total", &[]).await?,
        1.0
    );

    // Beside another client, and then after the last one.
    it.redis.ask(&["FLUSHALL"])?;
    let second = follow(&server, 1, "user").await?;
    listened(&it.redis, "1").await;
    drop((client, second));
    it.redis.ask(&["FLUSHALL"])?;
    let mut reloaded = follow(&server, 1, "user").await?;
    assert_eq!(
        passes(&it.redis, "1", &[DELETE], &mut reloaded).await?,
        "delete"
    );

    let log = server.log();
    assert_eq!(log.matches("needs no login").count(), 1, "{log}");
    assert!(
        log.contains("colour has no effect") && !log.contains("confidential"),
        "{log}"
    );
    Ok(())
}

#[tokio::test]
async fn the_user_of_the_guide_works_with_tls_and_sentinels_of_which_one_hangs() -> Result<()> {
    let guide = fs::read_to_string(repository().join("docs/migrate/mastodon.md"))?;
    let rights = guide
        .split('`')
        .find(|code| code.starts_with("&timeline:"))
        .context("the guide has no rights for Redis")?;
    let (mut it, certificate) = (Instance::start().await?, Certificate::new()?);
    let [crt, key] =
        ["tls.crt", "tls.key"].map(|name| certificate.folder.path(name).display().to_string());
    hand_over(key.as_ref())?;
    fs::set_permissions(&key, Permissions::from_mode(0o600))?;
    let tls = |port: &str| {
        format!(
            "tls-port {port}\ntls-cert-file {crt}\ntls-key-file {key}\ntls-ca-cert-file {crt}\ntls-auth-clients no"
        )
    };
    let free_port = || free_address().map(|address| address.replace("127.0.0.1:", ""));
    let (master_port, sentinel_port) = (free_port()?, free_port()?);
    it.redis = Service::redis(&format!("{}\nuser u on >a/b {rights}", tls(&master_port))).await?;
    // The sentinel does not know the user. It names the master as the certificate does.
    let sentinel = Service::redis(&format!("sentinel resolve-hostnames yes\nsentinel announce-hostnames yes\nsentinel monitor main localhost {master_port} 1\ntls-replication yes\n{}", tls(&sentinel_port))).await?;
    let hanging = std::net::TcpListener::bind("127.0.0.1:0")?;
    let sentinels = format!("{},localhost:{sentinel_port}", hanging.local_addr()?);
    let server = it
        .serve(&[
            ("REDIS_URL", ""),
            ("REDIS_SENTINELS", &sentinels),
            ("REDIS_SENTINEL_MASTER", "main"),
            ("REDIS_USER", "u"),
            ("REDIS_PASSWORD", "a/b"),
            ("REDIS_DB", "1"),
            ("REDIS_TLS", "true"),
            ("SSL_CERT_FILE", &crt),
        ])
        .await?;
    let mut client = follow(&server, 1, "user").await?;
    eventually("the key", async || {
        (it.redis
            .ask(&["-n", "1", "GET", "subscribed:timeline:1"])
            .ok()?
            == "1")
            .then_some(())
    })
    .await;
    it.redis.ask(&["PUBLISH", "timeline:1", DELETE])?;
    assert_eq!(client.frame().await?["event"], "delete");
    assert_eq!(it.redis.ask(&["ACL", "LOG"])?, "");

    let untrusting = it
        .serve(&[("REDIS_URL", &format!("rediss://localhost:{master_port}"))])
        .await?;
    logs(&untrusting, "certificate").await;
    let insecure = it
        .serve(&[(
            "REDIS_URL",
            &format!("rediss://u:a/b@127.0.0.1:{master_port}#insecure"),
        )])
        .await?;
    logs(&insecure, "connected to Redis").await;

    logs(&server, "A sentinel does not name the master").await;
    let clients = sentinel.ask(&["CLIENT", "LIST"])?;
    let asking = clients
        .lines()
        .find(|line| line.contains("get-master-addr-by-name"));
    assert!(
        asking.is_some_and(|line| !line.contains(" age=0 ")),
        "{clients}"
    );
    Ok(())
}
