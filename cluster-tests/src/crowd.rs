//! A node dies while one gateway follows many channels.

use std::collections::HashSet;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::{StreamExt, TryStreamExt, stream};
use proto::message::Request;
use serde::Serialize;
use serde_json::json;
use tokio::time::Instant;

use crate::bus_messages::Observer;
use crate::client::{Pusher, metric};
use crate::cluster::Cluster;
use crate::lasts;
use crate::traffic::Publisher;

const CHANNELS_PER_CLIENT: usize = 100;
/// The clients whose channels get a publication after the death.
const WATCHERS: usize = 2;

/// What the death has cost.
#[derive(Debug, Serialize)]
pub struct Costs {
    /// From the death until the last of the publications had arrived.
    pub longest_delivery_ms: f64,
    pub joins_per_moved_channel: f64,
    /// How often the gateway was declared dead.
    pub declared_dead: f64,
}

fn channels_of(client: usize) -> impl Iterator<Item = String> {
    (0..CHANNELS_PER_CLIENT).map(move |number| format!("crowd-{client}-{number}"))
}

async fn follow(address: &str, number: usize) -> Result<Pusher> {
    let mut client = Pusher::connect_to(address).await?;
    for channel in channels_of(number) {
        let frame = json!({ "event": "pusher:subscribe", "data": { "channel": channel } });
        client.send(&frame).await?;
    }
    for _ in channels_of(number) {
        let frame = client.frame().await?;
        let is_subscribed = frame["event"] == "pusher_internal:subscription_succeeded";
        ensure!(is_subscribed, "{frame}");
    }
    Ok(client)
}

/// Clients of `g2` follow this many channels. Then a node that does not lead is killed, and `g1`
/// publishes to some of the channels.
pub async fn lose_a_node(cluster: &mut Cluster, channels: usize) -> Result<Costs> {
    let [from, to] = ["g1", "g2"].map(|name| cluster.gateway(name).clients.clone());
    let clients = stream::iter(0..channels / CHANNELS_PER_CLIENT).map(|number| follow(&to, number));
    let mut clients: Vec<Pusher> = clients.buffered(16).try_collect().await?;
    cluster.protected().await;
    let mut publishers = Vec::new();
    for channel in (0..WATCHERS).flat_map(channels_of) {
        publishers.push((channel, Publisher::connect(&from).await?));
    }
    let nodes = Vec::from_iter(cluster.nodes.keys().map(String::as_str));
    let observer = Observer::start(cluster, &nodes).await?;

    let (victim, began) = (cluster.victim(1).await?, Instant::now());
    cluster.kill_node(&victim).await?;
    let published = stream::iter(&mut publishers)
        .map(Ok)
        .try_for_each_concurrent(None, |(channel, publisher)| publisher.publish(channel, "x"));
    let received = async {
        for client in &mut clients[..WATCHERS] {
            for _ in 0..CHANNELS_PER_CLIENT {
                let frame = client.frame().await?;
                ensure!(frame["data"] == "x", "{frame}");
            }
        }
        Ok(began.elapsed())
    };
    let ((), longest) = tokio::try_join!(published, received)?;

    // Long enough for a restatement to begin, if digests differ.
    lasts(Duration::from_secs(10)).await;
    let (mut joins, mut moved) = (0_u32, HashSet::new());
    for request in observer.requests().await? {
        if let Request::Join(join) = request {
            joins += 1;
            moved.insert(join.key);
        }
    }
    ensure!(moved.len() > channels / 5, "{} have moved", moved.len());
    Ok(Costs {
        longest_delivery_ms: longest.as_secs_f64() * 1_000.0,
        joins_per_moved_channel: f64::from(joins) / moved.len() as f64,
        declared_dead: metric(cluster.gateway("g2"), "dunlin_declared_gone_total", &[]).await?,
    })
}
