//! The top-level keys of the configuration, each declared once: clap reads it as a
//! flag and as a variable, and serde reads it from the file.
//!
//! The first paragraph of a description is what `-h` prints. A default in brackets
//! is for the command line; the reference page has a column for it.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use proto::id::NodeId;
use schemars::JsonSchema;
use serde::Deserialize;

use super::app::MaskedSecret;
use super::app_argument::AppText;
use super::values::{self, List, LogFormat};
use super::{
    BusServers, HostPort, InvalidServers, TrustedProxies, admin_address, bus_login, written,
};
use crate::acme::{Directory, Domain, Email};
use crate::address::{Listen, to_listen_on};
use crate::host_name::HostName;
use crate::http2::Http2;
use crate::metric_names::Names;
use crate::rebalance::Rebalance;

/// Keys of all servers.
#[derive(Debug, Clone, Default, Args, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct ServerKeys {
    /// Configuration file (TOML); `dunlin init` writes one, and docs/reference/config.md has all keys.
    #[arg(long, env = "DUNLIN_CONFIG", value_name = "FILE", value_parser = values::path())]
    #[serde(skip)]
    pub config: Option<PathBuf>,
    /// Address for health checks, metrics and administration [default: 127.0.0.1:9601; of a node 127.0.0.1:9611].
    ///
    /// A port alone means this port on 127.0.0.1. Any address that is not a loopback address needs `admin_token_file`, or else one token in the variable `DUNLIN_ADMIN_TOKEN`, which then has all scopes.
    #[arg(long, env = "DUNLIN_ADMIN", value_name = "IP:PORT", value_parser = values::by(admin_address))]
    #[serde(deserialize_with = "written::admin")]
    #[schemars(with = "Option<String>")]
    pub admin: Option<SocketAddr>,
    /// File with the tokens that the admin address accepts, one per line; `dunlin token admin` creates them.
    ///
    /// In place of the hash, a line can have `env:NAME` or `file:PATH` with the token itself. The files are read again when they change.
    #[arg(long, env = "DUNLIN_ADMIN_TOKEN_FILE", value_name = "FILE", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub admin_token_file: Option<PathBuf>,
    /// Host names under which a proxy serves an admin address without tokens, such as `ops.example.com`.
    ///
    /// Other names are refused, as a protection against DNS rebinding. IP addresses and `localhost` are always accepted, and with `admin_token_file` every name is.
    #[arg(long, env = "DUNLIN_ADMIN_HOSTS", value_name = "NAMES", value_parser = values::text::<List<HostName>>())]
    #[serde(deserialize_with = "written::lists")]
    #[schemars(with = "Vec<String>")]
    pub admin_hosts: Vec<List<HostName>>,
    /// Log format: `text` or `json`; the variable `RUST_LOG` sets the level, such as `debug` [default: text].
    #[arg(long, env = "DUNLIN_LOG", value_name = "FORMAT", value_parser = values::word::<LogFormat>(), ignore_case = true)]
    #[serde(deserialize_with = "written::log_format")]
    #[schemars(with = "Option<String>")]
    pub log: Option<LogFormat>,
    /// Export one sum over the shards of this process instead of 15 series for each shard [default: false].
    ///
    /// A cluster then has about 15,000 series fewer. The sums have the label `shard="all"`. A gateway has no shards, so this does not change its metrics.
    #[arg(long, env = "DUNLIN_METRICS_SUM_SHARDS", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::by(values::boolean))]
    #[serde(deserialize_with = "written::boolean")]
    pub metrics_sum_shards: Option<bool>,
    /// Number of workers, up to 64; 0 means one per core [default: 0].
    ///
    /// In a gateway, a worker is a thread that serves connections. In a node, it is a task that serves a part of the shards. Everything else in the process shares at most as many threads. A node with one or two workers or cores does its work on one thread.
    #[arg(long, env = "DUNLIN_WORKERS", value_name = "N", value_parser = values::within(values::count::<u8>, 0..=64))]
    #[serde(deserialize_with = "written::count")]
    pub workers: Option<u8>,
    /// Memory that this process may use, if it cannot see that limit, as in a task of ECS [default: not set].
    ///
    /// The memory limit is the lowest of this setting, the limits of the cgroup, and the memory of the machine. The budget of a node and the limits of a gateway are derived from it at the start.
    #[arg(long, env = "DUNLIN_MEMORY_LIMIT", value_name = "BYTES", value_parser = values::by(config_core::memory::parse_budget))]
    #[serde(deserialize_with = "written::memory_budget")]
    pub memory_limit: Option<usize>,
    /// Serve Mastodon's streaming API instead of apps [default: false].
    ///
    /// Mastodon's variables set Redis, PostgreSQL and the address for clients. `dunlin mastodon` implies this, and has the other settings of `dunlin dev`. In a cluster, all nodes need this too. See docs/migrate/mastodon.md.
    #[arg(long, env = "DUNLIN_MASTODON", value_name = "BOOL", num_args = 0..=1, default_missing_value = "true", value_parser = values::by(values::boolean))]
    #[serde(deserialize_with = "written::boolean")]
    pub mastodon: Option<bool>,
}

