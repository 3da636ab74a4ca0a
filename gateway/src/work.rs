//! Shell: shares the [ledgers](crate::core::work) between tasks, and waits for room in them.
//!
//! All their bytes count in the [budget](crate::budget). A ledger counts at most half of its limit for
//! one request. The *excess* of a larger one needs free room in the budget.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::Duration;

use proto::error::ErrorCode;
use proto::id::AppId;

use crate::budget::Budget;
use crate::core::work::{Entry, Ledger, Party, Payer, Resource, WAIT_MAX};
use crate::problem::Problem;

/// How often a request asks the budget again for its excess.
const EXCESS_PAUSE: Duration = Duration::from_millis(50);

/// One resource of the gateway. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct SharedLedger {
    ledger: Arc<Mutex<Ledger>>,
    resource: Resource,
    budget: Budget,
}

/// The bytes of one request. They count until it is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    shared: SharedLedger,
    entry: Entry,
    excess: usize,
}

/// Why a request gets no room.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NoRoom {
    /// It has waited in vain for this resource.
    Busy(Resource),
    /// It has waited in vain for its excess.
    Full,
    /// It would not fit into an idle gateway either.
    TooLarge,
}

impl NoRoom {
    pub(crate) fn code(self) -> ErrorCode {
        match self {
            Self::Busy(_) | Self::Full => ErrorCode::Overloaded,
            Self::TooLarge => ErrorCode::TooLarge,
        }
    }

    pub(crate) fn message(self) -> &'static str {
        match self {
            Self::Busy(resource) => resource.limit(),
            Self::Full => "this gateway has no memory left for such a large request or answer",
            Self::TooLarge => {
                "the request or its answer needs more than a quarter of this gateway's memory; ask for less at once"
            }
        }
    }
}

impl SharedLedger {
    pub(crate) fn new(resource: Resource, bytes_max: usize, budget: &Budget) -> Self {
        Self {
            ledger: Arc::new(Mutex::new(Ledger::new(resource, bytes_max))),
            resource,
            budget: budget.clone(),
        }
    }

    /// A reservation without bytes.
    pub(crate) fn reservation(&self, app: &AppId, party: Party) -> Reservation {
        Reservation {
            shared: self.clone(),
            entry: Entry::new(Payer(app.clone(), party)),
            excess: 0,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Ledger> {
        self.ledger.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reservation {
    pub(crate) fn party(&self) -> Party {
        self.entry.payer().1
    }

    /// Adds bytes, if there is room now.
    pub(crate) fn try_grow(&mut self, bytes: usize) -> bool {
        let before = self.bytes();
        let is_admitted =
            bytes == 0 || self.admit(bytes, None) && self.admit_excess(before + bytes);
        if !is_admitted {
            self.shrink_to(before);
        }
        is_admitted
    }

    /// Adds bytes, and waits for room.
    pub(crate) async fn grow(&mut self, bytes: usize) -> Result<(), NoRoom> {
        if self.try_grow(bytes) {
            return Ok(());
        }
        let (before, mut cause) = (self.bytes(), NoRoom::Busy(self.shared.resource));
        let waiting = async {
            let admitted = poll_fn(|task| match self.admit(bytes, Some(task.waker())) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            });
            admitted.await;
            if before + bytes - self.entry.bytes() > self.shared.budget.pressure().excess_max {
                return Err(NoRoom::TooLarge);
            }
            cause = NoRoom::Full;
            while !self.admit_excess(before + bytes) {
                tokio::time::sleep(EXCESS_PAUSE).await;
            }
            Ok(())
        };
        // Boxed, so that requests that do not wait have no room for the timers.
        let waited = Box::pin(tokio::time::timeout(WAIT_MAX, waiting)).await;
        waited.unwrap_or(Err(cause)).inspect_err(|_| {
            self.shared.lock().stop_waiting(&self.entry);
            self.shrink_to(before);
        })
    }

    /// Returns the bytes beyond this number.
    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        self.keep_excess_within(bytes);
        if bytes < self.entry.bytes() {
            self.change(|ledger, entry| ledger.set(entry, bytes));
        }
    }

    /// Keeps at most this many bytes, and will ask for no more.
    pub(crate) fn finish(&mut self, bytes: usize) {
        self.keep_excess_within(bytes);
        self.change(|ledger, entry| ledger.finish(entry, bytes));
    }

    fn bytes(&self) -> usize {
        self.entry.bytes() + self.excess
    }

    fn admit(&mut self, bytes: usize, waker: Option<&Waker>) -> bool {
        self.change(|ledger, entry| ledger.admit(entry, bytes, waker))
    }

    /// Asks the budget for the part of these bytes that the ledger has not counted.
    fn admit_excess(&mut self, all: usize) -> bool {
        let (budget, more) = (&self.shared.budget, all - self.bytes());
        let is_admitted = more == 0 || budget.admit_excess(more);
        if is_admitted {
            budget.change(0, more);
            self.excess += more;
        }
        is_admitted
    }

    fn keep_excess_within(&mut self, all: usize) {
        let freed = self.bytes().saturating_sub(all).min(self.excess);
        if freed > 0 {
            self.excess -= freed;
            self.shared.budget.release_excess(freed);
            self.shared.budget.change(freed, 0);
        }
    }

    fn change<T>(&mut self, change: impl FnOnce(&mut Ledger, &mut Entry) -> T) -> T {
        let before = self.entry.bytes();
        let result = change(&mut self.shared.lock(), &mut self.entry);
        self.shared.budget.change(before, self.entry.bytes());
        result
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
    fn from(no_room: NoRoom) -> Self {
        Self::new(no_room.code(), no_room.message())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The budget has 1,100 bytes, so the excess may have 400. The ledger counts 50 of a request.
    fn reservations() -> (Budget, [Reservation; 2]) {
        let budget = Budget::of(1_100);
        let ledger = SharedLedger::new(Resource::Bodies, 100, &budget);
        let app = "a".parse().unwrap();
        (
            budget,
            [(); 2].map(|()| ledger.reservation(&app, Party::Backend)),
        )
    }

    #[tokio::test]
    async fn the_excess_of_all_requests_is_limited_and_counted() {
        let (budget, [mut first, mut second]) = reservations();
        assert_eq!(first.grow(451).await, Err(NoRoom::TooLarge));
        assert_eq!(budget.bytes(), 0);
        assert_eq!(first.grow(350).await, Ok(()));
        assert!(!second.try_grow(200));
        assert_eq!(budget.bytes(), 350);
        first.finish(100);
        assert_eq!(second.grow(400).await, Ok(()));
        assert_eq!(budget.bytes(), 500);
        drop((first, second));
        assert_eq!(budget.bytes(), 0);
        assert!(budget.admit_excess(400));
    }

    #[tokio::test]
    async fn only_an_excess_waits_for_free_room_in_the_budget() {
        let (budget, [mut small, mut large]) = reservations();
        let clients = budget.part(1_100);
        assert!(small.try_grow(50));
        assert!(!large.try_grow(60));
        let leaving = async {
            tokio::task::yield_now().await;
            drop(clients);
        };
        assert_eq!(tokio::join!(large.grow(60), leaving).0, Ok(()));
        assert_eq!(budget.bytes(), 110);
    }
}
