//! The login at MySQL or MariaDB, where TLS starts between the greeting and the client's answer.
//!
//! sqlx believes that its connection is not private, so it would ask for the server's public key
//! to encrypt the password. On a private connection, MySQL expects the password itself and has no
//! such request. The tunnel therefore answers in place of sqlx. sqlx continues the numbers of the
//! packets that it receives, so it does not notice the additional ones.

use std::io;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

use super::route::{Route, Stream};

const OK: u8 = 0;
const ERROR: u8 = 0xff;
const PROTOCOL_VERSION: u8 = 10;
/// The flag for TLS, in the second byte of the capabilities.
const CLIENT_SSL: u8 = 0x08;
/// The request for TLS is the beginning of the client's answer.
const SSL_REQUEST_BYTES: usize = 32;
/// `caching_sha2_password` knows the user, and OK follows.
const CACHED: &[u8] = &[1, 3];
/// `caching_sha2_password` needs the password, as at the first login after a restart.
const NOT_CACHED: &[u8] = &[1, 4];
const SHA256: &[u8] = b"sha256_password\0";
const SWITCH_TO_SHA256: &[u8] = b"\xfesha256_password\0";
/// No packet of a login is nearly as large.
const PACKET_BYTES_MAX: usize = 65_536;

/// Connects, and returns when the server has accepted or refused the login.
pub(super) async fn begin(
    driver: &mut UnixStream,
    route: &Route,
    password: &[u8],
) -> io::Result<Box<dyn Stream>> {
    let mut server = route.open().await?;
    let (_, mut greeting) = read(&mut server).await?;
    if greeting.first() == Some(&ERROR) {
        return write(driver, 0, &greeting).await.map(|()| server);
    }
    let encrypts = route.encrypts(offers_tls(&greeting).ok_or_else(other_server)?)?;
    // For this default of a server, sqlx would ask for the key before its answer. With another
    // one, the server switches to the method of the user.
    if let Some(rest) = greeting.strip_suffix(SHA256) {
        greeting = [rest, b"caching_sha2_password\0"].concat();
    }
    write(driver, 0, &greeting).await?;
    let (mut number, mut answer) = read(driver).await?;
    if encrypts {
        let request = answer
            .get_mut(..SSL_REQUEST_BYTES)
            .ok_or(io::ErrorKind::InvalidData)?;
        request[1] |= CLIENT_SSL;
        write(&mut server, number, request).await?;
        server = route.secure(server).await?;
        number += 1;
    }
    write(&mut server, number, &answer).await?;
    loop {
        let (number, packet) = read(&mut server).await?;
        let wants_password = (packet == NOT_CACHED && (encrypts || route.is_local()))
            || (packet.starts_with(SWITCH_TO_SHA256) && encrypts);
        if wants_password {
            write(
                &mut server,
                number.wrapping_add(1),
                &[password, b"\0"].concat(),
            )
            .await?;
            continue;
        }
        let kind = *packet.first().ok_or_else(other_server)?;
        write(driver, number, &packet).await?;
        if kind == OK || kind == ERROR {
            return Ok(server);
        }
        if packet != CACHED {
            let (number, reply) = read(driver).await?;
            write(&mut server, number, &reply).await?;
        }
    }
}

/// An error packet with the code for "cannot connect".
pub(super) fn error(text: &str) -> Vec<u8> {
    let code = 2003_u16.to_le_bytes();
    framed(
        0,
        &[&[ERROR], &code[..], b"#HY000", text.as_bytes()].concat(),
    )
}

/// `None` if this is no greeting.
fn offers_tls(greeting: &[u8]) -> Option<bool> {
    let rest = greeting.strip_prefix(&[PROTOCOL_VERSION])?;
    let version_end = rest.iter().position(|byte| *byte == 0)?;
    // A connection id, eight random bytes and a filler precede the capabilities.
    let capabilities = version_end + 1 + 4 + 8 + 1;
    Some(rest.get(capabilities + 1)? & CLIENT_SSL != 0)
}

fn other_server() -> io::Error {
    io::Error::other("the server is not MySQL or MariaDB; check the port")
}

/// Reads exactly one packet, and returns its number and its payload.
async fn read(stream: &mut impl Stream) -> io::Result<(u8, Vec<u8>)> {
    let [low, middle, high, number] = stream.read_u32().await?.to_be_bytes();
    let length = u32::from_le_bytes([low, middle, high, 0]) as usize;
    if length > PACKET_BYTES_MAX {
        return Err(other_server());
    }
    let mut payload = vec![0; length];
    stream.read_exact(&mut payload).await?;
    Ok((number, payload))
}

async fn write(stream: &mut impl Stream, number: u8, payload: &[u8]) -> io::Result<()> {
    stream.write_all(&framed(number, payload)).await?;
    stream.flush().await
}

fn framed(number: u8, payload: &[u8]) -> Vec<u8> {
    let [low, middle, high, _] = (payload.len() as u32).to_le_bytes();
    [&[low, middle, high, number], payload].concat()
}
