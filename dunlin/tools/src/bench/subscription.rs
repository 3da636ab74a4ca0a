//! Opens the connection of one subscriber: TCP, TLS, the upgrade to a WebSocket, and the
//! subscription.

use std::cell::RefCell;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{self, Poll};
use std::time::Duration;

use anyhow::{Context, anyhow, bail, ensure};
use flate2::Decompress;
use gateway::protocol::centrifuge::messages::StreamPosition;
use hyper::StatusCode;
use hyper::header::{HeaderValue, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_EXTENSIONS};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::{TcpSocket, TcpStream};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::handshake::client::{Response, generate_request};
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::handshake::machine::TryParse;
use tokio_tungstenite::tungstenite::protocol::frame::Frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};

use super::dialect::Dialect;
use super::frames::{Compression, Frames, Inflater};
use super::handshake::Handshake;
use crate::client::{CONNECT_TIMEOUT, PermanentError, Server, Stream, problem};

/// Maximum time for one client to subscribe.
pub(super) const SUBSCRIBE_TIMEOUT: Duration = Duration::from_secs(20);
/// Receive buffer of a stalled subscriber, in bytes.
const STALLED_RECEIVE_BUFFER: u32 = 4_096;
/// Maximum size of the response to an upgrade.
const RESPONSE_BYTES_MAX: usize = 64 * 1_024;
/// Room for one read, enough for a usual reply with recovered publications.
const READ_BYTES: usize = 8 * 1_024;
/// The offer of Chromium.
const OFFER: &str = "permessage-deflate; client_max_window_bits";
const CLOSED: &str = "the server closed a connection before the subscription";

/// What all subscribers of a process have in common.
pub(super) struct Opener<'a> {
    pub(super) server: &'a Server,
    pub(super) address: SocketAddr,
    pub(super) dialect: Dialect,
    pub(super) offers_compression: bool,
    pub(super) is_stalled: bool,
    pub(super) inflater: &'a RefCell<Inflater>,
    /// Counts the bytes that TCP has delivered, which include those of TLS.
    pub(super) wire_bytes: &'a Arc<AtomicU64>,
}

/// A connection that has subscribed.
pub(super) struct Subscription {
    pub(super) stream: Box<dyn Stream>,
    pub(super) frames: Frames,
    /// The position of a client that recovers.
    pub(super) position: Option<StreamPosition>,
}

