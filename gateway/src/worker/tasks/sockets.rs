//! The tasks that wait for the socket of one client.

use std::io::{self, Read};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use proto::time::Timestamp;
use tokio::io::Interest;
use tokio::net::TcpStream;

use super::{Worker, count_socket, lock};
use crate::core::hub::ConnectionIndex;
use crate::worker::TICK;

/// Reads a socket. At the beginning it may hold input, for which it does not become readable.
pub(super) async fn read(worker: Arc<Worker>, client: ConnectionIndex, stream: Arc<TcpStream>) {
    let mut holds_input = true;
    loop {
        holds_input = holds_input && worker.holds_input(client);
        if !holds_input && stream.readable().await.is_err() {
            return;
        }
        let budget = &worker.budget;
        if budget.is_exceeded()
            && !budget
                .pressure()
                .admits_input(input_bytes(&stream, holds_input))
        {
            budget.room().await;
        }
        if !worker.guarded(client, || worker.on_readable(client)) {
            return;
        }
        // A client that never stops sending takes turns with all others.
        tokio::task::yield_now().await;
    }
}

/// The bytes that wait to be read. Those that have left the kernel count as many.
fn input_bytes(stream: &TcpStream, holds_input: bool) -> usize {
    let bytes = rustix::io::ioctl_fionread(stream)
        .ok()
        .filter(|_| !holds_input);
    bytes.map_or(usize::MAX, |bytes| bytes as usize)
}

/// Notices the end of a socket that is not read.
pub(super) async fn watch_end(
    worker: Arc<Worker>,
    client: ConnectionIndex,
    stream: Arc<TcpStream>,
) {
    while stream
        .ready(Interest::READABLE)
        .await
        .is_ok_and(|ready| !ready.is_read_closed())
    {
        tokio::time::sleep(TICK).await;
    }
    worker.lose(client);
    worker.send_to_mesh();
    worker.flush();
}

pub(super) async fn write(worker: Arc<Worker>, client: ConnectionIndex, stream: Arc<TcpStream>) {
    while stream.writable().await.is_ok() && worker.on_writable(client) {}
}

impl Worker {
    /// The socket has input. Returns whether to go on reading.
    pub(super) fn on_readable(self: &Arc<Self>, client: ConnectionIndex) -> bool {
        let mut buffer = lock(&self.read_buffer);
        let read = {
            let core = &mut self.state().core;
            let is_paused = core.is_paused(client);
            let read = match core.socket(client) {
                Some(socket) if !is_paused => socket.read(&mut buffer),
                _ => return false,
            };
            count_socket(core, client);
            read
        };
        let alive = match read {
            Ok(count @ 1..) => self.receive(client, &buffer[..count]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => true,
            // With TLS, an end without `close_notify` is an error.
            Ok(0) | Err(_) => {
                self.lose(client);
                false
            }
        };
        self.send_to_mesh();
        self.flush();
        alive
    }

    fn lose(self: &Arc<Self>, client: ConnectionIndex) {
        self.call(|state| {
            state.core.advance(Timestamp::now());
            state.core.lost(client, &mut state.effects);
        });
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
            count_socket(&mut state.core, client);
            is_full
        });
        if !is_full {
            self.send_to_mesh();
        }
        is_full
    }
}
