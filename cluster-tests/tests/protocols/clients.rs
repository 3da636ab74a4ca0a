//! Runs the tests of client libraries with the test runner of Node.js, against real
//! servers. Some of them use a browser.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::free_address;
use cluster_tests::process::{Dev, binary, run_command};
use cluster_tests::services::Service;
use cluster_tests::{records, released, repository, skipped};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::Command;
use tokio::time::timeout;

/// The app of `dunlin dev`, and the settings that tests of more apps need.
const APPS: &str = include_str!("../../clients/apps.toml");
/// The apps that tests know in addition to the first one.
const MORE_APPS: &str = "counted,disabled,large,small,strict";
/// Longest time for one test file.
const FILE_TIMEOUT: Duration = Duration::from_secs(300);

#[tokio::test]
async fn pusher_js() -> Result<()> {
    node_test("pusher-js.test.mjs").await
}

#[tokio::test]
async fn pusher_js_that_resumes() -> Result<()> {
    node_test("pusher-resume.test.mjs").await
}

#[tokio::test]
async fn presence() -> Result<()> {
    node_test("presence.test.mjs").await
}

#[tokio::test]
async fn presence_across_gateways() -> Result<()> {
    across_gateways("presence.test.mjs").await
}

#[tokio::test]
async fn cache_channels() -> Result<()> {
    node_test("cache.test.mjs").await
}

#[tokio::test]
async fn cache_channels_across_gateways() -> Result<()> {
    across_gateways("cache.test.mjs").await
}

#[tokio::test]
async fn laravel_echo() -> Result<()> {
    node_test("echo.test.mjs").await
}

#[tokio::test]
async fn laravel_echo_across_gateways() -> Result<()> {
    across_gateways("echo.test.mjs").await
}

/// The SDK accepts only numeric app ids.
#[tokio::test]
async fn python_server_sdk() -> Result<()> {
    let server = Dev::start_with(["--app", "4711:app-key:app-secret"]).await?;
    let places = [
        ("DUNLIN_URL", server.url()),
        ("DUNLIN_ADMIN", format!("http://{}", server.admin)),
        ("PUSHER_APP_ID", "4711".to_owned()),
    ];
    run_node_test("python-sdk.test.mjs", &places, || server.log()).await
}

#[tokio::test]
async fn users() -> Result<()> {
    node_test("users.test.mjs").await
}

#[tokio::test]
async fn users_across_gateways() -> Result<()> {
    across_gateways("users.test.mjs").await
}

#[tokio::test]
async fn lists_of_channels() -> Result<()> {
    node_test("channels.test.mjs").await
}

#[tokio::test]
async fn lists_of_channels_across_gateways() -> Result<()> {
    across_gateways("channels.test.mjs").await
}

#[tokio::test]
async fn watchlists() -> Result<()> {
    node_test("watchlist.test.mjs").await
}

#[tokio::test]
async fn watchlists_across_gateways() -> Result<()> {
    across_gateways("watchlist.test.mjs").await
}

#[tokio::test]
async fn tokens() -> Result<()> {
    node_test("token.test.mjs").await
}

#[tokio::test]
async fn tokens_across_gateways() -> Result<()> {
    across_gateways("token.test.mjs").await
}

#[tokio::test]
async fn subscription_counts_across_gateways() -> Result<()> {
    across_gateways("counts.test.mjs").await
}

#[tokio::test]
async fn counted_members_across_gateways() -> Result<()> {
    across_gateways("crowd.test.mjs").await
}

#[tokio::test]
async fn limits_of_an_app() -> Result<()> {
    across_gateways("limits.test.mjs").await
}

/// Runs a test file with clients at two gateways and three nodes.
pub(crate) async fn across_gateways(file: &str) -> Result<()> {
    across_gateways_with(APPS, file).await
}

async fn across_gateways_with(config: &str, file: &str) -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.add_gateways_of(config, &["c1", "c2"]).await?;
    // Without standbys, a node that stalls on a busy machine would lose publications.
    cluster.protected().await;
    let gateways = ["c1", "c2"].map(|name| &cluster.gateways[name]);
    let urls = gateways.map(Dev::url);
    let (one, admin) = (&urls[0], &gateways[0].admin);
    let places = [
        ("DUNLIN_URL", one.clone()),
        ("DUNLIN_URLS", urls.join(",")),
        ("DUNLIN_ADMIN", format!("http://{admin}")),
        ("PUSHER_MORE_APPS", MORE_APPS.to_owned()),
    ];
    let log = || gateways.map(|gateway| gateway.log()).concat();
    run_node_test(file, &places, log).await
}

