//! Servers with little memory under floods of valid requests, beside a small app.

use std::time::Duration;

use anyhow::Result;
use cluster_tests::client::{
    KEY, Pusher, SECRET, get, metric, metric_in, post_event_with, publish,
};
use cluster_tests::cluster::Cluster;
use cluster_tests::flood::{self, Flood};
use cluster_tests::memory::{Cgroup, check_peak};
use cluster_tests::process::Dev;
use cluster_tests::single::{AbsentClient, Single};
use cluster_tests::{eventually, lasts, pace};
use gateway::protocol::pusher::auth;
use proto::app::Secret;
use serde_json::json;

use crate::observation::node_conditions::status_says;
use crate::observation::process_conditions::{has_subjects, status_names};

const BUDGET: [&str; 2] = ["--memory-budget", "32MiB"];
const BUDGET_MIB: usize = 32;
/// The most resident memory with this budget.
const PEAK_MIB: usize = BUDGET_MIB * 3 / 2 + 100;
const OF_FLOOD: &str = "app=\"flood\"";

async fn start(place: &Single, config: &str) -> Result<Dev> {
    let mut command = place.command(config)?;
    command.args(["--app", flood::APP]).args(BUDGET);
    Dev::start_command(command).await
}

#[tokio::test]
async fn a_server_with_its_defaults_survives_a_flood_in_256_mib() -> Result<()> {
    let (place, cgroup) = (Single::new()?, Cgroup::create(256));
    let mut command = place.command("")?;
    command.args(["--app", flood::APP]);
    match &cgroup {
        Some(cgroup) => command = cgroup.within(&command),
        // The settings that follow from the limit. Only the peak is checked then.
        None => drop(command.args(["--memory-budget=89478485", "--outbox-bytes-total-max=24M"])),
    }
    let mut server = Dev::start_command(command).await?;
    if cgroup.is_some() {
        let log = server.log();
        assert!(log.contains("a third of the memory limit"), "{log}");
        assert!(log.contains("memory_mib=96"), "{log}");
    }
    let is_third = async || {
        let budget = metric(&server, "dunlin_memory_budget_bytes", &[]).await;
        (budget.ok()? as usize == (256 << 20) / 3).then_some(())
    };
    eventually("a budget of a third", is_third).await;

    let absent = AbsentClient::from(&place.clients, "quiet").await?;
    let mut flood = Flood::new(&place.clients);
    let _readers = flood.slow_readers(200).await?;
    flood.large(400).await?;
    assert!(flood.accepted > 30, "{flood:?}");
    assert!(flood.followed(150).await? > 0, "{flood:?}");
    check_peak(&server, 256)?;
    assert!(absent.resumes(&place.clients).await?);
    assert!(server.terminate().await?.success());
    Ok(())
}

#[tokio::test]
async fn floods_of_all_kinds_stay_within_the_budget_and_spare_a_small_app() -> Result<()> {
    let place = Single::new()?;
    let server = start(&place, "").await?;
    let absent = AbsentClient::from(&place.clients, "quiet").await?;
    let mut flood = Flood::new(&place.clients);
    let _members = flood.members(2_000).await?;
    flood.large(10 * BUDGET_MIB).await?;
    let evicted = "dunlin_memory_evicted_bytes_total";
    assert!(metric(&server, evicted, &[OF_FLOOD, "history"]).await? > 0.0);
    assert!(flood.followed(2 * BUDGET_MIB).await? > 0, "{flood:?}");
    flood.tiny(40_000).await?;

    check_peak(&server, PEAK_MIB)?;
    assert!(absent.resumes(&place.clients).await?);
    let page = get(&server.admin, "/metrics").await?.body;
    let refusals = |app| metric_in(&page, "dunlin_memory_refusals_total", &[app]).unwrap_or(0.0);
    assert!(refusals(OF_FLOOD) > 0.0);
    assert_eq!(refusals("app=\"app-id\""), 0.0);
    assert!(metric_in(&page, "dunlin_memory_used_bytes", &[OF_FLOOD, "members"])? > 0.0);
    Ok(())
}

