//! A small disk that a test can fill: a file system in memory, in a mount namespace that
//! only the test can see. It disappears when this value is dropped.

use std::fs::File;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

use anyhow::Result;
use tokio::process::Command;

use crate::namespace::Namespace;

/// Bytes per write while filling the disk: one page, so that no space is left.
const PAGE: [u8; 4_096] = [b'x'; 4_096];

/// A mounted file system of a fixed size.
#[derive(Debug)]
pub struct SmallDisk {
    namespace: Namespace,
    at: PathBuf,
}

impl SmallDisk {
    /// Creates a folder and mounts a disk of this size there. Returns `None` if tests may
    /// not mount anything on this machine.
    pub async fn mount(at: &Path, bytes: u64) -> Result<Option<Self>> {
        std::fs::create_dir_all(at)?;
        let script = format!("mount -t tmpfs -o size={bytes},mode=700 tmpfs \"$0\"");
        let made = Namespace::make("--mount", &script, at).await?;
        let at = at.to_owned();
        Ok(made.map(|namespace| Self { namespace, at }))
    }

    /// The same command, run where it sees the disk.
    pub fn within(&self, command: &Command) -> Result<Command> {
        self.namespace.within(command)
    }

    /// Fills the disk.
    pub fn fill(&self) -> Result<()> {
        let mut file = File::create(self.filler()?)?;
        loop {
            match file.write_all(&PAGE) {
                Ok(()) => {}
                Err(error) if error.kind() == ErrorKind::StorageFull => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Deletes what [`fill`](Self::fill) has written.
    pub fn clear(&self) -> Result<()> {
        Ok(std::fs::remove_file(self.filler()?)?)
    }

    fn filler(&self) -> Result<PathBuf> {
        let root = PathBuf::from(format!("/proc/{}/root", self.namespace.pid()?));
        let below = self.at.strip_prefix("/")?;
        Ok(root.join(below).join("filler"))
    }
}
