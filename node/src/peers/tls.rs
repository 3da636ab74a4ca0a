//! The certificates of nodes, for authentication in both directions.
//!
//! A node's certificate is valid for two names: `node.dunlin`, which every connecting node
//! requests, and `<name>.node.dunlin`, against which the other side checks the name that
//! the node reports.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::id::NodeId;
use quinn::crypto::rustls::{QuicClientConfig, QuicServerConfig};
use runtime::pem::{Contents, Identity, expiry};
use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{self, CertificateDer, ServerName};
use rustls::server::WebPkiClientVerifier;
use rustls::{CertificateError, RootCertStore};

/// A name for which the certificate of every node is valid.
pub(crate) const ANY_NODE: &str = "node.dunlin";
/// Identifies the protocol in TLS.
const ALPN: &[u8] = b"dunlin-node/1";

/// Why the certificates cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A file is missing or has the wrong content.
    #[error(
        "could not use {file}: {problem}; `dunlin certs init DIR` creates an authority, and `dunlin certs node DIR NAME` a certificate for a node"
    )]
    File {
        /// The file.
        file: String,
        /// What is wrong.
        problem: String,
    },
    /// All other nodes would reject the certificate.
    #[error("the certificate {file} cannot be used: {problem}")]
    Unusable {
        /// The file.
        file: String,
        /// What is wrong.
        problem: String,
    },
}

/// The configurations of both ends.
#[derive(Debug, Clone)]
pub(crate) struct Tls {
    pub(crate) client: quinn::ClientConfig,
    pub(crate) server: quinn::ServerConfig,
    /// When the node's certificate expires.
    pub(crate) expires: Option<runtime::pem::Expiry>,
}

/// The authorities, of which there may be several in the file.
const AUTHORITY: &str = "ca.crt";

/// The certificate and the key of a node: its own files, or those that cert-manager writes.
fn pairs(directory: &Path, name: &NodeId) -> [[PathBuf; 2]; 2] {
    let pair = |name: &str| ["crt", "key"].map(|end| directory.join(format!("{name}.{end}")));
    [pair(name.as_str()), pair("tls")]
}

/// All files that [`Tls::load`] may read.
pub(crate) fn files(directory: &Path, name: &NodeId) -> Vec<PathBuf> {
    let pairs = pairs(directory, name).into_iter().flatten();
    pairs.chain([directory.join(AUTHORITY)]).collect()
}

impl Tls {
    /// Reads `ca.crt`, and `NAME.crt` and `NAME.key` or `tls.crt` and `tls.key`. Checks that
    /// they belong together.
    pub(crate) fn load(directory: &Path, name: &NodeId) -> Result<Self, Error> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let authority = directory.join(AUTHORITY);
        let roots = Arc::new(roots(&authority)?);
        let is_missing = |file: &PathBuf| {
            let seen = std::fs::metadata(file);
            seen.is_err_and(|error| error.kind() == ErrorKind::NotFound)
        };
        let mut pairs = pairs(directory, name).into_iter();
        let Some([certificate, key]) = pairs.find(|pair| !pair.iter().all(is_missing)) else {
            let neither =
                format!("it has neither {name}.crt and {name}.key nor tls.crt and tls.key");
            return Err(file_problem(directory, &neither));
        };
        let keys = contents(&key)?.keys();
        let keys = keys.map_err(|error| file_problem(&key, &error))?;
        let identity = Identity::new(certificates(&certificate)?, keys);
        let Identity {
            chain,
            key: private,
        } = identity.map_err(|error| file_problem(&key, &error))?;
        check_own(&chain, &roots, &provider, name, &certificate)?;
        let expires = expiry(&chain);
        let mismatch = |error: rustls::Error| file_problem(&key, &error);
        let versions = &[&rustls::version::TLS13];
        let mut client = rustls::ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(versions)
            .map_err(mismatch)?
            .with_root_certificates(Arc::clone(&roots))
            .with_client_auth_cert(chain.clone(), private.clone_key())
            .map_err(mismatch)?;
        client.alpn_protocols = vec![ALPN.to_vec()];
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider))
            .build()
            .map_err(|error| file_problem(&authority, &error))?;
        let mut server = rustls::ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .map_err(mismatch)?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, private)
            .map_err(mismatch)?;
        server.alpn_protocols = vec![ALPN.to_vec()];
        let client = QuicClientConfig::try_from(client).map_err(|e| file_problem(&key, &e))?;
        let server = QuicServerConfig::try_from(server).map_err(|e| file_problem(&key, &e))?;
        Ok(Self {
            client: quinn::ClientConfig::new(Arc::new(client)),
            server: quinn::ServerConfig::with_crypto(Arc::new(server)),
            expires,
        })
    }
}

