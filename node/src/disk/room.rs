//! Room on the disk that is allocated before it is needed.
//!
//! The last segment has a *reserve* after its end. When the reserve cannot be renewed, the disk
//! counts as full, and the reserve takes what was accepted until then. If that was more, a write
//! fails, and with it wait the expiry of histories and the compaction that would make room. The
//! *spare* file is deleted then. Where room cannot be allocated, a full disk is noticed when a write fails.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use runtime::system::allocate;
use rustix::io::Errno;

const SPARE_BYTES: u64 = 16 * 1_024 * 1_024;

/// The file `log/.spare`. It is hidden, so that a listing of the folder has only segments.
#[derive(Debug)]
pub(super) struct SpareFile {
    path: PathBuf,
    is_allocated: bool,
}

impl SpareFile {
    pub(super) fn new(folder: &Path) -> Self {
        Self {
            path: folder.join(".spare"),
            is_allocated: false,
        }
    }

    pub(super) fn renew(&mut self) -> io::Result<()> {
        if !self.is_allocated {
            let file = File::options().create(true).append(true).open(&self.path)?;
            // A failed allocation may keep a part.
            allocate(&file, 0, SPARE_BYTES).inspect_err(|_| drop(self.release()))?;
            self.is_allocated = true;
        }
        Ok(())
    }

    pub(super) fn release(&mut self) -> io::Result<()> {
        self.is_allocated = false;
        match fs::remove_file(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed,
        }
    }

    /// The room that [`Self::release`] makes.
    pub(super) fn bytes(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |file| allocated_bytes(&file))
    }
}

pub(super) fn allocated_bytes(file: &fs::Metadata) -> u64 {
    file.blocks() * 512
}

/// Whether an error is a lack of room or of file descriptors, which can end without a restart.
pub(super) fn is_shortage(error: &io::Error) -> bool {
    matches!(
        Errno::from_io_error(error),
        Some(Errno::NOSPC | Errno::DQUOT | Errno::MFILE | Errno::NFILE)
    )
}
