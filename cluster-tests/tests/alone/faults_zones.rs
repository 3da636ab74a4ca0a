//! Votes and standbys move to the nodes that can use them: when a zone is added and another one
//! dies, when most nodes stop, and when a disk hangs.

use std::time::Duration;

use anyhow::{Context, Result};
use cluster_tests::bad_disk::BadDisk;
use cluster_tests::client::{get, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::probes::Probes;
use cluster_tests::traffic::Publisher;
use cluster_tests::{SETTLES, eventually, eventually_within};
use rustix::process::Signal;

use crate::observation::node_conditions::{status_drops, status_says};

/// Longest delay of a publication when a zone dies.
const ZONE_DELAY_MAX: Duration = Duration::from_secs(5);

/// The names of the voters, as a process reports them.
async fn voters(admin: &str) -> Option<Vec<String>> {
    let nodes = Cluster::inspect(admin, "nodes").await.ok()?;
    let mut voters = Vec::new();
    for node in nodes["nodes"].as_array()? {
        if !node["role"].as_str()?.starts_with("learner") {
            voters.push(node["name"].as_str()?.to_owned());
        }
    }
    Some(voters)
}

/// Probes for two channels of each node.
async fn probes(cluster: &Cluster) -> Result<Probes> {
    let mut channels = Vec::new();
    for name in cluster.nodes.keys() {
        channels.extend(cluster.channels_of(name, 2).await?);
    }
    let gateway = &cluster.gateway("g1").clients;
    Probes::start(gateway, gateway, channels).await
}

/// Waits until these nodes own all shards.
async fn own_everything(cluster: &Cluster, admin: &str, names: &[&str]) {
    eventually_within(SETTLES, &format!("{names:?} own all shards"), async || {
        let mut shards = 0;
        for name in names {
            let node = Cluster::inspect_one(admin, "nodes", name).await.ok()?;
            shards += node["shards"].as_u64()?;
        }
        (shards == u64::from(cluster.shards)).then_some(())
    })
    .await;
}

#[tokio::test]
async fn votes_follow_zones_and_witnesses_and_the_cluster_survives_a_zone() -> Result<()> {
    let mut cluster = Cluster::empty(&["a1", "a2", "b1"]).await?;
    for name in ["a1", "a2", "b1"] {
        cluster.add_node(name, &["--zone", &name[..1]]).await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    cluster.add_node("c1", &["--zone", "c"]).await?;
    let admin = cluster.node("b1").admin.clone();
    eventually("each zone has one vote", async || {
        let voters = voters(&admin).await?;
        (voters.len() == 3 && voters[1..] == ["b1", "c1"]).then_some(())
    })
    .await;
    cluster.protected().await;

    let probes = probes(&cluster).await?;
    for name in ["a1", "a2"] {
        cluster.node(name).signal(Signal::KILL)?;
    }
    for name in ["a1", "a2"] {
        cluster.kill_node(name).await?;
    }
    own_everything(&cluster, &admin, &["b1", "c1"]).await;
    let took = probes.end().await?;
    let longest = took.last().context("something was published")?;
    assert!(longest.received <= ZONE_DELAY_MAX, "{longest:?}");
    let events = Cluster::inspect(&admin, "events").await?.to_string();
    assert!(!events.contains("began_anew"), "{events}");

    cluster.add_node("w", &["--witness", "--zone", "a"]).await?;
    eventually("the witness has the vote of its zone", async || {
        (voters(&admin).await? == ["b1", "c1", "w"]).then_some(())
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn three_of_five_nodes_stop_and_a_fourth_stays_while_its_vote_is_needed() -> Result<()> {
    let names = ["n1", "n2", "n3", "n4", "n5"];
    let mut cluster = Cluster::empty(&names).await?;
    for name in names {
        cluster
            .add_node(name, &["--drain-timeout-s", "120"])
            .await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    cluster.protected().await;
    let admin = cluster.node("n5").admin.clone();

    let probes = probes(&cluster).await?;
    for name in &names[..3] {
        cluster.node(name).signal(Signal::TERM)?;
    }
    own_everything(&cluster, &admin, &["n4", "n5"]).await;
    for name in &names[..3] {
        let mut node = cluster.nodes.remove(*name).context("it runs")?;
        assert!(node.ended().await?.success(), "{}", node.log());
    }
    let three = voters(&admin).await.context("the voters are known")?;
    assert_eq!(three[1..], ["n4", "n5"]);

    let mut needed = cluster.nodes.remove("n4").context("it runs")?;
    needed.signal(Signal::TERM)?;
    eventually_within(SETTLES, "n4 stays for its vote", async || {
        let ready = get(&needed.admin, "/readyz").await.ok()?;
        ready.body.contains("its vote is needed").then_some(())
    })
    .await;
    cluster.add_node("n2", &[]).await?;
    assert!(needed.ended().await?.success(), "{}", needed.log());
    probes.end().await?;
    let events = Cluster::inspect(&admin, "events").await?.to_string();
    assert!(!events.contains("began_anew"), "{events}");
    Ok(())
}

#[tokio::test]
async fn a_node_with_a_hung_disk_is_no_standby_until_the_disk_has_recovered() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1", "n2", "n3"]).await?;
    let disk = BadDisk::new()?;
    for name in ["n1", "n2", "n3"] {
        let mut command = cluster.node_command(name, &["--durable"]).await?;
        if name == "n3" {
            command.envs(disk.env());
        }
        cluster.add_node_by(name, command).await?;
    }
    cluster.add_gateway("g1", &[]).await?;
    cluster.ready().await;
    cluster.protected().await;
    let admin = cluster.node("n1").admin.clone();
    let channel = cluster.channels_of("n3", 1).await?.remove(0);
    let mut publisher = Publisher::connect(&cluster.gateway("g1").clients).await?;
    let becomes = async |name: &str, value: f64| {
        eventually_within(SETTLES, &format!("{name} is {value}"), async || {
            (metric_at(&admin, name, &[]).await.ok()? == value).then_some(())
        })
        .await;
    };

    disk.hang();
    // The answer depends on how soon another node takes over.
    publisher.try_publish(&channel, "begins a sync").await?;
    becomes("dunlin_nodes_disk_stalled", 1.0).await;
    own_everything(&cluster, &admin, &["n1", "n2"]).await;
    becomes("dunlin_shards_without_standby", 0.0).await;
    publisher.publish(&channel, "has a standby").await?;
    let node = Cluster::inspect_one(&admin, "nodes", "n3").await?;
    assert_eq!(node["role"], "voter, disk stalled");

    status_says(
        &admin,
        &["The disk of a node hangs", "a write of n3", "data-n3"],
    )
    .await;
    let ready = get(&cluster.node("n3").admin, "/readyz").await?;
    assert!(
        ready.status == 503 && ready.body.contains("disk"),
        "{ready:?}"
    );

    disk.heal();
    becomes("dunlin_nodes_disk_stalled", 0.0).await;
    status_drops(&admin, "data-n3").await;
    let events = Cluster::inspect(&admin, "events").await?.to_string();
    assert!(events.contains("disk_usable"), "{events}");
    assert!(!events.contains("began_anew"), "{events}");
    Ok(())
}