#[tokio::test]
async fn a_full_durable_server_starts_again_within_its_budget() -> Result<()> {
    const NEVER_EVICTED: &str = "[[namespaces]]\nmatch = '*'\nack = 'disk'\n";
    let place = Single::new()?;
    let mut server = start(&place, NEVER_EVICTED).await?;
    let absent = AbsentClient::from(&place.clients, "quiet").await?;
    let mut flood = Flood::new(&place.clients);
    flood.large(5 * BUDGET_MIB).await?;
    check_peak(&server, PEAK_MIB)?;
    server.kill().await?;

    let server = start(&place, NEVER_EVICTED).await?;
    flood.large(5 * BUDGET_MIB).await?;
    check_peak(&server, PEAK_MIB)?;
    assert!(flood.accepted > 10 && flood.refused > 0, "{flood:?}");
    assert!(absent.resumes(&place.clients).await?);
    Ok(())
}

#[tokio::test]
async fn history_that_is_durable_by_default_gives_way_and_a_start_loses_nothing_more() -> Result<()>
{
    let place = Single::new()?;
    let mut server = start(&place, "durable = true\n").await?;
    let absent = AbsentClient::from(&place.clients, "quiet").await?;
    let mut flood = Flood::new(&place.clients);
    flood.large(3 * BUDGET_MIB).await?;
    assert_eq!(flood.refused, 0, "{flood:?}");
    check_peak(&server, PEAK_MIB)?;
    let texts = ["Durable history is shorter", "the app flood has the most"];
    status_says(&server.admin, &texts).await;
    let kept_mib = async |server: &Dev| {
        let bytes = metric(server, "dunlin_memory_used_bytes", &[OF_FLOOD, "durable"]).await;
        Some(bytes.ok()? as usize >> 20)
    };
    // The gauge follows within two seconds, and the write of the last eviction precedes this one.
    lasts(Duration::from_secs(2)).await;
    publish(&server, "small", "e", "x").await?;
    let before = kept_mib(&server).await;
    assert!(before >= Some(BUDGET_MIB / 2), "{before:?}");
    server.kill().await?;

    let server = start(&place, "durable = true\n").await?;
    let is_same = async || (kept_mib(&server).await?.abs_diff(before?) <= 1).then_some(());
    eventually("the same history", is_same).await;
    let evicted = metric(&server, "dunlin_memory_evicted_bytes_total", &[OF_FLOOD]).await;
    assert!(evicted.is_err(), "the start has evicted {evicted:?}");
    assert!(absent.resumes(&place.clients).await?);
    Ok(())
}

#[tokio::test]
async fn keys_that_fill_the_budget_stop_only_new_keys() -> Result<()> {
    let place = Single::new()?;
    let server = place.start("memory_budget = '16MiB'").await?;
    let channels = Vec::from_iter((0..100).map(|number| format!("user-{number}")));
    let event = json!({ "name": "e", "channels": channels, "data": "x" });
    let with_key = async |number: usize| {
        let header = format!("idempotency-key: {number}\r\n");
        post_event_with(&place.clients, &header, &event).await
    };
    let mut accepted = 0;
    while accepted < 1_000 && with_key(accepted).await?.status == 200 {
        accepted += 1;
    }
    assert!((400..600).contains(&accepted), "{accepted} have 25 KB each");
    assert_eq!(with_key(1_000).await?.code(), "idempotency_full");
    assert_eq!(with_key(0).await?.status, 200, "no key is forgotten");
    let mut newcomer = Pusher::connect(&server).await?;
    newcomer.subscribe("new").await?;
    publish(&server, "new", "e", "without a key").await?;
    assert_eq!(newcomer.frame().await?["data"], "without a key");
    status_says(&server.admin, &["new idempotency keys"]).await;
    Ok(())
}

