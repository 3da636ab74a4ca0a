//! The part of a worker's clients in the [budget](crate::memory). A client is counted again after each
//! input and each task.

use std::io;
use std::time::Duration;

use proto::id::ConnectionId;

use super::Clients;
use crate::memory::{CONNECTION_BYTES, Holder};
use crate::protocol::{Close, CloseReason};
use crate::worker::Effect;
use crate::worker::client::Stage;
use crate::workers::ConnectionIndex;

/// A frame that has begun is kept for the client, unless it is larger than this.
const TORN_BYTES_MAX: usize = 64 * 1_024;
/// How long a client has for the reason of its end while the budget is exceeded.
const CLOSE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// The bytes of the clients, without outboxes and subscriptions. They are not in the table of clients,
/// because a delivery does not read them.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    /// By [`ConnectionIndex`].
    all: Vec<Size>,
    sum: usize,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Size {
    /// As they were last counted.
    bytes: u32,
    /// The part that its socket holds.
    of_socket: u32,
}

impl Sizes {
    fn get(&self, index: ConnectionIndex) -> Size {
        self.all.get(index.0 as usize).copied().unwrap_or_default()
    }

    pub(super) fn set(&mut self, index: ConnectionIndex, size: Size) {
        let at = index.0 as usize;
        self.all.resize(self.all.len().max(at + 1), Size::default());
        let before = std::mem::replace(&mut self.all[at], size);
        self.sum = self.sum + size.bytes as usize - before.bytes as usize;
    }

    /// No client has this index or a higher one.
    pub(super) fn shrink_to(&mut self, places: usize) {
        self.all.truncate(places);
        self.all.shrink_to_fit();
    }
}

impl<S: io::Write> Clients<S> {
    /// The bytes of all clients, without their subscriptions.
    pub(in crate::worker) fn memory(&self) -> usize {
        self.sizes.sum + self.budget.waiting()
    }

    pub(in crate::worker) fn recount(&mut self, index: ConnectionIndex) {
        self.count_with_socket(index, self.sizes.get(index).of_socket);
    }

    pub(in crate::worker) fn set_socket_bytes(&mut self, index: ConnectionIndex, bytes: u32) {
        if self.sizes.get(index).of_socket != bytes {
            self.count_with_socket(index, bytes);
        }
    }

    fn count_with_socket(&mut self, index: ConnectionIndex, of_socket: u32) {
        let Some(client) = self.get(index) else {
            return;
        };
        let of_session = client.open().map_or(0, |open| {
            client.websocket.as_ref().map_or(0, |it| it.bytes())
                + open.account.as_ref().map_or(0, |account| account.bytes())
                + open.session.bytes()
                + self.observer.bytes(index)
        });
        let bytes =
            CONNECTION_BYTES + of_socket as usize + client.output.outbox.overhead() + of_session;
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        self.sizes.set(index, Size { bytes, of_socket });
    }

    /// The open clients with their sizes. `further`: what the other parts hold for one.
    pub(in crate::worker) fn holders(
        &self,
        further: impl Fn(ConnectionIndex) -> usize,
    ) -> Vec<Holder<(ConnectionIndex, ConnectionId)>> {
        let holders = self.iter_open().filter_map(|(index, client)| {
            let connection = &client.open()?.connection;
            Some(Holder {
                bytes: self.sizes.get(index).bytes as usize + client.counted + further(index),
                since: connection.opened_at(),
                key: (index, connection.id()),
            })
        });
        holders.collect()
    }

    /// Drops the clients that were closed a moment ago, and are still here.
    pub(in crate::worker) fn drop_closed(&mut self) {
        let late = self.table.iter().filter(|(_, client)| {
            matches!(client.stage, Stage::Closing { since } if self.now.since(since) >= CLOSE_TIMEOUT_MIN)
        });
        for index in Vec::from_iter(late.map(|(index, _)| ConnectionIndex(index as u32))) {
            self.lose(index);
        }
    }

    /// The bytes that wait for each client, also for those that are being closed.
    pub(in crate::worker) fn waiting(&self) -> impl Iterator<Item = (usize, ConnectionIndex)> {
        let slow = self.table.iter().filter(|(_, client)| client.counted > 0);
        slow.map(|(index, client)| (client.counted, ConnectionIndex(index as u32)))
    }

    /// Whether the client of a further answer would be the first to be disconnected, because the outboxes
    /// or the gateway's memory are full.
    pub(in crate::worker) fn has_no_room_for(&self, bytes: usize) -> bool {
        !self.budget.may_build(bytes)
            || !self.budget.fits(bytes) && self.waiting().all(|(other, _)| other <= bytes)
    }

    /// Disconnects a client for its size, and drops what it holds.
    pub(in crate::worker) fn close_for_memory(&mut self, index: ConnectionIndex, bytes: usize) {
        let message = format!(
            "the server has no memory left, and this connection is among the largest, with {bytes} bytes"
        );
        self.close_at_once(index, &Close::new(CloseReason::Full, message));
        self.effects.push(Effect::TooLarge(bytes));
        let outbox = self.get(index).map(|client| &client.output.outbox);
        if outbox.is_some_and(|outbox| outbox.bytes() + outbox.overhead() > TORN_BYTES_MAX) {
            self.lose(index);
        }
    }
}
