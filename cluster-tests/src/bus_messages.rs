//! Counts the messages on the bus of a cluster, from the metrics of its processes or on the bus itself.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use proto::codec;
use proto::message::{Message, Request};
use runtime::{Bus, NatsBus, NatsOptions, Subscription};

use crate::client::{get, metric_at};
use crate::cluster::Cluster;
use crate::{eventually, pace};

/// Sees the requests that gateways send to some nodes.
#[derive(Debug)]
pub struct Observer {
    bus: Arc<NatsBus>,
    nodes: Vec<Subscription>,
}

impl Observer {
    /// Returns when it has the bus.
    pub async fn start(cluster: &Cluster, names: &[&str]) -> Result<Self> {
        let options = NatsOptions {
            servers: cluster.nats.url(),
            ..NatsOptions::default()
        };
        let (bus, mut nodes) = (NatsBus::connect(options).await?, Vec::new());
        for node in names {
            let subject = format!("dunlin.dunlin.node.{node}").parse()?;
            nodes.push(bus.subscribe(subject).await?);
        }
        let is_connected = async || bus.stats().connected.then_some(());
        eventually("the observer has the bus", is_connected).await;
        Ok(Self { bus, nodes })
    }

    /// The requests so far, including those that are still on their way.
    pub async fn requests(mut self) -> Result<Vec<Request>> {
        pace(Duration::from_millis(200)).await;
        let mut all = Vec::new();
        for node in &mut self.nodes {
            for payload in std::iter::from_fn(|| node.try_next()) {
                if let Message::Requests(batch) = codec::decode(&payload)? {
                    all.extend(batch.requests);
                }
            }
        }
        ensure!(
            self.bus.stats().dropped == 0,
            "the observer has missed requests"
        );
        Ok(all)
    }
}

/// Messages so far by process, direction and kind, without beats.
pub async fn counts(cluster: &Cluster) -> Result<BTreeMap<String, f64>> {
    let mut counts = BTreeMap::new();
    for (name, admin) in cluster.admins() {
        let page = get(admin, "/metrics").await?.body;
        for line in page.lines() {
            let Some(rest) = line.strip_prefix("dunlin_bus_messages_") else {
                continue;
            };
            let (labels, value) = rest.rsplit_once(' ').context("a value")?;
            let direction = labels.split("_total").next().unwrap_or_default();
            let kind = labels
                .split("kind=\"")
                .nth(1)
                .and_then(|kind| kind.split('"').next());
            let kind = kind.context("a kind")?;
            if kind != "beat" {
                counts.insert(format!("{name} {direction} {kind}"), value.parse()?);
            }
        }
    }
    Ok(counts)
}

/// Counts, waits until every process has sent a beat, and counts again, until nothing has
/// changed.
pub async fn at_rest(cluster: &Cluster) -> BTreeMap<String, f64> {
    let rest = async || -> Option<BTreeMap<String, f64>> {
        let before = counts(cluster).await.ok()?;
        let beats = beats(cluster).await.ok()?;
        eventually("every process sends beats", async || {
            let now = self::beats(cluster).await.ok()?;
            now.iter()
                .zip(&beats)
                .all(|(now, then)| now > then)
                .then_some(())
        })
        .await;
        let after = counts(cluster).await.ok()?;
        (before == after).then_some(after)
    };
    eventually("the bus is at rest", rest).await
}

async fn beats(cluster: &Cluster) -> Result<Vec<f64>> {
    let mut beats = Vec::new();
    for admin in cluster.admins().values() {
        let name = "dunlin_bus_messages_published_total";
        beats.push(metric_at(admin, name, &["kind=\"beat\""]).await?);
    }
    Ok(beats)
}

/// Messages published and received after `before` was taken, once the bus is at rest.
pub async fn since(cluster: &Cluster, before: &BTreeMap<String, f64>) -> BTreeMap<String, f64> {
    let after = at_rest(cluster).await;
    let grown = after.into_iter().filter_map(|(what, count)| {
        let more = count - before.get(&what).unwrap_or(&0.0);
        (more != 0.0).then_some((what, more))
    });
    grown.collect()
}
