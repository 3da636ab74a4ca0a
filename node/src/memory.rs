//! Shell: the memory budget, shared by the tasks that hold shards. A task locks it only for a
//! report, so the task that has grown learns at once what to evict and to refuse.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use proto::pace::Pace;
use proto::time::Timestamp;

use crate::core::budget::{Budget, Kind, Pressure, Refused, Schedule, Usage};
use crate::metrics::MemoryMetrics;

/// How often lasting evictions and refusals are logged.
const LOG_EVERY: Duration = Duration::from_secs(60);

/// How often the gauges are updated.
const SHOW_EVERY: Duration = Duration::from_millis(500);

/// The budget of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Memory(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    /// Whether the node evicts or refuses, so that all tasks report at each turn.
    is_short: AtomicBool,
    metrics: Arc<MemoryMetrics>,
}

#[derive(Debug)]
struct State {
    budget: Budget,
    tasks: usize,
    /// What the gauges show.
    shown: Usage,
    show: Pace,
    log_evictions: Pace,
    log_refusals: Pace,
}

/// The reports of one task.
#[derive(Debug)]
pub(crate) struct Reporter {
    shared: Arc<Shared>,
    task: usize,
    schedule: Schedule,
    /// Whether memory was short at the last report, so that the task learns of the end at once.
    was_short: bool,
}

impl Memory {
    pub(crate) fn new(limit: Option<usize>, metrics: Arc<MemoryMetrics>) -> Self {
        metrics.budget.set(limit.unwrap_or(0) as i64);
        let state = State {
            budget: Budget::new(limit),
            tasks: 0,
            shown: Usage::default(),
            show: Pace::new(SHOW_EVERY),
            log_evictions: Pace::new(LOG_EVERY),
            log_refusals: Pace::new(LOG_EVERY),
        };
        Self(Arc::new(Shared {
            state: Mutex::new(state),
            is_short: AtomicBool::new(false),
            metrics,
        }))
    }

    /// Adds a task that holds shards.
    pub(crate) fn reporter(&self) -> Reporter {
        let mut state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.tasks += 1;
        Reporter {
            shared: Arc::clone(&self.0),
            task: state.tasks,
            schedule: state.budget.schedule(),
            was_short: false,
        }
    }
}

impl Reporter {
    /// Whether to report after the shards have changed by this many bytes.
    pub(crate) fn is_due(&mut self, now: Timestamp, changed: usize) -> bool {
        self.schedule.is_due(now, changed)
    }

    /// Whether to report at a regular turn, because of what other tasks have reported.
    pub(crate) fn is_short(&self) -> bool {
        self.was_short || self.shared.is_short.load(Ordering::Relaxed)
    }

    pub(crate) fn report(&mut self, now: Timestamp, usage: Usage) -> Pressure {
        let shared = &*self.shared;
        let state = &mut *shared.state.lock().unwrap_or_else(PoisonError::into_inner);
        let pressure = state.budget.report(self.task, usage);
        self.was_short = state.budget.is_evicting() || !pressure.refused.is_none();
        shared.is_short.store(self.was_short, Ordering::Relaxed);
        if state.show.allows(now) {
            shared.metrics.show(&state.shown, state.budget.usage());
            state.shown = state.budget.usage().clone();
        }
        state.log(now);
        pressure
    }

    pub(crate) fn count_evicted(&self, evicted: &Usage) {
        self.shared.metrics.count_evicted(evicted);
    }
}

impl State {
    fn log(&mut self, now: Timestamp) {
        let usage = self.budget.usage();
        if self.budget.is_evicting() && self.log_evictions.allows(now) {
            let largest = usage
                .accounts()
                .max_by_key(|(_, account)| account.evictable());
            let app = largest
                .and_then(|(app, _)| app)
                .map_or("", |app| app.as_str());
            tracing::warn!(
                app,
                bytes = usage.total(),
                "the memory budget is used up, so history is shorter than configured, and clients that resume may get a gap; raise --memory-budget, add nodes, or keep less history"
            );
        }
        if *self.budget.refused() != Refused::None && self.log_refusals.allows(now) {
            let largest = usage.accounts().max_by_key(|(_, account)| account.pinned());
            let Some((app, account)) = largest else {
                return;
            };
            let pinned = Kind::ALL.into_iter().filter(|kind| !kind.is_evictable());
            let kind = pinned
                .max_by_key(|kind| account.get(*kind))
                .map_or("", Kind::as_str);
            let app = app.map_or("", |app| app.as_str());
            tracing::error!(
                app,
                kind,
                bytes = usage.pinned(),
                "state that cannot be evicted fills the memory budget, so the publishes, new channels and new members of the largest apps are refused; raise --memory-budget or add nodes"
            );
        }
    }
}
