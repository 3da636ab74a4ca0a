//! Cache channels keep their last event while real processes die.

use anyhow::{Result, ensure};
use cluster_tests::client::{Pusher, publish};
use cluster_tests::cluster::Cluster;
use serde_json::json;

const COUNT: usize = 30;

/// The event that a new subscriber receives first.
async fn kept(address: &str, channel: &str) -> Result<String> {
    let mut client = Pusher::connect_to(address).await?;
    let subscribe = json!({ "event": "pusher:subscribe", "data": { "channel": channel } });
    client.send(&subscribe).await?;
    let acknowledged = client.frame().await?;
    ensure!(
        acknowledged["event"] == "pusher_internal:subscription_succeeded",
        "{acknowledged}"
    );
    let first = client.frame().await?;
    Ok(format!("{} {}", first["event"], first["data"]))
}

#[tokio::test]
async fn the_cached_event_survives_the_death_of_its_nodes() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    // Channels of all nodes.
    let channels: Vec<String> = (0..COUNT).map(|n| format!("cache-room{n}")).collect();
    for channel in &channels {
        let [first, second] = ["g1", "g2"].map(|name| cluster.gateway(name));
        publish(first, channel, "e", "old").await?;
        publish(second, channel, "e", channel).await?;
    }
    let addresses = ["g1", "g2"].map(|name| cluster.gateway(name).clients.clone());
    cluster.protected().await;
    for node in ["n2", "n3"] {
        for address in &addresses {
            for channel in &channels {
                let event = kept(address, channel).await?;
                ensure!(event == format!(r#""e" "{channel}""#), "{channel}: {event}");
            }
        }
        // The node loses its memory. The next one then has only what it received as a
        // standby or during moves.
        cluster.kill_node(node).await?;
        cluster.add_node(node, &[]).await?;
        cluster.protected().await;
    }
    for channel in &channels {
        let event = kept(&addresses[0], channel).await?;
        ensure!(event == format!(r#""e" "{channel}""#), "{channel}: {event}");
    }
    Ok(())
}
