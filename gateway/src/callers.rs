//! Shell: callers with equal questions, which share one answer.
//!
//! One question is on its way, and those that arrive meanwhile wait for the next. So no answer is older
//! than its request.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::Hash;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;

/// The pause between equal questions of a crowd. It costs the owner 20 answers per second and gateway.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);

pub(crate) type Caller<A> = oneshot::Sender<A>;

/// The callers that wait for the next question. A question has an entry while a task asks it.
#[derive(Debug)]
pub(crate) struct Callers<Q, A>(Mutex<HashMap<Q, Vec<Caller<A>>>>);

impl<Q, A> Default for Callers<Q, A> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<Q: Eq + Hash, A> Callers<Q, A> {
    /// Returns whether the question needs a task.
    pub(crate) fn insert(&self, question: Q, caller: Caller<A>) -> bool {
        let mut all = self.lock();
        let entry = all.entry(question);
        let is_new = matches!(entry, Entry::Vacant(_));
        entry.or_default().push(caller);
        is_new
    }

    /// `None`: nobody waits, and the task must end.
    pub(crate) fn take(&self, question: &Q) -> Option<Vec<Caller<A>>> {
        let mut all = self.lock();
        let waiting = std::mem::take(all.get_mut(question)?);
        if waiting.is_empty() {
            all.remove(question);
            return None;
        }
        Some(waiting)
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Q, Vec<Caller<A>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns when no caller waits any more.
pub(crate) async fn all_left<A>(callers: &mut [Caller<A>]) {
    for caller in callers {
        caller.closed().await;
    }
}
