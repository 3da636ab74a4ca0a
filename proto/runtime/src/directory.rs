//! Shell: changes of the data directory that survive a power failure. A file system may
//! write the content of a file before its directory entry, so the directory is synced after
//! its files.

use std::fs::{self, File};
use std::io::{ErrorKind, Result};
use std::path::Path;

/// Creates a directory and its parents, unless they exist.
pub fn create(directory: &Path) -> Result<()> {
    if directory.is_dir() {
        return Ok(());
    }
    let parent = match directory.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => return fs::create_dir(directory),
    };
    create(parent)?;
    match fs::create_dir(directory) {
        // Another process was faster.
        Err(error) if error.kind() == ErrorKind::AlreadyExists && directory.is_dir() => {}
        created => created?,
    }
    match sync(parent) {
        // A directory may allow new entries but no reading.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        synced => synced,
    }
}

/// Renames a synced file within its directory, and replaces the existing file.
pub fn rename(from: &Path, to: &Path) -> Result<()> {
    fs::rename(from, to)?;
    to.parent().map_or(Ok(()), sync)
}

/// Deletes a file, unless it is gone already.
pub fn remove(file: &Path) -> Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => file.parent().map_or(Ok(()), sync),
    }
}

fn sync(directory: &Path) -> Result<()> {
    match File::open(directory)?.sync_all() {
        // Some network file systems cannot sync a directory.
        Err(error)
            if matches!(
                error.kind(),
                ErrorKind::InvalidInput | ErrorKind::Unsupported
            ) =>
        {
            Ok(())
        }
        synced => synced,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_made_with_its_parents_and_a_file_gets_its_name() {
        let root = std::env::temp_dir().join(format!("dunlin-directory-{}", std::process::id()));
        let _ = fs::remove_dir_all(&root);
        let data = root.join("a/b");
        create(&data).unwrap();
        create(&data).unwrap();
        fs::write(data.join("file"), "old").unwrap();
        fs::write(data.join("file.new"), "new").unwrap();
        rename(&data.join("file.new"), &data.join("file")).unwrap();
        assert_eq!(fs::read_to_string(data.join("file")).unwrap(), "new");
        let below = create(&data.join("file/c")).unwrap_err();
        assert_eq!(below.kind(), ErrorKind::AlreadyExists);
        fs::remove_dir_all(&root).unwrap();
    }
}
