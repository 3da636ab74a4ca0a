//! Shell: probes the data directory after a slow sync, so that an idle node notices when its disk
//! is fast again. Each probe has a thread of its own, because it may never return.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};

use crate::core::cluster::detection::sync_time::SyncTime;

/// For how long a probe that has failed is reported. They follow each other within a second.
const FAILURE_LASTS: Duration = Duration::from_secs(3);

/// The probes of one data directory. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct DiskProbe {
    file: PathBuf,
    state: Arc<Mutex<SyncTime>>,
}

impl DiskProbe {
    pub(crate) fn new(data: &Path) -> Self {
        Self {
            file: data.join("probe"),
            state: Arc::default(),
        }
    }

    /// The sync time to report, given that of the node's real writes. Never waits for the disk.
    pub(crate) fn sync_time(&self, measured: Duration) -> Duration {
        let (now, mut state) = (Timestamp::now(), self.state());
        let time = state.observe(now, measured);
        let begins = state.begin_probe(now);
        drop(state);
        if begins {
            let probe = self.clone();
            let thread = std::thread::Builder::new().name("disk probe".into());
            if let Err(error) = thread.spawn(move || probe.end(write(&probe.file))) {
                self.end(Err(error));
            }
        }
        time
    }

    fn end(&self, result: io::Result<()>) {
        self.state().end_probe(Timestamp::now(), result.is_ok());
        if let Err(error) = result {
            let error = runtime::permissions::explain(&self.file, error);
            let cause = format!("{error}; without this probe the disk still counts as slow");
            conditions::raise_for(
                FAILURE_LASTS,
                of_nodes::DATA_FILE_UNWRITABLE,
                &self.file.to_string_lossy(),
                cause,
            );
        }
    }

    fn state(&self) -> MutexGuard<'_, SyncTime> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn write(path: &Path) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(path)?;
    file.write_all(b"\n")?;
    file.sync_data()?;
    fs::remove_file(path)
}
