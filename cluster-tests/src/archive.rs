//! An archive of the data directories that a release has written. `scripts/archive` makes one, and
//! `tests/storage/releases.rs` opens all of them.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use crate::cluster::Cluster;
use crate::nats::Folder;
use crate::repository;
use crate::single::AbsentClient;

/// The nodes of the cluster. Their directories have these names.
pub const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// The name of the directory of a durable server.
pub const SERVER: &str = "server";
/// The file with the [`Contents`].
pub const CONTENTS: &str = "contents.json";
/// The key of the stored app.
pub const STORED_KEY: &str = "stored-key";
/// A shard, and the node to which it is pinned.
pub const PIN: (&str, &str) = ("7", "n2");

/// A user of the usual app who is blocked, from format 3 on.
pub const BLOCKED_USER: &str = "42";
/// The version of these sources.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// What must be found in the directories.
#[derive(Debug, Serialize, Deserialize)]
pub struct Contents {
    /// Unix time. Tests set the wall clock to this time, so that nothing has expired.
    pub written_at_s: i64,
    /// Each client has missed one publication. If the release has webhooks, two jobs wait for its
    /// channel.
    pub of_cluster: Vec<AbsentClient>,
    /// Empty for the preview, which has no server, no stored apps, no pins and no webhooks.
    pub of_server: Vec<AbsentClient>,
}

pub fn path(release: &str) -> PathBuf {
    repository().join(format!(
        "cluster-tests/tests/storage/releases/{release}.tar.gz"
    ))
}

/// Runs `tar` with these options on the archive of a release, in a folder.
pub fn tar(options: &[&str], release: &str, folder: &Path) -> Result<()> {
    let mut tar = std::process::Command::new("tar");
    tar.arg("--file").arg(path(release)).arg("--gzip");
    let output = tar.args(options).current_dir(folder).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

/// Unpacks the archive of a release into a new folder.
pub fn unpack(release: &str) -> Result<Folder> {
    let folder = Folder::new()?;
    tar(&["--extract", "--no-same-owner"], release, &folder.path(""))
        .with_context(|| format!("no archive of {release}; scripts/archive makes one"))?;
    Ok(folder)
}

/// A cluster that is not started, with the nodes' directories of an unpacked archive.
pub async fn cluster_of(unpacked: &Folder) -> Result<Cluster> {
    let cluster = Cluster::empty(&NODES).await?;
    for name in NODES {
        fs::rename(unpacked.path(name), cluster.data(name))?;
    }
    Ok(cluster)
}

/// The usual app, with revocable tokens and an endpoint for webhooks.
pub fn config(endpoint: &str) -> String {
    format!(
        "[[apps]]\nid = 'app-id'\nkey = 'app-key'\nsecret = 'app-secret'\nrevocable_for_s = 3600\n\
         [[apps.webhooks]]\nname = 'hooks'\nurl = '{endpoint}'\n"
    )
}
