//! The file `log-end`: how far the log was synced. Without it, a lost end looks like a torn write.
//!
//! ```text
//!   segment:u64  length:u64  has_lost_end:u64  checksum:u64
//! ```
//!
//! It is written after each sync of the log and is not synced itself. So it may be behind the log,
//! and is ahead only if the log has lost synced data.

use xxhash_rust::xxh3::xxh3_64;

use super::number;

/// A place in the log. The default is before the first segment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct End {
    /// The number of a segment.
    pub segment: u64,
    /// Bytes from its beginning.
    pub length: u64,
}

/// The content of the file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct EndMark {
    /// The log was synced up to here.
    pub end: End,
    /// An earlier start has found a loss, and the node has not rewritten its state since.
    pub has_lost_end: bool,
}

impl EndMark {
    /// The bytes of the file.
    pub fn encode(self) -> Vec<u8> {
        let numbers = [self.end.segment, self.end.length, self.has_lost_end.into()];
        let mut bytes = numbers.map(u64::to_le_bytes).concat();
        bytes.extend(xxh3_64(&bytes).to_le_bytes());
        bytes
    }

    /// `None`: the bytes are damaged.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let (body, rest) = (bytes.get(..24)?, &mut bytes);
        let (segment, length) = (number(rest)?, number(rest)?);
        let mark = Self {
            end: End { segment, length },
            has_lost_end: number(rest)? != 0,
        };
        (number(rest)? == xxh3_64(body)).then_some(mark)
    }

    /// Whether a log with this end lacks data that was synced.
    pub fn shows_loss(self, found: End) -> bool {
        self.has_lost_end || found < self.end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(segment: u64, length: u64) -> End {
        End { segment, length }
    }

    fn mark(has_lost_end: bool) -> EndMark {
        let end = end(2, 100);
        EndMark { end, has_lost_end }
    }

    #[test]
    fn only_a_log_that_ends_before_the_mark_has_lost_its_end() {
        let found = [end(0, 0), end(1, 900), end(2, 99), end(2, 100), end(3, 8)];
        let losses = found.map(|found| mark(false).shows_loss(found));
        assert_eq!(losses, [true, true, true, false, false]);
        assert!(mark(true).shows_loss(end(3, 8)));
    }

    #[test]
    fn a_mark_that_is_cut_or_changed_anywhere_is_refused() {
        let bytes = mark(true).encode();
        assert_eq!(EndMark::decode(&bytes), Some(mark(true)));
        for place in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[place] ^= 0x40;
            assert_eq!(EndMark::decode(&changed), None);
            assert_eq!(EndMark::decode(&bytes[..place]), None);
        }
    }
}
