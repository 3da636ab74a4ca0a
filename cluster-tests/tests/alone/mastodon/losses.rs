//! A cluster loses no event silently, and keeps no revoked token connected.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::client::{Pusher, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::{WAIT_TIMEOUT, eventually, lasts, pace};
use redis::AsyncCommands;
use serde_json::json;
use tokio::time::timeout;

use crate::protocols::mastodon::losses::{ends, rails, revoke};
use crate::protocols::mastodon::{Instance, follow, listened};

/// Opens the home timelines of accounts, at both gateways.
async fn open(cluster: &Cluster, accounts: Range<usize>) -> Result<Vec<Pusher>> {
    let mut clients = Vec::new();
    for account in accounts {
        clients.push(follow(cluster.gateway(["g1", "g2"][account % 2]), account, "user").await?);
    }
    Ok(clients)
}

async fn all_end(clients: Vec<Pusher>) -> Result<()> {
    let ending = futures_util::future::try_join_all(clients.into_iter().map(ends));
    timeout(WAIT_TIMEOUT, ending)
        .await
        .context("a client stays connected")??;
    Ok(())
}

/// NATS dies a second after the restart of a node. Some clients connect before, and some meanwhile.
pub(super) async fn tokens_are_revoked_while_nats_is_away(
    instance: &Instance,
    cluster: &mut Cluster,
) -> Result<()> {
    let mut revoked = open(cluster, 100..110).await?;
    cluster
        .nodes
        .remove("n1")
        .context("it runs")?
        .terminate()
        .await?;
    let command = instance.configure(cluster.node_command("n1", &[]).await?);
    cluster.add_node_by("n1", command).await?;
    lasts(Duration::from_secs(1)).await;
    cluster.nats.kill();
    revoked.extend(open(cluster, 110..120).await?);
    let mut valid = open(cluster, 120..121).await?.remove(0);
    revoke(instance, &mut rails(instance).await?, 100..120).await?;
    lasts(proto::mastodon::BEGINS_WITHIN).await;
    cluster.nats.restart().await?;
    all_end(revoked).await?;
    assert_eq!(valid.closed().await?, 1001, "its stream has begun late");
    cluster.ready().await;
    cluster.protected().await;
    Ok(())
}

pub(super) async fn a_node_is_killed(instance: &Instance, cluster: &mut Cluster) -> Result<()> {
    const EVENTS: u64 = 15;
    let (readers, revoked) = (
        open(cluster, 200..230).await?,
        open(cluster, 230..260).await?,
    );
    for account in 200..260 {
        listened(&instance.redis, &account.to_string()).await;
    }
    let mut rails = rails(instance).await?;
    cluster.kill_node("n2").await?;
    for number in 1..=EVENTS {
        let message = json!({ "event": "n", "payload": number }).to_string();
        for account in 200..230 {
            let () = rails
                .publish(format!("timeline:{account}"), &message)
                .await?;
        }
        if number == 3 {
            revoke(instance, &mut rails, 230..260).await?;
        }
        pace(Duration::from_millis(100)).await;
    }
    all_end(revoked).await?;

    let mut disconnected = 0;
    for mut reader in readers {
        let mut numbers = Vec::new();
        while !numbers.iter().copied().eq(1..=EVENTS) {
            match reader.frame().await {
                Ok(frame) => numbers.extend(frame["payload"].as_u64()),
                Err(error) => {
                    ensure!(
                        error.to_string().contains("events were lost"),
                        "{error}, after {numbers:?}"
                    );
                    disconnected += 1;
                    break;
                }
            }
        }
    }
    assert!(disconnected > 0);
    eventually("the gaps are counted", async || {
        (metric_at(
            &cluster.node("n3").admin,
            "dunlin_redis_gaps_total",
            &["owner"],
        )
        .await
        .ok()?
            > 0.0)
            .then_some(())
    })
    .await;
    Ok(())
}
