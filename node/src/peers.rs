//! Shell: QUIC between nodes: calls with one reply each, [streams](streams) that stay open,
//! and datagrams that may be lost. Each pair of nodes has one connection per direction,
//! which is made when it is needed, and again after it has broken. Every wait has a time
//! limit.

mod quic_runtime;
pub(crate) mod streams;
pub mod tls;
pub(crate) mod wire;

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use proto::format::Format;
use proto::id::NodeId;
use quinn::{
    ClientConfig, Connection, Endpoint, EndpointConfig, ServerConfig, TransportConfig, VarInt,
};
use quinn_proto::HashedConnectionIdGenerator;
use runtime::conditions::{self, of_nodes};
use rustls::pki_types::CertificateDer;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::core::cluster::RaftId;
use tls::Tls;
use wire::{BYTES_MAX, Call, Greeting, Hello, Refusal, Reply, decode, encode, encode_in};

/// Longest time to establish a connection.
const CONNECT: Duration = Duration::from_secs(2);
/// If the other node connects to this one by itself, but has not answered an attempt of
/// this node for this long, the attempt was sent before the other node was listening, and
/// is repeated.
const FRESH: Duration = Duration::from_millis(250);
/// Assumed round-trip time before it is measured. The first datagram of a connection is
/// sent again after three times as long.
const INITIAL_RTT: Duration = Duration::from_millis(50);
/// Pause after a failed connection before the next attempt.
const COOL_DOWN: Duration = Duration::from_millis(200);
/// Silence after which a connection is given up.
const IDLE: Duration = Duration::from_secs(3);
/// How often a packet is sent on a silent connection to keep it alive.
const KEEP_ALIVE: Duration = Duration::from_millis(500);
/// Longest time to close all connections.
const FAREWELL: Duration = Duration::from_millis(500);
/// Longest time to answer a call. Every caller gives up earlier.
const ANSWER: Duration = Duration::from_secs(6);
/// How often the same problem is logged.
const COMPLAIN: Duration = Duration::from_secs(10);
/// Most logged problems that are remembered. Beyond it, all are forgotten.
const COMPLAINTS_MAX: usize = 256;
/// Most calls of one node that are answered at the same time.
const STREAMS_MAX: u32 = 256;
/// Packets that may arrive before QUIC acknowledges them. Each acknowledgement wakes the sender.
/// Fewer than the first congestion window has, so that a transfer does not wait for a timer.
const UNACKNOWLEDGED_MAX: u32 = 7;
/// Most accepted connections.
const CONNECTIONS_MAX: usize = 512;
/// Most bytes of the first message.
const HELLO_BYTES_MAX: usize = 4_096;

/// The node that answers other nodes.
pub(crate) trait PeerHandler: Send + Sync + 'static {
    /// The present hello of this node.
    fn hello(&self) -> Hello;

    /// The version of its hellos.
    fn format(&self) -> Format;

    /// Whether this node and another one can be in the same cluster. Called at both ends of
    /// every connection.
    fn check_hello(&self, other: &Hello) -> Result<(), Refusal>;

    /// Answers a call.
    fn serve(self: Arc<Self>, from: Hello, call: Call) -> BoxFuture<'static, Reply>;

    /// An owner has opened a stream to this node.
    fn accept_stream(&self, from: Hello, way: streams::Stream);

    /// A node has sent a beat.
    fn receive_beat(&self, from: &Hello, beat: &[u8]);
}

/// A received datagram.
#[derive(Debug)]
pub(crate) struct Datagram {
    pub(crate) from: RaftId,
    pub(crate) bytes: Bytes,
}

/// Why there is no reply.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    /// The two nodes cannot be in the same cluster.
    #[error("the node at {address} and this one cannot be in the same cluster: {}", refusal.reason)]
    Refused { address: String, refusal: Refusal },
    /// The node is unreachable, or did not answer.
    #[error("could not reach a node at {address}: {reason}")]
    Unreachable { address: String, reason: String },
}

