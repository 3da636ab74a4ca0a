//! The variants of a row run in turns, each time with new servers. Bars apply to their medians.
//!
//! In a comparison, the *noise* is the usual factor between two runs of one program. A median may be
//! worse by 5%, or by the noise if that is more. `NOISY` marks a worse median within a noise of over
//! 20%; use more runs then.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Write;

use anyhow::{Context, Result};
use cluster_tests::bar;
use serde_json::Value;

use crate::loads::Load;
use crate::rows::MORE_IS_BETTER;
use crate::servers::Servers;
use crate::variant::{Program, Variant};

/// How much worse a median may be than that of the earlier version, if the noise is less.
const WORSE_MAX: f64 = 1.05;
/// If runs differ by more, a worse median within that noise is reported as unclear.
const NOISE_MAX: f64 = 1.2;

/// The limit of a figure of one variant.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Limit {
    Most(f64),
    Least(f64),
    /// At most this much on any machine, however slow. `make soak` fails above it too.
    Size(f64),
    /// At most this factor of the figure of another variant.
    Times(f64, Variant),
    /// At least this factor of the figure of another variant.
    LeastTimes(f64, Variant),
    /// At most this amount above the figure of another variant.
    Above(f64, Variant),
    /// Worse than another variant by at most [`WORSE_MAX`], or by as much as two runs differ.
    NoWorse(Variant),
}

