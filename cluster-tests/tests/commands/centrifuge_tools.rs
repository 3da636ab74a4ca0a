//! `dunlin verify` and `dunlin bench` with Centrifuge clients.

use anyhow::Result;
use cluster_tests::client::metric;
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::process::{CommandOutput, Dev, run};
use cluster_tests::single::Single;
use cluster_tests::verify::{Load, Verify};
use serde_json::Value;

const OPEN: &str = include_str!("../../examples/bars/centrifuge.toml");
/// Every client needs a token, and every channel too.
const PROTECTED: &str = r#"
[[apps]]
id = "app-id"
key = "app-key"
secret = "app-secret"
centrifuge.tokens.secret = "token-secret"
"#;
const VERIFY: &str = "verify --json --duration 2s --channels 3 --reconnect-every 300ms";

async fn tool(server: &Dev, arguments: &str) -> Result<CommandOutput> {
    run(arguments.split(' ').chain(["--url", &server.url()])).await
}

pub(crate) async fn report(server: &Dev, arguments: &str) -> Result<Value> {
    let ended = tool(server, arguments).await?;
    assert!(ended.status.success(), "{arguments}: {ended:?}");
    Ok(serde_json::from_str(&ended.stdout)?)
}

pub(crate) async fn fails(server: &Dev, arguments: &str, code: i32, why: &str) -> Result<()> {
    let ended = tool(server, arguments).await?;
    assert_eq!(ended.status.code(), Some(code), "{arguments}: {ended:?}");
    assert!(ended.stderr.contains(why), "{arguments}: {ended:?}");
    Ok(())
}

/// Waits until more clients have recovered publications at a gateway.
async fn recovers(gateway: &Dev) -> Result<()> {
    let count = || metric(gateway, "dunlin_recoveries_total", &["\"recovered\""]);
    let enough = count().await? + 5.0;
    eventually("clients recover", async || {
        (count().await.ok()? >= enough).then_some(())
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn verify_finds_nothing_lost_when_a_gateway_a_node_and_nats_are_killed() -> Result<()> {
    let nodes = ["n1", "n2", "n3"];
    let mut cluster = Cluster::empty(&nodes).await?;
    for node in nodes {
        cluster.add_node(node, &[]).await?;
    }
    cluster.add_gateways_of(PROTECTED, &["g1", "g2"]).await?;
    cluster.protected().await;
    let load = Load {
        rate: 50,
        channels: 12,
        size: 128,
    };
    let arguments = [
        "--centrifuge=2",
        "--centrifuge-secret=token-secret",
        "--sockets=0",
        "--streams=0",
        "--reconnect-every=2s",
    ];
    let verify = Verify::start(&cluster, load, &arguments).await?;
    recovers(cluster.gateway("g2")).await?;
    cluster.kill_gateway("g2").await?;
    recovers(cluster.gateway("g1")).await?;
    cluster.kill_node(&cluster.victim(1).await?).await?;
    cluster.protected().await;
    recovers(cluster.gateway("g1")).await?;
    cluster.nats.kill();
    cluster.nats.restart().await?;
    cluster.ready().await;
    recovers(cluster.gateway("g1")).await?;
    // Status counts clients every ten seconds, so it may not have seen those of g2 return.
    cluster.add_gateways_of(PROTECTED, &["g2"]).await?;
    let verdict = verify.judge().await?;
    verdict.is_kept();
    verdict.has_no_gaps();
    assert!(verdict.figure("deliveries") >= 4 * verdict.figure("accepted"));
    Ok(())
}

/// In `dunlin dev`, the joins and leaves of Centrifuge clients take offsets.
#[tokio::test]
async fn verify_compares_all_protocols_in_channels_with_presence() -> Result<()> {
    let report = report(&Dev::start().await?, &format!("{VERIFY} --centrifuge 2")).await?;
    let figure = |name: &str| report[name].as_u64();
    assert_eq!(
        figure("deliveries"),
        figure("accepted").map(|n| 6 * n),
        "{report}"
    );
    Ok(())
}

#[tokio::test]
async fn verify_counts_a_failed_recovery_as_an_announced_gap() -> Result<()> {
    let single = Single::new()?;
    let mut server = single.start(OPEN).await?;
    let load = Load {
        rate: 50,
        channels: 3,
        size: 128,
    };
    let arguments = [
        "--centrifuge=2",
        "--sockets=0",
        "--streams=0",
        "--reconnect-every=300ms",
    ];
    let verify = Verify::start_at(&[server.url()], load, &arguments).await?;
    recovers(&server).await?;
    server.kill().await?;
    let server = single.start(OPEN).await?;
    recovers(&server).await?;
    let verdict = verify.judge().await?;
    verdict.is_kept();
    assert_eq!(
        verdict.report["gaps"]["not_recovered"], 6,
        "{}",
        verdict.report
    );
    Ok(())
}

#[tokio::test]
async fn verify_shows_the_credentials_that_it_has_and_names_the_missing_ones() -> Result<()> {
    let server = Dev::start_configured(PROTECTED, &[]).await?;
    report(&server, VERIFY).await?;
    fails(&server, "verify --centrifuge 1", 69, "--centrifuge-secret").await?;
    let wrong = "verify --centrifuge 1 --centrifuge-secret wrong";
    fails(&server, wrong, 69, "invalid token").await
}

#[tokio::test]
async fn bench_counts_deliveries_and_recoveries_in_both_encodings() -> Result<()> {
    for clients in [
        "centrifugo",
        "centrifugo-protobuf --centrifuge-secret token-secret",
    ] {
        let server = Dev::start_configured(OPEN, &[]).await?;
        let fanout = "bench fanout --subscribers 5 --rate 10 --seconds 1 --payload json --no-floor";
        let delivered = report(&server, &format!("{fanout} --protocol {clients}")).await?;
        assert_eq!(delivered["deliveries"], 50, "{delivered}");
        let recover = "bench recover --connections 30 --channels 3";
        report(&server, &format!("{recover} --protocol {clients}")).await?;
        let recovered = metric(&server, "dunlin_recoveries_total", &["\"recovered\""]).await?;
        assert_eq!(recovered, 30.0);
    }
    Ok(())
}

#[tokio::test]
async fn bench_gives_no_figure_if_clients_cannot_recover() -> Result<()> {
    let config = OPEN.replace("force_recovery = true", "force_recovery = false");
    let server = Dev::start_configured(&config, &[]).await?;
    fails(&server, "bench recover", 64, "needs --protocol").await?;
    let recover = "bench recover --connections 1 --protocol centrifugo";
    fails(&server, recover, 69, "could not recover").await
}