/// The state of the connection to an address.
#[derive(Debug, Clone)]
enum ConnectionState {
    Connecting,
    Up(Connection),
    Down(Error),
}

/// The connection to an address, and the signal that speeds it up.
struct Route {
    way: watch::Receiver<ConnectionState>,
    /// The node at this address has connected to this one.
    heard: Arc<Notify>,
}

/// The connections to all other nodes. Clones share them.
#[derive(Clone)]
pub(crate) struct Peers {
    endpoint: Endpoint,
    transport: Arc<TransportConfig>,
    /// For connections that this node makes. The endpoint has the one for all others.
    client: Arc<Mutex<ClientConfig>>,
    node: Arc<dyn PeerHandler>,
    ways: Arc<Mutex<HashMap<String, Route>>>,
    complaints: Arc<Mutex<RecentErrors>>,
}

/// Problems that were logged recently, so that repeated attempts do not fill the log.
#[derive(Debug, Default)]
struct RecentErrors(HashMap<(IpAddr, String), Instant>);

impl RecentErrors {
    /// Whether to log this now.
    fn is_due(&mut self, of: IpAddr, reason: &str, now: Instant) -> bool {
        let key = (of, reason.to_owned());
        let last = self.0.get(&key);
        if last.is_some_and(|at| now.saturating_duration_since(*at) < COMPLAIN) {
            return false;
        }
        if self.0.len() >= COMPLAINTS_MAX {
            self.0.clear();
        }
        self.0.insert(key, now);
        true
    }
}

/// Whether this connection can be used, or has to be waited for.
fn is_usable(way: &watch::Receiver<ConnectionState>) -> bool {
    match &*way.borrow() {
        // The task that connects holds the sender while it connects, and during the pause
        // after a failure.
        ConnectionState::Connecting | ConnectionState::Down(_) => way.has_changed().is_ok(),
        ConnectionState::Up(connection) => connection.close_reason().is_none(),
    }
}

/// Nodes that have a connection to an earlier process with the same key learn at once that it has
/// ended, instead of after a timeout: RFC 9000, section 10.3.
fn endpoint_config(reset_key: &[u8; 32]) -> EndpointConfig {
    let reset_key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, reset_key);
    // An endpoint resets only connections whose ids it recognises, so their key must survive too.
    let derived = ring::hmac::sign(&reset_key, b"connection ids");
    let id_key = derived.as_ref().first_chunk().expect("a tag has 32 bytes");
    let id_key = u64::from_le_bytes(*id_key);
    let mut config = EndpointConfig::new(Arc::new(reset_key));
    config.cid_generator(move || Box::new(HashedConnectionIdGenerator::from_key(id_key)));
    config
}

impl Peers {
    /// Begins to listen. Must be called in a runtime.
    pub(crate) fn bind(
        address: SocketAddr,
        tls: Tls,
        reset_key: &[u8; 32],
        node: Arc<dyn PeerHandler>,
        datagrams: mpsc::Sender<Datagram>,
    ) -> std::io::Result<Self> {
        let mut acks = quinn::AckFrequencyConfig::default();
        acks.ack_eliciting_threshold(VarInt::from_u32(UNACKNOWLEDGED_MAX));
        let mut transport = TransportConfig::default();
        transport
            .max_idle_timeout(Some(IDLE.try_into().map_err(std::io::Error::other)?))
            .keep_alive_interval(Some(KEEP_ALIVE))
            .initial_rtt(INITIAL_RTT)
            .ack_frequency_config(Some(acks))
            .max_concurrent_bidi_streams(VarInt::from_u32(STREAMS_MAX))
            .max_concurrent_uni_streams(VarInt::from_u32(0));
        let transport = Arc::new(transport);
        let (client, server) = configured(tls, &transport);
        let endpoint = Endpoint::new(
            endpoint_config(reset_key),
            Some(server),
            std::net::UdpSocket::bind(address)?,
            Arc::new(quic_runtime::Runtime),
        )?;
        let peers = Self {
            endpoint,
            transport,
            client: Arc::new(Mutex::new(client)),
            node,
            ways: Arc::default(),
            complaints: Arc::default(),
        };
        tokio::spawn(peers.clone().accept(datagrams));
        Ok(peers)
    }

