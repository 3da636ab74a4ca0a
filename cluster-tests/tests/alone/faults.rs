//! Harms real processes and a real nats-server under load, in every way that a test can.
//! `dunlin verify` creates the load and checks the result: no acknowledged publication is
//! lost, duplicated or reordered, and every gap is announced.
//!
//! `make test-all` repeats each fault a few times, with a load that a busy machine can
//! handle. `make soak` sets `SOAK`, for the load and the repetitions of the bars in
//! docs/guarantees.md.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::bar::promised;
use cluster_tests::client::metric_at;
use cluster_tests::cluster::{BUS_HEALS, Cluster};
use cluster_tests::nats::NatsServer;
use cluster_tests::proxy::{Direction, TcpProxy};
use cluster_tests::traffic::{END, Follower, Publisher};
use cluster_tests::verify::{Load, Verdict, Verify, is_soak};
use cluster_tests::{WAIT_TIMEOUT, eventually, lasts};
use futures_util::future::try_join_all;
use rustix::process::Signal;
use tokio::time::Instant;

/// Duration of a fault that lasts.
const FAULT: Duration = Duration::from_secs(3);
/// Bytes that nats-server must hold for a gateway, in addition to the buffers of the
/// kernel.
const MUCH: u64 = 1_024 * 1_024;

/// Number of repetitions of a fault.
fn times(few: u32) -> u32 {
    if is_soak() { 10 } else { few }
}

/// Waits until every gateway accepts publications. Returns how long that took.
async fn works(cluster: &Cluster) -> Result<Duration> {
    let began = Instant::now();
    for gateway in cluster.gateways.values() {
        let mut number = 0;
        while number < 20 {
            let published = async {
                let mut publisher = Publisher::connect(&gateway.clients).await?;
                // The channels belong to all nodes.
                while number < 20 {
                    let channel = format!("works-{number}");
                    publisher.publish(&channel, "x").await?;
                    number += 1;
                }
                anyhow::Ok(())
            };
            if let Err(error) = published.await {
                assert!(began.elapsed() < 2 * WAIT_TIMEOUT, "timed out: {error:#}");
                lasts(Duration::from_millis(20)).await;
            }
        }
    }
    Ok(began.elapsed())
}

fn print_report(what: &str, verdict: &Verdict) {
    println!("{what}: {:#}", verdict.report);
}

#[tokio::test]
async fn nothing_is_lost_without_faults() -> Result<()> {
    let cluster = Cluster::start().await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    lasts(FAULT).await;
    let verdict = verify.judge().await?;
    print_report("no fault", &verdict);
    verdict.is_kept();
    verdict.has_no_gaps();
    assert!(verdict.figure("reconnects") > 0 && verdict.figure("unknown") == 0);
    Ok(())
}

#[tokio::test]
async fn nats_is_killed_and_restarted() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for _ in 0..times(2) {
        cluster.nats.kill();
        lasts(Duration::from_millis(500)).await;
        cluster.nats.restart().await?;
        works(&cluster).await?;
        lasts(Duration::from_secs(1)).await;
    }
    let verdict = verify.judge().await?;
    print_report("nats-server killed", &verdict);
    verdict.is_kept();
    // The history holds far more than is published meanwhile.
    verdict.has_no_gaps();
    Ok(())
}

#[tokio::test]
async fn nats_hangs_for_some_seconds() -> Result<()> {
    let cluster = Cluster::start().await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for _ in 0..times(1) {
        cluster.nats.pause()?;
        lasts(FAULT).await;
        cluster.nats.resume()?;
        works(&cluster).await?;
        lasts(Duration::from_secs(1)).await;
    }
    let verdict = verify.judge().await?;
    print_report("nats-server stopped", &verdict);
    verdict.is_kept();
    verdict.has_no_gaps();
    Ok(())
}

#[tokio::test]
async fn a_gateway_is_killed_and_restarted() -> Result<()> {
    let mut cluster = Cluster::on(NatsServer::start().await?, &["n1", "n2", "n3"]).await?;
    cluster.keep_place("g1")?;
    cluster.add_all().await?;
    cluster.ready().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for _ in 0..times(2) {
        cluster.kill_gateway("g1").await?;
        // Long enough for its clients to move to the other gateway.
        lasts(Duration::from_secs(1)).await;
        cluster.add_gateway("g1", &[]).await?;
        works(&cluster).await?;
        lasts(Duration::from_secs(1)).await;
    }
    let verdict = verify.judge().await?;
    print_report("gateway killed", &verdict);
    verdict.is_kept();
    verdict.has_no_gaps();
    assert!(verdict.figure("disconnects") > 0);
    Ok(())
}

