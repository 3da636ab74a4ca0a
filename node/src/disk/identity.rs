//! Notices that a file was deleted or replaced while it is open. Writes and syncs still succeed
//! then, but the next start does not find what was written.

use std::fs::{self, Metadata};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The device and the inode of a file. No other file gets them while it is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Identity(u64, u64);

impl Identity {
    pub(super) fn of(file: &Metadata) -> Self {
        Self(file.dev(), file.ino())
    }
}

/// Why the path does not lead to the expected file. Without an identity, any file will do.
pub(super) fn mismatch(path: &Path, expected: Option<Identity>) -> Option<String> {
    let problem = match fs::metadata(path) {
        Ok(found) if expected.is_none_or(|expected| expected == Identity::of(&found)) => {
            return None;
        }
        Ok(_) => "is another file now".into(),
        Err(error) if error.kind() == ErrorKind::NotFound => "is missing".into(),
        Err(error) => format!("cannot be reached: {error}"),
    };
    Some(format!("{} {problem}", path.display()))
}
