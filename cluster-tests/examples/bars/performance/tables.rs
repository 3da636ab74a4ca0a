//! The generated part of the page. Pure.

use anyhow::Result;

use super::results::{Results, rounded, with_commas};
use super::{COMPARED, FLOOR, SIZES, SPREAD, TOTAL_MEMORY};
use crate::rows::{ACKS, CPU, DELIVERIES, MEMORY, P50, P99, RATE};
use crate::small_channels::{LOADS, VARIANTS};
use crate::variant::{Program, SERVER, Variant};

const HEAD: &str = "| | floor | Dunlin, one process | Centrifugo, one process | Dunlin, cluster | Centrifugo, cluster |\n|---|--:|--:|--:|--:|--:|";
/// The figures of the large channel, in the table and in the chart.
pub(super) const FIGURES: [(&str, &str); 4] = [
    ("CPU per delivery, µs", CPU),
    ("latency p50, ms", P50),
    ("latency p99, ms", P99),
    ("memory per idle connection, KiB", MEMORY),
];
/// With whether they have TLS.
pub(super) const SCHEMES: [(&str, bool); 2] = [("ws://", false), ("wss://", true)];

pub(super) fn markdown(results: &Results) -> Result<String> {
    let introduction = format!(
        "{} Each figure is the median of {} runs.\n\n![CPU, latency and memory with one large channel, as in the first table](images/performance.svg)",
        results.machine,
        results.runs()
    );
    Ok([
        introduction,
        large_channel(results)?,
        small_channels(results)?,
        other_loads(results)?,
        connections(results)?,
    ]
    .join("\n\n"))
}

/// A parameter of a load, as its reports state it.
pub(super) fn parameter(results: &Results, load: &str, name: &str) -> Result<String> {
    results.median(load, SERVER, name).map(with_commas)
}

fn row(results: &Results, title: &str, load: &str, has_tls: bool, figure: &str) -> Result<String> {
    let cell = |is_measured, variant, figure| {
        let median = || results.median(load, Variant { has_tls, ..variant }, figure);
        match is_measured {
            true => median().map(rounded),
            false => Ok(String::new()),
        }
    };
    let mut cells = vec![cell(figure == CPU, SERVER, FLOOR)?];
    for variant in COMPARED {
        let is_measured = variant.program == Program::Dunlin || figure != ACKS;
        cells.push(cell(is_measured, variant, figure)?);
    }
    Ok(format!("\n| {title} | {} |", cells.join(" | ")))
}

fn large_channel(results: &Results) -> Result<String> {
    let mut text = format!(
        "### One large channel\n\n{} subscribers receive {} publications a second, for {} seconds.\n\n{HEAD}",
        parameter(results, "fanout", "/subscribers")?,
        parameter(results, "fanout", "/rate")?,
        parameter(results, "fanout", "/seconds")?,
    );
    for (scheme, has_tls) in SCHEMES {
        for (title, figure) in FIGURES {
            text += &row(
                results,
                &format!("`{scheme}` {title}"),
                "fanout",
                has_tls,
                figure,
            )?;
        }
    }
    Ok(text)
}

fn small_channels(results: &Results) -> Result<String> {
    let mut text = "### Many small channels in a cluster\n\nThe CPU time of all servers, without TLS. Paced publications arrive at random.\n\n| | Dunlin | Centrifugo, Redis with a replica | Centrifugo, one Redis |\n|---|--:|--:|--:|".to_owned();
    for load in &LOADS {
        let latency = load.is_paced().then_some(("their latency p50, ms", P50));
        for (title, figure) in [(load.title, load.figure)].into_iter().chain(latency) {
            text += &format!("\n| {title} |");
            for variant in VARIANTS {
                text += &format!(
                    " {} |",
                    rounded(results.median(load.name, variant, figure)?)
                );
            }
        }
    }
    Ok(text)
}

fn other_loads(results: &Results) -> Result<String> {
    let mut text = format!(
        "### Other loads, without TLS\n\n\
        - `many`: {} subscribers in {} channels, with {} publications a second in total.\n\
        - `flood`: {} subscribers of one channel, with {} publications in flight.\n\
        - `recover`: {} clients reconnect, and recover {} publications each.\n\
        - `publish`: {} concurrent requests to Pusher's HTTP API, without subscribers.\n\n{HEAD}",
        parameter(results, "many", "/subscribers")?,
        parameter(results, "many", "/channels")?,
        parameter(results, "many", "/rate")?,
        parameter(results, "flood", "/subscribers")?,
        parameter(results, "flood", "/window")?,
        parameter(results, "recover", "/connections")?,
        parameter(results, "recover", "/missed")?,
        parameter(results, "publish", "/in_flight")?,
    );
    let [cpu, p50, p99, _] = FIGURES;
    for (load, (title, figure)) in [
        ("many", cpu),
        ("many", p50),
        ("many", p99),
        ("many", ("deliveries/s", DELIVERIES)),
        ("flood", ("deliveries/s", DELIVERIES)),
        ("recover", ("clients/s", RATE)),
        ("publish", ("acknowledgements/s", ACKS)),
    ] {
        text += &row(results, &format!("`{load}`: {title}"), load, false, figure)?;
    }
    Ok(text)
}

fn connections(results: &Results) -> Result<String> {
    let of = |size, figure| results.median(size, SPREAD, figure);
    let mut text = format!(
        "### Many connections\n\nA cluster with {} gateways serves `ws://`. Each channel has {} subscribers, spread over the gateways. Both sizes get {} publications a second in total, and every connection receives at least one.\n\n| connections | {} | memory of all servers, MiB | deliveries/s |\n|--:|--:|--:|--:|--:|--:|--:|",
        SPREAD.shape.gateways(),
        of(SIZES[0], "/subscribers")? / of(SIZES[0], "/channels")?,
        of(SIZES[0], "/rate")?,
        FIGURES.map(|(title, _)| title).join(" | "),
    );
    for size in SIZES {
        text += &format!("\n| {} |", with_commas(of(size, "/subscribers")?));
        for figure in FIGURES
            .map(|(_, figure)| figure)
            .into_iter()
            .chain([TOTAL_MEMORY, DELIVERIES])
        {
            text += &format!(" {} |", rounded(of(size, figure)?));
        }
    }
    Ok(text)
}
