//! What operators do to a running worker.

use std::time::Duration;

use gateway_core::drain::Pace;
use proto::app::{App, Apps};
use proto::time::Timestamp;

use super::Worker;
use crate::client;
use crate::coverage::Case;
use crate::gateway::WORKERS;
use crate::trace::{Fact, Trace};

/// An action of an operator.
#[derive(Debug, Clone, Copy)]
pub enum Operation {
    /// All clients are disconnected within this time. `None`: the gateway keeps running after all.
    Drain(Option<Duration>),
    /// The app begins or ceases to count subscribers.
    ChangeApp { counts: bool },
}

impl Worker {
    pub(super) fn operate(&mut self, now: Timestamp, trace: &mut Trace) {
        for operation in std::mem::take(&mut self.operations) {
            match operation {
                Operation::Drain(Some(window)) => {
                    let per_s = u32::MAX;
                    self.core
                        .begin_to_leave(now, Pace { window, per_s }, WORKERS);
                    self.is_leaving = true;
                }
                Operation::Drain(None) => self.is_leaving = false,
                Operation::ChangeApp { counts } => self.change_app(now, counts, trace),
            }
        }
        if self.is_leaving && !self.core.leave_on(now, &mut self.effects) {
            trace.add(Fact::Reached(Case::GatewayDrained));
        }
    }

    /// Clients with and without tokens have different settings under one key, so each is checked by itself.
    fn change_app(&mut self, now: Timestamp, counts: bool, trace: &mut Trace) {
        if counts && !self.app.subscription_count && !self.clients.is_empty() {
            trace.add(Fact::Reached(Case::AppBeganToCount));
        }
        let listed_max = self.app.bounds.listed_max;
        self.app = super::with_list(client::app(counts), listed_max);
        self.protected_app = super::with_list(client::protected_app(counts), listed_max);
        for client in &self.clients {
            let app = match client.has_token {
                true => &self.protected_app,
                false => &self.app,
            };
            let apps = Apps::new([App::clone(app)]);
            (self.core).check_app(now, client.index, &apps, &mut self.effects);
        }
    }
}