#[tokio::test]
async fn pusher_server_sdk() -> Result<()> {
    node_test("pusher-server.test.mjs").await
}

#[tokio::test]
async fn openapi() -> Result<()> {
    on_one_server("openapi.test.mjs", &[]).await
}

#[tokio::test]
async fn raw_websockets() -> Result<()> {
    node_test("websocket.test.mjs").await
}

/// This server pings idle clients early, so that the test takes less time.
#[tokio::test]
async fn protocol() -> Result<()> {
    on_one_server("protocol.test.mjs", &["--activity-timeout-s", "2"]).await
}

/// Runs a test file against its own server, which has all the apps.
pub(crate) async fn on_one_server(file: &str, arguments: &[&str]) -> Result<()> {
    let server = Dev::start_configured(APPS, arguments).await?;
    let places = [
        ("DUNLIN_URL", server.url()),
        ("PUSHER_MORE_APPS", MORE_APPS.to_owned()),
    ];
    run_node_test(file, &places, || server.log()).await
}

#[tokio::test]
async fn protocol_across_gateways() -> Result<()> {
    let pings_early = format!("activity_timeout_s = 2\n{APPS}");
    across_gateways_with(&pings_early, "protocol.test.mjs").await
}

#[tokio::test]
async fn eventsource() -> Result<()> {
    node_test("eventsource.test.mjs").await
}

#[tokio::test]
async fn event_streams_end_and_refuse_as_their_readers_need() -> Result<()> {
    let places = [("DUNLIN_URL", format!("http://{}", free_address()?))];
    run_node_test("event-streams/wire.test.mjs", &places, String::new).await
}

/// The recipes of docs/protocol/sse.md. The test starts a server itself, and ends at this cluster.
#[tokio::test]
async fn readers_of_event_streams_receive_everything_once_or_a_gap() -> Result<()> {
    let mut cluster = Cluster::empty(&["n1"]).await?;
    cluster.add_node("n1", &[]).await?;
    let apps = include_str!("../../clients/rebalance.toml");
    let small = format!("[limits]\nconnections_max = 100\n{apps}");
    cluster.add_gateways_of(&small, &["g1"]).await?;
    let gateway = cluster.gateway("g1");
    let places = [
        ("DUNLIN_URL", format!("http://{}", free_address()?)),
        ("CLUSTER_URL", gateway.url()),
        ("TESTED_BUS", cluster.nats.url()),
    ];
    run_node_test("event-streams/table.test.mjs", &places, || gateway.log()).await
}

/// Tests the configurations of docs/operating/proxies.md.
#[tokio::test]
async fn through_proxies() -> Result<()> {
    let limits = "[limits]\nconnections_per_ip_max = 4\n";
    let trusted = ["--trusted-proxies", "127.0.0.1"];
    let asks_soon = ["--activity-timeout-s", "1"];
    let server = Dev::start_configured(limits, &[trusted, asks_soon].concat()).await?;
    let places = [
        ("DUNLIN_URL", server.url()),
        ("CLIENTS_PER_ADDRESS", "4".to_owned()),
    ];
    run_node_test("proxies.test.mjs", &places, || server.log()).await
}

#[tokio::test]
async fn the_pages_for_new_users() -> Result<()> {
    at_free_addresses("tutorial.test.mjs", None).await
}

#[tokio::test]
async fn the_guides_with_node_js() -> Result<()> {
    at_free_addresses("guides/steps.test.mjs", Some(("BACKEND", "node"))).await
}

#[tokio::test]
async fn the_guides_with_python() -> Result<()> {
    at_free_addresses("guides/steps.test.mjs", Some(("BACKEND", "flask"))).await
}

#[tokio::test]
async fn the_guides_hook_for_react() -> Result<()> {
    at_free_addresses("guides/react.test.mjs", None).await
}

#[tokio::test]
async fn the_recipes() -> Result<()> {
    let database = Service::postgres().await?;
    let url = ("DATABASE_URL", database.url.as_str());
    at_free_addresses("guides/recipes.test.mjs", Some(url)).await
}

/// Runs a test file that starts its own server.
async fn at_free_addresses(file: &str, variable: Option<(&str, &str)>) -> Result<()> {
    let mut places = vec![
        ("DUNLIN_URL", format!("http://{}", free_address()?)),
        ("ADMIN_ADDRESS", free_address()?),
    ];
    places.extend(variable.map(|(name, value)| (name, value.to_owned())));
    run_node_test(file, &places, String::new).await
}

#[tokio::test]
async fn the_tested_page_matches_the_titles() -> Result<()> {
    run_node_test("tested-page.test.mjs", &[], String::new).await
}

