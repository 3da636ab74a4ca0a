//! The run behind docs/performance.md. It has no bars, but fails if anything is lost.
//!
//! Each report goes to [`REPORTS`] at once. The tables and the chart are made from that file alone.

mod chart;
mod machine;
mod results;
mod tables;

use std::fs;

use anyhow::{Context, Result};
use serde_json::json;

use crate::rows::{ACKS, CENTRIFUGE, CPU, DELIVERIES, MEMORY, P50, P99, RATE};
use crate::small_channels::LOADS;
use crate::turns::{self, Row};
use crate::variant::Program::Centrifugo;
use crate::variant::{CLUSTER, SERVER, Shape, Variant};
use results::Results;

const REPORTS: &str = "target/performance.json";
/// The reports of a run of some scenarios, which leaves the page as it is.
const PARTIAL_REPORTS: &str = "target/performance-partial.json";
const PAGE: &str = "docs/performance.md";
const CHART: &str = "docs/images/performance.svg";
const BEGIN: &str = "<!-- begin: make performance -->";
const END: &str = "<!-- end: make performance -->";

const FLOOR: &str = "/floor_cpu_us_per_send";
const TOTAL_MEMORY: &str = "/server_rss_bytes_loaded";

/// The columns of the tables.
const COMPARED: [Variant; 4] = [
    SERVER,
    SERVER.by(Centrifugo),
    CLUSTER,
    CLUSTER.by(Centrifugo),
];
const SPREAD: Variant = Variant::of(Shape::Spread);
/// The rows with [`SPREAD`]. The first has a tenth of the connections.
const SIZES: [&str; 2] = ["fewer-connections", "connections"];

pub(crate) fn rows(clients: usize, seconds: usize) -> Vec<Row> {
    let row = |name, arguments: String, variants: &[Variant]| {
        Row::bench(name, format!("{arguments} --protocol=centrifugo"), variants).config(CENTRIFUGE)
    };
    let (tenth, half) = (clients.div_ceil(10), clients.div_ceil(2));
    let timed = format!("--seconds {seconds}");
    // Channels of 100 subscribers: 100,000 connections if the other rows have 4,000.
    let channels = clients.div_ceil(4);
    let spread = |name, used: usize| {
        // Long enough for a publication to each channel, so that every connection receives one.
        let round = format!("--rate 100 --seconds {} --no-floor", channels.div_ceil(100));
        row(
            name,
            format!("many --channels {used} --followers 100 {round}"),
            &[SPREAD],
        )
        .shows(&[TOTAL_MEMORY, MEMORY, CPU, P50, P99])
    };
    let fanout = format!("fanout --subscribers {clients} --rate 5 {timed}");
    let many = format!("many --channels {tenth} --followers 10 --rate 1000 {timed}");
    let flood = format!("flood --subscribers {half} --window 16 --no-floor {timed}");
    let recover = format!("recover --connections {clients} --channels {tenth} --missed 20");
    let publish = format!("publish --in-flight 64 {timed}");
    let mut rows = vec![
        spread(SIZES[0], channels.div_ceil(10)),
        spread(SIZES[1], channels),
        row(
            "fanout",
            fanout,
            &[COMPARED, COMPARED.map(Variant::tls)].concat(),
        )
        .shows(&[CPU, P50, P99, MEMORY]),
        row("many", many, &COMPARED).shows(&[CPU, P50, P99]),
        row("flood", flood, &COMPARED).shows(&[DELIVERIES]),
        row("recover", recover, &COMPARED).shows(&[RATE]),
        Row::bench("publish", publish, &[SERVER, CLUSTER])
            .config(CENTRIFUGE)
            .shows(&[ACKS]),
    ];
    rows.extend(LOADS.iter().map(|load| load.row(seconds)));
    rows
}

pub(crate) async fn run(rows: &[Row], runs: usize, is_complete: bool) -> Result<bool> {
    let centrifugo = Centrifugo.path();
    let centrifugo = centrifugo.context("set CENTRIFUGO to the program of Centrifugo")?;
    let file = if is_complete {
        REPORTS
    } else {
        PARTIAL_REPORTS
    };
    let machine = json!({ "machine": machine::describe(&centrifugo)? });
    write(file, &format!("{machine}\n"))?;
    let all_hold = turns::run(rows, runs, file).await?;
    if is_complete {
        draw()?;
    } else {
        println!("{PAGE} is unchanged, because it needs all scenarios.");
    }
    Ok(all_hold)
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
