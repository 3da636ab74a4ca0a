//! `dunlin support-bundle`: stores the archive that a server makes, and says what it lacks.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use admin_core::console::bundle::{FOLDER, Manifest};
use admin_core::routes;
use anyhow::{Context, ensure};
use bytes::Bytes;
use clap::Args;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::{environment, values};
use flate2::read::GzDecoder;
use serde_json::json;

use super::text::{note_missing, time};
use super::{AdminTarget, show};
use crate::cli::runtime;
use crate::cli::table::Table;
use crate::terminal::{note, one_line};

const ARCHIVE_BYTES_MAX: usize = 256 * 1_024 * 1_024;
const MANIFEST_BYTES_MAX: u64 = 16 * 1_024 * 1_024;

#[derive(Debug, Args)]
pub struct Options {
    /// The file to create, or - for stdout [default: dunlin-support-TIME.tar.gz].
    #[arg(long, value_name = "FILE", value_parser = values::path())]
    output: Option<PathBuf>,
    #[command(flatten)]
    at: AdminTarget,
}

pub fn run(Options { output, at }: &Options) -> Result<(), Failure> {
    let is_piped = output.as_deref() == Some(Path::new("-"));
    if is_piped && (at.json || std::io::IsTerminal::is_terminal(&std::io::stdout())) {
        return Err(Exit::Usage
            .because("--output - writes an archive: redirect stdout, and leave out --json"));
    }
    let (archive, manifest) = runtime()?
        .block_on(download(at))
        .map_err(|error| Exit::Unavailable.with(error))?;
    note_missing(&manifest.unanswered);
    if let Some(why) = &manifest.incomplete {
        note(one_line(why));
    }
    if is_piped {
        let mut stdout = std::io::stdout();
        let written = stdout.write_all(&archive).and_then(|()| stdout.flush());
        return written
            .map_err(|error| Exit::Io.because(format!("could not write to stdout: {error}")));
    }
    let default = || {
        format!(
            "{FOLDER}-{}.tar.gz",
            time(manifest.at).replace(['-', ':'], "")
        )
        .into()
    };
    let path = output.clone().unwrap_or_else(default);
    let name = path.display().to_string();
    store(&path, &archive).map_err(|error| {
        Exit::Io.because(format!(
            "could not write {name}: {error}; choose another file with --output"
        ))
    })?;
    let mut table = Table::new(&["process", "role", "version", "commit"]);
    for one in &manifest.processes {
        table.row([
            &one.peer.name,
            &one.peer.role.as_str(),
            &one.version,
            &one.commit,
        ]);
    }
    let mut result = json!(manifest);
    result["file"] = name.as_str().into();
    show(at, &result, |_| {
        format!("{table}\nwrote {}\n", one_line(&name))
    })
}

async fn download(at: &AdminTarget) -> anyhow::Result<(Bytes, Manifest)> {
    let (mut connection, token) = (at.connect().await?, environment::admin_token());
    let response = connection.download(
        routes::SUPPORT_BUNDLE.path(),
        token.as_ref(),
        ARCHIVE_BYTES_MAX,
    );
    let (status, archive) = response.await?;
    ensure!(
        status.is_success(),
        at.refused(status, &String::from_utf8_lossy(&archive))
    );
    let manifest = manifest(&archive)
        .context("the response is not a support bundle; is this an admin address?")?;
    Ok((archive, manifest))
}

fn manifest(archive: &[u8]) -> std::io::Result<Manifest> {
    let mut archive = tar::Archive::new(GzDecoder::new(archive).take(MANIFEST_BYTES_MAX));
    let first = archive
        .entries()?
        .next()
        .ok_or(ErrorKind::UnexpectedEof)??;
    Ok(serde_json::from_str(&std::io::read_to_string(first)?)?)
}

/// Replaces no file, and leaves no half of one.
fn store(path: &Path, archive: &[u8]) -> std::io::Result<()> {
    let mut file = File::options()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(archive)
        .inspect_err(|_| drop(std::fs::remove_file(path)))
}