/// Keys of servers with clients.
#[derive(Debug, Clone, Default, Args, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct ClientKeys {
    /// Address for clients and backends [default: 0.0.0.0:6001; of `dev` 127.0.0.1:6001].
    ///
    /// A port alone keeps the default IP address, and `:PORT` means all IPv4 addresses. In place of the port, `$PORT` names a variable, also without a shell; the file also takes `{ env = "PORT" }`. Port 0 takes any free port. With `acme`, the default port is 443.
    #[arg(long, env = "DUNLIN_LISTEN", value_name = "IP:PORT", value_parser = values::text::<Listen>())]
    #[serde(deserialize_with = "written::listen")]
    #[schemars(with = "Option<String>")]
    pub listen: Option<Listen>,
    /// Another address for backends, in a private network [default: not set].
    ///
    /// The server API of Centrifuge is then only served there. It also has the HTTP API, `/health` and `/ready`, and never TLS.
    #[arg(long, env = "DUNLIN_API_LISTEN", value_name = "IP:PORT", value_parser = values::by(to_listen_on))]
    #[serde(deserialize_with = "written::to_listen_on")]
    #[schemars(with = "Option<String>")]
    pub api_listen: Option<SocketAddr>,
    /// An app; replaces the apps of the configuration file.
    ///
    /// Can be repeated, or contain several apps with commas or line ends between them. They win over apps of a database or of the cluster with the same id or key. `dunlin dev` has a default app.
    #[arg(
        long = "app",
        env = "DUNLIN_APPS",
        value_name = "ID:KEY:SECRET",
        hide_env_values = true,
        value_parser = values::text::<AppText>()
    )]
    #[serde(skip)]
    pub app: Vec<AppText>,
    /// Let the clients of the apps of `--app` publish in private and presence channels [default: false].
    ///
    /// A token needs the claim `client_events` for that. Other apps have the key `client_events`.
    #[arg(long, env = "DUNLIN_CLIENT_EVENTS", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::by(values::boolean))]
    #[serde(skip)]
    pub client_events: Option<bool>,
    /// Database with further apps, in a table of Soketi's layout: `postgres://USER:PASSWORD@HOST/NAME` or `mysql://…`.
    ///
    /// The table is read every two seconds. Its apps stay while the database is away.
    #[arg(long, env = "DUNLIN_APPS_DATABASE", value_name = "URL", hide_env_values = true, value_parser = values::text::<String>())]
    #[serde(deserialize_with = "written::optional")]
    pub apps_database: Option<String>,
    /// Name of the table in `apps_database` [default: apps].
    #[arg(long, env = "DUNLIN_APPS_TABLE", value_name = "NAME", value_parser = values::text::<String>())]
    #[serde(deserialize_with = "written::optional")]
    pub apps_table: Option<String>,
    /// Another address for metrics and health checks, which needs no token [default: not set].
    ///
    /// If it has the port 9601, the default port of `admin` is 9602.
    #[arg(long, env = "DUNLIN_METRICS_LISTEN", value_name = "IP:PORT", value_parser = values::by(to_listen_on))]
    #[serde(deserialize_with = "written::to_listen_on")]
    #[schemars(with = "Option<String>")]
    pub metrics_listen: Option<SocketAddr>,
    /// Servers whose metric names are served beside Dunlin's: `soketi`, `sockudo`.
    #[arg(long, env = "DUNLIN_METRICS_NAMES", value_name = "NAMES", value_parser = values::text::<List<Names>>())]
    #[serde(deserialize_with = "written::lists")]
    #[schemars(with = "Vec<String>")]
    pub metrics_names: Vec<List<Names>>,
    /// Seconds of silence after which the server pings a WebSocket client, 1 to 3600 [default: 120].
    ///
    /// A client that does not answer within 30 s is disconnected.
    #[arg(long, env = "DUNLIN_ACTIVITY_TIMEOUT_S", value_name = "SECONDS", value_parser = values::within(values::seconds::<u64>, 1..=3_600))]
    #[serde(deserialize_with = "written::seconds")]
    pub(crate) activity_timeout_s: Option<u64>,
    /// Seconds after which an HTTP connection without requests is closed, 1 to 86400 [default: 620].
    ///
    /// Must be longer than the idle timeout of the load balancer: 60 s at AWS, 600 s at Google.
    #[arg(long, env = "DUNLIN_HTTP_IDLE_TIMEOUT_S", value_name = "SECONDS", value_parser = values::by(values::seconds::<u64>))]
    #[serde(deserialize_with = "written::seconds")]
    pub(crate) http_idle_timeout_s: Option<u64>,
    /// Maximum bytes queued for one client, at least 65536 [default: 1048576].
    ///
    /// A client that exceeds the limit is disconnected. Member lists and publications that a client missed and receives on resuming do not count. With `mastodon`, the default is a quarter of `outbox_bytes_total_max`, from 1 to 16 MiB.
    #[arg(long, env = "DUNLIN_OUTBOX_BYTES_MAX", value_name = "BYTES", value_parser = values::by(values::bytes::<usize>))]
    #[serde(deserialize_with = "written::bytes")]
    pub(crate) outbox_bytes_max: Option<usize>,
    /// Maximum seconds that a message may be queued for one client, 1 to 3600 [default: 20].
    ///
    /// A client that has not read the message by then is disconnected. Member lists and publications that a client missed and receives on resuming do not count.
    #[arg(long, env = "DUNLIN_OUTBOX_AGE_MAX_S", value_name = "SECONDS", value_parser = values::within(values::seconds::<u64>, 1..=3_600))]
    #[serde(deserialize_with = "written::seconds")]
    pub(crate) outbox_age_max_s: Option<u64>,
    /// Maximum bytes queued for all clients of a gateway, at least `outbox_bytes_max` [default: 268435456, or less with little memory].
    ///
    /// When the limit is exceeded, the clients with the longest queues are disconnected.
    #[arg(long, env = "DUNLIN_OUTBOX_BYTES_TOTAL_MAX", value_name = "BYTES", value_parser = values::by(values::bytes::<usize>))]
    #[serde(deserialize_with = "written::bytes")]
    pub(crate) outbox_bytes_total_max: Option<usize>,
    /// Size of the kernel's send buffer for one client, 4096 to 16777216 bytes [default: 65536, or less with little memory].
    ///
    /// Messages for a client that does not read fill this buffer first, then the queue of the gateway. Linux cuts the size at `net.core.wmem_max`, usually 208 KiB.
    #[arg(long, env = "DUNLIN_SEND_BUFFER_BYTES", value_name = "BYTES", value_parser = values::by(values::bytes::<usize>))]
    #[serde(deserialize_with = "written::bytes")]
    pub(crate) send_buffer_bytes: Option<usize>,
    /// Certificate for the client address, with its intermediate certificates (PEM); clients and backends then connect with TLS.
    ///
    /// The file is read again when it changes.
    #[arg(long, env = "DUNLIN_TLS_CERT", value_name = "FILE", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// Private key of `tls_cert` (PEM).
    #[arg(long, env = "DUNLIN_TLS_KEY", value_name = "FILE", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub(crate) tls_key: Option<PathBuf>,
    /// For what clients may use HTTP/2: `all`, `requests` or `off` [default: all].
    ///
    /// With `requests`, browsers open WebSockets over HTTP/1.1, which takes less CPU and memory. `all` suits a proxy that sends WebSockets over HTTP/2. With `off`, a browser opens at most six event streams. With `acme`, the default is `requests`.
    #[arg(long, env = "DUNLIN_HTTP2", value_name = "USE", value_parser = values::word::<Http2>(), ignore_case = true)]
    #[serde(deserialize_with = "crate::http2::read")]
    #[schemars(with = "Option<String>")]
    pub(crate) http2: Option<Http2>,
    /// Compress large messages for WebSocket clients that offer permessage-deflate [default: false].
    ///
    /// A publication is compressed once for all its subscribers.
    #[arg(long, env = "DUNLIN_COMPRESSION", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::by(values::boolean))]
    #[serde(deserialize_with = "written::boolean")]
    pub(crate) compression: Option<bool>,
    /// Proxies in front of the gateway: addresses or networks such as `10.0.0.0/8,fd00::1`, or `none` [default: not set].
    ///
    /// The gateway trusts the `X-Forwarded-For` header of these proxies and applies the limits per address. Without this setting, limits per address are off.
    #[arg(long, env = "DUNLIN_TRUSTED_PROXIES", value_name = "CIDR", value_parser = values::text::<TrustedProxies>())]
    #[serde(deserialize_with = "written::joined")]
    #[schemars(with = "Option<String>")]
    pub(crate) trusted_proxies: Option<TrustedProxies>,
}

