//! Metrics of HTTP requests, and of publishes by backends.

use prometheus::{HistogramOpts, HistogramVec, IntCounterVec};

use super::Registrar;

#[derive(Debug)]
pub(crate) struct RequestMetrics {
    pub(crate) total: IntCounterVec,
    pub(crate) duration: HistogramVec,
    pub(crate) publishes: IntCounterVec,
}

impl RequestMetrics {
    pub(super) fn register(registrar: &Registrar<'_>) -> prometheus::Result<Self> {
        Ok(Self {
            total: registrar.counters(
                "dunlin_http_requests_total",
                "HTTP requests, by route, method and status code.",
                &["route", "method", "code"],
            )?,
            duration: registrar.add(HistogramVec::new(
                HistogramOpts::new(
                    "dunlin_http_request_duration_seconds",
                    "How long HTTP requests took, by route.",
                )
                .buckets(vec![
                    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 1.0, 5.0,
                ]),
                &["route"],
            )?)?,
            publishes: registrar.counters(
                "dunlin_publishes_total",
                "Requests to publish, by source and result.",
                &["source", "result"],
            )?,
        })
    }

    pub(crate) fn count_publish(&self, source: &str, is_ok: bool) {
        let result = if is_ok { "ok" } else { "failed" };
        self.publishes.with_label_values(&[source, result]).inc();
    }
}
