//! Publications that most gateways need take the shared link of their node, once.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: tests start processes and wait for them"
)]

use anyhow::{Context, Result};
use cluster_tests::client::{Pusher, get, metric_at};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::nats::NatsServer;
use cluster_tests::process::run;
use cluster_tests::traffic::{Deliveries, END, Follower, Publisher};
use serde_json::{Value, json};

/// Gateways of these tests. Four of them are half, and enough for the shared link.
const GATEWAYS: [&str; 8] = ["g1", "g2", "g3", "g4", "g5", "g6", "g7", "g8"];

async fn cluster_on(nats: NatsServer) -> Result<Cluster> {
    let mut cluster = Cluster::start_on(nats).await?;
    for name in &GATEWAYS[2..] {
        cluster.add_gateway(name, &[]).await?;
    }
    cluster.ready().await;
    cluster.protected().await;
    Ok(cluster)
}

fn address(cluster: &Cluster, gateway: &str) -> String {
    cluster.gateway(gateway).clients.clone()
}

/// Waits until all gateways read the shared links of all nodes to which they are known.
async fn all_read(cluster: &Cluster) {
    for name in ["n1", "n2", "n3"] {
        let admin = &cluster.node(name).admin;
        eventually("all gateways read the shared link", async || {
            let others = metric_at(admin, "dunlin_gateways_direct_only", &[]).await;
            (others.ok()? == 0.0).then_some(())
        })
        .await;
    }
}

/// How many batches the nodes have published, for all gateways and for single ones.
async fn batches(cluster: &Cluster) -> Result<[f64; 2]> {
    let mut sums = [0.0; 2];
    for name in ["n1", "n2", "n3"] {
        let admin = &cluster.node(name).admin;
        for (sum, kind) in sums.iter_mut().zip(["\"shared\"", "\"batch\""]) {
            let name = "dunlin_bus_messages_published_total";
            *sum += metric_at(admin, name, &[kind]).await?;
        }
    }
    Ok(sums)
}

