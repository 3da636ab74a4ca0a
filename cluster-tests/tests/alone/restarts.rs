//! Nodes crash under load and start again, before or after the leader has noticed it. Their standbys
//! have everything, whatever their logs have.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, post_event_with};
use cluster_tests::cluster::Cluster;
use cluster_tests::log_kind::{LogKind, seed};
use cluster_tests::member::Member;
use cluster_tests::process::{binary, older_or_skip};
use cluster_tests::single::AbsentClient;
use cluster_tests::verify::{Load, Verify, is_soak, times};
use cluster_tests::{lasts, skipped};
use serde_json::json;

use super::faults_nodes::nothing_is_lost;

/// The time between a kill and the start: at once, as systemd does it, and after the failover.
const PAUSES_MS: [u64; 3] = [0, 300, 3_000];

/// One of each kind of state that a node owns. The second gateway knows none of it.
struct OwnedState {
    absent: AbsentClient,
    cache: String,
    /// The position of the cached event.
    position: String,
    room: String,
    member: Member,
}

impl OwnedState {
    async fn at(cluster: &Cluster, node: &str, turn: usize) -> Result<Self> {
        let channel = async |prefix: &str| {
            let owned = cluster
                .channels_like(&format!("{prefix}-{turn}"), node, 1)
                .await;
            anyhow::Ok(owned?.remove(0))
        };
        let g1 = &cluster.gateway("g1").clients;
        let (cache, room) = (channel("cache").await?, channel("presence").await?);
        Ok(Self {
            absent: AbsentClient::from(g1, &channel("history").await?).await?,
            position: publish_once(g1, &cache).await?,
            member: Member::join(g1, &room, "first").await?,
            cache,
            room,
        })
    }

    async fn expect_kept(mut self, cluster: &Cluster) -> Result<()> {
        let g2 = &cluster.gateway("g2").clients;
        assert!(self.absent.resumes(g2).await?, "the history is lost");
        let mut stream = EventStream::open_at(g2, &format!("channel={}", self.cache), "").await?;
        while !stream.block().await?.contains("data: cached") {}
        assert_eq!(publish_once(g2, &self.cache).await?, self.position);
        let second = Member::join(g2, &self.room, "second").await?;
        assert_eq!(
            second.users,
            BTreeSet::from(["first".into(), "second".into()])
        );
        let news = self.member.notification().await?;
        assert!(news.contains("second"), "{news}");
        Ok(())
    }
}

/// Publishes with the name of the channel as the idempotency key. Returns the position.
async fn publish_once(address: &str, channel: &str) -> Result<String> {
    let event = json!({ "name": "e", "channel": channel, "data": "cached" });
    let key = format!("idempotency-key: {channel}\r\n");
    let answer = post_event_with(address, &key, &event).await?;
    let mut lines = answer.head.lines();
    let position = lines.find_map(|line| line.strip_prefix("dunlin-position: "));
    Ok(position.with_context(|| format!("{answer:?}"))?.into())
}

async fn restart(cluster: &mut Cluster, node: &str, turn: usize, pause_ms: u64) -> Result<()> {
    println!("{node} is away for {pause_ms} ms");
    let state = OwnedState::at(cluster, node, turn).await?;
    cluster.kill_node(node).await?;
    lasts(Duration::from_millis(pause_ms)).await;
    cluster.add_node(node, &[]).await?;
    cluster.ready().await;
    cluster.protected().await;
    state.expect_kept(cluster).await
}

/// Restarts the leader and other nodes in turn, with these pauses.
async fn restart_in_turn(log: LogKind, pauses_ms: impl Iterator<Item = u64>) -> Result<()> {
    let mut cluster = Cluster::start_with_log(log).await?;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    for (turn, pause_ms) in pauses_ms.enumerate() {
        let node = cluster.victim(turn).await?;
        restart(&mut cluster, &node, turn, pause_ms).await?;
    }
    nothing_is_lost("restarted", verify).await
}

/// Two of the pauses, so that one is short. Together the kinds of log have all.
async fn restart_with(log: LogKind) -> Result<()> {
    let pauses = PAUSES_MS
        .into_iter()
        .cycle()
        .skip(log as usize + seed() % 3);
    restart_in_turn(log, pauses.take(times(2, 6))).await
}

#[tokio::test]
async fn a_restart_without_a_log_loses_nothing() -> Result<()> {
    restart_with(LogKind::NoLog).await
}

#[tokio::test]
async fn a_restart_with_a_log_of_webhooks_loses_nothing() -> Result<()> {
    restart_with(LogKind::Webhooks).await
}

#[tokio::test]
async fn a_restart_with_some_durable_channels_loses_nothing() -> Result<()> {
    restart_with(LogKind::SomeDurable).await
}

#[tokio::test]
async fn a_restart_with_only_durable_channels_loses_nothing() -> Result<()> {
    restart_with(LogKind::AllDurable).await
}

#[tokio::test]
async fn a_hundred_quick_restarts_lose_nothing() -> Result<()> {
    if !is_soak() {
        skipped("only with SOAK");
        return Ok(());
    }
    let pauses = PAUSES_MS[..2].iter().copied().cycle();
    restart_in_turn(LogKind::SomeDurable, pauses.take(100)).await
}

/// The earlier version leads, and has the standbys.
#[tokio::test]
async fn a_restart_among_nodes_of_the_earlier_version_loses_nothing() -> Result<()> {
    let Some(older) = older_or_skip() else {
        return Ok(());
    };
    let mut cluster = Cluster::empty(&["n1", "n2", "n3"]).await?;
    (cluster.binary, cluster.log) = (older, LogKind::SomeDurable);
    cluster.add_all().await?;
    cluster.ready().await;
    cluster.protected().await;
    let verify = Verify::start(&cluster, Load::of_this_run(), &[]).await?;
    let node = cluster.victim(1).await?;
    cluster.binary = binary().to_owned();
    for (turn, pause_ms) in PAUSES_MS.into_iter().enumerate() {
        restart(&mut cluster, &node, turn, pause_ms).await?;
    }
    nothing_is_lost("restarted among older nodes", verify).await
}
