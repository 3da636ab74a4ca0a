//! Shell: connections over HTTP/2 (RFC 9113). If a stream is an event stream or a WebSocket
//! (RFC 8441), a worker gets one end of a pair of local sockets for it.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use axum::body::{Body, HttpBody};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::{TokioIo, TokioTimer};
use proto::error::ErrorCode;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;

use super::connection::{Handler, RoundRobin};
use super::idle_timer::IdleTimer;
use super::{HEAD_BYTES_MAX, HEAD_TIMEOUT};
use crate::bridge::{self, LINGER};
use crate::config::{Config, Http2};
use crate::context::Handover;
use crate::cors;
use crate::load::Load;
use crate::metrics::Metrics;
use crate::problem::Problem;
use crate::tls;
use crate::worker::{self, Takeover};

/// Concurrent streams of one connection. RFC 9113 recommends at least 100.
const STREAMS_MAX: u32 = 128;
/// Bytes that a client can send on one stream before the server reads them.
const STREAM_WINDOW: u32 = 64 * 1_024;
/// Bytes that a client can send on all streams of a connection before the server reads them.
const CONNECTION_WINDOW: u32 = 256 * 1_024;
/// Bytes that can wait in one stream for the client.
const SEND_BYTES: usize = 64 * 1_024;
/// The memory that HTTP/2 adds to an idle connection.
pub(super) const CONNECTION_BYTES: usize = 24 * 1_024;
/// The memory of a request, without its head and its body.
const REQUEST_BYTES: usize = 8 * 1_024;
/// The memory of a header, without its name and its value.
const HEADER_BYTES: usize = 128;
/// How often a client is pinged.
const PING_INTERVAL: Duration = Duration::from_secs(20);
/// Open files of a pair of sockets.
pub(crate) const PAIR_FILES: usize = 2;
/// The byte that a worker writes in place of the head of a response. The client does not receive it.
const HEAD_MARKER: [u8; 1] = [0];

/// Whether client and server agreed on HTTP/2 during the TLS handshake (RFC 7301).
pub(super) fn is_agreed(stream: &tls::Stream) -> bool {
    stream.get_ref().1.alpn_protocol() == Some(tls::HTTP2)
}

/// The memory of a request until it is answered, with what the client may send before it is read.
pub(super) fn bytes_of(request: &hyper::Request<Incoming>) -> usize {
    let headers = request.headers().iter();
    let headers = headers.map(|(name, value)| HEADER_BYTES + name.as_str().len() + value.len());
    let target = request.uri().path_and_query();
    let (body, window) = (request.body(), u64::from(STREAM_WINDOW));
    let unread = match body.is_end_stream() {
        true => 0,
        false => body.size_hint().upper().map_or(window, |it| it.min(window)),
    };
    REQUEST_BYTES
        + headers.sum::<usize>()
        + target.map_or(0, |it| it.as_str().len())
        + unread as usize
}

/// Gives streams of one connection to workers.
pub(super) struct Streams {
    pub(super) workers: Arc<RoundRobin>,
    pub(super) config: Arc<Config>,
    pub(super) load: Arc<Load>,
    pub(super) metrics: Arc<Metrics>,
}

tokio::task_local! {
    /// Ends the stream of the current task.
    static END: Arc<Notify>;
}

/// Runs each stream in a task that can be ended. The library would wait forever for a
/// connected client that reads nothing.
#[derive(Clone)]
struct Executor;

impl<F> hyper::rt::Executor<F> for Executor
where
    F: Future + Send + 'static,
{
    fn execute(&self, stream: F) {
        // The library starts a second task to write to an upgraded stream. Both end together.
        let end = END.try_with(Arc::clone).unwrap_or_default();
        let ended = Arc::clone(&end);
        tokio::spawn(END.scope(end, async move {
            tokio::select! {
                _ = stream => {}
                () = ended.notified() => ended.notify_one(),
            }
        }));
    }
}

/// An extension of each request. It makes the client open another connection for its next
/// requests, so that a balancer of TCP chooses again. Open streams continue.
#[derive(Clone, Default)]
pub(crate) struct GoAway(Arc<Notify>);

impl GoAway {
    pub(crate) fn send(&self) {
        self.0.notify_one();
    }
}

/// Serves a connection until it ends or has been idle for too long.
pub(super) async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    handler: impl Handler,
    load: &Load,
    config: &Config,
    mut shutdown: watch::Receiver<bool>,
) {
    let go_away = GoAway::default();
    let asked_to_go = Arc::clone(&go_away.0);
    let service = hyper::service::service_fn(move |mut request: hyper::Request<Incoming>| {
        request.extensions_mut().insert(go_away.clone());
        handler(request)
    });
    let mut builder = http2::Builder::new(Executor);
    // Without this offer, browsers open their WebSockets over HTTP/1.1.
    if config.http2 == Http2::All {
        builder.enable_connect_protocol();
    }
    let connection = builder
        .timer(TokioTimer::new())
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES_MAX as u32)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(SEND_BYTES)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    let mut idle_timer = IdleTimer::new(config.http_idle_timeout);
    let mut stopping = false;
    loop {
        let ended = poll_fn(|cx| {
            // Errors mean that the client has disconnected or violated the protocol.
            if connection.as_mut().poll(cx).is_ready() {
                return Poll::Ready(true);
            }
            idle_timer.poll(cx, load).map(|()| false)
        });
        tokio::select! {
            biased;
            has_ended = ended => if has_ended || stopping {
                return;
            },
            _ = shutdown.wait_for(|stop| *stop), if !stopping => {}
            () = asked_to_go.notified(), if !stopping => {}
            () = load.asked_to_end(), if !stopping => {}
        }
        stopping = true;
        connection.as_mut().graceful_shutdown();
        // Bounds the wait for a client that does not disconnect.
        idle_timer = IdleTimer::new(HEAD_TIMEOUT);
    }
}