#[tokio::test]
async fn anonymous_clients_leave_a_node_room_for_those_with_a_signature() -> Result<()> {
    let place = Single::new()?;
    let server = place.start("memory_budget = '16MiB'").await?;
    let subscribe = |data| json!({ "event": "pusher:subscribe", "data": data });
    let is_full = async || {
        let refusals = metric(&server, "dunlin_memory_refusals_total", &["app-id"]).await;
        refusals.is_ok()
    };
    let mut anonymous = Vec::new();
    while !is_full().await {
        assert!(anonymous.len() < 200, "the node has refused nothing");
        let mut client = Pusher::connect(&server).await?;
        for number in 0..100 {
            let channel = format!("{}-{number:0>170}", client.socket_id);
            client
                .send(&subscribe(json!({ "channel": channel })))
                .await?;
        }
        anonymous.push(client);
        pace(Duration::from_millis(30)).await;
    }
    let mut signed = Pusher::connect(&server).await?;
    let (id, name) = (signed.socket_id.parse()?, "private-a".parse()?);
    let signature = auth::channel_signature(&Secret::new(SECRET), id, &name, None);
    let data = json!({ "channel": "private-a", "auth": format!("{KEY}:{signature}") });
    signed.send(&subscribe(data)).await?;
    let answer = signed.frame().await?;
    assert_eq!(answer["event"], "pusher_internal:subscription_succeeded");
    signed.subscribe("public").await?;
    status_says(
        &server.admin,
        &["new channels, members and messages of clients"],
    )
    .await;
    Ok(())
}

#[tokio::test]
async fn full_nodes_stay_within_their_budgets_through_a_failover() -> Result<()> {
    let nodes = ["n1", "n2", "n3"];
    let mut cluster = Cluster::empty(&nodes).await?;
    for node in nodes {
        cluster.add_node(node, &BUDGET).await?;
    }
    cluster.add_gateway("g1", &["--app", flood::APP]).await?;
    cluster.ready().await;
    cluster.protected().await;
    let address = cluster.gateway("g1").clients.clone();
    let channel = cluster.channels_of("n1", 1).await?.remove(0);
    let absent = AbsentClient::from(&address, &channel).await?;
    let mut flood = Flood::new(&address);
    flood.large(5 * BUDGET_MIB).await?;
    check_peak(cluster.node("n1"), PEAK_MIB)?;

    cluster.kill_node("n1").await?;
    cluster.protected().await;
    flood.large(5 * BUDGET_MIB).await?;
    assert!(flood.followed(2 * BUDGET_MIB).await? > 0, "{flood:?}");
    for node in ["n2", "n3"] {
        check_peak(cluster.node(node), PEAK_MIB)?;
    }
    assert!(flood.accepted > 10, "{flood:?}");
    assert!(absent.resumes(&address).await?);
    Ok(())
}

#[tokio::test]
async fn a_stated_limit_sizes_a_server_and_a_gateway() -> Result<()> {
    let place = Single::new()?;
    let server = place.start("memory_limit = '384MiB'").await?;
    let log = server.log();
    for text in [
        "budget_mib=128",
        "limit_file=\"memory_limit\"",
        "memory_mib=160",
    ] {
        assert!(log.contains(text), "{log}");
    }
    let cluster = Cluster::empty(&["n1"]).await?;
    let mut gateway = cluster.gateway_command("g1", &[]);
    gateway.env("DUNLIN_MEMORY_LIMIT", "0.5Gi");
    let log = Dev::start_command(gateway).await?.log();
    assert!(log.contains("memory_mib=480"), "{log}");
    Ok(())
}

#[tokio::test]
async fn a_limit_that_is_lowered_while_a_server_runs_is_reported() -> Result<()> {
    let Some(cgroup) = Cgroup::create(3_072) else {
        cluster_tests::skipped("this machine does not let tests create cgroups");
        return Ok(());
    };
    let place = Single::new()?;
    let server = Dev::start_command(cgroup.within(&place.command("")?)).await?;
    cgroup.set_limit(512)?;
    let texts = ["was lowered", "sized for 3072 MiB", "now allows 512 MiB"];
    assert!(status_names(&server.admin, &texts).await);
    cgroup.set_limit(3_072)?;
    has_subjects(&server.admin, "memory_limit_lowered", 0).await;
    Ok(())
}
