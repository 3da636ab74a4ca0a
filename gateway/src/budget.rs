//! Shell: the [budget](crate::core::memory) that the workers and the edge share. Each adds its bytes
//! to one sum. Beyond the budget no client is read, and one task closes the largest connections.
//! Closing needs no room, so this cannot deadlock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use prometheus::IntGauge;
use proto_bus::conditions::{self, of_gateways::BUDGET_EXCEEDED};
use tokio::sync::Notify;

use crate::core::memory::{Holder, choose_largest};
use crate::metrics::Metrics;
use crate::worker::Access;

/// A part changes the sum only by at least this much, so that threads seldom write it.
const STEP_BYTES: usize = 16 * 1_024;
/// How soon after closing the sum is read again.
const PAUSE: Duration = Duration::from_millis(20);
/// For how many pauses the edge may go on leaving channels, before further connections are closed.
const PAUSES_MAX: usize = 12;
/// For how long status shows that connections were closed.
const SHOWN: Duration = Duration::from_secs(60);

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Budget(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    bytes_max: usize,
    bytes: AtomicUsize,
    gauge: IntGauge,
    exceeded: Notify,
    relieved: Notify,
}

/// The bytes of one worker, or of the edge.
#[derive(Debug)]
pub(crate) struct Part {
    budget: Budget,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(bytes_max: usize, metrics: &Metrics) -> Self {
        Self(Arc::new(Shared {
            bytes_max,
            bytes: AtomicUsize::new(0),
            gauge: metrics.connections.memory.clone(),
            exceeded: Notify::new(),
            relieved: Notify::new(),
        }))
    }

    pub(crate) fn part(&self) -> Part {
        let budget = self.clone();
        Part { budget, bytes: 0 }
    }

    /// Waits until the sum is within the budget.
    pub(crate) async fn room(&self) {
        while self.is_exceeded() {
            // Boxed, because the task of each connection would have room for it.
            let relieved = Box::pin(self.0.relieved.notified());
            if self.is_exceeded() {
                relieved.await;
            }
        }
    }

    /// Closes the largest connections whenever the sum exceeds the budget. It never returns.
    pub(crate) async fn enforce(self, workers: Vec<Access>) {
        loop {
            while !self.is_exceeded() {
                self.0.relieved.notify_waiters();
                self.0.exceeded.notified().await;
            }
            self.close_largest(&workers).await;
            for _ in 0..PAUSES_MAX {
                tokio::time::sleep(PAUSE).await;
                if !self.is_exceeded() {
                    self.0.relieved.notify_waiters();
                    break;
                }
            }
        }
    }

    /// Frees an eighth of the budget.
    async fn close_largest(&self, workers: &[Access]) {
        let most = self.0.bytes_max;
        let excess = self.bytes().saturating_sub(most - most / 8);
        let lists = join_all(workers.iter().map(|worker| worker.largest(excess))).await;
        let all = lists.into_iter().enumerate().flat_map(|(at, list)| {
            list.into_iter().map(move |holder| Holder {
                bytes: holder.bytes,
                since: holder.since,
                key: (at, holder),
            })
        });
        let chosen = choose_largest(all.collect(), excess);
        let closing = workers.iter().enumerate().map(|(at, worker)| {
            let own = chosen.iter().filter(|it| it.key.0 == at);
            worker.close_for_memory(own.map(|it| it.key.1).collect())
        });
        join_all(closing).await;
        if let Some(last) = chosen.last() {
            let cause = format!(
                "its clients have filled {} MiB; it has closed those that held about {} KiB or more",
                most >> 20,
                last.bytes >> 10,
            );
            conditions::raise_for(SHOWN, BUDGET_EXCEEDED, "", cause);
        }
    }

    fn bytes(&self) -> usize {
        self.0.bytes.load(Ordering::SeqCst)
    }

    fn is_exceeded(&self) -> bool {
        self.bytes() > self.0.bytes_max
    }
}

impl Part {
    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes.abs_diff(self.bytes) < STEP_BYTES && (bytes > 0 || self.bytes == 0) {
            return;
        }
        let change = bytes.wrapping_sub(std::mem::replace(&mut self.bytes, bytes));
        let shared = &self.budget.0;
        let sum = (shared.bytes.fetch_add(change, Ordering::SeqCst)).wrapping_add(change);
        shared.gauge.add(change as i64);
        if sum > shared.bytes_max {
            shared.exceeded.notify_one();
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.set(0);
    }
}
