//! The start of a connection to PostgreSQL: the request for TLS, which precedes all else.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::route::{Route, Stream};

const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// Connects, and returns when the server has begun to answer the driver's first message. Only
/// then is it known that the server accepts the client's certificate.
pub(super) async fn begin(driver: &mut UnixStream, route: &Route) -> io::Result<Box<dyn Stream>> {
    let mut server = route.open().await?;
    server.write_all(&SSL_REQUEST).await?;
    // Exactly one byte is read, so no plain text can pass for a part of the encrypted stream.
    let is_offered = match server.read_u8().await? {
        b'S' => true,
        b'N' => false,
        b'E' => {
            return Err(io::Error::other(
                "the server refuses new connections; its log says why",
            ));
        }
        _ => {
            return Err(io::Error::other(
                "the server is not PostgreSQL; check the port",
            ));
        }
    };
    if route.encrypts(is_offered)? {
        server = route.secure(server).await?;
    }
    let length = driver.read_u32().await?;
    let mut startup = length.to_be_bytes().to_vec();
    let mut rest = (&mut *driver).take(length.saturating_sub(4).into());
    rest.read_to_end(&mut startup).await?;
    server.write_all(&startup).await?;
    server.flush().await?;
    let first = server.read_u8().await?;
    driver.write_u8(first).await?;
    Ok(server)
}

/// An ErrorResponse with the code for "unable to establish a connection".
pub(super) fn error(text: &str) -> Vec<u8> {
    let fields = format!("SFATAL\0VFATAL\0C08001\0M{}\0\0", text.replace('\0', ""));
    let length = (fields.len() as u32 + 4).to_be_bytes();
    [b"E", &length[..], fields.as_bytes()].concat()
}
