//! The receiving end of a link.

use std::ops::Range;
use std::time::Duration;

use crate::message::{Batch, Span};
use crate::time::Timestamp;

/// Most open holes. One more gives up the oldest.
pub const HOLES_MAX: usize = 256;
/// How long to wait for a repair before asking again.
const ASK_AGAIN: Duration = Duration::from_millis(200);
/// How often to ask for a hole while no repair arrives at all.
const ASKS_MAX: u32 = 4;
/// How long to ask for a hole while other repairs arrive.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(5);

/// What a batch showed about the link.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Receipt {
    /// Number of entries before the batch that have not arrived.
    pub missed: u64,
    /// Entries that are given up, because there are too many holes.
    pub lost: Vec<Span>,
}

/// The entries to ask for, and those that are given up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DueRepairs {
    /// Entries to ask for.
    pub ask: Vec<Span>,
    /// Entries that are given up.
    pub lost: Vec<Span>,
}

/// The receiving end: it notices holes, decides when to ask for missing entries, and
/// recognises repeated ones. Each entry is either handed over once or given up once. An
/// entry that arrives after that is ignored.
#[derive(Debug)]
pub struct Receiver {
    next: u64,
    /// Sorted, not adjacent, not empty, and all below `next`.
    holes: Vec<Hole>,
    /// When a repair last filled a part of any hole.
    filled_at: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy)]
struct Hole {
    first: u64,
    end: u64,
    since: Timestamp,
    /// When to ask for it next.
    due: Timestamp,
    /// How often it was asked for while no repair arrived.
    asks: u32,
}

impl Hole {
    fn span(&self) -> Span {
        Span {
            first: self.first,
            count: self.end - self.first,
        }
    }

    fn is_empty(&self) -> bool {
        self.first >= self.end
    }
}

impl Default for Receiver {
    /// A link begins with entry 1. If the first batch to arrive begins later, the entries
    /// before it were lost.
    fn default() -> Self {
        Self::starting_at(1)
    }
}

impl Receiver {
    /// A receiver that needs nothing below this number.
    pub fn starting_at(next: u64) -> Self {
        Self {
            next,
            holes: Vec::new(),
            filled_at: None,
        }
    }

    /// The number of the next entry.
    pub fn next(&self) -> u64 {
        self.next
    }

    /// All entries below this number have been sent. Those that have not arrived are
    /// missing. Returns their number.
    pub fn expect(&mut self, now: Timestamp, next: u64) -> u64 {
        let missed = next.saturating_sub(self.next);
        if missed > 0 {
            self.holes.push(Hole {
                first: self.next,
                end: next,
                since: now,
                due: now,
                asks: 0,
            });
            self.next = next;
        }
        missed
    }

    /// Records a batch, sent for the first time or as a repair. `fresh` receives the
    /// indexes of its entries that are new.
    pub fn receive(
        &mut self,
        now: Timestamp,
        batch: &Batch,
        fresh: &mut Vec<Range<usize>>,
    ) -> Receipt {
        fresh.clear();
        let (first, count) = (batch.first, batch.entries.len());
        let end = first.saturating_add(count as u64);
        let mut receipt = Receipt::default();
        if first < self.next {
            self.fill(now, first, end, fresh);
        } else {
            receipt.missed = self.expect(now, first);
        }
        if end > self.next {
            fresh.push((self.next - first) as usize..count);
            self.next = end;
        }
        if self.holes.len() > HOLES_MAX {
            receipt.lost.push(self.holes.remove(0).span());
        }
        receipt
    }

    /// The lowest number that is missing and may still arrive.
    pub fn lowest_missing(&self) -> Option<u64> {
        self.holes.first().map(|hole| hole.first)
    }

    /// The entries to ask for now, and those that were asked for too often.
    pub fn due(&mut self, now: Timestamp) -> DueRepairs {
        let mut due = DueRepairs::default();
        let filled_at = self.filled_at;
        self.holes.retain_mut(|hole| {
            if hole.due > now {
                return true;
            }
            // The sender is still repairing: long repairs are paced.
            if hole.asks > 0 && filled_at.is_some_and(|at| at + ASK_AGAIN >= hole.due) {
                hole.asks = 1;
            }
            if hole.asks >= ASKS_MAX || now.since(hole.since) >= REPAIR_TIMEOUT {
                due.lost.push(hole.span());
                return false;
            }
            // The first answer may only be late, and copies of it would multiply the backlog of the bus.
            // The last entry arrives behind it, and so shows what is really lost.
            let first = if hole.asks > 0 {
                hole.end - 1
            } else {
                hole.first
            };
            hole.asks += 1;
            hole.due = now + ASK_AGAIN;
            due.ask.push(Hole { first, ..*hole }.span());
            true
        });
        due
    }

    /// The sender has no entries below this number. Returns the entries that are given up.
    pub fn unrepairable(&mut self, below: u64) -> Vec<Span> {
        let mut lost = Vec::new();
        self.holes.retain_mut(|hole| {
            let gone = Hole {
                end: hole.end.min(below),
                ..*hole
            };
            if !gone.is_empty() {
                lost.push(gone.span());
                hole.first = gone.end;
            }
            !hole.is_empty()
        });
        lost
    }

    /// Removes `first..end` from the holes, and adds what was missing to `fresh`.
    fn fill(&mut self, now: Timestamp, first: u64, end: u64, fresh: &mut Vec<Range<usize>>) {
        let mut at = self.holes.partition_point(|hole| hole.end <= first);
        while let Some(hole) = self.holes.get(at).copied().filter(|hole| hole.first < end) {
            // Repairs come in order, so this part is not on its way any more.
            let before = Hole {
                end: hole.end.min(first),
                due: now,
                asks: 0,
                ..hole
            };
            let after = Hole {
                first: hole.first.max(end),
                ..hole
            };
            let (from, to) = (hole.first.max(first), hole.end.min(end));
            fresh.push((from - first) as usize..(to - first) as usize);
            self.filled_at = Some(now);
            let left = [before, after].into_iter().filter(|hole| !hole.is_empty());
            let left: Vec<Hole> = left.collect();
            let count = left.len();
            self.holes.splice(at..=at, left);
            at += count;
        }
    }
}
