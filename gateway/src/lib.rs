//! Gateways: they terminate WebSockets and event streams, and serve the HTTP API of
//! backends.
//!
//! [`core`] and [`protocol`] decide; the modules marked as shells act. [`start`] connects
//! them: `server` accepts connections and answers HTTP requests. It gives WebSockets and
//! event streams to a `worker`, one per core, which owns them from then on. `mesh` talks to
//! the nodes.

mod metrics;

#[expect(
    clippy::disallowed_methods,
    reason = "shell: passes the clock to the admission counters"
)]
mod admission;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: checks signatures by the wall clock"
)]
mod api;
mod bridge;
mod config;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: checks the expiry of tokens by the wall clock"
)]
mod connect;
mod context;
mod cors;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: owns the connections to databases"
)]
pub mod database;
mod error;
mod in_flight;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: starts a thread that reads the clock"
)]
mod lag;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: measures idle connections by the clock"
)]
mod load;
#[expect(clippy::disallowed_methods, reason = "shell: waits for a database")]
pub mod mastodon;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: owns the clock of the edge"
)]
mod mesh;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: dates tokens by the wall clock"
)]
mod playground;
mod probes;
mod problem;
mod publisher;
pub mod rebinding;
mod request;
#[expect(clippy::disallowed_methods, reason = "shell: waits for clients")]
mod restart;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: accepts, waits and spawns"
)]
mod server;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: does TLS handshakes, waits and spawns"
)]
pub mod tls;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: owns sockets, their tasks and their clock"
)]
mod worker;

use std::net::SocketAddr;
use std::sync::Arc;

pub use admission::{SharedAdmission, SharedAdmission as Door};
pub use config::{Config, Limits, Mode, OutboxLimits};
pub use error::Error;
pub use gateway_core as core;
pub use gateway_core::{protocol, websocket};
pub use metrics::{LiveGaps, Metrics, Outcomes, Reading, Tracer};
use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::format::Format;
use proto::inspection::{Answer, Question};
use proto_bus::BusHandle;
use proto_bus::conditions::{self, of_gateways::WAITING_FOR_APPS};
pub use publisher::Publisher;
use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, JoinSet};

/// A running gateway.
#[derive(Debug)]
pub struct Gateway {
    /// The address that it listens on. If the configured port was 0, this is the actual one.
    pub address: SocketAddr,
    /// True while the gateway serves. Before that, connections are refused.
    pub ready: watch::Receiver<bool>,
    /// Asks nodes about their state.
    pub inspector: Inspector,
    /// StopSignals [`Config::drain_delay`] early when notified.
    pub hurry: Arc<Notify>,
    /// Counts the connections of apps.
    pub door: SharedAdmission,
    /// The format of the cluster; format 1 until the first beat of a node arrives.
    pub format: watch::Receiver<Format>,
    task: JoinHandle<Result<(), Error>>,
}

/// An operator's way to the nodes.
#[derive(Debug, Clone)]
pub struct Inspector {
    mesh: mesh::Handle,
}

impl Inspector {
    /// Asks the owner of a channel, or any node, depending on the question. Returns within a
    /// few seconds. [`Answer::Unavailable`] contains the reason if no node answered.
    pub async fn ask(&self, question: Question) -> Answer {
        self.mesh.ask(question).await
    }

    /// Closes all connections of the user that has this channel, at all gateways.
    ///
    /// # Errors
    /// The owner of the channel has not confirmed it.
    pub async fn disconnect(&self, user: ChannelKey) -> Result<(), ErrorCode> {
        self.mesh.disconnect(user).await
    }
}

