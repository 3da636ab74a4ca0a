//! One process loses no event silently, and keeps no revoked token connected.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cluster_tests::client::{Pusher, metric};
use cluster_tests::process::Dev;
use cluster_tests::verify::times;
use cluster_tests::{WAIT_TIMEOUT, lasts, pace};
use futures_util::StreamExt;
use redis::AsyncCommands;
use redis::aio::MultiplexedConnection;
use rustix::process::Signal;
use serde_json::{Value, json};
use sqlx::{Connection, PgConnection};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;

use super::{DELETE, Instance, STATUS, follow, listened, passes};

const REVOKED_WITHIN: Duration = Duration::from_secs(60);
const KILL: &str = r#"{"event":"kill"}"#;

pub(crate) async fn rails(instance: &Instance) -> Result<MultiplexedConnection> {
    let mut rails = redis::Client::open(&*instance.redis.url)?
        .get_multiplexed_async_connection()
        .await?;
    rails.set_response_timeout(WAIT_TIMEOUT);
    Ok(rails)
}

/// Revokes the tokens of accounts as Rails does.
pub(crate) async fn revoke(
    instance: &Instance,
    rails: &mut MultiplexedConnection,
    accounts: Range<usize>,
) -> Result<()> {
    let (first, last) = (200_000 + accounts.start, 200_000 + accounts.end - 1);
    instance.database.ask(&[&format!(
        "UPDATE oauth_access_tokens SET revoked_at = now() WHERE id BETWEEN {first} AND {last}"
    )])?;
    for token in first..=last {
        let () = rails
            .publish(format!("timeline:access_token:{token}"), KILL)
            .await?;
    }
    Ok(())
}

/// Waits for the end of a connection, which must receive nothing before.
pub(crate) async fn ends(client: Pusher) -> Result<()> {
    let mut socket = client.into_socket();
    let end = async {
        loop {
            match socket.next().await {
                Some(Ok(Message::Close(_))) => return Ok(()),
                Some(Ok(Message::Ping(_))) => {}
                other => bail!("a close frame expected, got {other:?}"),
            }
        }
    };
    timeout(REVOKED_WITHIN, end)
        .await
        .context("the client stays connected")?
}

#[tokio::test]
async fn one_process_delivers_or_disconnects_and_ends_revoked_tokens() -> Result<()> {
    let instance = Instance::start().await?;
    let server = instance.serve(&[]).await?;
    tokio::try_join!(
        a_locked_table_delays_statuses(&instance, &server),
        tokens_that_end_without_a_kill(&instance, &server),
    )?;
    statuses_beyond_the_bounds_are_a_gap(&instance, &server).await?;
    a_kill_while_redis_is_frozen(&instance, &server).await?;
    a_kill_after_redis_has_dropped_its_subscribers(&instance, &server).await
}

/// The lock lasts until the connection is closed.
async fn lock_mutes(instance: &Instance) -> Result<PgConnection> {
    let mut migration = PgConnection::connect(&instance.database.url).await?;
    sqlx::raw_sql("BEGIN; LOCK TABLE mutes")
        .execute(&mut migration)
        .await?;
    Ok(migration)
}

fn status(id: &str) -> String {
    let account = json!({ "id": "1", "username": "a", "acct": "a" });
    json!({ "event": "update", "payload": { "id": id, "account": account } }).to_string()
}

async fn a_locked_table_delays_statuses(instance: &Instance, server: &Dev) -> Result<()> {
    let (mut reader, mut rails) = (follow(server, 1, "public").await?, rails(instance).await?);
    assert_eq!(
        passes(&instance.redis, "public", &[STATUS], &mut reader).await?,
        "update"
    );
    let migration = lock_mutes(instance).await?;
    for id in 0..6 {
        let () = rails
            .publish("timeline:public", status(&id.to_string()))
            .await?;
        pace(Duration::from_secs(2)).await;
    }
    let () = rails.publish("timeline:public", DELETE).await?;
    migration.close().await?;
    for id in 0..6 {
        let frame = reader.frame().await?;
        let status: Value = frame["payload"].as_str().context("a status")?.parse()?;
        assert_eq!(status["id"], id.to_string());
    }
    assert_eq!(reader.frame().await?["event"], "delete");
    Ok(())
}

