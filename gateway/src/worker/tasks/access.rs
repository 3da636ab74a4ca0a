//! Questions of operators and of the budget to a worker. They run as tasks on its thread, so no other thread waits for
//! a busy worker, and they do not queue behind its publications.

use std::ops::Range;
use std::sync::{Arc, Weak};

use proto::console::{Connection, Subject};
use proto::id::ConnectionId;
use proto::time::{Timestamp, UnixTime};

use super::Worker;
use crate::core::memory::Holder;
use crate::core::worker::{Selection, Subscribers};
use crate::core::workers::ConnectionIndex;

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
            core.advance(Timestamp::now());
            core.inspect(&selection, places).map(dated)
        })
        .await
    }

    /// The results of [`subscribers`](crate::core::worker::Worker::subscribers).
    pub(crate) async fn subscribers(
        &self,
        wanted: Vec<Subscribers>,
    ) -> Option<Vec<(Vec<Connection>, usize)>> {
        self.run(move |worker| {
            let core = &mut worker.state().core;
            core.advance(Timestamp::now());
            let found = wanted.iter().map(|wanted| core.subscribers(wanted));
            found
                .map(|(listed, further)| (dated(listed), further))
                .collect()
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

    /// The result of [`largest`](crate::core::worker::Worker::largest), after closed clients are dropped.
    pub(crate) async fn largest(
        &self,
        excess: usize,
    ) -> Vec<Holder<(ConnectionIndex, ConnectionId)>> {
        let largest = self.run(move |worker| {
            worker.call(|state| {
                state.core.drop_closed(Timestamp::now(), &mut state.effects);
                state.core.largest(excess)
            })
        });
        largest.await.unwrap_or_default()
    }

    pub(crate) async fn close_for_memory(
        &self,
        chosen: Vec<Holder<(ConnectionIndex, ConnectionId)>>,
    ) {
        self.run(move |worker| {
            worker.call(|state| {
                let now = Timestamp::now();
                for holder in chosen {
                    state.core.close_for_memory(now, holder, &mut state.effects);
                }
            });
            worker.send_to_mesh();
            worker.flush();
        })
        .await;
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

fn dated(mut connections: Vec<Connection>) -> Vec<Connection> {
    let (now, wall) = (Timestamp::now(), UnixTime::now());
    for connection in &mut connections {
        connection.date(now, wall);
    }
    connections
}

impl Worker {
    pub(super) fn update_traces(&self) {
        let subjects = self.metrics.recorder.traces.subjects();
        self.state().core.set_traces(subjects);
    }
}
