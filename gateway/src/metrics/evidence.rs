//! What the probes of this gateway show: for the metrics, the vitals and the conditions.

use std::sync::PoisonError;

use proto::probe::Evidence;
use proto::time::Timestamp;
use proto_bus::conditions::{self, of_probes::PROBES_FAIL};

use super::Metrics;
use crate::core::prober::{Outcome, Record};

impl Metrics {
    /// The evidence at this time.
    pub fn evidence(&self, now: Timestamp) -> Evidence {
        let record = self.probe_record.lock();
        record.unwrap_or_else(PoisonError::into_inner).evidence(now)
    }

    pub(crate) fn count_probe(&self, outcome: Outcome) {
        self.probes.with_label_values(&[outcome.as_str()]).inc();
    }

    /// Replaces the record, and raises a condition for each owner that fails.
    pub(crate) fn set_probes(&self, record: Record) {
        let mut known = self
            .probe_record
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let causes = (known.failing != record.failing).then(|| {
            let failing = record.failing.iter();
            failing
                .map(|(node, cause)| (node.to_string(), cause.to_string()))
                .collect()
        });
        *known = record;
        drop(known);
        if let Some(causes) = causes {
            conditions::replace(PROBES_FAIL, &causes);
        }
    }
}
