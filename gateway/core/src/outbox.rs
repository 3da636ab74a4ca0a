//! The queue of one socket: pointers to shared bytes, bounded in bytes and in age. The
//! worker checks the bounds when it adds frames and when it looks after the connection.
//! Beyond them the policy for slow clients applies, so that a slow client costs memory for
//! a moment and delays no other client.
//!
//! Measuring the age costs nothing per frame: a [mark](Outbox::mark) is put behind
//! everything that waits now, and all frames before it are at least as old as the mark.
//!
//! The list of members and missed publications can be larger than the bounds. They are
//! [owed](Outbox::owe) to the client and do not count against the bounds. A client that
//! makes progress may take as long as it needs for them.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::time::Duration;

use bytes::Bytes;
use proto::time::Timestamp;

/// Frames that one write takes at most.
pub const GATHER: usize = 64;

/// Room for this many frames is kept while the connection is busy.
const KEEP: usize = 16;

/// A queue of frames. The first may be partly written.
#[derive(Debug, Default)]
pub struct Outbox {
    frames: VecDeque<Bytes>,
    bytes: usize,
    /// How many bytes of the first frame have been written.
    torn: u32,
    /// At most so many of the frames are no publication of a present subscription.
    others: u32,
    /// When the mark was set, and how many bytes wait before it.
    mark: Option<(Timestamp, usize)>,
    /// Bytes from the front up to the end of the owed frames.
    owed: usize,
}

impl Outbox {
    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// The number of frames that are not written completely.
    pub fn frames(&self) -> usize {
        self.frames.len()
    }

    /// At least so many publications of present subscriptions wait, and have not begun to be written.
    pub fn publications(&self) -> usize {
        let others = self.others as usize + usize::from(self.is_torn());
        self.frames.len().saturating_sub(others)
    }

    /// A subscription has ended, so any frame that waits may belong to none.
    pub fn disown(&mut self) {
        self.others = u32::try_from(self.frames.len()).unwrap_or(u32::MAX);
    }

    /// All waiting bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Waiting bytes that are not owed: how far the client is behind.
    pub fn excess(&self) -> usize {
        self.bytes - self.owed
    }

    /// Whether owed frames wait.
    pub fn owes(&self) -> bool {
        self.owed > 0
    }

    /// Marks everything that waits now as owed.
    pub fn owe(&mut self) {
        self.owed = self.bytes;
    }

    /// Adds a frame.
    pub fn push(&mut self, frame: Bytes) {
        self.others = self.others.saturating_add(1);
        self.push_publication(frame);
    }

    /// Adds a frame that has one publication.
    pub fn push_publication(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        self.frames.push_back(frame);
    }

    /// Adds a frame after this many others.
    pub fn insert(&mut self, at: usize, frame: Bytes) {
        debug_assert!(
            at > 0 || !self.is_torn(),
            "nothing can come before a frame that has begun"
        );
        self.bytes += frame.len();
        self.owed += if self.owes() { frame.len() } else { 0 };
        self.others = self.others.saturating_add(1);
        self.frames.insert(at, frame);
    }

    /// Whether a part of the first frame has been written.
    pub fn is_torn(&self) -> bool {
        self.torn > 0
    }

    /// Its memory beside the waiting bytes: the queue, and what is written of the first frame.
    pub fn overhead(&self) -> usize {
        self.frames.capacity() * size_of::<Bytes>() + self.torn as usize
    }

    /// Adds the rest of a publication, after the first `written` bytes.
    pub fn push_rest(&mut self, frame: &Bytes, written: usize) {
        debug_assert!(self.is_empty(), "only the first frame is ever torn");
        self.torn = written.try_into().unwrap_or(u32::MAX);
        self.push_publication(frame.slice(written..));
    }

    /// Puts the next frames into `slices`. Returns their number.
    pub fn gather<'a>(&'a self, slices: &mut [IoSlice<'a>; GATHER]) -> usize {
        let mut count = 0;
        for (slice, frame) in slices.iter_mut().zip(&self.frames) {
            *slice = IoSlice::new(frame);
            count += 1;
        }
        count
    }

    /// How long the first frame has waited at least. Must be called regularly.
    pub fn mark(&mut self, now: Timestamp) -> Duration {
        match self.mark {
            Some((since, _)) => now.since(since),
            None => {
                self.mark = (!self.is_empty()).then_some((now, self.bytes));
                Duration::ZERO
            }
        }
    }

    /// Removes the bytes that have been written.
    pub fn advance(&mut self, mut written: usize) {
        self.bytes -= written;
        // A client that reads owed frames is slow only if it stops reading.
        self.mark = self.mark.filter(|_| !self.owes());
        self.owed = self.owed.saturating_sub(written);
        self.mark = self.mark.and_then(|(since, before)| {
            let left = before.saturating_sub(written);
            (left > 0).then_some((since, left))
        });
        while let Some(first) = self.frames.front_mut() {
            if written < first.len() {
                if written > 0 {
                    *first = first.slice(written..);
                    self.torn = self
                        .torn
                        .saturating_add(written.try_into().unwrap_or(u32::MAX));
                }
                return;
            }
            written -= first.len();
            self.frames.pop_front();
            self.torn = 0;
        }
        self.others = 0;
    }

