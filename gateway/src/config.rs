//! The configuration of a gateway.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use proto::app::Apps;
use proto::id::GatewayRef;
use proto::namespace::Namespaces;
use proto::subject::ClusterName;
use runtime::outgoing::http::Proxies;
use tokio::sync::watch;

use crate::core::memory::Shares;
use crate::core::{admission, connection, drain, rebalance};
use crate::protocol::mastodon::Mastodon;
use crate::tls;

/// The configuration of a gateway.
#[derive(Debug, Clone)]
pub struct Config {
    /// The name of the cluster on the bus.
    pub cluster: ClusterName,
    /// The gateway and its incarnation.
    pub gateway: GatewayRef,
    /// The address for clients and backends.
    pub listen: SocketAddr,
    /// The address for backends alone, without TLS. The server API of Centrifuge is then only there.
    pub api_listen: Option<SocketAddr>,
    /// The certificate for clients and backends. `None`: without TLS, or with a proxy for it.
    pub tls: Option<tls::Source>,
    /// For what clients may use HTTP/2.
    pub http2: Http2,
    /// Whether WebSocket clients that offer permessage-deflate get it.
    pub compression: bool,
    /// The apps that it serves. A new snapshot applies to all requests, and to connected clients
    /// as well. If the app of a client was removed or disabled, the gateway closes the connection
    /// with the code 4001 or 4003, after which clients do not reconnect.
    pub apps: watch::Receiver<Arc<Apps>>,
    /// Threads that own connections. One per core is best.
    pub workers: usize,
    /// Silence after which a client is pinged.
    pub activity_timeout: Duration,
    /// How long an HTTP connection can be without a request.
    pub http_idle_timeout: Duration,
    /// Limits of clients and backends.
    pub limits: Limits,
    /// Limits of data that waits for slow clients.
    pub outbox: OutboxLimits,
    /// The namespaces of its own file. They are combined with those of the nodes.
    pub namespaces: Namespaces,
    /// How long clients are accepted after the shutdown has begun.
    pub drain_delay: Duration,
    /// How fast clients are disconnected during the shutdown.
    pub leaving: drain::Pace,
    /// How the gateway shares its load with others. `None`: it is the only one.
    pub rebalance: Option<rebalance::Settings>,
    /// The address of the dashboard, for the page at `/`. `None`: neither this page nor
    /// `POST /dev/publish` is served, and refusals are not logged.
    pub playground: Option<SocketAddr>,
    /// The proxies for requests to identity providers and backends.
    pub proxies: Proxies,
    /// How the gateway starts and stops.
    pub mode: Mode,
    /// The Mastodon instance that is served instead of the apps. Only the registration of
    /// protocols reads it.
    pub mastodon: Option<Arc<Mastodon>>,
}

/// For what clients may use HTTP/2.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Http2 {
    /// Requests, event streams and WebSockets (RFC 8441).
    All,
    /// Requests and event streams. Browsers then open WebSockets over HTTP/1.1.
    Requests,
    /// Nothing.
    Off,
}

/// How a gateway starts and stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Clients may have other gateways, so connections are refused until this one serves.
    Gateway,
    /// Clients have no other gateway, so their connections wait until this one serves. Its node
    /// stops with it, so the API is refused from the beginning of the shutdown.
    Server,
}

/// Limits of clients and backends that hold for all apps.
#[derive(Debug, Clone)]
pub struct Limits {
    /// Limits of the number of clients.
    pub admission: admission::Limits,
    /// Proxies whose `X-Forwarded-For` is trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// Connections that are not clients yet or never will be: those of backends, and those
    /// that have not sent a complete request.
    pub requests_max: usize,
    /// Connections of one user, for Mastodon and for apps without a limit of their own.
    pub connections_per_user_max: Option<u32>,
    /// Limits of one connection.
    pub connection: connection::Limits,
    /// The sizes of buffers.
    pub shares: Shares,
}

impl Default for Limits {
    /// Unlimited clients, which are not counted by address.
    fn default() -> Self {
        Self {
            admission: admission::Limits {
                connections_max: usize::MAX,
                files_max: usize::MAX,
                refusals_max: 1_024,
                of_address: None,
            },
            trusted_proxies: Vec::new(),
            requests_max: 4_096,
            connections_per_user_max: None,
            connection: connection::Limits::default(),
            shares: Shares::of(None),
        }
    }
}

/// Limits of data that waits for slow clients.
#[derive(Debug, Clone)]
pub struct OutboxLimits {
    /// Bytes that can wait for one client. A client beyond it is disconnected.
    pub bytes_max: usize,
    /// How long data can wait. A client beyond it is disconnected.
    pub age_max: Duration,
    /// Bytes that can wait for all clients of the gateway. Beyond it the slowest clients are
    /// disconnected.
    pub total_bytes_max: usize,
    /// Bytes that the kernel buffers for one client.
    pub send_buffer_bytes: usize,
}

impl Default for OutboxLimits {
    fn default() -> Self {
        let shares = Shares::of(None);
        Self {
            bytes_max: 1_024 * 1_024,
            age_max: Duration::from_secs(20),
            total_bytes_max: shares.outbox_bytes,
            send_buffer_bytes: shares.send_buffer_bytes,
        }
    }
}
