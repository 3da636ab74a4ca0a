//! Shell: one thread per core, which owns its connections. The decisions are those of
//! [`core::worker`](crate::core::worker). No recipient costs a lock or a wake-up: a
//! publication is encoded once, and the bytes are written directly to the sockets, with TLS
//! encrypted for each. If a socket is full, or if several publications wait, pointers are queued
//! and written together.
//!
//! Each connection has a small task that waits for input. All of them share one read
//! buffer. While a socket is full, a second task waits for room.

mod mailbox;
mod recording;
mod socket;
mod tasks;
mod tls;

use std::net::TcpStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use proto::app::App;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::MissedTickBehavior;

use crate::admission::ConnectionPermit;
use crate::budget::Budget;
use crate::config::Config;
use crate::core::worker::{NewClient, Remote};
use crate::core::workers::WorkerId;
use crate::history::Histories;
use crate::load::LoadGuard;
use crate::mesh;
use crate::metrics::Metrics;
use crate::protocol::{Close, CloseReason, Farewell, Frontends, Session};
use crate::tokens::Tokens;
use mailbox::Inbox;
pub(crate) use mailbox::Mailbox;
pub(crate) use socket::{tune, write_timeout};
pub(crate) use tasks::Access;
use tasks::Worker;
pub(crate) use tls::Encryption;

/// Connections that may wait for a worker. They count in no budget; further ones wait at the HTTP server.
const ACCEPTS: usize = 64;
/// How often the worker looks after its connections.
const TICK: Duration = Duration::from_secs(1);
/// How soon a worker tries again after the mailbox of the mesh was full.
const RETRY: Duration = Duration::from_millis(5);
/// How often clients are disconnected during a shutdown.
const DRAIN_INTERVAL: Duration = Duration::from_millis(20);
/// How long clients may take to read their close frames at the end.
const LINGER: Duration = Duration::from_millis(500);

/// A connection on its way from the HTTP server to a worker.
#[derive(Debug)]
pub(crate) struct Takeover {
    pub(crate) stream: TcpStream,
    /// `None`: the worker writes plaintext to the socket.
    pub(crate) tls: Option<Encryption>,
    /// The head of the response and the first bytes of its body, to be written first. A stream of
    /// HTTP/2 has a marker in place of the head.
    pub(crate) head: Bytes,
    /// Bytes received after the request.
    pub(crate) leftover: Bytes,
    pub(crate) client: Client,
    /// When the client connected, or sent the request on an older connection.
    pub(crate) since: Instant,
    /// For a stream of HTTP/2: counts it for as long as it is open.
    pub(crate) pending: Option<LoadGuard>,
}

/// A new client, of any protocol.
#[derive(Debug)]
pub(crate) struct Client {
    /// Counts the connection until its socket is closed.
    pub(crate) permit: ConnectionPermit,
    /// Whether its handshake has agreed on compression.
    pub(crate) compresses: bool,
    /// Whether it is a stream of HTTP/1.1.
    pub(crate) has_chunks: bool,
    pub(crate) remote: Remote,
    opening: NewClient,
}

impl Client {
    pub(crate) fn admitted(
        permit: ConnectionPermit,
        app: &Arc<App>,
        session: Box<dyn Session>,
    ) -> Self {
        assert!(permit.is_of(&app.id), "a client counts for its own app");
        let opening = NewClient::Admitted(Arc::clone(app), session.into());
        Self {
            permit,
            compresses: false,
            has_chunks: false,
            remote: Remote::default(),
            opening,
        }
    }

    /// A client that receives only the reason for its end.
    pub(crate) fn refused(permit: ConnectionPermit, farewell: Farewell) -> Self {
        let opening = NewClient::Refused(farewell);
        Self {
            permit,
            compresses: false,
            has_chunks: false,
            remote: Remote::default(),
            opening,
        }
    }

    /// Its app, if it is admitted.
    pub(crate) fn app(&self) -> Option<&App> {
        match &self.opening {
            NewClient::Admitted(app, _) => Some(app),
            NewClient::Refused(_) => None,
        }
    }

    /// A client that would give up after a refusal is accepted, and ends soon.
    fn refuse_for_restart(&mut self) {
        if let NewClient::Admitted(_, session) = &self.opening
            && session.profile().retries_after_refusal
        {
            let message = "the server is restarting; connect again in a moment";
            let close = Close::new(CloseReason::Restarting, message);
            let farewell = session.farewell(&close);
            // Otherwise the worker closes it, and counts the panic.
            if !session.has_panicked() {
                self.opening = NewClient::Refused(farewell);
            }
        }
    }
}

