//! A node that is far away, overloaded or keeps failing does no more harm than a dead one.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use cluster_tests::client::{metric_at, post_event_to};
use cluster_tests::cluster::Cluster;
use cluster_tests::probes::Probes;
use cluster_tests::proxy::{Direction, UdpProxy};
use cluster_tests::verify::{Load, Verify, is_soak, times};
use cluster_tests::{SETTLES, crowd, eventually, eventually_within, pace};
use futures_util::future::try_join_all;
use serde_json::json;
use tokio::time::Instant;

use crate::observation::node_conditions::{status_drops, status_says};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// After this time every channel is served and has two copies.
const ADAPTS: Duration = Duration::from_secs(20);
/// The longest round trip with which a node keeps its shards.
const ROUND_TRIP_MAX_MS: u64 = 250;

/// Three nodes that reach each other through proxies, and two gateways.
struct Setup {
    cluster: Cluster,
    proxies: BTreeMap<&'static str, UdpProxy>,
}

impl Setup {
    async fn start() -> Result<Self> {
        let (mut cluster, mut proxies) = (Cluster::empty(&NODES).await?, BTreeMap::new());
        for name in NODES {
            proxies.insert(name, cluster.reach_node_by_proxy(name).await?);
        }
        cluster.add_all().await?;
        cluster.ready().await;
        cluster.protected().await;
        Ok(Self { cluster, proxies })
    }

    /// Sets the round trip between one node and the others, or between all nodes.
    fn delay(&self, far: Option<&str>, round_trip_ms: u64) -> Result<()> {
        for (name, proxy) in &self.proxies {
            if let Some(far) = far.filter(|far| far != name) {
                proxy.only(self.cluster.sends_from(far)?);
            }
            proxy.delay(Direction::Both, Duration::from_millis(round_trip_ms / 2));
        }
        Ok(())
    }

    async fn figure(&self, node: &str, name: &str) -> Option<f64> {
        metric_at(&self.cluster.node(node).admin, name, &[])
            .await
            .ok()
    }

    /// Publishes to channels of all shards for some seconds. Each publication arrives in time.
    async fn all_are_served(&self) -> Result<()> {
        let [from, to] = ["g1", "g2"].map(|name| &self.cluster.gateway(name).clients);
        let channels = (0..30).map(|number| format!("probe-{number}")).collect();
        let probes = Probes::start(from, to, channels).await?;
        pace(Duration::from_secs(3)).await;
        let longest = probes
            .end()
            .await?
            .into_iter()
            .map(|times| times.received)
            .max();
        ensure!(
            longest.is_some_and(|longest| longest < Duration::from_secs(3)),
            "{longest:?}"
        );
        Ok(())
    }
}

async fn one_node_is_far(leads: bool, round_trip_ms: u64) -> Result<()> {
    let setup = Setup::start().await?;
    let far = setup.cluster.victim(usize::from(!leads)).await?;
    let near = NODES
        .into_iter()
        .find(|name| *name != far)
        .expect("there are others");
    let admin = &setup.cluster.node(near).admin;
    let verify = Verify::start(&setup.cluster, Load::of_this_run(), &[]).await?;
    let began = Instant::now();
    setup.delay(Some(&far), round_trip_ms)?;
    if round_trip_ms <= ROUND_TRIP_MAX_MS {
        pace(Duration::from_secs(5)).await;
        assert_eq!(
            setup.figure(near, "dunlin_nodes_disk_stalled").await,
            Some(0.0)
        );
        assert_eq!(
            setup.figure(near, "dunlin_shards_without_standby").await,
            Some(0.0)
        );
    } else {
        eventually_within(ADAPTS, "the other nodes have both copies", async || {
            let shards = Cluster::inspect(admin, "shards").await.ok()?.to_string();
            let is_protected = setup.figure(near, "dunlin_shards_without_standby").await? == 0.0;
            (is_protected && !shards.contains(&format!("\"{far}\""))).then_some(())
        })
        .await;
        println!(
            "{round_trip_ms} ms, leads: {leads}: replaced after {:?}",
            began.elapsed()
        );
        status_says(
            admin,
            &[&format!("A node is too slow, so it gets no shards ({far}")],
        )
        .await;
        eventually_within(ADAPTS, "a near node leads", async || {
            setup
                .cluster
                .present_leader()
                .await
                .filter(|name| *name != far)
        })
        .await;
    }
    let term = setup.figure(near, "dunlin_raft_term").await;
    setup.all_are_served().await?;
    let terms = setup.figure(near, "dunlin_raft_term").await.zip(term);
    assert!(
        terms.is_some_and(|(after, before)| after <= before + 2.0),
        "{terms:?}"
    );
    let verdict = verify.judge().await?;
    verdict.is_kept();
    verdict.has_no_gaps();
    if round_trip_ms == 310 && !leads {
        setup.proxies.values().for_each(UdpProxy::heal);
        eventually_within(SETTLES, "it has shards again", async || {
            (setup.figure(&far, "dunlin_shards_owned").await? > 0.0).then_some(())
        })
        .await;
        status_drops(admin, "too slow").await;
    }
    Ok(())
}

