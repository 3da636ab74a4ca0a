//! A worker and the [budget](crate::memory) of its gateway. The driver sums the bytes of all workers and
//! the edge, and chooses among the largest connections of all workers.

use std::io;

use proto::id::ConnectionId;
use proto::time::Timestamp;

use super::{Effect, Worker};
use crate::memory::{Holder, Pressure, choose_largest, least_victim};
use crate::workers::ConnectionIndex;

impl<S: io::Write> Worker<S> {
    /// The bytes that count against the budget.
    pub fn memory(&self) -> usize {
        self.clients.memory() + self.channels.memory() + self.presence.bytes()
    }

    /// Sets what the socket of a client holds outside the kernel, as for TLS.
    pub fn set_socket_bytes(&mut self, index: ConnectionIndex, bytes: u32) {
        self.clients.set_socket_bytes(index, bytes);
    }

    /// The connections that would have to go if this worker alone freed this many bytes.
    pub fn largest(&self, excess: usize) -> Vec<Holder<(ConnectionIndex, ConnectionId)>> {
        let further = |index| {
            self.channels.hub.memory_of(index)
                + self.channels.beginnings.bytes_of(index)
                + self.presence.bytes_of(index)
        };
        choose_largest(self.clients.holders(further), excess)
    }

    /// Disconnects its largest clients if the worker must not grow.
    pub fn limit_growth(&mut self, pressure: Pressure, effects: &mut Vec<Effect>) {
        self.clients.budget.set_free(pressure.free());
        let Some(excess) = self.growth.excess(self.memory(), pressure) else {
            return;
        };
        let least = least_victim(self.memory(), self.clients.iter_open().count());
        for holder in self.largest(excess) {
            if holder.bytes >= least {
                self.close_for_memory(self.clients.now, holder, effects);
            }
        }
        self.flush(effects);
        self.growth.floor = self.memory();
    }

    /// The budget is exceeded: stops waiting for clients to read the reason for their end.
    pub fn drop_closed(&mut self, now: Timestamp, effects: &mut Vec<Effect>) {
        self.advance(now);
        self.clients.drop_closed();
        self.settle(effects);
    }

    /// Disconnects one of these, unless it has left meanwhile.
    pub fn close_for_memory(
        &mut self,
        now: Timestamp,
        Holder {
            bytes,
            key: (index, id),
            ..
        }: Holder<(ConnectionIndex, ConnectionId)>,
        effects: &mut Vec<Effect>,
    ) {
        self.advance(now);
        if self.clients.is_connected(index, id) {
            self.clients.close_for_memory(index, bytes);
        }
        self.settle(effects);
    }
}
