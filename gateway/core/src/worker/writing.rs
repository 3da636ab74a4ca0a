//! Output to one client, and what happens when the client reads too slowly.

use std::io;

use bytes::Bytes;

use super::channels::index;
use super::client::Write;
use super::closing::CLIENT_GONE;
use super::{Count, Effect, Worker};
use crate::broadcast::Broadcast;
use crate::hub::ConnectionIndex;
use crate::protocol::mastodon::Refusal;
use crate::protocol::{Close, CloseCode, Frame};
use crate::websocket::text_frame;

/// Most channels of a slow client that the log names.
const LOGGED_CHANNELS: usize = 8;

impl<S: io::Write> Worker<S> {
    /// Writes all that has been queued.
    pub fn flush(&mut self, effects: &mut Vec<Effect>) {
        self.send_to_reload();
        while let Some(client) = self.dirty.pop() {
            self.flush_one(client);
        }
        effects.append(&mut self.effects);
    }

    /// The socket of a client takes data again. Returns whether it is still full, so that
    /// the driver must wait again.
    pub fn writable(&mut self, client: ConnectionIndex, effects: &mut Vec<Effect>) -> bool {
        let client = client.0 as usize;
        let Some(it) = self.clients.get_mut(client) else {
            return false;
        };
        let written = it.flush();
        it.is_blocked = written == Write::Blocked;
        match written {
            Write::Blocked => self.count_waiting(client),
            Write::Done => self.has_written_all(client),
            Write::Gone => self.forget(client, CLIENT_GONE),
        }
        effects.append(&mut self.effects);
        written == Write::Blocked
    }

    /// Sends a frame to a WebSocket client.
    pub(super) fn send(&mut self, client: usize, frame: &Frame) {
        if let Some(it) = self.clients.get(client) {
            let text = match (&it.reader, frame) {
                (None, _) => it.protocol.encode(frame),
                (Some(_), Frame::Rejected { .. }) => Refusal::TOO_MANY.message(),
                // Mastodon acknowledges nothing.
                (Some(_), _) => return,
            };
            self.put(client, text_frame(&text));
        }
    }

    /// Sends a broadcast to a WebSocket client, without its position.
    pub(super) fn put_broadcast(&mut self, client: usize, broadcast: &Broadcast) {
        if let Some(it) = self.clients.get(client) {
            let frame = broadcast.frame(it.protocol, false).clone();
            self.put(client, frame);
        }
    }

    /// What waits now does not count as slow reading: the client may take its time.
    pub(super) fn owe(&mut self, client: usize) {
        if let Some(it) = self.clients.get_mut(client) {
            it.outbox.owe();
        }
    }

    /// Queues bytes for one client.
    pub(super) fn put(&mut self, client: usize, bytes: Bytes) {
        if let Some(it) = self.clients.get_mut(client) {
            it.outbox.push(bytes);
            it.written_at = self.now;
            self.mark_dirty(client);
        }
    }

    pub(super) fn mark_dirty(&mut self, client: usize) {
        if let Some(it) = self.clients.get_mut(client)
            && !it.dirty
        {
            it.dirty = true;
            self.dirty.push(client);
        }
    }

    fn flush_one(&mut self, client: usize) {
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        it.dirty = false;
        // The driver waits for room already: a write would fail.
        let written = if it.is_blocked {
            Write::Blocked
        } else {
            it.flush()
        };
        match written {
            Write::Done => self.has_written_all(client),
            Write::Gone => self.forget(client, CLIENT_GONE),
            Write::Blocked => {
                self.check_bound(client);
                self.count_waiting(client);
                self.check_budget();
                self.schedule(client);
                if let Some(it) = self.clients.get_mut(client)
                    && !it.is_blocked
                    && !it.outbox.is_empty()
                {
                    it.is_blocked = true;
                    self.effects.push(Effect::AwaitRoom(index(client)));
                }
            }
        }
    }

    fn has_written_all(&mut self, client: usize) {
        self.count_waiting(client);
        let it = self.clients.get_mut(client);
        if it.is_some_and(|it| std::mem::take(&mut it.is_behind)) {
            for channel in self.hub.catch_up(index(client)) {
                if let Some(channel) = self.hub.key(channel).cloned() {
                    self.ask_to_resume(channel);
                }
            }
        }
        self.finish_if_closed(client);
    }

    /// Updates the budget.
    pub(super) fn count_waiting(&mut self, client: usize) {
        if let Some(it) = self.clients.get_mut(client) {
            let bytes = it.outbox.bytes();
            self.budget.recount(&mut it.counted, bytes);
        }
    }

    /// Disconnects a client for which too much waits.
    fn check_bound(&mut self, client: usize) {
        let max = self.config.outbox_bytes_max;
        let Some(it) = self.clients.get(client) else {
            return;
        };
        let waiting = it.outbox.excess();
        if waiting > max && it.closing_since.is_none() {
            let message = format!("reading too slowly: {waiting} bytes were waiting, {max} may");
            self.cut_off(client, message);
        }
    }

    /// If too much waits for all clients together, disconnects those with the most.
    fn check_budget(&mut self) {
        if !self.budget.is_exceeded() {
            return;
        }
        let slow = self
            .clients
            .iter()
            .filter(|(_, it)| it.counted > 0 && it.closing_since.is_none());
        let slow = slow.map(|(client, it)| (it.counted, client));
        for (bytes, client) in self.budget.relieve(slow) {
            let message =
                format!("the server has no room for the {bytes} bytes that wait for this client");
            self.cut_off(client, message);
        }
    }

    /// Disconnects a client that reads too slowly, and drops what waits for it.
    pub(super) fn cut_off(&mut self, client: usize, message: String) {
        let Some(it) = self.clients.get_mut(client) else {
            return;
        };
        it.outbox.drop_unsent();
        self.count(Count::CutOff);
        let channels = self
            .hub
            .channels_of(index(client))
            .take(LOGGED_CHANNELS)
            .map(|(key, _)| key.clone())
            .collect();
        self.effects.push(Effect::TooSlow(index(client), channels));
        let code = CloseCode::OverCapacity;
        self.refuse(client, Close { code, message });
        self.count_waiting(client);
    }
}
