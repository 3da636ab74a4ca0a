//! Where trusted certificates come from. Reading those of a system takes milliseconds, so a
//! source is read again only when its file has changed, or after [`KEPT`].

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;
use rustls_native_certs::{CertificateResult, load_certs_from_paths, load_native_certs};

use super::Error;
use crate::pem::Contents;

/// The longest time until a change counts that the metadata of one path does not show: in
/// the store of the system, or within a file of a directory.
const KEPT: Duration = Duration::from_secs(60);

static PROCESS: OnceLock<Process> = OnceLock::new();

/// What the whole process trusts. By default, these are the authorities of the system.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Trust {
    /// `SSL_CERT_FILE`, which replaces the authorities of the system.
    pub file: Option<PathBuf>,
    /// `SSL_CERT_DIR`, which replaces them too.
    pub directories: Vec<PathBuf>,
    /// `NODE_EXTRA_CA_CERTS`, which adds to the others.
    pub extra: Option<PathBuf>,
    /// Whether Mastodon has `NODE_TLS_REJECT_UNAUTHORIZED=0`. It applies only to
    /// [`Tls::for_mastodon`](super::Tls::for_mastodon).
    pub mastodon_unverified: bool,
}

#[derive(Debug)]
pub(super) struct Process {
    pub(super) sources: Vec<Source>,
    pub(super) mastodon_unverified: bool,
}

/// A file, a directory or the store of the system, with its last valid content.
#[derive(Debug)]
pub(super) struct Source {
    place: Place,
    last: Mutex<Reading>,
}

#[derive(Debug)]
enum Place {
    System,
    /// With its purpose, for messages.
    File(&'static str, PathBuf),
    Directory(PathBuf),
}

#[derive(Debug, Default)]
struct Reading {
    certificates: Arc<[CertificateDer<'static>]>,
    problem: Option<Error>,
    /// `None` before the first reading.
    made: Option<(Instant, Option<Stamp>)>,
}

/// The inode of a file, its size, and the time of its last change.
type Stamp = (u64, u64, i64, i64);

impl Trust {
    /// Makes this count for all outgoing connections, and returns the files that cannot be
    /// used at present. Only the first call counts, and only before the first handshake.
    #[must_use = "the problems must be reported"]
    pub fn install(self) -> Vec<Error> {
        let sources = PROCESS.get_or_init(|| self.into()).sources.iter();
        let named = sources.filter(|source| source.place.path().is_some());
        named.filter_map(|source| source.refresh(KEPT).1).collect()
    }
}

impl From<Trust> for Process {
    fn from(trust: Trust) -> Self {
        let file = trust.file.map(|path| Place::File("SSL_CERT_FILE", path));
        let directories = trust.directories.into_iter().map(Place::Directory);
        let mut places: Vec<Place> = file.into_iter().chain(directories).collect();
        if places.is_empty() {
            places.push(Place::System);
        }
        places.extend(
            trust
                .extra
                .map(|path| Place::File("NODE_EXTRA_CA_CERTS", path)),
        );
        Self {
            sources: places.into_iter().map(Source::new).collect(),
            mastodon_unverified: trust.mastodon_unverified,
        }
    }
}

pub(super) fn process() -> &'static Process {
    PROCESS.get_or_init(|| Trust::default().into())
}

impl Source {
    fn new(place: Place) -> Self {
        let last = Mutex::default();
        Self { place, last }
    }

    /// The CA file of one kind of server, which must be valid now.
    pub(super) fn file(path: PathBuf) -> Result<Self, Error> {
        let source = Self::new(Place::File("CA file", path));
        source.refresh(KEPT).1.map_or(Ok(source), Err)
    }

    pub(super) fn certificates(&self) -> Arc<[CertificateDer<'static>]> {
        self.refresh(KEPT).0
    }

    /// The path, and why it cannot be used. It is read only if it has changed. `None` for the store of
    /// the system.
    pub(super) fn review(&self) -> Option<(&Path, Option<Error>)> {
        let path = self.place.path()?;
        Some((path, self.refresh(Duration::MAX).1))
    }

    /// Why the last reading failed.
    pub(super) fn problem(&self) -> Option<Error> {
        let last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        last.problem.clone()
    }

    /// The last valid content, and why the last reading failed. A reading counts for `kept`.
    fn refresh(&self, kept: Duration) -> (Arc<[CertificateDer<'static>]>, Option<Error>) {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let metadata = self.place.path().and_then(|path| path.metadata().ok());
        let stamp = metadata.map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()));
        let is_fresh = |(time, seen): (Instant, _)| seen == stamp && time.elapsed() < kept;
        if !last.made.is_some_and(is_fresh) {
            last.made = Some((Instant::now(), stamp));
            let read = self.place.read();
            last.problem = read
                .map(|certificates| last.certificates = certificates.into())
                .err();
        }
        (Arc::clone(&last.certificates), last.problem.clone())
    }
}

impl Place {
    fn path(&self) -> Option<&Path> {
        match self {
            Self::System => None,
            Self::File(_, path) | Self::Directory(path) => Some(path),
        }
    }

    fn read(&self) -> Result<Vec<CertificateDer<'static>>, Error> {
        let (what, read) = match self {
            Self::System => {
                let none = "it is empty; install the package ca-certificates";
                ("source of authorities", found(load_native_certs(), none))
            }
            Self::File(what, path) => (*what, of_file(path)),
            Self::Directory(path) => {
                let loaded = load_certs_from_paths(None, Some(path));
                (
                    "SSL_CERT_DIR",
                    found(loaded, "no file in it has a certificate"),
                )
            }
        };
        read.map_err(|reason| Error {
            what,
            path: self
                .path()
                .unwrap_or("the store of the system".as_ref())
                .into(),
            reason,
        })
    }
}

fn found(loaded: CertificateResult, none: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let problem = loaded.errors.first().map(ToString::to_string);
    if loaded.certs.is_empty() {
        return Err(problem.unwrap_or_else(|| none.to_owned()));
    }
    if let Some(problem) = problem {
        tracing::warn!("some certificate authorities cannot be read: {problem}");
    }
    Ok(loaded.certs)
}

fn of_file(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates = contents(path)?.certificates();
    let certificates = certificates.map_err(|error| error.to_string())?;
    match RootCertStore::empty().add_parsable_certificates(certificates.iter().cloned()) {
        (0, _) => return Err("its certificates are damaged".to_owned()),
        (_, 0) => {}
        (_, damaged) => {
            tracing::warn!(path = %path.display(), damaged, "damaged certificates are left out");
        }
    }
    Ok(certificates)
}

pub(super) fn contents(path: &Path) -> Result<Contents, String> {
    let bytes = std::fs::read(path).map_err(|error| format!("cannot read it: {error}"))?;
    Contents::read(&bytes).map_err(|error| error.to_string())
}