    /// Uses these certificates for new connections, in both directions.
    pub(crate) fn renew(&self, tls: Tls) {
        let (client, server) = configured(tls, &self.transport);
        self.endpoint.set_server_config(Some(server));
        *self.client.lock().unwrap_or_else(PoisonError::into_inner) = client;
    }

    fn client(&self) -> ClientConfig {
        let client = self.client.lock();
        client.unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The address on which this node listens.
    pub(crate) fn local_address(&self) -> std::io::Result<SocketAddr> {
        self.endpoint.local_addr()
    }

    /// Closes all connections, and waits a moment until the other nodes know.
    pub(crate) async fn close(&self) {
        self.endpoint.close(VarInt::from_u32(0), b"the node ends");
        // Nodes that do not answer will notice the silence.
        let _ = timeout(FAREWELL, self.endpoint.wait_idle()).await;
    }

    /// Calls the node at an address.
    pub(crate) async fn call(
        &self,
        address: &str,
        call: &Call,
        within: Duration,
    ) -> Result<Reply, Error> {
        let unreachable = |reason: String| Error::Unreachable {
            address: address.to_owned(),
            reason,
        };
        let asking = async {
            let connection = self.connection(address).await?;
            ask(&connection, call).await.map_err(unreachable)
        };
        match timeout(within, asking).await {
            Ok(reply) => reply,
            Err(_) => Err(unreachable(format!("no answer within {within:?}"))),
        }
    }

    /// Sends a datagram if there is a connection. If not, it is dropped, and a connection
    /// is made for the next one.
    pub(crate) fn datagram(&self, address: &str, bytes: Bytes) {
        let way = self.connection_to(address);
        if let ConnectionState::Up(connection) = &*way.borrow() {
            // An error means that the datagram is too large or not supported. Ours are
            // small, and their senders repeat them.
            let _ = connection.send_datagram(bytes);
        }
    }

    /// The round trip to the node at an address. `None`: there is no connection.
    pub(crate) fn round_trip(&self, address: &str) -> Option<Duration> {
        match &*self.connection_to(address).borrow() {
            ConnectionState::Up(connection) => Some(connection.rtt()),
            _ => None,
        }
    }

    /// Opens a stream to the node at an address.
    pub(crate) async fn open(&self, address: &str) -> Result<streams::Stream, Error> {
        let connection = self.connection(address).await?;
        let opening = async {
            let (mut send, receive) = connection.open_bi().await?;
            send.write_all(&[streams::TAG]).await?;
            Ok(streams::Stream { send, receive })
        };
        // It waits while the other end allows no more streams.
        let opened = timeout(CONNECT, opening).await;
        let opened =
            opened.unwrap_or_else(|_| Err(TransportError(format!("no stream within {CONNECT:?}"))));
        opened.map_err(|TransportError(reason)| Error::Unreachable {
            address: address.to_owned(),
            reason,
        })
    }

    async fn connection(&self, address: &str) -> Result<Connection, Error> {
        let mut way = self.connection_to(address);
        let state = way
            .wait_for(|way| !matches!(way, ConnectionState::Connecting))
            .await
            .map(|way| way.clone());
        match state {
            Ok(ConnectionState::Up(connection)) => Ok(connection),
            Ok(ConnectionState::Down(error)) => Err(error),
            Ok(ConnectionState::Connecting) | Err(_) => Err(Error::Unreachable {
                address: address.to_owned(),
                reason: "the attempt to connect was given up".into(),
            }),
        }
    }

    /// The connection to an address. A broken one is made again.
    fn connection_to(&self, address: &str) -> watch::Receiver<ConnectionState> {
        let mut ways = self.ways.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Route { way, .. }) = ways.get(address)
            && is_usable(way)
        {
            return way.clone();
        }
        // Nodes can move, so unused connections to earlier addresses are dropped.
        ways.retain(|_, route| is_usable(&route.way));
        let (made, way) = watch::channel(ConnectionState::Connecting);
        let heard = Arc::new(Notify::new());
        let route = Route {
            way: way.clone(),
            heard: Arc::clone(&heard),
        };
        ways.insert(address.to_owned(), route);
        tokio::spawn(
            self.clone()
                .connect_and_watch(address.to_owned(), made, heard),
        );
        way
    }

