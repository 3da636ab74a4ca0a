//! Limits for clients and backends. A client that exceeds them harms only itself.
#![expect(clippy::disallowed_methods, reason = "shell: a test reads the clock")]

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use cluster_tests::client::{
    Answer, EventStream, KEY, Pusher, get, metric, post_event, publish, request,
};
use cluster_tests::process::Dev;
use cluster_tests::{WAIT_TIMEOUT, eventually};
use futures_util::future::try_join_all;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::timeout;

async fn limited(server: &Dev, limiter: &str) -> Result<f64> {
    let label = format!("limiter=\"{limiter}\"");
    metric(server, "dunlin_rate_limit_triggered_total", &[&label]).await
}

fn retry_after(answer: &Answer) -> Result<u64> {
    let line = |line: &str| Some(line.strip_prefix("retry-after: ")?.parse());
    let found = answer.head.lines().find_map(line);
    Ok(found.with_context(|| format!("Retry-After: {}", answer.head))??)
}

/// Requests an event stream from this loopback address. Returns the status.
async fn connect_from(server: &Dev, from: u8, headers: &str) -> Result<(u16, TcpStream)> {
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::from((Ipv4Addr::new(127, 0, 0, from), 0)))?;
    let mut stream = socket.connect(server.clients.parse()?).await?;
    let request = format!("GET /app/{KEY}/sse?channel=news HTTP/1.1\r\nhost: x\r\n{headers}\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut head = [0; 12];
    stream.read_exact(&mut head).await?;
    let status = std::str::from_utf8(&head[9..])?;
    Ok((status.parse()?, stream))
}

/// A client that receives the events of the others.
struct Bystander {
    client: Pusher,
    published: u32,
}

impl Bystander {
    async fn join(server: &Dev) -> Result<Self> {
        let mut client = Pusher::connect(server).await?;
        client.subscribe("news").await?;
        Ok(Self {
            client,
            published: 0,
        })
    }

