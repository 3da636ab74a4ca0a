//! What one HTTP connection holds beyond its idle size: heads, bodies that are arriving, and output
//! that its client has not read. It counts in the [budget](crate::budget), which may close the
//! connection for it, unless that serves a backend. The ledgers bound what backends hold.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;

use super::{BodyGuard, Load};
use crate::budget::{self, Budget};

/// The memory of a piece of output in the HTTP library, without its bytes.
const PIECE_BYTES: usize = 256;
/// Most bytes of one WebSocket that the HTTP library holds.
const UNSENT_BYTES_MAX: usize = 96 * 1_024;

#[derive(Debug)]
pub(super) struct Memory {
    budget: Budget,
    bytes: AtomicUsize,
    /// The part that the library has copied from WebSockets, and may not have written.
    unsent: AtomicUsize,
    /// The pending requests of backends.
    of_backends: AtomicUsize,
    /// Whether the latest request was a backend's. Its response may still be on its way.
    was_backend: AtomicBool,
}

/// Some bytes of a connection. They count until it is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    load: Arc<Load>,
    bytes: usize,
}

/// A request that is being answered.
struct Request {
    load: Arc<Load>,
    /// `None`: it is a backend's.
    charge: Cell<Option<Charge>>,
}

tokio::task_local! {
    static REQUEST: Request;
}

/// The request that is being answered has shown the secret of an app.
pub(crate) fn serve_backend() {
    let _ = REQUEST.try_with(|Request { load, charge }| {
        if charge.take().is_some() {
            load.memory.of_backends.fetch_add(1, Relaxed);
            load.memory.was_backend.store(true, Relaxed);
        }
    });
}

impl Memory {
    pub(super) fn new(budget: Budget) -> Self {
        Self {
            budget,
            bytes: AtomicUsize::new(0),
            unsent: AtomicUsize::new(0),
            of_backends: AtomicUsize::new(0),
            was_backend: AtomicBool::new(false),
        }
    }

    fn change(&self, before: usize, after: usize) {
        self.bytes.fetch_add(after.wrapping_sub(before), Relaxed);
        self.budget.change(before, after);
    }
}

impl Load {
    pub(crate) fn budget(&self) -> &Budget {
        &self.memory.budget
    }

    /// The bytes for which the connection may be closed.
    pub(crate) fn size(&self) -> usize {
        match self.serves_backend() {
            true => 0,
            false => self.memory.bytes.load(Relaxed),
        }
    }

    pub(crate) fn serves_backend(&self) -> bool {
        self.memory.was_backend.load(Relaxed) || self.memory.of_backends.load(Relaxed) > 0
    }

    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        let load = Arc::clone(self);
        let mut charge = Charge { load, bytes: 0 };
        charge.add(bytes);
        charge
    }

    /// Output that counts until the library has written it.
    pub(crate) fn output(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        let charge = self.charge(PIECE_BYTES + bytes.len());
        budget::counted_by(bytes, charge)
    }

    /// Answers a request that holds this many bytes. Also returns whether it was a backend's.
    pub(crate) fn answer<F: Future>(
        self: &Arc<Self>,
        bytes: usize,
        answer: F,
    ) -> impl Future<Output = (F::Output, bool)> + use<F> {
        self.memory.was_backend.store(false, Relaxed);
        let (load, charge) = (Arc::clone(self), Cell::new(Some(self.charge(bytes))));
        REQUEST.scope(Request { load, charge }, async {
            (answer.await, REQUEST.with(Request::is_of_backend))
        })
    }

    /// The library has copied output of a WebSocket.
    pub(crate) fn queued(&self, bytes: usize) {
        self.set_unsent(|unsent| unsent + bytes);
    }

    /// The socket has taken output.
    pub(crate) fn written(&self, bytes: usize) {
        if self.memory.unsent.load(Relaxed) > 0 {
            self.set_unsent(|unsent| unsent.saturating_sub(bytes));
        }
    }

    /// The output of a stream that was reset is never written, so only present streams count.
    fn set_unsent(&self, change: impl Fn(usize) -> usize) {
        let most = self.streams.load(Relaxed) * UNSENT_BYTES_MAX;
        let after = |before| change(before).min(most);
        let (Ok(before) | Err(before)) =
            (self.memory.unsent).fetch_update(Relaxed, Relaxed, |before| Some(after(before)));
        self.memory.change(before, after(before));
    }
}

impl Charge {
    /// One without bytes, for the request that is being answered.
    pub(crate) fn of_request() -> Option<Self> {
        REQUEST.try_with(|request| request.load.charge(0)).ok()
    }

    /// Its request waits for a body, so a full server may close the connection.
    pub(crate) fn await_body(&self) -> BodyGuard {
        self.load.body()
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.load.memory.change(0, bytes);
        self.bytes += bytes;
    }
}

impl Request {
    fn is_of_backend(&self) -> bool {
        let charge = self.charge.take();
        let is_of_backend = charge.is_none();
        self.charge.set(charge);
        is_of_backend
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        if self.is_of_backend() {
            self.load.memory.of_backends.fetch_sub(1, Relaxed);
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.load.memory.change(self.bytes, 0);
    }
}

impl Drop for Memory {
    fn drop(&mut self) {
        self.budget.change(*self.unsent.get_mut(), 0);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn load() -> (Arc<Load>, Budget) {
        let budget = Budget::of(usize::MAX);
        (Load::new(Arc::default(), budget.clone()), budget)
    }

    #[tokio::test]
    async fn a_connection_has_no_size_while_it_serves_a_backend() {
        let (load, budget) = load();
        let mut of_backend = Box::pin(load.answer(7, async {
            serve_backend();
            tokio::task::yield_now().await;
        }));
        assert_eq!(load.size(), 7);
        assert_eq!((&mut of_backend).now_or_never(), None);
        let of_client = load.answer(100, async {});
        assert_eq!((load.size(), budget.bytes()), (0, 100));
        assert_eq!(of_backend.await, ((), true));
        assert_eq!(load.size(), 100);
        assert_eq!(of_client.await, ((), false));
        assert_eq!(budget.bytes(), 0);
    }

    #[test]
    fn output_counts_until_it_is_written_or_its_streams_have_ended() {
        let (load, budget) = load();
        let (stream, piece) = (load.stream(), load.output("four".into()));
        load.queued(5_000);
        load.written(2_000);
        assert_eq!(load.size(), 3_000 + PIECE_BYTES + 4);
        drop((stream, piece));
        load.written(1);
        assert_eq!(load.size(), 0);
        let stream = load.stream();
        load.queued(1);
        drop((stream, load));
        assert_eq!(budget.bytes(), 0);
    }
}
