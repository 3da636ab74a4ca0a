//! `dunlin certs`: creates the certificate files of the nodes. It overwrites files only
//! with `--renew`, and only the owner can read the keys.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::file::read_text;
use dunlin_config::values;
use proto::app::Secret;
use proto::id::NodeId;
use proto::time::UnixTime;

use crate::certs::{self, Error, Pair};

/// The life of certificates from the commands without `--valid-days`.
const VALID_DAYS: u32 = 3_650;

#[derive(Debug, Args)]
pub struct Options {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a certificate authority for the nodes of a cluster: ca.crt and ca.key.
    Init {
        /// Directory for the files; created if it does not exist.
        dir: PathBuf,
        /// Days until the certificate expires.
        #[arg(long, value_name = "N", default_value_t = 3_650, value_parser = values::within(values::count::<u32>, 1..=36_500))]
        valid_days: u32,
    },
    /// Create a certificate for a node, signed by the authority: NAME.crt and NAME.key.
    Node {
        /// Directory with ca.crt and ca.key, also for the new files.
        dir: PathBuf,
        /// Name of the node, as in `dunlin node --name`.
        name: NodeId,
        /// Days until the certificate expires.
        #[arg(long, value_name = "N", default_value_t = 825, value_parser = values::within(values::count::<u32>, 1..=36_500))]
        valid_days: u32,
        /// Replace existing files, with a new key.
        #[arg(long)]
        renew: bool,
    },
    /// Create the authority and the certificates of these nodes, as far as they do not exist.
    Cluster {
        /// Directory for the files; created if it does not exist.
        #[arg(value_parser = values::path())]
        dir: PathBuf,
        /// Names of the nodes.
        #[arg(required = true)]
        names: Vec<NodeId>,
    },
    /// Create one certificate for all nodes, as the Helm chart uses it: tls.crt and tls.key. Also creates the authority if it does not exist.
    Shared {
        /// Directory for the files; created if it does not exist.
        #[arg(value_parser = values::path())]
        dir: PathBuf,
    },
}

pub fn run(options: &Options) -> Result<(), Failure> {
    match &options.command {
        Command::Init { dir, valid_days } => init(dir, *valid_days).inspect(|()| {
            eprintln!("dunlin: next, run dunlin certs node {} NAME", dir.display());
        }),
        Command::Node {
            dir,
            name,
            valid_days,
            renew,
        } => node(dir, name, *valid_days, *renew),
        Command::Cluster { dir, names } => cluster(dir, names),
        Command::Shared { dir } => shared(dir),
    }
}

fn cluster(dir: &Path, names: &[NodeId]) -> Result<(), Failure> {
    let is_missing = |name: &str| !Files::of(dir, name).certificate.exists();
    if is_missing("ca") {
        init(dir, VALID_DAYS)?;
    }
    let mut missing = names.iter().filter(|name| is_missing(name.as_str()));
    missing.try_for_each(|name| node(dir, name, VALID_DAYS, false))
}

fn shared(dir: &Path) -> Result<(), Failure> {
    let files = Files::of(dir, "tls");
    files.refuse_existing("to renew the certificate, move tls.crt and tls.key away first")?;
    cluster(dir, &[])?;
    let authority = Files::of(dir, "ca").read()?;
    files.write(&certs::shared(&authority, now(), VALID_DAYS).map_err(failed)?)?;
    eprintln!(
        "dunlin: created a certificate for all nodes, valid for {VALID_DAYS} days. Nodes need ca.crt, tls.crt and tls.key"
    );
    Ok(())
}

/// The files of a certificate and its key.
struct Files {
    certificate: PathBuf,
    key: PathBuf,
}

impl Files {
    fn of(dir: &Path, name: &str) -> Self {
        Self {
            certificate: dir.join(format!("{name}.crt")),
            key: dir.join(format!("{name}.key")),
        }
    }

