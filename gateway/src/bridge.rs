//! Shell: pairs of local sockets. A worker writes directly to kernel sockets. For a stream of HTTP/2
//! it gets one end of a pair, and a task copies the data between the other end and the stream. This
//! costs a copy and a task switch for each delivery, but keeps HTTP/2 out of the workers.

use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream as UnixStdStream;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::load::Load;

/// How long one direction of a connection stays open after the other has ended.
pub(crate) const LINGER: Duration = Duration::from_secs(3);
/// Size of the buffer for data to a client.
const OUTWARD: usize = 16 * 1_024;
/// Size of the buffer for data from a client. Clients send little.
const INWARD: usize = 2 * 1_024;

/// Creates a pair. Returns the end for the copying task and the end for the worker.
pub(crate) fn pair() -> io::Result<(UnixStream, std::net::TcpStream)> {
    let (near, far) = UnixStdStream::pair()?;
    near.set_nonblocking(true)?;
    far.set_nonblocking(true)?;
    // The standard library does not check the type of a socket.
    Ok((UnixStream::from_std(near)?, OwnedFd::from(far).into()))
}

/// Waits until the worker has written something, and returns it. Empty: the worker has closed the
/// socket. Needs no buffer while it waits, and the result holds no more memory than its bytes.
pub(crate) async fn read(worker: &impl AsRef<UnixStream>) -> Bytes {
    loop {
        if worker.as_ref().readable().await.is_err() {
            return Bytes::new();
        }
        let mut read = BytesMut::with_capacity(OUTWARD);
        match worker.as_ref().try_read_buf(&mut read) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            _ if read.len() == OUTWARD => return read.freeze(),
            _ => return Bytes::copy_from_slice(&read),
        }
    }
}

/// Copies data in both directions until both have ended, or one has ended and [`LINGER`] has
/// passed. `time_limit`: how long the client can take to read.
pub(crate) async fn carry(
    client: impl AsyncRead + AsyncWrite,
    worker: UnixStream,
    load: &Arc<Load>,
    time_limit: Duration,
) {
    let (from_client, to_client) = tokio::io::split(client);
    let (from_worker, to_worker) = worker.into_split();
    let outward = async {
        let mut to = to_client;
        loop {
            let bytes = read(&from_worker).await;
            if bytes.is_empty() {
                break;
            }
            // The library holds two earlier pieces for a client that grants no window.
            let _waiting = load.charge(bytes.len() + 2 * OUTWARD);
            load.queued(bytes.len());
            if !pass(&mut to, &bytes, time_limit).await {
                return;
            }
        }
        let _ = timeout(LINGER, to.shutdown()).await;
    };
    let inward = async {
        let (mut from, mut to) = (from_client, to_worker);
        let mut buffer = [0; INWARD];
        while let Ok(count @ 1..) = from.read(&mut buffer).await {
            if !pass(&mut to, &buffer[..count], time_limit).await {
                return;
            }
        }
        let _ = timeout(LINGER, to.shutdown()).await;
    };
    tokio::pin!(outward, inward);
    tokio::select! {
        () = &mut outward => {
            let _ = timeout(LINGER, inward).await;
        }
        () = &mut inward => {
            let _ = timeout(LINGER, outward).await;
        }
    }
}

/// Writes bytes. Returns whether that succeeded in time.
async fn pass(to: &mut (impl AsyncWrite + Unpin), bytes: &[u8], time_limit: Duration) -> bool {
    let passing = async {
        to.write_all(bytes).await?;
        to.flush().await
    };
    matches!(timeout(time_limit, passing).await, Ok(Ok(())))
}
