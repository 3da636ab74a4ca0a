//! `dunlin bench history`: the time of a request for a page. It reads one page at a time, from
//! random places of one history.

use std::time::Instant;

use anyhow::ensure;
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use hdrhistogram::Histogram;
use hyper::{Method, StatusCode};
use proto::position::{Offset, Position};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::crowd::channel;
use super::pace;
use super::process::now_ns;
use super::report::Report;
use super::setup::{ServerOptions, Setup};
use crate::client::problem;
use crate::random::Random;

#[derive(Debug, Clone, Args)]
pub(crate) struct Options {
    /// Publications of 128 bytes in the history. The namespace of `bench-*` must keep them all.
    #[arg(long, default_value_t = 200)]
    publications: u32,
    /// Publications in a page.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    limit: u32,
    /// Number of pages to read.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..))]
    pages: u32,
    #[command(flatten)]
    server: ServerOptions,
}

#[derive(Deserialize)]
struct Page {
    position: String,
    gap: Option<IgnoredAny>,
    publications: Vec<IgnoredAny>,
}

pub(super) fn run(options: &Options) -> Result<Report, Failure> {
    if options.limit > options.publications {
        return Err(Exit::Usage.because("--limit must be at most --publications"));
    }
    let setup = options.server.setup_for_pusher("history")?;
    measure(options, &setup).map_err(|error| Exit::Unavailable.with(error))
}

fn measure(options: &Options, setup: &Setup) -> anyhow::Result<Report> {
    let run = now_ns().to_string();
    pace::fill(setup, &run, 1, options.publications)?;
    let before = setup.usage()?;
    let times = pace::block_on(read_pages(options, setup, &channel(&run, 0)))?;
    let usage = before.zip(setup.usage()?);

    let mut report = Report::new("history");
    report.count(
        "publications",
        "publications in the history",
        options.publications.into(),
    );
    report.count("limit", "  in a page", options.limit.into());
    report.count("pages", "pages", times.len());
    report.latency(
        "latency_us.p50",
        "latency p50",
        times.value_at_quantile(0.5),
    );
    report.latency(
        "latency_us.p99",
        "latency p99",
        times.value_at_quantile(0.99),
    );
    report.latency("latency_us.max", "latency max", times.max());
    let cpu =
        usage.map(|(before, after)| after.cpu_since(&before) * 1e6 / f64::from(options.pages));
    report.figure("server_cpu_us_per_page", "server CPU per page", cpu, "us");
    let grown = usage.map(|(before, after)| after.rss_bytes as f64 - before.rss_bytes as f64);
    report.bytes(
        "server_rss_bytes_grown",
        "server RSS grown by reading",
        grown,
    );
    Ok(report)
}

/// Returns the microseconds of each request.
async fn read_pages(
    options: &Options,
    setup: &Setup,
    channel: &str,
) -> anyhow::Result<Histogram<u64>> {
    let mut connection = setup.subscribe_at.connect().await?;
    let path = format!("channels/{channel}/history");
    let mut read = async |query: &str| {
        let began = Instant::now();
        let (status, body) = connection
            .signed(&setup.app, Method::GET, &path, query)
            .await?;
        let time = began.elapsed();
        ensure!(
            status == StatusCode::OK,
            "the server refused a page: {}",
            problem(status, &body)
        );
        Ok((serde_json::from_str::<Page>(&body)?, time))
    };
    let head: Position = read("limit=0").await?.0.position.parse()?;
    let (mut random, mut times) = (Random::new(1, 0), Histogram::new(3)?);
    let (limit, places) = (options.limit, options.publications - options.limit + 1);
    for _ in 0..options.pages {
        let offset = Offset(random.below(places as usize) as u64);
        let after = Position { offset, ..head };
        let (page, time) = read(&format!("after={after}&limit={limit}")).await?;
        ensure!(
            page.gap.is_none() && page.publications.len() == limit as usize,
            "the history lacks publications after {after}; raise history_publications and history_bytes for bench-*, or lower --publications"
        );
        times.record(time.as_micros() as u64)?;
    }
    Ok(times)
}
