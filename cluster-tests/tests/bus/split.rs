//! A cluster on two nats-servers whose route is cut.
#![expect(
    clippy::disallowed_methods,
    reason = "shell: tests start processes and wait for them"
)]

use std::time::Instant;

use anyhow::Result;
use cluster_tests::bar::promised;
use cluster_tests::client::metric_at;
use cluster_tests::cluster::{BUS_HEALS, Cluster};
use cluster_tests::eventually;
use cluster_tests::nats::{NatsServer, free_address};
use cluster_tests::proxy::TcpProxy;
use cluster_tests::traffic::{END, Follower, Publisher};

use crate::observation::node_conditions::status_says;

/// Two servers, and the proxy that carries their only route.
async fn routed_servers() -> Result<(NatsServer, NatsServer, TcpProxy)> {
    let listens = free_address()?;
    let route = TcpProxy::start(&listens).await?;
    let config = |listen: &str, routes: &str| {
        format!("cluster {{\n name: c\n listen: \"{listen}\"\n routes: [{routes}]\n}}\n")
    };
    let first = NatsServer::start_with(&config(&listens, "")).await?;
    let to_first = format!("\"nats://{}\"", route.address());
    let second = NatsServer::start_with(&config(&free_address()?, &to_first)).await?;
    Ok((first, second, route))
}

async fn switches(admin: &str) -> Result<f64> {
    metric_at(admin, "dunlin_bus_switches_total", &[]).await
}

async fn is_off_bus(cluster: &Cluster, node: &str) -> Option<bool> {
    let info = Cluster::inspect_one(&cluster.node("n1").admin, "nodes", node).await;
    Some(info.ok()?["role"].as_str()?.contains("off the bus"))
}

/// Cuts the route, waits for `healed`, and checks that both gateways serve the channels of all nodes
/// in time. Their subscribers are connected from before the cut.
async fn cut(cluster: &Cluster, route: &TcpProxy, healed: impl Future<Output = ()>) -> Result<()> {
    cluster.ready().await;
    cluster.protected().await;
    let mut channels = Vec::new();
    for node in cluster.nodes.keys() {
        channels.extend(cluster.channels_of(node, 2).await?);
    }
    let (mut followers, mut publishers) = (Vec::new(), Vec::new());
    for gateway in cluster.gateways.values() {
        followers.push(Follower::by_socket(&gateway.clients, &channels).await?);
        publishers.push(Publisher::connect(&gateway.clients).await?);
    }
    route.refuse();
    let began = Instant::now();
    healed.await;
    for channel in &channels {
        for (number, publisher) in publishers.iter_mut().enumerate() {
            let data = number.to_string();
            while publisher.try_publish(channel, &data).await?.status != 200 {
                assert!(
                    began.elapsed() < promised(BUS_HEALS),
                    "{channel} is not served"
                );
            }
        }
    }
    let took = began.elapsed();
    assert!(took < promised(BUS_HEALS), "it took {took:?}");
    for channel in &channels {
        publishers[0].publish(channel, END).await?;
    }
    for follower in followers {
        for (channel, mut got) in follower.received().await? {
            // An attempt with an unknown outcome may have been published.
            got.dedup();
            assert_eq!(got, ["0", "1"], "{channel}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn a_node_and_a_gateway_switch_away_from_a_server_without_routes() -> Result<()> {
    let (first, second, route) = routed_servers().await?;
    // Closed at first, so that the processes that know both servers begin at the second one.
    let to_first = TcpProxy::start(&first.address()).await?;
    to_first.refuse();
    let both = format!("{},nats://{}", second.address(), to_first.address());
    let mut cluster = Cluster::on(first, &["n1", "n2", "n3"]).await?;
    for process in ["n3", "g2"] {
        cluster.reach_bus_by(process, &both);
    }
    cluster.add_all().await?;
    cluster.ready().await;
    to_first.heal();
    let admins = cluster.admins();
    let switched = async {
        for name in ["n3", "g2"] {
            eventually(&format!("{name} switches"), async || {
                (switches(admins[name]).await.ok()? > 0.0).then_some(())
            })
            .await;
        }
    };
    cut(&cluster, &route, switched).await?;
    for (name, admin) in admins {
        let expected = f64::from(["n3", "g2"].contains(&name));
        assert_eq!(switches(admin).await?, expected, "{name}");
    }
    let log = cluster.node("n3").log();
    assert!(log.contains("the bus is split"), "{log}");
    assert!(log.contains("port 6222"), "{log}");
    Ok(())
}

#[tokio::test]
async fn a_node_that_knows_no_other_server_hands_over_its_shards() -> Result<()> {
    let (first, second, route) = routed_servers().await?;
    let mut cluster = Cluster::on(first, &["n1", "n2", "n3"]).await?;
    cluster.reach_bus_by("n3", &second.address());
    cluster.add_all().await?;
    let off_bus = eventually("n3 is off the bus", async || {
        is_off_bus(&cluster, "n3").await?.then_some(())
    });
    cut(&cluster, &route, off_bus).await?;
    for (name, admin) in cluster.admins() {
        let reconnects = metric_at(admin, "dunlin_bus_reconnects_total", &[]).await?;
        assert_eq!((reconnects, switches(admin).await?), (0.0, 0.0), "{name}");
    }
    assert_eq!(is_off_bus(&cluster, "n2").await, Some(false));
    for name in ["n1", "n3"] {
        status_says(&cluster.node(name).admin, &["n3 is off the bus"]).await;
    }
    route.heal();
    eventually("n3 has the bus again", async || {
        (!is_off_bus(&cluster, "n3").await?).then_some(())
    })
    .await;
    Ok(())
}
