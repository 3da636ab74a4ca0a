//! The admin address: health checks, metrics and administration. It is separate from
//! the client address, so that a firewall can protect it. It requires tokens unless it
//! is a loopback address.
#![expect(missing_debug_implementations, reason = "handles of tasks")]

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use admin_core::events::journal::Journal;
use admin_core::events::roster::Roster;
use admin_core::wire::api::process::Status;
use axum::Router;
use axum::extract::Request;
use axum::response::IntoResponse;
use axum::routing::get;
use dunlin_apps::Listing;
use dunlin_apps::relay::Relay;
use dunlin_config::Clients;
use dunlin_config::content_token::ContentToken;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::host_name::HostName;
use dunlin_config::tokens::Tokens;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use node::core::cluster::gateways::connections::{Figures, Missing};
use node::core::cluster::placement::requests::{PlacementRefusal, PlacementRequest};
use node::{MemberError, PlacedShard, PlacementError};
use proto::format::Format;
use proto::id::{NodeId, NodeRef};
use proto::inspection::{Answer, Question};
use proto::shard::ShardId;
use reporter::Parts;
use router::Routes;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tower_service::Service;
use watcher::Watcher;

use crate::telemetry::{Exporter, Shards};

mod access;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: records the time of an action"
)]
mod actions;
#[expect(clippy::disallowed_methods, reason = "shell: a task for each request")]
mod admin_requests;
#[expect(clippy::disallowed_methods, reason = "shell: creates random keys")]
mod apps;
mod bundle;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: limits the time of a search"
)]
mod channels;
#[expect(clippy::disallowed_methods, reason = "shell: dates traces")]
mod console;
mod dashboard;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: asks gateways at intervals"
)]
mod differences;
#[expect(clippy::disallowed_methods, reason = "shell: gives orders random ids")]
mod gateways;
mod inspect;
mod jobs;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: records the time of events"
)]
pub mod journal;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: records when a channel was opened"
)]
mod live;
mod namespaces;
mod nodes;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: records the time of events"
)]
mod notices;
mod parameters;
mod process;
#[expect(clippy::disallowed_methods, reason = "shell: measures at intervals")]
pub mod reporter;
#[expect(clippy::disallowed_methods, reason = "shell: dates revocations")]
mod revoking;
mod router;
mod shards;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: reads the clock, and writes logs from a thread"
)]
pub mod telemetry;
mod upgrade;
mod usage;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: asks for stats at intervals"
)]
mod watcher;

/// Maximum time to receive the head of a request, and maximum idle time of a connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum bytes of a request's head. Proxies for single sign-on add large cookies and tokens.
const HEAD_BYTES_MAX: usize = 64 * 1_024;
/// Maximum number of connections; further ones wait until one ends.
const CONNECTIONS_MAX: usize = 256;
/// Pause after a failed accept, for example without free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Maximum time for pending requests at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

const NOT_A_NODE: &str = "this process is not a node of a cluster; use the admin address of a node, as with --admin 127.0.0.1:9611";

/// The kind of process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// One process for development. It shows the data of publications without a token.
    Dev,
    /// One process for production.
    Server,
    Gateway,
    Node,
}

/// Whether the server is ready, or the reason why not.
pub type Readiness = Arc<dyn Fn() -> Result<(), String> + Send + Sync>;

/// Answers questions about the state of the cluster.
pub trait Inspect: Send + Sync {
    fn ask(&self, question: Question) -> BoxFuture<'_, Answer>;
}

/// Administers the nodes of a cluster.
pub trait Nodes: Send + Sync {
    /// Starts to move all shards away from a node. Returns its current incarnation.
    fn drain(&self, name: NodeId) -> BoxFuture<'_, Result<NodeRef, MemberError>>;

    /// Removes a node without shards from the cluster. Returns its last incarnation.
    fn remove(&self, name: NodeId) -> BoxFuture<'_, Result<NodeRef, MemberError>>;

    /// Whether each shard of the cluster has a standby, or the reason why not.
    fn protection(&self) -> Result<(), String>;

    /// The clients of all gateways.
    fn connections(&self) -> Result<Figures, Missing>;
    /// The places of all shards.
    fn shards(&self) -> Vec<PlacedShard>;

    /// Moves, pins or unpins a shard. Returns the shards that move, with their next owners.
    fn place(&self, shard: ShardId, request: PlacementRequest) -> BoxFuture<'_, PlacementResult>;

    /// The shards that `place` would move now.
    fn would_place(
        &self,
        shard: ShardId,
        request: &PlacementRequest,
    ) -> Result<Vec<(ShardId, NodeId)>, PlacementRefusal>;
}

/// The shards that move, with their next owners.
pub type PlacementResult = Result<Vec<(ShardId, NodeId)>, PlacementError>;

impl Inspect for gateway::Inspector {
    fn ask(&self, question: Question) -> BoxFuture<'_, Answer> {
        Box::pin(self.ask(question))
    }
}

