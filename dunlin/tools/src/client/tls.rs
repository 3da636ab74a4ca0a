//! TLS to a server or to the proxy in front of it.

use std::io::{self, ErrorKind};
use std::sync::{Arc, LazyLock, Once};

use runtime::outgoing::{Authorities, Tls, TlsStream, Verification, explain};
use rustls::NamedGroup;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::{PermanentError, Server, Stream};
use crate::terminal::note;

/// Sets the certificate authorities. Only a tool that may use TLS calls it, because reading
/// them takes time.
pub(crate) fn install_trust() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        for warning in dunlin_config::outgoing::install_trust(None) {
            note(format_args!("{warning}"));
        }
    });
}

/// Starts TLS on a connection to this server.
pub(super) async fn secure(
    stream: TcpStream,
    server: &Server,
) -> anyhow::Result<TlsStream<TcpStream>> {
    let connected = settings(server)?.connect(&server.host, stream).await;
    connected.map_err(handshake_error)
}

/// Starts TLS with a full handshake and X25519. Another key exchange can double the cost of a
/// handshake, so runs could not be compared.
pub(super) async fn secure_for_benchmark<S: Stream>(
    stream: S,
    server: &Server,
) -> anyhow::Result<TlsStream<S>> {
    let mut config = Arc::unwrap_or_clone(settings(server)?.config());
    config.resumption = Resumption::disabled();
    let name = ServerName::try_from(server.host.clone())?;
    let connecting = TlsConnector::from(Arc::new(config)).connect(name, stream);
    let stream = connecting.await.map_err(handshake_error)?;
    // X25519 is the first choice of rustls with ring, and the only one for which it sends a key.
    match stream.get_ref().1.negotiated_key_exchange_group() {
        Some(group) if group.name() != NamedGroup::X25519 => Err(PermanentError(format!(
            "{server} chose the key exchange {:?}, and the benchmark measures only X25519; enable \
             it at the server",
            group.name()
        ))
        .into()),
        _ => Ok(stream),
    }
}

fn settings(server: &Server) -> anyhow::Result<Tls> {
    const PROTOCOL: &str = "http/1.1";
    static TLS: LazyLock<Tls> = LazyLock::new(|| Tls::default().offering(PROTOCOL));
    install_trust();
    let Some(file) = &server.trusted else {
        return Ok(TLS.clone());
    };
    let verification = Verification::Full(Authorities::Only(file.clone()));
    Ok(Tls::new(verification, None)?.offering(PROTOCOL))
}

/// Only a lost connection is worth another attempt.
fn handshake_error(error: io::Error) -> anyhow::Error {
    let text = explain(&error).unwrap_or_else(|| error.to_string());
    match error.kind() {
        ErrorKind::InvalidData if text.contains("does not use TLS") => {
            PermanentError(format!("{text} (write http://)")).into()
        }
        ErrorKind::InvalidData => PermanentError(text).into(),
        _ => error.into(),
    }
}
