//! Runs each scenario of `dunlin bench` on a small scale. Every delivery must be counted.

use anyhow::{Context, Result};
use cluster_tests::certificate::Certificate;
use cluster_tests::client::metric;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::{Dev, command, is_skipped_in_release, run, run_command};
use serde_json::Value;

use crate::commands::centrifuge_tools::{fails, report};

/// Runs a scenario, and returns its JSON report.
async fn bench(server: &Dev, scenario: &str, arguments: &[&str]) -> Result<Value> {
    let (url, pid) = (server.url(), server.pid().to_string());
    let to = ["bench", scenario, "--url", &url, "--pid", &pid];
    let ended = run(to.iter().chain(arguments)).await?;
    assert!(ended.status.success(), "{ended:?}");
    let report: Value = serde_json::from_str(&ended.stdout)?;
    assert_eq!(report["bench"], scenario);
    Ok(report)
}

fn number(report: &Value, pointer: &str) -> Result<f64> {
    let value = report.pointer(pointer).and_then(Value::as_f64);
    value.with_context(|| format!("{pointer} in {report}"))
}

#[tokio::test]
async fn many_small_channels_are_measured() -> Result<()> {
    let server = Dev::start().await?;
    let small = [
        "--channels",
        "5",
        "--followers",
        "3",
        "--rate",
        "100",
        "--seconds",
        "1",
    ];
    let report = bench(&server, "many", &small).await?;
    assert_eq!(number(&report, "/deliveries")?, 300.0);
    assert_eq!(number(&report, "/connections_lost")?, 0.0);
    assert!(number(&report, "/latency_us/p50")? > 0.0);
    assert_eq!(number(&report, "/floor_sockets_at_a_time")?, 3.0);
    Ok(())
}

