//! Compares the metrics of a cluster with what clients did.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use cluster_tests::client::{EventStream, Pusher, get, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::member::Member;
use cluster_tests::process::{Dev, run};
use cluster_tests::traffic::Publisher;
use cluster_tests::{SETTLES, eventually, eventually_within, repository};

/// Metric families with a label for each owned shard.
const OF_SHARDS: [&str; 15] = [
    "dunlin_shard_publications_total",
    "dunlin_shard_fanout_messages_total",
    "dunlin_shard_copies_total",
    "dunlin_shard_deliveries_total",
    "dunlin_shard_fanout_share_ratio_sum",
    "dunlin_shard_fanout_share_ratio_count",
    "dunlin_shard_fanout_seconds_sum",
    "dunlin_shard_fanout_seconds_count",
    "dunlin_shard_e2e_latency_seconds_sum",
    "dunlin_shard_e2e_latency_seconds_count",
    "dunlin_shard_bytes_total",
    "dunlin_shard_work_total",
    "dunlin_shard_channels",
    "dunlin_shard_interest",
    "dunlin_shard_idempotency_keys",
];

/// The shards in the metrics of a node, by family.
async fn exported(admin: &str) -> Result<BTreeMap<String, BTreeSet<u16>>> {
    let page = get(admin, "/metrics").await?.body;
    let mut exported: BTreeMap<String, BTreeSet<u16>> = BTreeMap::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        if let Some((family, rest)) = line.split_once('{')
            && let Some((_, rest)) = rest.split_once("shard=\"")
        {
            let shard = rest.split('"').next().context("its end")?.parse()?;
            exported.entry(family.into()).or_default().insert(shard);
        }
    }
    Ok(exported)
}

/// Waits until each shard appears at exactly one node in all families. Returns the shards
/// of each node.
async fn each_by_one(cluster: &Cluster) -> BTreeMap<String, BTreeSet<u16>> {
    eventually("each shard is exported by one node", async || {
        let mut by_node = BTreeMap::new();
        let mut count = 0;
        for (name, node) in &cluster.nodes {
            let families = exported(&node.admin).await.ok()?;
            let shards = families.values().next().cloned().unwrap_or_default();
            assert!(families.values().all(|other| *other == shards), "{name}");
            let names: BTreeSet<&str> = families.keys().map(String::as_str).collect();
            assert!(shards.is_empty() || names == OF_SHARDS.into(), "{names:?}");
            count += shards.len();
            by_node.insert(name.clone(), shards);
        }
        let all: BTreeSet<&u16> = by_node.values().flatten().collect();
        (count == 1_024 && all.len() == 1_024).then_some(by_node)
    })
    .await
}

/// Three clients of a channel: one at g1, two at g2.
struct Clients {
    socket: Pusher,
    streams: [EventStream; 2],
    publisher: Publisher,
    channel: String,
}

impl Clients {
    async fn of(cluster: &Cluster, channel: &str) -> Result<Self> {
        let (g1, g2) = (cluster.gateway("g1"), cluster.gateway("g2"));
        let mut socket = Pusher::connect_to(&g1.clients).await?;
        socket.subscribe(channel).await?;
        let stream = async || -> Result<EventStream> {
            let query = format!("channel={channel}");
            let mut stream = EventStream::open_at(&g2.clients, &query, "").await?;
            assert!(stream.block().await?.starts_with("id: "), "attached");
            Ok(stream)
        };
        Ok(Self {
            socket,
            streams: [stream().await?, stream().await?],
            publisher: Publisher::connect(&g1.clients).await?,
            channel: channel.into(),
        })
    }

    /// Publishes this many times, and waits until all clients have received everything.
    async fn get(&mut self, count: usize) -> Result<()> {
        for number in 0..count {
            let data = format!("number {number}.");
            self.publisher.publish(&self.channel, &data).await?;
            assert_eq!(self.socket.frame().await?["data"], data);
            for stream in &mut self.streams {
                assert!(stream.block().await?.contains(&data));
            }
        }
        Ok(())
    }
}

