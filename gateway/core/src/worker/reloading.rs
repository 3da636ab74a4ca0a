//! Clients of Mastodon that have lost events. Their protocol cannot announce a gap, but they reload
//! their timelines when they reconnect. So they are disconnected, a few in each second, because each
//! reload costs Rails several queries. A client that waits for its turn goes on receiving.

use std::collections::VecDeque;
use std::io;

use proto::channel::ChannelName;
use proto::id::ConnectionId;
use proto::mastodon::{BEGINS_WITHIN, is_system};

use super::channels::index;
use super::{Effect, Worker};
use crate::protocol::mastodon::recheck;
use crate::protocol::{Close, CloseCode};

/// Most clients that a gateway disconnects in one second.
const PER_S: usize = 200;

/// The clients of one worker that wait for their turn.
#[derive(Debug)]
pub(super) struct Reloading {
    /// Each connection is here at most once.
    waiting: VecDeque<(usize, ConnectionId)>,
    per_s: usize,
    /// A second, and the clients that were disconnected in it.
    sent: (u64, usize),
}

impl Reloading {
    /// For one of this many workers.
    pub(super) fn among(workers: usize) -> Self {
        Self {
            waiting: VecDeque::new(),
            per_s: (PER_S / workers.max(1)).max(1),
            sent: (0, 0),
        }
    }
}

impl<S: io::Write> Worker<S> {
    /// Sets the number of workers that share the pace of reloads.
    #[must_use]
    pub fn among(mut self, workers: usize) -> Self {
        self.reloading = Reloading::among(workers);
        self
    }

    /// A client has lost events.
    pub(super) fn reload(&mut self, client: usize) {
        if let Some(connection) = self.connection_id(client)
            && let Some(reader) = &mut self.clients[client].reader
            && !std::mem::replace(&mut reader.must_reload, true)
        {
            self.reloading.waiting.push_back((client, connection));
            self.effects.push(Effect::Reload);
        }
    }

    /// Disconnects the clients whose turn has come.
    pub(super) fn send_to_reload(&mut self) {
        let second = self.now.0 / 1_000;
        if self.reloading.sent.0 != second {
            self.reloading.sent = (second, 0);
        }
        while self.reloading.sent.1 < self.reloading.per_s
            && let Some((client, connection)) = self.reloading.waiting.pop_front()
        {
            if self.connection_id(client) == Some(connection) {
                self.reloading.sent.1 += 1;
                let (code, message) = (
                    CloseCode::GoingAway,
                    "events were lost; connect again".into(),
                );
                self.refuse(client, Close { code, message });
            }
        }
    }

    /// A client is about to subscribe.
    pub(super) fn await_channel(&mut self, client: usize) {
        if !self.hub.is_pending(index(client))
            && let Some(reader) = &mut self.clients[client].reader
        {
            reader.waits_since = self.now;
        }
    }

    /// A client receives a channel from now on.
    pub(super) fn attach_reader(&mut self, client: usize, channel: &ChannelName) {
        self.reload_if_late(client);
        if let Some(reader) = self
            .clients
            .get_mut(client)
            .and_then(|found| found.reader.as_mut())
        {
            reader.waits_since = self.now;
            if is_system(channel) {
                let attached = recheck::Input::Attached(reader.session.token());
                self.effects.push(Effect::Recheck(attached));
            }
        }
    }

    /// No subscription is acknowledged, so a client does not know that it waits, unless its response
    /// has not begun.
    pub(super) fn reload_if_late(&mut self, client: usize) {
        if let Some(found) = self.clients.get(client)
            && let Some(reader) = &found.reader
            && !found.is_held()
            && self.now.since(reader.waits_since) >= BEGINS_WITHIN
        {
            self.reload(client);
        }
    }
}