#[tokio::test]
async fn a_build_that_is_not_fully_optimised_says_so() -> Result<()> {
    if is_skipped_in_release() {
        return Ok(());
    }
    let folder = Folder::new()?;
    for load in ["fanout --subscribers 5 --no-floor", "publish --in-flight 1"] {
        let ended = run(format!("bench {load} --seconds 1").split(' ')).await?;
        assert!(ended.stderr.contains("not fully optimised"), "{ended:?}");
        let report: Value = serde_json::from_str(&ended.stdout)?;
        assert_eq!(report["optimised"], false, "{report}");

        let file = folder.file("run.json", &ended.stdout)?;
        let mut compare = command(["bench", "--compare"]);
        compare.args([&file, &file]);
        let compared = run_command(compare, "").await?;
        assert!(
            compared.stderr.contains("not fully optimised"),
            "{compared:?}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn spread_subscribers_are_counted_together() -> Result<()> {
    let cluster = Cluster::start().await?;
    let gateways = ["g1", "g2"].map(|name| cluster.gateway(name));
    let urls = gateways.map(Dev::url).join(",");
    // The first channel gets one publication more, so each channel needs exactly three subscribers.
    let load = "--channels 5 --followers 3 --rate 11 --seconds 1 --no-floor --spread";
    let arguments = Vec::from_iter(load.split(' ').chain([urls.as_str()]));
    let report = bench(gateways[0], "many", &arguments).await?;
    assert_eq!(report["deliveries"], 33, "{report}");
    assert!(number(&report, "/latency_us/p50")? > 0.0);
    for gateway in gateways {
        let has_delivered = async || {
            let deliveries = metric(gateway, "dunlin_deliveries_total", &["\"ok\""]).await;
            deliveries.ok().filter(|deliveries| *deliveries > 0.0)
        };
        cluster_tests::eventually("each gateway has delivered", has_delivered).await;
    }
    Ok(())
}

/// Ten publications of 2,000 bytes to five subscribers.
const SMALL: &str = "bench fanout --subscribers 5 --rate 10 --seconds 1 --size 2000 --no-floor";

/// Runs [`SMALL`] against a server that the benchmark starts, and returns its JSON report.
async fn with_own_server(arguments: &str) -> Result<Value> {
    let ended = run(SMALL.split(' ').chain(arguments.split(' '))).await?;
    assert!(ended.status.success(), "{ended:?}");
    let report: Value = serde_json::from_str(&ended.stdout)?;
    assert_eq!(report["deliveries"], 50, "{report}");
    Ok(report)
}

#[tokio::test]
async fn the_bytes_of_tls_are_counted() -> Result<()> {
    let plain = with_own_server("--payload json").await?;
    let secure = with_own_server("--payload json --tls").await?;
    assert_eq!(
        (&plain["tls"], &secure["tls"]),
        (&false.into(), &true.into())
    );
    let bytes = |report| number(report, "/wire_bytes_per_delivery");
    assert!(bytes(&plain)? > 2_000.0, "{plain}");
    // A record adds 22 bytes, and may carry several deliveries.
    let added = bytes(&secure)? - bytes(&plain)?;
    assert!(added > 0.0 && added < 23.0, "{plain} {secure}");
    Ok(())
}

#[tokio::test]
async fn compressed_deliveries_are_inflated_and_counted() -> Result<()> {
    let report = with_own_server("--compression --tls").await?;
    assert_eq!(report["deliveries_compressed"], 50, "{report}");
    // A repeated letter would take less than 200 bytes.
    let bytes = number(&report, "/wire_bytes_per_delivery")?;
    assert!((800.0..1_200.0).contains(&bytes), "{report}");
    Ok(())
}

#[tokio::test]
async fn a_certificate_must_be_trusted() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    let url = server.clients.replace("127.0.0.1", "wss://localhost");
    let bench = || command(SMALL.split(' ').chain(["--url", &url]));
    let refused = run_command(bench(), "").await?;
    assert_eq!(refused.status.code(), Some(69), "{refused:?}");
    assert!(refused.stderr.contains("TLS fails, because"), "{refused:?}");

    let mut trusting = bench();
    trusting.env("SSL_CERT_FILE", certificate.folder.path("tls.crt"));
    let ended = run_command(trusting, "").await?;
    assert!(ended.stderr.contains("50 of 50"), "{ended:?}");
    Ok(())
}

#[tokio::test]
async fn declined_compression_is_an_error() -> Result<()> {
    let server = Dev::start().await?;
    let ended = run(SMALL
        .split(' ')
        .chain(["--compression", "--url", &server.url()]))
    .await?;
    assert_eq!(ended.status.code(), Some(69), "{ended:?}");
    assert!(ended.stderr.contains("declined compression"), "{ended:?}");
    Ok(())
}

#[tokio::test]
async fn a_flood_arrives_whole() -> Result<()> {
    let server = Dev::start().await?;
    let small = [
        "--subscribers",
        "50",
        "--window",
        "8",
        "--seconds",
        "1",
        "--no-floor",
    ];
    let report = bench(&server, "flood", &small).await?;
    let publications = number(&report, "/publications")?;
    assert!(publications > 8.0, "more than one window: {report}");
    assert_eq!(number(&report, "/deliveries")?, 50.0 * publications);
    let counted = metric(&server, "dunlin_deliveries_total", &["ok"]).await?;
    assert_eq!(counted, 50.0 * publications);
    Ok(())
}

#[tokio::test]
async fn small_channels_beside_a_large_one_are_measured() -> Result<()> {
    let server = Dev::start().await?;
    let small = [
        "--crowd",
        "100",
        "--crowd-rate",
        "5",
        "--channels",
        "10",
        "--rate",
        "50",
        "--seconds",
        "2",
    ];
    let report = bench(&server, "victim", &small).await?;
    assert_eq!(number(&report, "/deliveries")?, 100.0);
    assert_eq!(number(&report, "/crowd_deliveries")?, 1_000.0);
    assert!(number(&report, "/alone_us/p99")? > 0.0);
    assert_eq!(number(&report, "/connections_lost")?, 0.0);
    Ok(())
}

#[tokio::test]
async fn idle_connections_are_measured() -> Result<()> {
    let server = Dev::start().await?;
    let small = ["--connections", "200", "--channels", "20", "--wait", "1"];
    let report = bench(&server, "idle", &small).await?;
    assert!(number(&report, "/server_rss_bytes_idle")? > 0.0, "{report}");
    assert_eq!(
        number(&report, "/server_files_per_connection")?.round(),
        1.0
    );
    let labels = ["type=\"websocket\"", "result=\"ok\""];
    let opened = metric(&server, "dunlin_connects_total", &labels).await?;
    assert_eq!(opened, 200.0);
    Ok(())
}

#[tokio::test]
async fn reconnecting_clients_are_measured() -> Result<()> {
    let server = Dev::start().await?;
    let small = ["--connections", "200", "--channels", "20", "--times", "2"];
    let report = bench(&server, "storm", &small).await?;
    let labels = ["type=\"websocket\"", "result=\"ok\""];
    let opened = metric(&server, "dunlin_connects_total", &labels).await?;
    assert_eq!(
        opened,
        3.0 * 200.0 + 50.0,
        "three times, plus the clients that stay connected"
    );
    assert_eq!(
        number(&report, "/deliveries")?,
        number(&report, "/deliveries_expected")?
    );
    assert_eq!(
        number(&report, "/connections_lost")?,
        0.0,
        "of the clients that stay connected"
    );
    assert!(number(&report, "/subscribed_per_s")? > 0.0);
    Ok(())
}

#[tokio::test]
async fn slow_followers_are_measured() -> Result<()> {
    let impatient = ["--outbox-age-max-s", "1", "--send-buffer-bytes", "8192"];
    let server = Dev::start_with(impatient).await?;
    let small = [
        "--subscribers",
        "20",
        "--stalled",
        "5",
        "--rate",
        "100",
        "--size",
        "4096",
        "--pairs",
        "1",
        "--patience",
        "20",
    ];
    let report = bench(&server, "slow", &small).await?;
    assert_eq!(number(&report, "/left")?, 0.0, "{report}");
    assert_eq!(number(&report, "/missing")?, 0.0, "{report}");
    assert_eq!(number(&report, "/connections_lost")?, 0.0);
    let disconnected = metric(&server, "dunlin_slow_consumers_total", &["disconnected"]).await?;
    assert_eq!(disconnected, 5.0);
    Ok(())
}

#[tokio::test]
async fn two_runs_are_compared() -> Result<()> {
    let file =
        |name: &str| std::env::temp_dir().join(format!("{name}-{}.json", std::process::id()));
    let (a, b) = (file("bench-a"), file("bench-b"));
    std::fs::write(
        &a,
        "{\"bench\":\"many\",\"cpu\":10}\n{\"bench\":\"many\",\"cpu\":20}\n",
    )?;
    std::fs::write(&b, "{\"bench\":\"many\",\"cpu\":30}\n")?;
    let compare = |b: &std::path::Path| {
        let paths = [&a, b].map(|path: &std::path::Path| path.to_string_lossy().into_owned());
        let [a, b] = paths;
        run(["bench".to_owned(), "--compare".into(), a, b])
    };
    let ended = compare(&b).await?;
    assert!(ended.status.success(), "{ended:?}");
    let row = ended.stdout.lines().find(|line| line.contains("cpu"));
    let row: Vec<&str> = row.context("a row")?.split_whitespace().collect();
    assert_eq!(row, ["cpu", "15.00", "30.00", "2.00"]);
    std::fs::write(&b, "nonsense")?;
    let ended = compare(&b).await?;
    assert_eq!(ended.status.code(), Some(65), "{ended:?}");
    assert!(ended.stderr.contains("not the JSON output"), "{ended:?}");
    std::fs::remove_file(a)?;
    std::fs::remove_file(b)?;
    Ok(())
}

#[tokio::test]
async fn ten_private_channels_cost_one_check_of_a_token() -> Result<()> {
    // Each client connects twice.
    for (auth, checks) in [("signatures", 0.0), ("token", 40.0), ("user-token", 40.0)] {
        let server = Dev::start().await?;
        report(
            &server,
            &format!("bench private --connections 20 --auth {auth}"),
        )
        .await?;
        assert_eq!(
            metric(&server, "dunlin_token_checks_total", &[]).await?,
            checks,
            "{auth}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn reads_for_rewinds_follow_the_time_and_not_the_clients() -> Result<()> {
    let server = Dev::start().await?;
    let report = report(&server, "bench rewind --connections 300 --last 3").await?;
    let reads = metric(&server, "dunlin_history_reads_total", &[]).await?;
    let seconds = number(&report, "/first_connect_s")? + number(&report, "/reconnect_s")?;
    // One read at once for each of the two crowds, and then one in 50 ms.
    let most = 2.0 + 20.0 * seconds;
    assert!((2.0..=most).contains(&reads), "{reads}: {report}");
    Ok(())
}

#[tokio::test]
async fn only_whole_pages_of_a_history_are_measured() -> Result<()> {
    let server = Dev::start().await?;
    let report = report(&server, "bench history --pages 10").await?;
    assert!(number(&report, "/latency_us/p99")? > 0.0);
    fails(
        &server,
        "bench history --publications 400",
        69,
        "history_publications",
    )
    .await?;
    fails(&server, "bench history --publications 99", 64, "--limit").await
}

#[tokio::test]
async fn each_way_of_publishing_to_small_channels_is_counted() -> Result<()> {
    let server =
        Dev::start_configured(include_str!("../../examples/bars/centrifuge.toml"), &[]).await?;
    let of_server = format!("--protocol centrifugo --seconds 1 --pid {}", server.pid());
    for (way, each) in [
        ("--random --rate 200 --no-floor", 200),
        ("--open-loop --rate 200 --no-floor", 200),
        ("--in-flight 4", 1),
        ("--in-flight 1 --batch 9 --in-order", 9),
        ("--in-flight 1 --broadcast 7", 7),
        ("--in-flight 1 --batch 9", 9),
    ] {
        let line = format!("bench many --channels 10 --followers 2 {way} {of_server}");
        let report = report(&server, &line).await?;
        let deliveries = number(&report, "/deliveries")? as u64;
        assert!(
            deliveries > 0 && deliveries.is_multiple_of(2 * each),
            "{report}"
        );
        assert_eq!(report["deliveries_expected"], deliveries);
        assert!(number(&report, "/server_cpu_us_per_publication")? > 0.0);
    }
    for flags in [
        "--batch 9 --rate 5",
        "--broadcast 9 --random",
        "--batch 9 --open-loop",
        "--in-flight 1 --broadcast 9 --in-order",
    ] {
        let line = format!("bench many {flags} {of_server}");
        fails(&server, &line, 64, "cannot be used with").await?;
    }
    let line = format!("bench many --channels 10 --followers 1 --in-flight 1 {of_server}");
    let wide = format!("{line} --broadcast 11");
    fails(&server, &wide, 64, "at most --channels").await?;
    fails(
        &server,
        "bench many --in-flight 1 --batch 9",
        64,
        "needs --protocol centrifugo",
    )
    .await
}

#[tokio::test]
async fn subscribing_and_leaving_is_measured() -> Result<()> {
    let server =
        Dev::start_configured(include_str!("../../examples/bars/centrifuge.toml"), &[]).await?;
    let line = format!(
        "bench churn --protocol centrifugo --connections 2 --seconds 1 --pid {} --namespace",
        server.pid()
    );
    let report = report(&server, &format!("{line} members")).await?;
    assert!(number(&report, "/subscriptions")? >= 2.0);
    assert!(number(&report, "/server_cpu_us_per_subscription")? > 0.0);
    fails(&server, &format!("{line} unknown"), 69, "unknown channel").await
}