    async fn connect_and_watch(
        self,
        to: String,
        made: watch::Sender<ConnectionState>,
        heard: Arc<Notify>,
    ) {
        let is_there = async {
            sleep(FRESH).await;
            heard.notified().await;
        };
        let connected = connected(|| self.connect(&to), is_there).await;
        let connected = connected.unwrap_or_else(|| {
            Err(Error::Unreachable {
                reason: format!("no answer within {CONNECT:?}"),
                address: to.clone(),
            })
        });
        match connected {
            Ok(connection) => {
                made.send_replace(ConnectionState::Up(connection));
            }
            Err(error) => {
                tracing::debug!(%error, "no connection to a node");
                made.send_replace(ConnectionState::Down(error));
                tokio::select! {
                    () = sleep(COOL_DOWN) => {}
                    () = heard.notified() => {}
                }
            }
        }
    }

    /// The node at this address has connected to this one, so it can be reached.
    fn mark_reachable(&self, address: &str) {
        let ways = self.ways.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(route) = ways.get(address) {
            route.heard.notify_waiters();
        }
    }

    async fn connect(&self, address: &str) -> Result<Connection, Error> {
        let unreachable = |reason: String| Error::Unreachable {
            address: address.to_owned(),
            reason,
        };
        let refused = |refusal: Refusal| Error::Refused {
            address: address.to_owned(),
            refusal,
        };
        let resolved = tokio::net::lookup_host(address)
            .await
            .map_err(|error| unreachable(format!("the name does not resolve: {error}")))?;
        // `localhost` may resolve to ::1 first, which a node on 127.0.0.1 cannot reach.
        let mut reason = "the name has no address".to_owned();
        let mut connected = None;
        for to in resolved {
            match self.endpoint.connect_with(self.client(), to, tls::ANY_NODE) {
                Err(error) => reason = error.to_string(),
                Ok(connecting) => match connecting.await {
                    Ok(connection) => {
                        connected = Some(connection);
                        break;
                    }
                    Err(error) => reason = tls::explain_handshake(&error),
                },
            }
        }
        let connection = connected.ok_or_else(|| unreachable(reason))?;
        let greet = async {
            let (mut send, mut receive) = connection.open_bi().await?;
            send.write_all(&encode_in(self.node.format(), &self.node.hello()))
                .await?;
            send.finish()?;
            Ok(receive.read_to_end(HELLO_BYTES_MAX).await?)
        };
        let bytes = greet.await.map_err(|error: TransportError| {
            // The server rejects client certificates after the client has completed the
            // handshake.
            unreachable(
                connection
                    .close_reason()
                    .map_or(error.0, |reason| tls::explain_handshake(&reason)),
            )
        })?;
        match decode::<Greeting>(&bytes).map_err(|why| refused(Refusal::because(why)))? {
            Greeting::Refused(refusal) => Err(refused(refusal)),
            Greeting::Welcome(hello) => {
                check_certificate(&connection, &hello.name)
                    .map_err(|why| refused(Refusal::because(why)))?;
                self.node.check_hello(&hello).map_err(refused)?;
                Ok(connection)
            }
        }
    }

