//! Shell: the [budget](crate::core::memory) that the workers, the edge, the HTTP server and the ledgers
//! share. Each adds its bytes to one sum. Beyond the budget only small inputs are read, and one task
//! closes the largest connections. Closing needs no room, so this cannot deadlock.
//!
//! Replays and member lists that were requested earlier keep arriving meanwhile. So when the sum is a
//! sixteenth beyond the limit, each worker also closes its own largest clients, by as much as it grows.

mod process;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::join_all;
use prometheus::IntGauge;
use runtime::conditions::{self, of_gateways::BUDGET_EXCEEDED};
use tokio::sync::Notify;
use tokio::task::AbortHandle;

use crate::admission::SharedAdmission;
use crate::core::memory::{Holder, Pressure, Shares};
use crate::server::HttpConnections;
use crate::worker::Access;
pub use process::Process;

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
    excess_max: usize,
    bytes: AtomicUsize,
    /// The part that requests hold beyond their ledgers.
    excess: AtomicUsize,
    gauge: IntGauge,
    /// Whether the sum has been within the budget since connections were last closed.
    has_fallen: AtomicBool,
    exceeded: Notify,
    relieved: Notify,
    /// For the task that watches the process.
    closing: Notify,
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
    pub(crate) fn new(shares: Shares, gauge: IntGauge) -> Self {
        Self(Arc::new(Shared {
            bytes_max: shares.budget_bytes,
            excess_max: shares.excess_bytes,
            bytes: AtomicUsize::new(0),
            excess: AtomicUsize::new(0),
            gauge,
            has_fallen: AtomicBool::new(false),
            exceeded: Notify::new(),
            relieved: Notify::new(),
            closing: Notify::new(),
        }))
    }

    #[cfg(test)]
    pub(crate) fn of(bytes_max: usize) -> Self {
        let shares = Shares {
            budget_bytes: bytes_max,
            excess_bytes: bytes_max / 11 * 4,
            ..Shares::of(None)
        };
        Self::new(shares, IntGauge::new("bytes", "Bytes.").unwrap())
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
        } else if sum.wrapping_sub(change) > shared.bytes_max {
            shared.has_fallen.store(true, Ordering::SeqCst);
        }
    }

    pub(crate) fn pressure(&self) -> Pressure {
        Pressure {
            bytes: self.bytes(),
            bytes_max: self.0.bytes_max,
            excess_max: self.0.excess_max,
        }
    }

    /// Reserves bytes beyond a ledger's limit, if the budget [admits](Pressure::admits_excess) them.
    pub(crate) fn admit_excess(&self, bytes: usize) -> bool {
        let pressure = self.pressure();
        let add = |sum| pressure.admits_excess(sum, bytes).then_some(sum + bytes);
        (self.0.excess)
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
        let mut exceeded_since = None;
        loop {
            while !self.is_exceeded() {
                exceeded_since = None;
                self.0.relieved.notify_waiters();
                self.0.exceeded.notified().await;
            }
            self.0.closing.notify_one();
            let lasted = exceeded_since.get_or_insert_with(Instant::now).elapsed();
            self.0.has_fallen.store(false, Ordering::SeqCst);
            self.close_largest(&workers, &servers, &admission, lasted)
                .await;
            for _ in 0..PAUSES_MAX {
                tokio::time::sleep(PAUSE).await;
                // New connections may have filled it again already.
                if self.0.has_fallen.load(Ordering::SeqCst) || !self.is_exceeded() {
                    exceeded_since = None;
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
        lasted: Duration,
    ) {
        let excess = self.pressure().beyond_mark();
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
        let connections = admission.connections() + of_servers;
        // The sum may have fallen while the workers answered.
        let chosen = (self.pressure()).choose(clients.chain(others), connections, lasted);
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
            self.report_closing(last.bytes);
        }
    }

    /// Connections of this size or more were closed.
    pub(crate) fn report_closing(&self, least: usize) {
        let cause = format!(
            "its clients may hold {} MiB together; it has closed those that needed about {} KiB or more",
            self.0.bytes_max >> 20,
            least >> 10,
        );
        conditions::raise_for(SHOWN, BUDGET_EXCEEDED, "", cause);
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
