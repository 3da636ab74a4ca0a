//! Numbers of subscribers of a channel: that of this gateway, for the owner, and that of
//! all gateways, from the owner.

use super::{Attachment, Step};
use crate::workers::{WorkerId, Workers};

/// The numbers of a channel whose subscribers are counted.
#[derive(Debug, Default)]
pub(super) struct Counting {
    /// Subscribers at this gateway, by worker.
    here: Vec<(WorkerId, u32)>,
    /// The last number that the owner received; `None`: it has received none.
    stated: Option<u32>,
    /// Subscribers at all gateways, by the last answer of the owner.
    all: Option<u32>,
}

impl Attachment {
    /// Sets the number of subscribers of a worker. Returns whether the owner must be
    /// informed.
    pub fn set_count(&mut self, worker: WorkerId, count: u32) -> bool {
        let counting = self.counting.get_or_insert_default();
        match counting.here.iter_mut().find(|(of, _)| *of == worker) {
            Some((_, known)) => *known = count,
            None => counting.here.push((worker, count)),
        }
        self.owes_count()
    }

    /// Whether the owner has an outdated number.
    pub fn owes_count(&self) -> bool {
        let counting = self.counting.as_ref();
        counting.is_some_and(|counting| counting.stated != Some(self.subscribers()))
    }

    /// The number for a join: subscribers, if they are counted, otherwise workers that
    /// follow.
    pub fn subscribers(&self) -> u32 {
        match &self.counting {
            Some(counting) => counting.here.iter().map(|(_, count)| count).sum(),
            None => self.told.len() + self.waiting.len() as u32,
        }
    }

    /// Whether subscribers are counted.
    pub fn is_counted(&self) -> bool {
        self.counting.is_some()
    }

    /// A join is being sent, with the number of subscribers. If it `is_repeated` with another number,
    /// the answer does not show which of the two the owner has.
    pub fn state_count(&mut self, is_repeated: bool) {
        let count = self.subscribers();
        if let Some(counting) = &mut self.counting {
            counting.stated = (!is_repeated || counting.stated == Some(count)).then_some(count);
        }
    }

    /// The owner has sent the number of subscribers at all gateways.
    pub fn count(&mut self, count: u32, steps: &mut Vec<Step>) {
        let Some(counting) = &mut self.counting else {
            return;
        };
        if counting.all.replace(count) != Some(count) {
            let told = self.told;
            self.tell_count(told, steps);
        }
        self.set_total(count, steps);
    }

    pub(super) fn tell_count_to(&self, worker: WorkerId, steps: &mut Vec<Step>) {
        self.tell_count(Workers::only(worker), steps);
    }

    pub(super) fn forget_count(&mut self, worker: WorkerId) {
        if let Some(counting) = &mut self.counting {
            counting.here.retain(|(of, _)| *of != worker);
        }
    }

    /// Members with a list do not need the number.
    fn tell_count(&self, workers: Workers, steps: &mut Vec<Step>) {
        let count = self.counting.as_ref().and_then(|counting| counting.all);
        if let (Some(count), Some(position)) = (count, self.position)
            && !workers.is_empty()
            && !self.has_list()
        {
            steps.push(Step::Count {
                workers,
                position,
                count,
            });
        }
    }
}
