//! The times at which a connection loses its access, in every protocol: when its token expires, and when it
//! has shown no credential in time. Sessions only warn their clients, and take new tokens.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use proto::outcome::{Operation, Outcome};
use proto::time::Timestamp;

use super::Clients;
use crate::protocol::{Activity, Close, CloseReason, RefusedRequest};
use crate::workers::ConnectionIndex;

const EXPIRED: &str = "a token has expired; connect again with a new one";
const UNAUTHENTICATED: &str = "the client has not signed in, or subscribed to a channel that needs a signature, in time (user_authentication_timeout_s)";

/// When clients must have shown a credential. Few apps ask for that, so other clients have no room for it.
#[derive(Debug, Default)]
pub(super) struct Deadlines(HashMap<ConnectionIndex, Timestamp>);

impl Deadlines {
    /// Returns whether the client had one.
    pub(super) fn remove(&mut self, index: ConnectionIndex) -> bool {
        !self.0.is_empty() && self.0.remove(&index).is_some()
    }
}

impl<S: io::Write> Clients<S> {
    /// A later change of the app's setting spares the client.
    pub(super) fn await_credential(&mut self, index: ConnectionIndex) {
        let app = self.connection(index).map(|it| it.app());
        if let Some(timeout) = app.and_then(|app| app.authentication_timeout) {
            self.deadlines.0.insert(index, self.now + timeout);
        }
    }

    /// A token, a signature or the backend has allowed a subscription of the client.
    pub(in crate::worker) fn set_signed(&mut self, index: ConnectionIndex) {
        self.observer.set_signed(index);
        // Status compares these with the clients that are too late.
        if self.deadlines.remove(index) {
            self.conclude(index, Operation::SignIn, Outcome::ACCEPTED);
        }
    }

    /// The time until the session of a client needs a tick, or until its access ends.
    pub(in crate::worker) fn session_due(&self, index: ConnectionIndex) -> Option<Duration> {
        let client = self.get(index)?;
        let (open, timeout) = (client.open()?, self.config.activity_timeout);
        let activity = Activity::of(&open.connection, &client.output, timeout, self.now);
        let ends = [
            open.session.expires_at(activity.opened_at),
            self.deadlines.0.get(&index).copied(),
        ];
        let ends = ends.into_iter().flatten().map(|at| at.since(self.now));
        Some(ends.fold(open.session.due(&activity), Ord::min))
    }

    /// Closes a connection whose access has ended.
    pub(in crate::worker) fn check_deadlines(&mut self, index: ConnectionIndex) {
        let open = self.get(index).and_then(|client| client.open());
        let end = open.and_then(|open| open.session.expires_at(open.connection.opened_at()));
        if end.is_some_and(|at| at <= self.now) {
            return self.close(index, &Close::new(CloseReason::TokenExpired, EXPIRED));
        }
        let is_due = (self.deadlines.0.get(&index)).is_some_and(|at| *at <= self.now);
        if is_due && self.deadlines.remove(index) && !self.is_signed(index) {
            let reason = CloseReason::Unauthenticated;
            let outcome = Outcome::of_status(401, reason.label());
            let refused = RefusedRequest::new(Operation::SignIn, outcome, UNAUTHENTICATED);
            self.refuse(index, refused);
            self.close(index, &Close::new(reason, UNAUTHENTICATED));
        }
    }
}
