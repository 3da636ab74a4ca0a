//! Adds to "Permission denied" what an operator needs to correct it: the user of this process, and
//! the owner and mode of the path. In a container, neither is easy to find out.

use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use rustix::process::{getegid, geteuid};

/// Most symbolic links that are followed, as in Linux.
const LINKS_MAX: usize = 40;

/// Reads a file.
///
/// # Errors
/// That of the system, after [`explain`].
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    fs::read(path).map_err(|error| explain(path, error))
}

/// Extends the text of an error about a path, if a permission is missing. Its kind stays.
pub fn explain(path: &Path, error: io::Error) -> io::Error {
    if error.kind() != ErrorKind::PermissionDenied {
        return error;
    }
    let (user, group) = (geteuid().as_raw(), getegid().as_raw());
    let mut text = format!("{error}; this process has user id {user} and group id {group}");
    for (path, found) in deciding(path) {
        let (owner, group, mode) = (found.uid(), found.gid(), found.mode() & 0o7777);
        text += &format!(
            "; {} has owner {owner}, group {group} and mode {mode:03o}",
            path.display()
        );
    }
    io::Error::new(error.kind(), text)
}

/// The paths whose permissions count: the file, if this process can see it, and the nearest
/// directory that it can see.
fn deciding(path: &Path) -> Vec<(PathBuf, Metadata)> {
    let mut path = std::path::absolute(path).unwrap_or_else(|_| path.into());
    for _ in 0..LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else {
            break;
        };
        path.pop();
        path.push(target);
    }
    let mut seen = Vec::new();
    for path in path.ancestors() {
        if let Ok(found) = fs::metadata(path) {
            let is_directory = found.is_dir();
            seen.push((path.into(), found));
            if is_directory {
                break;
            }
        }
    }
    seen
}
