//! Events of the client library and its attempts to connect. Both are counted, and logged
//! by the [`Reporter`].

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use async_nats::{ClientError, ConnectOptions, Event, Server, ServerError};
use futures_util::future::join_all;

use super::access::Access;
use super::permissions::{self, Permissions, Refusals};
use super::report::Reporter;
use super::{Counters, cause, greeting};

/// Counts and logs events.
pub(super) struct Events {
    pub(super) access: Access,
    /// Whether the bus uses this connection. The events of others are of no interest.
    pub(super) is_current: Arc<AtomicBool>,
    pub(super) reporter: Arc<Reporter>,
    pub(super) counters: Arc<Counters>,
    pub(super) refusals: Arc<Refusals>,
}

impl Events {
    /// Registers the callbacks of the client library.
    pub(super) fn watch(self, client: ConnectOptions) -> ConnectOptions {
        let (access, tries) = (self.access, Arc::clone(&self.reporter));
        let is_current = Arc::clone(&self.is_current);
        client
            .event_callback(move |event| {
                if self.is_current.load(Ordering::Relaxed) {
                    self.handle_event(event);
                }
                ready(())
            })
            // Called before each round over the servers, with the results of the last one.
            // The library chooses the server.
            .reconnect_to_server_callback(move |servers, _| {
                if is_current.load(Ordering::Relaxed) && tries.should_diagnose() {
                    // In parallel to further attempts.
                    tokio::spawn(explain(servers, access, Arc::clone(&tries)));
                }
                ready(None)
            })
    }

    fn handle_event(&self, event: Event) {
        match event {
            Event::Connected => {
                self.refusals
                    .change(|permissions| permissions.connected(Instant::now()));
                self.reporter.connected();
            }
            Event::Disconnected => {
                self.counters.is_leaving.store(false, Ordering::Relaxed);
                self.reporter.disconnected();
            }
            Event::LameDuckMode => {
                self.counters.is_leaving.store(true, Ordering::Relaxed);
                self.reporter.leaving();
            }
            Event::SlowConsumer(_) => {
                // A lower bound: under a flood of messages the library drops some events.
                self.counters.dropped.fetch_add(1, Ordering::Relaxed);
                self.reporter.slow_consumer();
            }
            Event::ServerError(ServerError::Other(text)) => match permissions::refusal(&text) {
                Some((action, subject)) => {
                    let refused = |permissions: &mut Permissions| {
                        permissions.refused(Instant::now(), action, &subject)
                    };
                    self.refusals.change(refused);
                }
                None => {
                    if text.to_ascii_lowercase().contains("maximum payload") {
                        self.counters.lower_limit();
                    }
                    self.reporter.refused(&text);
                }
            },
            Event::ServerError(error) => self.reporter.refused(&error.to_string()),
            // Reported for attempts to connect. The failure of each server has more
            // details.
            Event::ClientError(ClientError::Other(_)) => {}
            Event::ClientError(error) => self.reporter.refused(&error.to_string()),
            Event::Draining | Event::Closed => {}
        }
    }
}

/// Logs why servers cannot be used.
async fn explain(servers: Vec<Server>, access: Access, reporter: Arc<Reporter>) {
    let causes = servers.iter().map(async |server| {
        let (host, port) = (server.addr.host(), server.addr.port());
        let greeting = greeting::greeting(host, port).await;
        let cause = cause::cause(&greeting, server.last_error.as_deref(), access)?;
        Some((format!("{host}:{port}"), cause))
    });
    let causes = join_all(causes).await;
    reporter.unreachable(causes.into_iter().flatten().collect());
}