impl Streams {
    /// Gives a stream to a worker.
    pub(super) async fn hand_over(&self, mut handover: Handover, since: Instant) -> Response {
        // Without these headers, a browser takes a refusal for final.
        let cors = cors::headers_of(handover.head.headers());
        if let Err(refusal) = handover.client.permit.reserve_files(PAIR_FILES) {
            self.metrics.count_limited(refusal.limiter, 1);
            return (cors, Problem::from(refusal)).into_response();
        }
        match self.try_hand_over(handover, since).await {
            Ok(response) => response,
            Err(error) => {
                // Clients must not be able to fill the log.
                tracing::debug!(%error, "could not give a stream to a worker");
                let message = format!("this stream cannot be served: {error}");
                (cors, Problem::new(ErrorCode::OverCapacity, message)).into_response()
            }
        }
    }

    async fn try_hand_over(&self, handover: Handover, since: Instant) -> io::Result<Response> {
        let Handover {
            head,
            first_bytes,
            client,
            upgrade,
        } = handover;
        let time_limit = worker::write_timeout(&self.config.outbox);
        let (near, far) = bridge::pair()?;
        worker::tune(&far, &self.config.outbox)?;
        let takeover = Takeover {
            stream: far,
            tls: None,
            head: match upgrade {
                Some(_) => Bytes::new(),
                None => [&HEAD_MARKER, &*first_bytes].concat().into(),
            },
            leftover: Bytes::new(),
            client,
            since,
            pending: Some(self.load.stream()),
        };
        if !self.workers.next().accept(takeover).await {
            return Err(io::Error::other("the gateway is shutting down"));
        }
        let end = END.try_with(Arc::clone).unwrap_or_default();
        let load = Arc::clone(&self.load);
        match upgrade {
            Some(upgrade) => {
                tokio::spawn(carry(upgrade, near, load, time_limit, end));
                // HTTP/2 has no further WebSocket handshake (RFC 8441, 5).
                Ok(StatusCode::OK.into_response())
            }
            None => event_stream(head.into_parts().0.headers, near, load, time_limit, end).await,
        }
    }
}

async fn carry(
    upgrade: OnUpgrade,
    near: UnixStream,
    load: Arc<Load>,
    time_limit: Duration,
    end: Arc<Notify>,
) {
    if let Ok(Ok(client)) = timeout(time_limit, upgrade).await {
        bridge::carry(TokioIo::new(client), near, &load, time_limit).await;
    }
    // Everything has been sent, or the client no longer reads.
    end.notify_one();
}

/// Returns the response as soon as the worker has written the first bytes.
async fn event_stream(
    headers: HeaderMap,
    near: UnixStream,
    load: Arc<Load>,
    time_limit: Duration,
    end: Arc<Notify>,
) -> io::Result<Response> {
    let begun = bridge::read(&near).await;
    if begun.is_empty() {
        return Err(io::Error::other("the gateway is shutting down"));
    }
    let begun = load.output(begun.slice(HEAD_MARKER.len()..));
    let (pieces, mut taken) = mpsc::channel::<Option<Bytes>>(1);
    tokio::spawn(async move {
        if pump(near, load, begun, &pieces, time_limit).await.is_err() {
            end.notify_one();
        }
    });
    let body = stream::poll_fn(move |cx| taken.poll_recv(cx).map(Option::flatten));
    let body = Body::from_stream(body.map(Ok::<_, Infallible>));
    Ok((headers, body).into_response())
}

/// The client has read nothing for too long.
struct WriteTimeout;

/// Copies the output of a worker to the response. `Ok`: all of it was sent, or the client has
/// disconnected.
async fn pump(
    near: UnixStream,
    load: Arc<Load>,
    begun: Bytes,
    pieces: &mpsc::Sender<Option<Bytes>>,
    time_limit: Duration,
) -> Result<(), WriteTimeout> {
    let mut piece = Some(begun);
    loop {
        let is_last = piece.is_none();
        match timeout(time_limit, pieces.send(piece)).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return Ok(()),
            Err(_) => return Err(WriteTimeout),
        }
        if is_last {
            return timeout(LINGER, pieces.closed())
                .await
                .map_err(|_| WriteTimeout);
        }
        let read = tokio::select! {
            read = bridge::read(&near) => read,
            () = pieces.closed() => return Ok(()),
        };
        piece = (!read.is_empty()).then(|| load.output(read));
    }
}
