//! The sending end of a link.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;

use super::ring::{Limits, Ring};
use super::wanted::{RepairQueue, WANTED_MAX};
use crate::id::{Incarnation, NodeRef};
use crate::message::{Batch, Span};
use crate::payload::PayloadLimit;
use crate::time::Timestamp;

/// Pauses before the tail beats after the last batch. The last pause repeats for as long as
/// the link exists.
const TAIL_BEATS: [Duration; 3] = [
    Duration::from_millis(50),
    Duration::from_millis(200),
    Duration::from_millis(1_000),
];

/// Most bytes that MessagePack adds to an entry.
const ENTRY_FRAME_BYTES: usize = 5;

/// The sending end: it numbers entries, forms batches, and keeps recent entries for
/// repairs.
#[derive(Debug)]
pub struct Sender {
    from: NodeRef,
    to: Incarnation,
    pending: Vec<Bytes>,
    last_at: Timestamp,
    beats: usize,
    /// The next pending entry gets the number at its end.
    ring: Ring,
    /// Entries to repair.
    wanted: RepairQueue,
    /// The size of messages on the bus.
    pub limit: PayloadLimit,
}

impl Sender {
    /// A new link, which begins with entry 1.
    pub fn new(from: NodeRef, to: Incarnation, now: Timestamp) -> Self {
        Self::continuing(from, to, 1, now)
    }

    /// A new link to all gateways. It is for no incarnation in particular.
    pub fn shared(from: NodeRef, now: Timestamp) -> Self {
        Self {
            ring: Ring::new(1, Limits::SHARED),
            ..Self::new(from, Incarnation(0), now)
        }
    }

    /// A link that continues the numbers of an earlier one between the same two
    /// incarnations. The receiver expects `next`.
    pub fn continuing(from: NodeRef, to: Incarnation, next: u64, now: Timestamp) -> Self {
        Self {
            from,
            to,
            pending: Vec::new(),
            last_at: now,
            beats: 0,
            ring: Ring::new(next, Limits::DIRECT),
            wanted: RepairQueue::default(),
            limit: PayloadLimit::default(),
        }
    }

    /// The number of the next entry, after those that are pending.
    pub fn next(&self) -> u64 {
        self.ring.end() + self.pending.len() as u64
    }

    /// The incarnation of the receiver.
    pub fn to(&self) -> Incarnation {
        self.to
    }

    /// Adds an encoded entry. Its bytes are shared, and copied only when the batch is
    /// encoded.
    pub fn push(&mut self, entry: Bytes) {
        self.pending.push(entry);
    }

    /// Sends the pending entries in batches that fit the bus.
    pub fn seal(&mut self, now: Timestamp, mut send: impl FnMut(Batch)) {
        let mut entries = VecDeque::from(std::mem::take(&mut self.pending));
        while !entries.is_empty() {
            let (first, mut bytes, mut count) = (self.ring.end(), 0, 0);
            for entry in &entries {
                // At least one entry per batch, even if it exceeds the limit.
                if count > 0 && bytes + entry.len() > self.limit.batch() {
                    break;
                }
                (bytes, count) = (bytes + entry.len() + ENTRY_FRAME_BYTES, count + 1);
                self.ring.push(now, entry.clone());
            }
            let batch = match count == entries.len() {
                true => std::mem::take(&mut entries).into(),
                false => entries.drain(..count).collect(),
            };
            send(self.batch(first, batch));
            self.last_at = now;
            self.beats = 0;
        }
    }

    /// The tail beat that is due, if any.
    pub fn beat(&mut self, now: Timestamp) -> Option<Batch> {
        let wait = TAIL_BEATS[self.beats.min(TAIL_BEATS.len() - 1)];
        if now.since(self.last_at) < wait {
            return None;
        }
        self.beats += 1;
        self.last_at = now;
        Some(self.batch(self.ring.end(), Vec::new()))
    }

    /// Records a request for missing entries. [`repeat`](Self::repeat) sends those that are
    /// still in the ring. `Some`: entries below this number are not.
    pub fn want(&mut self, spans: &[Span]) -> Option<u64> {
        let mut wanted = std::mem::take(&mut self.wanted);
        let below = self.want_for(&mut wanted, spans);
        self.wanted = wanted;
        below
    }

    /// The same for one of several receivers.
    pub fn want_for(&self, wanted: &mut RepairQueue, spans: &[Span]) -> Option<u64> {
        let (start, end) = (self.ring.start(), self.ring.end());
        let mut lost = false;
        for span in spans.iter().take(WANTED_MAX) {
            lost |= span.count > 0 && span.first < start;
            let held = span.first.max(start)..span.end().min(end);
            if !held.is_empty() {
                wanted.add(held);
            }
        }
        lost.then_some(start)
    }

    /// Whether there are entries to repair.
    pub fn is_wanted(&self) -> bool {
        !self.wanted.is_empty()
    }

    /// Sends requested entries again, with their original numbers, until `room` bytes are
    /// used. The last entry may exceed it. Returns the number of bytes sent.
    pub fn repeat(&mut self, room: usize, send: impl FnMut(Batch)) -> usize {
        let mut wanted = std::mem::take(&mut self.wanted);
        let sent = self.repeat_for(&mut wanted, room, send);
        self.wanted = wanted;
        sent
    }

    /// The same for one of several receivers.
    pub fn repeat_for(
        &self,
        wanted: &mut RepairQueue,
        room: usize,
        mut send: impl FnMut(Batch),
    ) -> usize {
        let mut sent = 0;
        while sent < room {
            let Some(span) = wanted.first() else {
                break;
            };
            // Entries that have left the ring since are asked for again, and then refused.
            let first = span.start.max(self.ring.start());
            let room = (room - sent).min(self.limit.batch());
            let mut bytes = 0;
            let mut batch = Vec::new();
            for number in first..span.end {
                match self.ring.get(number) {
                    Some(entry) if batch.is_empty() || bytes + entry.len() <= room => {
                        bytes += entry.len() + ENTRY_FRAME_BYTES;
                        batch.push(entry.clone());
                    }
                    _ => break,
                }
            }
            let next = first + batch.len() as u64;
            wanted.advance(if batch.is_empty() { span.end } else { next });
            if !batch.is_empty() {
                send(self.batch(first, batch));
            }
            sent += bytes;
        }
        sent
    }

    /// Memory used by the ring, as counted by it.
    pub fn kept_bytes(&self) -> usize {
        self.ring.bytes()
    }

    /// Drops entries that are too old to be asked for.
    pub fn expire(&mut self, now: Timestamp) {
        self.ring.expire(now);
    }

    /// Drops the oldest entries until the ring uses at most this many bytes.
    pub fn shrink_to(&mut self, bytes: usize) {
        self.ring.shrink_to(bytes);
    }

    fn batch(&self, first: u64, entries: Vec<Bytes>) -> Batch {
        Batch {
            from: self.from.clone(),
            to: self.to,
            first,
            entries,
        }
    }
}
