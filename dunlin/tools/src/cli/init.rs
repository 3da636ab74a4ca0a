//! `dunlin init`: writes a first configuration file. It never replaces a file, whose secret
//! backends may use.

use std::fs::OpenOptions;
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use clap::Args;
use dunlin_config::exit::{Exit, Failure};

use super::inspect::print;
use crate::terminal::note;

#[derive(Debug, Args)]
pub struct Options {
    /// The file to write.
    #[arg(default_value = "dunlin.toml")]
    file: PathBuf,
}

pub fn run(Options { file }: &Options) -> Result<(), Failure> {
    let (key, secret, shown) = (random::<10>()?, random::<24>()?, file.display());
    let text = format!(include_str!("init.toml"), key = key, secret = secret);
    create(file, &text).map_err(|error| {
        Exit::Io.because(match error.kind() {
            ErrorKind::AlreadyExists => {
                format!(
                    "{shown} exists and was not changed; name another file with `dunlin init FILE`"
                )
            }
            _ => {
                let error = runtime::permissions::explain(file, error);
                format!("could not write {shown}: {error}")
            }
        })
    })?;
    note(format_args!(
        "wrote {shown}, which only you can read. It contains a secret, so keep it out of Git"
    ));
    note(format_args!(
        "start the server with `dunlin server --config {shown}`"
    ));
    note("commands such as `dunlin pub` use the app after this line:");
    print(&format!("export DUNLIN_APP=1:{key}:{secret}\n"))
}

/// Leaves no part of a file behind, which would stop the next attempt.
fn create(path: &Path, text: &str) -> io::Result<()> {
    let mut options = OpenOptions::new();
    let mut file = options
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    let written = file
        .write_all(text.as_bytes())
        .and_then(|()| file.sync_all());
    written.inspect_err(|_| drop(std::fs::remove_file(path)))
}

#[expect(clippy::disallowed_methods, reason = "shell: creates a random secret")]
fn random<const BYTES: usize>() -> Result<String, Failure> {
    let mut bytes = [0; BYTES];
    proto::random::fill(&mut bytes).map_err(|error| Exit::Software.with(error))?;
    Ok(hex::encode(bytes))
}
