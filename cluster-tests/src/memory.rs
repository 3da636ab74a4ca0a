//! Limits the memory of a server with a cgroup, and measures it.

use std::fs::{self, File};
use std::io::Write;
use std::path::PathBuf;

use anyhow::{Result, ensure};
use tokio::process::Command;

use crate::process::{ServerProcess, command_of};

/// A child of the test's own memory cgroup. It is removed when it is dropped.
#[derive(Debug)]
pub struct Cgroup {
    directory: PathBuf,
    /// The file with its limit.
    limit: PathBuf,
}

impl Cgroup {
    /// `None`: the machine does not let this test create one.
    pub fn create(limit_mib: usize) -> Option<Self> {
        let cgroups = fs::read_to_string("/proc/self/cgroup").ok()?;
        let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
        let files = config_core::memory::limit_files(&cgroups, &mounts);
        let own = files.first()?;
        let directory = own.with_file_name(format!("dunlin-test-{}", std::process::id()));
        let limit = directory.join(own.file_name()?);
        fs::create_dir(&directory).ok()?;
        let cgroup = Self { directory, limit };
        cgroup.set_limit(limit_mib).ok()?;
        Some(cgroup)
    }

    /// Changes the limit, also of processes that run.
    pub fn set_limit(&self, limit_mib: usize) -> Result<()> {
        let mut file = File::options().write(true).open(&self.limit)?;
        Ok(file.write_all((limit_mib << 20).to_string().as_bytes())?)
    }

    /// A command that runs the program and the arguments of another one in this cgroup.
    pub fn within(&self, inner: &Command) -> Command {
        let mut command = command_of("sh".as_ref(), ["-c", "echo $$ > \"$0\" && exec \"$@\""]);
        command
            .arg(self.directory.join("cgroup.procs"))
            .arg(inner.as_std().get_program())
            .args(inner.as_std().get_args());
        command
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // After a failure, the server has got SIGKILL, and may not have ended yet.
        for _ in 0..200 {
            if fs::remove_dir(&self.directory).is_ok() {
                return;
            }
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}

/// Checks that a process lives, and that its resident memory has never exceeded a limit.
pub fn check_peak(process: &ServerProcess, limit_mib: usize) -> Result<()> {
    let peak_mib = (process.usage()?.peak_bytes >> 20) as usize;
    println!("peak of resident memory: {peak_mib} of {limit_mib} MiB");
    ensure!(peak_mib <= limit_mib, "{peak_mib} MiB were resident");
    Ok(())
}

/// For measuring what each of some thousand items takes: the allocator returns free memory at once.
/// What it would keep depends on timing, and varies by 1 KiB for each item.
pub fn without_caches(mut command: Command) -> Command {
    command.env("_RJEM_MALLOC_CONF", "dirty_decay_ms:0,tcache:false");
    command
}
