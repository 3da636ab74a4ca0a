//! Shell: a certificate in files, which is read again when they change.

use std::path::PathBuf;

use proto::time::UnixTime;
use runtime::conditions;
use runtime::conditions::of_gateways::{
    CLIENT_PORT_CERTIFICATE_INVALID, CLIENT_PORT_CERTIFICATE_REJECTED,
};
use runtime::conditions::of_processes::CERTIFICATE_EXPIRES_SOON;
use runtime::files::WatchedFiles;
use runtime::pem::{Contents, Identity, renewal_due, validity_problem};
use rustls::crypto::ring::default_provider;
use rustls::sign::CertifiedKey;

use super::{Certificates, REVIEW_EVERY};
use crate::metrics::Metrics;

/// The files of a certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Files {
    /// The certificate and all intermediate certificates as PEM, in any order.
    pub certificate: PathBuf,
    /// The private key as PEM.
    pub key: PathBuf,
}

/// A certificate that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read, or has other contents.
    #[error("could not read {what} from {}: {why}", file.display())]
    Unreadable {
        /// The expected contents.
        what: &'static str,
        /// The file.
        file: PathBuf,
        /// The reason.
        why: String,
    },
    /// Certificate and key do not belong together, or are not supported.
    #[error("the certificate in {} and the key in {} cannot be used: {why}", files.certificate.display(), files.key.display())]
    Unusable {
        /// The files.
        files: Files,
        /// The reason.
        why: String,
    },
}

impl Files {
    fn read(&self) -> Result<CertifiedKey, Error> {
        let contents = |file: &PathBuf| {
            let bytes = runtime::permissions::read(file).map_err(|why| why.to_string())?;
            Contents::read(&bytes).map_err(|why| why.to_string())
        };
        let unreadable = |what, file: &PathBuf, why: String| Error::Unreadable {
            what,
            file: file.clone(),
            why,
        };
        let certificates = contents(&self.certificate)
            .and_then(|contents| contents.certificates().map_err(|why| why.to_string()))
            .map_err(|why| unreadable("a certificate", &self.certificate, why))?;
        let keys = contents(&self.key)
            .and_then(|contents| contents.keys().map_err(|why| why.to_string()))
            .map_err(|why| unreadable("a private key", &self.key, why))?;
        let Identity { chain, key } =
            Identity::new(certificates, keys).map_err(|why| self.unusable(&why))?;
        CertifiedKey::from_der(chain, key, &default_provider()).map_err(|why| self.unusable(&why))
    }

    fn unusable(&self, why: &dyn std::fmt::Display) -> Error {
        Error::Unusable {
            files: self.clone(),
            why: why.to_string(),
        }
    }
}

/// Follows the files.
pub(super) struct Reloader {
    files: Files,
    watched: WatchedFiles,
}

impl Reloader {
    /// Reads the certificate for the first time.
    pub(super) fn load(files: Files, certificates: &Certificates) -> Result<Self, Error> {
        let watched = WatchedFiles::new([files.certificate.clone(), files.key.clone()]);
        certificates.replace(files.read()?);
        Ok(Self { files, watched })
    }

    /// Never returns. If changed files cannot be used, the current certificate stays.
    pub(super) async fn run(&self, certificates: &Certificates, metrics: &Metrics) {
        let [ok, failed] = metrics.certificate_reloads();
        let mut watched = self.watched.clone();
        loop {
            certificates.report_expiry(metrics);
            if let Some(current) = certificates.current() {
                self.review(&current);
            }
            tokio::select! {
                () = watched.changed() => {}
                () = tokio::time::sleep(REVIEW_EVERY) => continue,
            }
            match self.files.read() {
                Ok(key) => {
                    certificates.replace(key);
                    ok.inc();
                    conditions::clear(CLIENT_PORT_CERTIFICATE_REJECTED, "");
                    tracing::info!(file = %self.files.certificate.display(), "reloaded the certificate");
                }
                Err(error) => {
                    failed.inc();
                    let cause = format!("{error}; the previous one stays in use");
                    conditions::raise_again(CLIENT_PORT_CERTIFICATE_REJECTED, "", cause);
                }
            }
        }
    }

    /// Reports the dates of the current certificate.
    fn review(&self, current: &CertifiedKey) {
        let now = UnixTime::now();
        // Clients ignore an expired certificate in the chain if they have another path to an authority.
        let invalid = current
            .cert
            .first()
            .and_then(|own| validity_problem(own, now));
        let due = renewal_due(&current.cert, now).filter(|_| invalid.is_none());
        let file = self.files.certificate.to_string_lossy();
        conditions::set(CLIENT_PORT_CERTIFICATE_INVALID, &file, invalid);
        conditions::set(CERTIFICATE_EXPIRES_SOON, &file, due);
    }
}
