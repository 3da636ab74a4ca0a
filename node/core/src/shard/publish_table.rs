//! The results of one gateway's publishes: the next sequence number, and every result that the
//! gateway may still need.
//!
//! A gateway repeats a publish until it gets an answer. So the same sequence number may arrive many
//! times, and must take effect once. The gateway's low mark shows which results it has received;
//! these are forgotten.

use std::collections::VecDeque;

use proto::message::{PublishResult, Published, Refusal};
use proto::position::Position;

/// Most results that are kept. A gateway has no more unanswered publishes to one shard.
pub const RESULTS_MAX: usize = 1_024;

/// One gateway incarnation's publishes to one shard.
#[derive(Debug)]
pub struct PublishTable {
    /// The lowest sequence number that has not arrived.
    next: u64,
    /// Results of the sequences just below `next`.
    results: VecDeque<PublishResult>,
}

/// There were more results than sequence numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ImpossibleTable;

/// What to do with a publish.
#[derive(Debug, Clone, PartialEq)]
pub enum Admission {
    /// Perform it, then [`PublishTable::record`] the result.
    Next,
    /// It was performed before, with this result.
    Repeat(PublishResult),
    /// Earlier publishes are missing. Or the table is full, and the gateway has to repeat
    /// this publish after it has received some results.
    OutOfSequence {
        /// The next sequence number.
        expected: u64,
    },
    /// It was performed before, and the gateway has received the result.
    Forgotten,
}

impl PublishTable {
    /// A table for a new incarnation of a gateway. It starts at the gateway's low mark, below
    /// which everything is answered.
    pub fn starting_at(low_mark: u64) -> Self {
        Self {
            next: low_mark,
            results: VecDeque::new(),
        }
    }

    /// Decides on a publish.
    pub fn admit(&mut self, sequence: u64, low_mark: u64) -> Admission {
        self.forget_below(low_mark);
        // Everything below the low mark is answered, perhaps by an earlier owner.
        self.next = self.next.max(low_mark);
        // The last number has no successor. No gateway reaches it by counting, but the
        // number comes from outside.
        if sequence > self.next || sequence == u64::MAX {
            return Admission::OutOfSequence {
                expected: self.next,
            };
        }
        if sequence == self.next {
            let full = self.results.len() >= RESULTS_MAX;
            return if full {
                Admission::OutOfSequence {
                    expected: self.next,
                }
            } else {
                Admission::Next
            };
        }
        let back = (self.next - sequence) as usize;
        match self.results.len().checked_sub(back) {
            Some(at) => Admission::Repeat(self.results[at].clone()),
            None => Admission::Forgotten,
        }
    }

    /// Stores the result of the next sequence number.
    pub fn record(&mut self, result: PublishResult) {
        debug_assert!(
            self.results.len() < RESULTS_MAX,
            "a full table admits no publish"
        );
        self.next += 1;
        self.results.push_back(result);
    }

    /// Stores a result of the owner, at a standby.
    pub fn replay(&mut self, sequence: u64, low_mark: u64, result: PublishResult) {
        self.forget_below(low_mark);
        if sequence < self.next {
            return;
        }
        // The numbers in between were answered by an earlier owner.
        if sequence > self.next {
            self.results.clear();
        }
        self.next = sequence.saturating_add(1);
        self.results.push_back(result);
    }

    /// The next sequence number, and the results just below it.
    pub fn piece(&self) -> (u64, Vec<PublishResult>) {
        (self.next, self.results.iter().cloned().collect())
    }

    /// The reverse of [`Self::piece`]. `Err`: no table can have these values.
    pub fn of(next: u64, results: Vec<PublishResult>) -> Result<Self, ImpossibleTable> {
        if results.len() as u64 > next {
            return Err(ImpossibleTable);
        }
        Ok(Self {
            next,
            results: results.into(),
        })
    }

    /// Forgets all results. A repeated publish is refused as forgotten, and not performed
    /// again.
    pub fn forget_results(&mut self) {
        self.results = VecDeque::new();
    }

    /// The positions of the publications among the results.
    pub fn positions(&self) -> impl Iterator<Item = &Position> {
        self.results.iter().filter_map(|result| match result {
            Ok(Published::Accepted { position, .. }) => Some(position),
            _ => None,
        })
    }

