//! Linux. `/proc` may be missing, or have only the folders of processes.

use std::fs::{self, File};
use std::io::{self, Write};
use std::net::Ipv4Addr;
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::time::Duration;

use procfs::process::Process;
use rustix::fs::{AtFlags, CWD, FallocateFlags, MemfdFlags, StatxFlags};
use rustix::io::Errno;
use rustix::process::{Resource, getrlimit, setrlimit};

use super::{Usage, random_name};

/// Whether sockets can bind every address of `127.0.0.0/8`.
pub const HAS_LOOPBACK_NETWORK: bool = true;

fn of_process<T>(pid: u32, read: impl FnOnce(Process) -> procfs::ProcResult<T>) -> io::Result<T> {
    let read = Process::new(pid as i32).and_then(read);
    read.map_err(|error| io::Error::other(format!("could not read /proc/{pid}: {error}")))
}

/// The CPU time and memory of a process.
pub fn usage(pid: u32) -> io::Result<Usage> {
    let (stat, memory) = of_process(pid, |process| Ok((process.stat()?, process.statm()?)))?;
    let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
    Ok(Usage {
        cpu_s: seconds(stat.utime + stat.stime),
        user_s: Some(seconds(stat.utime)),
        rss_bytes: memory.resident * procfs::page_size(),
    })
}

/// The resident memory of this process.
pub fn resident_bytes() -> Option<usize> {
    let memory = Process::myself().and_then(|process| process.statm()).ok()?;
    Some((memory.resident * procfs::page_size()) as usize)
}

/// The program of a process, and its arguments.
pub fn command_line(pid: u32) -> io::Result<Vec<String>> {
    let line = fs::read(format!("/proc/{pid}/cmdline"))?;
    let line = String::from_utf8_lossy(&line);
    Ok(line.split_terminator('\0').map(String::from).collect())
}

/// The number of open files of a process, if this user may count them.
pub fn open_files(pid: u32) -> Option<usize> {
    of_process(pid, |process| process.fd_count()).ok()
}

/// The memory of the machine.
pub fn machine_memory() -> Option<usize> {
    let machine = rustix::system::sysinfo();
    Some(machine.totalram as usize * machine.mem_unit as usize)
}

/// Raises the limit of open files as far as this process may.
pub fn raise_file_limit() -> io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        limit.current = limit.maximum;
        setrlimit(Resource::Nofile, limit)?;
    }
    Ok(())
}

/// Allocates room on the disk without changing the length of the file, if the file system can.
pub fn allocate(file: &File, place: u64, bytes: u64) -> io::Result<()> {
    match rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, place, bytes) {
        Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// When a file was created, in seconds and nanoseconds, if the file system records that.
pub fn created_at(file: &Path) -> Option<(i64, u32)> {
    // With musl, the standard library does not ask for it.
    let found = rustix::fs::statx(CWD, file, AtFlags::empty(), StatxFlags::BTIME).ok()?;
    let time = (found.stx_btime.tv_sec, found.stx_btime.tv_nsec);
    (found.stx_mask & StatxFlags::BTIME.bits() != 0).then_some(time)
}

/// Ends a TCP connection whose peer has not acknowledged data for so long.
pub fn set_user_timeout(socket: impl AsFd, timeout: Duration) -> io::Result<()> {
    let ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
    Ok(rustix::net::sockopt::set_tcp_user_timeout(socket, ms)?)
}

/// Sets the send buffer of a socket, as far as the kernel allows.
pub fn set_send_buffer(socket: impl AsFd, bytes: usize) -> io::Result<()> {
    Ok(rustix::net::sockopt::set_socket_send_buffer_size(
        socket, bytes,
    )?)
}

/// Names the limit of the kernel, if that is below a send buffer.
pub fn send_buffer_cut(bytes: usize) -> Option<String> {
    let most = fs::read_to_string("/proc/sys/net/core/wmem_max").ok()?;
    let most: usize = most.trim().parse().ok()?;
    (most < bytes).then(|| format!("net.core.wmem_max is {most}"))
}

/// The peers of the established connections to a local port, over IPv4.
pub fn peers_of(port: u16) -> io::Result<Vec<Ipv4Addr>> {
    const ESTABLISHED: &str = "01";
    let peer = |line: &str| {
        let mut fields = line.split_whitespace().skip(1);
        let (local, remote, state) = (fields.next()?, fields.next()?, fields.next()?);
        let local_port = u16::from_str_radix(local.split_once(':')?.1, 16).ok()?;
        // The kernel prints the address in the byte order of the machine.
        let remote = u32::from_str_radix(remote.split_once(':')?.0, 16).ok()?;
        (state == ESTABLISHED && local_port == port).then(|| Ipv4Addr::from(remote.to_ne_bytes()))
    };
    let table = fs::read_to_string("/proc/net/tcp")?;
    Ok(table.lines().filter_map(peer).collect())
}

/// A place for Unix sockets. It is a prefix of abstract names, so it needs no writable folder, and has
/// no permissions.
#[derive(Debug)]
pub struct SocketFolder(PathBuf);

impl SocketFolder {
    /// A new one.
    pub fn new() -> io::Result<Self> {
        Ok(Self(format!("\0{}", random_name()).into()))
    }

    /// What the paths of its sockets begin with.
    pub fn path(&self) -> &Path {
        &self.0
    }
}

/// A file that other users cannot read, and that exists until it is dropped. It is in memory.
#[derive(Debug)]
pub struct PrivateFile {
    path: PathBuf,
    _file: File,
}

impl PrivateFile {
    const FOLDER: &str = "/proc/self/fd";

    /// A file with this content.
    pub fn new(content: &[u8]) -> io::Result<Self> {
        let mut file = File::from(rustix::fs::memfd_create("private", MemfdFlags::CLOEXEC)?);
        file.write_all(content)?;
        let path = Path::new(Self::FOLDER).join(file.as_raw_fd().to_string());
        Ok(Self { path, _file: file })
    }

    /// Where this process can open it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether a path is that of such a file.
    pub fn has_path(path: &Path) -> bool {
        path.starts_with(Self::FOLDER)
    }
}
