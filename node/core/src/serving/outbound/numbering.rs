//! Checks the numbers that a link sends. A gateway takes a hole for a loss on the bus, and would
//! ask in vain for entries that never existed.

use proto::message::Batch;

/// The number of the first entry that a link has not sent yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Numbering(pub(super) u64);

impl Numbering {
    /// Counts a batch that is sent for the first time.
    pub(super) fn advance(&mut self, batch: &Batch) {
        assert_eq!(batch.first, self.0, "a link skips or repeats numbers");
        self.0 += batch.entries.len() as u64;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::id::{Incarnation, NodeRef};

    fn batch(first: u64, entries: usize) -> Batch {
        let from = NodeRef {
            id: "a".parse().unwrap(),
            incarnation: Incarnation(1),
        };
        Batch {
            from,
            to: Incarnation(1),
            first,
            entries: vec![bytes::Bytes::new(); entries],
        }
    }

    #[test]
    #[should_panic(expected = "skips or repeats")]
    fn hole_between_batches_panics() {
        let mut numbering = Numbering(1);
        numbering.advance(&batch(1, 2));
        numbering.advance(&batch(4, 1));
    }
}
