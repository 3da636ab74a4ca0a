//! The [visitors](crate::client::visitor) of a worker.

use bytes::Bytes;
use gateway_core::worker::Opening;
use proto::time::Timestamp;

use super::Worker;
use crate::client::Peer;
use crate::client::visitor::{Visit, Visitor};
use crate::trace::{RevocationFact, Secret, Trace};

impl Worker {
    /// A visitor connects and subscribes.
    pub fn receive_visit(&mut self, now: Timestamp, visit: Visit, trace: &mut Trace) {
        let (socket, peer) = Peer::pair();
        let greeting = visit.greeting();
        let opening = Opening {
            socket,
            head: Bytes::from_static(if greeting.is_empty() { b":\n" } else { b"" }),
            client: visit.session(&self.namespace_rules),
            compresses: false,
            has_chunks: false,
        };
        let index = self.core.open(now, opening, &mut self.effects);
        if !greeting.is_empty() {
            self.core.receive(now, index, &greeting, &mut self.effects);
        }
        self.visitors.push(Visitor { visit, index, peer });
        self.flush(now, trace);
    }

    /// One of the visitors publishes a message, if it can.
    pub fn speak(&mut self, now: Timestamp, secret: Secret, trace: &mut Trace) {
        self.end_visits(trace);
        let nth = secret as usize % self.visitors.len().max(1);
        if let Some(Visitor { visit, index, .. }) = self.visitors.get(nth)
            && let Some(bytes) = visit.message(secret)
        {
            trace.add(RevocationFact::Sent(secret, Some(visit.credential)).into());
            self.core.receive(now, *index, &bytes, &mut self.effects);
            self.flush(now, trace);
        }
    }

    pub(super) fn end_visits(&mut self, trace: &Trace) {
        let is_ended = |visitor: &mut Visitor| visitor.is_ended(trace.now());
        for visitor in self.visitors.extract_if(.., is_ended) {
            self.core.lost(visitor.index, &mut self.effects);
        }
    }
}
