//! The recent entries of a link, kept for repairs.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use crate::time::Timestamp;

/// The size of a ring.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Most entries.
    pub entries: usize,
    /// Most bytes.
    pub bytes: usize,
}

impl Limits {
    /// For a link to one gateway.
    pub const DIRECT: Self = Self {
        entries: 65_536,
        bytes: 16 * 1_024 * 1_024,
    };
    /// For a link to all gateways. A node has one of these.
    pub const SHARED: Self = Self {
        entries: 262_144,
        bytes: 64 * 1_024 * 1_024,
    };
}

/// How long an entry is kept at most. A receiver asks within a second after it has missed
/// an entry. After a longer interruption it is cheaper to ask for channels by position.
pub const AGE_MAX: Duration = Duration::from_secs(10);

/// Memory per entry in addition to its bytes: its slot in the ring, and the header of the
/// shared allocation.
const ENTRY_OVERHEAD: usize = 128;

/// The last entries of a link. Rings of links that carry the same publication share its
/// memory, but each ring counts it in full, so the sum over all rings is never too low.
#[derive(Debug)]
pub(super) struct Ring {
    kept: VecDeque<RingEntry>,
    /// The number after the last entry.
    end: u64,
    bytes: usize,
    limits: Limits,
}

#[derive(Debug)]
struct RingEntry {
    entry: Bytes,
    at: Timestamp,
}

impl RingEntry {
    fn cost(&self) -> usize {
        self.entry.len() + ENTRY_OVERHEAD
    }
}

impl Ring {
    /// An empty ring whose first entry will have this number.
    pub(super) fn new(next: u64, limits: Limits) -> Self {
        Self {
            limits,
            kept: VecDeque::new(),
            end: next,
            bytes: 0,
        }
    }

    /// The lowest number in the ring; if it is empty, the next number.
    pub(super) fn start(&self) -> u64 {
        self.end - self.kept.len() as u64
    }

    /// The number after the last entry.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the next entry, and drops the oldest entries beyond the limits.
    pub(super) fn push(&mut self, now: Timestamp, entry: Bytes) {
        let kept = RingEntry { entry, at: now };
        self.bytes += kept.cost();
        self.kept.push_back(kept);
        self.end += 1;
        while self.bytes > self.limits.bytes || self.kept.len() > self.limits.entries {
            self.drop_oldest();
        }
        self.expire(now);
    }

    pub(super) fn get(&self, number: u64) -> Option<&Bytes> {
        let index = usize::try_from(number.checked_sub(self.start())?).ok()?;
        self.kept.get(index).map(|kept| &kept.entry)
    }

    /// Drops entries that are too old, so that a quiet link uses no memory.
    pub(super) fn expire(&mut self, now: Timestamp) {
        let old = |kept: &RingEntry| now.since(kept.at) >= AGE_MAX;
        while self.kept.front().is_some_and(old) {
            self.drop_oldest();
        }
        if self.kept.is_empty() {
            self.kept = VecDeque::new();
        }
    }

    /// Drops the oldest entries until the ring has at most this many bytes.
    pub(super) fn shrink_to(&mut self, bytes: usize) {
        while self.bytes > bytes {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        if let Some(kept) = self.kept.pop_front() {
            self.bytes -= kept.cost();
        }
    }
}
