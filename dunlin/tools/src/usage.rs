//! CPU time and memory of processes.

use anyhow::Context;

/// CPU time and memory of a process at one moment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Usage {
    pub(crate) user_s: f64,
    pub(crate) system_s: f64,
    pub(crate) rss_bytes: u64,
}

impl Usage {
    /// The sum of several processes, or `None` without any.
    pub(crate) fn of_all(pids: &[u32]) -> anyhow::Result<Option<Self>> {
        let usages = pids.iter().map(|pid| Self::of(*pid));
        usages
            .reduce(|sum, usage| {
                let (sum, usage) = (sum?, usage?);
                Ok(Self {
                    user_s: sum.user_s + usage.user_s,
                    system_s: sum.system_s + usage.system_s,
                    rss_bytes: sum.rss_bytes + usage.rss_bytes,
                })
            })
            .transpose()
    }

    /// Reads the usage of a process from `/proc`.
    pub(crate) fn of(pid: u32) -> anyhow::Result<Self> {
        let read = || -> procfs::ProcResult<_> {
            let process = procfs::process::Process::new(pid as i32)?;
            Ok((process.stat()?, process.statm()?))
        };
        let (stat, memory) = read().with_context(|| format!("could not read /proc/{pid}"))?;
        let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
        Ok(Self {
            user_s: seconds(stat.utime),
            system_s: seconds(stat.stime),
            rss_bytes: memory.resident * procfs::page_size(),
        })
    }

    /// CPU seconds since an earlier moment.
    pub(crate) fn cpu_since(&self, earlier: &Self) -> f64 {
        self.user_s + self.system_s - earlier.user_s - earlier.system_s
    }
}
