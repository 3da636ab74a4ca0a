//! Keeps other users away from the data directory, which has secrets and publications in clear.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use runtime::conditions::{self, of_processes::FILE_NOT_PRIVATE};
use rustix::fs::Mode;

/// What a server creates in a data directory.
const OWN_NAMES: [&str; 7] = [
    "acme",
    "dunlin.redb",
    "checkpoint",
    "checkpoint.partial",
    "events.jsonl",
    "events.new",
    "log",
];

/// Makes all files and directories that this process creates private. Mastodon's Unix socket sets
/// its own mode.
pub(crate) fn set_umask() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Makes the files private that version 0.1.0 has left open to all users. The directory
/// itself keeps its mode, because it may be a mount point or have other uses.
pub(crate) fn restrict(data: &Path) {
    for path in OWN_NAMES.map(|name| data.join(name)) {
        match restrict_path(&path) {
            Ok(false) => {}
            Ok(true) => tracing::info!(path = %path.display(), "removed the access of other users"),
            Err(error) => {
                let error = runtime::permissions::explain(&path, error);
                let cause = format!("its mode could not be changed: {error}");
                conditions::raise(FILE_NOT_PRIVATE, &path.to_string_lossy(), cause);
            }
        }
    }
}

/// Returns whether the mode has changed. A mode that admits only a group is an operator's choice.
fn restrict_path(path: &Path) -> io::Result<bool> {
    let mode = fs::metadata(path).map_or(0, |found| found.permissions().mode());
    let is_open = mode & 0o007 != 0;
    if is_open {
        fs::set_permissions(path, Permissions::from_mode(mode & !0o077))?;
    }
    Ok(is_open)
}