    async fn accept(self, datagrams: mpsc::Sender<Datagram>) {
        while let Some(incoming) = self.endpoint.accept().await {
            if self.endpoint.open_connections() > CONNECTIONS_MAX {
                incoming.refuse();
                continue;
            }
            let (peers, datagrams) = (self.clone(), datagrams.clone());
            let from = incoming.remote_address();
            tokio::spawn(async move {
                match incoming.await {
                    Ok(connection) => peers.serve_connection(connection, datagrams).await,
                    // A node that has just started receives the attempts that others have given up.
                    Err(quinn::ConnectionError::ConnectionClosed(close))
                        if close.error_code == quinn::TransportErrorCode::APPLICATION_ERROR => {}
                    Err(error) => {
                        let reason = tls::explain_handshake(&error);
                        if peers.should_log(from, &reason) {
                            tracing::warn!(%from, %reason, "rejected a connection from another node");
                        }
                    }
                }
            });
        }
    }

    fn should_log(&self, of: SocketAddr, reason: &str) -> bool {
        report_rejection(&of.ip().to_string(), reason);
        let mut complaints = self
            .complaints
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        complaints.is_due(of.ip(), reason, Instant::now())
    }

    /// Serves an accepted connection until it ends.
    async fn serve_connection(self, connection: Connection, datagrams: mpsc::Sender<Datagram>) {
        let other = match timeout(CONNECT, self.greet(&connection)).await {
            Ok(Ok(other)) => other,
            Ok(Err(TransportError(reason))) => {
                let from = connection.remote_address();
                if self.should_log(from, &reason) {
                    tracing::warn!(%from, %reason, "rejected another node");
                }
                return;
            }
            Err(_) => return,
        };
        loop {
            tokio::select! {
                stream = connection.accept_bi() => {
                    let Ok((send, receive)) = stream else { return };
                    let (node, other) = (Arc::clone(&self.node), other.clone());
                    tokio::spawn(attend_stream(node, other, send, receive));
                }
                datagram = connection.read_datagram() => {
                    let Ok(bytes) = datagram else { return };
                    if let Some(beat) = bytes.strip_prefix(&wire::BEAT) {
                        self.node.receive_beat(&other, beat);
                        continue;
                    }
                    // If the queue is full, the datagram is dropped.
                    let _ = datagrams.try_send(Datagram { from: other.raft_id, bytes });
                }
            }
        }
    }

    async fn greet(&self, connection: &Connection) -> Result<Hello, TransportError> {
        let (mut send, mut receive) = connection.accept_bi().await?;
        let bytes = receive.read_to_end(HELLO_BYTES_MAX).await?;
        let checked = decode::<Hello>(&bytes)
            .and_then(|other| check_certificate(connection, &other.name).map(|()| other))
            .map_err(Refusal::because)
            .and_then(|other| self.node.check_hello(&other).map(|()| other));
        let greeting = match &checked {
            Ok(_) => Greeting::Welcome(self.node.hello()),
            Err(refusal) => Greeting::Refused(refusal.clone()),
        };
        send.write_all(&encode_in(self.node.format(), &greeting))
            .await?;
        send.finish()?;
        match &checked {
            Ok(other) => self.mark_reachable(&other.address),
            // The connection is dropped after the other end has read the answer.
            Err(_) => drop(send.stopped().await),
        }
        checked.map_err(|refusal| TransportError(refusal.reason))
    }
}

/// The configurations of both ends, with the settings for connections.
fn configured(tls: Tls, transport: &Arc<TransportConfig>) -> (ClientConfig, ServerConfig) {
    let Tls {
        mut client,
        mut server,
        ..
    } = tls;
    client.transport_config(Arc::clone(transport));
    server.transport_config(Arc::clone(transport));
    (client, server)
}

/// Connects. If `is_there` completes first, the other node is listening but has not
/// answered, and the attempt is repeated once: the first one was sent too early, and QUIC
/// would repeat it too late. `None`: timeout.
async fn connected<F: Future>(
    connect: impl Fn() -> F,
    is_there: impl Future<Output = ()>,
) -> Option<F::Output> {
    tokio::select! {
        biased;
        connected = timeout(CONNECT, connect()) => connected.ok(),
        () = is_there => timeout(CONNECT, connect()).await.ok(),
    }
}

