//! `dunlin status`, `dunlin top`, and the data behind them.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::{Pusher, get, request};
use cluster_tests::cluster::Cluster;
use cluster_tests::eventually;
use cluster_tests::process::{Dev, run};
use runtime::{Bus, NatsBus};
use serde_json::{Value, json};
use tokio::time::timeout;

/// Longer than the time between two stats.
const QUIET: Duration = Duration::from_millis(1_500);

#[tokio::test]
async fn status_and_top_give_the_same_answers() -> Result<()> {
    let server = Dev::start().await?;
    let _client = Pusher::connect(&server).await?;
    let tool =
        async |arguments: &[&str]| run([arguments, &["--admin", &server.admin]].concat()).await;
    let status = tool(&["status", "--json"]).await?;
    assert_eq!(status.status.code(), Some(0), "{status:?}");
    let findings: Value = serde_json::from_str(&status.stdout)?;
    let says: Vec<_> = (0..4).map(|n| &findings["answers"][n]["say"]).collect();
    assert_eq!(json!(says), json!(["Yes", "No", "No", "No"]));
    let restart = tool(&["status", "--can-restart"]).await?;
    assert_eq!(restart.status.code(), Some(1), "{restart:?}");
    let top = eventually("top shows the client", async || {
        let text = tool(&["top"]).await.ok()?.stdout;
        let is_row = |line: &str| line.split_whitespace().take(2).eq(["dev", "1"]);
        text.lines().any(is_row).then_some(text)
    })
    .await;
    for n in 0..4 {
        let why = findings["answers"][n]["why"].as_str().expect("a sentence");
        assert!(
            top.contains(why) && restart.stdout.contains(why),
            "{why}\n{top}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn stats_are_sent_only_while_an_operator_looks() -> Result<()> {
    let cluster = Cluster::start().await?;
    let admin = &cluster.node("n1").admin;
    let status = get(admin, "/admin/status").await?.json();
    let subject = format!(
        "dunlin.{}.admin.vitals",
        status["cluster_name"].as_str().expect("a name")
    );
    let bus = NatsBus::connect(crate::bus::nats::options(&cluster.nats.url())).await?;
    let mut stats = bus.subscribe(subject.parse()?).await?;
    assert!(timeout(QUIET, stats.next()).await.is_err());
    get(admin, "/admin/findings").await?;
    let mut count = 0;
    while count < 5 {
        timeout(cluster_tests::WAIT_TIMEOUT, stats.next()).await?;
        count += 1;
    }
    while timeout(QUIET, stats.next()).await.is_ok() {
        count += 1;
        assert!(count < 100, "five processes stop sending within seconds");
    }
    Ok(())
}

async fn tells(admin: &str, text: &str) {
    eventually(text, async || {
        let events = get(admin, "/admin/overview").await.ok()?.json()["events"].to_string();
        events.contains(text).then_some(())
    })
    .await;
}

#[tokio::test]
async fn node_keeps_its_events_and_fetches_those_it_missed() -> Result<()> {
    const DRAINED: &str = "A local operator drained gateway g2.";
    let mut cluster = Cluster::start().await?;
    cluster.protected().await;
    cluster.kill_node("n3").await?;
    let admin = cluster.node("n1").admin.clone();
    let drain = async |body| request(&admin, "POST", "/admin/gateways/g2/drain", "", body).await;
    for (body, status) in [
        ("{\"plan\": true}", 200),
        ("{plan: true}", 400),
        ("plan=true", 400),
        ("{\"expect\": \"0\"}", 409),
    ] {
        assert_eq!(drain(body).await?.status, status, "{body}");
    }
    assert_eq!(
        get(&cluster.gateway("g2").admin, "/readyz").await?.status,
        200
    );
    assert_eq!(drain("").await?.status, 202);
    for name in ["n1", "n2"] {
        tells(&cluster.node(name).admin, DRAINED).await;
        tells(&cluster.node(name).admin, "n3 failed.").await;
    }
    cluster.add_node("n3", &[]).await?;
    tells(&cluster.node("n3").admin, DRAINED).await;
    let file = cluster.data("n3").join("events.jsonl");
    eventually("the events are stored", async || {
        std::fs::read_to_string(&file)
            .ok()?
            .contains("drained gateway")
            .then_some(())
    })
    .await;
    for name in ["n1", "n2", "n3"] {
        cluster.kill_node(name).await?;
    }
    cluster.add_node("n3", &[]).await?;
    tells(&cluster.node("n3").admin, DRAINED).await;
    tells(&cluster.node("n3").admin, "n3 failed.").await;
    Ok(())
}
