//! The tasks that wait for the socket of one client.

use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use proto::time::Timestamp;
use tokio::net::TcpStream;

use super::{Worker, lock};
use crate::core::hub::ConnectionIndex;

pub(super) async fn read(worker: Arc<Worker>, client: ConnectionIndex, stream: Arc<TcpStream>) {
    while stream.readable().await.is_ok() && worker.guarded(client, || worker.on_readable(client)) {
        // A client that never stops sending takes turns with all others.
        tokio::task::yield_now().await;
    }
}

pub(super) async fn write(worker: Arc<Worker>, client: ConnectionIndex, stream: Arc<TcpStream>) {
    while stream.writable().await.is_ok() && worker.on_writable(client) {}
}

impl Worker {
    /// The socket has input. Returns whether to go on reading.
    pub(super) fn on_readable(self: &Arc<Self>, client: ConnectionIndex) -> bool {
        let mut buffer = lock(&self.read_buffer);
        let read = match self.state().core.socket(client) {
            Some(socket) => socket.read(&mut buffer),
            None => return false,
        };
        let alive = match read {
            Ok(count @ 1..) => self.receive(client, &buffer[..count]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => true,
            // With TLS, an end without `close_notify` is an error.
            Ok(0) | Err(_) => {
                self.call(|state| {
                    state.core.advance(Timestamp::now());
                    state.core.lost(client, &mut state.effects);
                });
                false
            }
        };
        self.send_to_mesh();
        self.flush();
        alive
    }

    pub(super) fn receive(self: &Arc<Self>, client: ConnectionIndex, bytes: &[u8]) -> bool {
        self.call(|state| {
            let effects = &mut state.effects;
            state.core.receive(Timestamp::now(), client, bytes, effects)
        })
    }

    /// Reads from a client. A panic in TLS or in the framing closes only this connection, as one in
    /// its session does.
    pub(super) fn guarded(
        self: &Arc<Self>,
        client: ConnectionIndex,
        act: impl FnOnce() -> bool,
    ) -> bool {
        catch_unwind(AssertUnwindSafe(act)).unwrap_or_else(|_| {
            self.state.clear_poison();
            self.call(|state| state.core.panicked(client, &mut state.effects));
            false
        })
    }

    /// The socket has room. Returns whether to wait for more.
    fn on_writable(self: &Arc<Self>, client: ConnectionIndex) -> bool {
        let is_full = self.call(|state| {
            let is_full = state.core.writable(client, &mut state.effects);
            if !is_full && let Some(socket) = state.core.socket(client) {
                // This task ends by itself.
                socket.writer = None;
            }
            is_full
        });
        if !is_full {
            self.send_to_mesh();
        }
        is_full
    }
}
