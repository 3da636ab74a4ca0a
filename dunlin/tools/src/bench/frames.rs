//! Turns the bytes of a WebSocket into messages, and inflates those with permessage-deflate
//! (RFC 7692). The WebSocket library refuses compressed frames, and its buffers would take CPU
//! time from the measured server. Pure.

use anyhow::{Context, bail, ensure};
use flate2::{Decompress, FlushDecompress, Status};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Control, Data, OpCode};

/// Maximum size of a message, before and after inflating.
const MESSAGE_BYTES_MAX: usize = 16 * 1_024 * 1_024;
const TOO_LARGE: &str = "the server sent a message of more than 16 MiB";
/// The end of a compressed message, which its sender leaves out.
const TRAILER: [u8; 4] = [0, 0, 0xff, 0xff];

/// How the server compresses the messages of a connection.
#[derive(Debug)]
pub(super) enum Compression {
    Off,
    /// `server_no_context_takeover`.
    PerMessage,
    /// A message may refer to earlier ones.
    WithContext(Decompress),
}

/// A complete message.
#[derive(Debug, Clone, Copy)]
pub(super) struct Message<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) was_compressed: bool,
}

/// What all connections of a thread share for inflating.
#[derive(Debug)]
pub(super) struct Inflater {
    state: Decompress,
    output: Vec<u8>,
}

/// The incoming side of one connection.
#[derive(Debug)]
pub(super) struct Frames {
    /// The beginning of an incomplete frame.
    rest: Vec<u8>,
    /// The payloads of an incomplete message.
    fragments: Vec<u8>,
    /// Whether the current message is compressed.
    is_compressed: bool,
    compression: Compression,
    /// Whether a close frame has arrived.
    pub(super) is_closed: bool,
}

impl Frames {
    pub(super) fn new(compression: Compression) -> Self {
        Self {
            rest: Vec::new(),
            fragments: Vec::new(),
            is_compressed: false,
            compression,
            is_closed: false,
        }
    }

    /// Adds bytes, and calls `on_message` for each message that they complete.
    pub(super) fn feed(
        &mut self,
        bytes: &[u8],
        inflater: &mut Inflater,
        mut on_message: impl FnMut(Message<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut joined = std::mem::take(&mut self.rest);
        let mut unread = if joined.is_empty() {
            bytes
        } else {
            joined.extend_from_slice(bytes);
            &joined
        };
        while let Some((header, payload)) = next_frame(&mut unread)? {
            let OpCode::Data(kind) = header.opcode else {
                self.is_closed |= header.opcode == OpCode::Control(Control::Close);
                continue;
            };
            if kind != Data::Continue {
                self.is_compressed = header.rsv1;
            }
            if header.is_final && self.fragments.is_empty() {
                on_message(self.message(payload, inflater)?)?;
                continue;
            }
            self.fragments.extend_from_slice(payload);
            ensure!(self.fragments.len() <= MESSAGE_BYTES_MAX, TOO_LARGE);
            if header.is_final {
                let whole = std::mem::take(&mut self.fragments);
                on_message(self.message(&whole, inflater)?)?;
            }
        }
        self.rest = unread.to_vec();
        Ok(())
    }

    fn message<'a>(
        &mut self,
        payload: &'a [u8],
        inflater: &'a mut Inflater,
    ) -> anyhow::Result<Message<'a>> {
        let bytes = match &mut self.compression {
            _ if !self.is_compressed => payload,
            Compression::Off => bail!("the server compressed a message without an agreement"),
            Compression::PerMessage => {
                inflater.state.reset(false);
                inflate(&mut inflater.state, payload, &mut inflater.output)?
            }
            Compression::WithContext(state) => inflate(state, payload, &mut inflater.output)?,
        };
        Ok(Message {
            bytes,
            was_compressed: self.is_compressed,
        })
    }
}

impl Default for Inflater {
    fn default() -> Self {
        Self {
            state: Decompress::new(false),
            output: vec![0; MESSAGE_BYTES_MAX],
        }
    }
}