/// Starts a cluster with the files, arguments and environment that the Helm chart renders.
#[tokio::test]
async fn the_helm_chart() -> Result<()> {
    let nats = cluster_tests::nats::binary()?.display().to_string();
    run_node_test("chart.test.mjs", &[("NATS_SERVER", nats)], String::new).await
}

#[tokio::test]
async fn the_helm_chart_in_upgrades_and_on_platforms() -> Result<()> {
    let nats = cluster_tests::nats::binary()?.display().to_string();
    run_node_test(
        "chart-lifecycle.test.mjs",
        &[("NATS_SERVER", nats)],
        String::new,
    )
    .await
}

#[tokio::test]
async fn the_page_in_a_browser() -> Result<()> {
    node_test("page.test.mjs").await
}

#[tokio::test]
async fn the_guides_have_the_code_of_the_examples() -> Result<()> {
    run_node_test("guides/examples.test.mjs", &[], String::new).await
}

#[tokio::test]
async fn the_dashboard_of_dunlin_dev() -> Result<()> {
    node_test("dashboard-dev.test.mjs").await
}

#[tokio::test]
async fn the_guides_app_while_gateway_and_owner_are_killed() -> Result<()> {
    let apps = APPS.replacen(
        "[[apps]]",
        "[[apps]]\ntransient_events = [\"client-message\"]",
        1,
    );
    with_killer("guides/cluster.test.mjs", &apps).await
}

#[tokio::test]
async fn a_live_event_while_a_gateway_and_the_owner_die() -> Result<()> {
    let apps = include_str!("../../examples/bars/room.toml");
    with_killer(
        "room.test.mjs",
        &apps.replace("listed_max = 500", "listed_max = 5"),
    )
    .await
}

/// Runs a test file that can kill processes of its cluster.
pub(crate) async fn while_processes_are_killed(file: &str) -> Result<()> {
    with_killer(file, APPS).await
}

async fn with_killer(file: &str, apps: &str) -> Result<()> {
    let mut cluster = Cluster::start().await?;
    cluster.add_gateways_of(apps, &["c1", "c2"]).await?;
    let urls = ["c1", "c2"].map(|name| cluster.gateway(name).url());
    let killer = TcpListener::bind("127.0.0.1:0").await?;
    let places = [
        ("DUNLIN_URL", urls[0].clone()),
        ("DUNLIN_URLS", urls.join(",")),
        (
            "DUNLIN_ADMIN",
            format!("http://{}", cluster.gateway("c1").admin),
        ),
        ("DUNLIN_KILLER", format!("http://{}", killer.local_addr()?)),
    ];
    let outcome = tokio::select! {
        outcome = run_node_test(file, &places, String::new) => outcome,
        ended = kill_on_request(&killer, &mut cluster) => ended,
    };
    // Each gateway and node writes its own log, because the log of a killed process is
    // lost.
    outcome.with_context(|| cluster.gateway("c1").log())
}

/// Serves HTTP requests that name a process to kill. Each is answered when that process
/// has ended.
pub(crate) async fn kill_on_request(listener: &TcpListener, cluster: &mut Cluster) -> Result<()> {
    loop {
        let (mut stream, _) = listener.accept().await?;
        let requested_path = timeout(FILE_TIMEOUT, requested_path(&mut stream)).await;
        let killed = match requested_path.context("no request came").flatten() {
            Ok(what) => kill(cluster, &what).await,
            Err(error) => Err(error),
        };
        let (status, printed) = match killed {
            Ok(()) => ("200 OK", String::new()),
            Err(error) => ("500 Internal Server Error", format!("{error:#}")),
        };
        let length = printed.len();
        let answer = format!(
            "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{printed}"
        );
        // The client may have disconnected.
        let _ = stream.write_all(answer.as_bytes()).await;
    }
}

/// Reads a request without a body, and returns its path.
async fn requested_path(stream: &mut TcpStream) -> Result<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        ensure!(head.len() < 8_192, "a request is too long");
        ensure!(
            stream.read_buf(&mut head).await? > 0,
            "a request ends early"
        );
    }
    let head = String::from_utf8_lossy(&head);
    let path = head
        .strip_prefix("POST ")
        .and_then(|rest| rest.split(' ').next());
    Ok(path.context("POST is expected")?.to_owned())
}

