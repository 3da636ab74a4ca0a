//! A room in which each member has a channel, at a server with the file of `dunlin init`.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::client::{Pusher, request};
use cluster_tests::memory::check_peak;
use cluster_tests::nats::Folder;
use cluster_tests::pace;
use cluster_tests::process::{Dev, command};
use cluster_tests::single::Single;
use cluster_tests::verify::is_soak;
use futures_util::{SinkExt, StreamExt};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::timeout;

const CHANNELS_PER_CLIENT: usize = 1_000;

#[tokio::test]
async fn a_broadcast_each_second_reaches_all_members() -> Result<()> {
    broadcast(Duration::from_secs(1), false).await
}

#[tokio::test]
async fn a_broadcast_with_a_key_every_ten_seconds_reaches_all_members() -> Result<()> {
    broadcast(Duration::from_secs(10), true).await
}

async fn broadcast(period: Duration, has_keys: bool) -> Result<()> {
    let (members, broadcasts, budget_mib) = match is_soak() {
        true => (100_000, 100, 1_024),
        false => (3_000, 15, 32),
    };
    let (folder, place) = (Folder::new()?, Single::new()?);
    let mut init = command(["init"]);
    ensure!(
        init.current_dir(folder.path(""))
            .output()
            .await?
            .status
            .success()
    );
    let config = fs::read_to_string(folder.path("dunlin.toml"))?;
    let value = |name: &str| {
        let line = config.lines().find(|line| line.starts_with(name));
        line.and_then(|line| line.split('"').nth(1))
            .context("a setting of the app")
    };
    let mut server = place.command(&config)?;
    server.arg(format!("--memory-budget={budget_mib}MiB"));
    let server = Dev::start_command(server).await?;

    let channels = Vec::from_iter((0..members).map(|member| format!("member.{member}")));
    let mut readers = JoinSet::new();
    for own in channels.chunks(CHANNELS_PER_CLIENT) {
        let mut client = Pusher::open(&server, &format!("/app/{}", value("key")?)).await?;
        client.frame().await?;
        client.subscribe_all(own).await?;
        readers.spawn(read(client, broadcasts));
    }
    let (names, secret) = (json!(channels).to_string(), value("secret")?);
    for number in 0..broadcasts {
        let key = has_keys.then(|| format!("line-{number}"));
        let body = format!(
            r#"{{"channels":{names},"data":"{number:x>98}","idempotency_key":"{}"}}"#,
            key.unwrap_or_default()
        );
        let header = format!("x-api-key: {secret}\r\n");
        let sending = request(
            &place.clients,
            "POST",
            "/apps/1/api/broadcast",
            &header,
            &body,
        );
        let answer = tokio::join!(sending, pace(period)).0?;
        let error = answer.body.find("error").map(|at| &answer.body[at..]);
        ensure!(
            answer.status == 200 && error.is_none(),
            "broadcast {number}: {} {:.200}",
            answer.status,
            error.unwrap_or_default()
        );
    }
    for received in timeout(Duration::from_secs(60), readers.join_all()).await? {
        received?;
    }
    // Its clients and the gateway's buffers come on top of the node's bound.
    check_peak(&server, budget_mib * 2 + 100)
}

/// Reads until each channel of the client can have had all broadcasts. No publication comes twice.
async fn read(client: Pusher, broadcasts: usize) -> Result<()> {
    let (mut socket, mut left) = (client.into_socket(), broadcasts * CHANNELS_PER_CLIENT);
    while left > 0 {
        let message = socket.next().await.context("the connection has ended")??;
        let text = message.to_text()?;
        if text.contains("pusher:ping") {
            socket.send(r#"{"event":"pusher:pong"}"#.into()).await?;
        } else if message.is_text() {
            ensure!(text.contains("xxxx"), "{text}");
            left -= 1;
        }
    }
    Ok(())
}