/// Checks the owner's counters for this many publications of a shard.
async fn counted(admin: &str, shard: u64, publications: f64) -> Result<()> {
    let label = format!("shard=\"{shard}\"");
    let figure = async |name: &str| metric_at(admin, name, &[&label]).await;
    // Gateways report their counts in beats.
    eventually("all deliveries are reported", async || {
        let deliveries = figure("dunlin_shard_deliveries_total").await.ok()?;
        assert!(deliveries <= 3.0 * publications, "{deliveries}");
        (deliveries == 3.0 * publications).then_some(())
    })
    .await;
    assert_eq!(
        figure("dunlin_shard_publications_total").await?,
        publications
    );
    let messages = figure("dunlin_shard_fanout_messages_total").await?;
    assert_eq!(messages, 2.0 * publications, "one for each gateway");
    // Two gateways are too few for the shared link.
    assert_eq!(figure("dunlin_shard_copies_total").await?, messages);
    let bytes = figure("dunlin_shard_bytes_total").await?;
    assert!(bytes >= 9.0 * publications, "{bytes}");
    // One or two workers of g2 have clients, and each counts separately.
    let spreads = figure("dunlin_shard_fanout_share_ratio_count").await?;
    assert!(
        spreads == 2.0 * publications || spreads == 3.0 * publications,
        "{spreads}"
    );
    let share = figure("dunlin_shard_fanout_share_ratio_sum").await?;
    assert!(share > 0.0 && share <= spreads, "{share} of {spreads}");
    assert_eq!(figure("dunlin_shard_fanout_seconds_count").await?, spreads);
    assert!(figure("dunlin_shard_fanout_seconds_sum").await? > 0.0);
    let name = "dunlin_shard_e2e_latency_seconds_count";
    eventually("all latencies are reported", async || {
        (figure(name).await.ok()? == spreads).then_some(())
    })
    .await;
    let latency = figure("dunlin_shard_e2e_latency_seconds_sum").await?;
    assert!(latency > 0.0 && latency < spreads, "{latency}");
    // Owners measure the size of their shards now and then.
    eventually("the size of the shard is measured", async || {
        let channels = figure("dunlin_shard_channels").await.ok()?;
        let interest = figure("dunlin_shard_interest").await.ok()?;
        let work = figure("dunlin_shard_work_total").await.ok()?;
        // 10 units for each publish, and 2 for each copy.
        let is_counted = work >= 10.0 * publications + 2.0 * messages;
        ((channels, interest, is_counted) == (1.0, 2.0, true)).then_some(())
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn only_the_owner_counts_a_shard_and_its_deliveries() -> Result<()> {
    let cluster = Cluster::start_with_all_shards().await?;
    cluster.protected().await;
    let before = each_by_one(&cluster).await;
    let channel = &cluster.channels_of("n2", 1).await?[0];
    let admin = cluster.gateway("g1").admin.clone();
    let found = Cluster::inspect_channel(&admin, channel).await?;
    let shard = found["shard"].as_u64().context("a number")?;
    let mut clients = Clients::of(&cluster, channel).await?;
    clients.get(10).await?;
    counted(&cluster.node("n2").admin, shard, 10.0).await?;

    let at = &cluster.node("n2").admin;
    let drained = run(["nodes", "drain", "n2", "--admin", at]).await?;
    assert!(drained.status.success(), "{drained:?}");
    let after = each_by_one(&cluster).await;
    assert!(after["n2"].is_empty(), "{:?}", after["n2"]);
    assert_eq!(metric_at(at, "dunlin_shards_owned", &[]).await?, 0.0);
    let mut moves = 0.0;
    for node in cluster.nodes.values() {
        let labels = ["reason=\"drain\""];
        moves += metric_at(&node.admin, "dunlin_shard_moves_total", &labels).await?;
        let name = "dunlin_shard_handoff_duration_seconds_count";
        let moved = metric_at(&node.admin, name, &labels).await?;
        let counted = metric_at(&node.admin, "dunlin_shard_moves_total", &labels).await?;
        assert_eq!(moved, counted);
    }
    assert_eq!(moves, before["n2"].len() as f64);

    // The next owner counts only its own messages.
    let owner = |shards: &&BTreeSet<u16>| shards.contains(&(shard as u16));
    let next = after.iter().find(|(_, shards)| owner(shards));
    let next = cluster.node(next.context("an owner")?.0);
    clients.get(5).await?;
    counted(&next.admin, shard, 5.0).await
}

#[tokio::test]
async fn nodes_export_metrics_of_raft_and_gossip() -> Result<()> {
    let cluster = Cluster::start_with_all_shards().await?;
    cluster.protected().await;
    let sum = async |name: &str, labels: &[&str]| -> Result<f64> {
        let mut sum = 0.0;
        for node in cluster.nodes.values() {
            sum += metric_at(&node.admin, name, labels).await?;
        }
        Ok(sum)
    };
    assert_eq!(sum("dunlin_raft_is_leader", &[]).await?, 1.0);
    assert_eq!(sum("dunlin_raft_voters", &[]).await?, 9.0);
    assert!(sum("dunlin_raft_proposals_total", &["result=\"ok\""]).await? > 0.0);
    assert!(sum("dunlin_raft_proposal_duration_seconds_count", &[]).await? > 0.0);
    for node in cluster.nodes.values() {
        let figure = async |name: &str| metric_at(&node.admin, name, &[]).await;
        assert!(figure("dunlin_raft_term").await? >= 1.0);
        assert!(figure("dunlin_raft_fsync_duration_seconds_count").await? > 0.0);
        for direction in ["sent", "received"] {
            let label = format!("direction=\"{direction}\"");
            let name = "dunlin_gossip_messages_total";
            assert!(metric_at(&node.admin, name, &[&label]).await? > 0.0);
        }
    }
    // All nodes reach the same index once there are no new entries.
    eventually_within(SETTLES, "all nodes agree", async || {
        let mut known = BTreeSet::new();
        for node in cluster.nodes.values() {
            for name in ["commit", "applied"] {
                let name = format!("dunlin_raft_{name}_index");
                let index = metric_at(&node.admin, &name, &[]).await.ok()?;
                known.insert(index as u64);
            }
        }
        (known.len() == 1 && known.first() > Some(&0)).then_some(())
    })
    .await;
    eventually("gossip of all nodes is recent", async || {
        for node in cluster.nodes.values() {
            let name = "dunlin_gossip_convergence_seconds";
            let age = metric_at(&node.admin, name, &[]).await.ok()?;
            if age > 3.0 {
                return None;
            }
        }
        Some(())
    })
    .await;
    Ok(())
}

/// The families of a process that are missing in the reference page, or have another type
/// there.
async fn missing_in_reference(admin: &str) -> Result<Vec<String>> {
    let reference = std::fs::read_to_string(repository().join("docs/reference/metrics.md"))?;
    let page = get(admin, "/metrics").await?.body;
    let families = page.lines().filter_map(|line| line.strip_prefix("# TYPE "));
    let rows = families.filter_map(|family| {
        let (name, kind) = family.split_once(' ')?;
        Some(format!("| `{name}` | {kind} |"))
    });
    Ok(rows.filter(|row| !reference.contains(row)).collect())
}

#[tokio::test]
async fn every_family_that_a_process_exports_is_in_the_reference() -> Result<()> {
    let (cluster, dev) = (Cluster::start_with_all_shards().await?, Dev::start().await?);
    let mut members = Vec::new();
    for gateway in [&dev, cluster.gateway("g1")] {
        members.push(Member::join(&gateway.clients, "presence-room", "ann").await?);
    }
    let nodes = cluster.nodes.values().map(|node| node.admin.as_str());
    let owners: Vec<&str> = nodes.chain([dev.admin.as_str()]).collect();
    // Owners measure the size of their shards now and then.
    eventually("both members are counted", async || {
        let mut counted = 0.0;
        for admin in &owners {
            let members = metric_at(admin, "dunlin_presence_members", &["app=\"app-id\""]);
            counted += members.await.unwrap_or_default();
        }
        (counted == 2.0).then_some(())
    })
    .await;
    for admin in cluster.admins().into_values().chain([dev.admin.as_str()]) {
        let missing = missing_in_reference(admin).await?;
        assert!(missing.is_empty(), "{admin}: {missing:?}");
    }
    Ok(())
}
