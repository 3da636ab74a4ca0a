//! Shell: accepts connections, answers HTTP requests, and gives WebSockets and event streams
//! to workers.
//!
//! Such a connection begins with an ordinary HTTP request. If its handler admits the client,
//! it hands the connection over ([`Slot`]) instead of returning a response. The connection's
//! task then takes the socket back from hyper, with all bytes received after the request, and
//! gives it to a worker. Therefore the router sees each request, and a worker owns each
//! long-lived socket. A connection over HTTP/2 stays with hyper ([`http2`]), because it can
//! have other requests.

mod connection;
mod http2;
mod idlers;
mod patience;
mod spoken;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{MatchedPath, Request, State};
use axum::http::Method;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use hyper::body::Body as _;
use proto::error::ErrorCode;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::Config;
use crate::context::Context;
#[cfg(doc)]
use crate::context::Slot;
use crate::core::limits::Limiter;
use crate::error::Error;
use crate::load::Load;
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::request::wants_websocket;
use crate::tls::{self, Tls};
use crate::{api, connect, playground, probes, worker};
use connection::{Connection, RoundRobin};
use idlers::Idlers;
use spoken::{Mistakes, Spoken};

/// How long a client can take to send the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a request's head.
const HEAD_BYTES_MAX: usize = 16 * 1_024;
/// How long the server waits when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How often it logs that.
const COMPLAIN_EVERY: Duration = Duration::from_secs(5);
/// How often the server checks for room while it is full.
const LOOK_FOR_ROOM: Duration = Duration::from_millis(20);
/// How long pending requests can take at shutdown.
const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(2);
/// How long the first bytes of a new connection can take at shutdown.
const LAST_CALL: Duration = Duration::from_millis(250);
/// Connections that can wait in the kernel to be accepted.
const BACKLOG: u32 = 4_096;

/// A bound address. Until [`listen`](Self::listen), the kernel refuses connections, so that
/// clients can try another gateway at once.
pub(crate) struct Bound {
    socket: TcpSocket,
    pub(crate) address: SocketAddr,
}

impl Bound {
    pub(crate) fn new(address: SocketAddr) -> Result<Self, Error> {
        let bind = || -> io::Result<Self> {
            let socket = match address {
                SocketAddr::V4(_) => TcpSocket::new_v4()?,
                SocketAddr::V6(_) => TcpSocket::new_v6()?,
            };
            // Otherwise a restarted server could not bind its address for a minute.
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            let address = socket.local_addr()?;
            Ok(Self { socket, address })
        };
        bind().map_err(|error| Error::Listen { address, error })
    }

    /// Makes connections wait in the kernel until [`listen`](Self::listen).
    pub(crate) fn queue_connections(&self) -> Result<(), Error> {
        let listening = rustix::net::listen(&self.socket, BACKLOG as i32);
        listening.map_err(|error| Error::Listen {
            address: self.address,
            error: error.into(),
        })
    }

    pub(crate) fn listen(self) -> Result<TcpListener, Error> {
        let Self { socket, address } = self;
        let listening = socket.listen(BACKLOG);
        listening.map_err(|error| Error::Listen { address, error })
    }
}

/// All routes of the client address.
pub(crate) fn routes(context: Context) -> Router {
    let playground = context.config.playground.is_some();
    let mut router = Router::new()
        .merge(connect::routes())
        .merge(api::routes())
        .merge(probes::routes());
    router = router.merge(if playground {
        playground::routes()
    } else {
        probes::front()
    });
    router
        .fallback(unknown_path)
        .layer(from_fn_with_state(context.clone(), count))
        .with_state(context)
}

/// The response for a path without a route. A WebSocket client gets a close code, because an
/// HTTP status would make it try again forever.
async fn unknown_path(State(context): State<Context>, request: Request) -> Response {
    if wants_websocket(&request) {
        return connect::refuse_path(&context, request).await;
    }
    if request.method() == Method::OPTIONS && request.uri().path() == "*" {
        return probes::options(State(context)).await;
    }
    let problem = Problem::unknown_route(request.uri().path());
    let unread = !request.body().is_end_stream();
    if unread {
        problem.closing().into_response()
    } else {
        problem.into_response()
    }
}