/// Waits until this many gateways follow each channel.
async fn followed_by(cluster: &Cluster, channels: &[String], gateways: usize) {
    for name in channels {
        eventually(&format!("{gateways} gateways follow {name}"), async || {
            let channel = Cluster::inspect_channel(&cluster.gateway("g1").admin, name)
                .await
                .ok()?;
            (channel["state"]["followers"].as_array()?.len() == gateways).then_some(())
        })
        .await;
    }
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

#[tokio::test]
async fn a_split_channel_is_sent_once_and_counted_in_its_shard() -> Result<()> {
    let (mut cluster, gateways) = (Cluster::start().await?, &GATEWAYS[..4]);
    for name in &gateways[2..] {
        cluster.add_gateway(name, &[]).await?;
    }
    cluster.ready().await;
    cluster.protected().await;
    let (channels, mut followers) = (["hot".to_owned()], Vec::new());
    for name in gateways {
        followers.push(Follower::by_socket(&address(&cluster, name), &channels).await?);
        followers.push(Follower::by_stream(&address(&cluster, name), &channels).await?);
    }
    all_read(&cluster).await;
    let mut publisher = Publisher::connect(&address(&cluster, "g1")).await?;
    for data in numbers(19).iter().map(String::as_str).chain([END]) {
        publisher.publish("hot", data).await?;
    }
    for follower in followers {
        assert_eq!(follower.received().await?["hot"], numbers(19));
    }

    let shown = Cluster::inspect_channel(&cluster.gateway("g1").admin, "hot").await?;
    let owner = cluster.node(shown["owner"]["id"].as_str().context("an owner")?);
    let shard = format!("shard=\"{}\"", shown["shard"]);
    let count = async |what: &str| {
        let name = format!("dunlin_shard_{what}_total");
        metric_at(&owner.admin, &name, &[&shard]).await
    };
    let reported = eventually("the gateways report their deliveries", async || {
        count("deliveries")
            .await
            .ok()
            .filter(|count| *count >= 160.0)
    });
    assert_eq!(reported.await, 160.0, "one for each client");
    assert_eq!(count("publications").await?, 20.0);
    assert_eq!(
        count("fanout_messages").await?,
        80.0,
        "one for each gateway"
    );
    assert_eq!(count("copies").await?, 20.0, "NATS makes the other copies");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_channel_of_all_gateways_costs_one_copy_and_survives_a_restart_of_the_bus() -> Result<()>
{
    let mut cluster = cluster_on(NatsServer::start().await?).await?;
    let channels = ["everywhere".to_owned()];
    let mut followers = Vec::new();
    for name in GATEWAYS {
        followers.push(Follower::by_socket(&address(&cluster, name), &channels).await?);
    }
    all_read(&cluster).await;
    let before = batches(&cluster).await?;
    let mut publisher = Publisher::connect(&address(&cluster, "g1")).await?;
    for data in &numbers(100) {
        publisher.publish(&channels[0], data).await?;
    }
    let after = batches(&cluster).await?;
    assert_eq!(after[0] - before[0], 100.0, "one copy each");
    assert_eq!(after[1] - before[1], 0.0, "no direct copies");

    cluster.nats.restart().await?;
    for data in &numbers(300)[100..] {
        let mut last = None;
        // Publishes are refused while the bus is away.
        for _ in 0..50 {
            let answer = publisher.try_publish(&channels[0], data).await?;
            if answer.status == 200 {
                last = Some(answer);
                break;
            }
        }
        last.with_context(|| format!("{data} was never acknowledged"))?;
    }
    publisher.publish(&channels[0], END).await?;
    for follower in followers {
        let received = follower.received().await?;
        let mut data = received[&channels[0]].clone();
        // A publish without an answer may have taken effect, and is repeated here.
        data.dedup();
        assert_eq!(data, numbers(300));
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_benchmark_shows_what_the_shared_link_saves() -> Result<()> {
    let cluster = Cluster::start().await?;
    cluster.protected().await;
    let bus = cluster.nats.url();
    let load = ["--gateways", "16", "--rate", "200", "--seconds", "2"];
    let ended = run(["bench", "wide", "--bus", &bus].iter().chain(&load)).await?;
    assert!(ended.status.success(), "{ended:?}");
    let figures: Value = serde_json::from_str(&ended.stdout)?;
    let of = |link: &str, figure: &str| figures[link][figure].as_f64().context("a figure");
    for figure in ["messages_per_publication", "bytes_per_publication"] {
        let saved = of("direct", figure)? / of("shared", figure)?;
        assert!(saved > 8.0, "{figure}: {figures}");
    }
    Ok(())
}

/// Three gateways follow each channel all the time, which is too few for the shared link. A
/// fourth one comes and goes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn publications_that_change_between_the_links_stay_complete_and_in_order() -> Result<()> {
    const CHANNELS: usize = 40;
    const ROUNDS: usize = 5;
    let cluster = cluster_on(NatsServer::start().await?).await?;
    let channels: Vec<String> = (0..CHANNELS).map(|n| format!("changing-{n}")).collect();
    let mut followers = Vec::new();
    for name in &GATEWAYS[..3] {
        followers.push(Follower::by_socket(&address(&cluster, name), &channels).await?);
    }
    all_read(&cluster).await;
    let publishing = {
        let (g1, channels) = (address(&cluster, "g1"), channels.clone());
        let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
        let task = tokio::spawn(async move {
            let mut publisher = Publisher::connect(&g1).await?;
            let mut round = 0_usize;
            while stopped.try_recv().is_err() {
                for channel in &channels {
                    publisher.publish(channel, &round.to_string()).await?;
                }
                round += 1;
            }
            for channel in &channels {
                publisher.publish(channel, END).await?;
            }
            anyhow::Ok(round)
        });
        (stop, task)
    };
    let before = batches(&cluster).await?;
    let visited = address(&cluster, "g8");
    for _ in 0..ROUNDS {
        let mut visitor = Pusher::connect_to(&visited).await?;
        for channel in &channels {
            let data = json!({ "channel": channel });
            let subscribe = json!({ "event": "pusher:subscribe", "data": data });
            visitor.send(&subscribe).await?;
        }
        // Publications arrive between the acknowledgements.
        visitor.frame().await?;
        followed_by(&cluster, &channels, 4).await;
        for _ in 0..4 * CHANNELS {
            visitor.frame().await?;
        }
        drop(visitor);
        // A gateway leaves a channel five seconds after its last subscriber.
        followed_by(&cluster, &channels, 3).await;
    }
    let _ = publishing.0.send(());
    let published = publishing.1.await??;
    let after = batches(&cluster).await?;
    assert!(after[0] > before[0], "some by the shared link");
    assert!(after[1] > before[1], "some by direct links");
    let expected: Deliveries = channels
        .iter()
        .map(|channel| (channel.clone(), numbers(published)))
        .collect();
    for follower in followers {
        assert_eq!(follower.received().await?, expected);
    }
    Ok(())
}

/// The permissions of a cluster that was configured before shared links existed.
const EARLIER: &str = r#"
authorization {
  users: [
    {
      user: "any"
      password: "any"
      permissions {
        publish: { allow: ["dunlin.*.node.*", "dunlin.*.gw.*", "dunlin.*.inbox.*", "dunlin.*.beat.*", "dunlin.*.map"] }
        subscribe: { allow: ["dunlin.*.node.*", "dunlin.*.gw.*", "dunlin.*.inbox.*", "dunlin.*.beat.*", "dunlin.*.map"] }
      }
    }
  ]
}
no_auth_user: any
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_the_permission_each_gateway_gets_its_own_copy() -> Result<()> {
    let cluster = cluster_on(NatsServer::start_with(EARLIER).await?).await?;
    let channels = ["everywhere".to_owned()];
    let mut followers = Vec::new();
    for name in GATEWAYS {
        followers.push(Follower::by_socket(&address(&cluster, name), &channels).await?);
    }
    let mut publisher = Publisher::connect(&address(&cluster, "g1")).await?;
    for data in &numbers(50) {
        publisher.publish(&channels[0], data).await?;
    }
    publisher.publish(&channels[0], END).await?;
    for follower in followers {
        assert_eq!(follower.received().await?[&channels[0]], numbers(50));
    }
    assert_eq!(batches(&cluster).await?[0], 0.0);
    let warnings = eventually("the gateway names the permission", async || {
        let warnings = cluster
            .gateway("g1")
            .log()
            .matches("a copy of its own")
            .count();
        (warnings > 0).then_some(warnings)
    });
    assert_eq!(warnings.await, 1);
    // The dashboard has no stats either, and does not guess. It expects them 5 s after a start.
    eventually("the dashboard does not know what is slow", async || {
        let findings = get(&cluster.node("n1").admin, "/admin/findings").await;
        (findings.ok()?.json()["answers"][3]["state"] == "unknown").then_some(())
    })
    .await;
    cluster.ready().await;
    Ok(())
}
