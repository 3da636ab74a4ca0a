//! Numbers of subscribers of a channel: that of this gateway, for the owner, and that of
//! all gateways, from the owner.

use crate::workers::WorkerId;

/// The numbers of a channel whose subscribers are counted.
#[derive(Debug, Default)]
pub(crate) struct Counting {
    by_worker: Vec<(WorkerId, u32)>,
    /// The number of this gateway that the owner has; `None`: it is unknown.
    stated: Option<u32>,
    /// Subscribers at all gateways, by the last answer of the owner.
    total: Option<u32>,
    /// Whether a member may have another total, so that the next one is sent even if it is the same.
    is_total_due: bool,
    /// Whether clients get the total.
    needs_sum: bool,
}

impl Counting {
    pub(super) fn new(stated: Option<u32>) -> Self {
        Self {
            stated,
            ..Self::default()
        }
    }

    pub(super) fn needs_sum(&self) -> bool {
        self.needs_sum
    }

    /// Subscribers at this gateway.
    pub(super) fn local(&self) -> u32 {
        self.by_worker.iter().map(|(_, count)| count).sum()
    }

    pub(super) fn total(&self) -> Option<u32> {
        self.total
    }

    /// Whether the owner may have another number than this gateway.
    pub(super) fn is_outdated(&self) -> bool {
        self.stated != Some(self.local())
    }

    pub(super) fn set(&mut self, worker: WorkerId, count: u32, needs_sum: bool) {
        if needs_sum && !self.needs_sum {
            // Only a join asks for the sum.
            (self.stated, self.needs_sum) = (None, true);
        }
        self.remove(worker);
        self.by_worker.push((worker, count));
    }

    pub(super) fn remove(&mut self, worker: WorkerId) {
        self.by_worker.retain(|(known, _)| *known != worker);
    }

    /// A join is being sent, with the number of subscribers. If it `is_repeated` with another
    /// number, the answer does not show which of the two the owner has.
    pub(crate) fn state(&mut self, is_repeated: bool) {
        self.stated = (!is_repeated || !self.is_outdated()).then(|| self.local());
    }

    /// A member has left, so the first count that a new member received may be too high. The next total
    /// corrects it, even if that total has not changed.
    pub(super) fn lose_member(&mut self) {
        (self.stated, self.is_total_due) = (None, true);
    }

    /// Returns whether subscribers need the number.
    pub(super) fn set_total(&mut self, count: u32) -> bool {
        std::mem::take(&mut self.is_total_due) | (self.total.replace(count) != Some(count))
    }
}
