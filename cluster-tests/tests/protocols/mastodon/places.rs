//! The ways to reach Redis, PostgreSQL and the server itself.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;

use anyhow::Result;
use cluster_tests::certificate::Certificate;
use cluster_tests::eventually;
use cluster_tests::nats::free_address;
use cluster_tests::services::{Service, hand_over};
use futures_util::StreamExt;
use tokio::net::UnixStream;

use super::{DELETE, Instance, follow, listened, passes};

#[tokio::test]
async fn tls_users_and_unix_sockets() -> Result<()> {
    let (mut it, certificate) = (Instance::start().await?, Certificate::new()?);
    let [crt, key] =
        ["tls.crt", "tls.key"].map(|name| certificate.folder.path(name).display().to_string());
    hand_over(key.as_ref())?;
    fs::set_permissions(&key, Permissions::from_mode(0o600))?;
    let port = free_address()?.replace("127.0.0.1:", "");
    let user =
        "user u on >p@ss &timeline:* ~subscribed:* +subscribe +unsubscribe +publish +set +ping";
    it.redis = Service::redis(&format!("tls-port {port}\ntls-cert-file {crt}\ntls-key-file {key}\ntls-auth-clients no\nunixsocket socket\n{user}")).await?;
    it.database.folder.file(
        "data/postgresql.auto.conf",
        &format!("ssl = on\nssl_cert_file = '{crt}'\nssl_key_file = '{key}'\n"),
    )?;
    it.database.restart().await?;
    let database = |mode| {
        format!(
            "{}?sslmode={mode}",
            it.database.url.replace("127.0.0.1", "localhost")
        )
    };

    let (secure, local) = (
        format!("rediss://u:p%40ss@localhost:{port}"),
        format!("unix://{}", it.redis.path("socket").display()),
    );
    for (account, variables) in [
        [
            ("REDIS_URL", &*secure),
            ("DATABASE_URL", &database("require")),
            ("SSL_CERT_FILE", &crt),
            ("DB_POOL", "1"),
        ],
        [
            ("REDIS_URL", &local),
            ("DATABASE_URL", &database("no-verify")),
            ("LOG_LEVEL", "warn"),
            ("BIND", "localhost"),
        ],
        [
            ("REDIS_URL", ""),
            ("REDIS_PORT", &it.redis.port),
            ("REDIS_USER", "u"),
            ("REDIS_PASSWORD", "p@ss"),
        ],
    ]
    .iter()
    .enumerate()
    {
        let server = it.serve(variables).await?;
        let mut client = follow(&server, account, "user").await?;
        assert_eq!(
            passes(&it.redis, &account.to_string(), &[DELETE], &mut client).await?,
            "delete"
        );
    }
    let untrusted = it.serve(&[("DATABASE_URL", &database("require"))]).await?;
    assert!(
        follow(&untrusted, 1, "user").await.is_err() && untrusted.log().contains("certificate")
    );

    let path = it.redis.path("streaming").display().to_string();
    it.serve(&[("SOCKET", &path)]).await?.kill().await?;
    let _server = it.serve(&[("SOCKET", &path)]).await?;
    let url = "ws://localhost/?access_token=bench-9&stream=user";
    let (mut client, _) =
        tokio_tungstenite::client_async(url, UnixStream::connect(&path).await?).await?;
    listened(&it.redis, "9").await;
    it.redis.ask(&["PUBLISH", "timeline:9", DELETE])?;
    assert!(
        client
            .next()
            .await
            .transpose()?
            .is_some_and(|message| message.to_string().contains("delete"))
    );
    Ok(())
}

#[tokio::test]
async fn the_master_of_the_sentinels_is_followed() -> Result<()> {
    let it = Instance::start().await?;
    it.redis
        .ask(&["CONFIG", "SET", "repl-diskless-sync-delay", "0"])?;
    let replica = Service::redis(&format!("replicaof 127.0.0.1 {}", it.redis.port)).await?;
    eventually("the replica", async || {
        replica
            .ask(&["INFO"])
            .ok()?
            .contains("master_link_status:up")
            .then_some(())
    })
    .await;
    let sentinel = Service::redis(&format!(
        "sentinel monitor main 127.0.0.1 {} 1",
        it.redis.port
    ))
    .await?;
    let sentinels = format!("{},127.0.0.1:{}", free_address()?, sentinel.port);
    let server = it
        .serve(&[
            ("REDIS_URL", ""),
            ("REDIS_SENTINELS", &sentinels),
            ("REDIS_SENTINEL_MASTER", "main"),
        ])
        .await?;
    let mut client = follow(&server, 1, "user").await?;
    assert_eq!(
        passes(&it.redis, "1", &[DELETE], &mut client).await?,
        "delete"
    );
    eventually("a failover", async || {
        sentinel.ask(&["SENTINEL", "FAILOVER", "main"]).ok()
    })
    .await;
    assert_eq!(client.closed().await?, 1001);
    let mut client = follow(&server, 1, "user").await?;
    assert_eq!(
        passes(&replica, "1", &[DELETE], &mut client).await?,
        "delete"
    );
    Ok(())
}
