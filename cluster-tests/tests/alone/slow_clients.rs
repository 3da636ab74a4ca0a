//! Clients that read more slowly than others publish. What waits for one client and for
//! all clients is bounded, in bytes and in time. Namespaces with `slow = "gap"` deliver
//! the rest later.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: members read in their own tasks"
)]

use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use cluster_tests::client::{EventStream, Pusher, batch_request, exchange, metric, publish};
use cluster_tests::member::ask_to_enter;
use cluster_tests::network::{Network, SERVER};
use cluster_tests::process::{Dev, binary, command, command_of};
use cluster_tests::{eventually, skipped};
use proto::time::UnixTime;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Bytes of a publication. The kernel buffers some hundred of them for a client that does
/// not read.
const BYTES: usize = 2_000;

/// A namespace with `slow = "gap"`.
fn patient(history_publications: u32) -> String {
    format!(
        "[[namespaces]]\nmatch = \"*\"\nslow = \"gap\"\n\
         history_publications = {history_publications}\nhistory_bytes = 16777216\n"
    )
}

async fn publish_all(server: &Dev, numbers: std::ops::Range<u32>) -> Result<()> {
    for number in numbers {
        let data = format!("{number} {}", "x".repeat(BYTES));
        publish(server, "flood", "e", &data).await?;
    }
    Ok(())
}

fn number_in(data: &str) -> Result<u32> {
    let word = data.split(' ').next().unwrap_or_default();
    word.parse().with_context(|| format!("a number: {word:?}"))
}

async fn fell_behind(server: &Dev) -> Result<f64> {
    metric(server, "dunlin_slow_consumers_total", &["gap"]).await
}

#[tokio::test]
async fn a_slow_client_gets_everything_when_it_reads_again() -> Result<()> {
    let small = ["--outbox-bytes-max", "65536", "--send-buffer-bytes", "8192"];
    let server = Dev::start_configured(&patient(2_000), &small).await?;
    let mut socket = Pusher::connect(&server).await?;
    socket.subscribe("flood").await?;
    let mut stream = EventStream::open(&server, "channel=flood", "").await?;
    stream.block().await?;
    publish_all(&server, 0..1_000).await?;
    assert!(fell_behind(&server).await? >= 2.0, "both");
    for expected in 0..1_000 {
        let frame: Value = socket.frame().await?;
        assert_eq!(frame["event"], "e", "{frame}");
        let data = frame["data"].as_str().context("data")?;
        assert_eq!(number_in(data)?, expected);
    }
    for expected in 0..1_000 {
        let block = stream.block().await?;
        let data = block.lines().find_map(|line| line.strip_prefix("data: "));
        let Some(data) = data else {
            bail!("no data: {block}");
        };
        assert_eq!(number_in(data)?, expected);
    }
    // They receive later publications like all other clients.
    publish_all(&server, 1_000..1_001).await?;
    let frame = socket.frame().await?;
    assert_eq!(number_in(frame["data"].as_str().context("data")?)?, 1_000);
    let cut_off = metric(&server, "dunlin_slow_consumers_total", &["disconnected"]).await?;
    assert_eq!(cut_off, 0.0);
    Ok(())
}

/// The outbox is small, and the history many times larger.
const SMALL: [&str; 4] = ["--outbox-bytes-max", "65536", "--send-buffer-bytes", "8192"];

/// How often slow clients were disconnected, and how often they were left to catch up
/// later.
async fn slow(server: &Dev) -> Result<[f64; 2]> {
    let name = "dunlin_slow_consumers_total";
    let cut_off = metric(server, name, &["disconnected"]).await?;
    Ok([cut_off, fell_behind(server).await?])
}

