//! Shell: TLS for clients and backends. The certificate is reloaded when its files change.

use std::path::PathBuf;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use proto::time::UnixTime;
use proto_bus::conditions;
use proto_bus::conditions::of_gateways::{
    CLIENT_PORT_CERTIFICATE_INVALID, CLIENT_PORT_CERTIFICATE_REJECTED,
};
use proto_bus::conditions::of_processes::CERTIFICATE_EXPIRES_SOON;
use proto_bus::files::WatchedFiles;
use proto_bus::pem::{Contents, Identity, expiry, renewal_due, validity_problem};
use rustls::ServerConfig;
use rustls::crypto::ring::default_provider;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use crate::Http2;
use crate::metrics::Metrics;

/// Timeout of a handshake.
pub(crate) const HANDSHAKE: Duration = Duration::from_secs(10);
/// How often the dates of the certificate are compared with the clock.
const REVIEW_EVERY: Duration = Duration::from_secs(5);
/// The name of HTTP/2 in TLS (RFC 9113, 3.2).
pub(crate) const HTTP2: &[u8] = b"h2";
/// The protocol with which a certificate authority checks a domain (RFC 8737). Such a connection
/// ends after its handshake.
pub const ACME: &[u8] = b"acme-tls/1";

/// An encrypted connection.
pub(crate) type Stream = TlsStream<TcpStream>;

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
            let bytes = proto_bus::permissions::read(file).map_err(|why| why.to_string())?;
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

/// The current certificate.
#[derive(Debug)]
struct Current(RwLock<Arc<CertifiedKey>>);

impl Current {
    fn get(&self) -> Arc<CertifiedKey> {
        Arc::clone(&self.0.read().unwrap_or_else(PoisonError::into_inner))
    }

    fn replace(&self, key: CertifiedKey) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(key);
    }
}

impl ResolvesServerCert for Current {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }
}

/// Accepts TLS connections.
#[derive(Clone)]
pub(crate) struct Tls {
    acceptor: TlsAcceptor,
    current: Arc<Current>,
    files: Files,
    watched: WatchedFiles,
}

impl Tls {
    /// Loads the certificate.
    pub(crate) fn load(files: Files, http2: Http2) -> Result<Self, Error> {
        let watched = WatchedFiles::new([files.certificate.clone(), files.key.clone()]);
        let current = Arc::new(Current(RwLock::new(Arc::new(files.read()?))));
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .map_err(|why| files.unusable(&why))?
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&current) as Arc<dyn ResolvesServerCert>);
        if http2 != Http2::Off {
            config.alpn_protocols.push(HTTP2.to_vec());
        }
        config.alpn_protocols.push(b"http/1.1".to_vec());
        Ok(Self {
            acceptor: TlsAcceptor::from(Arc::new(config)),
            current,
            files,
            watched,
        })
    }

    /// Reloads the certificate when its files change, until the shutdown. If the new files cannot be
    /// used, the current certificate stays.
    pub(crate) async fn keep_fresh(
        mut self,
        metrics: Arc<Metrics>,
        mut shutdown: watch::Receiver<bool>,
    ) {
        let [ok, failed] = metrics.certificate_reloads();
        loop {
            self.review(&metrics);
            tokio::select! {
                _ = shutdown.wait_for(|stop| *stop) => return,
                () = self.watched.changed() => {}
                () = tokio::time::sleep(REVIEW_EVERY) => continue,
            }
            match self.files.read() {
                Ok(key) => {
                    self.current.replace(key);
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
    fn review(&self, metrics: &Metrics) {
        let (current, now) = (self.current.get(), UnixTime::now());
        if let Some(expiry) = expiry(&current.cert) {
            metrics.certificate_expires_at(expiry);
        }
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

    /// Does the TLS handshake. `None`: it failed or timed out.
    pub(crate) async fn accept(&self, stream: TcpStream) -> Option<Stream> {
        let accepting = self.acceptor.accept(stream);
        match tokio::time::timeout(HANDSHAKE, accepting).await {
            Ok(Ok(stream)) => Some(stream),
            Ok(Err(error)) => {
                tracing::debug!(%error, "a TLS handshake failed");
                None
            }
            Err(_) => None,
        }
    }
}
