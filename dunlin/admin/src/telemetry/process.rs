//! The standard metrics of a process. What the system does not tell is left out.
//!
//! The library has them only for Linux. It takes the start time from `/proc/stat`, which systemd's
//! `ProcSubset=pid` hides, so that one comes from the clock.

use prometheus::IntGauge;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use proto::time::UnixTime;

const START_TIME: &str = "process_start_time_seconds";

pub(super) struct Metrics {
    start_time: IntGauge,
    standard: Box<dyn Fn() -> Vec<MetricFamily> + Send + Sync>,
}

impl Metrics {
    /// For a process that starts now.
    pub(super) fn new() -> prometheus::Result<Self> {
        let help = "Start time of the process since unix epoch in seconds.";
        let start_time = IntGauge::new(START_TIME, help)?;
        start_time.set(UnixTime::now().secs() as i64);
        Ok(Self {
            start_time,
            standard: Box::new(standard()),
        })
    }
}

impl Collector for Metrics {
    fn desc(&self) -> Vec<&Desc> {
        self.start_time.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut families = (self.standard)();
        families.retain(|family| family.name() != START_TIME);
        families.extend(self.start_time.collect());
        families
    }
}

#[cfg(all(target_os = "linux", not(dunlin_portable)))]
fn standard() -> impl Fn() -> Vec<MetricFamily> {
    let collector = prometheus::process_collector::ProcessCollector::for_self();
    move || collector.collect()
}

#[cfg(any(not(target_os = "linux"), dunlin_portable))]
fn standard() -> impl Fn() -> Vec<MetricFamily> {
    let read = || {
        let usage = runtime::system::usage(std::process::id()).ok()?;
        let help = "Total user and system CPU time spent in seconds.";
        let cpu = prometheus::Counter::new("process_cpu_seconds_total", help).ok()?;
        cpu.inc_by(usage.cpu_s);
        let help = "Resident memory size in bytes.";
        let resident = IntGauge::new("process_resident_memory_bytes", help).ok()?;
        resident.set(usage.rss_bytes as i64);
        Some([cpu.collect(), resident.collect()].concat())
    };
    move || read().unwrap_or_default()
}