/// `make soak` takes all round trips, and other runs these.
async fn at_round_trips(leads: bool, few: &[u64]) -> Result<()> {
    for round_trip_ms in if is_soak() {
        &[100, 220, 310, 340, 600, 1_500]
    } else {
        few
    } {
        one_node_is_far(leads, *round_trip_ms).await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_far_follower_serves_or_is_replaced() -> Result<()> {
    at_round_trips(false, &[100, 310, 700]).await
}

#[tokio::test]
async fn a_far_leader_serves_or_is_replaced() -> Result<()> {
    at_round_trips(true, &[600]).await
}

#[tokio::test]
async fn nodes_that_are_equally_far_apart_serve_alone() -> Result<()> {
    let setup = Setup::start().await?;
    setup.delay(None, 310)?;
    status_says(
        &setup.cluster.node("n1").admin,
        &["A node answers too late to be a standby"],
    )
    .await;
    setup.all_are_served().await?;
    let events = Cluster::inspect(&setup.cluster.node("n1").admin, "events")
        .await?
        .to_string();
    assert!(!events.contains("stalled"), "{events}");
    Ok(())
}

#[tokio::test]
async fn a_node_that_keeps_crashing_is_named() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    let (leader, victim) = (cluster.leader().await?, cluster.victim(1).await?);
    for _ in 0..3 {
        // The leader must replace an owner, but it may miss a short absence of a node without shards.
        eventually("the node owns a shard", async || {
            let owned = metric_at(&cluster.node(&victim).admin, "dunlin_shards_owned", &[]).await;
            owned.ok().filter(|owned| *owned > 0.0)
        })
        .await;
        cluster.kill_node(&victim).await?;
        cluster.add_node(&victim, &[]).await?;
        cluster.ready().await;
    }
    status_says(
        &cluster.node(&leader).admin,
        &["A node fails again and again", &victim],
    )
    .await;
    Ok(())
}

#[tokio::test]
async fn an_overload_slows_publishers_and_costs_no_standby() -> Result<()> {
    let setup = Setup::start().await?;
    // So that the paths are the limit, whatever the speed of the machine.
    if !is_soak() {
        setup
            .proxies
            .values()
            .for_each(|proxy| proxy.throttle(2_000_000));
    }
    let (address, ends_at) = (
        &setup.cluster.gateway("g1").clients,
        Instant::now() + Duration::from_secs(times(6, 20) as u64),
    );
    let channels = Vec::from_iter((0..100).map(|number| format!("room-{number}")));
    let body = json!({ "name": "e", "channels": channels, "data": "x".repeat(1_000) });
    let caller = async |_| {
        let mut accepted = 0;
        while Instant::now() < ends_at {
            match post_event_to(address, &body).await?.status {
                200 => accepted += 1,
                _ => pace(Duration::from_millis(200)).await,
            }
        }
        anyhow::Ok(accepted)
    };
    let watcher = async {
        while Instant::now() < ends_at {
            let bare = setup.figure("n1", "dunlin_shards_without_standby").await;
            ensure!(bare == Some(0.0), "{bare:?} shards have no standby");
            pace(Duration::from_millis(250)).await;
        }
        Ok(())
    };
    let (accepted, ()) = tokio::try_join!(try_join_all((0..times(60, 200)).map(caller)), watcher)?;
    let accepted: u32 = accepted.into_iter().sum();
    println!("{accepted} requests were accepted");
    assert!(accepted > 0);
    Ok(())
}

#[tokio::test]
async fn a_gateway_with_many_channels_survives_the_death_of_a_node() -> Result<()> {
    let mut cluster = Cluster::start().await?;
    let costs = crowd::lose_a_node(&mut cluster, times(30_000, 600_000)).await?;
    println!("{costs:?}");
    assert_eq!(costs.declared_dead, 0.0);
    Ok(())
}