/// Takes the first frame from `unread`, if it is complete.
fn next_frame<'a>(unread: &mut &'a [u8]) -> anyhow::Result<Option<(FrameHeader, &'a [u8])>> {
    let mut cursor = std::io::Cursor::new(*unread);
    let header = FrameHeader::parse(&mut cursor);
    let Some((header, length)) = header.context("the server sent an invalid frame")? else {
        return Ok(None);
    };
    ensure!(length <= MESSAGE_BYTES_MAX as u64, TOO_LARGE);
    let after_header = &unread[cursor.position() as usize..];
    let Some((payload, rest)) = after_header.split_at_checked(length as usize) else {
        return Ok(None);
    };
    *unread = rest;
    Ok(Some((header, payload)))
}

fn inflate<'a>(
    state: &mut Decompress,
    payload: &[u8],
    output: &'a mut [u8],
) -> anyhow::Result<&'a [u8]> {
    let mut length = 0;
    for mut input in [payload, &TRAILER] {
        loop {
            let (read, written) = (state.total_in(), state.total_out());
            let status = state
                .decompress(input, &mut output[length..], FlushDecompress::Sync)
                .context("the server sent a message that cannot be inflated")?;
            let (read, written) = (state.total_in() - read, state.total_out() - written);
            input = &input[read as usize..];
            length += written as usize;
            ensure!(length < output.len(), TOO_LARGE);
            if status == Status::StreamEnd {
                state.reset(false);
                return Ok(&output[..length]);
            }
            if read == 0 && written == 0 {
                break;
            }
        }
    }
    Ok(&output[..length])
}

#[cfg(test)]
mod tests {
    use flate2::{Compress, FlushCompress};

    use super::*;

    fn frame(first_byte: u8, payload: &[u8]) -> Vec<u8> {
        let mut frame = gateway::websocket::binary_frame(payload).to_vec();
        frame[0] = first_byte;
        frame
    }

    fn deflate(state: &mut Compress, text: &str) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(text.len() + 100);
        let compressed = state.compress_vec(text.as_bytes(), &mut bytes, FlushCompress::Sync);
        compressed.unwrap();
        bytes.strip_suffix(&TRAILER).unwrap().to_vec()
    }

    fn compressor() -> Compress {
        Compress::new(flate2::Compression::default(), false)
    }

    fn read(compression: Compression, wire: &[u8], piece: usize) -> anyhow::Result<Vec<String>> {
        let (mut frames, mut inflater) = (Frames::new(compression), Inflater::default());
        let mut messages = Vec::new();
        for piece in wire.chunks(piece) {
            frames.feed(piece, &mut inflater, |message| {
                messages.push(String::from_utf8(message.bytes.to_vec())?);
                Ok(())
            })?;
        }
        Ok(messages)
    }

    #[test]
    fn messages_are_assembled_from_pieces_and_fragments() {
        let long = "long ".repeat(20_000);
        let compressed = deflate(&mut compressor(), &long);
        let wire = [
            frame(0x81, b"plain"),
            frame(0xc1, &compressed),
            frame(0x41, &compressed[..9]),
            frame(0x89, b"ping"),
            frame(0x80, &compressed[9..]),
        ];
        for piece in [1, 3, 100, 10_000] {
            let messages = read(Compression::PerMessage, &wire.concat(), piece).unwrap();
            assert_eq!(messages, ["plain", &long, &long]);
        }
    }

    #[test]
    fn a_message_may_refer_to_an_earlier_one() {
        let (mut state, text) = (compressor(), "the same text in both messages");
        let wire = [(); 2].map(|()| frame(0xc1, &deflate(&mut state, text)));
        let compression = Compression::WithContext(Decompress::new(false));
        assert_eq!(read(compression, &wire.concat(), 7).unwrap(), [text; 2]);
    }

    #[test]
    fn wrong_compression_is_an_error() {
        let compressed = frame(0xc1, &deflate(&mut compressor(), "text"));
        assert!(read(Compression::Off, &compressed, 100).is_err());
        assert!(read(Compression::PerMessage, &frame(0xc1, &[0xff; 9]), 100).is_err());
    }
}
