//! Gateways die, hang and return: when the cluster declares them gone, and how a gateway continues
//! that was declared gone while it was running.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::metric_at;
use cluster_tests::cluster::Cluster;
use cluster_tests::traffic::{END, Follower, Publisher};
use cluster_tests::{eventually, lasts};
use rustix::process::Signal;
use tokio::time::Instant;

/// Longer than a gateway may be silent, and shorter than the deadline of a publish.
const STANDS: Duration = Duration::from_secs(4);
/// Longest time until the interest of a dead gateway is removed: two seconds of silence,
/// a report and a decision, plus reserve for a busy machine.
const BURIED: Duration = Duration::from_secs(5);

/// How often nodes have learned that a gateway is gone. Each node counts each gateway.
async fn gone(cluster: &Cluster) -> Result<f64> {
    cluster.sum_at_nodes("dunlin_gateways_gone_total").await
}

/// The number of pairs of gateway and channel that owners know.
async fn interest(cluster: &Cluster) -> Result<f64> {
    cluster.sum_at_nodes("dunlin_shard_interest").await
}

#[tokio::test]
async fn a_killed_gateway_is_declared_gone_and_its_interest_is_removed() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let channels: Vec<String> = (0..40).map(|n| format!("room-{n}")).collect();
    let _here = Follower::by_stream(&cluster.gateway("g1").clients, &channels[..1]).await?;
    let _there = Follower::by_stream(&cluster.gateway("g2").clients, &channels).await?;
    eventually("owners know all interest", async || {
        (interest(&cluster).await.ok()? == 41.0).then_some(())
    })
    .await;
    cluster.kill_gateway("g2").await?;
    let killed = Instant::now();
    eventually("every node knows that the gateway is gone", async || {
        (gone(&cluster).await.ok()? == 3.0).then_some(())
    })
    .await;
    let buried = killed.elapsed();
    println!("declared gone after {buried:?}");
    assert!(buried < BURIED, "{buried:?}");
    eventually("owners know only the other gateway", async || {
        (interest(&cluster).await.ok()? == 1.0).then_some(())
    })
    .await;
    // A gateway that restarts in its place has a new incarnation, and is accepted.
    cluster.add_gateway("g2", &[]).await?;
    cluster.ready().await;
    let back = Follower::by_stream(&cluster.gateway("g2").clients, &channels[..1]).await?;
    let mut publisher = Publisher::connect(&cluster.gateway("g1").clients).await?;
    publisher.publish(&channels[0], "hello").await?;
    publisher.publish(&channels[0], END).await?;
    assert_eq!(
        back.received().await?,
        [(channels[0].clone(), vec!["hello".to_owned()])].into()
    );
    assert_eq!(gone(&cluster).await?, 3.0, "no other gateway");
    Ok(())
}

/// The gateway is still alive. Its clients stay connected, and receive everything once.
#[tokio::test]
async fn a_gateway_that_hung_continues_with_a_new_incarnation() -> Result<()> {
    let cluster = Cluster::start().await?;
    let gateway = cluster.gateway("g2");
    let channels: Vec<String> = (0..8).map(|n| format!("room-{n}")).collect();
    let following = Follower::by_stream(&gateway.clients, &channels).await?;
    let mut here = Publisher::connect(&gateway.clients).await?;
    let mut there = Publisher::connect(&cluster.gateway("g1").clients).await?;
    let mut sent: Vec<String> = Vec::new();
    let mut numbers = 0..;
    let mut send = async |publisher: &mut Publisher, count: usize| {
        for number in numbers.by_ref().take(count) {
            let data = number.to_string();
            for channel in &channels {
                publisher.publish(channel, &data).await?;
            }
            sent.push(data);
        }
        anyhow::Ok(())
    };
    send(&mut here, 5).await?;
    gateway.signal(Signal::STOP)?;
    let stopped = Instant::now();
    eventually("the other nodes declare it gone", async || {
        (gone(&cluster).await.ok()? == 3.0).then_some(())
    })
    .await;
    // No node sends this publication to the gateway.
    send(&mut there, 5).await?;
    lasts(STANDS.saturating_sub(stopped.elapsed())).await;
    gateway.signal(Signal::CONT)?;
    eventually("the gateway has a new incarnation", async || {
        let lives = metric_at(&gateway.admin, "dunlin_declared_gone_total", &[]);
        (lives.await.ok()? == 1.0).then_some(())
    })
    .await;
    send(&mut here, 5).await?;
    send(&mut there, 5).await?;
    for channel in &channels {
        there.publish(channel, END).await?;
    }
    let all = channels
        .iter()
        .map(|channel| (channel.clone(), sent.clone()));
    assert_eq!(following.received().await?, all.collect());
    assert_eq!(gone(&cluster).await?, 3.0, "once");
    Ok(())
}

/// All gateways are silent while the bus is unavailable, and return with it.
#[tokio::test]
async fn no_gateway_is_declared_gone_because_the_bus_was_away() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    // A new cluster can still be spreading its shards.
    cluster.protected().await;
    let moves = cluster.sum_at_nodes("dunlin_shard_moves_total").await?;
    cluster.nats.kill();
    lasts(STANDS).await;
    cluster.nats.restart().await?;
    eventually("both gateways publish again", async || {
        for gateway in cluster.gateways.values() {
            let mut publisher = Publisher::connect(&gateway.clients).await.ok()?;
            publisher.publish("room", "hello").await.ok()?;
        }
        Some(())
    })
    .await;
    // The time from silence to a decision, plus two seconds.
    lasts(BURIED + Duration::from_secs(2)).await;
    assert_eq!(gone(&cluster).await?, 0.0);
    // Nodes keep their shards as well, because moving them would not help.
    assert_eq!(
        cluster.sum_at_nodes("dunlin_shard_moves_total").await?,
        moves
    );
    for gateway in cluster.gateways.values() {
        let lives = metric_at(&gateway.admin, "dunlin_declared_gone_total", &[]).await?;
        assert_eq!(lives, 0.0);
    }
    Ok(())
}
