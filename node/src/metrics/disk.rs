//! The metrics of the log on disk.

use prometheus::{Histogram, HistogramOpts, IntCounter, IntGauge, Registry};
use runtime::metrics::Registrar;

const SYNC_SECONDS: [f64; 10] = [
    0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.1, 0.5, 2.0,
];

#[derive(Debug)]
pub(crate) struct DiskMetrics {
    pub(crate) bytes: IntGauge,
    pub(crate) full: IntGauge,
    pub(crate) compactions: IntCounter,
    pub(crate) sync_duration: Histogram,
}

impl DiskMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let registrar = Registrar { registry };
        let compactions = IntCounter::new(
            "dunlin_disk_compactions_total",
            "Compactions of the log on disk.",
        )?;
        let syncs = HistogramOpts::new(
            "dunlin_disk_sync_duration_seconds",
            "Time to write and sync one group of records.",
        );
        Ok(Self {
            bytes: registrar.gauge("dunlin_disk_log_bytes", "Size of the log on disk.")?,
            full: registrar.gauge(
                "dunlin_disk_full",
                "1 while the log cannot grow, so that publications to durable channels are \
                 refused.",
            )?,
            compactions: registrar.add(compactions)?,
            sync_duration: registrar
                .add(Histogram::with_opts(syncs.buckets(SYNC_SECONDS.into()))?)?,
        })
    }
}
