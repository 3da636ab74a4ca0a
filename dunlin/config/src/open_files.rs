//! The limit of open files, and the connections that fit into it.

use rustix::process::{Resource, getrlimit};

/// Raises the limit of open files, and returns it. `None` means unlimited.
pub fn raise_limit() -> Option<u64> {
    if let Err(error) = runtime::system::raise_file_limit() {
        tracing::warn!(%error, "could not raise the limit of open files");
    }
    getrlimit(Resource::Nofile).current
}

/// How many connections of each kind fit into the limit of open files.
pub struct FileQuota {
    /// Connections of clients. A stream of HTTP/2 counts as three.
    pub clients: usize,
    /// Connections of backends, and new connections without a request.
    pub(super) requests: usize,
    /// Connections that are accepted only to send an error.
    pub(super) refusals: usize,
}

impl FileQuota {
    /// File descriptors for other purposes: listeners, epoll, the bus, logs.
    pub(super) const RESERVED_FILES: usize = 64;

    /// Divides a limit of open files.
    pub fn of(files: usize) -> Self {
        let requests = (files / 16).clamp(16, 4_096);
        let refusals = requests / 4;
        let others = Self::RESERVED_FILES + requests + refusals;
        Self {
            clients: files.saturating_sub(others).max(1),
            requests,
            refusals,
        }
    }
}
