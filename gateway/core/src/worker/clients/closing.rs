//! The end of a connection. Its session ends first; its socket stays until the client has read the
//! reason.

use std::io;
use std::sync::Arc;

use proto::console::{Event, TOKEN_NOT_RENEWED};
use proto::outcome::{Operation, Outcome};

use super::memory::Size;
use super::{Clients, Departure, Task, Turns};
use crate::connection::Connection;
use crate::hub::Hub;
use crate::limits::Limiter;
use crate::protocol::{Close, CloseReason, Farewell};
use crate::worker::account::Account;
use crate::worker::client::{OpenClient, Stage};
use crate::worker::{Count, Effect};
use crate::workers::ConnectionIndex;

/// Labels of metrics for ends that have no [`CloseReason`].
pub(in crate::worker) const CLIENT_CLOSED: &str = "client_closed";
const CLIENT_GONE: &str = "client_gone";
pub(in crate::worker) const SHUTDOWN: &str = "shutdown";
const PANIC: &str = "panic";

/// Most channels of a slow client that the log names.
const LOGGED_CHANNELS: usize = 8;

impl<S: io::Write> Clients<S> {
    /// Sends the reason for the end to a client, and nothing after it.
    pub(in crate::worker) fn close(&mut self, index: ConnectionIndex, close: &Close) {
        if close.reason == CloseReason::TooLarge {
            self.count(Count::Limited(Limiter::MessageSize));
        }
        self.close_as(index, close, close.reason.label());
    }

    /// Disconnects a client that reads too slowly, and drops what waits for it.
    pub(in crate::worker) fn cut_off(
        &mut self,
        hub: &Hub,
        index: ConnectionIndex,
        message: String,
    ) {
        if self.get(index).is_none() {
            return;
        }
        self.close_at_once(index, &Close::new(CloseReason::OverCapacity, message));
        self.count(Count::CutOff);
        let channels = hub.channels_of(index).take(LOGGED_CHANNELS);
        let channels = channels.map(|(key, _)| key.clone()).collect();
        self.effects.push(Effect::TooSlow(index, channels));
    }

    /// Sends the reason for the end in place of what waits for a client.
    pub(super) fn close_at_once(&mut self, index: ConnectionIndex, close: &Close) {
        // First, so that the record knows what has waited.
        let waiting = self.get(index).map(|it| it.output.outbox.publications());
        self.observer.dropping = waiting.unwrap_or_default() as u64;
        let farewell = self.end_with(index, close, close.reason.label());
        self.observer.dropping = 0;
        if let Some(client) = self.get_mut(index) {
            client.output.drop_unsent();
            client.output.outbox.shrink();
        }
        if let Some(farewell) = farewell {
            self.send_farewell(index, farewell);
        }
        self.count_waiting(index);
    }

    /// The server is shutting down: disconnects this many clients, which should reconnect.
    pub(in crate::worker) fn send_away(&mut self, count: usize, reason: CloseReason) {
        let close = Close::new(reason, "the server is shutting down; connect again");
        for index in self.staying().take(count).collect::<Vec<_>>() {
            self.close_as(index, &close, SHUTDOWN);
        }
    }

    /// Sets the number of workers that share the turns.
    pub(in crate::worker) fn share_turns(&mut self, workers: usize) {
        self.turns = Turns::among(workers);
    }

    /// Disconnects a client when its turn has come.
    pub(in crate::worker) fn close_in_turn(&mut self, index: ConnectionIndex, close: Close) {
        if let Some(id) = self.connection(index).map(Connection::id) {
            self.turns.push(index, id, close);
        }
    }

    /// Disconnects the clients whose turn has come.
    pub(in crate::worker) fn close_turns(&mut self) {
        while let Some((index, close)) = self.turns.next(self.now, |index, id| {
            let open = self
                .table
                .get(index.0 as usize)
                .and_then(|client| client.open());
            open.is_some_and(|open| open.connection.id() == id)
        }) {
            self.close(index, &close);
        }
    }

    /// The client has answered the server's close frame, or has sent its own.
    pub(in crate::worker) fn finish_handshake(&mut self, index: ConnectionIndex) {
        if self.end_session(index, CLIENT_CLOSED, "") {
            // The answer is in the outbox. The connection ends when it is written.
            self.mark_dirty(index);
        } else {
            self.remove(index, CLIENT_CLOSED);
        }
    }

    /// The connection is lost.
    pub(in crate::worker) fn lose(&mut self, index: ConnectionIndex) {
        self.remove(index, CLIENT_GONE);
    }

    /// Drops a connection without a word, because its session cannot be trusted to write one. Clients
    /// of all protocols then connect again.
    pub(in crate::worker) fn close_after_panic(&mut self, index: ConnectionIndex) {
        self.remove(index, PANIC);
    }

    /// Closes the connections whose sessions have panicked in a query. Returns whether there were any.
    pub(in crate::worker) fn close_panicked(&mut self) -> bool {
        if !self.panics.has_news() {
            return false;
        }
        let open = self.iter_open();
        let panicked = open.filter(|(_, client)| {
            client
                .open()
                .is_some_and(|open| open.session.has_panicked())
        });
        let panicked: Vec<_> = panicked.map(|(index, _)| index).collect();
        for index in &panicked {
            self.close_after_panic(*index);
        }
        !panicked.is_empty()
    }

