//! Inflates the messages of clients (RFC 7692, 7.2.2), into one buffer of a fixed size.
//!
//! A few bytes can cause much work: a message can grow a thousandfold, and each block needs new
//! tables, even an empty one of ten bits. So both are limited, and count against the message rate.

use std::fmt;

use bytes::Bytes;
use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::{DecompressorOxide, decompress, inflate_flags};

use super::Message;
use crate::protocol::{Close, CloseReason};

/// Blocks of one message. With its least memory, zlib makes about 520 of the largest message.
const BLOCKS_MAX: usize = 1_024;
/// Growth, and blocks, that cost as much as one command.
const BYTES_PER_COMMAND: usize = 4 * 1_024;
const BLOCKS_PER_COMMAND: usize = 8;
/// Without wrapping, a reference to bytes before the message is an error.
const FLAGS: u32 = inflate_flags::TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF
    | inflate_flags::TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY;
/// The first byte of an empty block, its other four, which a client leaves out, and an empty final
/// block. With the last nine appended, a complete message always ends the stream, and a message
/// that is cut off does not.
const END: &[u8] = b"\0\0\0\xff\xff\x01\0\0\xff\xff";

/// A whole message of a client, as it was sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compressed {
    pub(super) is_text: bool,
    pub(super) payload: Vec<u8>,
    /// The limit after inflating.
    pub(super) bytes_max: usize,
}

impl Compressed {
    /// Its size before inflating.
    pub fn bytes(&self) -> usize {
        self.payload.len()
    }
}

/// A message, and what inflating it has cost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inflated {
    /// The message.
    pub message: Message,
    /// The number of commands that take about as long. 0 for a usual command.
    pub cost: u32,
}

/// The decompressor of a worker, and its output. It has no memory until it is first used.
#[derive(Default)]
pub struct Inflater(Option<(Box<DecompressorOxide>, Vec<u8>)>);

impl Inflater {
    /// Inflates a message. It cannot refer to bytes of an earlier message.
    ///
    /// # Errors
    /// The reason for which the connection must be closed. Inflating stops at the first byte beyond
    /// the limit.
    pub fn inflate(&mut self, compressed: Compressed) -> Result<Inflated, Close> {
        let sent = compressed.bytes();
        let (bytes, blocks) = self.inflate_payload(compressed.payload, compressed.bytes_max)?;
        let growth = bytes.len().saturating_sub(sent);
        let cost = (growth / BYTES_PER_COMMAND + blocks / BLOCKS_PER_COMMAND) as u32;
        let message = if compressed.is_text {
            let text = str::from_utf8(bytes)
                .map_err(|_| refusal(CloseReason::InvalidText, "is text, and not UTF-8"))?;
            Message::Text(text.to_owned())
        } else {
            Message::Binary(Bytes::copy_from_slice(bytes))
        };
        Ok(Inflated { message, cost })
    }

    /// Returns the bytes, and the number of blocks.
    fn inflate_payload(
        &mut self,
        mut input: Vec<u8>,
        bytes_max: usize,
    ) -> Result<(&[u8], usize), Close> {
        if input.is_empty() {
            return Ok((&[], 0));
        }
        input.extend_from_slice(&END[1..]);
        let (state, buffer) = self.0.get_or_insert_default();
        if buffer.len() <= bytes_max {
            *buffer = vec![0; bytes_max + 1];
        }
        let buffer = &mut buffer[..=bytes_max];
        state.init();
        let invalid = |cause| Err(refusal(CloseReason::ProtocolError, cause));
        let (mut rest, mut length) = (&input[..], 0);
        for blocks in 0..=BLOCKS_MAX {
            let (status, read, written) = decompress(state, rest, buffer, length, FLAGS);
            (rest, length) = (&rest[read..], length + written);
            match status {
                _ if length > bytes_max => {
                    let cause = format!("inflates to more than {bytes_max} bytes");
                    return Err(refusal(CloseReason::TooLarge, &cause));
                }
                TINFLStatus::BlockBoundary => {}
                // A client may send a final block of its own, and an empty block after it.
                TINFLStatus::Done if [10, 9, 5, 0].contains(&rest.len()) && END.ends_with(rest) => {
                    return Ok((&buffer[..length], blocks));
                }
                TINFLStatus::Done => return invalid("has data after its final block"),
                TINFLStatus::FailedCannotMakeProgress => return invalid("is incomplete"),
                _ => return invalid("is not valid deflate data, or refers to an earlier message"),
            }
        }
        let cause = format!("has more than {BLOCKS_MAX} blocks");
        Err(refusal(CloseReason::TooLarge, &cause))
    }
}

impl fmt::Debug for Inflater {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Inflater").finish_non_exhaustive()
    }
}

fn refusal(reason: CloseReason, cause: &str) -> Close {
    Close::new(reason, format!("a compressed message {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::websocket::MESSAGE_BYTES_MAX;
    use crate::websocket::tests::deflated;

    fn inflate(inflater: &mut Inflater, payload: &[u8]) -> Result<Message, CloseReason> {
        let message = Compressed {
            is_text: true,
            payload: payload.to_vec(),
            bytes_max: MESSAGE_BYTES_MAX,
        };
        let inflated = inflater.inflate(message).map_err(|close| close.reason)?;
        Ok(inflated.message)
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
        assert!(inflate(&mut inflater, &deflated(&[b'x'; 40_000])).is_ok());
        // Repeats the five bytes before the message (RFC 7692, 7.2.3.2).
        let inflated = inflate(&mut inflater, b"\xf2\0\x11\0\0");
        assert_eq!(inflated, Err(CloseReason::ProtocolError));
    }

    #[test]
    fn empty_blocks_are_counted_and_limited() {
        let cost = |blocks: usize| {
            // Four empty blocks with fixed codes take five bytes.
            let payload = [b"\x02\x08\x20\x80\0".repeat(blocks / 4), vec![0]].concat();
            let message = Compressed {
                is_text: true,
                payload,
                bytes_max: MESSAGE_BYTES_MAX,
            };
            let inflated = Inflater::default().inflate(message);
            inflated
                .map(|inflated| inflated.cost)
                .map_err(|close| close.reason)
        };
        assert_eq!([4, 800].map(cost), [Ok(0), Ok(100)]);
        assert_eq!(cost(BLOCKS_MAX), Err(CloseReason::TooLarge));
    }
}
