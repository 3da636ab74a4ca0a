//! The standard metrics of a process. The library takes the start time from `/proc/stat`, which
//! systemd's `ProcSubset=pid` hides, so that one comes from the clock. The others need only the
//! directory of the process.

use prometheus::IntGauge;
use prometheus::core::{Collector, Desc};
use prometheus::process_collector::ProcessCollector;
use prometheus::proto::MetricFamily;
use proto::time::UnixTime;

const START_TIME: &str = "process_start_time_seconds";

pub(super) struct Metrics {
    standard: ProcessCollector,
    start_time: IntGauge,
}

impl Metrics {
    /// For a process that starts now.
    pub(super) fn new() -> prometheus::Result<Self> {
        let help = "Start time of the process since unix epoch in seconds.";
        let start_time = IntGauge::new(START_TIME, help)?;
        start_time.set(UnixTime::now().secs() as i64);
        Ok(Self {
            standard: ProcessCollector::for_self(),
            start_time,
        })
    }
}

impl Collector for Metrics {
    fn desc(&self) -> Vec<&Desc> {
        self.standard.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let mut families = self.standard.collect();
        families.retain(|family| family.name() != START_TIME);
        families.extend(self.start_time.collect());
        families
    }
}

/// The resident memory of this process; 0 if it is unknown.
pub fn resident_bytes() -> u64 {
    let memory = procfs::process::Process::myself().and_then(|process| process.statm());
    memory.map_or(0, |memory| memory.resident * procfs::page_size())
}
