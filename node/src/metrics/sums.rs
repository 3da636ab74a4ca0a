//! One series for all shards of a node, for `metrics_sum_shards`.

use prometheus::proto::{Counter, Gauge, LabelPair, Metric, MetricFamily, MetricType, Summary};

/// Replaces the series of a family by their sum, with the label `shard="all"`.
pub(super) fn add_up(family: &mut MetricFamily) {
    let total = |value: fn(&Metric) -> f64| family.get_metric().iter().map(value).sum::<f64>();
    let mut label = LabelPair::default();
    label.set_name("shard".into());
    label.set_value("all".into());
    let mut sum = Metric::from_label(vec![label]);
    match family.get_field_type() {
        MetricType::COUNTER => {
            let mut counter = Counter::default();
            counter.set_value(total(|series| series.get_counter().get_value()));
            sum.set_counter(counter);
        }
        MetricType::GAUGE => {
            let mut gauge = Gauge::default();
            gauge.set_value(total(|series| series.get_gauge().get_value()));
            sum.set_gauge(gauge);
        }
        // Shards have no histograms.
        _ => {
            let mut summary = Summary::default();
            summary.set_sample_count(total(|series| series.get_summary().sample_count() as f64) as u64);
            summary.set_sample_sum(total(|series| series.get_summary().sample_sum()));
            sum.set_summary(summary);
        }
    }
    family.set_metric(vec![sum]);
}
