//! Certificates of a gateway, and clients that trust them.

use std::sync::Arc;

use anyhow::{Context, Result};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::WAIT_TIMEOUT;
use crate::nats::Folder;
use crate::process::Dev;

/// A self-signed certificate in a folder.
#[derive(Debug)]
pub struct Certificate {
    /// Folder with `tls.crt` and `tls.key`.
    pub folder: Folder,
    authority: CertificateDer<'static>,
}

impl Certificate {
    pub fn new() -> Result<Self> {
        let folder = Folder::new()?;
        let authority = write(&folder)?;
        Ok(Self { folder, authority })
    }

    /// Replaces the certificate in its folder by a new one.
    pub fn renew(&mut self) -> Result<()> {
        self.authority = write(&self.folder)?;
        Ok(())
    }

    /// The arguments that make a server use the certificate.
    pub fn arguments(&self) -> Result<[String; 4]> {
        let path = |name: &str| {
            let path = self.folder.path(name);
            path.to_str()
                .map(str::to_owned)
                .context("the path is not valid UTF-8")
        };
        let (certificate, key) = (path("tls.crt")?, path("tls.key")?);
        Ok(["--tls-cert".into(), certificate, "--tls-key".into(), key])
    }

    /// Starts a server that uses the certificate.
    pub async fn serve(&self, arguments: &[&str]) -> Result<Dev> {
        let tls = self.arguments()?;
        let tls = tls.iter().map(String::as_str);
        Dev::start_with(tls.chain(arguments.iter().copied())).await
    }

    /// Starts a server that uses the certificate, with a limit on open files.
    pub async fn serve_with_files(&self, most: u32) -> Result<Dev> {
        Dev::start_with_files_and(most, &self.arguments()?).await
    }

    /// Connects to such a server and negotiates a protocol (ALPN).
    pub async fn connect(&self, server: &Dev, protocol: &str) -> Result<TlsStream<TcpStream>> {
        handshake(server, self.authority.clone(), protocol).await
    }

    /// Does a handshake on this socket, and negotiates a protocol.
    pub async fn negotiate(
        &self,
        socket: TcpStream,
        protocol: &str,
    ) -> Result<TlsStream<TcpStream>> {
        encrypt(
            socket,
            self.authority.clone(),
            protocol,
            rustls::DEFAULT_VERSIONS,
        )
        .await
    }

    /// Does a handshake for HTTP/1.1 on this socket, with one version of TLS.
    pub async fn encrypt(
        &self,
        socket: TcpStream,
        version: &'static SupportedProtocolVersion,
    ) -> Result<TlsStream<TcpStream>> {
        encrypt(socket, self.authority.clone(), "http/1.1", &[version]).await
    }
}

/// Connects by TLS to a server whose certificate was signed by this authority.
pub async fn handshake(
    server: &Dev,
    authority: CertificateDer<'static>,
    protocol: &str,
) -> Result<TlsStream<TcpStream>> {
    let socket = crate::client::connect(&server.clients).await?;
    encrypt(socket, authority, protocol, rustls::DEFAULT_VERSIONS).await
}

async fn encrypt(
    stream: TcpStream,
    authority: CertificateDer<'static>,
    protocol: &str,
    versions: &[&'static SupportedProtocolVersion],
) -> Result<TlsStream<TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(authority)?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(versions)?
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.as_bytes().to_vec()];
    stream.set_nodelay(true)?;
    let connector = TlsConnector::from(Arc::new(config));
    let name = ServerName::try_from("localhost")?;
    Ok(timeout(WAIT_TIMEOUT, connector.connect(name, stream)).await??)
}

fn write(folder: &Folder) -> Result<CertificateDer<'static>> {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()])?;
    // The key is written first. A server that reads between the two writes notices that
    // they do not match.
    folder.file("tls.key", &made.signing_key.serialize_pem())?;
    folder.file("tls.crt", &made.cert.pem())?;
    Ok(made.cert.der().clone())
}
