//! Shell: one connection of the HTTP server, until it ends or a worker owns it.

use std::convert::Infallible;
use std::future::poll_fn;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Instant;

use axum::body::{Body, HttpBody};
use axum::http::HeaderValue;
use axum::http::header::CONNECTION;
use axum::response::Response;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, watch};
use tokio_tungstenite::tungstenite::handshake::server::write_response;

use super::counting_stream::CountingStream;
use super::http2::{self, Streams};
use super::idle_timer::IdleTimer;
use super::{HEAD_BYTES_MAX, Routes, SHUTDOWN_TIMEOUT};
use crate::config::Config;
use crate::context::{HandOver, Slot};
use crate::core::chunk;
use crate::load::Load;
use crate::metrics::Metrics;
use crate::tls;
use crate::worker::{self, Encryption, Takeover};

/// Over HTTP/1, the idle size of a connection covers a response of this size.
const SMALL_RESPONSE_BYTES: u64 = 4 * 1_024;

/// Distributes clients evenly over the workers.
pub(super) struct RoundRobin {
    pub(super) workers: Vec<worker::Handle>,
    pub(super) next: AtomicUsize,
}

impl RoundRobin {
    pub(super) fn next(&self) -> &worker::Handle {
        let next = self.next.fetch_add(1, Ordering::Relaxed);
        &self.workers[next % self.workers.len()]
    }
}

/// A connection that can be given to a worker.
pub(super) trait Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static {
    fn socket(&self) -> &TcpStream;

    fn into_parts(self) -> (TcpStream, Option<Encryption>);
}

impl Stream for TcpStream {
    fn socket(&self) -> &TcpStream {
        self
    }

    fn into_parts(self) -> (TcpStream, Option<Encryption>) {
        (self, None)
    }
}

impl Stream for tls::Stream {
    fn socket(&self) -> &TcpStream {
        self.get_ref().0
    }

    fn into_parts(self) -> (TcpStream, Option<Encryption>) {
        let (socket, connection) = self.into_inner();
        (socket, Some(Encryption::new(connection)))
    }
}

pub(super) type Answer = BoxFuture<'static, Result<Response, Infallible>>;

/// A function that answers requests.
pub(super) trait Handler: Fn(hyper::Request<Incoming>) -> Answer + Send + 'static {}

impl<T: Fn(hyper::Request<Incoming>) -> Answer + Send + 'static> Handler for T {}

/// One connection of the HTTP server.
pub(super) struct Connection {
    pub(super) peer: IpAddr,
    pub(super) accepted_at: Instant,
    pub(super) routes: Arc<Routes>,
    pub(super) workers: Arc<RoundRobin>,
    pub(super) config: Arc<Config>,
    pub(super) load: Arc<Load>,
    pub(super) metrics: Arc<Metrics>,
    /// Whether load balancers should send requests to other gateways.
    pub(super) draining: watch::Receiver<bool>,
    pub(super) shutdown: watch::Receiver<bool>,
}

impl Connection {
    /// `is_http1`: the connection is closed after its next response when the gateway drains.
    /// HTTP/2 has its own message for that.
    fn handler(&self, hand_over: HandOver, is_http1: bool) -> impl Handler {
        let is_first = AtomicBool::new(true);
        let (routes, load) = (Arc::clone(&self.routes), Arc::clone(&self.load));
        let (peer, accepted_at) = (self.peer, self.accepted_at);
        let draining = self.draining.clone();
        move |request: hyper::Request<Incoming>| {
            let since = if is_first.swap(false, Ordering::Relaxed) {
                accepted_at
            } else {
                Instant::now()
            };
            let slot = Slot {
                hand_over: Arc::clone(&hand_over),
                since,
                peer,
            };
            let (routes, pending) = (Arc::clone(&routes), load.request());
            let draining = draining.clone();
            // The head of HTTP/1 stays in the buffer of its connection.
            let bytes = if is_http1 {
                0
            } else {
                http2::bytes_of(&request)
            };
            let answer = load.answer(bytes, async move { routes.answer(request, slot).await });
            let load = Arc::clone(&load);
            async move {
                let (mut response, is_of_backend) = answer.await;
                let small = SMALL_RESPONSE_BYTES * u64::from(is_http1);
                if !is_of_backend && response.body().size_hint().exact() > Some(small) {
                    count_body(&load, response.body_mut()).await;
                }
                if is_http1 && *draining.borrow() {
                    // Otherwise the server would close it while the next request arrives.
                    let close = HeaderValue::from_static("close");
                    response.headers_mut().insert(CONNECTION, close);
                }
                drop(pending);
                Ok(response)
            }
            .boxed()
        }
    }

