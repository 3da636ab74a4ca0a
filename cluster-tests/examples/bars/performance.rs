//! The run behind docs/performance.md. It has no bars, but fails if anything is lost.
//!
//! Each report goes to [`REPORTS`] at once. The tables and the chart are made from that file alone.

mod chart;
mod machine;
mod results;
mod servers;
mod tables;

use std::fs;

use anyhow::{Context, Result, ensure};
use cluster_tests::certificate::Certificate;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::arguments::Arguments;
use crate::centrifugo::Centrifugo;
use crate::turns::{self, CPU, Load, MEMORY, P50, P99, RATE};
use Layout::{Cluster, Single, Tenth, Whole};
use Product::Dunlin;
use Transport::{Ws, Wss};
use results::Results;
use servers::Servers;

const REPORTS: &str = "target/performance.json";
/// The reports of a run of some scenarios, which leaves the page as it is.
const PARTIAL_REPORTS: &str = "target/performance-partial.json";
const PAGE: &str = "docs/performance.md";
const CHART: &str = "docs/images/performance.svg";
const BEGIN: &str = "<!-- begin: make performance -->";
const END: &str = "<!-- end: make performance -->";

const FLOOR: &str = "/floor_cpu_us_per_send";
const DELIVERIES: &str = "/deliveries_per_s";
const ACKS: &str = "/acks_per_s";
const TOTAL_MEMORY: &str = "/server_rss_bytes_loaded";

