//! Compresses the frames of the server (RFC 7692, 7.2.1).

use std::io::Cursor;

use bytes::Bytes;
use flate2::{Compress, Compression, FlushCompress};
use tungstenite::protocol::frame::FrameHeader;
use tungstenite::protocol::frame::coding::{Data, OpCode};

/// Smaller messages are sent as they are: compression would save only some tens of bytes.
const MESSAGE_BYTES_MIN: usize = 512;
/// The end of a sync flush. It is not sent.
const FLUSH: &[u8] = b"\0\0\xff\xff";

/// The compressor of a worker. It has no memory until it is first used.
#[derive(Debug, Default)]
pub(crate) struct Deflater(Option<Compress>);

impl Deflater {
    /// Compresses each message in a sequence of frames, if that makes it smaller. `None`: no
    /// message becomes smaller, or the bytes are not whole frames.
    pub(crate) fn compress(&mut self, frames: &[u8]) -> Option<Bytes> {
        if frames.len() < MESSAGE_BYTES_MIN {
            return None;
        }
        let (mut rest, mut output) = (frames, Vec::new());
        while !rest.is_empty() {
            let mut cursor = Cursor::new(rest);
            let (mut header, length) = FrameHeader::parse(&mut cursor).ok()??;
            let body = &rest[cursor.position() as usize..];
            let (payload, next) = body.split_at_checked(length as usize)?;
            let is_message = matches!(header.opcode, OpCode::Data(Data::Text | Data::Binary));
            let compressed = (is_message && header.is_final && payload.len() >= MESSAGE_BYTES_MIN)
                .then(|| self.deflate(payload))
                .flatten();
            header.rsv1 = compressed.is_some();
            let payload = compressed.as_deref().unwrap_or(payload);
            header.format(payload.len() as u64, &mut output).ok()?;
            output.extend_from_slice(payload);
            rest = next;
        }
        (output.len() < frames.len()).then(|| output.into())
    }

    /// `None`: the result is not smaller.
    fn deflate(&mut self, payload: &[u8]) -> Option<Vec<u8>> {
        // Level 6 takes two to four times as long, and saves a tenth more.
        let state = self
            .0
            .get_or_insert_with(|| Compress::new(Compression::fast(), false));
        state.reset();
        let mut output = vec![0; payload.len()];
        // A sync flush, because some clients cannot continue after a final block.
        state
            .compress(payload, &mut output, FlushCompress::Sync)
            .ok()?;
        let (read, written) = (state.total_in() as usize, state.total_out() as usize);
        if read < payload.len() || written == output.len() {
            return None;
        }
        let length = output[..written].strip_suffix(FLUSH)?.len();
        output.truncate(length);
        Some(output)
    }
}

#[cfg(test)]
mod tests {
    use flate2::{Decompress, FlushDecompress, Status};
    use proptest::prelude::*;

    use super::*;
    use crate::websocket::tests::{noise, seeded};
    use crate::websocket::{PING, binary_frame, text_frame};

    /// The frames as a client reads them: whether each was compressed, and its payload.
    fn read(mut frames: &[u8]) -> Vec<(bool, Vec<u8>)> {
        let mut messages = Vec::new();
        while !frames.is_empty() {
            let mut cursor = Cursor::new(frames);
            let (header, length) = FrameHeader::parse(&mut cursor).unwrap().unwrap();
            let (payload, rest) = frames[cursor.position() as usize..].split_at(length as usize);
            frames = rest;
            if !header.rsv1 {
                messages.push((false, payload.to_vec()));
                continue;
            }
            let (input, mut output) = ([payload, FLUSH].concat(), Vec::with_capacity(1 << 19));
            let mut state = Decompress::new(false);
            for _ in 0..16 {
                let rest = &input[state.total_in() as usize..];
                let status = state.decompress_vec(rest, &mut output, FlushDecompress::Sync);
                assert_ne!(status.unwrap(), Status::StreamEnd, "no final block");
            }
            messages.push((true, output));
        }
        messages
    }

    #[test]
    fn small_and_random_messages_stay_plain() {
        let mut deflater = Deflater::default();
        let small = text_frame(&"x".repeat(MESSAGE_BYTES_MIN - 1));
        assert_eq!(deflater.compress(&small), None);
        assert!(deflater.0.is_none(), "no memory is taken");
        assert_eq!(deflater.compress(&binary_frame(&noise(9_000, 255))), None);
    }

    #[test]
    fn each_frame_of_a_sequence_is_compressed_alone() {
        let large = "x".repeat(MESSAGE_BYTES_MIN);
        let frames = [
            text_frame(&large),
            text_frame("small"),
            PING.into(),
            text_frame(&large),
        ];
        let compressed = Deflater::default().compress(&frames.concat()).unwrap();
        assert_eq!(compressed[0], 0xc1, "a final text frame with RSV1");
        let expected = [
            (true, &*large),
            (false, "small"),
            (false, ""),
            (true, &large),
        ];
        assert_eq!(
            read(&compressed),
            expected.map(|(is_compressed, text)| (is_compressed, text.as_bytes().to_vec()))
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, ..seeded() })]

        #[test]
        fn message_does_not_depend_on_earlier_messages(
            messages in prop::collection::vec((prop_oneof![512..3_000_usize, 512..300_000_usize], 0..=255_u8), 1..4),
        ) {
            let mut deflater = Deflater::default();
            for (length, highest) in messages {
                let payload = noise(length, highest);
                let frame = binary_frame(&payload);
                match deflater.compress(&frame) {
                    Some(compressed) => {
                        prop_assert!(compressed.len() < frame.len());
                        prop_assert!(read(&compressed) == [(true, payload)]);
                    }
                    None => prop_assert!(highest > 32, "few symbols always compress"),
                }
            }
        }
    }
}