#[tokio::test]
async fn a_client_that_resumes_gets_what_it_missed_as_fast_as_it_reads() -> Result<()> {
    let history = patient(2_000).replace("\"gap\"", "\"disconnect\"");
    let server = Dev::start_configured(&history, &SMALL).await?;
    let subscribe = |recover: &Value| {
        let data = json!({"channel": "flood", "recover": recover});
        json!({"event": "pusher:subscribe", "data": data})
    };
    let mut socket = Pusher::connect(&server).await?;
    socket.send(&subscribe(&json!(true))).await?;
    let acknowledged = socket.frame().await?;
    let acknowledged: Value = serde_json::from_str(acknowledged["data"].as_str().context("data")?)?;
    drop(socket);
    publish_all(&server, 0..400).await?;

    let mut socket = Pusher::connect(&server).await?;
    socket.send(&subscribe(&acknowledged["position"])).await?;
    let position = &acknowledged["position"];
    let id = format!(
        "{}-{}",
        position["epoch"].as_str().context("epoch")?,
        position["offset"]
    );
    let query = format!("channel=flood&last_event_id={id}");
    let mut stream = EventStream::open(&server, &query, "").await?;
    eventually("the client does not read", async || {
        let waits = metric(&server, "dunlin_outbox_bytes", &[]).await.ok()?;
        (waits > 0.0).then_some(())
    })
    .await;
    let acknowledged = socket.frame().await?;
    assert!(
        acknowledged["data"]
            .as_str()
            .is_some_and(|data| data.contains("\"recovered\":true"))
    );
    for expected in 0..400 {
        let frame: Value = socket.frame().await?;
        let data = frame["data"].as_str().context("data")?;
        assert_eq!(number_in(data)?, expected, "{}", frame["event"]);
    }
    let mut expected = 0;
    while expected < 400 {
        let block = stream.block().await?;
        if let Some(data) = block.lines().find_map(|line| line.strip_prefix("data: ")) {
            assert_eq!(number_in(data)?, expected);
            expected += 1;
        }
    }
    assert_eq!(slow(&server).await?, [0.0, 0.0]);
    let recovered = metric(&server, "dunlin_recoveries_total", &["recovered"]).await?;
    assert_eq!(recovered, 2.0, "each client counts once");
    Ok(())
}

#[tokio::test]
async fn a_list_of_members_never_makes_a_client_slow() -> Result<()> {
    const MEMBERS: usize = 200;
    let server = Dev::start_configured("", &SMALL).await?;
    let about = "x".repeat(BYTES);
    let enter = async |user: usize| {
        let mut client = Pusher::connect(&server).await?;
        let user = json!({"user_id": user, "user_info": {"about": about}});
        ask_to_enter(&mut client, "presence-flood", &user).await?;
        anyhow::Ok(client)
    };
    // The other members share one thread. If the test did not wait for them, they would be slow.
    let frames = Arc::new(Semaphore::new(0));
    let have_read = async |members: usize| {
        let read = timeout(Duration::from_secs(20), frames.acquire_many(members as u32)).await;
        read.context("a member has missed a frame")??.forget();
        anyhow::Ok(())
    };
    for user in 0..MEMBERS {
        let mut client = enter(user).await?;
        client.frame().await?;
        have_read(user).await?;
        let frames = Arc::clone(&frames);
        tokio::spawn(async move {
            while client.text().await.is_ok() {
                frames.add_permits(1);
            }
        });
    }
    let mut late = enter(MEMBERS).await?;
    have_read(MEMBERS).await?;
    eventually("the list waits", async || {
        let waits = metric(&server, "dunlin_outbox_bytes", &[]).await.ok()?;
        (waits > 65_536.0).then_some(())
    })
    .await;
    // More than the outbox may hold, queued after the member list.
    for number in 0..100 {
        let data = format!("{number} {}", "x".repeat(BYTES));
        publish(&server, "presence-flood", "e", &data).await?;
        have_read(MEMBERS).await?;
    }
    let list = late.frame().await?;
    let list: Value = serde_json::from_str(list["data"].as_str().context("data")?)?;
    assert_eq!(list["presence"]["count"], MEMBERS + 1);
    for expected in 0..100 {
        let frame = late.frame().await?;
        let data = frame["data"].as_str().context("data")?;
        assert_eq!(number_in(data)?, expected, "{}", frame["event"]);
    }
    let [cut_off, _] = slow(&server).await?;
    assert_eq!(cut_off, 0.0);
    Ok(())
}

#[tokio::test]
async fn a_slow_client_is_notified_of_what_left_the_history_meanwhile() -> Result<()> {
    let small = ["--outbox-bytes-max", "65536", "--send-buffer-bytes", "8192"];
    let server = Dev::start_configured(&patient(10), &small).await?;
    let mut socket = Pusher::connect(&server).await?;
    socket.subscribe("flood").await?;
    publish_all(&server, 0..1_000).await?;
    assert!(fell_behind(&server).await? >= 1.0);
    // The gateway itself keeps the last 16,384 publications of a channel.
    let event = json!({ "channel": "flood", "name": "e", "data": "skipped" });
    let batch = json!({ "batch": vec![event; 10] }).to_string();
    for _ in 0..1_640 {
        let request = batch_request(&server.clients, &batch, UnixTime::now());
        let request = request.replacen("\r\n", "\r\nconnection: close\r\n", 1);
        let answer = exchange(&server.clients, request.as_bytes()).await?;
        assert_eq!(answer.status, 200, "{}", answer.body);
    }
    let mut expected = 0;
    let gap = loop {
        let frame = socket.frame().await?;
        if frame["event"] != "e" {
            break frame;
        }
        assert_eq!(
            number_in(frame["data"].as_str().context("data")?)?,
            expected
        );
        expected += 1;
    };
    assert_eq!(gap["event"], "dunlin:gap", "{gap}");
    assert!(expected > 0, "waiting publications were not dropped");
    publish_all(&server, 1_000..1_001).await?;
    let next = socket.frame().await?;
    assert_eq!(number_in(next["data"].as_str().context("data")?)?, 1_000);
    Ok(())
}