/// The gateways of the scenario `connections`. None needs more than 16,384 open files.
const GATEWAYS: usize = 8;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Product {
    Dunlin,
    Centrifugo,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Layout {
    Single,
    /// Publishers use one process, and subscribers another.
    Cluster,
    /// [`GATEWAYS`] gateways with a tenth of the connections.
    Tenth,
    /// [`GATEWAYS`] gateways with all connections.
    Whole,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Transport {
    Ws,
    Wss,
}

type Variant = (Product, Layout, Transport);

const COMPARED: &[Variant] = &[
    (Dunlin, Single, Ws),
    (Product::Centrifugo, Single, Ws),
    (Dunlin, Cluster, Ws),
    (Product::Centrifugo, Cluster, Ws),
    (Dunlin, Single, Wss),
    (Product::Centrifugo, Single, Wss),
    (Dunlin, Cluster, Wss),
    (Product::Centrifugo, Cluster, Wss),
];
const WITHOUT_TLS: &[Variant] = COMPARED.split_at(4).0;
const SPREAD: &[Variant] = &[(Dunlin, Tenth, Ws), (Dunlin, Whole, Ws)];

fn loads(clients: usize, seconds: usize) -> [Load<Variant>; 6] {
    let load = |name, variants, figures, arguments| Load {
        name,
        arguments,
        variants,
        figures,
        bars: &[],
    };
    let (tenth, half) = (clients.div_ceil(10), clients.div_ceil(2));
    let timed = format!("--seconds {seconds}");
    // Long enough for a publication to each channel, so that every connection receives one.
    let round_s = channels_of_whole(clients).div_ceil(100);
    [
        load(
            "connections",
            SPREAD,
            &[TOTAL_MEMORY, MEMORY, CPU, P50, P99],
            format!("many --followers 100 --rate 100 --seconds {round_s}"),
        ),
        load(
            "fanout",
            COMPARED,
            &[CPU, P50, P99, MEMORY],
            format!("fanout --subscribers {clients} --rate 5 {timed}"),
        ),
        load(
            "many",
            WITHOUT_TLS,
            &[CPU, P50, P99],
            format!("many --channels {tenth} --followers 10 --rate 1000 {timed}"),
        ),
        load(
            "flood",
            WITHOUT_TLS,
            &[DELIVERIES],
            format!("flood --subscribers {half} --window 16 --no-floor {timed}"),
        ),
        load(
            "recover",
            WITHOUT_TLS,
            &[RATE],
            format!("recover --connections {clients} --channels {tenth} --missed 20"),
        ),
        load(
            "publish",
            &[(Dunlin, Single, Ws), (Dunlin, Cluster, Ws)],
            &[ACKS],
            format!("publish --in-flight 64 {timed}"),
        ),
    ]
}

/// Channels of 100 subscribers: 100,000 connections if the other scenarios have 4,000.
fn channels_of_whole(clients: usize) -> usize {
    clients.div_ceil(4)
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    let centrifugo =
        Centrifugo::program().context("set CENTRIFUGO to the program of Centrifugo")?;
    let clients = arguments.clients.unwrap_or(4_000);
    let loads = loads(clients, arguments.seconds.unwrap_or(3));
    let is_complete = loads.iter().all(|load| arguments.wants(load.name));
    let file = if is_complete {
        REPORTS
    } else {
        PARTIAL_REPORTS
    };
    let machine = json!({ "machine": machine::describe(&centrifugo)? });
    fs::create_dir_all("target")?;
    write(file, &format!("{machine}\n"))?;
    let certificate = Certificate::new()?;
    let start_and_measure = async |mut bench: Command, variant| {
        let servers = Servers::start(variant, &centrifugo, &certificate).await?;
        bench.env("SSL_CERT_FILE", certificate.folder.path("tls.crt"));
        measure(bench, variant, &servers, clients).await.map(Some)
    };
    turns::run(arguments, &loads, file, start_and_measure).await?;
    if is_complete {
        return draw();
    }
    println!("{PAGE} is unchanged, because it needs all scenarios.");
    Ok(())
}

async fn measure(
    mut bench: Command,
    variant: Variant,
    servers: &Servers,
    clients: usize,
) -> Result<Value> {
    let (product, layout, _) = variant;
    let scenario = bench.as_std().get_args().nth(1);
    let scenario = scenario.context("a scenario")?.to_owned();
    bench.args(["--url", &servers.urls[0], "--pid", &servers.pids]);
    if scenario != "publish" {
        bench.arg("--protocol=centrifugo");
        match layout {
            Single => {}
            Cluster => {
                bench.args(["--subscribe-url", &servers.urls[1]]);
            }
            Tenth | Whole => {
                let divisor = if layout == Tenth { 10 } else { 1 };
                let channels = channels_of_whole(clients).div_ceil(divisor);
                bench.args(["--channels", &channels.to_string()]);
                bench.args(["--spread", &servers.urls.join(",")]);
            }
        }
    }
    let is_paced = scenario == "fanout" || scenario == "many";
    // The floor does not depend on the server, so once in each turn is enough.
    if is_paced && (product, layout) != (Dunlin, Single) {
        bench.arg("--no-floor");
    }
    let report = turns::report(&mut bench).await?;
    // A refused publication is not among the expected deliveries.
    ensure!(
        !is_paced || report["refused"] == 0,
        "publications were refused: {report}"
    );
    Ok(report)
}

/// Writes the tables and the chart from the reports of the last run.
pub(crate) fn draw() -> Result<()> {
    let read = |file| fs::read_to_string(file).with_context(|| format!("could not read {file}"));
    let (results, page) = (Results::parse(&read(REPORTS)?)?, read(PAGE)?);
    let (tables, chart) = (tables::markdown(&results)?, chart::svg(&results)?);
    let parts = page.split_once(BEGIN);
    let parts = parts.and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) = parts.with_context(|| format!("{PAGE} needs {BEGIN} and {END}"))?;
    write(CHART, &chart)?;
    write(
        PAGE,
        &format!("{before}{BEGIN}\n\n{tables}\n\n{END}{after}"),
    )?;
    println!("Wrote {PAGE} and {CHART}.");
    Ok(())
}

fn write(file: &str, text: &str) -> Result<()> {
    fs::write(file, text).with_context(|| format!("could not write {file}"))
}
