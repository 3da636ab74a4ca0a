//! Shell: the callers that wait for answers of the edge, by ticket.

use std::collections::{BTreeMap, HashMap};

use proto::console::Event;
use proto::error::ErrorCode;
use proto::inspection::Answer;
use proto::message::QueryAnswer;
use proto::outcome::Outcome;

use super::handle::{Backend, Caller, Results};
use crate::core::uplink::{Accepted, Ticket};
use crate::core::worker::{self, Publisher};
use crate::metrics::Metrics;
use crate::worker::Mailbox;

/// Each caller stays until its answer, which the edge gives by a deadline. A caller that no longer
/// waits is not an error.
#[derive(Default)]
pub(super) struct Callers {
    waiting: HashMap<Ticket, Caller>,
    /// By their first ticket.
    requests: BTreeMap<Ticket, Request>,
    /// The publishes that have begun during a trace.
    traced: HashMap<Ticket, Box<Event>>,
}

/// The results that a backend waits for.
struct Request {
    backend: Backend,
    results: Results,
    unanswered: usize,
}

impl Callers {
    pub(super) fn insert(&mut self, ticket: Ticket, caller: Caller) {
        let earlier = self.waiting.insert(ticket, caller);
        assert!(earlier.is_none(), "a ticket is issued once");
    }

    /// The backend waits for this many tickets, from `first` on.
    pub(super) fn insert_request(&mut self, first: Ticket, count: usize, backend: Backend) {
        let results = vec![Err(ErrorCode::UnknownOutcome); count];
        self.requests.insert(
            first,
            Request {
                backend,
                results,
                unanswered: count,
            },
        );
    }

    pub(super) fn trace(&mut self, ticket: Ticket, event: Event) {
        self.traced.insert(ticket, Box::new(event));
    }

    pub(super) fn answer_publish(
        &mut self,
        ticket: Ticket,
        result: Result<Accepted, ErrorCode>,
        metrics: &Metrics,
        workers: &[Mailbox],
    ) {
        if !self.traced.is_empty()
            && let Some(mut event) = self.traced.remove(&ticket)
        {
            event.position = result.ok().map(|accepted| accepted.position);
            event.reason = result.err().map(|code| code.as_str().into());
            metrics.recorder.observe(event);
        }
        if let Some((&first, request)) = self.requests.range_mut(..=ticket).next_back()
            && let Some(place) = request.results.get_mut((ticket.0 - first.0) as usize)
        {
            *place = result;
            request.unanswered -= 1;
            if request.unanswered == 0
                && let Some(request) = self.requests.remove(&first)
            {
                if let Some(count) = request.backend.count {
                    let failures = request.results.iter().filter_map(|result| result.err());
                    count.note(
                        failures
                            .map(Outcome::from)
                            .min()
                            .unwrap_or(Outcome::ACCEPTED),
                    );
                }
                let _ = request.backend.answer.send(request.results);
            }
        } else if let Some(Caller::Client { publisher, app, .. }) = self.waiting.remove(&ticket) {
            let outcome = result.map_or_else(Outcome::from, |_| Outcome::ACCEPTED);
            metrics.conclude_publish(&app, &publisher, outcome);
            if let Err(code) = result {
                reject(publisher, code, workers);
            }
        }
    }

    pub(super) fn answer_query(&mut self, ticket: Ticket, result: Result<QueryAnswer, ErrorCode>) {
        if let Some(Caller::Query(answer)) = self.waiting.remove(&ticket) {
            let _ = answer.send(result);
        }
    }

    pub(super) fn answer_inspector(&mut self, ticket: Ticket, answer: Answer) {
        if let Some(Caller::Inspector(inspector)) = self.waiting.remove(&ticket) {
            let _ = inspector.send(answer);
        }
    }
}

/// Informs a client that its event was not published.
fn reject(publisher: Publisher, code: ErrorCode, workers: &[Mailbox]) {
    tracing::debug!(connection = %publisher.connection, event = %publisher.event.as_deref().unwrap_or_default(), code = code.as_str(), "an event of a client was not published");
    if let Some(worker) = workers.get(usize::from(publisher.worker.0)) {
        worker.offer(worker::Input::NotPublished(publisher, code));
    }
}
