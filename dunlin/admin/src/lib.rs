//! The admin address: health checks, metrics and administration. It is separate from
//! the client address, so that a firewall can protect it. It requires tokens unless it
//! is a loopback address.
#![expect(missing_debug_implementations, reason = "handles of tasks")]

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use access::guard;
use actions::Change;
use admin_core::actions::plans::Action;
use admin_core::events::journal::Journal;
use admin_core::events::roster::Roster;
use admin_core::text::escape::one_line;
use admin_core::wire::api::NO_MEMBER;
use axum::Router;
use axum::extract::{Path, RawQuery, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Json, Response};
use axum::routing::{get, post};
use dunlin_apps::Listing;
use dunlin_apps::relay::Relay;
use dunlin_config::Clients;
use dunlin_config::content_token::ContentToken;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::host_name::HostName;
use dunlin_config::tokens::{Scope, Tokens};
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
use serde_json::json;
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
#[expect(clippy::disallowed_methods, reason = "shell: a task for each errand")]
mod errands;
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
#[expect(
    clippy::disallowed_methods,
    reason = "shell: records the time of events"
)]
mod notices;
mod parameters;
#[expect(clippy::disallowed_methods, reason = "shell: measures at intervals")]
pub mod reporter;
#[expect(clippy::disallowed_methods, reason = "shell: dates revocations")]
mod revoking;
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
    reason = "shell: asks for vitals at intervals"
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
const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(1);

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
    pub status: serde_json::Value,
    pub inspector: Arc<dyn Inspect>,
    /// `None` if this process is not a node of a cluster.
    pub nodes: Option<Arc<dyn Nodes>>,
    pub role: Role,
    pub relay: Relay,
    pub journal: watch::Sender<Journal>,
    pub watcher: Arc<Watcher>,
    pub errands: Arc<errands::Errands>,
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
    /// Serves, and reports the vitals of `parts`, until shutdown.
    #[expect(clippy::disallowed_methods, reason = "shell: starts a task")]
    pub async fn run(self, listener: TcpListener, parts: Parts, shutdown: watch::Receiver<bool>) {
        let address = listener.local_addr().map(|address| address.to_string());
        self.errands.sources.set(&parts);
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
        accept(listener, self.routes(), shutdown).await;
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
                Exit::Io.because(format!("could not listen on {address}: {error}; choose another address with --metrics-listen"))
            })?;
            let routes = Router::new()
                .route("/", get(async || "OK"))
                .route("/ready", get(readyz))
                .route("/metrics", get(metrics));
            tokio::spawn(accept(listener, routes.with_state(self.clone()), shutdown));
        }
        Ok(())
    }

    /// The name of this process.
    fn name(&self) -> &str {
        self.status["name"].as_str().unwrap_or("dev")
    }

    fn routes(self) -> Router {
        let metrics = Router::new()
            .route("/metrics", get(metrics))
            .route("/admin/connections", get(connections))
            .layer(from_fn_with_state(
                (self.clone(), Scope::MetricsRead),
                guard,
            ));
        let admin = Router::new()
            .route("/admin/status", get(status))
            .merge(inspect::routes())
            .merge(live::routes())
            .merge(console::routes())
            .merge(shards::reading())
            .merge(apps::reading())
            .merge(channels::reading())
            .route("/admin/apps/usage", get(usage::show))
            .route("/admin/support-bundle", get(bundle::download))
            .merge(jobs::reading())
            .merge(upgrade::reading())
            .layer(from_fn_with_state(
                (self.clone(), Scope::ClusterRead),
                guard,
            ));
        let changing = Router::new()
            .merge(gateways::routes())
            .merge(revoking::routes())
            .route("/admin/nodes/{name}/drain", post(drain))
            .route("/admin/nodes/{name}/remove", post(remove))
            .merge(shards::changing())
            .merge(apps::changing())
            .merge(channels::changing())
            .merge(jobs::changing())
            .merge(upgrade::changing())
            .layer(from_fn_with_state(
                (self.clone(), Scope::ClusterAdmin),
                guard,
            ));
        Router::new()
            .route("/livez", get(async || "ok\n"))
            .route("/readyz", get(readyz))
            .merge(dashboard::routes())
            .merge(metrics)
            .merge(admin)
            .merge(changing)
            .with_state(self)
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
    let _ = tokio::time::timeout(SHUTDOWN_PATIENCE, all).await;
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

async fn readyz(State(admin): State<Admin>, RawQuery(query): RawQuery) -> Response {
    let query = query.unwrap_or_default();
    let mut names = form_urlencoded::parse(query.as_bytes()).map(|(name, _)| name);
    let nodes = admin.nodes.as_ref();
    // Gateways have no shards to protect.
    let nodes = nodes.filter(|_| names.any(|name| name == "protected"));
    let (status, mut body) =
        match (admin.ready)().and_then(|()| nodes.map_or(Ok(()), |nodes| nodes.protection())) {
            Ok(()) => (StatusCode::OK, "ready\n".to_owned()),
            Err(why) => (
                StatusCode::SERVICE_UNAVAILABLE,
                format!("not ready: {why}\n"),
            ),
        };
    for condition in proto_bus::conditions::current() {
        body += &one_line(&condition.to_string());
        body.push('\n');
    }
    (status, body).into_response()
}

async fn metrics(State(admin): State<Admin>) -> Response {
    let headers = [(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    let ready = (admin.ready)().is_ok();
    let page = admin.exporter.page(ready, Shards::Shown).await;
    let page = page.ok_or(StatusCode::SERVICE_UNAVAILABLE);
    page.map(|page| (headers, page)).into_response()
}

/// The figure for an autoscaler.
async fn connections(State(admin): State<Admin>) -> Response {
    let roster = admin.roster.lock().unwrap_or_else(PoisonError::into_inner);
    match nodes(&admin).map(|nodes| nodes.connections()?.sum(&|gateway| roster.stops(gateway))) {
        Ok(Ok(sum)) => Json(sum).into_response(),
        Ok(Err(missing)) => problem(StatusCode::SERVICE_UNAVAILABLE, missing.to_string()),
        Err(problem) => *problem,
    }
}

async fn status(State(admin): State<Admin>) -> Response {
    Json(admin.status).into_response()
}

async fn drain(Path(name): Path<String>, change: Change) -> Response {
    match named(&change.admin, &name) {
        Ok((nodes, name)) => {
            let perform = async { decided(nodes.drain(name.clone()).await, StatusCode::ACCEPTED) };
            change.run(Action::DrainNode(name.clone()), perform).await
        }
        Err(problem) => *problem,
    }
}

async fn remove(Path(name): Path<String>, change: Change) -> Response {
    match named(&change.admin, &name) {
        Ok((nodes, name)) => {
            let perform = async { decided(nodes.remove(name.clone()).await, StatusCode::OK) };
            change.run(Action::RemoveNode(name.clone()), perform).await
        }
        Err(problem) => *problem,
    }
}

/// The interface to the nodes, and the name of the requested node.
fn named<'a>(admin: &'a Admin, name: &str) -> Result<(&'a dyn Nodes, NodeId), Box<Response>> {
    let nodes = nodes(admin)?;
    let name = name.parse::<NodeId>();
    let not_found = |error| Box::new(problem(StatusCode::NOT_FOUND, error));
    let name = name.map_err(|error| not_found(format!("name: {error}")))?;
    Ok((nodes, name))
}

/// The interface to the nodes, if this process is one.
fn nodes(admin: &Admin) -> Result<&dyn Nodes, Box<Response>> {
    let problem = || Box::new(problem(StatusCode::NOT_FOUND, NOT_A_NODE.to_owned()));
    admin.nodes.as_deref().ok_or_else(problem)
}

fn decided(decided: Result<NodeRef, MemberError>, done: StatusCode) -> Response {
    let error = match decided {
        Ok(NodeRef { id, incarnation }) => {
            let body = json!({ "node": id.as_str(), "incarnation": incarnation.0 });
            return (done, Json(body)).into_response();
        }
        Err(error) => error,
    };
    let status = match &error {
        // A process that is no node answers 404 too.
        MemberError::NoMember(_) => {
            let body = json!({ "code": NO_MEMBER, "error": error.to_string(), "status": 404 });
            return (StatusCode::NOT_FOUND, Json(body)).into_response();
        }
        MemberError::Refused(_) => StatusCode::CONFLICT,
        MemberError::Undecided(..) => StatusCode::SERVICE_UNAVAILABLE,
    };
    problem(status, error.to_string())
}

/// A status with its reason, for handlers that use `?`.
struct ErrorResponse(u16, String);

impl From<(u16, String)> for ErrorResponse {
    fn from((status, why): (u16, String)) -> Self {
        Self(status, why)
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.0);
        problem(status.unwrap_or(StatusCode::BAD_GATEWAY), self.1)
    }
}

/// An error response.
fn problem(status: StatusCode, error: String) -> Response {
    let body = json!({ "error": error, "status": status.as_u16() });
    (status, Json(body)).into_response()
}

#[cfg(test)]
mod tests;
