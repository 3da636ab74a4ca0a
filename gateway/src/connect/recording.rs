//! What operators learn about an attempt to connect.

use std::sync::{Arc, OnceLock};

use axum::http::header::USER_AGENT;
use proto::app::App;
use proto::console::{Event, Operation};

use super::Attempt;
use crate::core::worker::Remote;
use crate::request::parameter;

/// What a protocol has found out before it refuses a client.
#[derive(Debug, Default)]
pub(crate) struct Applicant {
    /// From a token with a valid signature.
    pub(crate) user: OnceLock<Arc<str>>,
    /// The channel that it may not have.
    pub(crate) channel: OnceLock<Arc<str>>,
}

impl Attempt {
    /// Records the refusal that the client receives.
    pub(super) fn record_refusal(&self, app: Option<&App>, reason: &'static str, message: &str) {
        let Applicant { user, channel } = &self.applicant;
        let operation = channel
            .get()
            .map_or(Operation::Connect, |_| Operation::Subscribe);
        self.context.metrics.recorder.observe(Box::new(Event {
            app: app.map(|app| app.id.clone()),
            address: self.context.address(&self.request),
            users: user.get().cloned().into_iter().collect(),
            channel: channel.get().cloned(),
            ..Event::refusal(operation, reason, message)
        }));
    }

    /// Pusher's libraries name themselves in the query. Others have only their `User-Agent`.
    pub(super) fn remote(&self) -> Remote {
        let (uri, agent) = (&self.request.uri, self.request.headers.get(USER_AGENT));
        let library = match parameter(uri, "client") {
            Some(name) => format!("{name} {}", parameter(uri, "version").unwrap_or_default()),
            None => agent
                .and_then(|agent| agent.to_str().ok())
                .unwrap_or_default()
                .into(),
        };
        let address = self.context.address(&self.request);
        Remote { address, library }
    }
}
