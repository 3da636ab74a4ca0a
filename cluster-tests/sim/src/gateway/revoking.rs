//! What a gateway's shell does for the app that revokes tokens: it performs the calls of the backend,
//! and passes the revocations on.

use std::collections::HashMap;
use std::sync::Arc;

use gateway_core::edge::Input;
use gateway_core::revocations::Revocations;
use gateway_core::token::{self, Purpose};
use gateway_core::uplink::{Action, OwnerRequest, Ticket};
use gateway_core::worker;
use gateway_core::workers::WorkerId;
use proto::content::Content;
use proto::error::ErrorCode;
use proto::format::Format;
use proto::message::CommandKind;
use proto::revocation::{Revocation, RevokeRequest, SECS_MAX};
use proto::time::{Timestamp, UnixTime};

use super::queries::Query;
use super::serving::Serving;
use super::{Gateway, Outgoing, Stage};
use crate::client::visitor::{self, Visit};
use crate::features::Feature;
use crate::mistakes::Mistake;
use crate::trace::{Call, Change, Credential, RevocationFact, Secret, Trace};

/// What the backend and the clients of that app do.
#[derive(Debug, Clone, Copy)]
pub enum RevocableInput {
    /// A client connects to this worker.
    Visit(WorkerId, Visit),
    /// A client of this worker publishes.
    Speak(WorkerId, Secret),
    /// The backend publishes, or a client with this token does over HTTP.
    Publish(Secret, Option<Credential>),
    Call(Call),
}

#[derive(Debug, Default)]
pub(super) struct Revoking {
    /// The revocations that the workers have.
    at_workers: Arc<Revocations>,
    /// The calls whose commands are not answered yet.
    calls: HashMap<Ticket, (Call, Revocation)>,
}

impl Gateway {
    /// Reads the clocks, as the shell does before each tick and each message.
    pub fn look_at_clocks(&mut self, now: Timestamp, wall: UnixTime, out: &mut Outgoing) {
        if let Stage::Serving(serving) = &mut self.stage
            && self.setup.features.has(Feature::Revocation)
        {
            serving.edge.want_revocations(now, true);
            serving.edge.set_clock(now, || wall);
            serving.pass_revocations(out);
        }
    }

    /// Whether it has its map, and does not know that the cluster has format 3.
    pub fn lacks_format_3(&self) -> bool {
        matches!(&self.stage, Stage::Serving(serving) if serving.edge.format() < Format::Three)
    }

    /// Whether it lacks the lease on a shard.
    pub fn has_lapsed(&self) -> bool {
        matches!(&self.stage, Stage::Serving(serving) if serving.edge.revocations().lapsed() > 0)
    }
}

impl Serving {
    /// Returns the order for the edge.
    pub(super) fn submit_revocable(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        input: RevocableInput,
        trace: &mut Trace,
        out: &mut Outgoing,
    ) -> Option<OwnerRequest> {
        let (app, wall) = (visitor::app(), visitor::time(trace.now()));
        let (key, action) = match input {
            RevocableInput::Visit(worker, visit) => {
                self.workers[usize::from(worker.0)].receive_visit(now, visit, trace);
                out.woken.insert(worker);
                return None;
            }
            RevocableInput::Speak(worker, secret) => {
                self.workers[usize::from(worker.0)].speak(now, secret, trace);
                out.woken.insert(worker);
                return None;
            }
            RevocableInput::Publish(secret, credential) => {
                trace.add(RevocationFact::Sent(secret, credential).into());
                if let Some(token) = credential.map(visitor::token) {
                    let grant = token::verify_for(Purpose::App, &app, &|_| None, &token, wall);
                    let grant = grant.expect("the token is valid");
                    self.edge.revocations().admit(&app, &grant, now).ok()?;
                    trace.add(RevocationFact::Performed(secret).into());
                }
                let content = Content::new("say", visitor::data(secret));
                (visitor::channel(), Action::Publish(content))
            }
            RevocableInput::Call(call) => {
                let (issued_before, block_s) = match call.change {
                    Change::Revoke(issued_before) => (issued_before, None),
                    Change::Block => (0, Some(SECS_MAX)),
                    Change::Unblock => (0, Some(0)),
                };
                let request = RevokeRequest {
                    issued_before: Some(issued_before),
                    block_s,
                };
                let change = request.check(&app, wall).expect("the request is valid");
                self.revoking.calls.insert(ticket, (call, change));
                let command = Action::Command(CommandKind::Revoke(change));
                (visitor::channel_of(call.user), command)
            }
        };
        Some(OwnerRequest::unchecked(key, action, wall))
    }

    /// The next message of a client of this worker, for the edge.
    pub(super) fn take_order(&mut self, worker: usize, trace: &mut Trace) -> Option<Input> {
        let mut order = self.workers[worker].orders.pop()?;
        let Action::Publish(content) = order.action() else {
            unreachable!("no client causes {order:?}");
        };
        let (secret, _) =
            visitor::find_secret(content.data.to_text().as_bytes()).expect("a visitor has sent it");
        trace.add(RevocationFact::Performed(secret).into());
        order.accepted_at = visitor::time(trace.now());
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        Some(Input::Publish { ticket, order })
    }

    /// If this is the answer to the command of a call, the query for the revocation state follows.
    pub(super) fn commanded(
        &mut self,
        now: Timestamp,
        ticket: Ticket,
        error: Option<ErrorCode>,
        out: &mut Outgoing,
    ) {
        let Some((call, change)) = self.revoking.calls.remove(&ticket) else {
            return;
        };
        if error.is_some() || self.mistake == Some(Mistake::RevokedAtOnce) {
            out.facts.push(RevocationFact::Answered(call, error).into());
        } else {
            let query = Query::RevocationState(call, change);
            self.queries.planned.push((now, query));
        }
    }

    /// Gives the workers the revocations of the edge, if those have changed.
    pub(super) fn pass_revocations(&mut self, out: &mut Outgoing) {
        let revocations = self.edge.revocations();
        let known = &mut self.revoking.at_workers;
        if !Arc::ptr_eq(known, revocations) {
            *known = Arc::clone(revocations);
            for worker in &mut self.workers {
                worker.push(worker::Input::Revocations(Arc::clone(revocations)));
                out.woken.insert(worker.id);
            }
        }
    }
}

impl Revoking {
    /// Workers begin with the same empty revocations as a new edge.
    pub(super) fn new(revocations: &Arc<Revocations>) -> Self {
        Self {
            at_workers: Arc::clone(revocations),
            ..Self::default()
        }
    }
}
