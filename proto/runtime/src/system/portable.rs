//! Other systems than Linux. All of this also runs on Linux.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind};
use std::net::Ipv4Addr;
use std::os::fd::AsFd;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use rustix::io::Errno;
use rustix::net::{AddressFamily, SocketType, sockopt};
use sysinfo::{Pid, Process, ProcessRefreshKind, ProcessesToUpdate, System, UpdateKind};

use super::{Usage, random_name};

/// Whether sockets can bind every address of `127.0.0.0/8`. macOS has only 127.0.0.1.
pub const HAS_LOOPBACK_NETWORK: bool = false;

fn of_process<T>(
    pid: u32,
    wanted: ProcessRefreshKind,
    read: impl FnOnce(&Process) -> Option<T>,
) -> io::Result<T> {
    let mut system = System::new().map_err(|error| io::Error::other(error.to_string()))?;
    let pids = [Pid::from_u32(pid)];
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&pids), false, wanted);
    let why = || format!("the process {pid} does not exist, or belongs to another user");
    let read = system.process(pids[0]).and_then(read);
    read.ok_or_else(|| io::Error::other(why()))
}

/// The CPU time and memory of a process.
pub fn usage(pid: u32) -> io::Result<Usage> {
    let wanted = ProcessRefreshKind::nothing().with_cpu().with_memory();
    of_process(pid, wanted, |process| {
        let usage = Usage {
            cpu_s: process.accumulated_cpu_time() as f64 / 1e3,
            user_s: None,
            rss_bytes: process.memory(),
        };
        // The library has zeros for what it may not read.
        (usage.rss_bytes > 0).then_some(usage)
    })
}

/// The resident memory of this process.
pub fn resident_bytes() -> Option<usize> {
    Some(usage(std::process::id()).ok()?.rss_bytes as usize)
}

/// The program of a process, and its arguments.
pub fn command_line(pid: u32) -> io::Result<Vec<String>> {
    let wanted = ProcessRefreshKind::nothing().with_cmd(UpdateKind::Always);
    of_process(pid, wanted, |process| {
        let words = process.cmd().iter();
        Some(words.map(|word| word.to_string_lossy().into()).collect())
    })
}

/// The number of open files of a process, if this user may count them.
pub fn open_files(pid: u32) -> Option<usize> {
    of_process(pid, ProcessRefreshKind::nothing(), Process::open_files).ok()
}

/// The memory of the machine.
pub fn machine_memory() -> Option<usize> {
    let mut system = System::new().ok()?;
    system.refresh_memory();
    Some(system.total_memory() as usize).filter(|bytes| *bytes > 0)
}

/// Raises the limit of open files as far as this process may. On macOS it begins at 256. The hard limit
/// is infinite there, and the real one is `kern.maxfilesperproc`.
pub fn raise_file_limit() -> io::Result<()> {
    rlimit::increase_nofile_limit(u64::MAX).map(drop)
}

/// Allocates nothing, so a full disk is noticed when a write fails.
pub fn allocate(_file: &File, _place: u64, _bytes: u64) -> io::Result<()> {
    Ok(())
}

/// When a file was created, in seconds and nanoseconds, if the file system records that.
pub fn created_at(file: &Path) -> Option<(i64, u32)> {
    let created = fs::metadata(file).ok()?.created().ok()?;
    let since = created.duration_since(UNIX_EPOCH).ok()?;
    Some((since.as_secs() as i64, since.subsec_nanos()))
}

/// Sets nothing, because there is no `TCP_USER_TIMEOUT`. Pings and the age of outboxes end such
/// connections, and the kernel's own limit of retransmissions.
pub fn set_user_timeout(_socket: impl AsFd, _timeout: Duration) -> io::Result<()> {
    Ok(())
}

/// Sets the send buffer of a socket, as far as the kernel allows.
pub fn set_send_buffer(socket: impl AsFd, bytes: usize) -> io::Result<()> {
    match sockopt::set_socket_send_buffer_size(socket, bytes) {
        // macOS refuses a size that Linux would cut.
        Ok(()) | Err(Errno::NOBUFS) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Names the limit of the kernel, if that is below a send buffer.
pub fn send_buffer_cut(bytes: usize) -> Option<String> {
    let socket = rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None).ok()?;
    set_send_buffer(&socket, bytes).ok()?;
    let given = sockopt::socket_send_buffer_size(&socket).ok()?;
    (given < bytes).then(|| format!("the kernel gives a socket {given} bytes"))
}

/// Fails, because only Linux lists the connections.
pub fn peers_of(_port: u16) -> io::Result<Vec<Ipv4Addr>> {
    Err(io::Error::new(ErrorKind::Unsupported, "this needs Linux"))
}

/// A place for Unix sockets: a temporary folder that only this user can open. It exists until it is dropped.
#[derive(Debug)]
pub struct SocketFolder(PathBuf);

impl SocketFolder {
    /// A new one. Its name is short, because the path of a socket has at most 103 bytes on macOS.
    pub fn new() -> io::Result<Self> {
        let path = std::env::temp_dir().join(random_name());
        DirBuilder::new().mode(0o700).create(&path)?;
        Ok(Self(path))
    }

    /// What the paths of its sockets begin with.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for SocketFolder {
    fn drop(&mut self) {
        // The system removes old temporary files.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// A file that other users cannot read, and that exists until it is dropped.
#[derive(Debug)]
pub struct PrivateFile {
    path: PathBuf,
    _folder: SocketFolder,
}

impl PrivateFile {
    const NAME: &str = "dunlin-private-file";

    /// A file with this content.
    pub fn new(content: &[u8]) -> io::Result<Self> {
        let folder = SocketFolder::new()?;
        let path = folder.path().join(Self::NAME);
        fs::write(&path, content)?;
        Ok(Self {
            path,
            _folder: folder,
        })
    }

    /// Where this process can open it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether a path is that of such a file.
    pub fn has_path(path: &Path) -> bool {
        path.ends_with(Self::NAME)
    }
}
