//! Bars that are ratios between variants of a load. The variants run in turns, each time with a
//! new server, and their medians are compared.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io::Write;

use anyhow::{Context, Result, ensure};
use cluster_tests::process::command;
use serde_json::Value;
use tokio::process::Command;

use crate::arguments::Arguments;
use crate::{is_whole, keep_in, median};

pub(crate) const CPU: &str = "/server_cpu_us_per_delivery";
pub(crate) const CPU_PER_CLIENT: &str = "/server_cpu_us_per_connection";
pub(crate) const MEMORY: &str = "/server_rss_bytes_per_connection";
pub(crate) const P50: &str = "/latency_us/p50";
pub(crate) const P99: &str = "/latency_us/p99";
pub(crate) const RATE: &str = "/reconnected_per_s";

/// The limit of a figure of one variant.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Limit<V> {
    Most(f64),
    /// At most this factor of the figure of another variant.
    Times(f64, V),
    /// At least this factor of the figure of another variant.
    LeastTimes(f64, V),
    /// At most this amount above the figure of another variant.
    Above(f64, V),
}

pub(crate) struct Load<V: 'static> {
    pub(crate) name: &'static str,
    /// The arguments of `dunlin bench`.
    pub(crate) arguments: String,
    pub(crate) variants: &'static [V],
    pub(crate) figures: &'static [&'static str],
    pub(crate) bars: &'static [(&'static str, V, Limit<V>)],
}

/// Prints the figures and the bars, and returns whether all measured bars hold. `measure` runs the
/// command of a load against a variant, and returns `None` if it lacks the program.
pub(crate) async fn run<V: Copy + Ord + Debug>(
    arguments: &Arguments,
    loads: &[Load<V>],
    file: &str,
    measure: impl AsyncFn(Command, V) -> Result<Option<Value>>,
) -> Result<bool> {
    arguments.check_names(&Vec::from_iter(loads.iter().map(|load| load.name)))?;
    let (mut kept, mut all_hold) = (keep_in(file)?, true);
    for load in loads.iter().filter(|load| arguments.wants(load.name)) {
        println!("\n{}: dunlin bench {}", load.name, load.arguments);
        let mut reports = BTreeMap::<V, Vec<Value>>::new();
        let mut variants = load.variants.to_vec();
        for _ in 0..arguments.runs.unwrap_or(5) {
            for variant in &variants {
                let bench = command(["bench"].into_iter().chain(load.arguments.split(' ')));
                let measured = measure(bench, *variant).await;
                let Some(mut report) = measured.with_context(|| format!("{variant:?}"))? else {
                    continue;
                };
                report["variant"] = label(load.name, variant).into();
                writeln!(kept, "{report}")?;
                reports.entry(*variant).or_default().push(report);
            }
            // So that no variant always runs first.
            variants.reverse();
        }
        all_hold &= judge(load, &reports)?;
    }
    println!("\nThe reports are in {file}.");
    Ok(all_hold)
}

/// The member `variant` of a kept report.
pub(crate) fn label(load: &str, variant: impl Debug) -> String {
    format!("{load} {variant:?}")
}

/// Runs `dunlin bench`, and returns its report.
pub(crate) async fn report(bench: &mut Command) -> Result<Value> {
    let ended = bench.output().await?;
    ensure!(
        ended.status.success(),
        "{}",
        String::from_utf8_lossy(&ended.stderr)
    );
    let report: Value = serde_json::from_slice(&ended.stdout).context("the report")?;
    ensure!(is_whole(&report), "something was lost: {report}");
    let is_timed = report["latency_us"]["max"] != 0;
    ensure!(is_timed, "the run was too short for a latency: {report}");
    Ok(report)
}

fn judge<V: Copy + Ord + Debug>(load: &Load<V>, reports: &BTreeMap<V, Vec<Value>>) -> Result<bool> {
    let mut medians = BTreeMap::new();
    for figure in load.figures {
        println!("  {figure}: median, and each run");
        for (variant, reports) in reports {
            let values = reports
                .iter()
                .map(|report| report.pointer(figure)?.as_f64());
            let values: Option<Vec<f64>> = values.collect();
            let values = values.with_context(|| format!("{figure} was not measured"))?;
            let median = median(values.iter().copied());
            println!(
                "    {:26} {median:>10.2}  {values:.1?}",
                format!("{variant:?}")
            );
            medians.insert((*figure, *variant), median);
        }
    }
    let mut all_hold = true;
    for (figure, variant, limit) in load.bars {
        let of = |variant| medians.get(&(*figure, variant));
        let own = medians[&(*figure, *variant)];
        let (what, measured, bar) = match *limit {
            Limit::Most(bar) => (String::new(), Some(own), bar),
            Limit::Times(bar, other) | Limit::LeastTimes(bar, other) => {
                (format!(" / {other:?}"), of(other).map(|by| own / by), bar)
            }
            Limit::Above(bar, other) => {
                (format!(" - {other:?}"), of(other).map(|by| own - by), bar)
            }
        };
        let what = format!("{figure}: {variant:?}{what}");
        let Some(measured) = measured else {
            println!("  NOT MEASURED {what}; set CENTRIFUGO or OLDER_BINARY");
            continue;
        };
        let (holds, side) = match limit {
            Limit::LeastTimes(..) => (measured >= bar, "least"),
            _ => (measured <= bar, "most"),
        };
        all_hold &= holds;
        let verdict = if holds { "holds" } else { "MISSED" };
        println!("  {verdict:6} {what} = {measured:.3} (at {side} {bar})");
    }
    Ok(all_hold)
}
