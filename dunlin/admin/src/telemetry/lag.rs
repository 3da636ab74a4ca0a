//! The scheduling delay of tokio runtimes. This module measures the main runtime of
//! the process, and a gateway measures its worker threads. The percentiles cover both.

use std::collections::HashMap;

use admin_core::stats::meter::Window;
use prometheus::proto::{Gauge, Metric, MetricFamily, MetricType};
use prometheus::{HistogramOpts, HistogramVec, Registry};
use proto::time::Timestamp;
use runtime::lag::{self, BUCKETS, METRIC, Probe};

/// The histogram with all measurements.
pub(super) const NAME: &str = METRIC.0;

const PERCENTILES: [(u32, f64); 3] = [(50, 0.5), (90, 0.9), (99, 0.99)];

/// Measures the current runtime, if there is one.
pub(super) fn watch(registry: &Registry) -> Result<Option<Probe>, prometheus::Error> {
    let opts = HistogramOpts::new(NAME, METRIC.1).buckets(BUCKETS.into());
    let lag = HistogramVec::new(opts, &["runtime"])?;
    registry.register(Box::new(lag.clone()))?;
    let lag = lag.with_label_values(&["main"]);
    let Ok(runtime) = tokio::runtime::Handle::try_current() else {
        return Ok(None);
    };
    let probe = lag::watch(runtime, move |waited| lag.observe(waited.as_secs_f64()));
    let warn = |error: &std::io::Error| {
        tracing::warn!(%error, "could not start the thread that measures runtime lag");
    };
    Ok(probe.inspect_err(warn).ok())
}

/// Percentiles of the measurements since the last scrape that is ten seconds old. So two scrapers
/// do not take the measurements from each other.
#[derive(Debug, Default)]
pub(super) struct Percentiles {
    of: HashMap<String, Scrapes>,
}

/// The cumulative bucket counts of one runtime at earlier scrapes.
#[derive(Debug)]
struct Scrapes(Window<Vec<u64>>);

impl Percentiles {
    /// A gauge for each percentile and runtime.
    pub(super) fn families(&mut self, now: Timestamp, lag: &MetricFamily) -> Vec<MetricFamily> {
        let mut families = PERCENTILES.map(|(percent, _)| {
            let mut family = MetricFamily::default();
            family.set_name(format!("dunlin_runtime_lag_p{percent}_seconds"));
            family.set_help(format!(
                "The {percent}th percentile of `{NAME}` since the last scrape, and at least over \
                 10 s."
            ));
            family.set_field_type(MetricType::GAUGE);
            family
        });
        for metric in lag.get_metric() {
            let labels = metric.get_label();
            let runtime = labels.iter().find(|label| label.name() == "runtime");
            let runtime = runtime.map(|label| label.value()).unwrap_or_default();
            let scrapes = self.of.entry(runtime.to_owned()).or_default();
            let buckets = metric.get_histogram().get_bucket();
            let bounds: Vec<f64> = buckets.iter().map(|bucket| bucket.upper_bound()).collect();
            let mut counts: Vec<u64> = buckets
                .iter()
                .map(|bucket| bucket.cumulative_count())
                .collect();
            // The last count includes values above the last bound.
            counts.push(metric.get_histogram().get_sample_count());
            let shown = scrapes.next(now, &bounds, counts);
            for (family, shown) in families.iter_mut().zip(shown) {
                let mut gauge = Gauge::default();
                gauge.set_value(shown);
                let mut metric = Metric::from_label(labels.to_vec());
                metric.set_gauge(gauge);
                family.mut_metric().push(metric);
            }
        }
        families.into()
    }
}

impl Default for Scrapes {
    /// The first scrape covers the time since the start.
    fn default() -> Self {
        let mut window = Window::default();
        window.add(Timestamp(0), Vec::new());
        Self(window)
    }
}

impl Scrapes {
    fn next(&mut self, now: Timestamp, bounds: &[f64], mut counts: Vec<u64>) -> [f64; 3] {
        let (before, _) = self.0.add(now, counts.clone());
        for (count, before) in counts.iter_mut().zip(before) {
            *count = count.saturating_sub(*before);
        }
        PERCENTILES.map(|(_, quantile)| value_at(quantile, bounds, &counts).unwrap_or(0.0))
    }
}

/// The quantile of a histogram, assuming that values are evenly distributed in each
/// bucket; at most the last bound. `counts` is cumulative and has one entry more than
/// `bounds`.
fn value_at(quantile: f64, bounds: &[f64], counts: &[u64]) -> Option<f64> {
    let all = *counts.last()?;
    if all == 0 {
        return None;
    }
    let rank = quantile * all as f64;
    let bucket = counts.iter().position(|count| *count as f64 >= rank)?;
    let Some(upper) = bounds.get(bucket) else {
        return bounds.last().copied();
    };
    let (lower, below) = match bucket.checked_sub(1) {
        Some(before) => (bounds[before], counts[before]),
        None => (0.0, 0),
    };
    let part = (rank - below as f64) / (counts[bucket] - below) as f64;
    Some(lower + (upper - lower) * part)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_lie_evenly_in_their_buckets() {
        let bounds = [1.0, 2.0, 4.0];
        let at = |quantile, counts: [u64; 4]| value_at(quantile, &bounds, &counts);
        assert_eq!(at(0.5, [0, 0, 0, 0]), None);
        assert_eq!(at(0.5, [10, 10, 10, 10]), Some(0.5));
        assert_eq!(at(0.9, [0, 10, 10, 10]), Some(1.9));
        assert_eq!(at(0.5, [2, 4, 8, 8]), Some(2.0));
        assert_eq!(at(0.75, [2, 4, 8, 8]), Some(3.0));
        assert_eq!(at(0.99, [1, 1, 1, 2]), Some(4.0), "beyond the last bound");
    }

    #[test]
    fn percentiles_cover_the_time_since_a_scrape_that_is_old_enough() {
        let mut scrapes = Scrapes::default();
        let mut median = |second: u64, counts: [u64; 3]| {
            scrapes.next(Timestamp(second * 1_000), &[1.0, 2.0], counts.into())[0]
        };
        assert_eq!(median(30, [10, 10, 10]), 0.5);
        assert_eq!(median(60, [10, 20, 20]), 1.5);
        assert_eq!(median(61, [10, 20, 20]), 1.5, "for a second scraper");
        assert_eq!(median(90, [20, 30, 30]), 0.5);
    }
}