/// Why a stream or connection broke, as text.
struct TransportError(String);

macro_rules! failed_from {
    ($($error:ty),+) => {
        $(impl From<$error> for TransportError {
            fn from(error: $error) -> Self {
                Self(error.to_string())
            }
        })+
    };
}

failed_from!(
    quinn::ConnectionError,
    quinn::WriteError,
    quinn::ClosedStream,
    quinn::ReadError,
    quinn::ReadToEndError
);

/// Reads the rest of a message that begins with `message`. The chunks are read in order,
/// because quinn 0.11 returns repeated data twice if a stream is first read in order and
/// then out of order, as `read_to_end` does.
async fn read_to_end(
    mut message: Vec<u8>,
    receive: &mut quinn::RecvStream,
) -> Result<Vec<u8>, TransportError> {
    while let Some(chunk) = receive.read_chunk(BYTES_MAX, true).await? {
        if message.len() + chunk.bytes.len() > BYTES_MAX {
            return Err(TransportError(format!(
                "more than {BYTES_MAX} bytes were sent"
            )));
        }
        message.extend_from_slice(&chunk.bytes);
    }
    Ok(message)
}

async fn ask(connection: &Connection, call: &Call) -> Result<Reply, String> {
    let asked = async {
        let (mut send, mut receive) = connection.open_bi().await?;
        send.write_all(&encode(call)).await?;
        send.finish()?;
        Ok(receive.read_to_end(BYTES_MAX).await?)
    };
    let bytes = asked.await.map_err(|TransportError(reason)| reason)?;
    decode(&bytes)
}

/// The first byte says whether a stream stays open or is a call.
async fn attend_stream(
    node: Arc<dyn PeerHandler>,
    from: Hello,
    send: quinn::SendStream,
    mut receive: quinn::RecvStream,
) {
    let mut first = [0];
    let Ok(Ok(read)) = timeout(ANSWER, receive.read(&mut first)).await else {
        return;
    };
    // An empty stream is a call too, and is answered with an error.
    let first = &first[..read.unwrap_or(0)];
    if first == [streams::TAG] {
        node.accept_stream(from, streams::Stream { send, receive });
        return;
    }
    // The caller repeats a broken call, and has given up one that takes too long.
    let _ = timeout(ANSWER, answer(node, from, first, send, receive)).await;
}

async fn answer(
    node: Arc<dyn PeerHandler>,
    from: Hello,
    first: &[u8],
    mut send: quinn::SendStream,
    mut receive: quinn::RecvStream,
) -> Result<(), TransportError> {
    let bytes = read_to_end(first.to_vec(), &mut receive).await?;
    let reply = match decode(&bytes) {
        Ok(call) => node.serve(from, call).await,
        Err(reason) => Reply::Refused(reason),
    };
    send.write_all(&encode(&reply)).await?;
    send.finish()?;
    Ok(())
}

/// Checks that the certificate of the other end is valid for its name.
fn check_certificate(connection: &Connection, name: &NodeId) -> Result<(), String> {
    let chain = connection
        .peer_identity()
        .and_then(|identity| identity.downcast::<Vec<CertificateDer<'static>>>().ok());
    let own = chain.as_ref().and_then(|chain| chain.first());
    if own.is_some_and(|own| tls::is_valid_for(own, name)) {
        Ok(())
    } else {
        Err(format!(
            "it claims to be {name}, but its certificate is not for that name"
        ))
    }
}

/// Raises a condition, which is shown if the rejections repeat.
pub(crate) fn report_rejection(address: &str, reason: &str) {
    const LASTS: Duration = Duration::from_secs(10);
    conditions::raise_for(LASTS, of_nodes::PEER_REJECTED, address, reason);
}

#[cfg(test)]
mod tests;