/// Keys of a server that orders its certificate.
#[derive(Debug, Clone, Default, Args, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct AcmeKeys {
    /// Domains for which the server gets and renews a certificate, such as `ws.example.com`; this accepts the terms of service of the authority.
    ///
    /// Port 443 of each domain must lead to this server. Clients and backends then connect with TLS.
    #[arg(long, env = "DUNLIN_ACME", value_name = "DOMAINS", value_parser = values::by(crate::acme::domains))]
    #[serde(deserialize_with = "written::lists")]
    #[schemars(with = "Vec<String>")]
    pub(crate) acme: Vec<List<Domain>>,
    /// E-mail address at which the certificate authority can reach you [default: not set].
    ///
    /// Let's Encrypt does not keep it, and sends no warning before a certificate expires. `dunlin status` and the alerts do.
    #[arg(long, env = "DUNLIN_ACME_EMAIL", value_name = "ADDRESS", value_parser = values::text::<Email>())]
    #[serde(deserialize_with = "written::optional")]
    #[schemars(with = "Option<String>")]
    pub(crate) acme_email: Option<Email>,
    /// URL of the ACME directory of the certificate authority [default: that of Let's Encrypt].
    #[arg(long, env = "DUNLIN_ACME_DIRECTORY", value_name = "URL", value_parser = values::text::<Directory>())]
    #[serde(deserialize_with = "written::optional")]
    #[schemars(with = "Option<String>")]
    pub(crate) acme_directory: Option<Directory>,
    /// Certificate authorities for the connection to `acme_directory` (PEM), instead of the ones of the system.
    #[arg(long, env = "DUNLIN_ACME_CA", value_name = "FILE", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub(crate) acme_ca: Option<PathBuf>,
}