/// Starts a gateway: binds its address and subscribes on the bus. The gateway then searches
/// for a node in the background, and serves as soon as it has the shard map.
///
/// When `shutdown` turns true, the gateway is no longer ready, but goes on for
/// [`Config::drain_delay`]. Then it accepts no new clients, and disconnects the others at
/// the pace of [`Config::leaving`].
///
/// # Errors
/// [`Error::Listen`] and [`Error::Subscribe`].
#[expect(
    clippy::disallowed_methods,
    reason = "shell: starts the tasks of the gateway"
)]
pub async fn start(
    config: Config,
    bus: BusHandle,
    metrics: Arc<Metrics>,
    shutdown: watch::Receiver<bool>,
) -> Result<Gateway, Error> {
    // First, so that a wrong address is reported before anything that waits.
    let bound = match config.mastodon.as_ref().and_then(|it| it.socket.as_ref()) {
        Some(path) => server::BoundSocket::unix(path)?,
        None => server::BoundSocket::tcp(config.listen)?,
    };
    let address = bound.address().unwrap_or(config.listen);
    let tls = config.tls.clone().map(tls::Tls::load).transpose()?;
    if config.mode == Mode::Server {
        bound.queue_connections()?;
    }
    metrics.set_capacity(&config.limits.admission);
    let seeker = mesh::Seeker::subscribe(config, bus, Arc::clone(&metrics)).await?;
    let (admission, format) = (seeker.admission.clone(), seeker.format());
    let (ready, is_ready) = watch::channel(false);
    let inspector = Inspector {
        mesh: seeker.handle(),
    };
    let hurry = Arc::new(Notify::new());
    let hurried = Arc::clone(&hurry);
    let task = tokio::spawn(async move {
        let served = match seeker.find(shutdown.clone()).await {
            Some(mesh) if await_apps(&mesh.config(), shutdown.clone()).await => {
                let signals = StopSignals { shutdown, hurried };
                serve(mesh, (bound, tls), metrics, &ready, signals).await
            }
            _ => Ok(()),
        };
        ready.send_replace(false);
        served
    });
    Ok(Gateway {
        address,
        ready: is_ready,
        inspector,
        hurry,
        door: admission,
        format,
        task,
    })
}

/// Waits until the apps of all sources are known, because a client with an unknown key never
/// reconnects. A gateway that has apps does not wait long: nodes of the previous release send
/// none. Then waits while the cluster stores their webhooks, because no endpoint would receive the
/// events until then. `false`: the shutdown has begun.
async fn await_apps(config: &Config, mut shutdown: watch::Receiver<bool>) -> bool {
    const APPS_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
    let mut apps = config.apps.clone();
    let known = async {
        let cause = "it has no app, and the stored apps or the table of apps have not arrived";
        conditions::raise(WAITING_FOR_APPS, "", cause);
        let _ = tokio::time::timeout(APPS_TIMEOUT, apps.wait_for(|apps| !apps.is_partial)).await;
        let _ = apps
            .wait_for(|apps| !apps.is_partial || apps.iter().next().is_some())
            .await;
        let mut undeclared = apps.borrow().undeclared;
        while undeclared > 0 {
            let cause = format!("the cluster has not stored the webhooks of {undeclared} apps yet");
            conditions::raise(WAITING_FOR_APPS, "", cause);
            let time_limit = APPS_TIMEOUT + std::time::Duration::from_millis(2 * undeclared as u64);
            let progress = async {
                apps.wait_for(|apps| apps.undeclared < undeclared)
                    .await
                    .is_ok()
            };
            if tokio::time::timeout(time_limit, progress).await != Ok(true) {
                tracing::warn!(
                    apps = undeclared,
                    "serving apps whose webhooks the cluster has not stored yet, so their endpoints miss events; see the log of the leader"
                );
                break;
            }
            undeclared = apps.borrow().undeclared;
        }
    };
    let may_serve = tokio::select! {
        () = known => true,
        () = async {}, if config.mastodon.is_some() => true,
        _ = shutdown.wait_for(|stop| *stop) => false,
    };
    conditions::clear(WAITING_FOR_APPS, "");
    may_serve
}

/// The signals that end a gateway.
struct StopSignals {
    shutdown: watch::Receiver<bool>,
    hurried: Arc<Notify>,
}

