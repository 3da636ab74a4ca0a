//! The one way to make an outgoing TLS connection: to NATS, databases, Redis, the receivers
//! of webhooks, and from the tools. Only the connections between nodes have their own rules.
//!
//! - The authorities of the process ([`Trust`]) are set once, at the start.
//! - A certificate that is itself among the trusted ones is accepted.
//! - Files may be renewed while the process runs: a new connection uses their new content.
//!   While a file cannot be used, its last valid content is used, and [`review()`] reports it.
//! - A failed handshake is explained in plain words, with what to do.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use rustls::ClientConfig;
use rustls::crypto::ring;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

mod authorities;
mod client_certificate;
mod failure;
pub mod http;
mod refusal;
mod review;
#[cfg(test)]
mod tests;
mod verifier;

pub use authorities::Trust;
pub use failure::{explain, explain_printed};
pub use review::review;
pub use tokio_rustls::client::TlsStream;

use client_certificate::Resolver;
use failure::Explanation;
use verifier::Verifier;

/// The TLS settings for one kind of server. Cheap to clone.
#[derive(Clone)]
pub struct Tls {
    config: Arc<ClientConfig>,
    verifier: Verifier,
}

/// What is checked of the certificate of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verification {
    /// The chain to an authority, the dates, and the name of the host.
    Full(Authorities),
    /// The chain to an authority and the dates, but not the name.
    Chain(Authorities),
    /// Nothing: the connection is encrypted, but the server may be anyone.
    None,
}

/// The authorities that may have signed the certificate of a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authorities {
    /// Those of the process.
    Process,
    /// Those of the process, and those in a file.
    Also(PathBuf),
    /// Only those in a file.
    Only(PathBuf),
}

/// The files with which this process identifies itself. Both may be the same file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificate {
    /// The certificate, with its intermediate certificates.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

/// A file that cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{path} cannot be used as the {what}: {reason}")]
pub struct Error {
    /// The purpose of the file.
    pub what: &'static str,
    /// Its path.
    pub path: PathBuf,
    /// The cause.
    pub reason: String,
}

impl Tls {
    /// Reads the files that the arguments name. The authorities of the process are read at
    /// the first handshake, so this may be called before [`Trust::install`].
    ///
    /// # Errors
    /// When one of the files cannot be used.
    pub fn new(
        verification: Verification,
        certificate: Option<ClientCertificate>,
    ) -> Result<Self, Error> {
        let provider = Arc::new(ring::default_provider());
        let verifier = Verifier::new(verification, provider.signature_verification_algorithms)?;
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier.clone()));
        let config = Arc::new(match certificate {
            Some(files) => builder.with_client_cert_resolver(Arc::new(Resolver::new(files)?)),
            None => builder.with_no_client_auth(),
        });
        Ok(Self { config, verifier })
    }

    /// Marks these as the settings for Mastodon's PostgreSQL or Redis. Nothing is verified
    /// then if Mastodon has `NODE_TLS_REJECT_UNAUTHORIZED=0` ([`Trust::mastodon_unverified`]).
    #[must_use]
    pub fn for_mastodon(mut self) -> Self {
        self.verifier.is_for_mastodon = true;
        let mut config = Arc::make_mut(&mut self.config).dangerous();
        config.set_certificate_verifier(Arc::new(self.verifier.clone()));
        self
    }

    /// Offers an application protocol (ALPN), such as `http/1.1`.
    #[must_use]
    pub fn offering(mut self, protocol: &str) -> Self {
        Arc::make_mut(&mut self.config).alpn_protocols = vec![protocol.into()];
        self
    }

    /// The settings for a library that makes the handshake itself. Pass its errors to
    /// [`explain`].
    pub fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }

    /// Starts TLS on a connection to a host, which is a name or an IP address.
    ///
    /// In TLS 1.3, a server refuses a client certificate, or the lack of one, only after
    /// the handshake. Pass the error of the first read to [`explain`].
    ///
    /// # Errors
    /// In plain words. The kind is `InvalidData` if another attempt would fail as well.
    pub async fn connect<S>(&self, host: &str, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
        let name = name.map_err(|_| {
            let text = format!("{host:?} is neither a host name nor an IP address");
            Explanation(text).into_io(io::ErrorKind::InvalidData)
        })?;
        let connected = TlsConnector::from(self.config()).connect(name, stream);
        connected
            .await
            .map_err(|error| failure::of_handshake(&error))
    }

    /// [`connect`](Self::connect) with a time limit. Some servers, such as Redis, do not
    /// answer a handshake at a port without TLS.
    ///
    /// # Errors
    /// Those of `connect`, and `TimedOut`.
    pub async fn connect_within<S>(
        &self,
        limit: Duration,
        host: &str,
        stream: S,
    ) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let connected = tokio::time::timeout(limit, self.connect(host, stream)).await;
        connected.unwrap_or_else(|_| Err(failure::of_silence(limit)))
    }
}

/// Full verification with the authorities of the process, and no client certificate.
impl Default for Tls {
    fn default() -> Self {
        Self::new(Verification::Full(Authorities::Process), None).expect("no file is read")
    }
}

impl std::fmt::Debug for Tls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Tls").field(&self.verifier.wanted).finish()
    }
}
