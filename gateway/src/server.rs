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
mod listener;
mod patience;
mod routes;
mod spoken;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures_util::FutureExt;
use proto_bus::conditions::{self, of_gateways::ACCEPT_FAILS};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::Config;
#[cfg(doc)]
use crate::context::Slot;
use crate::core::limits::Limiter;
use crate::error::Error;
use crate::load::Load;
use crate::metrics::Metrics;
use crate::tls::{self, Tls};
use crate::worker;
use connection::{Connection, RoundRobin};
pub(crate) use http2::{GoAway, PAIR_FILES};
use idlers::Idlers;
pub(crate) use listener::Bound;
use listener::Listener;
pub(crate) use routes::Routes;
use spoken::{Mistakes, Spoken};

/// How long a client can take to send the head of a request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a request's head.
const HEAD_BYTES_MAX: usize = 16 * 1_024;
/// How long the server waits when no file descriptors are left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Accepting works again after this time without a failure.
const ACCEPT_RECOVERS: Duration = Duration::from_secs(2);
/// How often the server checks for room while it is full.
const LOOK_FOR_ROOM: Duration = Duration::from_millis(20);
/// How long pending requests can take at shutdown.
const SHUTDOWN_PATIENCE: Duration = Duration::from_secs(2);
/// How long the first bytes of a new connection can take at shutdown.
const LAST_CALL: Duration = Duration::from_millis(250);

/// The parts that a server is made of.
pub(crate) struct Serving {
    pub(crate) routes: Arc<Routes>,
    pub(crate) workers: Vec<worker::Handle>,
    pub(crate) tls: Option<Tls>,
    pub(crate) config: Arc<Config>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) draining: watch::Receiver<bool>,
}

/// Accepts and serves connections until the shutdown.
pub(crate) async fn run(
    listener: Listener,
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
            Ok((stream, peer)) => server.serve(stream, peer),
            Err(error) => {
                server.metrics.accept_errors.inc();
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
    routes: Arc<Routes>,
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
            routes: Arc::clone(&self.routes),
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
                    connection.serve_streams(stream, PAIR_FILES).await;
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
