//! Reads and writes the file `log-end`, which shows a start that the log has lost its end.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use runtime::conditions::{self, of_nodes};

use crate::core::disk::format::end::EndMark;
use crate::directory;

/// The file. It is beside the folder `log`, so that it also shows the loss of that folder.
#[derive(Debug)]
pub(super) struct EndFile {
    pub(super) path: PathBuf,
    /// Opened by the first write.
    file: Option<File>,
    has_failed: bool,
}

impl EndFile {
    pub(super) fn new(data: &Path) -> Self {
        Self {
            path: data.join("log-end"),
            file: None,
            has_failed: false,
        }
    }

    /// The default mark if there is none.
    pub(super) fn read(&self) -> io::Result<EndMark> {
        let bytes = match fs::read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(EndMark::default()),
            bytes => bytes?,
        };
        Ok(EndMark::decode(&bytes).unwrap_or_else(|| {
            let file = self.path.display();
            tracing::warn!(%file, "the file is incomplete, as after a power cut, so this start \
                cannot notice a lost end of the log");
            EndMark::default()
        }))
    }

    /// Overwrites the mark without a sync. After an error the earlier mark stays, which is true
    /// as well.
    pub(super) fn write(&mut self, mark: EndMark) {
        let error = self.overwrite(mark).err();
        if std::mem::replace(&mut self.has_failed, error.is_some()) != error.is_some() {
            let cause = error.map(|error| {
                let error = runtime::permissions::explain(&self.path, error);
                format!("{error}; the next start may not notice a lost end of the log")
            });
            conditions::set(
                of_nodes::DATA_FILE_UNWRITABLE,
                &self.path.to_string_lossy(),
                cause,
            );
        }
    }

    /// Overwrites the mark, so that it survives a power cut.
    pub(super) fn write_synced(&mut self, mark: EndMark) -> io::Result<()> {
        self.overwrite(mark)?.sync_data()
    }

    pub(super) fn remove(&mut self) -> io::Result<()> {
        self.file = None;
        if self.path.exists() {
            directory::remove(&self.path)?;
        }
        Ok(())
    }

    fn overwrite(&mut self, mark: EndMark) -> io::Result<&File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(&self.path)?,
        };
        let file = self.file.insert(file);
        file.write_all_at(&mark.encode(), 0)?;
        Ok(file)
    }
}