fn file_problem(file: &Path, error: &dyn std::fmt::Display) -> Error {
    Error::File {
        file: file.display().to_string(),
        problem: error.to_string(),
    }
}

fn contents(file: &Path) -> Result<Contents, Error> {
    let bytes = runtime::permissions::read(file).map_err(|error| file_problem(file, &error))?;
    Contents::read(&bytes).map_err(|error| file_problem(file, &error))
}

fn certificates(file: &Path) -> Result<Vec<CertificateDer<'static>>, Error> {
    let certificates = contents(file)?.certificates();
    certificates.map_err(|error| file_problem(file, &error))
}

fn roots(file: &Path) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(file)? {
        roots
            .add(certificate)
            .map_err(|error| file_problem(file, &error))?;
    }
    Ok(roots)
}

/// Verifies the node's own certificate in the same way as other nodes.
fn check_own(
    chain: &[CertificateDer<'static>],
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    name: &NodeId,
    file: &Path,
) -> Result<(), Error> {
    let unusable = |problem: String| Error::Unusable {
        file: file.display().to_string(),
        problem,
    };
    let verifier =
        WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider))
            .build()
            .map_err(|error| unusable(error.to_string()))?;
    let Some((own, rest)) = chain.split_first() else {
        return Ok(());
    };
    let any = ServerName::try_from(ANY_NODE).expect("a valid name");
    verifier
        .verify_server_cert(own, rest, &any, &[], pki_types::UnixTime::now())
        .map_err(|error| unusable(explain(&error)))?;
    if !is_valid_for(own, name) {
        return Err(unusable(format!(
            "it is not valid for a node named {name}; create one with `dunlin certs node DIR {name}`"
        )));
    }
    Ok(())
}

/// Whether a certificate is valid for the name of a node.
pub(crate) fn is_valid_for(certificate: &CertificateDer<'_>, name: &NodeId) -> bool {
    let text = format!("{}.{ANY_NODE}", name.as_str().to_ascii_lowercase());
    let Ok(name) = ServerName::try_from(text) else {
        return false;
    };
    webpki::EndEntityCert::try_from(certificate)
        .is_ok_and(|certificate| certificate.verify_is_valid_for_subject_name(&name).is_ok())
}

/// Explains what is wrong with a certificate, and what to do.
pub(crate) fn explain(error: &rustls::Error) -> String {
    use CertificateError as E;
    let rustls::Error::InvalidCertificate(problem) = error else {
        return error.to_string();
    };
    match problem {
        E::Expired | E::ExpiredContext { .. } => {
            "it has expired; renew it with `dunlin certs node DIR NAME --renew`".into()
        }
        E::NotValidYet | E::NotValidYetContext { .. } => {
            "it is not valid yet; check the clocks of all machines".into()
        }
        E::UnknownIssuer | E::BadSignature => "it was signed by another authority than ca.crt; \
                                               all nodes of a cluster need certificates of the \
                                               same authority"
            .into(),
        other => other.to_string(),
    }
}

/// Explains why a handshake failed.
pub(crate) fn explain_handshake(error: &quinn::ConnectionError) -> String {
    let text = error.to_string();
    // The other side sends only an alert: RFC 8446, section 6.2.
    let alert = |number: u8| quinn_code(error) == Some(number);
    if text.contains("Expired") || alert(45) {
        return format!(
            "a certificate has expired ({text}); renew it with `dunlin certs node DIR NAME --renew`"
        );
    }
    if text.contains("UnknownIssuer") || text.contains("BadSignature") || alert(48) || alert(51) {
        return format!(
            "its certificate and ours were signed by different authorities ({text}); all nodes of a cluster need certificates of the same authority"
        );
    }
    if alert(42) || alert(46) || alert(116) {
        return format!("one side rejected the other's certificate ({text})");
    }
    text
}

/// The TLS alert in a QUIC error: RFC 9001, section 4.8.
fn quinn_code(error: &quinn::ConnectionError) -> Option<u8> {
    let code: u64 = match error {
        quinn::ConnectionError::TransportError(error) => error.code.into(),
        quinn::ConnectionError::ConnectionClosed(close) => close.error_code.into(),
        _ => return None,
    };
    (0x100..0x200)
        .contains(&code)
        .then_some((code & 0xff) as u8)
}