#[tokio::test]
async fn a_client_that_reads_nothing_for_long_is_disconnected() -> Result<()> {
    let server = Dev::start_configured(&patient(2_000), &["--outbox-age-max-s", "1"]).await?;
    let mut socket = Pusher::connect(&server).await?;
    socket.subscribe("flood").await?;
    publish_all(&server, 0..400).await?;
    let waits = metric(&server, "dunlin_outbox_bytes", &[]).await;
    eventually("it is disconnected", async || {
        let name = "dunlin_slow_consumers_total";
        let cut_off = metric(&server, name, &["disconnected"]).await.ok()?;
        (cut_off == 1.0).then_some(())
    })
    .await;
    assert!(waits? < 1_000_000.0, "below the limit for one client");
    let line = r#"reads too slowly address=127.0.0.1 app="app-id" channels=["flood"]"#;
    eventually(line, async || server.log().contains(line).then_some(())).await;
    eventually("nothing waits for the client any more", async || {
        let waits = metric(&server, "dunlin_outbox_bytes", &[]).await.ok()?;
        (waits == 0.0).then_some(())
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn all_outboxes_together_are_bounded_and_the_slowest_clients_go_first() -> Result<()> {
    const TOTAL: usize = 2_000_000;
    let total = TOTAL.to_string();
    let bounded = ["--outbox-bytes-total-max", &total, "--workers", "1"];
    let server = Dev::start_configured("", &bounded).await?;
    let mut stalled = Vec::new();
    for _ in 0..30 {
        let mut client = Pusher::connect(&server).await?;
        client.subscribe("flood").await?;
        stalled.push(client);
    }
    let mut healthy = Pusher::connect(&server).await?;
    healthy.subscribe("flood").await?;
    for number in 0..400 {
        publish_all(&server, number..number + 1).await?;
        let frame = healthy.frame().await?;
        assert_eq!(number_in(frame["data"].as_str().context("data")?)?, number);
        if number % 50 == 0 {
            let waits = metric(&server, "dunlin_outbox_bytes", &[]).await?;
            assert!(waits <= TOTAL as f64, "{waits} bytes wait");
        }
    }
    let cut_off = metric(&server, "dunlin_slow_consumers_total", &["disconnected"]).await?;
    assert!(
        cut_off >= 20.0,
        "30 of them had 0.6 MB each to read: {cut_off}"
    );
    Ok(())
}

/// Publishes from the server's machine, where no packets are lost.
async fn publish_within(network: &Network, server: &Dev) -> Result<()> {
    let script = "echo x | \"$0\" pub bench-x-0 --url \"$1\"";
    let mut publish = command_of("sh".as_ref(), ["-c", script]);
    publish.arg(binary()).arg(server.url());
    let ended = network.at_server(&publish)?.output().await?;
    anyhow::ensure!(ended.status.success(), "{ended:?}");
    Ok(())
}

/// A client whose network fails silently is disconnected: what was sent to it is not
/// acknowledged, and the kernel reports that.
#[tokio::test]
async fn a_client_whose_network_fails_silently_is_disconnected() -> Result<()> {
    let Some(network) = Network::make().await? else {
        skipped("tests may not create network namespaces on this machine");
        return Ok(());
    };
    let impatient = ["--activity-timeout-s", "1", "--outbox-age-max-s", "1"];
    let listen = format!("{SERVER}:0");
    let server = ["dev", "--listen", &listen, "--admin", "127.0.0.1:0"];
    let server = command(server.iter().chain(&impatient));
    let server = Dev::start_command(network.at_server(&server)?).await?;
    let (_, port) = server.clients.rsplit_once(':').context("a port")?;
    let port = port.parse()?;
    let url = server.url();
    // A client with a WebSocket. It ends when its stdin is closed.
    let client = [
        "bench",
        "subscribers",
        "--run",
        "x",
        "--channels",
        "1",
        "--count",
        "1",
    ];
    let mut client = network.at_client(&command(client.iter().chain(&["--url", &url])));
    client.stdin(Stdio::piped()).stdout(Stdio::null());
    let mut client = client.stderr(Stdio::null()).spawn()?;
    let established =
        async |count: usize| network.established(port).ok().filter(|now| *now == count);
    eventually("it is connected", async || established(1).await).await;
    network.drop_server_traffic().await?;
    publish_within(&network, &server).await?;
    // The kernel gives up after eleven seconds. Waiting for a pong would take half a
    // minute.
    eventually("the connection is closed", async || established(0).await).await;
    client.kill().await?;
    Ok(())
}
