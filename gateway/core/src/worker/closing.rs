//! The end of a connection.

use std::io;

use proto::time::Timestamp;

use super::channels::index;
use super::client::Wire;
use super::{Count, Effect, Worker};
use crate::hub::ConnectionIndex;
use crate::protocol::mastodon::session::close_frame;
use crate::protocol::{Close, CloseCode, Frame};
use crate::websocket::text_frame;

/// Reasons for the end of a connection, as metrics name them.
pub(super) const CLIENT_CLOSED: &str = "client_closed";
pub(super) const CLIENT_GONE: &str = "client_gone";
pub(super) const MOVED: &str = CloseCode::Rebalanced.reason();
pub(super) const SHUTDOWN: &str = "shutdown";
pub(super) const TOKEN_EXPIRED: &str = "token_expired";

impl<S: io::Write> Worker<S> {
    /// Sets the time for inputs that have none.
    pub fn advance(&mut self, now: Timestamp) {
        self.now = now;
    }

    /// A client has closed its connection, or the connection is lost.
    pub fn lost(&mut self, client: ConnectionIndex, effects: &mut Vec<Effect>) {
        self.forget(client.0 as usize, CLIENT_GONE);
        effects.append(&mut self.effects);
    }

    /// Input of this client has made the worker panic.
    pub fn panicked(&mut self, client: ConnectionIndex, effects: &mut Vec<Effect>) {
        self.forget(client.0 as usize, "panic");
        effects.append(&mut self.effects);
    }

    /// Ends a connection for a reason that the client receives.
    pub(super) fn refuse(&mut self, client: usize, close: Close) {
        let reason = close.code.reason();
        self.end(client, close, reason);
    }

    /// Sends the reason for the end to a client, and nothing after it. The connection stays
    /// open for a while, so that the client can read it.
    pub(super) fn end(&mut self, client: usize, close: Close, reason: &'static str) {
        let now = self.now;
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        if it.closing_since.is_some() {
            return;
        }
        let mut output = Vec::new();
        if let Some(reader) = &it.reader {
            match &mut it.wire {
                Wire::WebSocket(it) if it.has_invalid_text => {
                    it.close_with(Some((1007, "")), &mut output)
                }
                Wire::WebSocket(it) => it.close_with(close_frame(&close), &mut output),
                Wire::EventStream(_) if close.code == CloseCode::Terminated => {
                    output.extend(reader.session.format.encode(""))
                }
                // Without the last chunk, as from Mastodon: some clients reconnect only after an error.
                Wire::EventStream(_) => {}
            }
        } else if let Wire::WebSocket(websocket) = &mut it.wire {
            let code = Some(close.code.number());
            let error = Frame::Error {
                code,
                message: close.message.clone(),
            };
            output.extend_from_slice(&text_frame(&it.protocol.encode(&error)));
            websocket.close(&close, &mut output);
        }
        it.closing_since = Some(now);
        self.schedule(client);
        self.leave(client, reason);
        if !output.is_empty() {
            self.put(client, output.into());
        }
        self.mark_dirty(client);
    }

    /// The client has answered the server's close frame, or has sent its own.
    pub(super) fn answered_close(&mut self, client: usize) {
        let now = self.now;
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        if it.closing_since.is_some() {
            self.forget(client, CLIENT_CLOSED);
        } else {
            // The answer is in the outbox. The connection ends when it is written.
            it.closing_since = Some(now);
            self.schedule(client);
            self.leave(client, CLIENT_CLOSED);
            self.mark_dirty(client);
        }
    }

    /// All is written. Removes a client that is being closed, unless its answer to the close
    /// frame is still expected.
    pub(super) fn finish_if_closed(&mut self, client: usize) {
        let Some(it) = self.clients.get(client) else {
            return;
        };
        if it.closing_since.is_none() {
            return;
        }
        match &it.wire {
            Wire::WebSocket(websocket) if websocket.awaits_close() => {}
            _ => self.forget(client, CLIENT_CLOSED),
        }
    }

    /// Ends the subscriptions and the session of a client.
    fn leave(&mut self, client: usize, reason: &'static str) {
        self.exit_all(client, reason == MOVED);
        self.close_reader(client);
        self.recount_channels_of(client);
        let before = self.hub.subscriptions();
        for unfollowed in self.hub.remove(index(client)) {
            self.unfollow(Some(unfollowed));
        }
        let lost = before - self.hub.subscriptions();
        if lost > 0 {
            self.count(Count::LostSubscriptions(lost));
        }
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        let lasted = self.now.since(it.opened_at);
        let (transport, is_plain) = (it.transport(), it.is_plain);
        if let Some(session) = it.session.take() {
            self.count(Count::Disconnected {
                app: session.connection.app().id.clone(),
                transport,
                reason,
                lasted,
                is_plain,
            });
        }
    }

    /// Removes a client and drops its socket.
    pub(super) fn forget(&mut self, client: usize, reason: &'static str) {
        if self.clients.contains(client) {
            self.leave(client, reason);
            let mut it = self.clients.remove(client);
            self.budget.recount(&mut it.counted, 0);
        }
    }

    /// The server is shutting down: disconnects this many clients, which should reconnect.
    pub(super) fn send_away(&mut self, count: usize, code: CloseCode) {
        let clients: Vec<usize> = self.staying().take(count).collect();
        for client in clients {
            let message = "the server is shutting down; connect again".to_owned();
            self.end(client, Close { code, message }, SHUTDOWN);
        }
    }

    /// Clients that are not being closed yet.
    pub(super) fn staying(&self) -> impl Iterator<Item = usize> {
        let staying = self.clients.iter();
        let staying = staying.filter(|(_, it)| it.closing_since.is_none());
        staying.map(|(client, _)| client)
    }
}
