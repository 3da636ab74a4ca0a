//! Inflates the messages of clients (RFC 7692, 7.2.2), into one buffer of a fixed size.

use bytes::Bytes;
use flate2::{Decompress, FlushDecompress, Status};

use super::{MESSAGE_BYTES_MAX, Message};
use crate::protocol::{Close, CloseReason};

/// The first byte of an empty block, its other four, which a client leaves out, and an empty final
/// block. With the last nine appended, a complete message always ends the stream, and a message
/// that is cut off does not.
const END: &[u8] = b"\0\0\0\xff\xff\x01\0\0\xff\xff";

/// A whole message of a client, as it was sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compressed {
    pub(super) is_text: bool,
    pub(super) payload: Vec<u8>,
}

impl Compressed {
    /// Its size before inflating.
    pub fn bytes(&self) -> usize {
        self.payload.len()
    }
}

/// The decompressor of a worker. It has no memory until it is first used.
#[derive(Debug, Default)]
pub struct Inflater(Option<(Decompress, Box<[u8]>)>);

impl Inflater {
    /// Inflates a message. Nothing of it can be reached from a later message.
    ///
    /// # Errors
    /// The reason for which the connection must be closed. Inflating stops at the first byte beyond
    /// [`MESSAGE_BYTES_MAX`].
    pub fn inflate(&mut self, message: Compressed) -> Result<Message, Close> {
        let bytes = self.inflate_payload(message.payload)?;
        if !message.is_text {
            return Ok(Message::Binary(Bytes::copy_from_slice(bytes)));
        }
        let text = str::from_utf8(bytes).map_err(|error| {
            let cause = format!("a compressed text message is not UTF-8: {error}");
            Close::new(CloseReason::InvalidText, cause)
        })?;
        Ok(Message::Text(text.to_owned()))
    }

    fn inflate_payload(&mut self, mut input: Vec<u8>) -> Result<&[u8], Close> {
        if input.is_empty() {
            return Ok(&[]);
        }
        input.extend_from_slice(&END[1..]);
        let (state, buffer) = self.0.get_or_insert_with(|| {
            let buffer = vec![0; MESSAGE_BYTES_MAX + 1];
            (Decompress::new(false), buffer.into())
        });
        // This also erases the window, which holds the message of another client.
        state.reset(false);
        let (mut read, mut written) = (0, 0);
        loop {
            let status = state
                .decompress(
                    &input[read..],
                    &mut buffer[written..],
                    FlushDecompress::None,
                )
                .map_err(|_| invalid("is not valid deflate data"))?;
            let before = (read, written);
            (read, written) = (state.total_in() as usize, state.total_out() as usize);
            if written > MESSAGE_BYTES_MAX {
                let cause =
                    format!("a compressed message inflates to more than {MESSAGE_BYTES_MAX} bytes");
                return Err(Close::new(CloseReason::TooLarge, cause));
            } else if status == Status::StreamEnd {
                break;
            } else if (read, written) == before {
                return Err(invalid("is incomplete"));
            }
        }
        // A client may send a final block of its own, and an empty block after it.
        if [10, 9, 5, 0].contains(&(input.len() - read)) && END.ends_with(&input[read..]) {
            Ok(&buffer[..written])
        } else {
            Err(invalid("has data after its final block"))
        }
    }
}

fn invalid(cause: &str) -> Close {
    let message = format!("a compressed message {cause}");
    Close::new(CloseReason::ProtocolError, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::websocket::tests::deflated;

    fn inflate(inflater: &mut Inflater, payload: &[u8]) -> Result<Message, CloseReason> {
        let message = Compressed {
            is_text: true,
            payload: payload.to_vec(),
        };
        inflater.inflate(message).map_err(|close| close.reason)
    }

    #[test]
    fn examples_of_the_rfc_are_inflated() {
        let mut inflater = Inflater::default();
        for (payload, text) in [
            (&b"\xf2\x48\xcd\xc9\xc9\x07\0"[..], "Hello"),
            (b"\0\x05\0\xfa\xffHello\0", "Hello"),
            (b"\xf3\x48\xcd\xc9\xc9\x07\0\0", "Hello"),
            (b"\xf3\x48\xcd\xc9\xc9\x07\0", "Hello"),
            (b"\xf2\x48\x05\0\0\0\xff\xff\xca\xc9\xc9\x07\0", "Hello"),
            (b"\0\x05\0\xfa\xffHello\x01", "Hello"),
            (b"\0", ""),
            (b"", ""),
        ] {
            let inflated = inflate(&mut inflater, payload);
            assert_eq!(inflated, Ok(Message::Text(text.into())), "{payload:?}");
        }
    }

    #[test]
    fn limit_applies_to_the_inflated_size() {
        let mut inflater = Inflater::default();
        for length in [MESSAGE_BYTES_MAX + 1, 20 * MESSAGE_BYTES_MAX] {
            let payload = deflated(&vec![b'x'; length]);
            assert_eq!(inflate(&mut inflater, &payload), Err(CloseReason::TooLarge));
            let (state, _) = inflater.0.as_ref().unwrap();
            assert_eq!(state.total_out() as usize, MESSAGE_BYTES_MAX + 1);
        }
        let largest = "x".repeat(MESSAGE_BYTES_MAX);
        let payload = deflated(largest.as_bytes());
        assert_eq!(inflate(&mut inflater, &payload), Ok(Message::Text(largest)));
    }

    #[test]
    fn damaged_messages_are_refused() {
        let mut inflater = Inflater::default();
        for payload in [
            &b"\x07"[..],
            b"\0\x50\0\xaf\xffHello",
            b"\xf2\x48\xcd",
            b"\xf3\x48\xcd\xc9\xc9\x07\0x",
        ] {
            let inflated = inflate(&mut inflater, payload);
            assert_eq!(inflated, Err(CloseReason::ProtocolError), "{payload:?}");
        }
        let inflated = inflate(&mut inflater, &deflated(b"\xff"));
        assert_eq!(inflated, Err(CloseReason::InvalidText));
    }

    #[test]
    fn message_cannot_refer_to_an_earlier_message() {
        let mut inflater = Inflater::default();
        // It fills the window.
        assert!(inflate(&mut inflater, &deflated(&[b'x'; 40_000])).is_ok());
        // Repeats the five bytes before the message (RFC 7692, 7.2.3.2).
        let inflated = inflate(&mut inflater, b"\xf2\0\x11\0\0");
        assert!(!matches!(inflated, Ok(Message::Text(text)) if text.contains('x')));
    }
}
