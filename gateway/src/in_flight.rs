//! Shares the counter of [bytes in flight](crate::core::in_flight) between tasks.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use proto::id::AppId;

use crate::core::in_flight::InFlight;

/// A limit of bytes. Clones share their counter.
#[derive(Debug, Clone)]
pub(crate) struct SharedInFlight(Arc<Mutex<InFlight>>);

/// The bytes of one request. They count until the permit is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    shared: SharedInFlight,
    app: AppId,
    counted: usize,
}

impl SharedInFlight {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self(Arc::new(Mutex::new(InFlight::new(bytes_max))))
    }

    /// A permit for no bytes yet.
    pub(crate) fn permit(&self, app: &AppId) -> Permit {
        Permit {
            shared: self.clone(),
            app: app.clone(),
            counted: 0,
        }
    }

    fn lock(&self) -> MutexGuard<'_, InFlight> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Permit {
    /// Adds bytes. `false`: there is no room for them.
    pub(crate) fn grow(&mut self, bytes: usize) -> bool {
        bytes == 0
            || self
                .shared
                .lock()
                .admit(&self.app, &mut self.counted, bytes)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shared.lock().release(&self.app, self.counted);
    }
}
