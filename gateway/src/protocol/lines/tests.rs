//! A whole gateway on a loopback socket. The test plays a node that only sends the shard map.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use prometheus::Registry;
use proto::app::{App, Apps};
use proto::codec;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::message::{Message, NodeBeat, Replies, Reply};
use proto::namespace::Namespaces;
use proto::shard::ShardMap;
use proto::subject::{Address, Subject};
use runtime::{BusHandle, MemoryBus};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_tungstenite::tungstenite::Message as Frame;
use tokio_tungstenite::{WebSocketStream, client_async};

use crate::core::drain::Pace;
use crate::{Config, Limits, Metrics, Mode, OutboxLimits};

/// Ends a test that would otherwise hang.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A gateway that serves until this is dropped.
struct Server {
    address: SocketAddr,
    _stop: watch::Sender<bool>,
}

struct Client(WebSocketStream<TcpStream>);

impl Server {
    async fn start(limits: Limits) -> Self {
        let bus: BusHandle = Arc::new(MemoryBus::default());
        let config = config(limits);
        let metrics = Metrics::register(&Registry::new(), bus.name(), &config.apps.borrow());
        let (stop, shutdown) = watch::channel(false);
        let started = crate::start(
            config.clone(),
            bus.clone(),
            Arc::new(metrics.unwrap()),
            shutdown,
        );
        let mut gateway = started.await.unwrap();
        let ready = async {
            send_map(&bus, &config).await;
            gateway.ready.wait_for(|ready| *ready).await.unwrap();
        };
        tokio::time::timeout(TIMEOUT, ready).await.unwrap();
        Self {
            address: gateway.address,
            _stop: stop,
        }
    }

    async fn connect(&self, path: &str) -> Client {
        let stream = TcpStream::connect(self.address).await.unwrap();
        let url = format!("ws://{}{path}", self.address);
        Client(client_async(url, stream).await.unwrap().0)
    }
}

impl Client {
    async fn send(&mut self, commands: &'static str) {
        self.0.send(Frame::binary(commands)).await.unwrap();
    }

    async fn receive(&mut self) -> Frame {
        let next = tokio::time::timeout(TIMEOUT, self.0.next()).await;
        next.unwrap().unwrap().unwrap()
    }

    /// Skips all frames before the close frame.
    async fn close_code(&mut self) -> u16 {
        loop {
            if let Frame::Close(close) = self.receive().await {
                return close.unwrap().code.into();
            }
        }
    }
}

fn config(limits: Limits) -> Config {
    let app = App::new("app".parse().unwrap(), "key", "secret");
    Config {
        cluster: "test".parse().unwrap(),
        gateway: GatewayRef {
            id: "g".parse().unwrap(),
            incarnation: Incarnation(1),
        },
        api_listen: None,
        listen: (Ipv4Addr::LOCALHOST, 0).into(),
        tls: None,
        http2: crate::Http2::All,
        compression: false,
        apps: watch::channel(Arc::new(Apps::new([app]))).1,
        workers: 1,
        activity_timeout: 2 * TIMEOUT,
        http_idle_timeout: 2 * TIMEOUT,
        limits,
        outbox: OutboxLimits::default(),
        namespaces: Namespaces::default(),
        drain_delay: Duration::ZERO,
        leaving: Pace::AT_ONCE,
        rebalance: None,
        playground: None,
        mode: Mode::Gateway,
        mastodon: None,
        proxies: Default::default(),
    }
}

/// Sends the beat of a node, and answers the gateway's request for the map.
async fn send_map(bus: &BusHandle, config: &Config) {
    let subject = |address| Subject {
        cluster: config.cluster.clone(),
        address,
    };
    let send = |address, message| {
        let payload = codec::encode(Format::One, ClusterUuid(1), &message);
        bus.publish(&subject(address), payload).unwrap();
    };
    let node = NodeRef {
        id: "n".parse().unwrap(),
        incarnation: Incarnation(1),
    };
    let cluster = ClusterUuid(1);
    let requests = bus.subscribe(subject(Address::Node(node.id.clone())));
    let mut requests = requests.await.unwrap();
    let beat = NodeBeat {
        from: node.clone(),
        cluster,
        map_version: 1,
        namespaces: 0,
        format: Format::One,
    };
    send(Address::NodeBeats, Message::NodeBeat(beat));
    requests.next().await.unwrap();
    let map = Reply::Map {
        update: ShardMap::standalone(cluster, 0, node.clone()).since(0),
        namespaces: Namespaces::default(),
    };
    let replies = Replies {
        from: node,
        to: config.gateway.incarnation,
        map_version: 1,
        replies: vec![map],
    };
    send(
        Address::Inbox(config.gateway.id.clone()),
        Message::Replies(replies),
    );
}

#[tokio::test]
async fn route_without_a_key_answers_binary_commands_by_id() {
    let server = Server::start(Limits::default()).await;
    let mut client = server.connect("/lines").await;
    client.send("7 AUTH forged").await;
    assert_eq!(
        client.receive().await,
        Frame::binary("7 ERROR invalid token")
    );
    client.send("8 AUTH 3600").await;
    assert_eq!(client.receive().await, Frame::binary("8 OK"));
}

#[tokio::test]
async fn expired_token_closes_with_the_code_of_its_protocol() {
    let server = Server::start(Limits::default()).await;
    let mut client = server.connect("/lines").await;
    client.send("1 AUTH 1").await;
    assert_eq!(client.receive().await, Frame::binary("1 OK"));
    assert_eq!(client.close_code().await, 4401);
}

#[tokio::test]
async fn protocols_share_the_limit_of_connections() {
    let mut limits = Limits::default();
    limits.admission.connections_max = 1;
    let server = Server::start(limits).await;
    let _admitted = server.connect("/lines").await;
    assert_eq!(server.connect("/app/key").await.close_code().await, 4100);
}

#[tokio::test]
async fn fallback_of_another_protocol_still_answers_unknown_paths() {
    let server = Server::start(Limits::default()).await;
    assert_eq!(server.connect("/lines/key").await.close_code().await, 4005);
}
