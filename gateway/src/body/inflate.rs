//! Decompresses a body, with limits for its size and for its number of blocks.
//!
//! Each block needs new tables, even an empty one of ten bits, so a megabyte of empty blocks would
//! occupy a worker for seconds. The decoders of flate2 cannot count blocks.

use flate2::Crc;
use flate2::bufread::GzDecoder;
use miniz_oxide::inflate::TINFLStatus;
use miniz_oxide::inflate::core::{DecompressorOxide, decompress, inflate_flags};

/// Blocks that any body may have, and the allowed bytes that permit one more.
const BLOCKS_MIN: usize = 1_024;
const BYTES_PER_BLOCK: usize = 1_024;
const FLAGS: u32 = inflate_flags::TINFL_FLAG_USING_NON_WRAPPING_OUTPUT_BUF
    | inflate_flags::TINFL_FLAG_STOP_ON_BLOCK_BOUNDARY;

/// The reason for which a body was not decompressed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InflateError {
    TooLarge,
    Invalid(&'static str),
}

const INVALID: InflateError = InflateError::Invalid("the data is invalid");
const TOO_MANY_BLOCKS: InflateError = InflateError::Invalid("it has too many blocks");
const INCOMPLETE: InflateError = InflateError::Invalid("the data is incomplete");

/// Decompresses all members of a gzip file (RFC 1952).
pub(super) fn gzip(mut input: &[u8], bytes_max: usize) -> Result<Vec<u8>, InflateError> {
    let mut output = Output::new(bytes_max);
    // Each member has a block, so the limit for blocks ends the loop.
    loop {
        if GzDecoder::new(&mut input).header().is_none() {
            return Err(InflateError::Invalid("the header is invalid"));
        }
        let mut crc = Crc::new();
        crc.update(output.append(&mut input, FLAGS)?);
        let trailer = input.split_off(..8).ok_or(INCOMPLETE)?;
        if trailer
            != [crc.sum(), crc.amount()]
                .map(u32::to_le_bytes)
                .as_flattened()
        {
            return Err(InflateError::Invalid("the checksum is wrong"));
        }
        if input.is_empty() {
            return Ok(output.bytes);
        }
    }
}

/// Decompresses zlib data (RFC 1950). Some clients leave out its header.
pub(super) fn deflate(input: &[u8], bytes_max: usize) -> Result<Vec<u8>, InflateError> {
    let with = |flags| {
        let mut output = Output::new(bytes_max);
        output.append(&mut &*input, flags)?;
        Ok(output.bytes)
    };
    match with(FLAGS | inflate_flags::TINFL_FLAG_PARSE_ZLIB_HEADER) {
        Err(INVALID) => with(FLAGS),
        result => result,
    }
}

struct Output {
    bytes: Vec<u8>,
    bytes_max: usize,
    blocks_left: usize,
}

impl Output {
    fn new(bytes_max: usize) -> Self {
        Self {
            bytes: Vec::new(),
            bytes_max,
            blocks_left: BLOCKS_MIN + bytes_max / BYTES_PER_BLOCK,
        }
    }

    /// Consumes one stream of blocks from `input`, and returns its bytes.
    fn append(&mut self, input: &mut &[u8], flags: u32) -> Result<&[u8], InflateError> {
        let mut state = Box::<DecompressorOxide>::default();
        let (start, mut length) = (self.bytes.len(), 0);
        while self.blocks_left > 0 {
            if start + length == self.bytes.len() {
                let end = start + 2 * length + BYTES_PER_BLOCK;
                self.bytes.resize(end.min(self.bytes_max + 1), 0);
            }
            let (status, read, written) =
                decompress(&mut state, input, &mut self.bytes[start..], length, flags);
            (*input, length) = (&input[read..], length + written);
            self.blocks_left -= 1;
            match status {
                _ if start + length > self.bytes_max => return Err(InflateError::TooLarge),
                TINFLStatus::BlockBoundary | TINFLStatus::HasMoreOutput => {}
                TINFLStatus::Done => {
                    self.bytes.truncate(start + length);
                    return Ok(&self.bytes[start..]);
                }
                TINFLStatus::FailedCannotMakeProgress => return Err(INCOMPLETE),
                _ => return Err(INVALID),
            }
        }
        Err(TOO_MANY_BLOCKS)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::Compression;
    use flate2::write::{GzEncoder, ZlibEncoder};

    use super::*;

    fn member(text: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    #[test]
    fn empty_blocks_and_members_are_limited() {
        let blocks = |fours| [[2, 8, 0x20, 0x80, 0].repeat(fours), vec![3, 0]].concat();
        assert_eq!(deflate(&blocks(250), 100), Ok(Vec::new()));
        assert_eq!(deflate(&blocks(256), 100), Err(TOO_MANY_BLOCKS));
        assert_eq!(gzip(&member(b"").repeat(1_025), 100), Err(TOO_MANY_BLOCKS));
    }

    #[test]
    fn members_are_joined_and_checked() {
        let mut both = [member(b"one "), member(b"two")].concat();
        assert_eq!(gzip(&both, 7), Ok(b"one two".to_vec()));
        assert_eq!(gzip(&both, 6), Err(InflateError::TooLarge));
        let checksum = both.len() - 8;
        both[checksum] ^= 1;
        let wrong = InflateError::Invalid("the checksum is wrong");
        assert_eq!(gzip(&both, 7), Err(wrong));
    }

    #[test]
    fn a_body_of_many_blocks_is_complete() {
        let text: Vec<u8> = (0..60_000_u64)
            .flat_map(|n| (n * n).to_le_bytes())
            .collect();
        assert_eq!(gzip(&member(&text), text.len()).as_ref(), Ok(&text));
        for level in [0, 6] {
            let mut encoder = ZlibEncoder::new(Vec::new(), Compression::new(level));
            for part in text.chunks(4_096) {
                encoder.write_all(part).unwrap();
                encoder.flush().unwrap();
            }
            let sent = encoder.finish().unwrap();
            assert_eq!(deflate(&sent, text.len()).as_ref(), Ok(&text));
            assert_eq!(deflate(&sent, text.len() - 1), Err(InflateError::TooLarge));
        }
    }
}