/// Serves until shutdown, or until the first failure.
#[expect(
    clippy::disallowed_methods,
    reason = "shell: starts the tasks of the gateway"
)]
async fn serve(
    mesh: mesh::Mesh,
    (bound, tls): (server::BoundSocket, Option<tls::Tls>),
    metrics: Arc<Metrics>,
    ready: &watch::Sender<bool>,
    signals: StopSignals,
) -> Result<(), Error> {
    let listener = bound.listen()?;
    let config = mesh.config();
    let StopSignals { shutdown, hurried } = signals;
    let mut begun = shutdown.clone();
    // Load balancers need time to notice that the gateway is no longer ready.
    let (stop, stopping) = watch::channel(false);
    let draining = metrics.draining.clone();
    let mut tasks = JoinSet::new();
    let mut workers = Vec::new();
    let mut probed = Vec::new();
    for number in 0..config.workers.clamp(1, core::workers::WORKERS_MAX) {
        let (handle, ended) = worker::spawn(
            core::workers::WorkerId(number as u8),
            Arc::clone(&config),
            mesh.handle(),
            Arc::clone(&metrics),
            stopping.clone(),
        )
        .map_err(Error::Thread)?;
        let lag = metrics.runtime_lag_worker.clone();
        probed.push(lag::ProbedRuntime::new(handle.runtime(), lag));
        workers.push(handle);
        tasks.spawn(async move {
            // A worker that panics drops the sender.
            ended.await.map_err(|_| Error::WorkerPanicked)
        });
    }
    let (to_mesh, to_workers) = (mesh.handle(), workers.clone());
    let mut delay = std::pin::pin!(async {
        let _ = begun.wait_for(|stop| *stop).await;
        tokio::select! {
            () = tokio::time::sleep(config.drain_delay) => {}
            () = hurried.notified() => {}
        }
        restart::announce(&config, &to_mesh, &to_workers).await;
    });
    let _probe = lag::start(probed).map_err(Error::Thread)?;
    let context = context::Context {
        config: Arc::clone(&config),
        mesh: mesh.handle(),
        admission: mesh.admission(),
        bodies: in_flight::SharedInFlight::new(config.limits.shares.in_flight_bytes),
        metrics: Arc::clone(&metrics),
        draining: shutdown.clone(),
    };
    let routes = Arc::new(server::Routes::new(context));
    let mailboxes = workers.iter().map(worker::Handle::mailbox).collect();
    // The mesh signals last, so that pending requests get their answers.
    let (stop_mesh, mesh_shutdown) = watch::channel(false);
    // The node of a single server stops while its gateway drains, which is no outage.
    let mesh = mesh.probing_until(shutdown.clone());
    let mut mesh = tokio::spawn(mesh.run(mailboxes, mesh_shutdown));
    if let Some(tls) = tls.clone() {
        let fresh = tls.keep_fresh(Arc::clone(&metrics), stopping.clone());
        tasks.spawn(async move {
            fresh.await;
            Ok(())
        });
    }
    let serving = server::Parts {
        routes,
        workers,
        tls,
        config: Arc::clone(&config),
        metrics,
        draining: shutdown.clone(),
    };
    tasks.spawn(server::run(listener, serving, stopping));
    tracing::info!(gateway = %config.gateway.id, incarnation = config.gateway.incarnation.0, "gateway serves");
    ready.send_replace(true);
    let mut shutdown = shutdown;
    loop {
        tokio::select! {
            _ = shutdown.wait_for(|stop| *stop), if *ready.borrow() => {
                ready.send_replace(false);
                draining.set(1);
            }
            () = &mut delay, if !*stop.borrow() => {
                stop.send_replace(true);
            }
            ended = &mut mesh => return ended.map_err(Error::Panicked)?,
            ended = tasks.join_next() => match ended {
                Some(ended) => ended.map_err(Error::Panicked)??,
                None => break,
            },
        }
    }
    let _ = stop_mesh.send(true);
    mesh.await.map_err(Error::Panicked)?
}

impl Gateway {
    /// Returns after the shutdown, or at the first failure.
    ///
    /// # Errors
    /// All except [`Error::Listen`] and [`Error::Subscribe`].
    pub async fn join(self) -> Result<(), Error> {
        self.task.await.map_err(Error::Panicked)?
    }
}
