//! Writes what is queued, and disconnects clients for which too much waits.

use std::io;

use super::Effect;
use super::client::Stage;
use super::clients::{CLIENT_CLOSED, Clients, Task};
use crate::hub::Hub;
use crate::output::Write;
use crate::protocol::Close;
use crate::workers::ConnectionIndex;

/// Empties outboxes.
pub(super) struct Writer<'a, S> {
    pub(super) clients: &'a mut Clients<S>,
    pub(super) hub: &'a Hub,
}

impl<S: io::Write> Writer<'_, S> {
    pub(super) fn flush(&mut self) {
        self.clients.budget.begin_flush();
        while let Some(index) = self.clients.next_dirty() {
            let Some(client) = self.clients.get_mut(index) else {
                continue;
            };
            client.is_dirty = false;
            // If the driver waits for room already, a write would fail.
            let written = if client.output.is_blocked() {
                Write::Blocked
            } else {
                client.output.flush(&mut client.socket)
            };
            match written {
                Write::Done => self.drained(index),
                Write::Blocked => self.blocked(index),
                Write::Gone => self.clients.lose(index),
            }
            self.review_account(index);
        }
    }

    /// A full socket has room. Returns whether it is full again.
    pub(super) fn writable(&mut self, index: ConnectionIndex) -> bool {
        let Some(client) = self.clients.get_mut(index) else {
            return false;
        };
        let written = client.output.flush(&mut client.socket);
        client.output.set_blocked(written == Write::Blocked);
        match written {
            Write::Done => self.drained(index),
            Write::Blocked => self.clients.count_waiting(index),
            Write::Gone => self.clients.lose(index),
        }
        self.review_account(index);
        written == Write::Blocked
    }

    /// Commands may have waited until an answer was written.
    fn review_account(&mut self, index: ConnectionIndex) {
        if self
            .clients
            .open_mut(index)
            .is_some_and(|open| open.account.is_some())
        {
            self.clients.review_account(index);
        }
    }

    /// The socket has taken all that can be written.
    fn drained(&mut self, index: ConnectionIndex) {
        self.clients.count_waiting(index);
        let max = self.clients.config.outbox_bytes_max;
        let Some(client) = self.clients.get_mut(index) else {
            return;
        };
        if client.output.is_suspended() {
            if client.output.outbox.excess() > max {
                self.clients.close(index, &Close::standing_unknown());
            }
            return self.check_budget();
        }
        debug_assert!(
            client.counted == 0 || client.output.is_held(),
            "a drained client uses no budget"
        );
        let awaits_close = || {
            client
                .websocket
                .as_ref()
                .is_some_and(|websocket| websocket.awaits_close())
        };
        match client.stage {
            // Behind a held head, the outbox is still as full as it was.
            Stage::Open(_) if client.is_behind && !client.output.is_held() => {
                client.is_behind = false;
                self.clients.queue(index, Task::CatchUp);
            }
            Stage::Closing { .. } if !awaits_close() => self.clients.remove(index, CLIENT_CLOSED),
            Stage::Open(_) | Stage::Closing { .. } => {}
        }
    }

    fn blocked(&mut self, index: ConnectionIndex) {
        self.check_bound(index);
        self.clients.count_waiting(index);
        self.check_budget();
        self.clients.queue(index, Task::Schedule);
        if let Some(client) = self.clients.get_mut(index)
            && !client.output.is_blocked()
            && !client.output.outbox.is_empty()
        {
            client.output.set_blocked(true);
            self.clients.effects.push(Effect::AwaitRoom(index));
        }
    }

    /// Disconnects a client for which too much waits.
    fn check_bound(&mut self, index: ConnectionIndex) {
        let max = self.clients.config.outbox_bytes_max;
        let client = self
            .clients
            .get(index)
            .filter(|client| client.open().is_some());
        let waiting = client.map_or(0, |client| client.output.outbox.excess());
        if waiting > max {
            let message = format!("reading too slowly: {waiting} bytes were waiting, {max} may");
            self.clients.cut_off(self.hub, index, message);
        }
    }

    /// If too much waits for all clients together, disconnects those with the most.
    fn check_budget(&mut self) {
        if !self.clients.budget.is_exceeded() {
            return;
        }
        for (bytes, index) in self.clients.budget.relieve(self.clients.waiting()) {
            // A client that was closed earlier can still hold a large frame that has begun.
            if self.clients.connection(index).is_none() {
                self.clients.lose(index);
                continue;
            }
            let message =
                format!("the server has no room for the {bytes} bytes that wait for this client");
            self.clients.cut_off(self.hub, index, message);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proto::namespace::Slow;
    use proto::position::{Epoch, Offset, Position};

    use crate::edge;
    use crate::protocol::sse;
    use crate::step::Step;
    use crate::worker::Input;
    use crate::worker::tests::{Bench, NOW, allowed, app, key};

    #[test]
    fn a_stream_does_not_catch_up_while_its_head_is_held() {
        let mut bench = Bench::new(Slow::Gap);
        let request = sse::Request {
            channels: vec![allowed("room"), allowed("without-owner")],
            cursor: vec![None, None],
            rewind: None,

            user: None,
            envelope: false,
            counts: false,
            valid_for: None,
        };
        let (_, socket) = bench.admit(app(), sse::session(request));
        let Some(edge::Input::Follow { worker, follow, .. }) = bench.worker.next_for_edge() else {
            panic!("the edge follows the first channel");
        };
        let attached = Step::Attached {
            worker,
            follow,
            position: Position {
                epoch: Epoch(1),
                offset: Offset::ZERO,
            },
            kept: None,
        };
        let input = Input::Step(key(), attached);
        bench.worker.handle(NOW, input, &mut bench.effects);
        (1..=5).for_each(|offset| bench.publish_to(key(), offset, "x".repeat(500).as_str()));
        assert!(socket.take_bytes(usize::MAX).is_empty());
        let asks_to_resume = |bench: &mut Bench| {
            let mut inputs = std::iter::from_fn(|| bench.worker.next_for_edge());
            inputs.any(|input| matches!(input, edge::Input::Resume { .. }))
        };
        assert!(!asks_to_resume(&mut bench), "the answer would not fit");
        // The head is released when the other channel takes too long.
        bench.tick(NOW + Duration::from_secs(10));
        bench.run();
        assert!(socket.take_bytes(usize::MAX).len() > 500);
        assert!(asks_to_resume(&mut bench));
    }
}