/// Kills `/gateway/NAME`, the node that owns `/owner/CHANNEL`, or `/bus` or all `/nodes`, which restart.
/// Before an owner is killed, earlier ones are restarted, and every shard must have a standby.
async fn kill(cluster: &mut Cluster, what: &str) -> Result<()> {
    if let Some(gateway) = what.strip_prefix("/gateway/") {
        return cluster.kill_gateway(gateway).await;
    }
    if what == "/bus" {
        cluster.nats.kill();
        return cluster.nats.restart().await;
    }
    if what == "/nodes" {
        let names: Vec<String> = cluster.nodes.keys().cloned().collect();
        for node in cluster.nodes.values() {
            node.signal(rustix::process::Signal::KILL)?;
        }
        for name in &names {
            cluster.kill_node(name).await?;
            cluster.add_node(name, &[]).await?;
        }
        cluster.protected().await;
        return Ok(());
    }
    let channel = what
        .strip_prefix("/owner/")
        .context("/owner/CHANNEL is expected")?;
    for name in ["n1", "n2", "n3"] {
        if !cluster.nodes.contains_key(name) {
            cluster.add_node(name, &[]).await?;
        }
    }
    cluster.protected().await;
    let shown = Cluster::inspect_channel(&cluster.node("n1").admin, channel).await?;
    let owner = shown["owner"]["id"].as_str().context("an owner")?;
    cluster.kill_node(owner).await
}

/// Runs a test file against its own server.
pub(crate) async fn node_test(file: &str) -> Result<()> {
    let server = Dev::start().await?;
    let places = [
        ("DUNLIN_URL", server.url()),
        ("DUNLIN_ADMIN", format!("http://{}", server.admin)),
    ];
    run_node_test(file, &places, || server.log()).await
}

/// Runs a test file against running servers.
pub(crate) async fn run_node_test(
    file: &str,
    places: &[(&str, String)],
    log: impl Fn() -> String,
) -> Result<()> {
    let released = released::clients();
    if released.as_ref().is_some_and(|it| !it.join(file).exists()) {
        skipped("the earlier version lacks this test");
        return Ok(());
    }
    let folder = (released.clone()).unwrap_or_else(|| repository().join("cluster-tests/clients"));
    ensure!(
        folder.join("node_modules").exists(),
        "the client libraries are not installed: run scripts/prerequisites"
    );
    let mut node = Command::new("node");
    // pusher-js keeps a timer of 30 s after the server has closed a connection, so the
    // process must be ended.
    node.args(["--test", "--test-force-exit", "--test-reporter=spec", file])
        .current_dir(&folder)
        .envs(places.iter().map(|(name, place)| (*name, place)))
        .env("DUNLIN", binary())
        .envs(records::folder().map(|folder| ("LOGS", folder)))
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = timeout(FILE_TIMEOUT, node.output())
        .await
        .with_context(|| format!("{file} did not end"))?
        .context("cannot run node; `scripts/prerequisites` checks what is missing")?;
    let printed = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success()
            || released.is_some() && released::has_only_announced_failures(&printed),
        "server:\n{}\n{file}:\n{printed}\n{}",
        log(),
        String::from_utf8_lossy(&output.stderr)
    );
    // A file without tests, or one that skips all of them, would pass as well.
    ensure!(
        printed
            .lines()
            .any(|line| line.contains(" pass ") && !line.ends_with(" 0")),
        "{file} ran no test:\n{printed}"
    );
    for why in skips(&printed) {
        skipped(&format!("{why} (the other tests of {file} have passed)"));
    }
    for (_, figure) in printed
        .lines()
        .filter_map(|line| line.split_once("figure: "))
    {
        println!("{figure}");
    }
    for row in rows(&printed) {
        println!("P{row} pass");
    }
    Ok(())
}

/// The rows of docs/protocol/pusher-tested.md that were tested, from the titles of the
/// tests.
fn rows(printed: &str) -> BTreeSet<u32> {
    printed
        .lines()
        .filter_map(|line| line.strip_prefix("✔ [P")?.split_once(']'))
        .flat_map(|(rows, _)| rows.split(" P"))
        .filter_map(|row| row.parse().ok())
        .collect()
}

/// The reasons of skipped tests, from lines such as `﹣ title (0.1ms) # reason`.
fn skips(printed: &str) -> BTreeSet<&str> {
    let lines = printed
        .lines()
        .filter(|line| line.trim_start().starts_with('﹣'));
    lines
        .map(|line| line.rsplit_once(") # ").map_or(line, |(_, why)| why))
        .collect()
}

#[tokio::test]
async fn skips_of_the_test_runner_are_noticed() -> Result<()> {
    let script = r#"
        const { test } = require("node:test");
        test("runs", () => {});
        test("a (b) # c", { skip: "no browser" }, () => {});
        test("late", (t) => t.skip("no proxy"));"#;
    let mut node = Command::new("node");
    node.args(["--test-reporter=spec", "--eval", script]);
    let printed = run_command(node, "").await?.stdout;
    assert_eq!(skips(&printed), ["no browser", "no proxy"].into());
    Ok(())
}
