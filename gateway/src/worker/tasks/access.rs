//! Questions of operators to a worker. They run as tasks on its thread, so no other thread waits for
//! a busy worker, and they do not queue behind its publications.

use std::ops::Range;
use std::sync::{Arc, Weak};

use proto::console::{Connection, Subject};
use proto::time::{Timestamp, UnixTime};

use super::Worker;
use crate::core::worker::Selection;

/// Does not keep the worker alive.
#[derive(Debug, Clone)]
pub(crate) struct Access(Weak<Worker>);

impl Access {
    pub(in crate::worker) fn to(worker: &Arc<Worker>) -> Self {
        Self(Arc::downgrade(worker))
    }

    /// The result of [`inspect`](crate::core::worker::Worker::inspect). `None`: the worker has ended.
    pub(crate) async fn inspect(
        &self,
        selection: Selection,
        places: Range<u32>,
    ) -> Option<Option<Vec<Connection>>> {
        self.run(move |worker| {
            let core = &mut worker.state().core;
            let now = UnixTime::now().millis();
            core.advance(Timestamp::now());
            let mut found = core.inspect(&selection, places)?;
            for connection in &mut found {
                connection.opened_at = now.saturating_sub(connection.age_ms);
            }
            Some(found)
        })
        .await
    }

    pub(crate) async fn disconnect(&self, subject: Subject) -> Option<usize> {
        self.run(move |worker| {
            let closed = worker.call(|state| {
                state
                    .core
                    .disconnect(Timestamp::now(), &subject, &mut state.effects)
            });
            worker.send_to_mesh();
            worker.flush();
            closed
        })
        .await
    }

    pub(crate) async fn update_traces(&self) {
        self.run(|worker| worker.update_traces()).await;
    }

    async fn run<T: Send + 'static>(
        &self,
        task: impl FnOnce(&Arc<Worker>) -> T + Send + 'static,
    ) -> Option<T> {
        let worker = self.0.upgrade()?;
        let runtime = worker.runtime.clone();
        runtime.spawn(async move { task(&worker) }).await.ok()
    }
}

impl Worker {
    pub(super) fn update_traces(&self) {
        let subjects = self.metrics.recorder.traces.subjects();
        self.state().core.set_traces(subjects);
    }
}