/// Counts requests by route template, never by the raw path.
async fn count(State(context): State<Context>, request: Request, next: Next) -> Response {
    let route = request
        .extensions()
        .get::<MatchedPath>()
        .map_or_else(|| "unknown".to_owned(), |path| path.as_str().to_owned());
    let method = known_method(request.method());
    let began = Instant::now();
    let response = if is_text(request.uri().path()) {
        next.run(request).await
    } else {
        let message = "the path is not valid UTF-8";
        Problem::new(ErrorCode::BadRequest, message)
            .closing()
            .into_response()
    };
    let code = response.status();
    context
        .metrics
        .http_requests
        .with_label_values(&[&route, method, code.as_str()])
        .inc();
    context
        .metrics
        .http_duration
        .with_label_values(&[&route])
        .observe(began.elapsed().as_secs_f64());
    response
}

/// Whether a path is valid UTF-8 after percent-decoding.
fn is_text(path: &str) -> bool {
    if !path.contains('%') {
        return true;
    }
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    let bytes = path.as_bytes();
    let mut text = Vec::with_capacity(bytes.len());
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        let escaped = (*byte == b'%')
            .then(|| Some((digit(bytes.get(at + 1)?)?, digit(bytes.get(at + 2)?)?)))
            .flatten();
        text.push(escaped.map_or(*byte, |(high, low)| (high * 16 + low) as u8));
        at += if escaped.is_some() { 3 } else { 1 };
    }
    std::str::from_utf8(&text).is_ok()
}

/// Clients can invent methods, but the number of labels must stay bounded.
fn known_method(method: &Method) -> &'static str {
    match method.as_str() {
        "GET" => "GET",
        "POST" => "POST",
        "OPTIONS" => "OPTIONS",
        "HEAD" => "HEAD",
        "PUT" => "PUT",
        "DELETE" => "DELETE",
        "CONNECT" => "CONNECT",
        _ => "other",
    }
}

/// The parts that a server is made of.
pub(crate) struct Serving {
    pub(crate) routes: Router,
    pub(crate) workers: Vec<worker::Handle>,
    pub(crate) tls: Option<Tls>,
    pub(crate) config: Arc<Config>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) draining: watch::Receiver<bool>,
}