    /// Drops everything except a frame that is partly written: the next frame must begin at
    /// a frame boundary. `keeps_first`: the first frame stays in any case.
    pub fn drop_unsent(&mut self, keeps_first: bool) {
        self.frames
            .truncate(usize::from(keeps_first || self.is_torn()));
        self.bytes = self.frames.iter().map(Bytes::len).sum();
        self.mark = None;
        self.owed = 0;
    }

    /// Frees unused memory.
    pub fn shrink(&mut self) {
        if self.frames.is_empty() && self.frames.capacity() > 0 {
            self.frames = VecDeque::new();
        } else if self.frames.capacity() > KEEP && self.frames.len() * 4 < self.frames.capacity() {
            self.frames.shrink_to(KEEP);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn gathered(outbox: &Outbox) -> Vec<u8> {
        let mut slices = [IoSlice::new(&[]); GATHER];
        let count = outbox.gather(&mut slices);
        slices[..count]
            .iter()
            .flat_map(|slice| slice.to_vec())
            .collect()
    }

    #[test]
    fn a_partly_written_frame_is_finished_first() {
        let mut outbox = Outbox::default();
        outbox.push(Bytes::from_static(b"first"));
        outbox.push(Bytes::from_static(b"second"));
        outbox.advance(2);
        outbox.drop_unsent(false);
        outbox.push(Bytes::from_static(b"close"));
        assert_eq!(gathered(&outbox), b"rstclose");
        assert_eq!(outbox.bytes(), 8);
        outbox.advance(3);
        outbox.drop_unsent(false);
        assert!(outbox.is_empty(), "nothing of \"close\" had been sent");
    }

    #[test]
    fn queued_frames_age_until_they_are_written() {
        let mut outbox = Outbox::default();
        let age = |outbox: &mut Outbox, at| outbox.mark(Timestamp(at)).as_secs();
        assert_eq!(age(&mut outbox, 1_000), 0, "nothing waits");
        outbox.push(Bytes::from_static(b"first"));
        assert_eq!(age(&mut outbox, 2_000), 0);
        outbox.push(Bytes::from_static(b"second"));
        outbox.advance(4);
        assert_eq!(age(&mut outbox, 9_000), 7, "a byte of it still waits");
        outbox.advance(1);
        assert_eq!(
            age(&mut outbox, 10_000),
            0,
            "and what came after is not old"
        );
        assert_eq!(age(&mut outbox, 12_000), 2);
        outbox.drop_unsent(false);
        assert_eq!(age(&mut outbox, 13_000), 0);
    }

    #[test]
    fn owed_frames_do_not_make_a_client_slow() {
        let mut outbox = Outbox::default();
        let age = |outbox: &mut Outbox, at| outbox.mark(Timestamp(at)).as_secs();
        outbox.push(Bytes::from_static(b"the list of members"));
        outbox.owe();
        outbox.push(Bytes::from_static(b"news"));
        assert_eq!((outbox.bytes(), outbox.excess()), (23, 4));
        assert_eq!(age(&mut outbox, 0), 0);
        assert_eq!(age(&mut outbox, 19_000), 19, "it does not read");
        outbox.advance(1);
        assert_eq!(age(&mut outbox, 20_000), 0, "it reads");
        assert!(outbox.owes());
        outbox.advance(18);
        assert_eq!((outbox.owes(), outbox.excess()), (false, 4));
        assert_eq!(age(&mut outbox, 21_000), 0);
        outbox.advance(1);
        assert_eq!(age(&mut outbox, 31_000), 10, "progress is not enough now");
        outbox.owe();
        outbox.drop_unsent(false);
        assert_eq!((outbox.owes(), outbox.excess()), (false, outbox.bytes()));
    }

    proptest! {
        /// The socket receives the frames unchanged, however the writes are divided.
        #[test]
        fn bytes_come_out_as_they_went_in(
            frames in prop::collection::vec(prop::collection::vec(any::<u8>(), 1..40), 0..100),
            cuts in prop::collection::vec(1_usize..60, 1..400),
        ) {
            let mut outbox = Outbox::default();
            for frame in &frames {
                outbox.push(Bytes::copy_from_slice(frame));
            }
            let mut wire = Vec::new();
            for cut in cuts.into_iter().cycle() {
                if outbox.is_empty() {
                    break;
                }
                let next = gathered(&outbox);
                let written = cut.min(next.len());
                wire.extend_from_slice(&next[..written]);
                outbox.advance(written);
                prop_assert_eq!(outbox.bytes(), frames.concat().len() - wire.len());
            }
            prop_assert_eq!(wire, frames.concat());
        }
    }
}
