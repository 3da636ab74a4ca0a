//! Shell: the [budget](crate::core::memory) that the workers, the edge, the HTTP server and the ledgers
//! share. Each adds its bytes to one sum. Beyond the budget no client is read, and one task closes the
//! largest connections. Closing needs no room, so this cannot deadlock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use prometheus::IntGauge;
use proto_bus::conditions::{self, of_gateways::BUDGET_EXCEEDED};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use crate::admission::SharedAdmission;
use crate::core::memory::{Holder, choose_largest};
use crate::server::HttpConnections;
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
    /// The part that requests hold beyond their ledgers.
    excess: AtomicUsize,
    gauge: IntGauge,
    exceeded: Notify,
    relieved: Notify,
}

/// A connection that could be closed.
enum Victim<C> {
    /// A client of the worker with this number.
    Client(usize, C),
    Http(AbortHandle),
}

/// The bytes of one worker, of the edge, or of an idle HTTP connection.
#[derive(Debug)]
pub(crate) struct Part {
    budget: Budget,
    bytes: usize,
}

impl Budget {
    pub(crate) fn new(bytes_max: usize, gauge: IntGauge) -> Self {
        Self(Arc::new(Shared {
            bytes_max,
            bytes: AtomicUsize::new(0),
            excess: AtomicUsize::new(0),
            gauge,
            exceeded: Notify::new(),
            relieved: Notify::new(),
        }))
    }

    #[cfg(test)]
    pub(crate) fn of(bytes_max: usize) -> Self {
        Self::new(bytes_max, IntGauge::new("bytes", "Bytes.").unwrap())
    }

    /// A part that begins with this many bytes.
    pub(crate) fn part(&self, bytes: usize) -> Part {
        self.change(0, bytes);
        let budget = self.clone();
        Part { budget, bytes }
    }

    /// Something that was counted with `before` bytes has `after` now.
    pub(crate) fn change(&self, before: usize, after: usize) {
        if before == after {
            return;
        }
        let (shared, change) = (&self.0, after.wrapping_sub(before));
        let sum = (shared.bytes.fetch_add(change, Ordering::SeqCst)).wrapping_add(change);
        shared.gauge.add(change as i64);
        if sum > shared.bytes_max {
            shared.exceeded.notify_one();
        }
    }

    /// Most bytes that all requests may hold beyond their ledgers: a quarter of the gateway's memory.
    pub(crate) fn excess_max(&self) -> usize {
        self.0.bytes_max / 11 * 4
    }

    /// Reserves bytes beyond a ledger's limit. They must fit into the free budget, because closing
    /// connections cannot reclaim them.
    pub(crate) fn admit_excess(&self, bytes: usize) -> bool {
        let add = |sum: usize| Some(sum + bytes).filter(|sum| *sum <= self.excess_max());
        self.bytes().saturating_add(bytes) <= self.0.bytes_max
            && (self.0.excess)
                .fetch_update(Ordering::SeqCst, Ordering::SeqCst, add)
                .is_ok()
    }

    pub(crate) fn release_excess(&self, bytes: usize) {
        self.0.excess.fetch_sub(bytes, Ordering::SeqCst);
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
    pub(crate) async fn enforce(
        self,
        workers: Vec<Access>,
        servers: Vec<HttpConnections>,
        admission: SharedAdmission,
    ) {
        loop {
            while !self.is_exceeded() {
                self.0.relieved.notify_waiters();
                self.0.exceeded.notified().await;
            }
            self.close_largest(&workers, &servers, &admission).await;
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
    async fn close_largest(
        &self,
        workers: &[Access],
        servers: &[HttpConnections],
        admission: &SharedAdmission,
    ) {
        let (most, excess) = (self.0.bytes_max, self.beyond_mark());
        let lists = join_all(workers.iter().map(|worker| worker.largest(excess))).await;
        let clients = lists.into_iter().enumerate().flat_map(|(at, list)| {
            list.into_iter().map(move |holder| Holder {
                bytes: holder.bytes,
                since: holder.since,
                key: Victim::Client(at, holder),
            })
        });
        let others = servers.iter().flat_map(|it| it.holders(Victim::Http));
        let of_servers: usize = servers.iter().map(HttpConnections::count).sum();
        let chosen = self.choose(clients.chain(others), admission.connections() + of_servers);
        for holder in &chosen {
            if let Victim::Http(task) = &holder.key {
                task.abort();
            }
        }
        let closing = workers.iter().enumerate().map(|(at, worker)| {
            let own = chosen.iter().filter_map(|it| match it.key {
                Victim::Client(of, holder) if of == at => Some(holder),
                _ => None,
            });
            worker.close_for_memory(own.collect())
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

    /// The bytes that have to go, so that an eighth of the budget is free.
    fn beyond_mark(&self) -> usize {
        let most = self.0.bytes_max;
        self.bytes().saturating_sub(most - most / 8)
    }

    /// Chooses among some of this many connections. The sum is read again, because it may have fallen
    /// while the workers answered.
    ///
    /// One with less than half of the average stays. If only such are left, the sum consists of bytes
    /// that go by themselves: those of ledgers, and of clients that were closed already.
    fn choose<K>(
        &self,
        holders: impl Iterator<Item = Holder<K>>,
        connections: usize,
    ) -> Vec<Holder<K>> {
        let least = self.bytes().min(self.0.bytes_max) / connections.max(1) / 2;
        let large = holders.filter(|holder| holder.bytes >= least);
        choose_largest(large.collect(), self.beyond_mark())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes.load(Ordering::SeqCst)
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.bytes() > self.0.bytes_max
    }
}

impl Part {
    pub(crate) fn budget(&self) -> &Budget {
        &self.budget
    }

    pub(crate) fn set(&mut self, bytes: usize) {
        if bytes.abs_diff(self.bytes) >= STEP_BYTES || bytes == 0 {
            let before = std::mem::replace(&mut self.bytes, bytes);
            self.budget.change(before, bytes);
        }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Bytes that keep `count` until they are written or dropped.
pub(crate) fn counted_by<T, C>(bytes: T, count: C) -> Bytes
where
    T: AsRef<[u8]> + Send + 'static,
    C: Send + 'static,
{
    struct Counted<T, C> {
        bytes: T,
        _count: C,
    }

    impl<T: AsRef<[u8]>, C> AsRef<[u8]> for Counted<T, C> {
        fn as_ref(&self) -> &[u8] {
            self.bytes.as_ref()
        }
    }

    Bytes::from_owner(Counted {
        bytes,
        _count: count,
    })
}

#[cfg(test)]
mod tests {
    use proto::time::Timestamp;

    use super::*;

    /// The sizes of the connections that are closed, beside `unowned` bytes in a budget of 800.
    fn closed(sizes: &[usize], unowned: usize) -> Vec<usize> {
        let budget = Budget::of(800);
        let _all = budget.part(sizes.iter().sum::<usize>() + unowned);
        let holders = sizes.iter().map(|&bytes| Holder {
            bytes,
            since: Timestamp(0),
            key: (),
        });
        let chosen = budget.choose(holders, sizes.len());
        chosen.iter().map(|holder| holder.bytes).collect()
    }

    #[test]
    fn small_connections_are_not_closed_for_bytes_that_they_do_not_hold() {
        assert_eq!(closed(&[4, 4, 4, 4], 900), [0; 0]);
        assert_eq!(closed(&[4, 200, 4, 4], 900), [200]);
    }

    #[test]
    fn small_connections_are_closed_if_they_fill_the_budget_themselves() {
        assert_eq!(closed(&[10; 81], 0), [10; 11]);
    }
}
