//! Slow disks make decisions slower, and stop nothing. A leader whose disk hangs is replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use cluster_tests::bad_disk::BadDisk;
use cluster_tests::bar::promised;
use cluster_tests::client::metric_at;
use cluster_tests::cluster::Cluster;
use cluster_tests::traffic::{END, Follower, Publisher};
use cluster_tests::{eventually, pace};
use futures_util::future::try_join_all;
use tokio::time::{Instant, timeout};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// Longest pause of a channel when a node dies and each sync takes a second.
const TAKEOVER: Duration = Duration::from_secs(15);

/// Three nodes with a disk each, a gateway, and three channels of each node.
struct Setup {
    cluster: Cluster,
    disks: BTreeMap<String, BadDisk>,
    channels: Vec<String>,
}

impl Setup {
    async fn start(arguments: &[&str]) -> Result<Self> {
        let mut cluster = Cluster::empty(&NODES).await?;
        let (mut disks, mut channels) = (BTreeMap::new(), Vec::new());
        for name in NODES {
            let disk = BadDisk::new()?;
            let mut command = cluster.node_command(name, arguments).await?;
            command.envs(disk.env());
            cluster.add_node_by(name, command).await?;
            disks.insert(name.to_owned(), disk);
        }
        cluster.add_gateway("g1", &[]).await?;
        cluster.ready().await;
        cluster.protected().await;
        for name in NODES {
            channels.extend(cluster.channels_of(name, 3).await?);
        }
        Ok(Self {
            cluster,
            disks,
            channels,
        })
    }

    fn delay_all(&self, delay: Duration) {
        self.disks.values().for_each(|disk| disk.delay(delay));
    }

    /// Waits until each channel has acknowledged a publication.
    async fn all_are_served(&self, data: &str) -> Result<()> {
        let address = &self.cluster.gateway("g1").clients;
        let served = self.channels.iter().map(async |channel| {
            let mut publisher = Publisher::connect(address).await?;
            while publisher.try_publish(channel, data).await?.status != 200 {
                pace(Duration::from_millis(100)).await;
            }
            anyhow::Ok(())
        });
        let served = timeout(promised(TAKEOVER), try_join_all(served)).await;
        ensure!(served.is_ok(), "{data}: not served in time");
        served?.map(drop)
    }

    /// Publishes for longer than a node lease lasts. Each publication must be acknowledged.
    async fn all_stay_served(&self) -> Result<()> {
        let began = Instant::now();
        let address = &self.cluster.gateway("g1").clients;
        let served = self.channels.iter().map(async |channel| {
            let mut publisher = Publisher::connect(address).await?;
            while began.elapsed() < Duration::from_secs(4) {
                publisher.publish(channel, "steady").await?;
                pace(Duration::from_millis(100)).await;
            }
            anyhow::Ok(())
        });
        try_join_all(served).await.map(drop)
    }

    /// Checks that a node has waited this long for its Raft log in total.
    async fn has_waited(&self, node: &str, seconds: f64) {
        let admin = &self.cluster.node(node).admin;
        eventually("the disk was slow", async || {
            let sum = metric_at(admin, "dunlin_raft_fsync_duration_seconds_sum", &[]).await;
            (sum.ok()? >= seconds).then_some(())
        })
        .await;
    }
}

#[tokio::test]
async fn the_leader_dies_while_each_sync_takes_a_second() -> Result<()> {
    let mut setup = Setup::start(&[]).await?;
    let leader = setup.cluster.leader().await?;
    setup.delay_all(Duration::from_secs(1));
    setup.cluster.kill_node(&leader).await?;
    setup.all_are_served("after the death").await?;
    setup.all_stay_served().await?;
    setup.has_waited(&setup.cluster.leader().await?, 3.0).await;
    Ok(())
}

#[tokio::test]
async fn durable_channels_are_served_while_each_sync_takes_300_ms() -> Result<()> {
    let mut setup = Setup::start(&["--durable"]).await?;
    let address = &setup.cluster.gateway("g1").clients;
    let follower = Follower::by_socket(address, &setup.channels).await?;
    setup.delay_all(Duration::from_millis(300));
    setup.all_stay_served().await?;
    let victim = setup.cluster.victim(1).await?;
    setup.cluster.kill_node(&victim).await?;
    setup.all_are_served("after the death").await?;
    setup.all_are_served(END).await?;
    let received = follower.received().await?;
    for channel in &setup.channels {
        let last = received[channel].last().map(String::as_str);
        assert_eq!(last, Some("after the death"), "{channel}");
    }
    Ok(())
}

#[tokio::test]
async fn a_leader_whose_disk_hangs_is_replaced() -> Result<()> {
    let mut setup = Setup::start(&[]).await?;
    let hung = setup.cluster.leader().await?;
    setup.disks[&hung].hang();
    // A node that joins makes the leader write.
    setup.cluster.add_node("n4", &["--witness"]).await?;
    eventually("only another node leads", async || {
        let admin = &setup.cluster.node(&hung).admin;
        let leads = metric_at(admin, "dunlin_raft_is_leader", &[]).await.ok()?;
        (leads == 0.0 && setup.cluster.present_leader().await.is_some()).then_some(())
    })
    .await;
    setup.all_are_served("under the new leader").await?;
    setup.disks[&hung].heal();
    setup.has_waited(&hung, 3.0).await;
    setup.cluster.ready().await;
    setup.all_are_served("after the disk is back").await
}