    /// Removes a client and drops its socket.
    pub(in crate::worker) fn remove(&mut self, index: ConnectionIndex, label: &'static str) {
        self.end_session(index, label, "");
        if let Some(mut client) = self.table.try_remove(index.0 as usize) {
            self.budget.recount(&mut client.counted, 0);
            self.sizes.set(index, Size::default());
        }
        assert!(
            !self.table.is_empty() || self.budget.waiting() == 0,
            "no bytes wait without a client"
        );
    }

    pub(super) fn send_farewell(&mut self, index: ConnectionIndex, farewell: Farewell) {
        let is_complete = matches!(farewell, Farewell::Stream(_));
        let last = match farewell {
            Farewell::Stream(last) | Farewell::BrokenStream(last) => last,
            Farewell::WebSocket { last, close } => {
                let mut output = last.to_vec();
                if let Some(websocket) = self
                    .get_mut(index)
                    .and_then(|client| client.websocket.as_mut())
                {
                    let close = close
                        .as_ref()
                        .map(|(code, reason)| (*code, reason.as_str()));
                    websocket.close(close, &mut output);
                }
                output.into()
            }
        };
        self.send(index, last);
        if let Some(client) = self.get_mut(index).filter(|_| is_complete) {
            client.output.complete();
        }
        self.mark_dirty(index);
    }

    fn close_as(&mut self, index: ConnectionIndex, close: &Close, label: &'static str) {
        if let Some(farewell) = self.end_with(index, close, label) {
            self.send_farewell(index, farewell);
        }
    }

    /// Ends a session, and returns its last bytes.
    fn end_with(
        &mut self,
        index: ConnectionIndex,
        close: &Close,
        label: &'static str,
    ) -> Option<Farewell> {
        let farewell = self.open_mut(index)?.session.farewell(close);
        self.end_session(index, label, &close.message);
        Some(farewell)
    }

    /// The only way from open to closing. Returns whether the client was open.
    fn end_session(&mut self, index: ConnectionIndex, label: &'static str, message: &str) -> bool {
        let since = self.now;
        if is_refusal(label) {
            // It counts only if the handshake is not complete.
            self.conclude(index, Operation::Connect, Outcome::of_status(400, label));
        }
        let account = self
            .open_mut(index)
            .and_then(|open| open.account.as_deref());
        if account.is_some_and(Account::has_unperformed) {
            let why = "the connection has ended while commands waited for their turn or for a proxy; they are dropped";
            self.observe(
                index,
                Event::refusal(Operation::Request, "ended_while_waiting", why),
            );
        }
        let was_accepted = self.observer.is_accepted(index);
        if let Some(client) = self.get(index).filter(|it| it.output.is_suspended()) {
            self.observer.dropping = client.output.outbox.publications() as u64;
        }
        // A library closes its connection itself if the backend refuses a new token.
        let lacks_token = matches!(label, CLIENT_CLOSED | CLIENT_GONE)
            && (self.open_mut(index)).is_some_and(|open| open.session.awaits_token(since));
        let message = if lacks_token {
            TOKEN_NOT_RENEWED
        } else {
            message
        };
        let ending = self.observe_end(index, label, message);
        self.observer.dropping = 0;
        let (Some(ending), Some(client)) = (ending, self.get_mut(index)) else {
            return false;
        };
        if client.output.set_suspended(false) {
            client.output.drop_unsent();
        }
        let (transport, is_plain) = (client.transport(), client.is_plain);
        let Stage::Open(OpenClient {
            connection,
            session,
            account,
            ..
        }) = std::mem::replace(&mut client.stage, Stage::Closing { since })
        else {
            unreachable!("the client is open");
        };
        if account.as_deref().is_some_and(Account::has_requests) {
            self.effects.push(Effect::Abandon(index));
        }
        // The socket is read again, for the end of the handshake.
        if account.is_some_and(|account| account.is_paused) {
            self.effects.push(Effect::Resume(index));
        }
        self.end_user(index, connection.app());
        let (reports, has_panicked) = session.end();
        self.effects.extend(reports.into_iter().map(Effect::Report));
        if has_panicked || label == PANIC {
            self.count(Count::Panicked);
        }
        let app = Arc::clone(connection.app());
        self.count(Count::Disconnected {
            app: app.id.clone(),
            transport,
            reason: label,
            lasted: since.since(connection.opened_at()),
            is_plain,
            was_accepted,
        });
        self.queue(
            index,
            Task::Depart(Departure {
                connection: connection.id(),
                app,
                reason: label,
                ending,
            }),
        );
        self.queue(index, Task::Schedule);
        true
    }
}

/// Whether an end is the server's decision against a client. It is not if the client leaves, is silent or
/// speaks another protocol, nor if it is sent to another gateway.
fn is_refusal(label: &str) -> bool {
    use CloseReason::{
        InvalidText, PongMissing, ProtocolError, Rebalanced, Restarting, Unauthenticated,
        Unsupported,
    };
    let others = [
        Unauthenticated,
        PongMissing,
        ProtocolError,
        InvalidText,
        Unsupported,
        Rebalanced,
        Restarting,
    ];
    ![CLIENT_CLOSED, CLIENT_GONE, SHUTDOWN].contains(&label)
        && others.iter().all(|reason| reason.label() != label)
}