pub(crate) struct Row {
    pub(crate) name: &'static str,
    pub(crate) load: Load,
    /// The configuration file of Dunlin.
    pub(crate) config: &'static str,
    pub(crate) variants: Vec<Variant>,
    /// JSON pointers into the reports.
    pub(crate) figures: Vec<&'static str>,
    pub(crate) bars: Vec<(&'static str, Variant, Limit)>,
}

impl Row {
    /// Each variant of this version gets one of the earlier version, which replaces its bars.
    pub(crate) fn compare_with_older(&mut self) {
        self.variants.retain(|own| own.program == Program::Dunlin);
        self.bars.clear();
        for own in std::mem::take(&mut self.variants) {
            let older = own.by(Program::Older);
            self.variants.extend([older, own]);
            let bar = |figure: &&'static str| (*figure, own, Limit::NoWorse(older));
            self.bars.extend(self.figures.iter().map(bar));
        }
    }
}

/// The value of a figure of a variant in each run.
type Values = BTreeMap<(&'static str, Variant), Vec<f64>>;

/// Prints the figures and the bars, and adds the reports to a file. Returns whether all measured
/// bars hold. A variant without its program is left out.
pub(crate) async fn run(rows: &[Row], runs: usize, file: &str) -> Result<bool> {
    let kept = File::options().create(true).append(true).open(file);
    let mut kept = kept.with_context(|| format!("could not open {file}"))?;
    let mut failed = Vec::new();
    for row in rows {
        println!("\n{}: {}", row.name, row.load);
        let (mut values, mut variants) = (Values::new(), row.variants.clone());
        variants.retain(|variant| variant.program.path().is_some());
        for run in 1..=runs {
            for &variant in &variants {
                let label = label(row.name, variant);
                eprintln!("  run {run} of {runs}: {variant}");
                let measure = async {
                    let mut servers = Servers::start(variant, row.config).await?;
                    row.load.measure(&mut servers).await
                };
                let mut report = measure.await.context(label.clone())?;
                report["variant"] = label.into();
                writeln!(kept, "{report}")?;
                for figure in &row.figures {
                    // Centrifugo has no figures about owners and nodes.
                    if variant.program == Program::Centrifugo && report.pointer(figure).is_none() {
                        continue;
                    }
                    let runs = values.entry((*figure, variant)).or_default();
                    runs.push(number(&report, figure)?);
                }
            }
            // So that no variant always runs first.
            variants.reverse();
        }
        for ((figure, variant), runs) in &values {
            let median = median(runs.iter().copied());
            println!("  {figure:33} {variant:36} {median:>12.2}  {runs:.2?}");
        }
        for &(figure, variant, limit) in &row.bars {
            if !row.variants.contains(&variant) {
                println!("  NOT MEASURED {figure}: {variant} has another shape");
            } else if !judge(&values, figure, variant, limit)? {
                failed.push(format!("{} {figure}", label(row.name, variant)));
            }
        }
    }
    println!("\nThe reports are in {file}.");
    for bar in &failed {
        println!("This bar fails the run: {bar}");
    }
    Ok(failed.is_empty())
}

/// The member `variant` of a kept report.
pub(crate) fn label(row: &str, variant: Variant) -> String {
    format!("{row}: {variant}")
}

fn number(report: &Value, figure: &str) -> Result<f64> {
    let number = report.pointer(figure).and_then(Value::as_f64);
    number.with_context(|| format!("{figure} was not measured: {report}"))
}

pub(crate) fn median(figures: impl IntoIterator<Item = f64>) -> f64 {
    let mut sorted: Vec<f64> = figures.into_iter().collect();
    sorted.sort_by(f64::total_cmp);
    f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
}

/// Prints the verdict on a bar. Returns false if it is missed, and must fail the run.
fn judge(values: &Values, figure: &'static str, variant: Variant, limit: Limit) -> Result<bool> {
    use Limit::{Above, Least, LeastTimes, Most, NoWorse, Size, Times};

    let runs = values.get(&(figure, variant));
    let runs = runs.with_context(|| format!("{figure} has a bar, but is no figure of the row"))?;
    let (what, other) = match limit {
        Most(_) | Least(_) | Size(_) => (variant.to_string(), variant),
        Above(_, other) => (format!("{variant} - {other}"), other),
        Times(_, other) | LeastTimes(_, other) | NoWorse(other) => {
            (format!("{variant} / {other}"), other)
        }
    };
    let Some(other_runs) = values.get(&(figure, other)) else {
        let reason = match other.program {
            Program::Centrifugo => "set CENTRIFUGO",
            Program::Older => "set OLDER_BINARY",
            Program::Dunlin => "one of them has another shape",
        };
        println!("  NOT MEASURED {figure}: {what}; {reason}");
        return Ok(true);
    };
    let [own, other] = [runs, other_runs].map(|runs| median(runs.iter().copied()));
    let (measured, bar, is_least) = match limit {
        Most(bar) | Size(bar) => (own, bar, false),
        Least(bar) => (own, bar, true),
        Times(bar, _) => (own / other, bar, false),
        LeastTimes(bar, _) => (own / other, bar, true),
        Above(bar, _) => (own - other, bar, false),
        NoWorse(_) => {
            let pairs = runs.windows(2).chain(other_runs.windows(2));
            let noise = median(pairs.map(|two| ratio(two[0], two[1]).max(ratio(two[1], two[0]))));
            match MORE_IS_BETTER.contains(&figure) {
                true => (ratio(own, other), noise.max(WORSE_MAX).recip(), true),
                false => (ratio(own, other), noise.max(WORSE_MAX), false),
            }
        }
    };
    let (holds, side) = match is_least {
        true => (measured >= bar, "least"),
        false => (measured <= bar, "most"),
    };
    let worse = |ratio: f64| if is_least { ratio.recip() } else { ratio };
    let is_noisy = worse(bar) > NOISE_MAX && worse(measured) > WORSE_MAX;
    let verdict = match limit {
        _ if !holds => "MISSED",
        NoWorse(_) if is_noisy => "NOISY",
        _ => "holds",
    };
    println!("  {verdict:6} {figure}: {what} = {measured:.3} (at {side} {bar:.3})");
    Ok(holds || (bar::are_listed() && !matches!(limit, Size(_))))
}

/// Memory can shrink, so a figure below zero counts as zero. Two zeros are equal.
fn ratio(one: f64, other: f64) -> f64 {
    let (one, other) = (one.max(0.0), other.max(0.0));
    if one == other { 1.0 } else { one / other }
}
