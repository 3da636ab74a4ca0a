//! The tasks that answer the lookups and rewinds of a worker's clients.
//!
//! They count for their connection, so they must not outlive it in great numbers. A read ends with
//! its connection. The latest calls of a backend go on, because a client may send one and leave.

use std::collections::{BTreeMap, VecDeque};

use super::{Kind, Work};
use crate::workers::ConnectionIndex;

/// Most memory of the tasks that go on without their clients.
const ABANDONED_BYTES_MAX: usize = 1_024 * 1_024;

/// A client, and a number.
pub type TaskId = (ConnectionIndex, u64);

/// The tasks of one worker. The driver cancels one by its `T`.
#[derive(Debug)]
pub struct Lookups<T> {
    tasks: BTreeMap<TaskId, (T, Work)>,
    last: u64,
    /// The oldest first. Most have finished.
    abandoned: VecDeque<(T, Work)>,
    abandoned_bytes: usize,
}

/// The tasks to cancel when a client has left.
#[derive(Debug, PartialEq, Eq)]
pub struct Ended<T> {
    /// Its own, which have no effect.
    pub reads: Vec<T>,
    /// The oldest of all clients that have left. They may have finished.
    pub calls: Vec<T>,
}

impl<T> Default for Lookups<T> {
    fn default() -> Self {
        Self {
            tasks: BTreeMap::new(),
            last: 0,
            abandoned: VecDeque::new(),
            abandoned_bytes: 0,
        }
    }
}

impl<T> Lookups<T> {
    /// Starts a task.
    pub fn start(&mut self, client: ConnectionIndex, work: Work, spawn: impl FnOnce(TaskId) -> T) {
        self.last += 1;
        let id = (client, self.last);
        self.tasks.insert(id, (spawn(id), work));
    }

    /// A task has its answer.
    pub fn answered(&mut self, id: TaskId) {
        self.tasks.remove(&id);
    }

    /// A client has left.
    pub fn abandon(&mut self, client: ConnectionIndex) -> Ended<T> {
        let (mut reads, mut calls) = (Vec::new(), Vec::new());
        let own = (client, 0)..=(client, u64::MAX);
        for (_, (task, work)) in self.tasks.extract_if(own, |_, _| true) {
            if work.kind == Kind::Read {
                reads.push(task);
            } else {
                self.abandoned_bytes += work.memory();
                self.abandoned.push_back((task, work));
            }
        }
        while self.abandoned_bytes > ABANDONED_BYTES_MAX
            && let Some((task, work)) = self.abandoned.pop_front()
        {
            self.abandoned_bytes -= work.memory();
            calls.push(task);
        }
        Ended { reads, calls }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_calls_outlive_their_client() {
        let call = Work {
            kind: Kind::ProxyCall(3),
            bytes: ABANDONED_BYTES_MAX / 3,
        };
        let (mut lookups, read) = (Lookups::default(), Work::READ);
        for (client, work) in [(1, read), (1, call), (1, call), (1, call), (2, read)] {
            lookups.start(ConnectionIndex(client), work, |(_, number)| number);
        }
        let (reads, calls) = (vec![1], vec![2]);
        assert_eq!(lookups.abandon(ConnectionIndex(1)), Ended { reads, calls });
    }
}
