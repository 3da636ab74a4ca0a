//! The metrics of the memory budget. An app has series only for the kinds that it uses.

use std::sync::{Mutex, MutexGuard, PoisonError};

use prometheus::{IntCounterVec, IntGauge, IntGaugeVec, Opts, Registry};
use proto::id::AppId;
use runtime::metrics::Registrar;

use crate::core::budget::{Kind, Summary, Usage};

/// The metrics of the memory budget.
#[derive(Debug)]
pub struct MemoryMetrics {
    pub(crate) budget: IntGauge,
    used: IntGaugeVec,
    evicted: IntCounterVec,
    refusals: IntCounterVec,
    reading: Mutex<MemoryReading>,
}

/// The metrics of all apps together, for stats.
#[derive(Debug, Clone, Default)]
pub struct MemoryReading {
    /// 0: there is no budget.
    pub budget_bytes: u64,
    /// What is in use now.
    pub used: Summary,
    /// Since the start of the process.
    pub evicted_bytes: u64,
    /// Since the start of the process.
    pub refusals: u64,
}

impl MemoryMetrics {
    pub(super) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let registrar = Registrar { registry };
        let budget = IntGauge::new(
            "dunlin_memory_budget_bytes",
            "The memory budget of this node. 0: there is none.",
        )?;
        let used = Opts::new(
            "dunlin_memory_used_bytes",
            "Memory of shards, as owner and as standby. The kinds `history` and `tombstones` are evicted first. Tombstones have an empty `app`.",
        );
        let evicted = Opts::new(
            "dunlin_memory_evicted_bytes_total",
            "Bytes of `history`, `tombstones` and `durable` that were dropped early to stay within the memory budget.",
        );
        let refusals = Opts::new(
            "dunlin_memory_refusals_total",
            "Publishes, new channels and new members that were refused because this node or a standby had no memory for them.",
        );
        let metrics = Self {
            budget: registrar.add(budget)?,
            used: registrar.add(IntGaugeVec::new(used, &["app", "kind"])?)?,
            evicted: registrar.add(IntCounterVec::new(evicted, &["app", "kind"])?)?,
            refusals: registrar.add(IntCounterVec::new(refusals, &["app"])?)?,
            reading: Mutex::default(),
        };
        let tombstones = ["", Kind::Tombstones.as_str()];
        metrics.used.with_label_values(&tombstones);
        metrics.evicted.with_label_values(&tombstones);
        metrics.refusals.with_label_values(&[""]);
        Ok(metrics)
    }

    /// The present figures.
    pub fn read(&self) -> MemoryReading {
        let mut reading = self.reading().clone();
        reading.budget_bytes = self.budget.get() as u64;
        reading
    }

    fn reading(&self) -> MutexGuard<'_, MemoryReading> {
        self.reading.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Updates the gauges, which show `before`.
    pub(crate) fn show(&self, before: &Usage, usage: &Usage) {
        let used = Summary::of(usage);
        self.reading().used = used;
        for (app, account) in before.accounts().filter(|(app, _)| app.is_some()) {
            let present = usage.of(app);
            let is_gone = |kind: &Kind| account.get(*kind) > 0 && present.get(*kind) == 0;
            for kind in Kind::ALL.into_iter().filter(is_gone) {
                // The series exists, because its value was shown.
                let _ = self.used.remove_label_values(&labels(app, kind));
            }
        }
        for (app, account) in usage.accounts() {
            let shown = before.of(app);
            let is_used = |kind: &Kind| account.get(*kind) > 0 || app.is_none();
            for kind in Kind::ALL.into_iter().filter(is_used) {
                if account.get(kind) != shown.get(kind) {
                    let gauge = self.used.with_label_values(&labels(app, kind));
                    gauge.set(account.get(kind) as i64);
                }
            }
        }
    }

    pub(crate) fn count_evicted(&self, evicted: &Usage) {
        self.reading().evicted_bytes += evicted.total() as u64;
        for (app, account) in evicted.accounts() {
            for kind in Kind::ALL.into_iter().filter(|kind| account.get(*kind) > 0) {
                let counter = self.evicted.with_label_values(&labels(app, kind));
                counter.inc_by(account.get(kind) as u64);
            }
        }
    }

    pub(crate) fn count_refusal(&self, app: &AppId) {
        self.reading().refusals += 1;
        self.refusals.with_label_values(&[app.as_str()]).inc();
    }
}

fn labels(app: Option<&AppId>, kind: Kind) -> [&str; 2] {
    [app.map_or("", |app| app.as_str()), kind.as_str()]
}
