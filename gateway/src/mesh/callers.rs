//! Shell: the callers that wait for answers of the edge, by ticket.

use std::collections::HashMap;
use std::sync::Arc;

use proto::console::Event;
use proto::error::ErrorCode;
use proto::inspection::Answer;
use proto::message::QueryAnswer;
use proto::outcome::{Operation, Outcome};

use super::handle::Caller;
use crate::core::uplink::{Accepted, Ticket};
use crate::core::worker::{self, Publisher};
use crate::metrics::Metrics;
use crate::work::Reservation;
use crate::worker::Mailbox;

/// Each caller stays until its answer, which the edge gives by a deadline. A caller that no longer
/// waits is not an error.
#[derive(Default)]
pub(super) struct Callers {
    /// The reservation counts the bytes of a publish until its answer.
    waiting: HashMap<Ticket, (Caller, Option<Arc<Reservation>>)>,
    /// The publishes that have begun during a trace.
    traced: HashMap<Ticket, Box<Event>>,
}

impl Callers {
    pub(super) fn insert(
        &mut self,
        ticket: Ticket,
        caller: Caller,
        reservation: Option<Arc<Reservation>>,
    ) {
        let earlier = self.waiting.insert(ticket, (caller, reservation));
        assert!(earlier.is_none(), "a ticket is issued once");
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
        match self.take(ticket) {
            Some(Caller::Backend(answer)) => drop(answer.send(result)),
            Some(Caller::Client(publisher, app)) => {
                let outcome = result.map_or_else(Outcome::from, |_| Outcome::ACCEPTED);
                metrics
                    .outcomes
                    .count(Some(&app), Operation::Publish, outcome);
                if let Err(code) = result {
                    reject(publisher, code, workers);
                }
            }
            _ => {}
        }
    }

    pub(super) fn answer_query(&mut self, ticket: Ticket, result: Result<QueryAnswer, ErrorCode>) {
        if let Some(Caller::Query(answer)) = self.take(ticket) {
            let _ = answer.send(result);
        }
    }

    pub(super) fn answer_inspector(&mut self, ticket: Ticket, answer: Answer) {
        if let Some(Caller::Inspector(inspector)) = self.take(ticket) {
            let _ = inspector.send(answer);
        }
    }

    fn take(&mut self, ticket: Ticket) -> Option<Caller> {
        self.waiting.remove(&ticket).map(|(caller, _)| caller)
    }
}

/// Informs a client that its event was not published.
fn reject(publisher: Publisher, code: ErrorCode, workers: &[Mailbox]) {
    tracing::debug!(connection = %publisher.connection, event = %publisher.event.as_deref().unwrap_or_default(), code = code.as_str(), "an event of a client was not published");
    if let Some(worker) = workers.get(usize::from(publisher.worker.0)) {
        worker.offer(worker::Input::NotPublished(publisher, code));
    }
}
