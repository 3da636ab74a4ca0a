//! Gateways share their load behind HAProxy, with pusher-js, `EventSource` and Centrifugo's SDK.

use anyhow::Result;
use cluster_tests::cluster::Cluster;

use crate::protocols::clients::run_node_test;

/// Starts a node and a gateway with this configuration. The scenario adds further gateways.
async fn run(scenario: &str, configuration: &str) -> Result<()> {
    let configuration = [configuration, include_str!("../../clients/rebalance.toml")].concat();
    let mut cluster = Cluster::empty(&["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    cluster.add_gateways_of(&configuration, &["g1"]).await?;
    let gateway = cluster.gateway("g1");
    let places = [
        ("SCENARIO", scenario.to_owned()),
        ("TESTED_BUS", cluster.nats.url()),
        ("DUNLIN_URL", gateway.url()),
        ("DUNLIN_ADMIN", format!("http://{}", gateway.admin)),
    ];
    run_node_test("rebalance.test.mjs", &places, || gateway.log()).await
}

#[tokio::test]
async fn no_client_is_refused_while_one_gateway_has_room() -> Result<()> {
    run("full", "[limits]\nconnections_max = 10\n").await
}

/// With `SOAK`, there are 2,000 clients.
#[tokio::test]
async fn clients_that_resume_move_to_new_gateways_and_miss_nothing() -> Result<()> {
    run("growth", "").await
}

/// All clients have one address, whose limits apply.
#[tokio::test]
async fn with_sticky_sessions_all_clients_get_in_and_moving_stops() -> Result<()> {
    run("sticky", "trusted_proxies = \"127.0.0.1\"\n").await
}