    /// Checks that a publication is acknowledged and arrives as the next frame.
    async fn is_served(&mut self, server: &Dev) -> Result<()> {
        self.published += 1;
        let data = self.published.to_string();
        publish(server, "news", "e", &data).await?;
        let frame = self.client.frame().await?;
        if frame["data"] != data {
            bail!("{data} expected: {frame}");
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_client_that_subscribes_to_thousands_of_channels_is_stopped() -> Result<()> {
    let server = Dev::start().await?;
    let mut bystander = Bystander::join(&server).await?;
    let mut greedy = Pusher::connect(&server).await?;
    let subscribe = |channel: &str| {
        let data = json!({ "channel": channel });
        json!({ "event": "pusher:subscribe", "data": data })
    };
    let mut refused = 0;
    for number in 0..1_900 {
        greedy.send(&subscribe(&format!("c{number}"))).await?;
        if number % 100 == 0 {
            bystander.is_served(&server).await?;
        }
    }
    for _ in 0..1_900 {
        let frame = greedy.frame().await?;
        if frame["event"] == "pusher:subscription_error" {
            assert_eq!(frame["data"]["type"], "LimitReached", "{frame}");
            refused += 1;
        }
    }
    assert_eq!(refused, 900);
    eventually(
        "its thousand channels, and one of the other client",
        async || {
            let active = metric(&server, "dunlin_active_channels", &[]).await.ok()?;
            (active == 1_001.0).then_some(())
        },
    )
    .await;
    let counted = limited(&server, "subscribe").await? + limited(&server, "subscriptions").await?;
    assert_eq!(counted, 900.0);
    bystander.is_served(&server).await
}

#[tokio::test]
async fn an_event_stream_has_no_more_subscriptions_than_other_clients() -> Result<()> {
    let server = Dev::start_configured("[limits]\nsubscriptions_max = 2\n", &[]).await?;
    EventStream::open(&server, "channel=a&channel=b&channel=b", "").await?;
    let target = format!("/app/{KEY}/sse?channel=a&channel=b&channel=c");
    let refused = get(&server.clients, &target).await?;
    assert_eq!(refused.status, 400, "{refused:?}");
    assert!(refused.body.contains("2 channels (subscriptions_max)"));
    assert_eq!(limited(&server, "subscriptions").await?, 1.0);
    Ok(())
}

#[tokio::test]
async fn a_client_that_connects_and_disconnects_in_a_loop_is_stopped() -> Result<()> {
    let limits = "[limits]\nconnects_per_ip_per_s = 1\n";
    let server = Dev::start_configured(limits, &["--trusted-proxies", "none"]).await?;
    let mut bystander = Bystander::join(&server).await?;
    let mut refused = 0;
    for number in 0..300 {
        let (status, stream) = connect_from(&server, 9, "").await?;
        drop(stream);
        match status {
            200 => {}
            429 => refused += 1,
            other => bail!("status {other}"),
        }
        if number % 50 == 0 {
            bystander.is_served(&server).await?;
        }
    }
    // Ten connections at once, then one per second. The test does not depend on the speed
    // of the machine.
    assert!((200..=290).contains(&refused), "{refused}");
    assert_eq!(limited(&server, "connect_ip").await?, f64::from(refused));
    let labels = ["type=\"eventsource\"", "result=\"rate_limited\""];
    let counted = metric(&server, "dunlin_connects_total", &labels).await?;
    assert_eq!(counted, f64::from(refused));
    // Requests for things that do not exist count as well.
    for path in ["/app/nobody?protocol=7", "/nowhere"] {
        let mut statuses = Vec::new();
        // Seconds may have passed, and each allows one more connection.
        while !statuses
            .iter()
            .any(|status: &String| status.contains("429"))
        {
            assert!(statuses.len() < 20, "{path}: {statuses:?}");
            let opened = Pusher::open_from(&server, Ipv4Addr::new(127, 0, 0, 9), path).await;
            statuses.push(match opened {
                Ok(_) => "let in".to_owned(),
                Err(error) => format!("{error:#}"),
            });
        }
    }
    // The response says when to retry. Other addresses are not limited.
    assert_eq!(connect_from(&server, 10, "").await?.0, 200);
    for _ in 0..20 {
        let path = format!("/app/{KEY}/sse?channel=news");
        let answer = get(&server.clients, &path);
        // The response of an accepted stream has no end.
        let Ok(answer) = timeout(Duration::from_millis(100), answer).await else {
            continue;
        };
        let answer = answer?;
        assert_eq!(
            (answer.status, answer.code().as_str()),
            (429, "rate_limited")
        );
        assert_eq!(retry_after(&answer)?, 1);
        return bystander.is_served(&server).await;
    }
    bail!("never refused");
}

#[tokio::test]
async fn a_full_server_refuses_new_clients_and_serves_the_others() -> Result<()> {
    let server = Dev::start_configured("[limits]\nconnections_max = 2\n", &[]).await?;
    let mut bystander = Bystander::join(&server).await?;
    let mut stream = EventStream::open(&server, "channel=news", "").await?;
    stream.block().await?;
    for _ in 0..3 {
        let mut refused = Pusher::open(&server, &format!("/app/{KEY}?protocol=7")).await?;
        let frame = refused.frame().await?;
        assert_eq!(frame["data"]["code"], 4100, "{frame}");
        assert_eq!(refused.closed().await?, 4100);
    }
    let path = format!("/app/{KEY}/sse?channel=news");
    let mut waits = std::collections::HashSet::new();
    for _ in 0..5 {
        let answer = get(&server.clients, &path).await?;
        assert_eq!(
            (answer.status, answer.code().as_str()),
            (503, "over_capacity")
        );
        waits.insert(retry_after(&answer)?);
    }
    assert_eq!(
        waits.len(),
        5,
        "clients are told to retry at different times: {waits:?}"
    );
    assert_eq!(limited(&server, "connections").await?, 8.0);
    bystander.is_served(&server).await?;
    assert!(stream.block().await?.contains("data: 1\n"));
    drop(stream);
    let again = eventually("the server accepts clients again", async || {
        Pusher::connect(&server).await.ok()
    });
    again.await;
    bystander.is_served(&server).await
}

#[tokio::test]
async fn clients_behind_a_proxy_have_separate_limits() -> Result<()> {
    let limits = "[limits]\nconnections_per_ip_max = 2\n";
    let server =
        Dev::start_configured(limits, &["--trusted-proxies", "127.0.0.9,10.0.0.0/8"]).await?;
    let one = "x-forwarded-for: 9.9.9.9, 5.6.7.8, 10.1.1.1\r\n";
    let mut held = Vec::new();
    for _ in 0..2 {
        let (status, stream) = connect_from(&server, 9, one).await?;
        assert_eq!(status, 200);
        held.push(stream);
    }
    assert_eq!(connect_from(&server, 9, one).await?.0, 429);
    let other = "x-forwarded-for: 5.6.7.9\r\n";
    assert_eq!(connect_from(&server, 9, other).await?.0, 200);
    // Other addresses cannot pretend to be a proxy.
    for _ in 0..2 {
        let (status, stream) = connect_from(&server, 8, other).await?;
        assert_eq!(status, 200);
        held.push(stream);
    }
    assert_eq!(
        connect_from(&server, 8, "x-forwarded-for: 1.1.1.1\r\n")
            .await?
            .0,
        429
    );
    assert_eq!(limited(&server, "connections").await?, 2.0);
    Ok(())
}

#[tokio::test]
async fn backends_are_rate_limited() -> Result<()> {
    let app = "id = \"app-id\"\nkey = \"app-key\"\nsecret = \"app-secret\"\n";
    for (limit, limiter) in [
        ("api_requests_per_s", "api"),
        ("publishes_per_s", "publish"),
    ] {
        let server = Dev::start_configured(&format!("[[apps]]\n{app}{limit} = 1\n"), &[]).await?;
        let mut follower = Pusher::connect(&server).await?;
        follower.subscribe("news").await?;
        let mut taken = 0;
        let refusal = loop {
            let event = json!({ "name": "e", "channel": "news", "data": taken.to_string() });
            let answer = post_event(&server, &event).await?;
            match answer.status {
                200 => taken += 1,
                _ => break answer,
            }
            assert!(taken < 100, "never refused");
        };
        assert!(taken >= 2, "{taken}");
        assert_eq!(
            (refusal.status, refusal.code().as_str()),
            (429, "rate_limited")
        );
        assert_eq!(retry_after(&refusal)?, 1);
        assert_eq!(limited(&server, limiter).await?, 1.0);
        eventually("another request is accepted", async || {
            let event = json!({ "name": "e", "channel": "news", "data": "last" });
            let answer = post_event(&server, &event).await.ok()?;
            (answer.status == 200).then_some(())
        })
        .await;
        // Refused events were not published.
        for expected in 0..taken {
            assert_eq!(follower.frame().await?["data"], expected.to_string());
        }
        assert_eq!(follower.frame().await?["data"], "last");
    }
    Ok(())
}

#[tokio::test]
async fn requests_that_are_too_large_are_counted() -> Result<()> {
    let server = Dev::start().await?;
    let mut client = Pusher::connect(&server).await?;
    client.send_text(&"x".repeat(70_000)).await?;
    client.frame().await?;
    assert_eq!(client.closed().await?, 1009);
    let body = "x".repeat(900_000);
    let answer = request(&server.clients, "POST", "/apps/app-id/events", "", &body).await?;
    assert_eq!(answer.status, 401, "the signature is checked first");
    let event = json!({ "name": "e", "channel": "news", "data": "x".repeat(200_000) });
    assert_eq!(post_event(&server, &event).await?.status, 413);
    assert_eq!(limited(&server, "message_size").await?, 2.0);
    Ok(())
}

/// Many clients connect at once while few connections may wait for their first request.
/// All clients that send a request are accepted, and none is disconnected for the sake of
/// others.
#[tokio::test]
async fn many_clients_that_connect_at_once_are_accepted() -> Result<()> {
    // At most 64 connections may be without a request.
    let server = Dev::start_with_files(1_024).await?;
    let crowd = (0..500).map(|_| connect_from(&server, 1, ""));
    let crowd = try_join_all(crowd).await?;
    assert!(crowd.iter().all(|(status, _)| *status == 200));
    assert_eq!(limited(&server, "connections").await?, 0.0);
    Ok(())
}

/// Connections that never send a request do not use up the files of the process, and keep
/// no client out.
#[tokio::test]
async fn silent_connections_keep_no_client_out() -> Result<()> {
    // At most 64 connections may be without a request.
    let server = Dev::start_with_files(1_024).await?;
    let mut bystander = Bystander::join(&server).await?;
    let mut silent = Vec::new();
    for number in 0..300 {
        let mut stream = TcpStream::connect(&server.clients).await?;
        if number % 2 == 0 {
            stream
                .write_all(b"GET /app/app-key/sse?channel=x HT")
                .await?;
        }
        silent.push(stream);
        if number % 100 == 0 {
            bystander.is_served(&server).await?;
        }
    }
    bystander.is_served(&server).await?;
    let mut late = Bystander::join(&server).await?;
    late.is_served(&server).await?;
    // 64 of them are allowed.
    assert!(limited(&server, "connections").await? >= 200.0);
    Ok(())
}

#[tokio::test]
async fn unfinished_bodies_keep_no_client_out() -> Result<()> {
    const BEGUN: &[u8] =
        b"POST /app/app-key/emulation HTTP/1.1\r\nhost: x\r\ncontent-length: 100\r\n\r\n{";
    // At most 64 connections may be without a client.
    let server = Dev::start_with_files(1_024).await?;
    let mut slow = Vec::new();
    for _ in 0..150 {
        let mut stream = TcpStream::connect(&server.clients).await?;
        stream.write_all(BEGUN).await?;
        slow.push(stream);
    }
    Bystander::join(&server).await?.is_served(&server).await?;
    assert!(limited(&server, "connections").await? >= 80.0);
    Ok(())
}

/// Load balancers keep connections open for their next request.
#[tokio::test]
async fn idle_connections_end_when_the_configuration_says_so() -> Result<()> {
    const ASK: &[u8] = b"GET /up HTTP/1.1\r\nhost: x\r\n\r\n";
    let server = Dev::start_with(["--http-idle-timeout-s", "1"]).await?;
    let mut stream = TcpStream::connect(&server.clients).await?;
    let mut answer = vec![0; 1_024];
    let mut last = Instant::now();
    for _ in 0..2 {
        stream.write_all(ASK).await?;
        assert!(stream.read(&mut answer).await? > 0);
        last = Instant::now();
    }
    assert_eq!(timeout(WAIT_TIMEOUT, stream.read(&mut answer)).await??, 0);
    assert!(last.elapsed() >= Duration::from_millis(900), "{last:?}");
    // This includes connections that have never sent a request.
    let mut silent = TcpStream::connect(&server.clients).await?;
    assert_eq!(timeout(WAIT_TIMEOUT, silent.read(&mut answer)).await??, 0);
    Ok(())
}
