//! CPU time and memory of processes.

use std::time::Duration;

use anyhow::{Context, Result};
use procfs::process::Process;

/// The CPU time and memory of a process.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// Of all threads, also those that have ended. It grows in steps of 10 ms.
    pub cpu: Duration,
    pub resident_bytes: u64,
    /// Resident memory without the pages of the program and of other files.
    pub anonymous_bytes: u64,
    /// The most resident memory that the process has had. The kernel misses no short peak.
    pub peak_bytes: u64,
}

impl Usage {
    pub fn of(pid: u32) -> Result<Self> {
        let process = Process::new(pid.try_into()?)?;
        let (stat, status) = (process.stat()?, process.status()?);
        let bytes = |kib: Option<u64>| Ok::<_, anyhow::Error>(kib.context("no memory")? * 1_024);
        let ms = (stat.utime + stat.stime) * 1_000 / procfs::ticks_per_second();
        Ok(Self {
            cpu: Duration::from_millis(ms),
            resident_bytes: bytes(status.vmrss)?,
            anonymous_bytes: bytes(status.rssanon)?,
            peak_bytes: bytes(status.vmhwm)?,
        })
    }
}
