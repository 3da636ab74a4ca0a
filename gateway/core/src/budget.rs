//! Limits the bytes that wait for all connections of a worker together. Beyond the limit, the
//! connections with the most waiting bytes are closed. The [outbox](super::outbox) limits each
//! connection alone.

use crate::work::OUTBOX_SHARE;

/// A larger answer needs room in the [memory of the gateway](crate::memory) before it is built.
const LARGE_BYTES: usize = 1_024 * 1_024;
/// Other workers may build one too, and the allocator keeps the last one for a second.
const COPIES: usize = 3;

/// The waiting bytes of all connections of a worker, and their limit.
#[derive(Debug)]
pub struct Budget {
    max: usize,
    waiting: usize,
    /// The bytes of answers since the last flush, which are not counted as waiting yet.
    unflushed: usize,
    /// The free memory of the gateway at the last flush.
    free: usize,
}

impl Budget {
    /// `max`: the limit in bytes.
    pub fn new(max: usize) -> Self {
        Self {
            max,
            waiting: 0,
            unflushed: 0,
            free: usize::MAX,
        }
    }

    /// The waiting bytes of all connections.
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Updates the waiting bytes of one connection. `counted`: the value of the last update.
    pub fn recount(&mut self, counted: &mut usize, bytes: usize) {
        self.waiting = self.waiting + bytes - std::mem::replace(counted, bytes);
    }

    /// Counts an answer until the next flush.
    pub fn add_answer(&mut self, bytes: usize) {
        self.unflushed += bytes;
    }

    /// The outboxes are being flushed, which counts what they keep.
    pub fn begin_flush(&mut self) {
        self.unflushed = 0;
    }

    /// How many bytes of answers may still be built before the next flush.
    pub fn answer_room(&self) -> usize {
        (self.max / OUTBOX_SHARE).saturating_sub(self.unflushed)
    }

    /// Whether this many bytes more may wait. A single answer may, because its socket takes a part.
    pub fn fits(&self, bytes: usize) -> bool {
        self.waiting == 0 || self.waiting + bytes <= self.max
    }

    /// Sets the free memory of the gateway.
    pub fn set_free(&mut self, bytes: usize) {
        self.free = bytes;
    }

    /// Whether the gateway has the memory to build an answer of this size.
    pub fn may_build(&self, bytes: usize) -> bool {
        bytes <= LARGE_BYTES.max(self.free / COPIES)
    }

    /// Whether connections must be closed.
    pub fn is_exceeded(&self) -> bool {
        self.waiting > self.max
    }

    /// Chooses the connections to close, so that an eighth of the limit becomes free. Takes and
    /// returns the waiting bytes of each connection with its key.
    pub fn relieve<K: Ord>(&self, slow: impl Iterator<Item = (usize, K)>) -> Vec<(usize, K)> {
        let mut excess = self.waiting.saturating_sub(self.max - self.max / 8);
        let mut slow: Vec<(usize, K)> = slow.collect();
        slow.sort_unstable();
        let goes = |(bytes, _): &(usize, K)| {
            let goes = excess > 0;
            excess = excess.saturating_sub(*bytes);
            goes
        };
        slow.into_iter().rev().take_while(goes).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slowest_connections_are_closed_until_there_is_room() {
        let mut budget = Budget::new(800);
        let mut counted = [0; 4];
        for (counted, bytes) in counted.iter_mut().zip([100, 400, 300, 0]) {
            budget.recount(counted, bytes);
        }
        assert_eq!((budget.waiting(), budget.is_exceeded()), (800, false));
        budget.recount(&mut counted[3], 50);
        assert!(budget.is_exceeded());
        let slow = || counted.iter().copied().zip(0..);
        assert_eq!(budget.relieve(slow()), [(400, 1)], "700 may stay");
        let little = || slow().filter(|(bytes, _)| *bytes <= 100);
        assert_eq!(budget.relieve(little()), [(100, 0), (50, 3)]);
        budget.recount(&mut counted[1], 10);
        assert_eq!((budget.waiting(), budget.is_exceeded()), (460, false));
    }
}
