//! The [crowd](crate::client::crowd) of a worker.

use std::sync::Arc;

use bytes::Bytes;
use gateway_core::protocol::pusher;
use gateway_core::worker::{NewClient, Opening};
use proto::time::Timestamp;

use super::Worker;
use crate::client::Peer;
use crate::client::crowd::{self, Guest, Wish};
use crate::trace::Trace;

impl Worker {
    /// A client of the crowd connects and subscribes.
    pub fn receive_guest(&mut self, now: Timestamp, channel: u8, wish: Wish) {
        let (socket, peer) = Peer::pair();
        let opening = Opening {
            socket,
            head: Bytes::new(),
            client: NewClient::Admitted(Arc::new(crowd::app()), pusher::session().into()),
            compresses: false,
            has_chunks: false,
        };
        let index = self.core.open(now, opening, &mut self.effects);
        self.core
            .receive(now, index, &wish.greeting(channel), &mut self.effects);
        self.guests.push(Guest {
            index,
            peer,
            wish,
            received_bytes: 0,
        });
    }

    /// All clients of the crowd lose their connections.
    pub fn end_crowd(&mut self, trace: &Trace) {
        for guest in self.guests.drain(..) {
            self.core.lost(guest.index, &mut self.effects);
            guest.leave(trace);
        }
    }
}
