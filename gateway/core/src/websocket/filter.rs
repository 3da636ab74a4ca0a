//! Takes compressed messages out of a client's input, because tungstenite refuses the bit that
//! marks them (RSV1). All other frames pass unchanged, also between the fragments of a message.
//!
//! A filter holds memory only while a compressed message is incomplete.

use std::io::Cursor;
use std::mem;

use tungstenite::Error;
use tungstenite::error::{CapacityError, ProtocolError};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Data, OpCode};

use super::{Compressed, MESSAGE_BYTES_MAX};

const HEADER_BYTES_MAX: usize = 14;

/// The position in the input of one client.
#[derive(Debug, Default)]
pub(super) struct Filter {
    /// What has arrived of the next header.
    header: [u8; HEADER_BYTES_MAX],
    header_bytes: u8,
    /// `None`: a header comes next.
    payload: Option<Payload>,
    /// The compressed message that has begun and not ended.
    compressed: Option<Compressed>,
    /// Whether an uncompressed message has begun and not ended.
    is_in_plain_message: bool,
}

/// The rest of the current frame.
#[derive(Debug)]
enum Payload {
    Plain {
        left: u64,
    },
    Compressed {
        left: u32,
        /// Rotated, so that its first byte applies to the next byte of the input.
        mask: [u8; 4],
        is_final: bool,
    },
}

/// A part of the input.
#[derive(Debug)]
pub(super) enum Piece<'a> {
    /// Bytes for tungstenite.
    Plain(&'a [u8]),
    Compressed(Compressed),
}

impl Filter {
    /// Takes bytes from the input up to the next piece. `None`: the input is used up.
    pub(super) fn next_piece<'a, 'i: 'a>(
        &'a mut self,
        input: &mut &'i [u8],
    ) -> Result<Option<Piece<'a>>, Error> {
        loop {
            match &mut self.payload {
                Some(Payload::Plain { left: 0 }) => self.payload = None,
                Some(Payload::Compressed {
                    left: 0, is_final, ..
                }) => {
                    let message = self.compressed.take_if(|_| *is_final);
                    self.payload = None;
                    if let Some(message) = message {
                        return Ok(Some(Piece::Compressed(message)));
                    }
                }
                _ if input.is_empty() => return Ok(None),
                Some(Payload::Plain { left }) => {
                    let bytes = take(input, *left);
                    *left -= bytes.len() as u64;
                    return Ok(Some(Piece::Plain(bytes)));
                }
                Some(Payload::Compressed { left, mask, .. }) => {
                    let bytes = take(input, u64::from(*left));
                    let unmasked = bytes.iter().zip(mask.iter().cycle());
                    let message = self.compressed.as_mut().expect("its first frame began it");
                    message
                        .payload
                        .extend(unmasked.map(|(byte, key)| byte ^ key));
                    mask.rotate_left(bytes.len() % 4);
                    *left -= bytes.len() as u32;
                }
                None => {
                    let Some((header, length, size)) = self.read_header(input)? else {
                        return Ok(None);
                    };
                    let payload = self.begin_frame(&header, length)?;
                    if let Payload::Plain { .. } = self.payload.insert(payload) {
                        return Ok(Some(Piece::Plain(&self.header[..size])));
                    }
                }
            }
        }
    }

    /// Returns a complete header, the length of its payload, and its own size.
    fn read_header(
        &mut self,
        input: &mut &[u8],
    ) -> Result<Option<(FrameHeader, u64, usize)>, Error> {
        let known = usize::from(mem::take(&mut self.header_bytes));
        let added = input.len().min(HEADER_BYTES_MAX - known);
        self.header[known..known + added].copy_from_slice(&input[..added]);
        let mut cursor = Cursor::new(&self.header[..known + added]);
        let Some((header, length)) = FrameHeader::parse(&mut cursor)? else {
            self.header_bytes = (known + added) as u8;
            *input = &input[added..];
            return Ok(None);
        };
        let size = cursor.position() as usize;
        *input = &input[size - known..];
        Ok(Some((header, length, size)))
    }

    fn begin_frame(&mut self, header: &FrameHeader, length: u64) -> Result<Payload, Error> {
        let OpCode::Data(kind) = header.opcode else {
            return Ok(Payload::Plain { left: length });
        };
        let is_first = kind != Data::Continue;
        if is_first && (self.is_in_plain_message || self.compressed.is_some()) {
            return Err(ProtocolError::ExpectedFragment(kind).into());
        }
        if is_first && header.rsv1 {
            self.compressed = Some(Compressed {
                is_text: kind == Data::Text,
                payload: Vec::new(),
            });
        }
        let Some(message) = &self.compressed else {
            self.is_in_plain_message = !header.is_final;
            return Ok(Payload::Plain { left: length });
        };
        if header.rsv1 != is_first || header.rsv2 || header.rsv3 {
            return Err(ProtocolError::NonZeroReservedBits.into());
        }
        let mask = header.mask.ok_or(ProtocolError::UnmaskedFrameFromClient)?;
        let size = length.saturating_add(message.bytes() as u64);
        if size > MESSAGE_BYTES_MAX as u64 {
            return Err(Error::Capacity(CapacityError::MessageTooLong {
                size: size as usize,
                max_size: MESSAGE_BYTES_MAX,
            }));
        }
        Ok(Payload::Compressed {
            left: length as u32,
            mask,
            is_final: header.is_final,
        })
    }
}

