//! The numbers of workers and of their connections, and sets of workers.

use std::fmt;

/// Workers of a gateway at most: a set is the bits of one word.
pub const WORKERS_MAX: usize = 64;

/// The number of a worker.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WorkerId(pub u8);

/// A connection of one worker. The index is reused after the connection has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionIndex(pub u32);

/// A set of workers.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Workers(u64);

impl Workers {
    /// The set of this worker.
    pub fn only(worker: WorkerId) -> Self {
        let mut workers = Self::default();
        workers.insert(worker);
        workers
    }

    /// Adds a worker.
    pub fn insert(&mut self, worker: WorkerId) {
        assert!(
            usize::from(worker.0) < WORKERS_MAX,
            "worker {} is outside the set",
            worker.0
        );
        self.0 |= 1 << worker.0;
    }

    /// Removes a worker.
    pub fn remove(&mut self, worker: WorkerId) {
        self.0 &= !(1 << worker.0);
    }

    /// Whether the set contains a worker.
    pub fn contains(self, worker: WorkerId) -> bool {
        self.0 & (1 << worker.0) != 0
    }

    /// Whether the set is empty.
    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// The number of workers.
    pub fn len(self) -> u32 {
        self.0.count_ones()
    }

    /// The workers in order.
    pub fn iter(self) -> impl Iterator<Item = WorkerId> {
        (0..WORKERS_MAX as u8)
            .map(WorkerId)
            .filter(move |worker| self.contains(*worker))
    }
}

impl fmt::Debug for Workers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set()
            .entries(self.iter().map(|worker| worker.0))
            .finish()
    }
}
