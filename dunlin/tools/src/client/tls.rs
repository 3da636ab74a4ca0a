//! TLS to a server or to the proxy in front of it.

use std::io::ErrorKind;
use std::sync::{LazyLock, Once};

use proto_bus::outgoing::{Tls, TlsStream};
use tokio::net::TcpStream;

use super::PermanentError;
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

/// Starts TLS on a connection to this host. Only a lost connection is worth another attempt.
pub(super) async fn secure(stream: TcpStream, host: &str) -> anyhow::Result<TlsStream<TcpStream>> {
    static TLS: LazyLock<Tls> = LazyLock::new(|| Tls::default().offering("http/1.1"));
    install_trust();
    TLS.connect(host, stream).await.map_err(|error| {
        let text = error.to_string();
        match error.kind() {
            ErrorKind::InvalidData if text.contains("does not use TLS") => {
                PermanentError(format!("{text} (write http://)")).into()
            }
            ErrorKind::InvalidData => PermanentError(text).into(),
            _ => error.into(),
        }
    })
}
