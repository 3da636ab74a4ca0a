//! Records that a new standby has not been sent, because they would delay its acks.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::shard::record::Record;

/// Pieces of the shard's state, and behind them the changes since they were taken.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    records: VecDeque<Arc<Record>>,
    /// The bytes that changes have added. As many leave at the front, so that the backlog of a busy
    /// shard does not grow.
    credit: usize,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.records.iter()
    }

    pub(super) fn add_pieces(&mut self, pieces: impl IntoIterator<Item = Record>) {
        self.records.extend(pieces.into_iter().map(Arc::new));
    }

    pub(super) fn add_change(&mut self, change: Arc<Record>) {
        self.credit += change.bytes();
        self.records.push_back(change);
    }

    pub(super) fn pop(&mut self) -> Option<Arc<Record>> {
        let record = self.records.pop_front();
        if self.records.is_empty() {
            *self = Self::default();
        }
        record
    }

    /// The next record, if the credit covers its size.
    pub(super) fn pop_displaced(&mut self) -> Option<Arc<Record>> {
        self.credit = self.credit.checked_sub(self.records.front()?.bytes())?;
        self.pop()
    }
}
