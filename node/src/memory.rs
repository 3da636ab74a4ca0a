//! Shell: the memory budget, shared by the tasks that hold shards. A task locks it only for a
//! report, so the task that has grown learns at once what to evict and to refuse.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use proto::pace::Pace;
use proto::time::Timestamp;
use runtime::conditions::{self, of_nodes};

use crate::core::budget::{Budget, Kind, Pressure, Schedule, Summary, Usage};
use crate::metrics::MemoryMetrics;

/// How often the conditions of a lack of memory are raised again.
const RAISE_EVERY: Duration = Duration::from_secs(1);
/// For how long refusals are reported after their end.
const REFUSALS_LAST: Duration = Duration::from_secs(3);
/// For how long an eviction is reported. Evictions can be minutes apart, because each frees a tenth
/// of the budget.
const EVICTIONS_LAST: Duration = Duration::from_secs(600);
/// How often the gauges are updated.
const SHOW_EVERY: Duration = Duration::from_millis(500);

/// The budget of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Memory(Arc<SharedBudget>);

#[derive(Debug)]
struct SharedBudget {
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
    raise_evictions: Pace,
    raise_default_evictions: Pace,
    raise_refusals: Pace,
}

/// The reports of one task.
#[derive(Debug)]
pub(crate) struct Reporter {
    shared: Arc<SharedBudget>,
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
            raise_evictions: Pace::new(RAISE_EVERY),
            raise_default_evictions: Pace::new(RAISE_EVERY),
            raise_refusals: Pace::new(RAISE_EVERY),
        };
        Self(Arc::new(SharedBudget {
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
        self.was_short = state.budget.is_short();
        shared.is_short.store(self.was_short, Ordering::Relaxed);
        if state.show.allows(now) {
            shared.metrics.show(&state.shown, state.budget.usage());
            state.shown = state.budget.usage().clone();
        }
        state.raise_conditions(now, shared.metrics.budget.get() as usize);
        pressure
    }

    pub(crate) fn count_evicted(&self, evicted: &Usage) {
        self.shared.metrics.count_evicted(evicted);
    }
}

impl State {
    fn raise_conditions(&mut self, now: Timestamp, budget_bytes: usize) {
        let usage = self.budget.usage();
        if self.budget.is_evicting() && self.raise_evictions.allows(now) {
            let largest = Summary::of(usage).most_evictable;
            let largest = largest.map(|app| format!("; the app {app} has the most history"));
            let cause = format!(
                "the budget of {} is used up, so clients that resume may get a gap{}",
                mebibytes(budget_bytes),
                largest.unwrap_or_default(),
            );
            conditions::raise_for(EVICTIONS_LAST, of_nodes::MEMORY_EVICTING, "", cause);
        }
        if let Some(apps) = self.budget.evicts_default_history()
            && self.raise_default_evictions.allows(now)
        {
            let with_history = usage.accounts().filter_map(|(app, account)| {
                Some((
                    account.get(Kind::Durable),
                    app.filter(|app| apps.contains(app))?,
                ))
            });
            let largest = with_history.max();
            let largest = largest.map(|(_, app)| format!("; the app {app} has the most"));
            let cause = format!(
                "durable history gives way to new publications in a budget of {}, so clients that resume may get a gap{}",
                mebibytes(budget_bytes),
                largest.unwrap_or_default(),
            );
            conditions::raise_for(EVICTIONS_LAST, of_nodes::DURABLE_EVICTING, "", cause);
        }
        let (refused, partly) = (self.budget.refused(), self.budget.partly_refused());
        let kinds = [
            (of_nodes::MEMORY_FULL, refused),
            (of_nodes::MEMORY_FULL_FOR_CLIENTS, &partly.anonymous),
            (of_nodes::MEMORY_FULL_FOR_KEYS, &partly.keys),
        ];
        // The first includes the others.
        let kinds = kinds
            .into_iter()
            .take(if refused.is_none() { 3 } else { 1 });
        let mut kinds = kinds.filter(|(_, apps)| !apps.is_none()).peekable();
        if kinds.peek().is_some() && self.raise_refusals.allows(now) {
            let largest = Summary::of(usage).most_pinned.map(|(app, kind)| {
                format!(
                    "; the largest user is the app {app}, with the kind \"{}\"",
                    kind.as_str()
                )
            });
            let cause = format!(
                "{} cannot be evicted, with a budget of {}{}",
                mebibytes(usage.pinned()),
                mebibytes(budget_bytes),
                largest.unwrap_or_default(),
            );
            for (kind, _) in kinds {
                conditions::raise_for(REFUSALS_LAST, kind, "", &cause);
            }
        }
    }
}

fn mebibytes(bytes: usize) -> String {
    format!("{:.1} MiB", bytes as f64 / 1_048_576.0)
}
