//! TLS to a server or to the proxy in front of it. The tools trust the certificate
//! authorities of the machine, or the ones in `SSL_CERT_FILE` and `SSL_CERT_DIR`.

use std::io;
use std::sync::{Arc, OnceLock};

use anyhow::Context;
use rustls::crypto::ring;
use rustls::pki_types::ServerName;
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::Permanent;

/// Starts TLS on a connection to this host.
pub(super) async fn secure(stream: TcpStream, host: &str) -> anyhow::Result<TlsStream<TcpStream>> {
    let name = ServerName::try_from(host.to_owned())
        .map_err(|_| Permanent(format!("{host:?} is not a valid host name for TLS")))?;
    let connector = TlsConnector::from(Arc::clone(config()?));
    let connected = connector.connect(name, stream).await;
    connected.map_err(explain)
}

/// Created once, because reading the trusted certificates takes milliseconds.
fn config() -> anyhow::Result<&'static Arc<ClientConfig>> {
    static CONFIG: OnceLock<Arc<ClientConfig>> = OnceLock::new();
    if let Some(config) = CONFIG.get() {
        return Ok(config);
    }
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        let why = found.errors.first();
        let why = why.map(|error| format!(": {error}")).unwrap_or_default();
        return Err(Permanent(format!(
            "this machine has no trusted certificate authorities{why}; install ca-certificates, or set SSL_CERT_FILE to a file with certificates"
        ))
        .into());
    }
    let mut config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()))
        .with_safe_default_protocol_versions()
        .context("could not set up TLS")?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(CONFIG.get_or_init(|| Arc::new(config)))
}

/// Explains a failed handshake. Only a lost connection is worth another attempt.
fn explain(error: io::Error) -> anyhow::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    let problem = match cause {
        None => return error.into(),
        // Two authorities with the same name cause a bad signature.
        Some(Error::InvalidCertificate(
            CertificateError::UnknownIssuer | CertificateError::BadSignature,
        )) => "its certificate is signed by an authority that this machine does not trust; \
             set SSL_CERT_FILE to a file with the certificate of that authority"
            .to_owned(),
        Some(Error::InvalidMessage(_)) => {
            "the server does not use TLS at this port; write http://".to_owned()
        }
        Some(error) => format!("TLS failed: {error}"),
    };
    Permanent(problem).into()
}
