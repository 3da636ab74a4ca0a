//! What the workers have delivered in which channels, until the process adds it up.

use std::sync::{Mutex, MutexGuard, PoisonError};

use proto::deliveries::WorkerTally;

/// Most tallies that wait. Each worker adds one in a second, and all are taken as often.
const WAITING_MAX: usize = 1_024;

/// The tallies that have not been taken yet, the oldest first.
#[derive(Debug, Default)]
pub struct Tallies(Mutex<Vec<WorkerTally>>);

impl Tallies {
    /// Removes all of them.
    pub fn take(&self) -> Vec<WorkerTally> {
        std::mem::take(&mut self.lock())
    }

    pub(crate) fn add(&self, tally: WorkerTally) {
        let mut waiting = self.lock();
        if waiting.len() < WAITING_MAX {
            waiting.push(tally);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<WorkerTally>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
