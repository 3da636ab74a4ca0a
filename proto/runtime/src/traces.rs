//! The [live traces](proto::console::traces) of a gateway or a node, for all its threads. Without a
//! trace, a caller only reads a flag.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};

use proto::console::traces::{Batch, Poll, Traces};
use proto::console::{Event, Subject};
use proto::time::{Timestamp, UnixTime};

/// Traces behind a lock.
#[derive(Debug, Default)]
pub struct SharedTraces {
    is_active: AtomicBool,
    traces: Mutex<Traces>,
}

impl SharedTraces {
    /// Whether it is worth making events.
    pub fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    /// Sets the time of an event, and adds the event to each trace that it concerns.
    pub fn offer(&self, event: &mut Event) {
        event.at = UnixTime::now().millis();
        if self.is_active() {
            self.update(|traces, now| traces.offer(now, event));
        }
    }

    /// Starts or renews a trace, as [`Traces::poll`] does.
    pub fn poll(&self, poll: &Poll) -> Option<Batch> {
        self.update(|traces, now| traces.poll(now, poll))
    }

    /// What is traced now.
    pub fn subjects(&self) -> Vec<Subject> {
        self.update(|traces, _| traces.subjects().cloned().collect())
    }

    fn update<T>(&self, update: impl FnOnce(&mut Traces, Timestamp) -> T) -> T {
        let mut traces = self.traces.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Timestamp::now();
        traces.expire(now);
        let result = update(&mut traces, now);
        self.is_active
            .store(traces.subjects().next().is_some(), Relaxed);
        result
    }
}
