//! The WebSocket protocol without IO. tungstenite parses headers, and handles pings and the closing
//! handshake. The worker owns the sockets, the write queues, and one read buffer for all connections.
//!
//! tungstenite has no compression, so permessage-deflate (RFC 7692) is added around it:
//!
//! ```text
//!  client ─▶ Filter ─┬─▶ tungstenite                 SharedFrame ─┬─────────────────▶ clients
//!                    ├────────────────▶ Message                   └─▶ Deflater, once ─▶ clients
//!                    └─▶ Inflater ────▶ Message
//! ```
//!
//! Each message is compressed alone. So a worker needs one inflater and one deflater, and a client
//! needs only the filter.

mod deflate;
mod filter;
mod inflate;
mod negotiation;

use std::io::{self, Read, Write};

use bytes::{Buf, Bytes};
use tungstenite::Error;
use tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tungstenite::protocol::frame::{CloseFrame, FrameHeader};
use tungstenite::protocol::{Role, WebSocketConfig, WebSocketContext};

use crate::protocol::{self, Close, CloseReason};
pub(crate) use deflate::Deflater;
use filter::{Filter, Piece};
pub use inflate::{Compressed, Inflated, Inflater};
pub use negotiation::Negotiation;

/// Maximum size of a client's message, both before and after inflating.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1_024;
/// The same for a message with several commands. centrifuge-js repeats all its subscriptions in one.
pub const BATCH_BYTES_MAX: usize = 512 * 1_024;
/// Maximum size of the reason in a close frame (RFC 6455, 5.5).
const REASON_BYTES_MAX: usize = 123;
/// Maximum size of a frame's header, without a mask.
const HEADER_BYTES_MAX: usize = 10;

/// Encodes a text frame. Servers do not mask frames, so all clients can receive the same bytes.
pub fn text_frame(text: &str) -> Bytes {
    data_frame(Data::Text, text.as_bytes())
}

/// Encodes a binary frame.
pub fn binary_frame(payload: &[u8]) -> Bytes {
    data_frame(Data::Binary, payload)
}

/// Encodes a text frame in one buffer. `write` appends UTF-8 of about this many bytes.
pub fn text_frame_by(bytes: usize, write: impl FnOnce(&mut Vec<u8>)) -> Bytes {
    let mut frame = Vec::with_capacity(HEADER_BYTES_MAX + bytes);
    frame.resize(HEADER_BYTES_MAX, 0);
    write(&mut frame);
    let (header, length) = (header(Data::Text), (frame.len() - HEADER_BYTES_MAX) as u64);
    let start = HEADER_BYTES_MAX - header.len(length);
    header
        .format(length, &mut &mut frame[start..])
        .expect("the header has room");
    // An outbox counts only the length.
    frame.shrink_to_fit();
    let mut frame = Bytes::from(frame);
    frame.advance(start);
    frame
}

fn header(kind: Data) -> FrameHeader {
    FrameHeader {
        opcode: OpCode::Data(kind),
        ..FrameHeader::default()
    }
}

fn data_frame(kind: Data, payload: &[u8]) -> Bytes {
    let (header, length) = (header(kind), payload.len() as u64);
    let mut bytes = Vec::with_capacity(header.len(length) + payload.len());
    header
        .format(length, &mut bytes)
        .expect("a Vec takes everything");
    bytes.extend_from_slice(payload);
    bytes.into()
}

/// A ping frame.
pub const PING: &[u8] = b"\x89\0";

/// Input of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A message that was not compressed.
    Message(Message),
    /// A message for the [`Inflater`]. One read can complete hundreds, so the caller inflates each
    /// when it has handled the one before.
    Compressed(Compressed),
    /// The closing handshake is complete.
    Closed,
}

/// A whole message of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// Valid UTF-8.
    Text(String),
    /// Any bytes.
    Binary(Bytes),
}

impl Message {
    /// The message as a session receives it.
    pub fn frame(&self) -> protocol::Frame<'_> {
        match self {
            Self::Text(text) => protocol::Frame::Text(text),
            Self::Binary(bytes) => protocol::Frame::Binary(bytes),
        }
    }

    /// Its size.
    pub fn bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::Binary(bytes) => bytes.len(),
        }
    }
}