/// The tokens are new, so they are checked again within seconds.
async fn tokens_that_end_without_a_kill(instance: &Instance, server: &Dev) -> Result<()> {
    let mut clients = Vec::new();
    for account in 10..14 {
        clients.push(follow(server, account, "user").await?);
    }
    let mut valid = follow(server, 14, "user").await?;
    let mut event_stream = TcpStream::connect(&server.clients).await?;
    event_stream
        .write_all(b"GET /api/v1/streaming/user?access_token=bench-10 HTTP/1.1\r\nhost: a\r\n\r\n")
        .await?;
    event_stream.readable().await?;
    instance.database.ask(&["
        UPDATE oauth_access_tokens SET revoked_at = now() WHERE token = 'bench-10';
        DELETE FROM oauth_access_tokens WHERE token = 'bench-11';
        UPDATE users SET disabled = true WHERE account_id = 12;
        UPDATE accounts SET suspended_at = now() WHERE id = 13"])?;
    assert!(follow(server, 10, "user").await.is_err(), "no cache has it");
    let mut response = String::new();
    timeout(REVOKED_WITHIN, event_stream.read_to_string(&mut response)).await??;
    assert!(
        response.starts_with("HTTP/1.1 200") && response.ends_with("0\r\n\r\n"),
        "{response}"
    );
    for client in clients {
        ends(client).await?;
    }
    assert_eq!(
        metric(server, "dunlin_mastodon_revoked_total", &[]).await?,
        4.0
    );
    assert!(metric(server, "dunlin_mastodon_rechecks_total", &["\"ok\""]).await? >= 1.0);
    assert_eq!(
        passes(&instance.redis, "14", &[DELETE], &mut valid).await?,
        "delete"
    );
    Ok(())
}

/// `SOAK=1` also waits for the bound of time.
async fn statuses_beyond_the_bounds_are_a_gap(instance: &Instance, server: &Dev) -> Result<()> {
    let (mut home, mut rails) = (follow(server, 2, "user").await?, rails(instance).await?);
    let migration = lock_mutes(instance).await?;
    let withheld = async |reason| metric(server, "dunlin_mastodon_withheld_total", &[reason]).await;
    if times(0, 1) == 1 {
        let reader = follow(server, 3, "public:remote").await?;
        listened(&instance.redis, "public:remote").await;
        let () = rails.publish("timeline:public:remote", STATUS).await?;
        ends(reader).await?;
        assert_eq!(withheld("database").await?, 1.0);
    }
    let mut reader = follow(server, 3, "public:local").await?;
    listened(&instance.redis, "public:local").await;
    listened(&instance.redis, "2").await;
    // More than 64 MiB. The home timeline goes on, and keeps the other queues short.
    let large = status(&"1".repeat(400_000));
    for _ in 0..175 {
        let () = rails.publish("timeline:public:local", &large).await?;
        let () = rails.publish("timeline:2", DELETE).await?;
        assert_eq!(home.frame().await?["event"], "delete");
    }
    assert_eq!(reader.closed().await?, 1001);
    assert!(withheld("overflow").await? > 0.0);
    Ok(migration.close().await?)
}

async fn a_kill_while_redis_is_frozen(instance: &Instance, server: &Dev) -> Result<()> {
    let (client, mut rails) = (follow(server, 20, "user").await?, rails(instance).await?);
    listened(&instance.redis, "20").await;
    instance.redis.send(Signal::STOP)?;
    lasts(Duration::from_millis(6_500)).await;
    let thaw = async {
        lasts(Duration::from_millis(500)).await;
        instance.redis.send(Signal::CONT)
    };
    tokio::try_join!(revoke(instance, &mut rails, 20..21), thaw)?;
    ends(client).await
}

async fn a_kill_after_redis_has_dropped_its_subscribers(
    instance: &Instance,
    server: &Dev,
) -> Result<()> {
    let (revoked, mut other) = (
        follow(server, 30, "user").await?,
        follow(server, 31, "user").await?,
    );
    let mut rails = rails(instance).await?;
    listened(&instance.redis, "30").await;
    assert_eq!(
        passes(&instance.redis, "31", &[DELETE], &mut other).await?,
        "delete"
    );
    let reloads = async || metric(server, "dunlin_mastodon_reloads_total", &[]).await;
    let before = reloads().await?;
    instance.redis.ask(&["CLIENT", "KILL", "TYPE", "pubsub"])?;
    revoke(instance, &mut rails, 30..31).await?;
    ends(revoked).await?;
    assert_eq!(other.closed().await?, 1001);
    assert!(reloads().await? > before);
    assert!(metric(server, "dunlin_redis_gaps_total", &["connection"]).await? > 0.0);
    assert!(follow(server, 30, "user").await.is_err());
    let mut other = follow(server, 31, "user").await?;
    assert_eq!(
        passes(&instance.redis, "31", &[DELETE], &mut other).await?,
        "delete"
    );
    Ok(())
}
