//! TLS on the socket of one client, after its handshake. The core reads and writes plaintext.
//!
//! Encrypted bytes cannot be taken back, and the limits for slow clients do not see them. So at
//! most one record waits here, and everything else stays in the outbox.
//!
//! A socket pair and a task for encryption would cost 2.5 times the CPU of a plain delivery, and
//! three files per client. A record layer of our own would save about 7% of the CPU and 6 KiB per
//! client, but a mistake in its nonces or key updates would silently break secrecy. The unbuffered
//! API of rustls would save 4 KiB, but rustls 0.24 removes it.

use std::io::{self, IoSlice, Read, Write};

use rustls::ServerConnection;
use tokio::net::TcpStream;

use crate::core::memory::TLS_BYTES;

/// Most plaintext in one record (RFC 8446, 5.1).
const RECORD_BYTES: usize = 16 * 1_024;

/// The keys and buffers of one connection. No method blocks.
#[derive(Debug)]
pub(crate) struct Encryption {
    connection: Box<ServerConnection>,
    /// The bytes that were read since the last plaintext. They belong to an incomplete record.
    incomplete: u32,
}

impl Encryption {
    pub(crate) fn new(mut connection: ServerConnection) -> Self {
        connection.set_buffer_limit(Some(RECORD_BYTES));
        Self {
            connection: Box::new(connection),
            incomplete: 0,
        }
    }

    /// Its memory: keys, a record in each direction, and an input buffer that grows by doubling.
    pub(super) fn bytes(&self) -> usize {
        let records = usize::from(self.holds_input()) + usize::from(self.connection.wants_write());
        TLS_BYTES + records * RECORD_BYTES + 2 * RECORD_BYTES.min(self.incomplete as usize)
    }

    /// Whether [`Self::read`] has a result that does not come from the socket.
    pub(super) fn holds_input(&self) -> bool {
        !self.connection.wants_read()
    }

    /// Reads the socket at most once, and only if no input is held. So the socket counts as
    /// readable until all its input has been returned.
    pub(super) fn read(&mut self, socket: &TcpStream, buffer: &mut [u8]) -> io::Result<usize> {
        if !self.holds_input() {
            let count = self.connection.read_tls(&mut Wire(socket))?;
            self.connection
                .process_new_packets()
                .map_err(io::Error::other)?;
            self.incomplete = match self.holds_input() {
                true => 0,
                false => self.incomplete.saturating_add(count as u32),
            };
            // Input can cause an alert. If the socket is full, it goes out before the next frame.
            let _ = self.flush(socket);
        }
        self.connection.reader().read(buffer)
    }

    /// Writes one record after another, until the socket is full.
    pub(super) fn write(&mut self, socket: &TcpStream, bytes: &[u8]) -> io::Result<usize> {
        let mut written = 0;
        loop {
            written += self.write_record(socket, &[IoSlice::new(&bytes[written..])])?;
            if written == bytes.len() || self.connection.wants_write() {
                return Ok(written);
            }
        }
    }

    /// Writes as much as fits into one record. A part of it may wait for [`Self::flush`].
    pub(super) fn write_record(
        &mut self,
        socket: &TcpStream,
        slices: &[IoSlice<'_>],
    ) -> io::Result<usize> {
        self.flush(socket)?;
        let accepted = self.connection.writer().write_vectored(slices)?;
        match self.flush(socket) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Ok(accepted),
        }
    }

    /// Writes the ciphertext that waits.
    pub(super) fn flush(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.connection.wants_write() {
            if self.connection.write_tls(&mut Wire(socket))? == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
        }
        Ok(())
    }

    /// Sends `close_notify`, or the alert for invalid input, if the socket has room.
    pub(super) fn close(&mut self, socket: &TcpStream) {
        self.connection.send_close_notify();
        let _ = self.flush(socket);
    }
}

/// A socket as rustls needs it.
struct Wire<'a>(&'a TcpStream);

impl Read for Wire<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buffer)
    }
}

/// Without `write_vectored`: there is one record, and `send` costs less than `writev`.
impl Write for Wire<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
