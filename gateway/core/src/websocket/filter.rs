//! Takes the messages out of a client's input, and passes only control frames to tungstenite. That
//! refuses the bit which marks compression (RSV1), and keeps a buffer as large as the largest message.
//!
//! A filter holds memory only while a message is incomplete.

use std::io::Cursor;
use std::mem;

use tungstenite::Error;
use tungstenite::error::{CapacityError, ProtocolError};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Data, OpCode};

use super::{BATCH_BYTES_MAX, Compressed, Event, MESSAGE_BYTES_MAX, Message};

const HEADER_BYTES_MAX: usize = 14;
/// RFC 6455, 5.5.
const CONTROL_BYTES_MAX: u64 = 125;

/// The position in the input of one client.
#[derive(Debug, Default)]
pub(super) struct Filter {
    /// What has arrived of the next header.
    header: [u8; HEADER_BYTES_MAX],
    header_bytes: u8,
    /// `None`: a header comes next.
    payload: Option<Payload>,
    /// The message that has begun and not ended.
    message: Option<Incomplete>,
    /// Whether the client may send compressed messages.
    compresses: bool,
    pub(super) accepts_batches: bool,
    /// Whether messages are dropped, because the connection is being closed.
    discards: bool,
}

#[derive(Debug)]
struct Incomplete {
    is_text: bool,
    is_compressed: bool,
    payload: Vec<u8>,
}

/// The rest of the current frame.
#[derive(Debug)]
enum Payload {
    Control {
        left: u32,
    },
    Data {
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
    Control(&'a [u8]),
    Whole(Event),
}

impl Incomplete {
    fn finish(self, bytes_max: usize) -> Result<Event, Error> {
        let Self {
            is_text,
            is_compressed,
            payload,
        } = self;
        Ok(match (is_compressed, is_text) {
            (true, _) => Event::Compressed(Compressed {
                is_text,
                payload,
                bytes_max,
            }),
            (false, true) => Event::Message(Message::Text(String::from_utf8(payload)?)),
            (false, false) => Event::Message(Message::Binary(payload.into())),
        })
    }
}

impl Filter {
    pub(super) fn new(compresses: bool) -> Self {
        Self {
            compresses,
            ..Self::default()
        }
    }

    /// The memory of the incomplete message.
    pub(super) fn bytes(&self) -> usize {
        self.message.as_ref().map_or(0, |it| it.payload.capacity())
    }

    /// Drops the incomplete message and all later ones. Control frames still pass.
    pub(super) fn discard(&mut self) {
        self.discards = true;
        if let Some(message) = &mut self.message {
            message.payload = Vec::new();
        }
    }

    /// Takes bytes from the input up to the next piece. `None`: the input is used up.
    pub(super) fn next_piece<'a, 'i: 'a>(
        &'a mut self,
        input: &mut &'i [u8],
    ) -> Result<Option<Piece<'a>>, Error> {
        loop {
            match &mut self.payload {
                Some(Payload::Control { left: 0 }) => self.payload = None,
                Some(Payload::Data {
                    left: 0, is_final, ..
                }) => {
                    let message = self.message.take_if(|_| *is_final);
                    self.payload = None;
                    if let Some(message) = message.filter(|_| !self.discards) {
                        return Ok(Some(Piece::Whole(message.finish(self.bytes_max())?)));
                    }
                }
                _ if input.is_empty() => return Ok(None),
                Some(Payload::Control { left }) => {
                    let bytes = take(input, *left);
                    *left -= bytes.len() as u32;
                    return Ok(Some(Piece::Control(bytes)));
                }
                Some(Payload::Data { left, mask, .. }) => {
                    let bytes = take(input, *left);
                    if let Some(message) = self.message.as_mut().filter(|_| !self.discards) {
                        let unmasked =
                            (bytes.iter().enumerate()).map(|(at, byte)| byte ^ mask[at % 4]);
                        message.payload.extend(unmasked);
                    }
                    mask.rotate_left(bytes.len() % 4);
                    *left -= bytes.len() as u32;
                }
                None => {
                    let Some((header, length, size)) = self.read_header(input)? else {
                        return Ok(None);
                    };
                    let payload = self.begin_frame(&header, length)?;
                    if let Payload::Control { .. } = self.payload.insert(payload) {
                        return Ok(Some(Piece::Control(&self.header[..size])));
                    }
                }
            }
        }
    }

    fn bytes_max(&self) -> usize {
        match self.accepts_batches {
            true => BATCH_BYTES_MAX,
            false => MESSAGE_BYTES_MAX,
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
        let max_size = self.bytes_max();
        let check_size = |size: u64| match size > max_size as u64 {
            true => Err(Error::Capacity(CapacityError::MessageTooLong {
                size: size as usize,
                max_size,
            })),
            false => Ok(length as u32),
        };
        let left = check_size(length)?;
        let kind = match header.opcode {
            OpCode::Data(kind) => kind,
            _ if length > CONTROL_BYTES_MAX => return Err(ProtocolError::ControlFrameTooBig.into()),
            OpCode::Control(_) => return Ok(Payload::Control { left }),
        };
        let is_first = kind != Data::Continue;
        if header.rsv1 && !(is_first && self.compresses) || header.rsv2 || header.rsv3 {
            return Err(ProtocolError::NonZeroReservedBits.into());
        }
        let mask = header.mask.ok_or(ProtocolError::UnmaskedFrameFromClient)?;
        match (&self.message, is_first) {
            (Some(_), true) => return Err(ProtocolError::ExpectedFragment(kind).into()),
            (None, false) => return Err(ProtocolError::UnexpectedContinueFrame.into()),
            (Some(message), false) => _ = check_size(length + message.payload.len() as u64)?,
            (None, true) => {
                self.message = Some(Incomplete {
                    is_text: kind == Data::Text,
                    is_compressed: header.rsv1,
                    payload: Vec::new(),
                });
            }
        }
        let is_final = header.is_final;
        Ok(Payload::Data {
            left,
            mask,
            is_final,
        })
    }
}

/// Removes at most this many bytes from the front of the input.
fn take<'i>(input: &mut &'i [u8], most: u32) -> &'i [u8] {
    let (taken, rest) = input.split_at(input.len().min(most as usize));
    *input = rest;
    taken
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::protocol::CloseReason;
    use crate::websocket::tests::{deflated, feed, masked_frame, noise, seeded};
    use crate::websocket::{Inflater, WebSocket};

    fn frame(first: u8, payload: &[u8]) -> Vec<u8> {
        masked_frame(first, [1, 2, 3, 4], payload)
    }

    fn refusal(bytes: &[u8]) -> CloseReason {
        feed(&mut WebSocket::new(true), bytes).0.unwrap_err().reason
    }

    /// Each idle client pays for it.
    #[test]
    fn filter_is_small() {
        assert!(size_of::<Filter>() <= 72, "{}", size_of::<Filter>());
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
    fn a_close_frees_an_incomplete_message_and_its_answer_is_still_found() {
        let (mut socket, large) = (WebSocket::new(false), frame(0x81, &[b'x'; 60_000]));
        assert_eq!(feed(&mut socket, &large[..50_000]).1, []);
        assert!(socket.bytes() > 49_000);
        socket.close(None, &mut Vec::new());
        assert_eq!(socket.bytes(), 0);
        let rest = [&large[50_000..], &large[..], &frame(0x88, b"")].concat();
        assert_eq!(feed(&mut socket, &rest).1, [Event::Closed]);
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
                let (result, events, output) = feed(&mut socket, take(&mut rest, cut as u32));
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
            prop_assert_eq!(socket.bytes(), 0, "no memory stays");
        }
    }
}