    fn both(&self) -> [&Path; 2] {
        [&self.certificate, &self.key]
    }

    fn refuse_existing(&self, what_to_do: &str) -> Result<(), Failure> {
        match self.both().into_iter().find(|file| file.exists()) {
            None => Ok(()),
            Some(file) => Err(Exit::Io.because(format!(
                "{} exists already and was not changed; {what_to_do}",
                file.display()
            ))),
        }
    }

    fn read(&self) -> Result<Pair, Failure> {
        let [certificate, key] = self.both().map(|file| {
            read_text(file).map_err(|error| {
                Exit::Io.because(format!(
                    "could not read {}: {error}; `dunlin certs init` creates a certificate \
                     authority",
                    file.display()
                ))
            })
        });
        Ok(Pair {
            certificate: certificate?,
            key: Secret::new(&key?),
        })
    }

    /// Writes both files under other names first, so that a full disk does not destroy
    /// existing files. Prints their paths.
    fn write(&self, pair: &Pair) -> Result<(), Failure> {
        write_new(&temporary_path(&self.key), pair.key.expose(), 0o600)?;
        write_new(&temporary_path(&self.certificate), &pair.certificate, 0o644)?;
        for file in [&self.key, &self.certificate] {
            std::fs::rename(temporary_path(file), file)
                .map_err(|error| could_not_write(file, error))?;
        }
        println!("{}\n{}", self.certificate.display(), self.key.display());
        Ok(())
    }
}

fn temporary_path(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".new");
    name.into()
}

fn could_not_write(file: &Path, error: std::io::Error) -> Failure {
    let error = runtime::permissions::explain(file, error);
    Exit::Io.because(format!("could not write {}: {error}", file.display()))
}

fn write_new(file: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let write = || -> std::io::Result<()> {
        // A file from an earlier attempt could have another mode.
        match std::fs::remove_file(file) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        let mut open = OpenOptions::new();
        let mut file: File = open.write(true).create_new(true).mode(mode).open(file)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(|error| could_not_write(file, error))
}

fn init(dir: &Path, valid_days: u32) -> Result<(), Failure> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|error| could_not_write(dir, error))?;
    let files = Files::of(dir, "ca");
    files.refuse_existing(
        "with a new authority, new nodes could not connect to the existing ones; use another \
         directory for another cluster",
    )?;
    files.write(&certs::authority(now(), valid_days).map_err(failed)?)?;
    eprintln!(
        "dunlin: created a certificate authority, valid for {valid_days} days. Do not copy {} to servers: anyone with this key \
         can add a node to the cluster",
        files.key.display()
    );
    Ok(())
}

fn node(dir: &Path, name: &NodeId, valid_days: u32, renew: bool) -> Result<(), Failure> {
    dunlin_config::node_name::check(name).map_err(|error| failed(error.into()))?;
    let files = Files::of(dir, name.as_str());
    if !renew {
        files.refuse_existing("--renew replaces it")?;
    }
    let authority = Files::of(dir, "ca");
    let pair = certs::node(&authority.read()?, name, now(), valid_days).map_err(failed)?;
    files.write(&pair)?;
    eprintln!(
        "dunlin: created a certificate for node {name}, valid for {valid_days} days. Copy {}, {} and {} to the \
         --certs directory of the node. Do not copy {} to servers",
        authority.certificate.display(),
        files.certificate.display(),
        files.key.display(),
        authority.key.display(),
    );
    Ok(())
}

fn failed(error: Error) -> Failure {
    let exit = match error {
        Error::Name(_) => Exit::Usage,
        Error::Authority(..) | Error::NotIssuedBy(_) => Exit::Data,
        Error::Make(_) => Exit::Software,
    };
    exit.with(error)
}

#[expect(
    clippy::disallowed_methods,
    reason = "shell: certificates have a start and an end date"
)]
fn now() -> UnixTime {
    UnixTime::now()
}
