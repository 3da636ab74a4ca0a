//! How many events a request has. A batch may have failed only because the receiver needs too long
//! for it, and would then fail again. So the next requests have one event, and grow with successes.

use std::time::Duration;

use proto::time::Timestamp;
use proto::webhook::Endpoint;

/// For how long after a failure requests are smaller. Without an end, a receiver that is slow for
/// any request would never get batches again.
const REDUCED_FOR: Duration = Duration::from_secs(60);

/// The size of the requests to one endpoint.
#[derive(Debug, Default)]
pub(super) struct BatchSize {
    /// Most events of a request, and until when.
    reduced: Option<(usize, Timestamp)>,
}

impl BatchSize {
    pub(super) fn events_max(&self, now: Timestamp, endpoint: &Endpoint) -> usize {
        let configured = endpoint.batch_events_max.max(1) as usize;
        match self.reduced {
            Some((most, until)) if now < until => most.min(configured),
            _ => configured,
        }
    }

    /// A request with this many events has failed.
    pub(super) fn failed(&mut self, now: Timestamp, events: usize) {
        if events > 1 {
            self.reduced = Some((1, now + REDUCED_FOR));
        }
    }

    /// A request with this many events has succeeded. Twice as many must fit well into the timeout.
    pub(super) fn accepted(&mut self, events: usize, took: Duration, endpoint: &Endpoint) {
        let timeout = Duration::from_secs(endpoint.timeout_s.into());
        if let Some((most, _)) = &mut self.reduced
            && events == *most
            && took < timeout / 4
        {
            *most *= 2;
        }
    }
}