    /// Forgets the results of publications that are lost.
    pub fn forget_results_at(&mut self, is_lost: impl Fn(&Position) -> bool) {
        for result in &mut self.results {
            if let Ok(Published::Accepted { position, .. }) = result
                && is_lost(position)
            {
                *result = Err(Refusal::Forgotten);
            }
        }
    }

    fn forget_below(&mut self, low_mark: u64) {
        let first = self.next - self.results.len() as u64;
        let seen = low_mark
            .saturating_sub(first)
            .min(self.results.len() as u64);
        self.results.drain(..seen as usize);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn skipped() -> PublishResult {
        Ok(Published::Skipped)
    }

    #[test]
    fn a_repeat_gets_the_first_result() {
        let mut table = PublishTable::starting_at(5);
        assert_eq!(table.admit(5, 5), Admission::Next);
        table.record(Err(Refusal::Overloaded));
        assert_eq!(
            table.admit(5, 5),
            Admission::Repeat(Err(Refusal::Overloaded))
        );
        assert_eq!(table.admit(6, 6), Admission::Next);
        table.record(skipped());
        assert_eq!(table.admit(5, 6), Admission::Forgotten);
    }

    /// Everything below the low mark was answered, perhaps by an earlier owner.
    #[test]
    fn publishes_below_the_low_mark_are_not_awaited() {
        let mut table = PublishTable::starting_at(5);
        assert_eq!(table.admit(10, 5), Admission::OutOfSequence { expected: 5 });
        assert_eq!(table.admit(6, 6), Admission::Next);
        table.record(skipped());
        assert_eq!(table.admit(7, 6), Admission::Next);
    }

    #[test]
    fn a_hole_is_refused_with_its_first_number() {
        let mut table = PublishTable::starting_at(1);
        assert_eq!(table.admit(3, 1), Admission::OutOfSequence { expected: 1 });
        assert_eq!(table.admit(1, 1), Admission::Next);
    }

    #[test]
    fn more_than_the_bound_in_flight_is_refused_until_the_low_mark_rises() {
        let mut table = PublishTable::starting_at(1);
        for sequence in 1..=RESULTS_MAX as u64 {
            assert_eq!(table.admit(sequence, 1), Admission::Next);
            table.record(skipped());
        }
        let next = RESULTS_MAX as u64 + 1;
        assert_eq!(
            table.admit(next, 1),
            Admission::OutOfSequence { expected: next }
        );
        assert_eq!(table.admit(next, 2), Admission::Next);
    }

    /// No gateway counts that far, but the number comes from outside.
    #[test]
    fn the_highest_number_is_refused() {
        let last = u64::MAX;
        let mut table = PublishTable::starting_at(last);
        assert_eq!(
            table.admit(last, last),
            Admission::OutOfSequence { expected: last }
        );
        let mut table = PublishTable::starting_at(1);
        assert_eq!(
            table.admit(last, last),
            Admission::OutOfSequence { expected: last }
        );
        let mut table = PublishTable::starting_at(last - 1);
        assert_eq!(table.admit(last - 1, last - 1), Admission::Next);
        table.record(skipped());
        assert_eq!(table.admit(last - 1, 1), Admission::Repeat(skipped()));
    }

    proptest! {
        /// Repeated and reordered publishes take effect once and in order.
        #[test]
        fn each_sequence_is_performed_once_in_order(
            arrivals in prop::collection::vec((1_u64..30, 0_u64..40), 0..300),
        ) {
            let mut table = PublishTable::starting_at(1);
            let mut performed = 0;
            let mut answered = 1;
            for (sequence, low_mark) in arrivals {
                // A gateway's own publish is never below its low mark.
                let low_mark = low_mark.min(sequence);
                answered = answered.max(low_mark);
                match table.admit(sequence, low_mark) {
                    Admission::Next => {
                        prop_assert!(sequence > performed, "once, and in order");
                        prop_assert!((performed + 1..sequence).all(|skipped| skipped < answered));
                        performed = sequence;
                        table.record(skipped());
                    }
                    Admission::Repeat(_) => prop_assert!(sequence <= performed),
                    Admission::Forgotten => prop_assert!(sequence <= performed.max(answered)),
                    Admission::OutOfSequence { expected } => {
                        prop_assert!(sequence > expected);
                        prop_assert_eq!(expected, answered.max(performed + 1));
                    }
                }
            }
        }
    }
}
