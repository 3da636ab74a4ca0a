//! Measures delivery with `dunlin bench`, and compares the figures with their bars:
//!
//! - `cargo run --release -p cluster-tests --example bars`: one process
//! - `… -- --cluster`: the same load through three nodes and two gateways
//! - `… -- --wss`: TLS and compression, beside the Centrifugo in `CENTRIFUGO` and the binary in
//!   `OLDER_BINARY`
//! - `… -- --centrifuge`: the Centrifuge protocol, beside the Centrifugo in `CENTRIFUGO`
//! - `… -- --history`: tokens, rewinds and pages of a history
//! - `… -- --performance`: the tables and the chart of docs/performance.md, without bars
//! - `… -- --runs 3 --clients 1000`: another size for these four
//! - `… -- --redraw`: the tables and the chart again, from the reports of the last run
//! - `… -- fanout slow`: only these scenarios
//! - `… -- --seconds 3`: a shorter time of publishing
//!
//! The reports are kept for `dunlin bench --compare`.
//!
//! `--pairs 5` compares this version with an earlier one, whose binary is named in
//! `OLDER_BINARY` (`scripts/older COMMIT` builds one). The servers of both versions run
//! in turn, five times each, under the load of this version. A median may be 5 percent
//! worse, or as much worse as two runs of one binary differ.

mod arguments;
mod centrifuge;
mod centrifugo;
mod history;
mod performance;
mod turns;
mod wss;

use std::fs::File;
use std::io::Write;
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};

use anyhow::{Context, Result, ensure};
use cluster_tests::bar;
use cluster_tests::cluster::Cluster;
use cluster_tests::process::{Dev, binary, command_of, older_binary};
use serde_json::Value;

use crate::arguments::Arguments;

