//! Metrics of the way of publications from the workers to the sockets.

use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntGauge};
use runtime::lag;

use super::Registrar;

#[derive(Debug)]
pub(crate) struct DeliveryMetrics {
    pub(crate) delivered: IntCounter,
    pub(crate) client_gone: IntCounter,
    pub(crate) slow_dropped: IntCounter,
    pub(crate) slow_disconnected: IntCounter,
    pub(crate) slow_gap: IntCounter,
    pub(crate) outbox_bytes: IntGauge,
    pub(crate) skipped_closing: IntCounter,
    pub(crate) skipped_backpressure: IntCounter,
    pub(crate) e2e_latency: Histogram,
    pub(crate) worker_lag: Histogram,
    pub(crate) fanout_recipients: Histogram,
    pub(crate) fanout_duration: Histogram,
    pub(crate) fanout_share: Histogram,
    pub(crate) fanout_batches: IntCounter,
    pub(crate) fanout_yields: IntCounter,
    pub(crate) fanout_shortcuts: IntCounter,
}

impl DeliveryMetrics {
    pub(super) fn register(registrar: &Registrar<'_>) -> prometheus::Result<Self> {
        let deliveries = registrar.counters(
            "dunlin_deliveries_total",
            "Deliveries of messages to clients, by result: written or queued (ok), the client had \
             disconnected (client_gone), or was too slow (slow_dropped).",
            &["result"],
        )?;
        let slow = registrar.counters(
            "dunlin_slow_consumers_total",
            "Clients that read too slowly, by action: disconnected, or skipped until they had \
             caught up, and then sent the missed publications (gap).",
            &["action"],
        )?;
        let skipped = registrar.counters(
            "dunlin_writes_skipped_total",
            "Deliveries that were skipped, by reason: the connection was closing, or too much \
             data waited for it, so that the client receives them later (backpressure).",
            &["reason"],
        )?;
        let lag = registrar.add(HistogramVec::new(
            HistogramOpts::new(lag::METRIC.0, lag::METRIC.1).buckets(lag::BUCKETS.into()),
            &["runtime"],
        )?)?;
        Ok(Self {
            delivered: deliveries.with_label_values(&["ok"]),
            client_gone: deliveries.with_label_values(&["client_gone"]),
            slow_dropped: deliveries.with_label_values(&["slow_dropped"]),
            slow_disconnected: slow.with_label_values(&["disconnected"]),
            slow_gap: slow.with_label_values(&["gap"]),
            outbox_bytes: registrar.gauge(
                "dunlin_outbox_bytes",
                "Bytes that wait to be written to clients whose sockets are full.",
            )?,
            skipped_closing: skipped.with_label_values(&["closing"]),
            skipped_backpressure: skipped.with_label_values(&["backpressure"]),
            e2e_latency: registrar.histogram(
                "dunlin_e2e_latency_seconds",
                "Time from accepting a publication until a worker has written it to the last of \
                 its clients.",
                &[
                    0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5,
                ],
            )?,
            worker_lag: lag.with_label_values(&["worker"]),
            fanout_recipients: registrar.histogram(
                "dunlin_fanout_recipients",
                "Recipients of one publication in one worker.",
                &[1.0, 10.0, 100.0, 1_000.0, 10_000.0, 100_000.0],
            )?,
            fanout_duration: registrar.histogram(
                "dunlin_fanout_duration_seconds",
                "Time from a worker's first write of a publication to its last. Does not include \
                 data that waits for full sockets.",
                &[
                    0.00001, 0.0001, 0.0005, 0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0,
                    2.5,
                ],
            )?,
            fanout_share: registrar.histogram(
                "dunlin_fanout_share_ratio",
                "Recipients of one publication as a fraction of a worker's connections.",
                &[0.001, 0.005, 0.01, 0.05, 0.1, 0.25, 0.5, 0.75, 1.0],
            )?,
            fanout_batches: registrar.counter(
                "dunlin_fanout_batches_total",
                "Slices into which workers divide deliveries.",
            )?,
            fanout_yields: registrar.counter(
                "dunlin_fanout_yields_total",
                "Times that a worker interrupted a delivery for other tasks.",
            )?,
            fanout_shortcuts: registrar.counter(
                "dunlin_fanout_shortcuts_total",
                "Times that a publication was delivered in place of an idle worker, without \
                 waking it.",
            )?,
        })
    }
}