/// Keys of servers in a cluster.
#[derive(Debug, Clone, Default, Args, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct BusKeys {
    /// Name of the cluster on the bus; several clusters can share a bus [default: dunlin].
    #[arg(long, env = "DUNLIN_CLUSTER", value_name = "NAME", value_parser = values::text::<NodeId>())]
    #[serde(deserialize_with = "written::optional")]
    #[schemars(with = "Option<String>")]
    pub cluster: Option<NodeId>,
    /// NATS servers, separated by commas: `nats://HOST:PORT`, or `tls://HOST:PORT` to require TLS [default: nats://127.0.0.1:4222].
    ///
    /// A URL can contain `USER:PASSWORD@` or `TOKEN@`, which then applies to all servers.
    #[arg(
        long,
        env = "DUNLIN_BUS",
        value_name = "URL",
        hide_env_values = true,
        value_parser = values::by(BusServers::value_or_error)
    )]
    #[serde(deserialize_with = "written::bus")]
    #[schemars(with = "Option<String>")]
    pub bus: Option<Result<BusServers, InvalidServers>>,
    /// User for the bus, instead of one in the URL; needs `bus_password` or `bus_password_file`.
    #[arg(long, env = "DUNLIN_BUS_USER", value_name = "NAME", hide_env_values = true, value_parser = values::text::<String>())]
    #[serde(deserialize_with = "written::optional")]
    pub bus_user: Option<String>,
    /// Password of `bus_user`, with any characters and without encoding.
    ///
    /// White space and quotes around the flag or variable are a part of the password. Prefer the variable: other users of the machine can read flags.
    #[arg(long, env = "DUNLIN_BUS_PASSWORD", value_name = "TEXT", hide_env_values = true, allow_hyphen_values = true, value_parser = bus_login::exact)]
    #[schemars(with = "Option<String>")]
    pub bus_password: Option<MaskedSecret>,
    /// File with the password of `bus_user`; line ends at its end are ignored.
    #[arg(long, env = "DUNLIN_BUS_PASSWORD_FILE", value_name = "FILE", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub bus_password_file: Option<PathBuf>,
    /// Whether the password is written as in a URL, with `%2F` for `/` [default: false].
    #[arg(long, env = "DUNLIN_BUS_PASSWORD_ENCODED", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::by(values::boolean))]
    #[serde(deserialize_with = "written::boolean")]
    pub bus_password_encoded: Option<bool>,
    /// Credentials for the bus (a NATS `.creds` file).
    #[arg(long, env = "DUNLIN_BUS_CREDS", value_name = "FILE", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub bus_creds: Option<PathBuf>,
    /// Certificate authorities for the bus (PEM), instead of the ones of the system; enables TLS.
    #[arg(long, env = "DUNLIN_BUS_CA", value_name = "FILE", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub bus_ca: Option<PathBuf>,
    /// Client certificate for the bus (PEM), for NATS servers that verify clients; enables TLS.
    #[arg(long, env = "DUNLIN_BUS_CERT", value_name = "FILE", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub bus_cert: Option<PathBuf>,
    /// Private key of `bus_cert` (PEM).
    #[arg(long, env = "DUNLIN_BUS_KEY", value_name = "FILE", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub bus_key: Option<PathBuf>,
    /// Start TLS before the first message of the NATS server, for servers with `handshake_first`; enables TLS [default: false].
    #[arg(
        long,
        env = "DUNLIN_BUS_TLS_FIRST",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_parser = values::by(values::boolean)
    )]
    #[serde(deserialize_with = "written::boolean")]
    pub bus_tls_first: Option<bool>,
    /// Name of this process, unique among the gateways and nodes of the cluster [default: the name of the host; of a gateway, with the port of `listen`].
    #[arg(long, env = "DUNLIN_NAME", value_name = "NAME", value_parser = values::text::<NodeId>())]
    #[serde(deserialize_with = "written::optional")]
    #[schemars(with = "Option<String>")]
    pub name: Option<NodeId>,
}

