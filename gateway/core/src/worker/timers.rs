//! Timers of a worker: those of sessions, and the limits on how long data, a subscription or a
//! close may wait. Each client has one entry in the wheel, for its earliest timer.

use std::io;
use std::time::Duration;

use proto::outcome::{Operation, Outcome};
use proto::time::Timestamp;

use super::client::Stage;
use super::clients::Clients;
use crate::hub::Hub;
use crate::protocol::{Close, CloseReason, Transport};
use crate::wheel::{Second, Wheel};
use crate::workers::ConnectionIndex;

/// How long a client may take to read the reason for its end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a subscription may wait for the channel's owner. Clients do not repeat a
/// subscription that is not acknowledged, but they reconnect.
const PENDING_TIMEOUT: Duration = Duration::from_secs(15);

/// How often the age of waiting data is measured.
const SLOW_CHECK: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct Timers {
    wheel: Wheel,
}

impl Timers {
    pub(super) fn new(now: Timestamp) -> Self {
        Self {
            wheel: Wheel::new(now),
        }
    }

    /// Checks at most `most` clients. Returns whether more may be due.
    pub(super) fn tick<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        hub: &Hub,
        most: usize,
    ) -> bool {
        for _ in 0..most {
            let Some((index, second)) = self.wheel.due(clients.now) else {
                return false;
            };
            let index = ConnectionIndex(index);
            if let Some(client) = clients
                .get_mut(index)
                .filter(|client| client.due_at == second)
            {
                client.due_at = Second::NEVER;
                check(clients, hub, index);
                clients.recount(index);
                self.schedule(clients, index);
            }
        }
        true
    }

    /// Plans the next check of a client, unless an earlier one is planned.
    pub(super) fn schedule<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
    ) {
        let Some(client) = clients.get(index) else {
            return;
        };
        let until = |since: Timestamp, timeout: Duration| (since + timeout).since(clients.now);
        let after = match &client.stage {
            Stage::Closing { since } => Some(until(*since, CLOSE_TIMEOUT)),
            Stage::Open(open) => {
                let is_waiting = !client.output.is_withheld() && !client.output.outbox.is_empty();
                let goes_on_at = open
                    .account
                    .as_ref()
                    .and_then(|account| account.due(clients.now));
                let timers = [
                    clients.session_due(index),
                    open.pending_since
                        .map(|since| until(since, PENDING_TIMEOUT)),
                    is_waiting.then_some(SLOW_CHECK),
                    goes_on_at.map(|at| at.since(clients.now)),
                ];
                timers.into_iter().flatten().min()
            }
        };
        self.plan(clients, index, after);
    }

    /// The session of a client may have started a timer.
    pub(super) fn schedule_session<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
    ) {
        let after = clients.session_due(index);
        self.plan(clients, index, after);
    }

    fn plan<S: io::Write>(
        &mut self,
        clients: &mut Clients<S>,
        index: ConnectionIndex,
        after: Option<Duration>,
    ) {
        let now = clients.now;
        if let (Some(client), Some(after)) = (clients.get_mut(index), after)
            && self.wheel.is_before(now, after, client.due_at)
        {
            client.due_at = self.wheel.put(now, after, index.0);
        }
    }
}

fn check<S: io::Write>(clients: &mut Clients<S>, hub: &Hub, index: ConnectionIndex) {
    let (now, age_max) = (clients.now, clients.config.outbox_age_max);
    let Some(client) = clients.get_mut(index) else {
        return;
    };
    client.output.outbox.shrink();
    if let Stage::Closing { since } = client.stage {
        if now.since(since) >= CLOSE_TIMEOUT {
            clients.lose(index);
        }
        return;
    }
    if !client.output.is_withheld() {
        let age = client.output.outbox.mark(now);
        if age >= age_max {
            let message = format!("reading too slowly: data waited for {} s", age.as_secs());
            return clients.cut_off(hub, index, message);
        }
    }
    // A client whose input waits is not silent.
    if let Some(open) = clients.open_mut(index)
        && open
            .account
            .as_ref()
            .is_some_and(|account| account.has_held())
    {
        open.connection.heard(now);
    }
    clients.check_deadlines(index);
    clients.call(hub, index, |session, context| session.tick(context));
    check_pending(clients, hub, index);
}

/// Disconnects a WebSocket whose subscription has waited too long. A stream goes on waiting, and has a
/// failed outcome each time.
fn check_pending<S: io::Write>(clients: &mut Clients<S>, hub: &Hub, index: ConnectionIndex) {
    let now = clients.now;
    let Some(open) = clients.open_mut(index) else {
        return;
    };
    open.pending_since = open.pending_since.filter(|_| hub.is_pending(index));
    if open
        .pending_since
        .is_some_and(|since| now.since(since) >= PENDING_TIMEOUT)
    {
        open.pending_since = Some(now);
        let is_stream = open.session.profile().transport == Transport::Stream;
        clients.conclude(
            index,
            Operation::Subscribe,
            Outcome::of_status(504, CloseReason::Unacknowledged.label()),
        );
        if is_stream {
            return;
        }
        let seconds = PENDING_TIMEOUT.as_secs();
        let message = format!(
            "a subscription was not acknowledged within {seconds} s, because the owner of the channel cannot be reached; connect again"
        );
        clients.close(index, &Close::new(CloseReason::Unacknowledged, message));
    }
}