/// Accepts and serves connections until the shutdown.
pub(crate) async fn run(
    listener: TcpListener,
    serving: Serving,
    mut shutdown: watch::Receiver<bool>,
) -> Result<(), Error> {
    let requests_max = serving.config.limits.requests_max;
    let mut server = Server {
        workers: Arc::new(RoundRobin {
            workers: serving.workers,
            next: AtomicUsize::new(0),
        }),
        routes: serving.routes,
        tls: serving.tls,
        config: serving.config,
        metrics: serving.metrics,
        draining: serving.draining,
        shutdown: shutdown.clone(),
        mistakes: Arc::default(),
        connections: JoinSet::new(),
        idlers: Idlers::new(requests_max),
        with_streams: Arc::new(AtomicUsize::new(0)),
    };
    let mut complained = None;
    loop {
        let is_full = server.others() >= requests_max;
        let accepted = tokio::select! {
            accepted = listener.accept(), if !is_full => accepted,
            () = tokio::time::sleep(LOOK_FOR_ROOM), if is_full => {
                let ended = server.idlers.make_room(Instant::now());
                server.metrics.count_limited(Limiter::Connections, ended);
                continue;
            }
            Some(ended) = server.connections.join_next_with_id(), if !server.connections.is_empty() => {
                server.idlers.ended(ended.map_or_else(|error| error.id(), |(id, ())| id));
                continue;
            }
            _ = shutdown.wait_for(|stop| *stop) => break,
        };
        match accepted {
            Ok((stream, peer)) => server.serve(stream, peer.ip()),
            Err(error) => {
                server.metrics.accept_errors.inc();
                if complained.is_none_or(|at: Instant| at.elapsed() >= COMPLAIN_EVERY) {
                    complained = Some(Instant::now());
                    tracing::warn!(%error, "could not accept a connection; raise the limit of open files?");
                }
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    // The kernel would reset the connections that still wait to be accepted.
    while server.others() < requests_max
        && let Some(Ok((stream, peer))) = listener.accept().now_or_never()
    {
        server.serve(stream, peer.ip());
    }
    drop(listener);
    let Server {
        mut connections,
        with_streams,
        ..
    } = server;
    let all = async { while connections.join_next().await.is_some() {} };
    let patience = async {
        // Workers disconnect their clients gradually.
        while with_streams.load(Ordering::Relaxed) > 0 {
            tokio::time::sleep(LOOK_FOR_ROOM).await;
        }
        tokio::time::sleep(SHUTDOWN_PATIENCE).await;
    };
    tokio::select! {
        () = all => {}
        () = patience => {}
    }
    Ok(())
}

/// The open connections, and everything that new ones need.
struct Server {
    routes: Router,
    workers: Arc<RoundRobin>,
    tls: Option<Tls>,
    config: Arc<Config>,
    metrics: Arc<Metrics>,
    draining: watch::Receiver<bool>,
    shutdown: watch::Receiver<bool>,
    mistakes: Arc<Mistakes>,
    connections: JoinSet<()>,
    idlers: Idlers,
    /// Connections over HTTP/2 whose streams are clients. Those have their own limit.
    with_streams: Arc<AtomicUsize>,
}

impl Server {
    /// Connections that are not clients.
    fn others(&self) -> usize {
        let with_streams = self.with_streams.load(Ordering::Relaxed);
        self.connections.len().saturating_sub(with_streams)
    }

    fn serve(&mut self, stream: TcpStream, peer: IpAddr) {
        let load = Load::new(Arc::clone(&self.with_streams));
        // Responses of the API are small, and backends wait for them.
        let _ = stream.set_nodelay(true);
        let connection = Connection {
            peer,
            accepted_at: Instant::now(),
            routes: self.routes.clone(),
            workers: Arc::clone(&self.workers),
            config: Arc::clone(&self.config),
            load: Arc::clone(&load),
            metrics: Arc::clone(&self.metrics),
            draining: self.draining.clone(),
            shutdown: self.shutdown.clone(),
        };
        let (tls, mistakes) = (self.tls.clone(), Arc::clone(&self.mistakes));
        let mut shutdown = self.shutdown.clone();
        let serve = async move {
            let patience = match &tls {
                Some(_) => tls::HANDSHAKE,
                None => connection.config.http_idle_timeout,
            };
            let spoken = tokio::select! {
                spoken = Spoken::by(&stream, patience) => spoken,
                () = async {
                    let _ = shutdown.wait_for(|stop| *stop).await;
                    tokio::time::sleep(LAST_CALL).await;
                } => None,
            };
            let Some(spoken) = spoken else { return };
            match (tls, spoken) {
                (None, Spoken::Http1) => connection.serve(stream).await,
                (None, Spoken::Http2) => {
                    connection.serve_streams(stream, http2::PAIR_FILES).await;
                }
                (Some(tls), Spoken::Tls) => match tls.accept(stream).await {
                    Some(stream) if http2::is_agreed(&stream) => {
                        // With TLS each client has a pair of sockets anyway.
                        connection.serve_streams(stream, 0).await;
                    }
                    Some(stream) => connection.serve(stream).await,
                    None => {}
                },
                (_, spoken) => mistakes.answer(stream, peer, spoken).await,
            }
        };
        self.idlers.add(self.connections.spawn(serve), load);
    }
}

#[cfg(test)]
mod tests {
    use super::is_text;

    #[test]
    fn paths_are_text() {
        for path in [
            "/",
            "/apps/a/users/Zo%C3%AB",
            "/up/100%",
            "/up/%zz",
            "/up/%",
        ] {
            assert!(is_text(path), "{path}");
        }
        for path in ["/up/%ff", "/up/%C3", "/up/%C3x%AB"] {
            assert!(!is_text(path), "{path}");
        }
    }
}
