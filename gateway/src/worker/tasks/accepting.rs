//! Takes connections over from the HTTP server.

use std::io;
use std::sync::Arc;

use proto::time::Timestamp;
use rustix::net::sockopt;
use tokio::net::TcpStream;

use super::Worker;
use super::sockets::read;
use crate::core::hub::ConnectionIndex;
use crate::core::worker::Opening;
use crate::worker::Takeover;
use crate::worker::socket::Socket;

impl Worker {
    /// Takes a connection over and begins to read it.
    pub(in crate::worker) fn accept(self: &Arc<Self>, takeover: Takeover) {
        let (client, stream, leftover) = match self.open(takeover) {
            Ok(opened) => opened,
            Err(error) => {
                return tracing::warn!(%error, "could not take a connection over");
            }
        };
        let reader = self.runtime.spawn(read(Arc::clone(self), client, stream));
        if let Some(socket) = self.state().core.socket(client) {
            socket.reader = Some(reader.abort_handle());
        }
        if !leftover.is_empty() {
            self.guarded(client, || self.receive(client, &leftover));
        }
        self.flush();
    }

    fn open(
        self: &Arc<Self>,
        takeover: Takeover,
    ) -> io::Result<(ConnectionIndex, Arc<TcpStream>, bytes::Bytes)> {
        let Takeover {
            stream,
            head,
            leftover,
            client,
            since,
            pending,
        } = takeover;
        // With TLS the worker has one end of a local pair, which fills up first.
        let bytes = self.config.outbox.send_buffer_bytes;
        sockopt::set_socket_send_buffer_size(&stream, bytes)?;
        let stream = Arc::new(TcpStream::from_std(stream)?);
        let opening = Opening {
            socket: Socket {
                stream: Arc::clone(&stream),
                reader: None,
                writer: None,
                permit: client.permit,
                _pending: pending,
            },
            head,
            client: client.opening,
        };
        let client = self.call(|state| {
            let effects = &mut state.effects;
            let (now, apps) = (Timestamp::now(), self.config.apps.borrow());
            let client = state.core.open(now, opening, effects);
            state.core.check_app(now, client, &apps, effects);
            client
        });
        let handshake = since.elapsed().as_secs_f64();
        self.metrics
            .connections
            .handshake_duration
            .observe(handshake);
        Ok((client, stream, leftover))
    }
}
