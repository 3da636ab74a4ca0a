//! Shell: shares the [ledgers](crate::core::work) between tasks, and waits for room in them.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use proto::error::ErrorCode;
use proto::id::AppId;

use crate::core::work::{Entry, Ledger, Party, Payer, Resource, WAIT_MAX};
use crate::problem::Problem;

/// One resource of the gateway. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct SharedLedger {
    ledger: Arc<Mutex<Ledger>>,
    resource: Resource,
}

/// The bytes of one request. They count until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    shared: SharedLedger,
    entry: Entry,
}

/// A request has waited in vain for this resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct NoRoom(pub(crate) Resource);

impl SharedLedger {
    pub(crate) fn new(resource: Resource, bytes_max: usize) -> Self {
        Self {
            ledger: Arc::new(Mutex::new(Ledger::new(resource, bytes_max))),
            resource,
        }
    }

    /// A reservation without bytes.
    pub(crate) fn reservation(&self, app: &AppId, party: Party) -> Reservation {
        Reservation {
            shared: self.clone(),
            entry: Entry::new(Payer(app.clone(), party)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    /// Adds bytes, if there is room now.
    pub(crate) fn try_grow(&mut self, bytes: usize) -> bool {
        bytes == 0 || self.shared.lock().admit(&mut self.entry, bytes, None)
    }

    /// Adds bytes, and waits for room.
    pub(crate) async fn grow(&mut self, bytes: usize) -> Result<(), NoRoom> {
        if self.try_grow(bytes) {
            return Ok(());
        }
        let Self { shared, entry } = self;
        let admitted =
            poll_fn(
                |task| match shared.lock().admit(entry, bytes, Some(task.waker())) {
                    true => Poll::Ready(()),
                    false => Poll::Pending,
                },
            );
        // Boxed, so that requests that do not wait have no room for the timer.
        let waited = Box::pin(tokio::time::timeout(WAIT_MAX, admitted)).await;
        waited.map_err(|_| {
            shared.lock().stop_waiting(entry);
            NoRoom(shared.resource)
        })
    }

    /// Returns the bytes beyond this number.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.entry.bytes() {
            self.shared.lock().set(&mut self.entry, bytes);
        }
    }

    /// Keeps at most this many bytes, and will ask for no more.
    pub(crate) fn finish(&mut self, bytes: usize) {
        self.shared.lock().finish(&mut self.entry, bytes);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if self.entry.has_asked() {
            self.finish(0);
        }
    }
}

impl From<NoRoom> for Problem {
    fn from(NoRoom(resource): NoRoom) -> Self {
        Self::new(ErrorCode::Overloaded, resource.limit())
    }
}
