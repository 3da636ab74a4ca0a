//! The WebSocket protocol without IO. tungstenite implements the protocol. The worker owns the
//! sockets, the write queues, and one read buffer for all connections.

use std::io::{self, Read, Write};

use bytes::Bytes;
use tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tungstenite::protocol::frame::{CloseFrame, Frame};
use tungstenite::protocol::{Role, WebSocketConfig, WebSocketContext};
use tungstenite::{Error, Message};

use crate::protocol::{Close, CloseReason};

/// Maximum size of a client's message.
pub const MESSAGE_BYTES_MAX: usize = 64 * 1_024;
/// Maximum size of the reason in a close frame (RFC 6455, 5.5).
const REASON_BYTES_MAX: usize = 123;

/// Encodes a text frame. Servers do not mask frames, so all clients can receive the same bytes.
pub fn text_frame(text: &str) -> Bytes {
    data_frame(Data::Text, text.as_bytes())
}

/// Encodes a binary frame.
pub fn binary_frame(payload: &[u8]) -> Bytes {
    data_frame(Data::Binary, payload)
}

fn data_frame(kind: Data, payload: &[u8]) -> Bytes {
    let frame = Frame::message(Bytes::copy_from_slice(payload), OpCode::Data(kind), true);
    let mut bytes = Vec::with_capacity(payload.len() + 10);
    frame.format(&mut bytes).expect("a Vec takes everything");
    bytes.into()
}

/// A ping frame.
pub const PING: &[u8] = b"\x89\0";

/// Input of a client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A text message.
    Text(String),
    /// A binary message.
    Binary(Bytes),
    /// The closing handshake is complete.
    Closed,
}

/// The WebSocket state of one connection.
#[derive(Debug)]
pub struct WebSocket {
    context: WebSocketContext,
    /// The server has sent a close frame, and the client has not answered it.
    awaits_close: bool,
    /// The client has violated the protocol. All further input is ignored.
    failed: bool,
}

impl Default for WebSocket {
    fn default() -> Self {
        // The input is in memory already, so no buffers are needed. This saves memory for idle
        // connections.
        let config = WebSocketConfig::default()
            .read_buffer_size(0)
            .write_buffer_size(0)
            .max_message_size(Some(MESSAGE_BYTES_MAX))
            .max_frame_size(Some(MESSAGE_BYTES_MAX));
        Self {
            context: WebSocketContext::new(Role::Server, Some(config)),
            awaits_close: false,
            failed: false,
        }
    }
}

impl WebSocket {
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
        event: impl FnMut(Event),
    ) -> Result<(), Close> {
        if self.failed {
            return Ok(());
        }
        let result = self.read_all(input, output, event);
        self.failed = result.is_err();
        result
    }

    fn read_all(
        &mut self,
        input: &[u8],
        output: &mut Vec<u8>,
        mut event: impl FnMut(Event),
    ) -> Result<(), Close> {
        let mut pipe = Pipe { input, output };
        loop {
            match self.context.read(&mut pipe) {
                Ok(Message::Text(text)) => event(Event::Text(text.as_str().to_owned())),
                Ok(Message::Binary(bytes)) => event(Event::Binary(bytes)),
                // tungstenite has written the answers to pings and close frames.
                Ok(Message::Ping(_) | Message::Pong(_) | Message::Close(_) | Message::Frame(_)) => {
                }
                Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(Error::ConnectionClosed | Error::AlreadyClosed) => {
                    self.awaits_close = false;
                    event(Event::Closed);
                    return Ok(());
                }
                Err(error) => {
                    let reason = match &error {
                        Error::Capacity(error) => {
                            return Err(Close::new(CloseReason::TooLarge, error.to_string()));
                        }
                        Error::Utf8(_) => CloseReason::InvalidText,
                        _ => CloseReason::ProtocolError,
                    };
                    return Err(Close::new(reason, error.to_string()));
                }
            }
        }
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
        // The pipe never fails, and closing twice has no effect.
        let _ = self.context.close(&mut Pipe { input: &[], output }, frame);
    }
}