/// Keys of gateways in a cluster.
#[derive(Debug, Clone, Default, Args, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct GatewayKeys {
    /// Seconds for which a stopping gateway still accepts clients, 0 to 3600 [default: 5].
    ///
    /// During this time `/readyz` reports that the gateway is stopping, so that load balancers notice it.
    #[arg(long, env = "DUNLIN_DRAIN_DELAY_S", value_name = "SECONDS", value_parser = values::by(values::seconds::<u64>))]
    #[serde(deserialize_with = "written::seconds")]
    pub(crate) drain_delay_s: Option<u64>,
    /// Seconds over which a stopping gateway disconnects its clients, 0 to 3600 [default: 10].
    ///
    /// 0 disconnects them as fast as `drain_per_s` allows.
    #[arg(long, env = "DUNLIN_DRAIN_WINDOW_S", value_name = "SECONDS", value_parser = values::by(values::seconds::<u64>))]
    #[serde(deserialize_with = "written::seconds")]
    pub(crate) drain_window_s: Option<u64>,
    /// Maximum number of clients that a stopping gateway disconnects per second, at least 1 [default: 1000].
    ///
    /// With many clients, stopping therefore takes longer than `drain_window_s`.
    #[arg(long, env = "DUNLIN_DRAIN_PER_S", value_name = "N", value_parser = values::by(values::count::<u32>))]
    #[serde(deserialize_with = "written::count")]
    pub(crate) drain_per_s: Option<u32>,
    /// Which clients connect again when other gateways have more room: `none`, `new`, `resuming` or `all` [default: resuming].
    ///
    /// With `new`, a gateway that is full or far above its share sends new clients on. With `resuming` it also moves connected clients that miss nothing by it. With `all` it also moves the others, which miss what is published while they reconnect.
    #[arg(long, env = "DUNLIN_REBALANCE", value_name = "CLIENTS", value_parser = values::word::<Rebalance>(), ignore_case = true)]
    #[serde(deserialize_with = "crate::rebalance::read")]
    #[schemars(with = "Option<String>")]
    pub(crate) rebalance: Option<Rebalance>,
    /// Maximum number of connected clients that a gateway moves to others per second, at least 1 [default: 100].
    #[arg(long, env = "DUNLIN_REBALANCE_PER_S", value_name = "N", value_parser = values::by(values::count::<u32>))]
    #[serde(deserialize_with = "written::count")]
    pub(crate) rebalance_per_s: Option<u32>,
    /// Seconds without NATS after which a gateway disconnects the clients that resume; 0 keeps them [default: 0].
    ///
    /// It disconnects `rebalance_per_s` of them per second, so that they reach another gateway. If NATS is down for all gateways, the load balancer may refuse them, and a native `EventSource` then gives up.
    #[arg(long, env = "DUNLIN_CLOSE_WITHOUT_BUS_S", value_name = "SECONDS", value_parser = values::by(values::seconds::<u64>))]
    #[serde(deserialize_with = "written::seconds")]
    pub(crate) close_without_bus_s: Option<u64>,
}

