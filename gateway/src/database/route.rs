//! The way to a server: its address, and TLS on a connection to it.

use std::io;
use std::path::PathBuf;

use runtime::outgoing::{Authorities, ClientCertificate, Tls, Verification};
use runtime::system::PrivateFile;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpStream, UnixStream};

use crate::core::database::{Check, Dialect, Encryption, TlsMode};

/// A connection to a server, with or without TLS.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

#[derive(Clone)]
pub(super) enum Place {
    Tcp(String, u16),
    Socket(PathBuf),
}

#[derive(Clone)]
pub(super) struct Route {
    pub(super) place: Place,
    /// The name in the settings, which the certificate must have.
    pub(super) host: String,
    pub(super) dialect: Dialect,
    pub(super) encryption: Encryption,
}

impl std::fmt::Display for Place {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Tcp(host, port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Self::Tcp(host, port) => write!(f, "{host}:{port}"),
            Self::Socket(path) => write!(f, "{}", path.display()),
        }
    }
}

impl Route {
    pub(super) fn is_local(&self) -> bool {
        matches!(self.place, Place::Socket(_))
    }

    pub(super) async fn open(&self) -> io::Result<Box<dyn Stream>> {
        let failed = |error| io::Error::other(format!("cannot connect to {}: {error}", self.place));
        Ok(match &self.place {
            Place::Tcp(host, port) => {
                let stream = TcpStream::connect((host.as_str(), *port))
                    .await
                    .map_err(failed)?;
                stream.set_nodelay(true)?;
                Box::new(stream)
            }
            Place::Socket(path) => Box::new(UnixStream::connect(path).await.map_err(failed)?),
        })
    }

    /// Whether TLS is started, given what the server offers. Fails if it is required and missing.
    pub(super) fn encrypts(&self, is_offered: bool) -> io::Result<bool> {
        match self.encryption.need {
            TlsMode::Required if !is_offered => Err(io::Error::other(
                "the settings ask for TLS, but the server offers none; turn it on there, or use sslmode=disable",
            )),
            need => Ok(is_offered && need != TlsMode::Off),
        }
    }

    /// Makes the handshake. The files are read each time, so they may be renewed, or appear late.
    pub(super) async fn secure(&self, stream: Box<dyn Stream>) -> io::Result<Box<dyn Stream>> {
        let (wanted, mut files) = (&self.encryption, Vec::new());
        let mut path = |file: &String| path_of(file, &mut files);
        let authority = wanted.authority.as_ref().map(&mut path).transpose()?;
        let verification = match wanted.check {
            Check::Nothing => Verification::None,
            // Without a check of the name, a public authority would vouch for anybody.
            Check::Chain => {
                Verification::Chain(authority.map_or(Authorities::Process, Authorities::Only))
            }
            Check::Full => {
                Verification::Full(authority.map_or(Authorities::Process, Authorities::Also))
            }
        };
        let identity = match &wanted.identity {
            Some((certificate, key)) => Some(ClientCertificate {
                certificate: path(certificate)?,
                key: path(key)?,
            }),
            None => None,
        };
        let mut tls = Tls::new(verification, identity).map_err(io::Error::other)?;
        if self.dialect == Dialect::Node {
            tls = tls.for_mastodon();
        }
        let name = wanted.server_name.as_ref().unwrap_or(&self.host);
        Ok(Box::new(tls.connect(name, stream).await?))
    }
}

/// The path in a setting. PEM text becomes a file, which exists while `files` does.
fn path_of(setting: &str, files: &mut Vec<PrivateFile>) -> io::Result<PathBuf> {
    if !setting.contains("-----BEGIN") {
        return Ok(setting.into());
    }
    let file = PrivateFile::new(setting.as_bytes())?;
    let path = file.path().to_owned();
    files.push(file);
    Ok(path)
}
