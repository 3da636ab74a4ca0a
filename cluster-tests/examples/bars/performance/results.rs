//! The reports of a run, and their medians. Pure.

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{COMPARED, TOTAL_MEMORY};
use crate::rows::{MEMORY, P50, P99};
use crate::turns::{label, median};
use crate::variant::Variant;

pub(super) struct Results {
    pub(super) machine: String,
    reports: Vec<Value>,
}

impl Results {
    /// The first line describes the machine, and each other line is a report.
    pub(super) fn parse(text: &str) -> Result<Self> {
        let mut lines = text.lines().map(serde_json::from_str::<Value>);
        let first = lines.next().context("there are no reports")??;
        let machine = first["machine"]
            .as_str()
            .context("the reports name no machine")?;
        Ok(Self {
            machine: machine.to_owned(),
            reports: lines.collect::<Result<_, _>>()?,
        })
    }

    fn of(&self, load: &str, variant: Variant) -> impl Iterator<Item = &Value> {
        let label = label(load, variant);
        self.reports
            .iter()
            .filter(move |report| report["variant"] == label)
    }

    /// How often each variant ran.
    pub(super) fn runs(&self) -> usize {
        self.of("fanout", COMPARED[0]).count()
    }

    /// Latencies are in ms, memory per connection in KiB, and total memory in MiB.
    pub(super) fn median(&self, load: &str, variant: Variant, figure: &str) -> Result<f64> {
        let values = self
            .of(load, variant)
            .filter_map(|report| report.pointer(figure)?.as_f64());
        let values: Vec<f64> = values.collect();
        ensure!(
            !values.is_empty() && values.len() == self.runs(),
            "a run of {load} {variant} lacks {figure}: it was interrupted, or too short"
        );
        let unit = match figure {
            P50 | P99 => 1_000.0,
            MEMORY => 1_024.0,
            TOTAL_MEMORY => 1_048_576.0,
            _ => 1.0,
        };
        Ok(median(values) / unit)
    }
}

/// A measured figure, with at most three significant digits and one decimal.
pub(super) fn rounded(figure: f64) -> String {
    if figure < 99.95 {
        return format!("{figure:.1}");
    }
    let step = 10_f64.powf(figure.log10().floor() - 2.0);
    with_commas((figure / step).round() * step)
}

/// A whole number that is not negative.
pub(super) fn with_commas(number: f64) -> String {
    let mut text = format!("{number:.0}");
    for place in (1..text.len().saturating_sub(2)).rev().step_by(3) {
        text.insert(place, ',');
    }
    text
}