/// Keys of servers with a data directory.
#[derive(Debug, Clone, Default, Args, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct StorageKeys {
    /// Directory for the state that must survive a restart, used by this process only. Required.
    #[arg(long, env = "DUNLIN_DATA", value_name = "DIR", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub data: Option<PathBuf>,
    /// Acknowledge a publication only when it is on disk, so that it survives a crash or a power cut [default: false].
    ///
    /// The same as `ack = "disk"` for all channels, except those with `ack = "owner"`. Give all nodes of a cluster the same value.
    #[arg(long, env = "DUNLIN_DURABLE", value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = values::by(values::boolean))]
    #[serde(deserialize_with = "written::boolean")]
    pub durable: Option<bool>,
}

/// Keys of servers with channels.
#[derive(Debug, Clone, Default, Args, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct MemoryKeys {
    /// Memory for channels and their history, at least 16MiB; 0 means no budget [default: a third of the memory limit, at most 1GiB without a cgroup limit; of a node half].
    ///
    /// `memory_limit` explains that limit. Beyond the budget, history is evicted, and then requests are refused with `overloaded`.
    #[arg(long, env = "DUNLIN_MEMORY_BUDGET", value_name = "BYTES", value_parser = values::by(config_core::memory::parse_budget))]
    #[serde(deserialize_with = "written::memory_budget")]
    pub(crate) memory_budget: Option<usize>,
}

