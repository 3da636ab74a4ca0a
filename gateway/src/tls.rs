//! Shell: TLS for clients and backends. The certificate comes from files or from an authority,
//! and is replaced while the gateway runs. Open connections stay.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use runtime::pem::expiry;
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

pub mod acme;
mod files;

pub use files::{Error, Files};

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

/// Where the certificate comes from.
#[derive(Debug, Clone)]
pub enum Source {
    /// Files that somebody else renews.
    Files(Files),
    /// An authority from which the gateway orders it.
    Acme(Box<acme::Config>),
}

/// The certificates that handshakes use.
#[derive(Debug, Default)]
struct Certificates {
    /// `None` until an authority has issued the first one. Handshakes fail meanwhile.
    current: RwLock<Option<Arc<CertifiedKey>>>,
    /// By domain, the proofs for the order that is in progress.
    proofs: RwLock<HashMap<String, Arc<CertifiedKey>>>,
}

impl Certificates {
    fn current(&self) -> Option<Arc<CertifiedKey>> {
        let current = self.current.read();
        current.unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn replace(&self, key: CertifiedKey) {
        *self.current.write().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(key));
    }

    fn add_proof(&self, domain: String, proof: CertifiedKey) {
        let mut proofs = self.proofs.write().unwrap_or_else(PoisonError::into_inner);
        proofs.insert(domain, Arc::new(proof));
    }

    fn clear_proofs(&self) {
        let mut proofs = self.proofs.write().unwrap_or_else(PoisonError::into_inner);
        proofs.clear();
    }

    fn report_expiry(&self, metrics: &Metrics) {
        if let Some(expiry) = self.current().and_then(|current| expiry(&current.cert)) {
            metrics.set_certificate_expiry(expiry);
        }
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if hello.alpn().is_some_and(|offered| offered.eq([ACME])) {
            let proofs = self.proofs.read().unwrap_or_else(PoisonError::into_inner);
            return proofs.get(hello.server_name()?).cloned();
        }
        self.current()
    }
}

/// What replaces the certificate.
enum Renewal {
    Files(files::Reloader),
    Acme(Box<acme::Renewer>),
}

/// Accepts TLS connections. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Tls {
    acceptor: TlsAcceptor,
    certificates: Arc<Certificates>,
    renewal: Arc<Renewal>,
}

impl Tls {
    /// Loads the certificate of a gateway that listens at `address`.
    pub(crate) fn load(
        source: Source,
        http2: Http2,
        address: SocketAddr,
    ) -> Result<Self, crate::Error> {
        let certificates = Arc::new(Certificates::default());
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::clone(&certificates) as Arc<dyn ResolvesServerCert>);
        if http2 != Http2::Off {
            config.alpn_protocols.push(HTTP2.to_vec());
        }
        config.alpn_protocols.push(b"http/1.1".to_vec());
        let renewal = match source {
            Source::Files(files) => Renewal::Files(files::Reloader::load(files, &certificates)?),
            Source::Acme(acme) => {
                config.alpn_protocols.push(ACME.to_vec());
                let renewer = acme::Renewer::load(*acme, address, &certificates)?;
                Renewal::Acme(Box::new(renewer))
            }
        };
        Ok(Self {
            acceptor: TlsAcceptor::from(Arc::new(config)),
            certificates,
            renewal: Arc::new(renewal),
        })
    }

    /// Replaces the certificate when there is a new one, until the shutdown.
    pub(crate) async fn keep_fresh(
        self,
        metrics: Arc<Metrics>,
        mut shutdown: watch::Receiver<bool>,
    ) {
        let renewing = async {
            match &*self.renewal {
                Renewal::Files(reloader) => reloader.run(&self.certificates, &metrics).await,
                Renewal::Acme(renewer) => renewer.run(&self.certificates, &metrics).await,
            }
        };
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop) => {}
            () = renewing => {}
        }
    }

    /// Does the TLS handshake. `None`: it failed or timed out.
    pub(crate) async fn accept(
        &self,
        stream: TcpStream,
        mut before_read: impl FnMut(&TcpStream),
    ) -> Option<Stream> {
        let mut accepting = self.acceptor.accept(stream);
        let accepting = std::future::poll_fn(|cx| {
            accepting.get_ref().into_iter().for_each(&mut before_read);
            std::pin::Pin::new(&mut accepting).poll(cx)
        });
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
