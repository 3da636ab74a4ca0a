//! How a process authenticates to the servers of the bus, and verifies them: user,
//! credentials file, certificates. Files may have a byte-order mark or CRLF, or be joined
//! without a line end between them. Options that can never work are rejected before the
//! first connection.

use std::path::{Path, PathBuf};

use async_nats::ConnectOptions;

use super::servers;
use crate::outgoing::{self, Authorities, ClientCertificate, Tls, Verification};

/// Why the options cannot be used. An unreachable server is not an error.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The list of servers is not valid.
    #[error(transparent)]
    Servers(#[from] servers::Error),
    /// Both a URL and a credentials file name a user.
    #[error(
        "the URLs of the NATS servers name a user, and there is also a credentials file: remove one of them"
    )]
    TwoIdentities,
    /// A file cannot be read.
    #[error("cannot read the {what} {path}: {source}")]
    File {
        /// The purpose of the file.
        what: &'static str,
        /// Its path.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The credentials file has another format. Its content is never shown.
    #[error(
        "{0} is not a NATS credentials file: it must hold a user JWT and a user's NKEY seed, as `nsc generate creds` writes them, or a user's NKEY seed alone, as `nk -gen user` does"
    )]
    NotCredentials(PathBuf),
    /// The CA file or the client certificate cannot be used.
    #[error("TLS to the bus: {0}")]
    Tls(#[from] outgoing::Error),
}

/// How a process authenticates, to choose the right advice in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LoginKind {
    Anonymous,
    User,
    Token,
    Credentials,
    Nkey,
}

/// What a process requires of a connection, to choose the right advice in the log.
#[derive(Debug, Clone, Copy)]
pub(super) struct Access {
    pub(super) login_kind: LoginKind,
    /// Whether connections must use TLS.
    pub(super) tls: bool,
    pub(super) tls_first: bool,
    /// Whether a CA file replaces the authorities of the system.
    pub(super) ca: bool,
    /// Whether there is a client certificate.
    pub(super) certificate: bool,
}

/// Adds the certificates. A CA file replaces all authorities of the process.
pub(super) fn trusting(
    client: ConnectOptions,
    ca: Option<PathBuf>,
    certificate: Option<(PathBuf, PathBuf)>,
) -> Result<ConnectOptions, ConnectError> {
    let authorities = ca.clone().map_or(Authorities::Process, Authorities::Only);
    let files = certificate.map(|(certificate, key)| ClientCertificate { certificate, key });
    let alone = ca.filter(|_| files.is_none());
    let tls = Tls::new(Verification::Full(authorities), files)?;
    // When it is given a configuration, the library reads the authorities of the system and
    // fails if one file is unreadable. A CA file must work on such a machine too.
    if let Some(ca) = alone
        && !rustls_native_certs::load_native_certs().errors.is_empty()
    {
        return Ok(client.add_root_certificates(ca));
    }
    Ok(client.tls_client_config(tls.config().as_ref().clone()))
}

pub(super) fn read(what: &'static str, path: &Path) -> Result<Vec<u8>, ConnectError> {
    crate::permissions::read(path).map_err(|source| ConnectError::File {
        what,
        path: path.to_owned(),
        source,
    })
}
