//! Takes connections over from the HTTP server.

use std::io;
use std::sync::Arc;

use proto::time::Timestamp;
use rustix::net::sockopt;
use tokio::net::TcpStream;

use super::{Worker, read};
use crate::core::hub::ConnectionIndex;
use crate::core::worker::{NewClient, Opening};
use crate::protocol::sse;
use crate::worker::socket::Socket;
use crate::worker::{Client, Takeover};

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
            mut head,
            leftover,
            client,
            since,
            pending,
        } = takeover;
        // With TLS the worker has one end of a local pair, which fills up first.
        let bytes = self.config.outbox.send_buffer_bytes;
        sockopt::set_socket_send_buffer_size(&stream, bytes)?;
        let stream = Arc::new(TcpStream::from_std(stream)?);
        let (client, permit) = match client {
            Client::WebSocket(permit, protocol) => {
                let app = permit.app().cloned();
                let app = app.ok_or(io::ErrorKind::InvalidInput)?;
                (NewClient::WebSocket(protocol, app), permit)
            }
            Client::Mastodon(permit, opening) => {
                let app = permit.app().cloned().ok_or(io::ErrorKind::InvalidInput)?;
                (NewClient::Mastodon(app, opening), permit)
            }
            Client::MastodonSentOn(permit, format, delay) => {
                (NewClient::MastodonSentOn(format, delay), permit)
            }
            Client::Refused(permit, protocol, close) => {
                (NewClient::Refused(protocol, close), permit)
            }
            Client::EventStream {
                permit,
                channels,
                cursor,
                envelope,
                valid_for,
            } => {
                // A client keeps the short pause with which it was sent here, also for an outage.
                if permit.may_have_been_shed() {
                    head = [&head[..], sse::retry(sse::RETRY_USUAL).as_bytes()]
                        .concat()
                        .into();
                }
                let app = permit.app().cloned();
                let client = NewClient::EventStream {
                    app: app.ok_or(io::ErrorKind::InvalidInput)?,
                    channels,
                    cursor,
                    envelope,
                    valid_for,
                };
                (client, permit)
            }
        };
        let opening = Opening {
            socket: Socket {
                stream: Arc::clone(&stream),
                reader: None,
                writer: None,
                permit,
                _pending: pending,
            },
            head,
            client,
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