/// The limit of a figure.
enum Bar {
    Most(&'static str, f64),
    Least(&'static str, f64),
    /// At most this much on a machine where a bare `send(2)` takes 5.4 us, like the one
    /// that the bars were set on. On other machines the limit is scaled by the floor.
    MostByFloor(&'static str, f64),
    /// At most this much on any machine, however slow. `make soak` fails above it too.
    Size(&'static str, f64),
}

use Bar::{Least, Most, MostByFloor, Size};

/// Time of a bare `send(2)` on the machine that the bars were set on, in microseconds.
const FLOOR_US: f64 = 5.4;
/// Most bytes that may wait for one client, in the outbox and in the kernel.
const OUTBOX_BYTES: f64 = (1_024 + 64) as f64 * 1_024.0;

struct Scenario {
    name: &'static str,
    arguments: &'static [&'static str],
    /// The time of publishing, if the scenario has one.
    seconds: Option<usize>,
    /// More arguments for comparisons of two servers, which repeat the scenario anyway.
    in_turns: &'static [&'static str],
    bars: &'static [Bar],
    in_cluster: &'static [Bar],
}

const SCENARIOS: [Scenario; 7] = [
    Scenario {
        name: "fanout",
        arguments: &["--subscribers", "10000", "--rate", "5"],
        seconds: Some(20),
        in_turns: &[],
        bars: &[Most("/server_to_floor", 1.2)],
        in_cluster: &[],
    },
    Scenario {
        name: "flood",
        arguments: &[],
        seconds: Some(10),
        in_turns: &[],
        bars: &[
            Least("/deliveries_per_s", 500_000.0),
            Size("/server_rss_bytes_grown", 64.0 * 1_048_576.0),
        ],
        in_cluster: &[],
    },
    Scenario {
        name: "victim",
        arguments: &[],
        seconds: Some(20),
        in_turns: &[],
        bars: &[
            Most("/latency_us/p99", 5_000.0),
            Most("/latency_us/p999", 25_000.0),
        ],
        in_cluster: &[],
    },
    Scenario {
        name: "many",
        arguments: &[],
        seconds: Some(10),
        in_turns: &[],
        bars: &[MostByFloor("/server_cpu_us_per_delivery", 15.0)],
        in_cluster: &[MostByFloor("/server_cpu_us_per_delivery", 30.0)],
    },
    Scenario {
        name: "idle",
        arguments: &[],
        seconds: None,
        in_turns: &[],
        bars: &[
            Size("/server_rss_bytes_per_connection", 4_096.0),
            Least("/given_back_percent", 80.0),
        ],
        in_cluster: &[],
    },
    Scenario {
        name: "storm",
        arguments: &[],
        seconds: None,
        in_turns: &[],
        bars: &[
            Least("/subscribed_per_s", 6_000.0),
            Least("/again_to_first", 0.9),
        ],
        in_cluster: &[],
    },
    Scenario {
        name: "slow",
        arguments: &[],
        seconds: None,
        in_turns: &["--pairs", "1"],
        bars: &[
            Most("/p99_ratio", 1.2),
            Size("/left", 0.0),
            Size("/rss_bytes_above", 500.0 * OUTBOX_BYTES),
        ],
        in_cluster: &[],
    },
];

/// How much worse a median may be than that of the earlier version.
const WORSE_MOST: f64 = 1.05;

/// The server to measure. Without one, `dunlin bench` starts its own.
struct Target {
    _cluster: Option<Cluster>,
    _dev: Option<Dev>,
    arguments: Vec<String>,
}

async fn start_dev(binary: &Path) -> Result<Target> {
    let arguments = ["dev", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0"];
    let dev = Dev::start_command(command_of(binary, arguments)).await?;
    let arguments = ["--url", &dev.url(), "--pid", &dev.pid().to_string()];
    let arguments = arguments.map(str::to_owned).to_vec();
    Ok(Target {
        _cluster: None,
        _dev: Some(dev),
        arguments,
    })
}

async fn start_cluster() -> Result<Target> {
    let cluster = Cluster::start().await?;
    cluster.protected().await;
    Ok(Target {
        arguments: target_of(&cluster),
        _cluster: Some(cluster),
        _dev: None,
    })
}

/// The ids of all processes, separated by commas.
fn pids_of(cluster: &Cluster) -> String {
    let gateways = cluster.gateways.values().map(|gateway| gateway.pid());
    let nodes = cluster.nodes.values().map(|node| node.pid());
    let pids = gateways.chain(nodes).chain(cluster.nats.pid());
    let pids: Vec<String> = pids.map(|pid| pid.to_string()).collect();
    pids.join(",")
}

/// The arguments of `dunlin bench` for a load from one gateway to the other.
fn target_of(cluster: &Cluster) -> Vec<String> {
    let (from, to) = (cluster.gateway("g1"), cluster.gateway("g2"));
    let arguments = [
        "--url",
        &from.url(),
        "--subscribe-url",
        &to.url(),
        "--pid",
        &pids_of(cluster),
    ];
    arguments.map(str::to_owned).to_vec()
}

fn run(scenario: &Scenario, measured: Option<&Target>, more: &[&str]) -> Result<Value> {
    let mut command = Command::new(binary());
    command
        .args(["bench", scenario.name])
        .args(scenario.arguments)
        .args(more);
    if let Some(seconds) = scenario.seconds {
        command.args(["--seconds", &seconds.to_string()]);
    }
    if let Some(measured) = measured {
        command.args(&measured.arguments);
    }
    // The table and the progress are shown to the user.
    let ended = command.stderr(Stdio::inherit()).output()?;
    ensure!(
        ended.status.success(),
        "{} ended with {}",
        scenario.name,
        ended.status
    );
    let text = String::from_utf8(ended.stdout)?;
    let mut report: Value = serde_json::from_str(&text).context("the report")?;
    let per_s = |name: &str| report[name].as_f64();
    let ratio = per_s("subscribed_per_s").zip(per_s("first_subscribed_per_s"));
    if let Some((again, first)) = ratio {
        report["again_to_first"] = (again / first).into();
    }
    Ok(report)
}

/// The figure, its bar, the measured value, and whether the bar is reached.
fn judge(report: &Value, bar: &Bar) -> Result<(String, String, f64, bool)> {
    let figure = |pointer: &str| {
        let figure = report.pointer(pointer).and_then(Value::as_f64);
        figure.with_context(|| format!("{pointer} was not measured: {report}"))
    };
    let (pointer, shown, measured, holds) = match bar {
        Most(pointer, most) | Size(pointer, most) => {
            let measured = figure(pointer)?;
            (
                pointer,
                format!("<= {most:.2}"),
                measured,
                measured <= *most,
            )
        }
        Least(pointer, least) => {
            let measured = figure(pointer)?;
            (
                pointer,
                format!(">= {least:.2}"),
                measured,
                measured >= *least,
            )
        }
        MostByFloor(pointer, most) => {
            let measured = figure(pointer)?;
            let most = most / FLOOR_US * figure("/floor_cpu_us_per_send")?;
            (pointer, format!("<= {most:.2}"), measured, measured <= most)
        }
    };
    let name = pointer.trim_start_matches('/').replace('/', ".");
    Ok((name, shown, measured, holds))
}

fn median(figures: impl IntoIterator<Item = f64>) -> f64 {
    let mut sorted: Vec<f64> = figures.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    let middle = (sorted.len() - 1) as f64 / 2.0;
    let (below, above) = (middle.floor() as usize, middle.ceil() as usize);
    f64::midpoint(sorted[below], sorted[above])
}

/// The factor between two figures, at least 1.
fn factor(one: f64, other: f64) -> f64 {
    if one == other {
        return 1.0;
    }
    one.max(other) / one.min(other).max(f64::MIN_POSITIVE)
}

/// Runs a scenario with the servers of two binaries in turn. Returns the rows, and
/// whether the newer version is as good as the older.
async fn alternate(
    scenario: &Scenario,
    binaries: [&Path; 2],
    pairs: usize,
) -> Result<(Vec<String>, bool)> {
    let mut reports = [Vec::new(), Vec::new()];
    for pair in 0..pairs {
        // The order changes, so that neither version always runs first.
        for which in [pair % 2, (pair + 1) % 2] {
            let dev = start_dev(binaries[which]).await?;
            let report = run(scenario, Some(&dev), scenario.in_turns)?;
            ensure!(is_whole(&report), "something was lost: {report}");
            reports[which].push(report);
        }
    }
    let mut rows = Vec::new();
    let mut all_hold = true;
    for bar in scenario.bars {
        let mut figures = [Vec::new(), Vec::new()];
        let mut name = String::new();
        for (figures, reports) in figures.iter_mut().zip(&reports) {
            for report in reports {
                let (figure, _, measured, _) = judge(report, bar)?;
                let floor = report["floor_cpu_us_per_send"].as_f64();
                let by = matches!(bar, MostByFloor(..)).then_some(floor).flatten();
                // A growth below zero counts as none, and has no factor.
                figures.push((measured / by.unwrap_or(1.0)).max(0.0));
                name = figure;
            }
        }
        let differ = figures.iter().flat_map(|all| all.windows(2));
        let differ = median(differ.map(|two| factor(two[0], two[1])));
        let [older, newer] = figures.map(median);
        let worse = match bar {
            _ if older == newer => 1.0,
            Least(..) => older / newer,
            Most(..) | MostByFloor(..) | Size(..) => newer / older,
        };
        let holds = worse <= WORSE_MOST.max(differ);
        all_hold &= holds;
        let verdict = if holds { "holds" } else { "WORSE" };
        rows.push(format!(
            "{:8} {name:32} {older:>14.2} {newer:>14.2}  x{worse:.3} (runs differ by x{differ:.3})  {verdict}",
            scenario.name
        ));
    }
    Ok((rows, all_hold))
}

/// Checks what must hold in every scenario, whatever its figures are.
fn is_whole(report: &Value) -> bool {
    let lost = report["connections_lost"].as_u64().unwrap_or_default();
    lost == 0
        && report["deliveries"] == report["deliveries_expected"]
        && report["crowd_deliveries"] == report["crowd_deliveries_expected"]
}

#[tokio::main(flavor = "multi_thread", worker_threads = 1)]
async fn main() -> Result<ExitCode> {
    let arguments = Arguments::read()?;
    if arguments.performance {
        return performance::run(&arguments)
            .await
            .map(|()| ExitCode::SUCCESS);
    }
    if arguments.redraw {
        return performance::draw().map(|()| ExitCode::SUCCESS);
    }
    if arguments.wss {
        return Ok(exit_code(wss::run(&arguments).await?));
    }
    if arguments.centrifuge {
        return Ok(exit_code(centrifuge::run(&arguments).await?));
    }
    if arguments.history {
        return Ok(exit_code(history::run(&arguments).await?));
    }
    arguments.check_names(&SCENARIOS.map(|scenario| scenario.name))?;
    let in_cluster = arguments.in_cluster;
    let scenarios = SCENARIOS.map(|scenario| Scenario {
        seconds: scenario.seconds.map(|own| arguments.seconds.unwrap_or(own)),
        ..scenario
    });
    let scenarios = scenarios
        .iter()
        .filter(|scenario| arguments.wants(scenario.name));
    if let Some(pairs) = arguments.pairs {
        let older = older_binary().context("OLDER_BINARY is not set")?;
        let mut all_hold = true;
        println!("scenario, figure: older, newer, factor by which the newer is worse");
        for scenario in scenarios {
            let (rows, hold) = alternate(scenario, [&older, binary()], pairs).await?;
            println!("{}", rows.join("\n"));
            all_hold &= hold;
        }
        return Ok(exit_code(all_hold));
    }
    let measured = if in_cluster {
        Some(start_cluster().await?)
    } else {
        None
    };
    let file = if in_cluster {
        "target/bars-cluster.json"
    } else {
        "target/bars.json"
    };
    let mut kept = keep_in(file)?;
    let mut rows = Vec::new();
    let mut all_hold = true;
    for scenario in scenarios {
        eprintln!("\n{}", scenario.name);
        let report = run(scenario, measured.as_ref(), &[])?;
        writeln!(kept, "{report}")?;
        let whole = is_whole(&report);
        all_hold &= whole;
        rows.push(format!(
            "{:6} {:8} nothing is lost",
            if whole { "holds" } else { "BROKEN" },
            scenario.name
        ));
        let bars = if in_cluster {
            scenario.in_cluster
        } else {
            scenario.bars
        };
        for bar in bars {
            let (figure, shown, measured, holds) = judge(&report, bar)?;
            all_hold &= holds || (bar::are_listed() && !matches!(bar, Size(..)));
            let verdict = if holds { "holds" } else { "MISSED" };
            rows.push(format!(
                "{verdict:6} {:8} {figure:32} {measured:>14.2}  {shown}",
                scenario.name
            ));
        }
    }
    println!("{}", rows.join("\n"));
    println!("The reports are in {file}.");
    Ok(exit_code(all_hold))
}

/// Opens a file to which reports are added.
fn keep_in(file: &str) -> Result<File> {
    let opened = File::options().create(true).append(true).open(file);
    opened.with_context(|| format!("could not open {file}"))
}

fn exit_code(all_hold: bool) -> ExitCode {
    if all_hold {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}