    /// Serves a connection over HTTP/2 until it ends. Workers can own some of its streams.
    pub(super) async fn serve_streams(self, stream: impl Stream) {
        if let Err(error) = worker::tune(stream.socket(), &self.config.outbox) {
            tracing::debug!(%error, "a connection has ended before it began");
            return;
        }
        let streams = Arc::new(Streams {
            workers: Arc::clone(&self.workers),
            config: Arc::clone(&self.config),
            load: Arc::clone(&self.load),
            metrics: Arc::clone(&self.metrics),
        });
        let hand_over: HandOver = Arc::new(move |handover, since| {
            let streams = Arc::clone(&streams);
            async move { streams.hand_over(handover, since).await }.boxed()
        });
        let handler = self.handler(hand_over, false);
        let _further = self.load.budget().part(http2::CONNECTION_BYTES);
        let stream = CountingStream::new(stream, &self.load);
        http2::serve(stream, handler, &self.load, &self.config, self.shutdown).await;
    }

    /// Serves a connection over HTTP/1 until it ends or a worker owns it.
    pub(super) async fn serve(mut self, stream: impl Stream) {
        let (handovers, mut handed_over) = mpsc::channel(1);
        let hand_over: HandOver = Arc::new(move |handover, since| {
            let handovers = handovers.clone();
            async move {
                let _ = handovers.send((handover, since)).await;
                std::future::pending().await
            }
            .boxed()
        });
        let handler = self.handler(hand_over, true);
        let stream = TokioIo::new(CountingStream::new(stream, &self.load));
        let mut connection = http1::Builder::new()
            // That timeout would include idle time: see `IdleTimer`.
            .header_read_timeout(None)
            .max_buf_size(HEAD_BYTES_MAX)
            .serve_connection(stream, service_fn(handler));
        let mut idle_timer = IdleTimer::new(self.config.http_idle_timeout);
        let mut stopping = false;
        let handover = loop {
            tokio::select! {
                biased;
                handover = handed_over.recv() => break handover,
                () = poll_fn(|cx| {
                    // Errors mean that the client has disconnected or does not speak HTTP.
                    if connection.poll_without_shutdown(cx).is_ready() {
                        return Poll::Ready(());
                    }
                    idle_timer.poll(cx, &self.load)
                }) => break None,
                _ = self.shutdown.wait_for(|stop| *stop), if !stopping => {}
                () = self.load.asked_to_end(), if !stopping => {}
            }
            stopping = true;
            std::pin::Pin::new(&mut connection).graceful_shutdown();
        };
        let parts = connection.into_parts();
        let Some((handover, since)) = handover else {
            // With TLS, this shows the client that it has received everything.
            let mut stream = parts.io.into_inner().stream;
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, stream.shutdown()).await;
            return;
        };
        let (socket, tls) = parts.io.into_inner().stream.into_parts();
        let socket = worker::tune(&socket, &self.config.outbox).and_then(|()| socket.into_std());
        let first_bytes = match handover.first_bytes {
            bytes if handover.client.has_chunks => chunk::encode(&bytes),
            bytes => bytes,
        };
        match socket.and_then(|socket| Ok((socket, encode(handover.head, &first_bytes)?))) {
            Ok((stream, head)) => {
                let takeover = Takeover {
                    stream,
                    tls,
                    head,
                    leftover: parts.read_buf,
                    client: handover.client,
                    since,
                    pending: None,
                };
                let _waiting = self.load.work();
                self.workers.next().accept(takeover).await;
            }
            Err(error) => {
                tracing::warn!(%error, "could not take a connection from the HTTP server")
            }
        }
    }
}

/// Lets a complete body count for its connection until it is written.
async fn count_body(load: &Arc<Load>, body: &mut Body) {
    if let Ok(whole) = std::mem::take(body).collect().await {
        *body = load.output(whole.to_bytes()).into();
    }
}

/// Encodes the beginning of a response. A worker does not return a connection to the HTTP server, so
/// the end of a stream is the end of its connection.
fn encode(mut head: axum::http::Response<()>, first_bytes: &[u8]) -> io::Result<Bytes> {
    if !head.headers().contains_key(CONNECTION) {
        let close = HeaderValue::from_static("close");
        head.headers_mut().insert(CONNECTION, close);
    }
    let mut bytes = Vec::with_capacity(256);
    write_response(&mut bytes, &head).map_err(io::Error::other)?;
    bytes.extend_from_slice(first_bytes);
    Ok(bytes.into())
}
