//! The workers that follow a channel.

use crate::step::FollowId;
use crate::workers::{WorkerId, Workers};

/// Each following worker is either confirmed or waiting.
#[derive(Debug, Default)]
pub(super) struct Followers {
    /// Workers that have the position and receive what follows.
    confirmed: Workers,
    /// Workers that wait for the position.
    waiting: Vec<(WorkerId, FollowId)>,
}

impl Followers {
    pub(super) fn confirmed(&self) -> Workers {
        self.confirmed
    }

    pub(super) fn all(&self) -> Workers {
        let mut all = self.confirmed;
        for (worker, _) in &self.waiting {
            all.insert(*worker);
        }
        all
    }

    pub(super) fn count(&self) -> u32 {
        self.confirmed.len() + self.waiting.len() as u32
    }

    pub(super) fn contains(&self, worker: WorkerId) -> bool {
        let mut waiting = self.waiting.iter();
        self.confirmed.contains(worker) || waiting.any(|(waiting, _)| *waiting == worker)
    }

    pub(super) fn insert(&mut self, worker: WorkerId, follow: FollowId) {
        assert!(!self.contains(worker), "a worker follows a channel once");
        self.waiting.push((worker, follow));
    }

    pub(super) fn remove(&mut self, worker: WorkerId) {
        self.confirmed.remove(worker);
        self.waiting.retain(|(waiting, _)| *waiting != worker);
    }

    /// Confirms the waiting workers, and returns them.
    pub(super) fn confirm(&mut self) -> Vec<(WorkerId, FollowId)> {
        for (worker, _) in &self.waiting {
            self.confirmed.insert(*worker);
        }
        std::mem::take(&mut self.waiting)
    }
}
