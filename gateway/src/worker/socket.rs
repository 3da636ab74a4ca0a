//! The socket of one client, and the options of client sockets.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;

use runtime::system;
use rustix::net::sockopt;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::task::AbortHandle;

use super::Encryption;
use crate::admission::ConnectionPermit;
use crate::config::OutboxLimits;
use crate::load::LoadGuard;

/// How much longer the kernel waits for a client than the worker does: a client that reads
/// too slowly should receive the reason for its end.
const USER_TIMEOUT_MARGIN: Duration = Duration::from_secs(10);

/// Linux doubles it, which gives the size with which a socket begins.
const RECEIVE_BUFFER_BYTES: usize = 64 * 1_024;

/// A socket that never blocks, with the tasks that wait for it. Dropping it ends them.
#[derive(Debug)]
pub(super) struct Socket {
    pub(super) stream: Arc<TcpStream>,
    pub(super) tls: Option<Encryption>,
    /// What the client has sent before the response, and has not been read yet.
    #[expect(clippy::box_collection, reason = "few sockets have it")]
    pub(super) early: Option<Box<VecDeque<u8>>>,
    /// Waits for input.
    pub(super) reader: Option<AbortHandle>,
    /// Waits for room, while the socket is full.
    pub(super) writer: Option<AbortHandle>,
    /// Counts the connection for as long as the socket is open.
    pub(super) permit: ConnectionPermit,
    /// Set for a stream of HTTP/2.
    pub(super) pending: Option<LoadGuard>,
}

impl Socket {
    /// The address that limits count, or that of the other end of the socket.
    pub(super) fn address(&self) -> Option<IpAddr> {
        self.permit
            .address()
            .or_else(|| Some(self.stream.peer_addr().ok()?.ip()))
    }

    /// The memory of its early input, and of its TLS or of the tasks that carry it as a stream.
    pub(super) fn bytes(&self) -> usize {
        /// An idle stream of HTTP/2, without its connection.
        const STREAM_BYTES: usize = 6 * 1_024;
        let of_tls = self.tls.as_ref().map_or(0, Encryption::bytes);
        let of_early = self.early.as_ref().map_or(0, |early| early.capacity());
        of_tls + of_early + self.pending.as_ref().map_or(0, |_| STREAM_BYTES)
    }

    /// Whether input has left the kernel, and has not been read yet.
    pub(super) fn holds_input(&self) -> bool {
        self.early.is_some() || self.tls.as_ref().is_some_and(Encryption::holds_input)
    }
}

impl io::Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if let Some(early) = &mut self.early {
            let read = early.read(buffer);
            self.early.take_if(|early| early.is_empty());
            return read;
        }
        match &mut self.tls {
            None => read_plain(&self.stream, buffer),
            Some(tls) => tls.read(&self.stream, buffer),
        }
    }
}

/// A read that leaves room in the buffer has emptied the socket, so no further one has to find that out. The
/// runtime keeps the readiness for the end of a socket, and for input that has arrived meanwhile.
fn read_plain(stream: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
    let mut short = None;
    let read = stream.try_io(Interest::READABLE, || {
        let count = io::Read::read(&mut &*SockRef::from(stream), buffer)?;
        if count == 0 || count == buffer.len() {
            return Ok(count);
        }
        short = Some(count);
        Err(io::ErrorKind::WouldBlock.into())
    });
    short.map_or(read, Ok)
}

impl io::Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.stream.try_write(bytes),
            Some(tls) => tls.write(&self.stream, bytes),
        }
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match &mut self.tls {
            // `send` takes a shorter way through the kernel than `writev`.
            None if slices.len() == 1 => self.stream.try_write(&slices[0]),
            None => self.stream.try_write_vectored(slices),
            Some(tls) => tls.write_record(&self.stream, slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match &mut self.tls {
            None => Ok(()),
            Some(tls) => tls.flush(&self.stream),
        }
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close(&self.stream);
        }
        for task in self.reader.iter().chain(&self.writer) {
            task.abort();
        }
    }
}

/// How long the layers below a worker's socket wait for a client: longer than the worker,
/// which sends the reason for the end.
pub(crate) fn write_timeout(limits: &OutboxLimits) -> Duration {
    limits.age_max + USER_TIMEOUT_MARGIN
}

/// Sets the options of a client's socket.
pub(crate) fn tune(stream: impl AsFd, limits: &OutboxLimits) -> io::Result<()> {
    // By default the kernel buffers megabytes before a slow client is noticed.
    system::set_send_buffer(&stream, limits.send_buffer_bytes)?;
    if SockRef::from(&stream).local_addr()?.as_socket().is_none() {
        return Ok(());
    }
    // The buffer of a socket that is not read for a while could grow to megabytes.
    sockopt::set_socket_recv_buffer_size(&stream, RECEIVE_BUFFER_BYTES)?;
    // Frames are written whole, so waiting for more would only delay them.
    sockopt::set_tcp_nodelay(&stream, true)?;
    // Ends connections whose client no longer acknowledges data.
    system::set_user_timeout(&stream, write_timeout(limits))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{Ipv4Addr, TcpListener, TcpStream as TcpStdStream};

    #[tokio::test]
    async fn an_end_that_arrives_with_the_last_data_is_read() {
        let listener = tokio::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
            .await
            .unwrap();
        for length in [3, 4, 9] {
            let mut client = TcpStdStream::connect(listener.local_addr().unwrap()).unwrap();
            io::Write::write_all(&mut client, &vec![1; length]).unwrap();
            drop(client);
            let (stream, mut counts) = (listener.accept().await.unwrap().0, Vec::new());
            let reading = async {
                while counts.last() != Some(&0) {
                    stream.readable().await.unwrap();
                    counts.extend(read_plain(&stream, &mut [0; 4]).ok());
                }
            };
            tokio::time::timeout(Duration::from_secs(20), reading)
                .await
                .unwrap();
            assert_eq!(counts.iter().sum::<usize>(), length);
        }
    }

    #[test]
    fn client_socket_has_a_small_buffer_and_a_timeout() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let stream = TcpStdStream::connect(listener.local_addr().unwrap()).unwrap();
        let limits = OutboxLimits::default();
        tune(&stream, &limits).unwrap();
        assert!(stream.nodelay().unwrap());
        // Linux returns up to twice the value: the other half is for its own use.
        let bytes = sockopt::socket_send_buffer_size(&stream).unwrap();
        let set = limits.send_buffer_bytes;
        assert!((set..=2 * set).contains(&bytes), "{bytes}");
        #[cfg(all(target_os = "linux", not(dunlin_portable)))]
        assert_eq!(sockopt::tcp_user_timeout(&stream).unwrap(), 30_000);
    }
}
