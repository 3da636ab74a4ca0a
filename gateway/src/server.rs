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
mod counting_stream;
mod eviction;
mod handshakes;
mod http2;
mod idle_timer;
mod listener;
mod preface;
mod routes;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use runtime::conditions::{self, of_gateways::ACCEPT_FAILS};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::budget::Budget;
use crate::config::{Config, Http2};
#[cfg(doc)]
use crate::context::Slot;
use crate::core::limits::Limiter;
use crate::core::memory::TLS_BYTES;
use crate::error::Error;
use crate::load::Load;
use crate::metrics::Metrics;
use crate::tls::{self, Tls};
use crate::worker;
use connection::{Connection, RoundRobin};
pub(crate) use eviction::HttpConnections;
use handshakes::Handshakes;
pub(crate) use http2::{GoAway, PAIR_FILES};
pub(crate) use listener::BoundSocket;
use listener::Listener;
use preface::{Mismatch, MismatchReporter, Preface};
pub(crate) use routes::{Routes, counted};

/// How long a client can take to send the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a request's head.
const HEAD_BYTES_MAX: usize = 16 * 1_024;
/// The memory of an idle connection, with the head of a request.
const CONNECTION_BYTES: usize = 24 * 1_024;
/// How long the server pauses when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Accepting works again after this time without a failure.
const ACCEPT_RECOVERS: Duration = Duration::from_secs(2);
/// How often the server checks for room while it is full.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long pending requests can take at shutdown.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the first bytes of a new connection can take at shutdown.
const LAST_PREFACE_TIMEOUT: Duration = Duration::from_millis(250);

/// The parts that a server is made of.
#[derive(Clone)]
pub(crate) struct Parts {
    pub(crate) routes: Arc<Routes>,
    pub(crate) workers: Vec<worker::Handle>,
    pub(crate) budget: Budget,
    /// Only one server may have them.
    pub(crate) connections: HttpConnections,
    pub(crate) tls: Option<Tls>,
    pub(crate) config: Arc<Config>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) draining: watch::Receiver<bool>,
}

/// Accepts and serves connections until the shutdown.
pub(crate) async fn run(
    listener: Listener,
    parts: Parts,
    mut shutdown: watch::Receiver<bool>,
) -> Result<(), Error> {
    let requests_max = parts.config.limits.requests_max;
    let start = |tls| Handshakes::start(tls, parts.workers.len()).map(Arc::new);
    let handshakes = parts.tls.map(start).transpose().map_err(Error::Thread)?;
    let mut server = Server {
        workers: Arc::new(RoundRobin {
            workers: parts.workers,
            next: AtomicUsize::new(0),
        }),
        routes: parts.routes,
        handshakes,
        config: parts.config,
        metrics: parts.metrics,
        draining: parts.draining,
        shutdown: shutdown.clone(),
        mismatches: Arc::default(),
        connections: JoinSet::new(),
        eviction: parts.connections,
        budget: parts.budget,
        with_streams: Arc::new(AtomicUsize::new(0)),
    };

    loop {
        let is_full = server.others() >= requests_max;
        let accepted = tokio::select! {
            accepted = listener.accept(), if !is_full => accepted,
            () = tokio::time::sleep(POLL_INTERVAL), if is_full => {
                let ended = server.eviction.make_room(Instant::now(), requests_max);
                server.metrics.count_limited(Limiter::Connections, ended);
                continue;
            }
            Some(ended) = server.connections.join_next_with_id(), if !server.connections.is_empty() => {
                server.eviction.ended(ended.map_or_else(|error| error.id(), |(id, ())| id));
                continue;
            }
            _ = shutdown.wait_for(|stop| *stop) => break,
        };
        match accepted {
            Ok((stream, peer)) => server.serve(stream, peer),
            Err(error) => {
                server.metrics.connections.accept_errors.inc();
                conditions::raise_for(ACCEPT_RECOVERS, ACCEPT_FAILS, "", error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
    // The kernel would reset the connections that still wait to be accepted.
    while server.others() < requests_max
        && let Some(Ok((stream, peer))) = listener.accept().now_or_never()
    {
        server.serve(stream, peer);
    }
    drop(listener);
    let Server {
        mut connections,
        with_streams,
        ..
    } = server;
    let all = async { while connections.join_next().await.is_some() {} };
    let time_limit = async {
        // Workers disconnect their clients gradually.
        while with_streams.load(Ordering::Relaxed) > 0 {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        tokio::time::sleep(SHUTDOWN_TIMEOUT).await;
    };
    tokio::select! {
        () = all => {}
        () = time_limit => {}
    }
    Ok(())
}

/// The open connections, and everything that new ones need.
struct Server {
    routes: Arc<Routes>,
    workers: Arc<RoundRobin>,
    /// `None`: the port has no TLS.
    handshakes: Option<Arc<Handshakes>>,
    config: Arc<Config>,
    metrics: Arc<Metrics>,
    draining: watch::Receiver<bool>,
    shutdown: watch::Receiver<bool>,
    mismatches: Arc<MismatchReporter>,
    connections: JoinSet<()>,
    eviction: HttpConnections,
    budget: Budget,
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
        let load = Load::new(Arc::clone(&self.with_streams), self.budget.clone());
        let of_tls = self.handshakes.as_ref().map_or(0, |_| TLS_BYTES);
        let idle_size = self.budget.part(CONNECTION_BYTES + of_tls);
        // Responses of the API are small, and backends wait for them.
        let _ = stream.set_nodelay(true);
        let connection = Connection {
            peer,
            accepted_at: Instant::now(),
            routes: Arc::clone(&self.routes),
            workers: Arc::clone(&self.workers),
            config: Arc::clone(&self.config),
            load: Arc::clone(&load),
            metrics: Arc::clone(&self.metrics),
            draining: self.draining.clone(),
            shutdown: self.shutdown.clone(),
        };
        let (handshakes, mismatches) = (self.handshakes.clone(), Arc::clone(&self.mismatches));
        let mut shutdown = self.shutdown.clone();
        let serve = async move {
            let _idle_size = idle_size;
            let time_limit = match &handshakes {
                Some(_) => tls::HANDSHAKE,
                None => connection.config.http_idle_timeout,
            };
            let preface = tokio::select! {
                preface = Preface::peek(&stream, time_limit) => preface,
                () = async {
                    let _ = shutdown.wait_for(|stop| *stop).await;
                    tokio::time::sleep(LAST_PREFACE_TIMEOUT).await;
                } => None,
            };
            let Some(preface) = preface else { return };
            let mismatch = match (handshakes, preface) {
                (None, Preface::Http1) => return connection.serve(stream).await,
                (None, Preface::Http2) if connection.config.http2 == Http2::Off => Mismatch::Http2,
                (None, Preface::Http2) => return connection.serve_streams(stream).await,
                (None, Preface::Tls) => Mismatch::Tls,
                (Some(handshakes), Preface::Tls) => {
                    return match handshakes.accept(stream, &connection.load).await {
                        Some(stream) if http2::is_agreed(&stream) => {
                            connection.serve_streams(stream).await
                        }
                        Some(stream) => connection.serve(stream).await,
                        None => {}
                    };
                }
                (Some(_), Preface::Http1 | Preface::Http2) => Mismatch::Plaintext,
                (_, Preface::ProxyProtocol) => Mismatch::ProxyProtocol,
            };
            mismatches.answer(stream, peer, mismatch).await;
        };
        self.eviction.add(self.connections.spawn(serve), load);
    }
}
