//! `dunlin server`, its data directory and its log.

use std::fs;

use anyhow::Result;
use cluster_tests::client::{Pusher, metric, post_event, publish};
use cluster_tests::cluster::Cluster;
use cluster_tests::disk::SmallDisk;
use cluster_tests::process::{Dev, run_command};
use cluster_tests::single::{AbsentClient, Single};
use cluster_tests::{eventually, skipped};
use serde_json::json;

use crate::observation::node_conditions::{status_drops, status_says};
use crate::protocols::clients::run_node_test;

const DURABLE: &str = "durable = true\n";
const ORDERS: &str = "[[namespaces]]\nmatch = 'order-*'\nack = 'disk'\n";

#[tokio::test]
async fn a_clean_stop_keeps_all_channels_and_a_crash_the_durable_ones() -> Result<()> {
    let place = Single::new()?;
    let at = &place.clients;
    let mut server = place.start("").await?;
    let (order, chat) = (
        AbsentClient::from(at, "order-1").await?,
        AbsentClient::from(at, "chat").await?,
    );
    let kept = async || anyhow::Ok([order.resumes(at).await?, chat.resumes(at).await?]);
    assert!(server.terminate().await?.success());
    assert!(!place.data.join("log").exists());
    // Each step: the configuration, and what is left after the previous process.
    for (config, expected) in [
        (DURABLE, [true, true]),
        (ORDERS, [true, true]),
        (DURABLE, [true, false]),
        ("", [true, false]),
        (DURABLE, [false, false]),
    ] {
        let mut server = place.start(config).await?;
        assert_eq!(kept().await?, expected, "{config}\n{}", server.log());
        server.kill().await?;
    }
    Ok(())
}

#[tokio::test]
async fn a_torn_end_is_cut_off_and_damage_stops_the_start() -> Result<()> {
    let place = Single::new()?;
    let mut server = place.start(DURABLE).await?;
    let first = AbsentClient::from(&place.clients, "a").await?;
    // After a torn write, the mark is still before it.
    let mark = fs::read(place.data.join("log-end"))?;
    publish(&server, "a", "e", &"torn".repeat(500)).await?;
    server.kill().await?;
    let file = place.data.join("log/0000000001.log");
    let whole = fs::read(&file)?;

    let mut damaged = whole.clone();
    damaged[40] ^= 1;
    fs::write(&file, &damaged)?;
    let refused = run_command(place.command(DURABLE)?, "").await?;
    assert!(
        refused
            .stderr
            .contains("0000000001.log: it is damaged at byte 8"),
        "{refused:?}"
    );
    assert_eq!(refused.status.code(), Some(74));
    assert!(fs::read(&file)? == damaged);

    fs::write(&file, &whole[..whole.len() - 100])?;
    fs::write(place.data.join("log-end"), mark)?;
    let mut server = place.start(DURABLE).await?;
    assert!(server.log().contains("cutting it off"));
    let second = AbsentClient::from(&place.clients, "a").await?;
    server.kill().await?;
    let _server = place.start(DURABLE).await?;
    assert!(first.resumes(&place.clients).await? && second.resumes(&place.clients).await?);
    Ok(())
}

#[tokio::test]
async fn a_full_disk_refuses_durable_publications_and_recovers() -> Result<()> {
    let place = Single::new()?;
    let Some(disk) = SmallDisk::mount(&place.data, 48 << 20).await? else {
        skipped("tests may not mount a small disk on this machine");
        return Ok(());
    };
    let start = async || Dev::start_command(disk.within(&place.command(ORDERS)?)?).await;
    let mut server = start().await?;
    let before = AbsentClient::from(&place.clients, "order-a").await?;
    let large =
        |channel: String| json!({ "name": "e", "channel": channel, "data": "x".repeat(100_000) });
    disk.fill()?;
    let mut codes = Vec::new();
    for number in 0..60 {
        codes.push(
            post_event(&server, &large(format!("order-{number}")))
                .await?
                .code(),
        );
    }
    codes.dedup();
    assert_eq!(codes, ["", "disk_full"]);
    assert_eq!(metric(&server, "dunlin_disk_full", &[]).await?, 1.0);
    let texts = ["A disk is full", "my data/log", "No space left on device"];
    assert_eq!(
        status_says(&server.admin, &texts).await.status.code(),
        Some(1)
    );
    publish(&server, "chat", "e", "not durable").await?;
    Pusher::connect(&server)
        .await?
        .subscribe("order-new")
        .await?;

    // More than the disk can hold, so the log has to be compacted.
    disk.clear()?;
    let event = large("order-0".into());
    for _ in 0..500 {
        eventually("there is room", async || {
            (post_event(&server, &event).await.ok()?.status == 200).then_some(())
        })
        .await;
    }
    status_drops(&server.admin, texts[0]).await;
    let after = AbsentClient::from(&place.clients, "order-b").await?;
    server.kill().await?;
    let _server = start().await?;
    assert!(before.resumes(&place.clients).await? && after.resumes(&place.clients).await?);
    Ok(())
}

#[tokio::test]
async fn the_data_directory_becomes_the_first_node_of_a_cluster() -> Result<()> {
    for (config, flag) in [("", "--durable=false"), (DURABLE, "--durable")] {
        let mut cluster = Cluster::empty(&["n1"]).await?;
        let mut place = Single::new()?;
        place.data = cluster.data("n1");
        let mut server = place.start(config).await?;
        let mut clients = Vec::new();
        for number in 0..20 {
            clients.push(AbsentClient::from(&place.clients, &format!("room-{number}")).await?);
        }
        assert!(server.terminate().await?.success());
        let refused = run_command(cluster.node_command("n1", &["--witness"]).await?, "").await?;
        assert!(
            refused.stderr.contains("--bootstrap-expect 1"),
            "{refused:?}"
        );

        // The second node is waiting already.
        for name in ["n2", "n1"] {
            cluster.add_node(name, &[flag]).await?;
        }
        cluster.add_gateway("g1", &[]).await?;
        cluster.ready().await;
        cluster.protected().await;
        for client in &clients {
            assert!(
                client.resumes(&cluster.gateway("g1").clients).await?,
                "{}",
                cluster.node("n1").log()
            );
        }
        cluster.kill_node("n1").await?;
        let refused = run_command(place.command(config)?, "").await?;
        assert!(
            refused.stderr.contains("belongs to a node of a cluster"),
            "{refused:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn a_browser_behind_a_proxy_goes_through_every_kind_of_restart() -> Result<()> {
    let places = [("DUNLIN_URL", format!("http://{}", Single::new()?.clients))];
    run_node_test("one-server.test.mjs", &places, String::new).await
}

#[tokio::test]
async fn the_compose_files_and_the_dockerfile() -> Result<()> {
    let nats = cluster_tests::nats::binary()?.display().to_string();
    run_node_test("compose.test.mjs", &[("NATS_SERVER", nats)], String::new).await
}
