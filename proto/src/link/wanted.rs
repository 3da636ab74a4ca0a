//! Entries that a receiver has requested again.

use std::ops::Range;

/// Most spans that wait to be repaired. Further ones are dropped; the receiver requests
/// them again.
pub(super) const WANTED_MAX: usize = 256;

/// Requested entries: sorted spans that do not touch each other.
#[derive(Debug, Clone, Default)]
pub struct RepairQueue {
    spans: Vec<Range<u64>>,
}

impl RepairQueue {
    /// Whether nothing is requested.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Adds the entries of another receiver.
    pub fn merge(&mut self, other: Self) {
        for span in other.spans {
            self.add(span);
        }
    }

    /// Merges spans, so that entries that are requested twice are sent once.
    pub(super) fn add(&mut self, mut span: Range<u64>) {
        let from = self.spans.partition_point(|known| known.end < span.start);
        let to = self.spans.partition_point(|known| known.start <= span.end);
        if from == to && self.spans.len() >= WANTED_MAX {
            return;
        }
        if let (Some(first), Some(last)) =
            (self.spans[from..to].first(), self.spans[from..to].last())
        {
            span = span.start.min(first.start)..span.end.max(last.end);
        }
        self.spans.splice(from..to, [span]);
    }

    pub(super) fn first(&self) -> Option<Range<u64>> {
        self.spans.first().cloned()
    }

    /// The first span is done up to this number.
    pub(super) fn advance(&mut self, next: u64) {
        match self.spans.first_mut() {
            Some(span) if next < span.end => span.start = next,
            Some(_) => {
                self.spans.remove(0);
            }
            None => {}
        }
    }
}