/// The WebSocket state of one connection.
#[derive(Debug)]
pub struct WebSocket {
    context: WebSocketContext,
    filter: Filter,
    /// The server has sent a close frame, and the client has not answered it.
    awaits_close: bool,
    /// The client has violated the protocol. All further input is ignored.
    failed: bool,
}

impl WebSocket {
    /// The state after the handshake. `compresses`: both sides have agreed on compression.
    pub fn new(compresses: bool) -> Self {
        // The input is in memory already, so no buffers are needed. This saves memory for idle
        // connections.
        let config = WebSocketConfig::default()
            .read_buffer_size(0)
            .write_buffer_size(0);
        Self {
            context: WebSocketContext::new(Role::Server, Some(config)),
            filter: Filter::new(compresses),
            awaits_close: false,
            failed: false,
        }
    }

    /// Lets messages have [`BATCH_BYTES_MAX`].
    pub fn accept_batches(&mut self) {
        self.filter.accepts_batches = true;
    }

    /// Takes bytes from the socket. Appends the bytes to write (pongs, the answer to a close frame)
    /// to `output`.
    ///
    /// After an error all further input is ignored, because tungstenite's state must not be used
    /// again. The input must still be read: otherwise the kernel would reset the connection before
    /// the client has read the reason for its end.
    ///
    /// # Errors
    /// The reason for which the connection must be closed.
    pub fn feed(
        &mut self,
        input: &[u8],
        output: &mut Vec<u8>,
        mut event: impl FnMut(Event),
    ) -> Result<(), Close> {
        if self.failed {
            return Ok(());
        }
        let Err(error) = self.read_all(input, output, &mut event) else {
            return Ok(());
        };
        self.filter.discard();
        let (reason, message) = match error {
            Error::ConnectionClosed | Error::AlreadyClosed => {
                self.awaits_close = false;
                event(Event::Closed);
                return Ok(());
            }
            Error::Capacity(cause) => (CloseReason::TooLarge, cause.to_string()),
            Error::Utf8(_) => (CloseReason::InvalidText, error.to_string()),
            _ => (CloseReason::ProtocolError, error.to_string()),
        };
        self.failed = true;
        Err(Close::new(reason, message))
    }

    fn read_all(
        &mut self,
        mut input: &[u8],
        output: &mut Vec<u8>,
        event: &mut impl FnMut(Event),
    ) -> Result<(), Error> {
        while let Some(piece) = self.filter.next_piece(&mut input)? {
            match piece {
                Piece::Control(input) => Pipe { input, output }.read_into(&mut self.context)?,
                Piece::Whole(whole) => event(whole),
            }
        }
        Ok(())
    }

    /// The memory of an incomplete message.
    pub fn bytes(&self) -> usize {
        self.filter.bytes()
    }

    /// Whether the client has not answered the close frame of the server yet.
    pub fn awaits_close(&self) -> bool {
        self.awaits_close
    }

    /// Begins the closing handshake, with a code and a reason or with neither. Appends the close frame
    /// to `output`.
    pub fn close(&mut self, close: Option<(u16, &str)>, output: &mut Vec<u8>) {
        let frame = close.map(|(code, reason)| CloseFrame {
            code: CloseCode::from(code),
            reason: reason[..reason.floor_char_boundary(REASON_BYTES_MAX)].into(),
        });
        self.awaits_close = true;
        self.filter.discard();
        // The pipe never fails, and closing twice has no effect.
        let _ = self.context.close(&mut Pipe { input: &[], output }, frame);
    }
}

/// A stream in memory. At the end of its input, it returns "would block".
struct Pipe<'a> {
    input: &'a [u8],
    output: &'a mut Vec<u8>,
}

impl Pipe<'_> {
    /// Passes all input to tungstenite, which writes the answers to pings and close frames.
    fn read_into(mut self, context: &mut WebSocketContext) -> Result<(), Error> {
        loop {
            match context.read(&mut self) {
                Ok(_) => {}
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

impl Read for Pipe<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.input.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.input.read(buffer)
    }
}

impl Write for Pipe<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
pub(crate) mod tests;
