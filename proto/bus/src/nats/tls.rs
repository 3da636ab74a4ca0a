//! TLS to the servers of the bus. Certificate files are read again for each connection,
//! because they are renewed while a process runs. If a file cannot be used at that moment,
//! for example because it is being written, its last valid content is used.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use async_nats::rustls::client::danger::{
    HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier,
};
use async_nats::rustls::client::{ResolvesClientCert, WebPkiServerVerifier};
use async_nats::rustls::crypto::{CryptoProvider, ring};
use async_nats::rustls::pki_types::pem::PemObject;
use async_nats::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use async_nats::rustls::sign::CertifiedKey;
use async_nats::rustls::{
    ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
};

use super::access::{ConnectError, read};
use crate::pem::{Contents, Identity};

/// The certificate authorities in a CA file.
pub(super) struct Roots {
    store: RootCertStore,
    /// Whether the client library can read the file itself.
    pub(super) is_plain: bool,
}

/// A TLS configuration that trusts the authorities in a file, or those of the system, and
/// has the client certificate, if there is one.
pub(super) fn config(
    ca: Option<PathBuf>,
    certificate: Option<(PathBuf, PathBuf)>,
) -> Result<ClientConfig, ConnectError> {
    let provider = Arc::new(ring::default_provider());
    let servers = Servers {
        last: Mutex::new(verifier(ca.as_deref(), &provider)?),
        provider: Arc::clone(&provider),
        ca,
    };
    let config = ClientConfig::builder()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(servers));
    let Some((certificate, key)) = certificate else {
        return Ok(config.with_no_client_auth());
    };
    let shown = Shown {
        last: Mutex::new(certified(&certificate, &key, &provider)?),
        provider,
        certificate,
        key,
    };
    Ok(config.with_client_cert_resolver(Arc::new(shown)))
}

pub(super) fn roots_of(path: &Path) -> Result<Roots, ConnectError> {
    let bytes = read("NATS CA file", path)?;
    let refused = |reason: String| ConnectError::NotCertificates {
        path: path.to_owned(),
        reason,
    };
    let certificates = Contents::read(&bytes).and_then(Contents::certificates);
    let certificates = certificates.map_err(|error| refused(error.to_string()))?;
    let plain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&bytes).collect();
    let is_plain = plain.is_ok_and(|plain| plain == certificates);
    let mut store = RootCertStore::empty();
    for certificate in certificates {
        let added = store.add(certificate);
        added.map_err(|error| refused(error.to_string()))?;
    }
    Ok(Roots { store, is_plain })
}

fn verifier(
    ca: Option<&Path>,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<WebPkiServerVerifier>, ConnectError> {
    let roots = match ca {
        Some(path) => roots_of(path)?.store,
        None => {
            let mut system = RootCertStore::empty();
            system.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
            system
        }
    };
    let verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider));
    verifier.build().map_err(|_| ConnectError::NoAuthorities)
}

/// A certificate and its key, which must belong together.
fn certified(
    certificate: &Path,
    key: &Path,
    provider: &CryptoProvider,
) -> Result<Arc<CertifiedKey>, ConnectError> {
    const CERTIFICATE: &str = "certificate for the bus";
    const KEY: &str = "key of the certificate for the bus";
    let refused = |what, path: &Path, reason: String| ConnectError::NotCertificate {
        what,
        path: path.to_owned(),
        reason,
    };
    let chain = Contents::read(&read(CERTIFICATE, certificate)?).and_then(Contents::certificates);
    let chain = chain.map_err(|error| refused(CERTIFICATE, certificate, error.to_string()))?;
    let keys = Contents::read(&read(KEY, key)?).and_then(Contents::keys);
    let identity = keys.and_then(|keys| Identity::new(chain, keys));
    let identity = identity.map_err(|error| refused(KEY, key, error.to_string()))?;
    let certified = CertifiedKey::from_der(identity.chain, identity.key, provider);
    let certified = certified.map_err(|error| refused(KEY, key, error.to_string()))?;
    Ok(Arc::new(certified))
}

/// Verifies the certificates of servers.
#[derive(Debug)]
struct Servers {
    ca: Option<PathBuf>,
    provider: Arc<CryptoProvider>,
    last: Mutex<Arc<WebPkiServerVerifier>>,
}

impl Servers {
    fn last(&self) -> Arc<WebPkiServerVerifier> {
        Arc::clone(&self.last.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Ok(renewed) = verifier(self.ca.as_deref(), &self.provider) {
            *self.last.lock().unwrap_or_else(PoisonError::into_inner) = renewed;
        }
        let verifier = self.last();
        verifier.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.last()
            .verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.last()
            .verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.last().supported_verify_schemes()
    }
}

/// The client certificate.
#[derive(Debug)]
struct Shown {
    certificate: PathBuf,
    key: PathBuf,
    provider: Arc<CryptoProvider>,
    last: Mutex<Arc<CertifiedKey>>,
}

impl ResolvesClientCert for Shown {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Ok(renewed) = certified(&self.certificate, &self.key, &self.provider) {
            *last = renewed;
        }
        Some(Arc::clone(&last))
    }

    fn has_certs(&self) -> bool {
        true
    }
}