/// Removes at most this many bytes from the front of the input.
fn take<'i>(input: &mut &'i [u8], most: u64) -> &'i [u8] {
    let (taken, rest) = input.split_at(most.min(input.len() as u64) as usize);
    *input = rest;
    taken
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protocol::CloseReason;
    use crate::websocket::tests::{deflated, feed, masked_frame, noise, seeded};
    use crate::websocket::{Event, Inflater, Message, WebSocket};

    fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        masked_frame(first, [1, 2, 3, 4], payload)
    }

    fn refusal(bytes: &[u8]) -> CloseReason {
        feed(&mut WebSocket::new(true), bytes).0.unwrap_err().reason
    }

    /// The filter is all that compression adds to an idle client.
    #[test]
    fn filter_is_small() {
        assert!(size_of::<Filter>() <= 64, "{}", size_of::<Filter>());
    }

    #[test]
    fn compressed_frame_needs_the_extension() {
        let (result, ..) = feed(&mut WebSocket::new(false), &frame(0xc1, b"\0"));
        assert_eq!(result.unwrap_err().reason, CloseReason::ProtocolError);
    }

    #[test]
    fn invalid_sequences_are_protocol_errors() {
        for frames in [
            [frame(0x41, b"a"), frame(0xc0, b"")],
            [frame(0x41, b"a"), frame(0x81, b"")],
            [frame(0x41, b"a"), frame(0xc1, b"")],
            [frame(0x01, b"a"), frame(0xc1, b"")],
            [frame(0x01, b"a"), frame(0xc0, b"")],
            [frame(0xc1, b"a"), frame(0x80, b"")],
            [frame(0xc9, b""), vec![]],
            [frame(0xe1, b""), vec![]],
            [frame(0xc3, b""), vec![]],
            [b"\xc1\x01\0".to_vec(), vec![]],
        ] {
            let reason = refusal(&frames.concat());
            assert_eq!(reason, CloseReason::ProtocolError, "{frames:?}");
        }
    }

    #[test]
    fn too_many_compressed_bytes_are_refused_by_a_header() {
        let endless = [&[0xc1, 0xff][..], &[0xff; 8], &[0; 4]].concat();
        assert_eq!(refusal(&endless), CloseReason::TooLarge);
        let full = frame(0x41, &vec![0; MESSAGE_BYTES_MAX]);
        let fragments = [&full[..], &frame(0x80, b"x")[..6]].concat();
        assert_eq!(refusal(&fragments), CloseReason::TooLarge);
    }

    #[test]
    fn nothing_is_read_after_a_close_frame() {
        let bytes = [frame(0x88, b""), frame(0xc1, b"\0"), frame(0x81, b"")].concat();
        let (result, events, _) = feed(&mut WebSocket::new(true), &bytes);
        assert_eq!((result, events), (Ok(()), vec![Event::Closed]));
    }

    proptest! {
        #![proptest_config(seeded())]

        /// Messages are compressed or not, and have a ping after each of their fragments.
        #[test]
        fn messages_survive_any_fragments_and_packets(
            messages in prop::collection::vec((0..2_000_usize, any::<(bool, bool, [u8; 4])>(), 1..900_usize), 0..5),
            cuts in prop::collection::vec(1..200_usize, 1..20),
        ) {
            let (mut wire, mut expected, mut pongs) = (Vec::new(), Vec::new(), Vec::<u8>::new());
            for (length, (is_compressed, is_text, mask), fragment) in messages {
                let bytes = noise(length, 127);
                let payload = if is_compressed { deflated(&bytes) } else { bytes.clone() };
                let mut first = (u8::from(is_compressed) << 6) | if is_text { 1 } else { 2 };
                for part in payload.chunks(fragment) {
                    wire.extend(masked_frame(mem::take(&mut first), mask, part));
                    wire.extend(masked_frame(0x89, mask, b"p"));
                    pongs.extend(b"\x8a\x01p");
                }
                wire.extend(masked_frame(0x80 | first, mask, b""));
                expected.push(if is_text {
                    Message::Text(String::from_utf8(bytes).unwrap())
                } else {
                    Message::Binary(bytes.into())
                });
            }
            let (mut socket, mut inflater) = (WebSocket::new(true), Inflater::default());
            let (mut rest, mut received, mut answers) = (&wire[..], Vec::new(), Vec::<u8>::new());
            for cut in cuts.into_iter().cycle() {
                if rest.is_empty() {
                    break;
                }
                let (result, events, output) = feed(&mut socket, take(&mut rest, cut as u64));
                prop_assert_eq!(result, Ok(()));
                answers.extend(output);
                received.extend(events.into_iter().map(|event| match event {
                    Event::Message(message) => message,
                    Event::Compressed(message) => inflater.inflate(message).unwrap().message,
                    Event::Closed => panic!("no close frame was sent"),
                }));
            }
            prop_assert_eq!(received, expected);
            prop_assert_eq!(answers, pongs);
            prop_assert!(socket.filter.unwrap().compressed.is_none(), "no memory stays");
        }
    }
}
