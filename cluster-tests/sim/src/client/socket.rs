//! A connection in memory, and the frames of a WebSocket.

use std::cell::RefCell;
use std::io;
use std::rc::Rc;

/// Bytes that the kernels keep for a client that does not read.
const SOCKET_BYTES: usize = 512;

pub(super) const TEXT: u8 = 1;
pub(super) const CLOSE: u8 = 8;
pub(super) const PING: u8 = 9;
pub(super) const PONG: u8 = 10;

/// The bytes on their way to a client.
#[derive(Debug, Default)]
struct Wire {
    bytes: Vec<u8>,
    /// The client does not read.
    stalls: bool,
    /// The gateway has closed the socket.
    is_closed: bool,
}

/// The gateway's end of a connection.
#[derive(Debug)]
pub struct Socket(Rc<RefCell<Wire>>);

impl io::Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut wire = self.0.borrow_mut();
        let room = if wire.stalls {
            SOCKET_BYTES.saturating_sub(wire.bytes.len())
        } else {
            usize::MAX
        };
        if room == 0 {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let written = bytes.len().min(room);
        wire.bytes.extend_from_slice(&bytes[..written]);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.0.borrow_mut().is_closed = true;
    }
}

/// The client's end of a connection.
#[derive(Debug)]
pub struct Peer(Rc<RefCell<Wire>>);

impl Peer {
    /// Both ends of a new connection.
    pub fn pair() -> (Socket, Self) {
        let wire = Rc::new(RefCell::new(Wire::default()));
        (Socket(Rc::clone(&wire)), Self(wire))
    }

    /// Stops reading, or continues.
    pub fn set_stalls(&self, stalls: bool) {
        self.0.borrow_mut().stalls = stalls;
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.borrow().is_closed
    }

    /// Offers the unread bytes to `parse`, which returns the length of the first message, until no
    /// whole message is left.
    pub(super) fn read(&self, mut parse: impl FnMut(&[u8]) -> Option<usize>) {
        let mut wire = self.0.borrow_mut();
        if wire.stalls {
            return;
        }
        let mut read = 0;
        while let Some(length) = parse(&wire.bytes[read..]) {
            read += length;
        }
        wire.bytes.drain(..read);
    }
}

/// The first frame of a server: its opcode, its payload, and its whole length.
pub(super) fn decode_frame(bytes: &[u8]) -> Option<(u8, &[u8], usize)> {
    let (length, header) = match *bytes.get(1)? {
        126 => {
            let length = bytes.get(2..4)?.try_into().expect("two bytes");
            (usize::from(u16::from_be_bytes(length)), 4)
        }
        127 => {
            let length = bytes.get(2..10)?.try_into().expect("eight bytes");
            (u64::from_be_bytes(length) as usize, 10)
        }
        length => (usize::from(length), 2),
    };
    let payload = bytes.get(header..header + length)?;
    Some((bytes[0] & 0xf, payload, header + length))
}

/// A frame of a client, masked with zeros.
pub(super) fn encode_frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0x80 | opcode];
    match payload.len() {
        length @ 0..126 => bytes.push(0x80 | length as u8),
        length => {
            bytes.push(0x80 | 126);
            bytes.extend((length as u16).to_be_bytes());
        }
    }
    bytes.extend([0; 4]);
    bytes.extend(payload);
    bytes
}