/// The handles that the admin address needs.
#[derive(Clone)]
pub struct Admin {
    /// `None` allows every request; the address is then a loopback address.
    pub tokens: Option<Arc<Tokens>>,
    /// Only in a process that has a data directory and no `tokens`.
    pub content_token: Option<Arc<ContentToken>>,
    /// The host names that requests may have if there are no tokens.
    pub hosts: Arc<[HostName]>,
    pub exporter: Arc<Exporter>,
    pub ready: Readiness,
    /// The response of `/admin/status`.
    pub status: Status,
    pub inspector: Arc<dyn Inspect>,
    /// `None` if this process is not a node of a cluster.
    pub nodes: Option<Arc<dyn Nodes>>,
    pub role: Role,
    pub relay: Relay,
    pub journal: watch::Sender<Journal>,
    pub watcher: Arc<Watcher>,
    pub admin_requests: Arc<admin_requests::AdminRequests>,
    pub roster: Arc<Mutex<Roster>>,
    /// Receives a message when the gateway should disconnect its clients and stop. `None`
    /// if this process is not a gateway of a cluster.
    pub leave: Option<mpsc::Sender<()>>,
    /// `None` if this process has no node.
    pub tenants: Option<node::Tenants>,
    /// The apps of all sources. `None` if this process has no gateway.
    pub apps: Option<watch::Receiver<Listing>>,
    /// The format in which the gateway writes. `None` if this process has no gateway.
    pub gateway_format: Option<watch::Receiver<Format>>,
}

impl Admin {
    /// Serves, and reports the stats of `parts`, until shutdown.
    #[expect(clippy::disallowed_methods, reason = "shell: starts a task")]
    pub async fn run(self, listener: TcpListener, parts: Parts, shutdown: watch::Receiver<bool>) {
        let address = listener.local_addr().map(|address| address.to_string());
        self.admin_requests.sources.set(&parts);
        if let Some(node) = &parts.node {
            self.exporter.node.get_or_init(|| Arc::clone(&node.metrics));
        }
        // Dropping the set ends the task.
        let mut background = JoinSet::new();
        if let Some(node) = parts.node.as_ref().filter(|_| self.role == Role::Node) {
            background.spawn(differences::watch(
                self.clone(),
                node.name.clone(),
                node.view.clone(),
            ));
        }
        let reporter = tokio::spawn(reporter::run(
            self.clone(),
            parts,
            address.unwrap_or_default(),
        ));
        accept(listener, Routes::all(self).into_router(), shutdown).await;
        reporter.abort();
    }

    /// Applies `metrics_names`, and serves `metrics_listen` until shutdown. `port` is that of the
    /// clients.
    #[expect(clippy::disallowed_methods, reason = "shell: starts a task")]
    pub async fn export(
        &self,
        clients: &Clients,
        port: u16,
        mastodon: Option<&gateway::protocol::mastodon::Mastodon>,
        shutdown: watch::Receiver<bool>,
    ) -> Result<(), Failure> {
        let names = clients.metrics_names.iter().copied().collect();
        let _ = self.exporter.aliases.set((names, port.to_string()));
        if let Some(mastodon) = mastodon {
            let (exporter, ready) = (Arc::clone(&self.exporter), Arc::clone(&self.ready));
            let page = move || Arc::clone(&exporter).page(ready().is_ok(), Shards::LeftOut);
            mastodon
                .exporter
                .get_or_init(|| Box::new(move || Box::pin(page())));
        }
        if let Some(address) = clients.metrics_listen {
            let listener = TcpListener::bind(address).await.map_err(|error| {
                Exit::Io.because(format!(
                    "could not listen on {address}: {error}; choose another address with \
                     --metrics-listen"
                ))
            })?;
            let routes = Router::new()
                .route("/", get(async || "OK"))
                .route("/ready", get(process::readyz))
                .route("/metrics", get(process::metrics));
            tokio::spawn(accept(listener, routes.with_state(self.clone()), shutdown));
        }
        Ok(())
    }

    /// The name of this process.
    fn name(&self) -> &str {
        &self.status.name
    }
}

/// Serves connections until shutdown.
#[expect(
    clippy::disallowed_methods,
    reason = "shell: waits when it cannot accept"
)]
async fn accept(listener: TcpListener, routes: Router, mut shutdown: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept(), if connections.len() < CONNECTIONS_MAX => accepted,
            Some(_) = connections.join_next(), if !connections.is_empty() => continue,
            _ = shutdown.wait_for(|stop| *stop) => break,
        };
        match accepted {
            Ok((stream, _)) => {
                connections.spawn(serve(stream, routes.clone(), shutdown.clone()));
            }
            // The client address logs a warning about missing file descriptors.
            Err(error) => {
                tracing::debug!(%error, "could not accept a connection to the admin address");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    drop(listener);
    let all = async { while connections.join_next().await.is_some() {} };
    let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, all).await;
}

/// Serves one connection. At shutdown, the pending request is completed.
async fn serve(stream: TcpStream, routes: Router, mut shutdown: watch::Receiver<bool>) {
    let service = service_fn(move |request: Request<Incoming>| {
        let answer = routes.clone().call(dashboard::with_one_slash(request));
        async { Ok::<_, Infallible>(answer.await.into_response()) }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    tokio::select! {
        // A connection error concerns only its client.
        _ = connection.as_mut() => return,
        _ = shutdown.wait_for(|stop| *stop) => {}
    }
    connection.as_mut().graceful_shutdown();
    let _ = connection.await;
}

#[cfg(test)]
mod tests;