/// A stream in memory. At the end of its input, it returns "would block".
struct Pipe<'a> {
    input: &'a [u8],
    output: &'a mut Vec<u8>,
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
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// A masked frame of a client; the mask is zero, so the payload is plain.
    fn client_frame(opcode: u8, payload: &[u8]) -> Vec<u8> {
        let mut frame = vec![0x80 | opcode];
        match payload.len() {
            len @ 0..=125 => frame.push(0x80 | len as u8),
            len @ 126..=65_535 => {
                frame.push(0x80 | 126);
                frame.extend_from_slice(&(len as u16).to_be_bytes());
            }
            len => {
                frame.push(0x80 | 127);
                frame.extend_from_slice(&(len as u64).to_be_bytes());
            }
        }
        frame.extend_from_slice(&[0; 4]);
        frame.extend_from_slice(payload);
        frame
    }

    fn feed(socket: &mut WebSocket, bytes: &[u8]) -> (Result<(), Close>, Vec<Event>, Vec<u8>) {
        let (mut events, mut output) = (Vec::new(), Vec::new());
        let result = socket.feed(bytes, &mut output, |event| events.push(event));
        (result, events, output)
    }

    #[test]
    fn a_text_frame_matches_the_rfc() {
        assert_eq!(text_frame("Hello")[..], *b"\x81\x05Hello");
    }

    #[test]
    fn a_client_reads_the_ping_frame() {
        let mut client = WebSocketContext::new(Role::Client, None);
        let mut output = Vec::new();
        let input = PING;
        let read = client.read(&mut Pipe {
            input,
            output: &mut output,
        });
        assert_eq!(read.unwrap(), Message::Ping(Bytes::new()));
    }

    #[test]
    fn pings_are_answered_and_text_comes_through() {
        let mut socket = WebSocket::default();
        let mut bytes = client_frame(9, b"hi");
        bytes.extend(client_frame(1, b"text"));
        let (result, events, output) = feed(&mut socket, &bytes);
        assert_eq!((result, events), (Ok(()), vec![Event::Text("text".into())]));
        assert_eq!(output, b"\x8a\x02hi");
    }

    #[test]
    fn a_client_that_closes_is_answered() {
        let mut socket = WebSocket::default();
        let (_, events, output) = feed(&mut socket, &client_frame(8, &1000_u16.to_be_bytes()));
        assert_eq!(events, [Event::Closed]);
        assert_eq!(output, b"\x88\x02\x03\xe8");
    }

    #[test]
    fn a_close_frame_has_its_code_and_a_reason_that_fits() {
        let mut socket = WebSocket::default();
        let mut output = Vec::new();
        socket.close(Some((4001, &"ü".repeat(100))), &mut output);
        assert_eq!(output[..4], [0x88, 2 + 122, 0x0f, 0xa1]);
        let (_, events, again) = feed(&mut socket, &client_frame(8, &4001_u16.to_be_bytes()));
        assert_eq!(
            (events, again),
            (vec![Event::Closed], vec![]),
            "one close frame is enough"
        );
    }

    #[test]
    fn a_large_frame_is_refused_by_its_header() {
        let mut socket = WebSocket::default();
        let head = &client_frame(1, &vec![b'x'; MESSAGE_BYTES_MAX + 1])[..14];
        assert_eq!(
            feed(&mut socket, head).0.unwrap_err().reason,
            CloseReason::TooLarge
        );
    }

    /// The rest of a refused frame still arrives.
    #[test]
    fn after_a_refusal_the_rest_is_dropped() {
        let mut socket = WebSocket::default();
        let frame = client_frame(1, &vec![b'x'; 4 * MESSAGE_BYTES_MAX]);
        let (first, rest) = frame.split_at(16 * 1_024);
        let close = feed(&mut socket, first).0.unwrap_err();
        let mut output = Vec::new();
        socket.close(Some((1009, &close.message)), &mut output);
        assert_eq!(output[..4], [0x88, output[1], 0x03, 0xf1], "1009");
        for piece in rest.chunks(16 * 1_024) {
            assert_eq!(feed(&mut socket, piece), (Ok(()), vec![], vec![]));
        }
    }

    #[test]
    fn invalid_frames_are_protocol_errors() {
        for bytes in [
            &b"GET / HTTP/1.1\r\n\r\n"[..],
            b"\x81\x05Hello",
            b"\x83\x80\0\0\0\0",
        ] {
            let mut socket = WebSocket::default();
            assert_eq!(
                feed(&mut socket, bytes).0.unwrap_err().reason,
                CloseReason::ProtocolError,
                "{bytes:?}"
            );
        }
    }

    #[test]
    fn text_that_is_not_utf8_has_a_reason_of_its_own() {
        let (result, ..) = feed(&mut WebSocket::default(), b"\x81\x81\0\0\0\0\xff");
        assert_eq!(result.unwrap_err().reason, CloseReason::InvalidText);
    }

    proptest! {
        /// Messages arrive complete, however the network divides them.
        #[test]
        fn torn_frames_are_put_together(text in "[a-z]{0,400}", cuts in prop::collection::vec(1_usize..50, 1..60)) {
            let mut socket = WebSocket::default();
            let bytes = client_frame(1, text.as_bytes());
            let mut rest = &bytes[..];
            let mut all = Vec::new();
            for cut in cuts.into_iter().cycle() {
                if rest.is_empty() {
                    break;
                }
                let (now, later) = rest.split_at(cut.min(rest.len()));
                let (result, events, _) = feed(&mut socket, now);
                prop_assert_eq!(result, Ok(()));
                all.extend(events);
                rest = later;
            }
            prop_assert_eq!(all, vec![Event::Text(text)]);
        }

        #[test]
        fn arbitrary_bytes_never_panic(chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..60), 0..10)) {
            let mut socket = WebSocket::default();
            for chunk in chunks {
                let _ = feed(&mut socket, &chunk);
            }
        }
    }
}
