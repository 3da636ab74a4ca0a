//! Finds out how far a server can be reached. The client library often reports only "timed
//! out", so a short connection of our own finds the cause. It is made only when the log is
//! about to name the cause, not at each attempt.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_nats::rustls::pki_types::ServerName;
use async_nats::rustls::{ClientConfig, ClientConnection, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// Longest wait for each step.
const STEP: Duration = Duration::from_secs(1);
/// The first byte of an answer of a TLS server: a handshake or an alert.
const TLS_RECORDS: [u8; 2] = [0x16, 0x15];

/// How a server responds to a new connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Greeting {
    /// The name does not resolve.
    Unresolved,
    /// The connection failed, for this reason.
    Unreachable(String),
    /// The server sends nothing, not even in answer to TLS.
    Silent,
    /// The server sends nothing before TLS begins.
    TlsFirst,
    /// The server uses another protocol.
    Foreign,
    /// The server sends the greeting of NATS.
    Nats {
        /// TLS is possible.
        tls: bool,
        /// Clients need a certificate.
        verifies: bool,
    },
}

/// Connects to a server and reads its greeting.
pub(super) async fn greeting(host: &str, port: u16) -> Greeting {
    let found = timeout(STEP, lookup_host((host, port))).await;
    let address = found.ok().and_then(|found| found.ok()?.next());
    if address.is_none() {
        return Greeting::Unresolved;
    }
    match first_bytes(host, port, &[]).await {
        Err(error) => Greeting::Unreachable(error.to_string()),
        Ok(words) if words.starts_with(b"INFO ") => {
            // A flat JSON object without spaces. Missing members are false.
            let words = String::from_utf8_lossy(&words);
            let says = |field: &str| words.contains(&format!("\"{field}\":true"));
            Greeting::Nats {
                tls: says("tls_required") || says("tls_available"),
                verifies: says("tls_verify"),
            }
        }
        Ok(words) if !words.is_empty() => Greeting::Foreign,
        Ok(_) => match first_bytes(host, port, &client_hello(host)).await {
            Ok(words) => match words.first() {
                Some(first) if TLS_RECORDS.contains(first) => Greeting::TlsFirst,
                Some(_) => Greeting::Foreign,
                None => Greeting::Silent,
            },
            Err(_) => Greeting::Silent,
        },
    }
}

/// Sends some bytes and returns the first bytes of the answer; an empty one after a
/// timeout.
async fn first_bytes(host: &str, port: u16, sent: &[u8]) -> io::Result<Vec<u8>> {
    let connected = timeout(STEP, TcpStream::connect((host, port))).await;
    let mut stream = connected.map_err(|_| io::Error::other("no answer"))??;
    stream.write_all(sent).await?;
    let mut words = vec![0; 4_096];
    let length = timeout(STEP, stream.read(&mut words)).await;
    words.truncate(length.unwrap_or(Ok(0))?);
    Ok(words)
}

/// The first message of a TLS client. The handshake is never completed.
fn client_hello(host: &str) -> Vec<u8> {
    let mut hello = Vec::new();
    let name = ServerName::try_from(host.to_owned());
    let config = ClientConfig::builder()
        .with_root_certificates(RootCertStore::empty())
        .with_no_client_auth();
    if let Ok(name) = name
        && let Ok(mut connection) = ClientConnection::new(Arc::new(config), name)
    {
        // Writing to memory does not fail.
        let _ = connection.write_tls(&mut hello);
    }
    hello
}