/// Keys of nodes.
#[derive(Debug, Clone, Default, Args, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct NodeKeys {
    /// Seconds for which the cluster waits for a node that has the only copy of a shard on its disk, as after a power cut [default: 600].
    ///
    /// Applies if any channel is durable, and after a restart of all nodes if a user was ever revoked. Up to 60 s of it apply with only webhooks or revocations, and to a node that has stopped as planned. The shard is not served meanwhile. Afterwards its channels begin without history on another node. Idempotency keys last only two minutes, so a request that is repeated after a longer wait may be published twice.
    #[arg(long, env = "DUNLIN_DISK_WAIT_S", value_name = "SECONDS", value_parser = values::by(values::seconds::<u32>))]
    #[serde(deserialize_with = "written::seconds")]
    pub disk_wait_s: Option<u32>,
    /// Address for connections from other nodes (QUIC, which uses UDP) [default: 127.0.0.1:7601].
    #[arg(long, env = "DUNLIN_QUIC", value_name = "IP:PORT", value_parser = values::by(to_listen_on))]
    #[serde(deserialize_with = "written::to_listen_on")]
    #[schemars(with = "Option<String>")]
    pub quic: Option<SocketAddr>,
    /// Address at which other nodes reach this node [default: the address of `quic`].
    #[arg(long, env = "DUNLIN_QUIC_ADVERTISE", value_name = "HOST:PORT", value_parser = values::text::<HostPort>())]
    #[serde(deserialize_with = "written::optional")]
    #[schemars(with = "Option<String>")]
    pub quic_advertise: Option<HostPort>,
    /// Nodes of the cluster to join: a list of `HOST:PORT`. One reachable node is enough.
    #[arg(
        long,
        env = "DUNLIN_JOIN",
        value_name = "HOST:PORT",
        value_parser = values::text::<List<HostPort>>()
    )]
    #[serde(deserialize_with = "written::lists")]
    #[schemars(with = "Vec<String>")]
    pub join: Vec<List<HostPort>>,
    /// Form a new cluster as soon as this number of new nodes have found each other, 1 to 7.
    ///
    /// All of them need the same number. If a cluster exists already, the node joins it instead.
    #[arg(long, env = "DUNLIN_BOOTSTRAP_EXPECT", value_name = "N", value_parser = values::within(values::count::<u8>, 1..=7))]
    #[serde(deserialize_with = "written::count")]
    pub bootstrap_expect: Option<u8>,
    /// Location of the node, such as a rack or a data centre: up to 253 of the characters A-Z a-z 0-9 _ - and dots.
    ///
    /// Owner and standby are in different zones if possible. A node without a zone uses `machine` as its zone.
    #[arg(long, env = "DUNLIN_ZONE", value_name = "TEXT", value_parser = values::text::<String>())]
    #[serde(deserialize_with = "written::optional")]
    pub zone: Option<String>,
    /// The machine that runs the node, if nodes can share one; written like `zone`.
    ///
    /// Owner and standby are on different machines if possible.
    #[arg(long, env = "DUNLIN_MACHINE", value_name = "TEXT", value_parser = values::text::<String>())]
    #[serde(deserialize_with = "written::optional")]
    pub machine: Option<String>,
    /// Any text that identifies how the node is deployed, such as a hash of its pod template.
    ///
    /// `dunlin nodes check` compares it to find out whether a change restarts the node.
    #[arg(long, env = "DUNLIN_REVISION", value_name = "TEXT", value_parser = values::text::<String>())]
    #[serde(deserialize_with = "written::optional")]
    pub revision: Option<String>,
    /// Make this node a witness: it votes, but owns no shards [default: false].
    #[arg(
        long,
        env = "DUNLIN_WITNESS",
        value_name = "BOOL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "true",
        value_parser = values::by(values::boolean)
    )]
    #[serde(deserialize_with = "written::boolean")]
    pub witness: Option<bool>,
    /// Maximum seconds that a stopping node takes to hand its shards to other nodes, 0 to 3600 [default: 20].
    ///
    /// The node also stays for this time while the others need its vote for a majority.
    /// With 0 the node stops at once, and other nodes take over its shards.
    #[arg(long, env = "DUNLIN_DRAIN_TIMEOUT_S", value_name = "SECONDS", value_parser = values::by(values::seconds::<u64>))]
    #[serde(deserialize_with = "written::seconds")]
    pub(crate) drain_timeout_s: Option<u64>,
    /// Directory with `ca.crt`, `NAME.crt` and `NAME.key`, which `dunlin certs` creates. `tls.crt`
    /// and `tls.key` are used if the node has no files of its own. Changed files are read again.
    /// Required.
    #[arg(long, env = "DUNLIN_CERTS", value_name = "DIR", value_parser = values::path())]
    #[serde(deserialize_with = "written::optional")]
    pub certs: Option<PathBuf>,
}
