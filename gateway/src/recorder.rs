//! Shell: the [record](proto::console::record) and the live traces of a gateway, and the way to the
//! connections of its workers. The record is locked once for a refusal or a close, and never for a
//! delivery.

pub(crate) mod logging;

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use axum::http::request::Parts;
use proto::app::App;
use proto::console::publishes::RecentPublishes;
use proto::console::record::Record;
use proto::console::traces::{Batch, Poll};
use proto::console::{Connection, Event, Kind, Operation, Subject};
use proto::outcome::Outcome;
use proto::time::{Timestamp, UnixTime};
use runtime::traces::SharedTraces;

use crate::context::Context;
use crate::core::broadcast::ORDER;
use crate::core::protocol::RefusedRequest;
use crate::core::uplink::{Action, OwnerRequest};
use crate::core::worker::{Selection, Subscribers};
use crate::problem::Problem;
use crate::worker::Access;

/// Connections that are searched before their worker goes on with its clients.
const SLICE: u32 = 1_024;

/// What a gateway knows about single clients.
#[derive(Debug, Default)]
pub struct Recorder {
    record: Mutex<Record>,
    publishes: Mutex<RecentPublishes>,
    pub(crate) traces: SharedTraces,
    log: logging::RefusalLog,
    /// With the time of their start.
    workers: OnceLock<(UnixTime, Vec<Access>)>,
}

impl Recorder {
    /// Workers wait while this is held.
    pub fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes wait while this is held.
    pub fn publishes(&self) -> MutexGuard<'_, RecentPublishes> {
        self.publishes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Since when it has recorded.
    pub fn started_at(&self) -> UnixTime {
        self.workers.get().map_or_else(UnixTime::now, |(at, _)| *at)
    }

    /// Closes the connections that an operator sees for a subject. Returns their number. `None`: a worker has
    /// ended.
    pub async fn disconnect(&self, subject: &Subject) -> Option<usize> {
        let mut closed = 0;
        for worker in self.workers() {
            closed += worker.disconnect(subject.clone()).await?;
        }
        Some(closed)
    }

    /// The `most` selected connections with the longest queues or the most subscriptions, and the number of further ones.
    /// A search for any connections ends when it has enough. `None`: a worker has ended.
    pub async fn connections(
        &self,
        selection: &Selection,
        most: usize,
    ) -> Option<(Vec<Connection>, usize)> {
        let (mut all, mut left_out) = (Vec::new(), 0);
        for worker in self.workers() {
            for first in (0..).step_by(SLICE as usize) {
                let Some(found) = worker
                    .inspect(selection.clone(), first..first + SLICE)
                    .await?
                else {
                    break;
                };
                all.extend(found);
                all.sort_by_key(|connection| {
                    Reverse(match selection {
                        Selection::Largest(_) => connection.subscriptions(),
                        _ => connection.queued_bytes,
                    })
                });
                left_out += all.len().saturating_sub(most);
                all.truncate(most);
                if matches!(selection, Selection::Any(_)) && all.len() == most {
                    return Some((all, left_out));
                }
            }
        }
        Some((all, left_out))
    }

    /// For each channel some subscribers, and the number of further ones. `None`: a worker has ended.
    pub async fn subscribers(
        &self,
        mut wanted: Vec<Subscribers>,
    ) -> Option<Vec<(Vec<Connection>, usize)>> {
        let mut all = vec![(Vec::new(), 0); wanted.len()];
        for worker in self.workers() {
            let found = worker.subscribers(wanted.clone()).await?;
            for ((sum, wanted), (listed, further)) in all.iter_mut().zip(&mut wanted).zip(found) {
                wanted.most -= listed.len();
                sum.0.extend(listed);
                sum.1 += further;
            }
        }
        Some(all)
    }

    /// Starts or renews a trace. All workers know it when this returns. `None`: there are too many.
    pub async fn poll(&self, poll: &Poll) -> Option<Batch> {
        let batch = self.traces.poll(poll)?;
        for worker in self.workers().filter(|_| batch.is_first) {
            worker.update_traces().await;
        }
        Some(batch)
    }

    pub(crate) fn start(&self, workers: Vec<Access>, logs_refusals: bool) {
        self.log.has_all.store(logs_refusals, Ordering::Relaxed);
        self.workers.get_or_init(|| (UnixTime::now(), workers));
    }

    /// Takes an event that has just happened. It is not [dated](Event::date) yet.
    pub(crate) fn observe(&self, mut event: Box<Event>) {
        let now = Timestamp::now();
        event.date(now, UnixTime::now());
        self.log.offer(&event, now);
        logging::client_event(&event);
        self.traces.offer(&mut event);
        if Record::keeps(event.kind) {
            self.record().insert(event);
        }
    }

    /// Records the channel of a publish, and returns its event, without the result. `None`: nothing is
    /// traced, or the order is no message for clients.
    pub(crate) fn observe_publish(&self, order: &OwnerRequest) -> Option<Event> {
        let content = match order.action() {
            Action::Publish(content) if &*content.event != ORDER => content,
            _ => return None,
        };
        self.publishes().insert(order.key(), order.accepted_at);
        if !self.traces.is_active() {
            return None;
        }
        let addressee = order.key().channel.user().map(Into::into);
        Some(Event {
            connection: content
                .publisher()
                .and_then(|publisher| publisher.connection),
            users: addressee
                .into_iter()
                .chain(content.user().cloned())
                .collect(),
            ..Event::in_channel(Kind::Publication, order.key()).with_content(content)
        })
    }

    fn workers(&self) -> impl Iterator<Item = &Access> {
        self.workers
            .get()
            .map_or(&[][..], |(_, workers)| workers)
            .iter()
    }
}

impl Context {
    /// Records a refusal for the console, metrics and status. No route leaves one of them out.
    pub(crate) fn record_refusal(
        &self,
        app: Option<&App>,
        request: Option<&Parts>,
        refused: RefusedRequest,
    ) {
        let RefusedRequest {
            operation,
            outcome,
            message,
            channel,
            user,
            bad_credential,
            limiter,
            ..
        } = refused;
        let (metrics, app) = (&self.metrics, app.map(|app| &app.id));
        bad_credential
            .into_iter()
            .for_each(|reason| metrics.count_auth_failure(reason));
        limiter
            .into_iter()
            .for_each(|limiter| metrics.count_limited(limiter, 1));
        let caller = crate::request::caller(request, user.as_deref());
        metrics.outcomes.count_of(caller, app, operation, outcome);
        metrics.recorder.observe(Box::new(Event {
            app: app.cloned(),
            address: request.and_then(|request| self.address(request)),
            channel: channel.map(Into::into),
            users: user.into_iter().collect(),
            ..Event::refusal(operation, outcome.reason, &message)
        }));
    }

    /// Records the error that a request gets.
    pub(crate) fn refuse(
        &self,
        operation: Operation,
        app: Option<&App>,
        request: Option<&Parts>,
        problem: &Problem,
    ) {
        self.record_refusal(
            app,
            request,
            RefusedRequest {
                channel: problem
                    .about
                    .as_ref()
                    .and_then(|about| about.channel.clone()),
                user: problem.user(),
                ..RefusedRequest::new(operation, problem.outcome(), &problem.message)
            },
        );
    }

    /// Counts a request that has succeeded.
    pub(crate) fn accept(&self, operation: Operation, app: &App) {
        self.metrics
            .outcomes
            .count(Some(&app.id), operation, Outcome::ACCEPTED);
    }
}
