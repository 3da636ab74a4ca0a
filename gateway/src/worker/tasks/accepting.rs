//! Takes connections over from the HTTP server.

use std::io;
use std::sync::Arc;

use proto::time::Timestamp;
use tokio::net::TcpStream;
use tokio::sync::mpsc;

use super::sockets::read;
use super::{Worker, count_socket};
use crate::core::hub::ConnectionIndex;
use crate::core::worker::Opening;
use crate::worker::Takeover;
use crate::worker::socket::Socket;

impl Worker {
    /// A stream brings its subscriptions, so it waits in `held` while the budget is exceeded. A WebSocket
    /// needs less memory here than it had at the server.
    pub(in crate::worker) async fn next_takeover(
        &self,
        takeovers: &mut mpsc::Receiver<Takeover>,
        held: &mut Option<Takeover>,
    ) -> Option<Takeover> {
        if held.is_none() {
            *held = takeovers.recv().await;
        }
        if held.as_ref()?.client.opening.brings_subscriptions() {
            self.budget.room().await;
        }
        held.take()
    }

    /// Takes a connection over and begins to read it.
    pub(in crate::worker) fn accept(self: &Arc<Self>, takeover: Takeover) {
        let (client, stream) = match self.open(takeover) {
            Ok(opened) => opened,
            Err(error) => {
                return tracing::warn!(%error, "could not take a connection over");
            }
        };
        let reader = self.runtime.spawn(read(Arc::clone(self), client, stream));
        if let Some(socket) = self.state().core.socket(client) {
            socket.reader = Some(reader.abort_handle());
        }
        self.flush();
    }

    pub(super) fn holds_input(&self, client: ConnectionIndex) -> bool {
        let core = &mut self.state().core;
        core.socket(client)
            .is_some_and(|socket| socket.holds_input())
    }

    fn open(self: &Arc<Self>, takeover: Takeover) -> io::Result<(ConnectionIndex, Arc<TcpStream>)> {
        let Takeover {
            stream,
            tls,
            head,
            leftover,
            client,
            since,
            pending,
        } = takeover;
        let stream = Arc::new(TcpStream::from_std(stream)?);
        let opening = Opening {
            socket: Socket {
                stream: Arc::clone(&stream),
                tls,
                // A copy, because a part of the server's buffer would keep all of it.
                early: (!leftover.is_empty()).then(|| Box::new(leftover.to_vec().into())),
                reader: None,
                writer: None,
                permit: client.permit,
                pending,
            },
            head,
            client: client.opening,
            compresses: client.compresses,
            has_chunks: client.has_chunks,
        };
        let client = self.call(|state| {
            let effects = &mut state.effects;
            let (now, apps) = (Timestamp::now(), self.config.apps.borrow());
            let client = state.core.open_from(now, opening, &client.remote, effects);
            state.core.check_app(now, client, &apps, effects);
            count_socket(&mut state.core, client);
            client
        });
        let handshake = since.elapsed().as_secs_f64();
        self.metrics
            .connections
            .handshake_duration
            .observe(handshake);
        Ok((client, stream))
    }
}
