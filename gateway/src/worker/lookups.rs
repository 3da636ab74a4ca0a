//! The tasks that answer the lookups and rewinds of a worker's clients.
//!
//! They count for their connection, so they must not outlive it in great numbers. A read ends with
//! its connection. The latest calls of a backend go on, because a client may send one and leave.

use std::collections::{BTreeMap, VecDeque};

use tokio::task::AbortHandle;

use crate::core::workers::ConnectionIndex;

/// Most memory of the tasks that go on without their clients.
const ABANDONED_BYTES_MAX: usize = 1_024 * 1_024;

/// A client, and a number.
pub(super) type TaskId = (ConnectionIndex, u64);

#[derive(Debug, Default)]
pub(super) struct Lookups {
    /// With its memory, if a task may go on without its client.
    tasks: BTreeMap<TaskId, (AbortHandle, Option<usize>)>,
    last: u64,
    /// The oldest first. Most have ended.
    abandoned: VecDeque<(AbortHandle, usize)>,
    abandoned_bytes: usize,
}

impl Lookups {
    /// Starts a task. `goes_on`: its memory, if it should outlive its client.
    pub(super) fn start(
        &mut self,
        client: ConnectionIndex,
        goes_on: Option<usize>,
        spawn: impl FnOnce(TaskId) -> AbortHandle,
    ) {
        self.last += 1;
        let id = (client, self.last);
        self.tasks.insert(id, (spawn(id), goes_on));
    }

    pub(super) fn answered(&mut self, id: TaskId) {
        self.tasks.remove(&id);
    }

    /// A client has left.
    pub(super) fn abandon(&mut self, client: ConnectionIndex) {
        let own = (client, 0)..=(client, u64::MAX);
        for (_, (task, goes_on)) in self.tasks.extract_if(own, |_, _| true) {
            match goes_on {
                Some(bytes) => {
                    self.abandoned_bytes += bytes;
                    self.abandoned.push_back((task, bytes));
                }
                None => task.abort(),
            }
        }
        while self.abandoned_bytes > ABANDONED_BYTES_MAX
            && let Some((task, bytes)) = self.abandoned.pop_front()
        {
            self.abandoned_bytes -= bytes;
            task.abort();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_latest_calls_outlive_their_client() {
        let (mut lookups, half) = (Lookups::default(), Some(ABANDONED_BYTES_MAX / 2));
        let tasks =
            [(1, None), (1, half), (1, half), (1, half), (2, None)].map(|(client, bytes)| {
                let task = tokio::spawn(std::future::pending::<()>());
                lookups.start(ConnectionIndex(client), bytes, |_| task.abort_handle());
                task
            });
        lookups.abandon(ConnectionIndex(1));
        tokio::task::yield_now().await;
        let have_ended = tasks.map(|task| task.is_finished());
        assert_eq!(have_ended, [true, true, false, false, false]);
    }
}
