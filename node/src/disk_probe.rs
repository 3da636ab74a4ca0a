//! Shell: probes the data directory after a slow sync, so that an idle node notices when its disk
//! is fast again. Each probe has a thread of its own, because it may never return.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use proto::pace::Pace;
use proto::time::Timestamp;

use crate::core::cluster::detection::sync_time::SyncTime;

/// How often a probe that fails is logged.
const COMPLAIN: Duration = Duration::from_secs(60);

/// The probes of one data directory. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct DiskProbe {
    file: PathBuf,
    state: Arc<Mutex<(SyncTime, Pace)>>,
}

impl DiskProbe {
    pub(crate) fn new(data: &Path) -> Self {
        Self {
            file: data.join("probe"),
            state: Arc::new(Mutex::new((SyncTime::default(), Pace::new(COMPLAIN)))),
        }
    }

    /// The sync time to report, given that of the node's real writes. Never waits for the disk.
    pub(crate) fn sync_time(&self, measured: Duration) -> Duration {
        let (now, mut state) = (Timestamp::now(), self.state());
        let time = state.0.observe(now, measured);
        let begins = state.0.begin_probe(now);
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
        let (now, mut state) = (Timestamp::now(), self.state());
        state.0.end_probe(now, result.is_ok());
        if let Err(error) = result
            && state.1.allows(now)
        {
            drop(state);
            let error = proto_bus::permissions::explain(&self.file, error);
            tracing::warn!(%error, file = %self.file.display(), "could not probe the disk after a slow sync, so it still counts as slow");
        }
    }

    fn state(&self) -> MutexGuard<'_, (SyncTime, Pace)> {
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
