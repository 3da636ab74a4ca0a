//! CPU time and memory of processes.

use anyhow::{Context, anyhow};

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
        let read = |file: &str| {
            let path = format!("/proc/{pid}/{file}");
            std::fs::read_to_string(&path).with_context(|| format!("could not read {path}"))
        };
        let malformed = || anyhow!("could not parse the files in /proc/{pid}");
        let stat = read("stat")?;
        // The name, in parentheses, can contain any characters.
        let (_, fields) = stat.rsplit_once(')').ok_or_else(malformed)?;
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let ticks = |field: usize| -> anyhow::Result<f64> {
            let ticks: u64 = fields.get(field).ok_or_else(malformed)?.parse()?;
            Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
        };
        let statm = read("statm")?;
        let pages: u64 = statm
            .split_whitespace()
            .nth(1)
            .ok_or_else(malformed)?
            .parse()?;
        Ok(Self {
            user_s: ticks(11)?,
            system_s: ticks(12)?,
            rss_bytes: pages * rustix::param::page_size() as u64,
        })
    }

    /// CPU seconds since an earlier moment.
    pub(crate) fn cpu_since(&self, earlier: &Self) -> f64 {
        self.user_s + self.system_s - earlier.user_s - earlier.system_s
    }
}