impl Opener<'_> {
    /// Connects from `source`, or from an address that the kernel chooses, and subscribes.
    pub(super) async fn open(
        &self,
        source: Option<SocketAddr>,
        mut handshake: Handshake<'_>,
    ) -> anyhow::Result<Subscription> {
        let opening = async {
            let (path, mut unread) = (handshake.path(), Vec::with_capacity(READ_BYTES));
            let (mut stream, mut frames) = self.open_socket(source, &path, &mut unread).await?;
            loop {
                frames.feed(&unread, &mut self.inflater.borrow_mut(), |message| {
                    handshake.receive(message.bytes)
                })?;
                if handshake.is_complete() {
                    return Ok(Subscription {
                        stream,
                        frames,
                        position: handshake.position,
                    });
                }
                if !handshake.unsent.is_empty() {
                    let unsent = std::mem::take(&mut handshake.unsent);
                    send(&mut stream, &framed(unsent, self.dialect)?).await?;
                }
                unread.clear();
                ensure!(
                    stream.read_buf(&mut unread).await.context(CLOSED)? > 0,
                    CLOSED
                );
            }
        };
        let seconds = SUBSCRIBE_TIMEOUT.as_secs();
        tokio::time::timeout(SUBSCRIBE_TIMEOUT, opening)
            .await
            .map_err(|_| {
                anyhow!(
                    "no confirmation of a subscription, or too little of its history, within \
                     {seconds} s"
                )
            })?
    }

    /// Opens a WebSocket, and leaves in `unread` what has arrived after the response.
    pub(super) async fn open_socket(
        &self,
        source: Option<SocketAddr>,
        path: &str,
        unread: &mut Vec<u8>,
    ) -> anyhow::Result<(Box<dyn Stream>, Frames)> {
        let connected = self.connect(source).await;
        let stream = CountedStream {
            stream: connected.with_context(|| format!("could not connect to {}", self.server))?,
            bytes: Arc::clone(self.wire_bytes),
        };
        let mut stream = self.server.secure_for_benchmark(stream).await?;
        let compression = self.upgrade(&mut stream, path, unread).await?;
        Ok((stream, Frames::new(compression)))
    }

    async fn connect(&self, source: Option<SocketAddr>) -> anyhow::Result<TcpStream> {
        let socket = match self.address {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        if self.is_stalled {
            socket.set_recv_buffer_size(STALLED_RECEIVE_BUFFER)?;
        }
        if let Some(source) = source {
            socket.bind(source)?;
        }
        let connected = tokio::time::timeout(CONNECT_TIMEOUT, socket.connect(self.address)).await;
        let stream = connected.map_err(|_| anyhow!("no answer from {}", self.address))??;
        stream.set_nodelay(true)?;
        // Close with a reset, so that no ports stay in TIME_WAIT for the next run.
        stream.set_zero_linger()?;
        Ok(stream)
    }

    async fn upgrade(
        &self,
        stream: &mut Box<dyn Stream>,
        path: &str,
        unread: &mut Vec<u8>,
    ) -> anyhow::Result<Compression> {
        let mut request = self.server.websocket(path).into_client_request()?;
        if self.offers_compression {
            let offer = HeaderValue::from_static(OFFER);
            request
                .headers_mut()
                .insert(SEC_WEBSOCKET_EXTENSIONS, offer);
        }
        let (request, key) = generate_request(request)?;
        send(stream, &request).await?;
        let not_http = || {
            let server = self.server;
            PermanentError(format!(
                "{server} does not speak HTTP; if it uses TLS, write https://"
            ))
        };
        let response = loop {
            ensure!(stream.read_buf(unread).await.context(CLOSED)? > 0, CLOSED);
            if let Some((length, response)) = Response::try_parse(unread).map_err(|_| not_http())? {
                unread.drain(..length);
                break response;
            }
            ensure!(unread.len() <= RESPONSE_BYTES_MAX, not_http());
        };
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            let problem = problem(response.status(), &String::from_utf8_lossy(unread));
            bail!("the server refused a WebSocket: {problem}");
        }
        let accept = response.headers().get(SEC_WEBSOCKET_ACCEPT);
        ensure!(
            accept.is_some_and(|accept| *accept == derive_accept_key(key.as_bytes())),
            "the server answered an upgrade with a wrong Sec-WebSocket-Accept"
        );
        if !self.offers_compression {
            return Ok(Compression::Off);
        }
        Ok(accepted_compression(&response)?)
    }
}

fn accepted_compression(response: &Response) -> Result<Compression, PermanentError> {
    let extension = response.headers().get(SEC_WEBSOCKET_EXTENSIONS);
    let extension = extension.and_then(|value| value.to_str().ok());
    let mut parts = extension.unwrap_or_default().split(';').map(str::trim);
    if parts.next() != Some("permessage-deflate") {
        return Err(PermanentError(
            "the server declined compression (permessage-deflate); start Dunlin with \
             --compression, or Centrifugo with websocket.compression, or measure without \
             --compression"
                .into(),
        ));
    }
    Ok(if parts.any(|part| part == "server_no_context_takeover") {
        Compression::PerMessage
    } else {
        Compression::WithContext(Decompress::new(false))
    })
}

pub(super) fn framed(messages: Vec<Vec<u8>>, dialect: Dialect) -> anyhow::Result<Vec<u8>> {
    let kind = match dialect {
        Dialect::CentrifugoProtobuf => Data::Binary,
        _ => Data::Text,
    };
    let (mut bytes, mask) = (Vec::new(), proto::random::number() as u32);
    for message in messages {
        let mut frame = Frame::message(message, OpCode::Data(kind), true);
        frame.header_mut().mask = Some(mask.to_ne_bytes());
        frame.format(&mut bytes)?;
    }
    Ok(bytes)
}

pub(super) async fn send(stream: &mut Box<dyn Stream>, bytes: &[u8]) -> anyhow::Result<()> {
    stream.write_all(bytes).await.context(CLOSED)?;
    stream.flush().await.context(CLOSED)
}

/// A connection that counts the bytes that are read from it.
struct CountedStream {
    stream: TcpStream,
    bytes: Arc<AtomicU64>,
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let polled = Pin::new(&mut self.stream).poll_read(context, buffer);
        let read = buffer.filled().len() - before;
        self.bytes.fetch_add(read as u64, Ordering::Relaxed);
        polled
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    /// TLS passes the records of a handshake together, and they should share a packet.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut task::Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(
        mut self: Pin<&mut Self>,
        context: &mut task::Context<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
