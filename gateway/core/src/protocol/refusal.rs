//! The one call by which a session refuses a request. It reaches the client, the console, metrics and
//! status together, so no protocol can leave one out.

use std::sync::Arc;

use bytes::Bytes;
use proto::outcome::{Operation, Outcome};

use super::{Action, Context};
use crate::limits::Limiter;

/// A request that is not performed.
#[derive(Debug, Clone, PartialEq)]
pub struct RefusedRequest {
    /// What the client has asked for.
    pub operation: Operation,
    /// Who is at fault, and the label.
    pub outcome: Outcome,
    /// The reason for people.
    pub message: String,
    /// The name as the client wrote it.
    pub channel: Option<String>,
    /// The user of its token, if that has only expired.
    pub user: Option<Arc<str>>,
    /// Why its signature or token is not valid, as a label of metrics.
    pub bad_credential: Option<&'static str>,
    /// The limit that it exceeds.
    pub limiter: Option<Limiter>,
    /// Whether it is a publish that has reached the shell, which has counted it.
    pub is_counted: bool,
}

impl RefusedRequest {
    /// A refusal that concerns no channel, credential or limit.
    pub fn new(operation: Operation, outcome: Outcome, message: impl Into<String>) -> Self {
        Self {
            operation,
            outcome,
            message: message.into(),
            channel: None,
            user: None,
            bad_credential: None,
            limiter: None,
            is_counted: false,
        }
    }
}

impl Context<'_> {
    /// Refuses a request. `reply` is empty if the client gets a close code instead.
    pub fn refuse(&mut self, refused: RefusedRequest, reply: Bytes) {
        self.act(Action::Refuse(Box::new(refused)));
        if !reply.is_empty() {
            self.send(reply);
        }
    }
}