/// The parts of a gateway that all its workers use.
#[derive(Clone)]
pub(crate) struct Environment {
    pub(crate) config: Arc<Config>,
    pub(crate) mesh: mesh::Handle,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) frontends: Frontends,
    pub(crate) histories: Histories,
    pub(crate) tokens: Tokens,
    pub(crate) users: crate::core::admission::users::UserCounts,
    pub(crate) budget: Budget,
    /// The rules at the start. The mesh sends later ones.
    pub(crate) namespace_rules: Arc<proto::rules::NamespaceRules>,
}

/// Sends inputs and connections to a worker.
#[derive(Debug, Clone)]
pub(crate) struct Handle {
    mailbox: Mailbox,
    access: Access,
    accepts: mpsc::Sender<Takeover>,
    runtime: tokio::runtime::Handle,
    restart: watch::Sender<Option<CloseReason>>,
}

impl Handle {
    /// The runtime of its tasks.
    pub(crate) fn runtime(&self) -> tokio::runtime::Handle {
        self.runtime.clone()
    }

    pub(crate) fn access(&self) -> Access {
        self.access.clone()
    }

    pub(crate) fn mailbox(&self) -> Mailbox {
        self.mailbox.clone()
    }

    /// Closes all connections with this code, and later ones with [`CloseReason::Restarting`].
    pub(crate) fn restart(&self, code: CloseReason) {
        self.restart.send_replace(Some(code));
    }

    /// Hands a connection over. `false`: the worker has ended, and it is closed.
    pub(crate) async fn accept(&self, takeover: Takeover) -> bool {
        self.accepts.send(takeover).await.is_ok()
    }
}

/// Starts a worker. The receiver resolves when the worker has ended after a shutdown, and
/// fails if it has panicked.
pub(crate) fn spawn(
    id: WorkerId,
    environment: Environment,
    shutdown: watch::Receiver<bool>,
) -> Result<(Handle, oneshot::Receiver<()>), std::io::Error> {
    let (accepts, takeovers) = mpsc::channel(ACCEPTS);
    let (ended, has_ended) = oneshot::channel();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let config = &environment.config;
    let places = config.limits.shares.places_of_worker(config.workers);
    let worker = Worker::new(id, runtime.handle().clone(), environment);
    let worker = Arc::new(worker);
    let (mailbox, inbox) = mailbox::new(Arc::downgrade(&worker), places);
    let (restart, restarts) = watch::channel(None);
    let handle = Handle {
        access: Access::to(&worker),
        mailbox,
        accepts,
        runtime: runtime.handle().clone(),
        restart,
    };
    std::thread::Builder::new()
        .name(format!("worker-{}", id.0))
        .spawn(move || {
            runtime.block_on(run(worker, inbox, takeovers, restarts, shutdown));
            let _ = ended.send(());
        })?;
    Ok((handle, has_ended))
}

async fn run(
    worker: Arc<Worker>,
    mut inbox: Inbox,
    mut takeovers: mpsc::Receiver<Takeover>,
    mut restarts: watch::Receiver<Option<CloseReason>>,
    mut shutdown: watch::Receiver<bool>,
) {
    let mut tick = tokio::time::interval(TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut drain = tokio::time::interval(DRAIN_INTERVAL);
    drain.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (mut leaving, mut held) = (false, None);
    let mut apps = worker.apps();
    loop {
        let wants_mail = !worker.is_full();
        let busy = worker.has_work();
        // Waiting mail may be for a small channel, which must not wait for further slices.
        let only_continues = busy && (inbox.is_empty() || !wants_mail);
        // Not biased: many new connections must not delay deliveries, nor the reverse.
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop), if !leaving => {
                // The announcement may not have been seen yet.
                worker.restart(*restarts.borrow());
                worker.begin_to_leave();
                leaving = true;
            }
            _ = drain.tick(), if leaving => {
                if worker.leave_on() {
                    break;
                }
            }
            Ok(()) = restarts.changed() => worker.restart(*restarts.borrow()),
            Some(mut takeover) = worker.next_takeover(&mut takeovers, &mut held) => {
                if restarts.borrow().is_some() {
                    takeover.client.refuse_for_restart();
                }
                worker.accept(takeover);
            }
            _ = tick.tick() => worker.tick().await,
            Ok(()) = apps.changed() => worker.replace_apps(),
            is_open = inbox.receive(|inputs| worker.take(inputs)), if wants_mail => {
                if !is_open {
                    break;
                }
            }
            () = tokio::time::sleep(RETRY), if worker.has_news() && !busy => {}
            () = worker.mesh_was_full() => {}
            () = std::future::ready(()), if only_continues => {}
        }
        worker.send_to_mesh();
        if worker.fan_out() && (worker.has_work() || !inbox.is_empty()) {
            // Other tasks read and write between the slices. An idle worker lets them run by
            // waiting.
            tokio::task::yield_now().await;
        }
    }
    // Clients are left if the mesh has ended first.
    worker.leave_now(CloseReason::GoingAway);
    // A client that has not read its close frame by then never will.
    let _ = tokio::time::timeout(LINGER, worker.all_gone()).await;
}
