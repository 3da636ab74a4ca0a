//! Gateways that are stopped disconnect their clients gradually, and clients that resume
//! at another gateway miss nothing.

use anyhow::{Context, Result};
use cluster_tests::client::{Pusher, get, metric_at, post_event, request};
use cluster_tests::cluster::Cluster;
use cluster_tests::traffic::Publisher;
use cluster_tests::verify::{Load, Verify};
use cluster_tests::{WAIT_TIMEOUT, eventually};
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// Number of clients of the gateway that is stopped.
const CLIENTS: usize = 60;
/// The close code that makes pusher-js reconnect at once.
const RECONNECT: u16 = 4200;

/// Number of clients of a gateway.
async fn clients_of(admin: &str) -> Result<f64> {
    metric_at(admin, "dunlin_connected_clients", &["type=\"websocket\""]).await
}

#[tokio::test]
async fn clients_are_disconnected_gradually_and_receive_everything_until_then() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster
        .add_gateway("g3", &["--drain-window-s", "4"])
        .await?;
    cluster.ready().await;
    let (g3, admin) = {
        let gateway = cluster.gateway("g3");
        (gateway.clients.clone(), gateway.admin.clone())
    };
    let mut clients = Vec::new();
    for _ in 0..CLIENTS {
        let mut client = Pusher::connect_to(&g3).await?;
        client.subscribe("room").await?;
        clients.push(client);
    }
    let mut publisher = Publisher::connect(&cluster.gateway("g1").clients).await?;
    let answer = request(&admin, "POST", "/admin/drain", "", "").await?;
    assert!(answer.head.starts_with("http/1.1 202"), "{answer:?}");
    eventually("the metrics show the clients", async || {
        let draining = metric_at(&admin, "dunlin_draining", &[]).await.ok()?;
        (draining == 1.0).then_some(())
    })
    .await;
    let mut published = 0;
    let part = eventually("some have gone", async || {
        let left = clients_of(&admin).await.ok()?;
        (left < CLIENTS as f64).then_some(left)
    })
    .await;
    assert!(part > 0.0, "the clients are not disconnected all at once");
    let ready = get(&admin, "/readyz").await?;
    assert!(ready.head.starts_with("http/1.1 503"), "{ready:?}");
    assert!(ready.body.contains("shutting down"), "{ready:?}");
    assert!(
        TcpStream::connect(&g3).await.is_err(),
        "the gateway accepts no new clients"
    );
    while clients_of(&admin).await.is_ok_and(|left| left > 0.0) {
        publisher.publish("room", &published.to_string()).await?;
        published += 1;
    }
    let mut received_most = 0;
    for client in &mut clients {
        let mut received = 0;
        loop {
            let frame = client.frame().await?;
            if frame["event"] == "pusher:error" {
                assert_eq!(frame["data"]["code"], RECONNECT, "{frame}");
                break;
            }
            let data = frame["data"].as_str().context("a publication")?;
            assert_eq!(
                data,
                received.to_string(),
                "in order, beginning with the first"
            );
            received += 1;
        }
        assert_eq!(client.closed().await?, RECONNECT);
        received_most = received_most.max(received);
    }
    println!("the last of {CLIENTS} clients received {received_most} of {published} publications");
    assert!(
        received_most > 0,
        "clients that are still connected continue to receive"
    );
    let gateway = cluster.gateways.get_mut("g3").context("it was added")?;
    assert!(gateway.ended().await?.success(), "{}", gateway.log());
    Ok(())
}

/// Load balancers need time to notice that a gateway is leaving. Until then it accepts
/// clients.
#[tokio::test]
async fn a_stopping_gateway_serves_until_load_balancers_notice() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    for name in ["g3", "g4"] {
        cluster
            .add_gateway(name, &["--drain-delay-s", "3600"])
            .await?;
    }
    cluster.ready().await;
    let event = json!({ "name": "e", "channel": "room", "data": "x" });
    let gateway = cluster.gateways.get_mut("g3").context("it was added")?;
    let mut client = Pusher::connect(gateway).await?;
    gateway.signal(Signal::TERM)?;
    eventually("the gateway is not ready any more", async || {
        let ready = get(&gateway.admin, "/readyz").await.ok()?;
        (ready.status == 503).then_some(())
    })
    .await;
    for (path, status) in [("/", 503), ("/up", 503), ("/ready", 503), ("/live", 200)] {
        let answer = get(&gateway.clients, path).await?;
        assert_eq!(answer.status, status, "{path}: {answer:?}");
    }
    for _ in 0..20 {
        assert_eq!(post_event(gateway, &event).await?.status, 200);
    }
    client.subscribe("room").await?;
    let mut late = Pusher::connect(gateway).await?;
    late.subscribe("room").await?;
    // A response to a kept connection asks the client to close it.
    let mut kept = TcpStream::connect(&gateway.clients).await?;
    kept.write_all(b"GET /live HTTP/1.1\r\nhost: x\r\n\r\n")
        .await?;
    let mut answer = String::new();
    timeout(WAIT_TIMEOUT, kept.read_to_string(&mut answer)).await??;
    assert!(answer.contains("connection: close"), "{answer}");
    // A second signal ends the gateway at once.
    gateway.signal(Signal::TERM)?;
    assert!(gateway.ended().await?.success(), "{}", gateway.log());

    // With Ctrl-C at a terminal, the gateway does not wait.
    let gateway = cluster.gateways.get_mut("g4").context("it was added")?;
    let mut client = Pusher::connect(gateway).await?;
    gateway.signal(Signal::INT)?;
    assert_eq!(client.frame().await?["data"]["code"], RECONNECT);
    assert_eq!(client.closed().await?, RECONNECT);
    assert!(gateway.ended().await?.success(), "{}", gateway.log());
    Ok(())
}

/// Backends use another gateway when one is not ready any more, as they would behind a
/// load balancer.
#[tokio::test]
async fn no_publish_is_refused_while_gateways_are_replaced() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let names = ["g3", "g4"];
    for name in names {
        cluster.add_gateway(name, &["--drain-delay-s", "4"]).await?;
    }
    cluster.ready().await;
    let event = json!({ "name": "e", "channel": "room", "data": "x" });
    for name in names {
        let gateway = cluster.gateways.get_mut(name).context("it was added")?;
        gateway.signal(Signal::TERM)?;
        loop {
            let is_ready = get(&gateway.admin, "/readyz").await?.status == 200;
            assert_eq!(post_event(gateway, &event).await?.status, 200, "{name}");
            if !is_ready {
                break;
            }
        }
        assert!(gateway.ended().await?.success(), "{}", gateway.log());
    }
    Ok(())
}

#[tokio::test]
async fn clients_of_gateways_that_are_replaced_one_after_another_miss_nothing() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    for gateway in ["g1", "g2"] {
        cluster.kill_gateway(gateway).await?;
        cluster.keep_place(gateway)?;
        cluster
            .add_gateway(gateway, &["--drain-window-s", "2"])
            .await?;
    }
    cluster.ready().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for name in ["g1", "g2"] {
        let gateway = cluster.gateways.get_mut(name).context("it runs")?;
        assert!(gateway.terminate().await?.success(), "{}", gateway.log());
        cluster
            .add_gateway(name, &["--drain-window-s", "2"])
            .await?;
        cluster.ready().await;
    }
    let verdict = verify.judge().await?;
    println!("gateways replaced: {:#}", verdict.report);
    assert!(
        verdict.figure("reconnects") > 0,
        "some clients had to reconnect"
    );
    verdict.is_kept();
    verdict.has_no_gaps();
    Ok(())
}
