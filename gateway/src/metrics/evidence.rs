//! What the probes of this gateway show: for the metrics, the stats and the conditions.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus::IntCounterVec;
use proto::id::NodeId;
use runtime::conditions::{
    self,
    of_probes::{PROBES_FAIL, PROBES_SLOW},
};

use super::Registrar;
use crate::core::prober::{Outcome, Record};

#[derive(Debug)]
pub(crate) struct ProbeMetrics {
    outcomes: IntCounterVec,
    record: Mutex<Record>,
}

impl ProbeMetrics {
    pub(super) fn register(registrar: &Registrar<'_>) -> prometheus::Result<Self> {
        let outcomes = registrar.counters("dunlin_probes_total", "Probes that this gateway has sent through the owners of shards, by outcome: they came back (delivered), a node of an earlier release answered (acknowledged), refused, or timed_out.", &["outcome"])?;
        for outcome in Outcome::ALL {
            outcomes.with_label_values(&[outcome.as_str()]);
        }
        let record = Mutex::default();
        Ok(Self { outcomes, record })
    }

    pub(crate) fn count(&self, outcome: Outcome) {
        self.outcomes.with_label_values(&[outcome.as_str()]).inc();
    }

    /// Replaces the record, and raises a condition for each owner that fails or is slow.
    pub(crate) fn replace(&self, record: Record) {
        let mut known = self.record();
        let causes = (known.failing != record.failing).then(|| {
            let failing = record.failing.iter();
            failing
                .map(|(node, cause)| (node.to_string(), cause.to_string()))
                .collect()
        });
        let slow = (known.slow != record.slow).then(|| {
            let cause = |(node, time): (&NodeId, &Duration)| {
                (
                    node.to_string(),
                    format!(
                        "probes take at least {:.1} s, and much less to other nodes",
                        time.as_secs_f64()
                    ),
                )
            };
            record.slow.iter().map(cause).collect()
        });
        *known = record;
        drop(known);
        if let Some(causes) = causes {
            conditions::replace(PROBES_FAIL, &causes);
        }
        if let Some(slow) = slow {
            conditions::replace(PROBES_SLOW, &slow);
        }
    }

    pub(super) fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
