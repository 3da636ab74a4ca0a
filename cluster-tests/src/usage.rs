//! CPU time and memory of processes.

use std::time::Duration;

use anyhow::Result;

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
        crate::system::usage(pid)
    }
}
