//! Notices when files change, so that a process can read them again without a restart.
//!
//! Asks the system about the files every two seconds. Unlike inotify, this works on all file
//! systems, and for files that are replaced: editors rename a new file, and Kubernetes
//! replaces the symbolic link to the directory of a mounted Secret.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::time::Duration;

/// How often the files are checked.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// How long the files must stay the same after a change. Until then, a file may be half
/// written, or a certificate may not have its key yet.
const SETTLES: Duration = Duration::from_millis(200);

/// Some files, and what the system reported about them.
#[derive(Debug, Clone)]
pub struct WatchedFiles {
    files: Vec<PathBuf>,
    known: Vec<Option<Stamp>>,
}

/// Differs after each change of a file: device, inode, size, and the times of the last change
/// of its contents and of its inode. The last one also changes with the permissions, which may
/// have been the reason that a file could not be read.
type Stamp = (u64, u64, u64, [(i64, i64); 2]);

impl WatchedFiles {
    /// Call this before the files are read, so that a change during the read is noticed.
    pub fn new(files: impl IntoIterator<Item = PathBuf>) -> Self {
        let files: Vec<PathBuf> = files.into_iter().collect();
        Self {
            known: stamps(&files),
            files,
        }
    }

    /// Returns after one of the files has changed since the last call, or since
    /// [`Self::new`]. Can be cancelled.
    pub async fn changed(&mut self) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let mut seen = stamps(&self.files);
            while seen != self.known {
                tokio::time::sleep(SETTLES).await;
                let before = std::mem::replace(&mut seen, stamps(&self.files));
                if seen == before {
                    self.known = seen;
                    return;
                }
            }
        }
    }
}

/// `None` for a file that does not exist or cannot be reached.
fn stamps(files: &[PathBuf]) -> Vec<Option<Stamp>> {
    let stamp = |file: &PathBuf| {
        let metadata = fs::metadata(file).ok()?;
        let times = [
            (metadata.mtime(), metadata.mtime_nsec()),
            (metadata.ctime(), metadata.ctime_nsec()),
        ];
        Some((metadata.dev(), metadata.ino(), metadata.size(), times))
    };
    files.iter().map(stamp).collect()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::path::Path;

    use super::*;

    /// A new directory, which is removed at the end.
    struct Folder(PathBuf);

    impl Folder {
        fn new(name: &str) -> Self {
            let folder = std::env::temp_dir().join(format!("{name}-{}", std::process::id()));
            fs::create_dir_all(&folder).unwrap();
            Self(folder)
        }
    }

    impl Drop for Folder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    /// Whether each step changes what the system reports about a file.
    fn all_noticed(file: &Path, steps: &[&dyn Fn()]) {
        let files = [file.to_owned()];
        for (number, step) in steps.iter().enumerate() {
            let before = stamps(&files);
            assert_eq!(before, stamps(&files));
            step();
            assert_ne!(before, stamps(&files), "step {number}");
        }
    }

    #[test]
    fn a_file_is_written_replaced_and_removed() {
        let folder = Folder::new("dunlin-watched-file");
        let path = |name: &str| folder.0.join(name);
        let file = path("apps.toml");
        all_noticed(
            &file,
            &[
                &|| fs::write(&file, "one").unwrap(),
                &|| fs::write(&file, "three").unwrap(),
                &|| {
                    fs::write(path("new"), "seven").unwrap();
                    fs::rename(path("new"), &file).unwrap();
                },
                &|| fs::remove_file(&file).unwrap(),
            ],
        );
    }

    /// Kubernetes links `apps.toml` to `..data/apps.toml`, and `..data` to the directory of the
    /// current version.
    #[test]
    fn a_mounted_secret_is_replaced() {
        let folder = Folder::new("dunlin-watched-secret");
        let path = |name: &str| folder.0.join(name);
        let publish = |version: &str| {
            fs::create_dir(path(version)).unwrap();
            fs::write(path(version).join("apps.toml"), "same size").unwrap();
            symlink(version, path("..data_tmp")).unwrap();
            fs::rename(path("..data_tmp"), path("..data")).unwrap();
        };
        publish("..1");
        symlink("..data/apps.toml", path("apps.toml")).unwrap();
        all_noticed(
            &path("apps.toml"),
            &[&|| publish("..2"), &|| publish("..3")],
        );
    }
}