/// nats-server disconnects a gateway that reads too slowly, and drops its messages.
#[tokio::test]
async fn a_gateway_hangs_and_nats_drops_its_messages() -> Result<()> {
    // The smallest limit that allows the largest message.
    let limits = "max_pending: 1MB\nwrite_deadline: \"200ms\"";
    let nats = NatsServer::start_with(&format!("{limits}\nhttp: \"127.0.0.1:-1\"\n")).await?;
    let mut cluster = Cluster::on(nats, &["n1", "n2", "n3"]).await?;
    cluster.keep_place("g2")?;
    cluster.add_all().await?;
    cluster.ready().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    let mut noticed = 0.0;
    for time in 1..=times(1) {
        if time > 1 {
            renew_bus_connection(&mut cluster).await?;
        }
        let figure = async |name: &str| metric_at(&cluster.gateway("g2").admin, name, &[]).await;
        let gaps = figure("dunlin_link_gaps_total").await?;
        // The burst can also make a node a slow consumer, so their number proves nothing.
        let connections = cluster.nats.connections().await?;
        let own = connections.iter().find(|one| one["name"] == "gateway g2");
        let id = format!("cid:{} ", own.context("g2 is connected")?["cid"]);
        let is_dropped = async || {
            let is_meant = |line: &str| line.contains(&id) && line.contains("Slow Consumer");
            Ok(cluster.nats.log().lines().any(is_meant))
        };
        hang_while_messages_wait(&cluster, &format!("dropped-{time}"), is_dropped).await?;
        let reconnects = figure("dunlin_bus_reconnects_total").await?;
        assert!(
            reconnects >= 1.0,
            "nats-server has disconnected the gateway"
        );
        lasts(Duration::from_secs(1)).await;
        noticed += figure("dunlin_link_gaps_total").await? - gaps;
    }
    assert!(noticed > 0.0, "the gateway has noticed missing messages");
    let verdict = verify.judge().await?;
    print_report("slow consumer", &verdict);
    verdict.is_kept();
    verdict.has_no_gaps();
    Ok(())
}

/// Everything that nats-server has buffered arrives at once. The queues of the gateway
/// hold it, and nothing is dropped.
#[tokio::test]
async fn a_gateway_hangs_and_then_reads_everything_that_waited() -> Result<()> {
    let nats = NatsServer::start_with("http: \"127.0.0.1:-1\"\n").await?;
    let mut cluster = Cluster::on(nats, &["n1", "n2", "n3"]).await?;
    cluster.keep_place("g2")?;
    cluster.add_all().await?;
    cluster.ready().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for time in 1..=times(1) {
        if time > 1 {
            renew_bus_connection(&mut cluster).await?;
        }
        let is_kept = async || Ok(cluster.nats.kept_for("gateway g2").await? >= MUCH);
        hang_while_messages_wait(&cluster, &format!("much-{time}"), is_kept).await?;
        let admin = &cluster.gateway("g2").admin;
        for name in ["dunlin_bus_dropped_total", "dunlin_bus_reconnects_total"] {
            assert_eq!(metric_at(admin, name, &[]).await?, 0.0, "{name}");
        }
    }
    assert_eq!(cluster.nats.slow_consumers(), 0, "{}", cluster.nats.log());
    let verdict = verify.judge().await?;
    print_report("gateway stopped", &verdict);
    verdict.is_kept();
    verdict.has_no_gaps();
    Ok(())
}

/// Restarts `g2`. After each burst, the kernel enlarges the buffer of its connection, until
/// nats-server has nothing to hold.
async fn renew_bus_connection(cluster: &mut Cluster) -> Result<()> {
    cluster.kill_gateway("g2").await?;
    cluster.add_gateway("g2", &[]).await?;
    works(cluster).await.map(drop)
}

/// Pauses `g2`, and publishes through `g1` for its clients until nats-server holds
/// enough. This takes less time than a gateway may be silent. Then continues `g2`, and
/// checks what its clients receive.
async fn hang_while_messages_wait(
    cluster: &Cluster,
    prefix: &str,
    is_enough: impl AsyncFn() -> Result<bool>,
) -> Result<()> {
    let gateway = cluster.gateway("g2");
    // Each client follows one channel. With more, it would be disconnected as too slow.
    let channels: Vec<String> = (0..32).map(|n| format!("{prefix}-{n}")).collect();
    let mut following = Vec::new();
    let mut publishers = Vec::new();
    for channel in &channels {
        let one = std::slice::from_ref(channel);
        following.push(Follower::by_stream(&gateway.clients, one).await?);
        publishers.push(Publisher::connect(&cluster.gateway("g1").clients).await?);
    }
    let mut publish = async |data: &str| {
        let each = publishers.iter_mut().zip(&channels);
        try_join_all(each.map(|(publisher, channel)| publisher.publish(channel, data))).await
    };
    let mut sent = Vec::new();
    gateway.signal(Signal::STOP)?;
    while !is_enough().await? {
        // More would exceed the outbox of a client.
        assert!(
            sent.len() < 10,
            "timed out: nats-server does not hold enough for {prefix}"
        );
        let data = format!("{}-{}", sent.len(), "x".repeat(90_000));
        publish(&data).await?;
        sent.push(data);
    }
    publish(END).await?;
    gateway.signal(Signal::CONT)?;
    works(cluster).await?;
    for (follower, channel) in following.into_iter().zip(channels) {
        let got = follower.received().await?;
        assert!(got == [(channel, sent.clone())].into(), "once and in order");
    }
    Ok(())
}

