//! One request to publish, in the metrics.
//!
//! During an outage, callers give up before the answer. So the request and the mesh both hold its
//! count, and the one that ends last counts the worst outcome that either has seen.

use std::sync::{Arc, Mutex, PoisonError};

use proto::outcome::Outcome;

use super::{Metrics, Source};

/// Counts one publish when it is dropped, unless it has no outcome.
#[derive(Debug)]
pub(crate) struct PublishCount {
    metrics: Arc<Metrics>,
    source: Source,
    worst: Mutex<Option<Outcome>>,
}

impl PublishCount {
    pub(crate) fn new(metrics: &Arc<Metrics>, source: Source) -> Arc<Self> {
        Arc::new(Self {
            metrics: Arc::clone(metrics),
            source,
            worst: Mutex::default(),
        })
    }

    /// The request, or one of its publications, has this outcome.
    pub(crate) fn note(&self, outcome: Outcome) {
        let mut worst = self.worst.lock().unwrap_or_else(PoisonError::into_inner);
        *worst = Some(worst.map_or(outcome, |worst| worst.min(outcome)));
    }
}

impl Drop for PublishCount {
    fn drop(&mut self) {
        let worst = self.worst.get_mut().unwrap_or_else(PoisonError::into_inner);
        if let Some(outcome) = *worst {
            self.metrics.count_publish(self.source, outcome);
        }
    }
}
