//! The bars of tokens, in one process, and of histories, in a cluster.

use anyhow::{Context, Result};
use cluster_tests::client::metric;
use cluster_tests::cluster::Cluster;
use cluster_tests::nats::Folder;
use cluster_tests::process::Dev;
use serde_json::Value;
use tokio::process::Command;

use crate::arguments::Arguments;
use crate::target_of;
use crate::turns::Limit::{Above, LeastTimes, Most, Times};
use crate::turns::{self, CPU_PER_CLIENT, Load, P50, P99, RATE};

const CHECKS: &str = "/token_checks_per_connection";
const READS_PER_S: &str = "/owner_reads_per_s";
const GROWN: &str = "/server_rss_bytes_grown";
const NAMESPACE: &str = r#"
[[namespaces]]
match = "bench-*"
history_publications = 20000
history_bytes = 16000000
"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Variant {
    Signatures,
    Token,
    UserToken,
    Rewind,
    ShortHistory,
    LongHistory,
}

use Variant::{LongHistory, Rewind, ShortHistory, Signatures, Token, UserToken};

pub(crate) async fn run(arguments: &Arguments) -> Result<bool> {
    let clients = arguments.clients.unwrap_or(10_000);
    let loads = [
        Load {
            name: "private",
            arguments: format!("private --connections {clients} --subscriptions 10"),
            variants: &[Signatures, Token, UserToken],
            figures: &[RATE, CPU_PER_CLIENT, CHECKS],
            bars: &[
                (RATE, Token, LeastTimes(0.7, Signatures)),
                (RATE, UserToken, LeastTimes(0.7, Signatures)),
                (CHECKS, Token, Most(1.0)),
                (CHECKS, UserToken, Most(1.0)),
            ],
        },
        Load {
            name: "rewind",
            arguments: format!("rewind --connections {clients} --last 20"),
            variants: &[Rewind],
            figures: &[RATE, "/owner_reads", READS_PER_S],
            // A gateway pauses for 50 ms after each read, but not before the first.
            bars: &[(READS_PER_S, Rewind, Most(22.0))],
        },
        Load {
            name: "page",
            arguments: format!("history --limit 100 --pages {}", clients.div_ceil(10)),
            variants: &[ShortHistory, LongHistory],
            figures: &[P50, P99, "/server_cpu_us_per_page", GROWN],
            bars: &[
                (P99, ShortHistory, Most(10_000.0)),
                (P99, LongHistory, Most(10_000.0)),
                (P50, LongHistory, Times(1.5, ShortHistory)),
                // Less than one copy of the long history.
                (GROWN, LongHistory, Above(2.0 * 1_048_576.0, ShortHistory)),
            ],
        },
    ];
    turns::run(arguments, &loads, "target/bars-history.json", measure).await
}

async fn measure(mut bench: Command, variant: Variant) -> Result<Option<Value>> {
    Ok(Some(match variant {
        Signatures => in_one_process(bench.arg("--auth=signatures")).await?,
        Token => in_one_process(bench.arg("--auth=token")).await?,
        UserToken => in_one_process(bench.arg("--auth=user-token")).await?,
        ShortHistory => in_cluster(bench.arg("--publications=200")).await?,
        LongHistory => in_cluster(bench.arg("--publications=20000")).await?,
        Rewind => {
            let mut report = in_cluster(&mut bench).await?;
            let seconds = figure(&report, "first_connect_s")? + figure(&report, "reconnect_s")?;
            report["owner_reads_per_s"] = (figure(&report, "owner_reads")? / seconds).into();
            report
        }
    }))
}

async fn in_one_process(bench: &mut Command) -> Result<Value> {
    let server = Dev::start().await?;
    bench.args(["--url", &server.url(), "--pid", &server.pid().to_string()]);
    let mut report = turns::report(bench).await?;
    let checks = metric(&server, "dunlin_token_checks_total", &[]).await?;
    let connections = 2.0 * figure(&report, "connections")? + figure(&report, "retried")?;
    report["token_checks_per_connection"] = (checks / connections).into();
    Ok(report)
}

async fn in_cluster(bench: &mut Command) -> Result<Value> {
    let (folder, nodes) = (Folder::new()?, ["n1", "n2", "n3"]);
    let config = format!(
        "--config={}",
        folder.file("dunlin.toml", NAMESPACE)?.display()
    );
    let mut cluster = Cluster::empty(&nodes).await?;
    for node in nodes {
        cluster.add_node(node, &[&config]).await?;
    }
    for gateway in ["g1", "g2"] {
        cluster
            .add_gateway(gateway, &[&config, "--rebalance=none"])
            .await?;
    }
    cluster.ready().await;
    cluster.protected().await;
    let mut report = turns::report(bench.args(target_of(&cluster))).await?;
    let reads = metric(cluster.gateway("g2"), "dunlin_history_reads_total", &[]).await?;
    report["owner_reads"] = reads.into();
    Ok(report)
}

fn figure(report: &Value, name: &str) -> Result<f64> {
    let figure = report[name].as_f64();
    figure.with_context(|| format!("{name} was not measured: {report}"))
}
