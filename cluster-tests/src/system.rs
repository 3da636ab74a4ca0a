//! What tests ask of Linux. Other systems run only the tests of `make test`, which need few of the answers.

pub use this::*;

#[cfg(all(target_os = "linux", not(dunlin_portable)))]
mod this {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    use std::time::Duration;

    use anyhow::{Context, Result};
    use procfs::process::{Process, Task};
    use rustix::process::{Pid, Resource, Rlimit};

    use crate::usage::Usage;

    /// The metrics of the reference that this system does not have.
    pub const ABSENT_METRICS: &[&str] = &[];

    /// A thread can end while they are read.
    fn threads(pid: u32) -> Result<impl Iterator<Item = Task>> {
        Ok(Process::new(pid.try_into()?)?.tasks()?.flatten())
    }

    pub(crate) fn usage(pid: u32) -> Result<Usage> {
        let process = Process::new(pid.try_into()?)?;
        let (stat, status) = (process.stat()?, process.status()?);
        let bytes = |kib: Option<u64>| anyhow::Ok(kib.context("no memory")? * 1_024);
        let ms = (stat.utime + stat.stime) * 1_000 / procfs::ticks_per_second();
        Ok(Usage {
            cpu: Duration::from_millis(ms),
            resident_bytes: bytes(status.vmrss)?,
            anonymous_bytes: bytes(status.rssanon)?,
            peak_bytes: bytes(status.vmhwm)?,
        })
    }

    /// The letter for the state of each thread, as `ps` shows it.
    pub(crate) fn states(pid: u32) -> Result<Vec<char>> {
        Ok(Vec::from_iter(
            threads(pid)?.filter_map(|thread| Some(thread.stat().ok()?.state)),
        ))
    }

    /// Whether the thread `log` can run, or waits for the disk.
    pub(crate) fn is_writing_log(pid: u32, _waited: Duration) -> bool {
        let mut stats = threads(pid)
            .into_iter()
            .flatten()
            .filter_map(|thread| thread.stat().ok());
        stats.any(|stat| stat.comm == "log" && matches!(stat.state, 'R' | 'D'))
    }

    /// Only one process can hold the name of an abstract socket.
    pub(crate) fn hold_until_exit(name: &str) -> bool {
        let held =
            SocketAddr::from_abstract_name(name).and_then(|name| UnixDatagram::bind_addr(&name));
        held.map(std::mem::forget).is_ok()
    }

    /// How often the threads of a process have gone to sleep.
    pub fn voluntary_switches(pid: u32) -> Result<u64> {
        Ok(threads(pid)?
            .filter_map(|thread| thread.status().ok()?.voluntary_ctxt_switches)
            .sum())
    }

    /// Changes the limit of open files of a running process.
    pub fn limit_files(pid: u32, limit: Rlimit) -> Result<()> {
        rustix::process::prlimit(Pid::from_raw(pid.try_into()?), Resource::Nofile, limit)?;
        Ok(())
    }
}

#[cfg(any(not(target_os = "linux"), dunlin_portable))]
mod this {
    use std::fs::{self, File};
    use std::process::Command;
    use std::time::Duration;

    use anyhow::{Result, bail};
    use rustix::process::{Rlimit, getuid};

    use crate::usage::Usage;

    pub const ABSENT_METRICS: &[&str] = &[
        "process_max_fds",
        "process_open_fds",
        "process_threads",
        "process_virtual_memory_bytes",
    ];

    const NEEDS_LINUX: &str = "this test needs Linux";

    pub(crate) fn usage(_pid: u32) -> Result<Usage> {
        bail!(NEEDS_LINUX)
    }

    /// The letter for the state of the process.
    pub(crate) fn states(pid: u32) -> Result<Vec<char>> {
        let shown = Command::new("ps")
            .args(["-o", "stat=", "-p", &pid.to_string()])
            .output()?;
        Ok(Vec::from_iter(
            String::from_utf8(shown.stdout)?.trim().chars().next(),
        ))
    }

    /// The thread cannot be seen, so it gets some time.
    pub(crate) fn is_writing_log(_pid: u32, waited: Duration) -> bool {
        waited < Duration::from_millis(100)
    }

    /// Only one process can lock a file. It is not in `TMPDIR`, which differs between runs.
    pub(crate) fn hold_until_exit(name: &str) -> bool {
        let folder = format!("/tmp/dunlin-test-locks-{}", getuid().as_raw());
        let file =
            fs::create_dir_all(&folder).and_then(|()| File::create(format!("{folder}/{name}")));
        let held = file.ok().filter(|file| file.try_lock().is_ok());
        held.map(std::mem::forget).is_some()
    }

    pub fn voluntary_switches(_pid: u32) -> Result<u64> {
        bail!(NEEDS_LINUX)
    }

    pub fn limit_files(_pid: u32, _limit: Rlimit) -> Result<()> {
        bail!(NEEDS_LINUX)
    }
}
