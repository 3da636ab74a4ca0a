//! What happens to the users of a gateway, for status: the outcomes of their requests, and the
//! clients that cannot resume.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard, PoisonError};

use proto::id::AppId;
use proto::outcome::{Operation, Outcome, Refused, Tally};

use crate::protocol::CloseReason;

/// Counts once for each request or connection, and never for a recipient.
#[derive(Debug, Default)]
pub struct Outcomes {
    tally: Mutex<Tally>,
    /// Clients with a subscription that they cannot resume.
    pub(super) plain: AtomicU64,
    /// Such clients that were disconnected for reading too slowly.
    pub(super) plain_slow: AtomicU64,
    /// Such clients that the gateway has disconnected for a reason of its own.
    pub(super) plain_interrupted: AtomicU64,
    /// Clients that were refused because the gateway or their app was full.
    pub(super) refused_full: AtomicU64,
}

impl Outcomes {
    /// The requests since the last call.
    pub fn take(&self) -> Tally {
        std::mem::take(&mut self.tally())
    }

    pub(crate) fn count(&self, app: Option<&AppId>, operation: Operation, outcome: Outcome) {
        self.count_of(None, app, operation, outcome);
    }

    pub(crate) fn count_of(
        &self,
        caller: Option<Refused>,
        app: Option<&AppId>,
        operation: Operation,
        outcome: Outcome,
    ) {
        self.tally()
            .count((app.cloned(), operation, outcome), caller);
    }

    pub(crate) fn count_plain(&self) {
        self.plain.fetch_add(1, Relaxed);
    }

    pub(crate) fn count_refused_full(&self) {
        self.refused_full.fetch_add(1, Relaxed);
    }

    pub(crate) fn count_interrupted(&self) {
        self.plain_interrupted.fetch_add(1, Relaxed);
    }

    /// `reason` is the label of `dunlin_disconnects_total`.
    pub(crate) fn count_disconnect(&self, reason: &'static str, is_plain: bool) {
        let is_timeout = reason == CloseReason::Unacknowledged.label();
        if !is_plain {
            return;
        }
        self.plain.fetch_sub(1, Relaxed);
        // The nodes record the clients of a gateway that stops.
        if reason == CloseReason::OverCapacity.label() {
            self.plain_slow.fetch_add(1, Relaxed);
        } else if is_timeout
            || [
                CloseReason::GoingAway.label(),
                CloseReason::OrdersMissed.label(),
                "panic",
            ]
            .contains(&reason)
        {
            self.count_interrupted();
        }
    }

    fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
