//! A worker and the [budget](crate::memory) of its gateway. The driver sums the bytes of all workers and
//! the edge, and chooses among the largest connections of all workers.

use std::io;

use proto::id::ConnectionId;
use proto::time::Timestamp;

use super::{Effect, Worker};
use crate::memory::{Holder, choose_largest};
use crate::workers::ConnectionIndex;

impl<S: io::Write> Worker<S> {
    /// The bytes that count against the budget.
    pub fn memory(&self) -> usize {
        self.clients.memory() + self.channels.memory()
    }

    /// Sets what the socket of a client holds outside the kernel, as for TLS.
    pub fn set_socket_bytes(&mut self, index: ConnectionIndex, bytes: u32) {
        self.clients.set_socket_bytes(index, bytes);
    }

    /// The connections that would have to go if this worker alone freed this many bytes.
    pub fn largest(&self, excess: usize) -> Vec<Holder<(ConnectionIndex, ConnectionId)>> {
        choose_largest(self.clients.holders(&self.channels.hub), excess)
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
