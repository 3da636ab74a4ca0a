//! Shell: shares a thread between tasks that have a backlog.
//!
//! Tokio lets a task take 128 messages in a row, and each may be a large batch. On a node with one
//! thread, beats and acks would wait for all of them.

use std::time::Duration;

use tokio::time::Instant;

/// After this time, a task lets the others run.
const TURN: Duration = Duration::from_millis(2);

/// The time for which a task has worked without a pause.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    began: Option<Instant>,
}

impl Turn {
    /// Call it after each round. A task without a backlog is about to wait anyway.
    pub(crate) async fn end_round(&mut self, has_backlog: bool) {
        if !has_backlog {
            self.began = None;
        } else if self.began.get_or_insert_with(Instant::now).elapsed() >= TURN {
            tokio::task::yield_now().await;
            self.began = Some(Instant::now());
        }
    }
}