/// Stalls the connection of each process to the bus in one direction, then in the other,
/// then in both. Some faults last long enough for the connection to be closed, others do
/// not.
#[tokio::test]
async fn connections_to_the_bus_fail_in_one_direction() -> Result<()> {
    let mut cluster = Cluster::on(NatsServer::start().await?, &["n1", "n2", "n3"]).await?;
    let mut proxies = Vec::new();
    for process in ["g1", "n2"] {
        let proxy = TcpProxy::start(&cluster.nats.address()).await?;
        cluster.reach_bus_by(process, proxy.address());
        proxies.push(proxy);
    }
    cluster.add_all().await?;
    cluster.ready().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for _ in 0..times(1) {
        for proxy in &proxies {
            for way in [Direction::ToServer, Direction::ToClient, Direction::Both] {
                proxy.stall(way);
                lasts(FAULT).await;
                proxy.heal();
                let took = works(&cluster).await?;
                println!("{way:?}: works again after {took:?}");
                assert!(took < promised(BUS_HEALS), "{way:?}: {took:?}");
            }
            proxy.cut();
            works(&cluster).await?;
        }
    }
    let verdict = verify.judge().await?;
    print_report("bus broken one way", &verdict);
    verdict.is_kept();
    verdict.has_no_gaps();
    Ok(())
}

/// Other nodes reach the node, but gateways do not. It hands over its shards as in a
/// planned move, and gets its share back when its bus returns.
#[tokio::test]
async fn a_node_that_loses_the_bus_gives_away_its_shards() -> Result<()> {
    let mut cluster = Cluster::on(NatsServer::start().await?, &["n1", "n2", "n3"]).await?;
    let proxy = TcpProxy::start(&cluster.nats.address()).await?;
    cluster.reach_bus_by("n2", proxy.address());
    cluster.add_all().await?;
    cluster.ready().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for time in 1..=times(1) {
        if time > 1 {
            // The same process would wait four times as long for its shards after each loss.
            let mut node = cluster.nodes.remove("n2").context("it runs")?;
            node.terminate().await?;
            cluster.add_node("n2", &[]).await?;
            cluster.ready().await;
            cluster.protected().await;
        }
        let owned = async || {
            let owned = metric_at(&cluster.node("n2").admin, "dunlin_shards_owned", &[]);
            owned.await.ok()
        };
        proxy.stall(Direction::Both);
        let stalled = Instant::now();
        eventually("the node has given away all its shards", async || {
            (owned().await? == 0.0).then_some(())
        })
        .await;
        println!("given away after {:?}", stalled.elapsed());
        works(&cluster).await?;
        proxy.heal();
        eventually("the node owns its share again", async || {
            (owned().await? >= f64::from(cluster.shards / 3)).then_some(())
        })
        .await;
    }
    let verdict = verify.judge().await?;
    print_report("one node without the bus", &verdict);
    verdict.is_kept();
    verdict.has_no_gaps();
    Ok(())
}

/// For one gateway, every message to and from the bus is delayed.
#[tokio::test]
async fn messages_to_and_from_the_bus_are_delayed() -> Result<()> {
    let mut cluster = Cluster::on(NatsServer::start().await?, &["n1", "n2", "n3"]).await?;
    let proxy = TcpProxy::start(&cluster.nats.address()).await?;
    cluster.reach_bus_by("g1", proxy.address());
    cluster.add_all().await?;
    cluster.ready().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    proxy.delay(Direction::Both, Duration::from_millis(100));
    lasts(FAULT).await;
    proxy.heal();
    let verdict = verify.judge().await?;
    print_report("bus far away", &verdict);
    verdict.is_kept();
    verdict.has_no_gaps();
    Ok(())
}

/// A third of the datagrams between nodes is lost. They stay one cluster, and clients are
/// not affected.
#[tokio::test]
async fn datagrams_between_nodes_are_lost() -> Result<()> {
    let mut cluster = Cluster::on(NatsServer::start().await?, &["n1", "n2", "n3"]).await?;
    let mut proxies = Vec::new();
    for node in ["n1", "n2", "n3"] {
        proxies.push(cluster.reach_node_by_proxy(node).await?);
    }
    cluster.add_all().await?;
    cluster.ready().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for proxy in &proxies {
        proxy.lose(Direction::Both, 30);
        proxy.delay(Direction::Both, Duration::from_millis(20));
    }
    lasts(2 * FAULT).await;
    // Now all are lost: each node is alone.
    for proxy in &proxies {
        proxy.lose(Direction::Both, 100);
    }
    lasts(FAULT).await;
    for proxy in &proxies {
        proxy.heal();
    }
    cluster.ready().await;
    let verdict = verify.judge().await?;
    print_report("nodes lose datagrams", &verdict);
    verdict.is_kept();
    verdict.has_no_gaps();
    // This takes time, because shards that were taken over move back to nodes with fewer
    // shards.
    eventually("each shard has one owner", async || {
        let mut owned = 0.0;
        for node in cluster.nodes.values() {
            let shards = metric_at(&node.admin, "dunlin_shards_owned", &[]);
            owned += shards.await.ok()?;
        }
        (owned == f64::from(cluster.shards)).then_some(())
    })
    .await;
    Ok(())
}
