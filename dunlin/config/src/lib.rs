//! The configuration. Flags override the environment, which overrides the file, which
//! overrides the defaults. No other crate reads configuration.
//!
//! [`flags`] replaces values of the [`mod@file`]. Then each command takes the keys that it
//! uses, adds its defaults and checks the result.
#![expect(missing_debug_implementations, reason = "some types hold secrets")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use address::TrustedProxies;
pub use address::{BusServers, HostPort, InvalidServers, admin as admin_address};
use app::AppConfig;
pub use bus_login::BusLogin;
use config_core::import::Verdict;
use file::{File, LimitsConfig, NamespaceConfig};
use flags::{Config, Flags, Group};
use gateway::core::admission::{self, AddressLimits};
use gateway::core::connection;
use gateway::core::leaving::Pace;
use gateway::core::memory::{CLIENT_BYTES, Shares, TLS_BYTES};
use gateway::core::workers::WORKERS_MAX;
use gateway::{OutboxLimits, tls};
pub use memory::{Memory, read_limit as memory_limit};
use open_files::FileQuota;
use proto::app::Rate;
use proto::app::Secret;
use proto::id::{GatewayId, NodeId};
use proto::namespace::Namespaces;
use proto::subject::ClusterName;
use proto_bus::{BusHandle, NatsBus, NatsOptions};
use schemars::JsonSchema;
use serde::Serialize;
pub use single::Single;
use single::Storage;
use values::LogFormat;
use webhook::SecretUrl;

use crate::exit::{Exit, Failure};
use crate::metric_names::Names;

#[cfg(test)]
mod access_table;
mod acme;
mod address;
pub mod advice;
pub mod app;
pub mod app_argument;
mod bus_login;
mod centrifuge;
pub mod content_token;
pub mod database;
pub mod early_log;
pub mod environment;
pub mod exit;
pub mod file;
pub mod flags;
pub mod foreign;
pub mod host_name;
mod http2;
mod indirect;
mod issuer;
mod keys;
mod layout;
mod mastodon;
mod memory;
pub mod metric_names;
pub mod node_name;
pub mod open_files;
pub mod outgoing;
mod rebalance;
pub mod reference;
pub mod reload;
mod single;
#[cfg(test)]
mod tests;
#[expect(clippy::disallowed_methods, reason = "shell: creates random tokens")]
pub mod tokens;
pub mod values;
pub mod webhook;
mod written;

pub use mastodon::redis::redis_server;

/// Settings of all servers.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Server {
    #[schemars(with = "String")]
    pub admin: SocketAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub admin_token_file: Option<PathBuf>,
    /// The only token of an admin address that other machines can reach, if there is no token file.
    #[serde(skip)]
    pub admin_token: Option<Secret>,
    #[schemars(with = "Vec<String>")]
    pub admin_hosts: Vec<host_name::HostName>,
    #[schemars(with = "String")]
    pub log: LogFormat,
    pub metrics_sum_shards: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_limit: Option<usize>,
    /// The bytes of memory that the budget and the limits of this process assume.
    #[serde(skip)]
    pub sized_for: Option<usize>,
    pub mastodon: bool,
    #[serde(skip)]
    pub instance: Option<mastodon::Instance>,
}

/// Settings of servers with clients.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Clients {
    #[schemars(with = "String")]
    pub listen: SocketAddr,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub api_listen: Option<SocketAddr>,
    pub workers: u8,
    pub(crate) activity_timeout_s: u64,
    pub(crate) http_idle_timeout_s: u64,
    pub(crate) outbox_bytes_max: usize,
    pub(crate) outbox_age_max_s: u64,
    pub(crate) outbox_bytes_total_max: usize,
    pub(crate) send_buffer_bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls_cert: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Only `dunlin server` has it, and shows its keys itself.
    #[serde(skip)]
    pub acme: Option<tls::acme::Config>,
    #[schemars(with = "String")]
    pub(crate) http2: http2::Http2,
    pub compression: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub(crate) trusted_proxies: Option<TrustedProxies>,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub apps_database: Option<SecretUrl>,
    pub apps_table: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub metrics_listen: Option<SocketAddr>,
    #[schemars(with = "Vec<String>")]
    pub metrics_names: BTreeSet<Names>,
    #[serde(skip)]
    pub foreign: BTreeMap<String, (Verdict, String)>,
    #[serde(skip)]
    pub are_apps_replaced: bool,
    /// Whether `--client-events` is set, and no app has got it.
    #[serde(skip)]
    pub are_client_events_ignored: bool,
    #[serde(skip)]
    pub mastodon: bool,
    #[serde(skip)]
    pub(crate) shares: Shares,
    pub limits: LimitsConfig,
    pub apps: Vec<AppConfig>,
}

/// Settings of servers in a cluster.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Bus {
    #[schemars(with = "String")]
    pub cluster: ClusterName,
    #[schemars(with = "String")]
    pub bus: BusServers,
    #[serde(flatten)]
    pub login: BusLogin,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus_creds: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus_ca: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus_cert: Option<PathBuf>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bus_key: Option<PathBuf>,
    pub bus_tls_first: bool,
}

/// `dunlin dev` and `dunlin mastodon`.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Dev {
    #[serde(flatten)]
    pub server: Server,
    #[serde(flatten)]
    pub clients: Clients,
    #[serde(flatten)]
    pub memory: Memory,
    namespaces: Vec<NamespaceConfig>,
}

/// `dunlin gateway`.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Gateway {
    #[schemars(with = "String")]
    pub name: GatewayId,
    #[serde(flatten)]
    pub bus: Bus,
    #[serde(flatten)]
    pub server: Server,
    #[serde(flatten)]
    pub clients: Clients,
    pub(crate) drain_delay_s: u64,
    pub(crate) drain_window_s: u64,
    pub(crate) drain_per_s: u32,
    #[schemars(with = "String")]
    pub(crate) rebalance: rebalance::Rebalance,
    pub(crate) rebalance_per_s: u32,
    pub(crate) close_without_bus_s: u64,
    namespaces: Vec<NamespaceConfig>,
}

/// `dunlin node`.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Node {
    /// Valid in a certificate.
    #[schemars(with = "String")]
    pub name: NodeId,
    #[serde(flatten)]
    pub bus: Bus,
    #[serde(flatten)]
    pub server: Server,
    #[serde(flatten)]
    pub storage: Storage,
    #[serde(flatten)]
    pub memory: Memory,
    pub disk_wait_s: u32,
    #[schemars(with = "String")]
    pub quic: SocketAddr,
    /// `None` means the actual address of `quic`, whose port is 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub quic_advertise: Option<HostPort>,
    #[schemars(with = "Vec<String>")]
    pub join: Vec<HostPort>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bootstrap_expect: Option<u8>,
    pub zone: String,
    pub machine: String,
    pub revision: String,
    pub witness: bool,
    pub(crate) drain_timeout_s: u64,
    pub certs: PathBuf,
    pub workers: u8,
    namespaces: Vec<NamespaceConfig>,
}

impl Server {
    fn from_file(file: &File, port: u16) -> Result<Self, String> {
        let is_taken = file
            .clients
            .metrics_listen
            .is_some_and(|address| address.port() == port);
        let default = SocketAddr::from((Ipv4Addr::LOCALHOST, port + u16::from(is_taken)));
        let admin = file.server.admin.unwrap_or(default);
        // The tools read the same variable, so it must not change who may use any other address.
        let admin_token = (file.server.admin_token_file.is_none() && !admin.ip().is_loopback())
            .then(|| tokens::only_token(admin, environment::admin_token()))
            .transpose()?;
        let mastodon = file.server.mastodon.unwrap_or_default();
        Ok(Self {
            mastodon,
            instance: mastodon.then(mastodon::Instance::read).transpose()?,
            admin,
            admin_token_file: file.server.admin_token_file.clone(),
            admin_token,
            admin_hosts: file
                .server
                .admin_hosts
                .iter()
                .flat_map(|list| list.0.clone())
                .collect(),
            log: file.server.log.unwrap_or_default(),
            metrics_sum_shards: file.server.metrics_sum_shards.unwrap_or_default(),
            memory_limit: file.server.memory_limit,
            sized_for: file.memory_limit.as_ref().map(|limit| limit.bytes),
        })
    }
}

/// The client port of Soketi and Sockudo, so that existing clients can connect.
const CLIENT_PORT: u16 = 6001;

/// Holds a burst of 2,000 statuses of 5 kB. Clients of Mastodon cannot resume.
const MASTODON_OUTBOX_BYTES_MAX: usize = 16 * 1_024 * 1_024;

impl Clients {
    fn from_file(
        file: &File,
        ip: Ipv4Addr,
        server: &Server,
        shares: Shares,
    ) -> Result<Self, String> {
        let default = server
            .instance
            .as_ref()
            .map_or((ip, CLIENT_PORT).into(), |instance| instance.listen);
        let listen =
            (file.clients.listen.as_ref()).map_or(Ok(default), |listen| listen.or_at(default.ip()));
        let listen = listen.map_err(|why| format!("listen: {why}"))?;
        if listen == server.admin && listen.port() != 0 {
            return Err(format!(
                "listen and admin are both {listen}; use different addresses",
            ));
        }
        let api_listen = file.clients.api_listen;
        let is_taken = |api: SocketAddr| api.port() == 0 || [listen, server.admin].contains(&api);
        if api_listen.is_some_and(is_taken) {
            return Err("api_listen: expected another address than listen and admin, with a port other than 0".into());
        }
        if file.clients.tls_cert.is_some() != file.clients.tls_key.is_some() {
            let (given, missing) = match file.clients.tls_cert {
                Some(_) => ("tls_cert", "tls_key"),
                None => ("tls_key", "tls_cert"),
            };
            return Err(format!(
                "{given} is set and {missing} is not; TLS needs both"
            ));
        }
        let outbox = OutboxLimits::default();
        let outbox_bytes_max = file.clients.outbox_bytes_max.unwrap_or_else(|| {
            let total = file
                .clients
                .outbox_bytes_total_max
                .unwrap_or(shares.outbox_bytes);
            match server.mastodon {
                true => (total / 4).clamp(outbox.bytes_max, MASTODON_OUTBOX_BYTES_MAX),
                false => outbox.bytes_max,
            }
        });
        let outbox_bytes_total_max = file
            .clients
            .outbox_bytes_total_max
            .unwrap_or(outbox_bytes_max.max(shares.outbox_bytes));
        if outbox_bytes_total_max < outbox_bytes_max {
            return Err(format!(
                "outbox_bytes_total_max: {outbox_bytes_total_max} bytes for all clients must not be less than outbox_bytes_max, {outbox_bytes_max} bytes for one client",
            ));
        }
        Ok(Self {
            listen,
            api_listen,
            workers: file.server.workers.unwrap_or_default(),
            activity_timeout_s: file.clients.activity_timeout_s.unwrap_or(120),
            http_idle_timeout_s: file.clients.http_idle_timeout_s.unwrap_or(620),
            outbox_bytes_max,
            outbox_age_max_s: file
                .clients
                .outbox_age_max_s
                .unwrap_or(outbox.age_max.as_secs()),
            outbox_bytes_total_max,
            send_buffer_bytes: file
                .clients
                .send_buffer_bytes
                .unwrap_or(shares.send_buffer_bytes),
            tls_cert: file.clients.tls_cert.clone(),
            tls_key: file.clients.tls_key.clone(),
            acme: None,
            http2: file.clients.http2.unwrap_or_default(),
            compression: file.clients.compression.unwrap_or_default(),
            trusted_proxies: file.clients.trusted_proxies.clone(),
            apps_database: file
                .clients
                .apps_database
                .as_deref()
                .map(database::check)
                .transpose()?,
            apps_table: table(file.clients.apps_table.as_deref().unwrap_or("apps"))?,
            metrics_listen: file.clients.metrics_listen,
            metrics_names: file
                .clients
                .metrics_names
                .iter()
                .flat_map(|list| list.0.clone())
                .chain(server.mastodon.then_some(Names::Mastodon))
                .collect(),
            mastodon: server.mastodon,
            foreign: file.foreign.clone(),
            are_apps_replaced: file.are_apps_replaced,
            are_client_events_ignored: file.are_client_events_ignored,
            shares,
            limits: file.sections.limits.clone(),
            apps: file.sections.apps.clone(),
        })
    }

    /// The source of the certificate, if clients connect with TLS.
    pub fn tls(&self) -> Option<tls::Source> {
        if let Some(acme) = &self.acme {
            return Some(tls::Source::Acme(Box::new(acme.clone())));
        }
        let (certificate, key) = self.tls_cert.clone().zip(self.tls_key.clone())?;
        Some(tls::Source::Files(tls::Files { certificate, key }))
    }

    fn has_tls(&self) -> bool {
        self.tls_cert.is_some() || self.acme.is_some()
    }

    /// The scheme of the client address.
    pub fn scheme(&self) -> &'static str {
        if self.has_tls() { "https" } else { "http" }
    }

    /// The limits for clients in a process with this limit of open files, or none.
    pub fn limits(&self, files: Option<u64>) -> gateway::Limits {
        let files = files.map_or(usize::MAX, |files| files as usize);
        let limits = &self.limits;
        let room = FileQuota::of(files);
        // Without free files the kernel would refuse connections without a message.
        let most = match limits.connections_max as usize {
            0 => room.clients.min(self.clients_in_memory()),
            most => most.min(room.clients),
        };
        // With TLS, a stream of HTTP/2 takes the files of three clients, and their memory too.
        let files_max = match limits.connections_max {
            0 if self.scheme() == "https" => most,
            _ => room.clients,
        };
        let connects = Rate {
            burst: limits.connects_per_ip_per_s.saturating_mul(10),
            per_s: limits.connects_per_ip_per_s,
        };
        let of_address = self.trusted_proxies.as_ref().map(|_| AddressLimits {
            connections_max: limits.connections_per_ip_max,
            connects,
        });
        let trusted_proxies = self.trusted_proxies.clone();
        gateway::Limits {
            admission: admission::Limits {
                connections_max: most,
                files_max,
                refusals_max: room.refusals,
                of_address,
            },
            trusted_proxies: trusted_proxies.map(|proxies| proxies.0).unwrap_or_default(),
            requests_max: room.requests.min(self.shares.requests),
            shares: self.shares,
            connections_per_user_max: Some(limits.connections_per_user_max)
                .filter(|most| *most > 0),
            connection: connection::Limits::new(
                limits.subscriptions_max,
                limits.subscribes_per_s,
                limits.messages_per_s,
            ),
        }
    }

    /// How many clients fit into the memory.
    fn clients_in_memory(&self) -> usize {
        let mut client_bytes = if self.mastodon {
            gateway::core::protocol::mastodon::CLIENT_BYTES
        } else {
            CLIENT_BYTES
        };
        if self.scheme() == "https" {
            client_bytes += TLS_BYTES;
        }
        self.shares.clients_bytes / client_bytes
    }

    /// The actual number of workers, also on machines with more cores than a gateway can use.
    pub fn workers(&self) -> usize {
        workers(self.workers).min(WORKERS_MAX)
    }

    pub fn outbox(&self) -> OutboxLimits {
        OutboxLimits {
            bytes_max: self.outbox_bytes_max,
            age_max: Duration::from_secs(self.outbox_age_max_s),
            total_bytes_max: self.outbox_bytes_total_max,
            send_buffer_bytes: self.send_buffer_bytes,
        }
    }

    pub fn http_idle_timeout(&self) -> Duration {
        Duration::from_secs(self.http_idle_timeout_s)
    }

    pub fn activity_timeout(&self) -> Duration {
        Duration::from_secs(self.activity_timeout_s)
    }
}

impl Bus {
    /// The URLs with the user and the password.
    fn urls(&self) -> &str {
        self.login.servers.as_ref().unwrap_or(&self.bus).expose()
    }

    /// Opens the bus of a cluster, which connects and reconnects in the background.
    pub async fn connect(&self, name: String) -> Result<BusHandle, Failure> {
        tracing::info!(servers = %self.bus, cluster = %self.cluster, "connecting to the bus");
        let bus = NatsBus::connect(NatsOptions {
            servers: self.urls().to_owned(),
            credentials: self.bus_creds.clone(),
            ca: self.bus_ca.clone(),
            certificate: self.bus_cert.clone().zip(self.bus_key.clone()),
            tls_first: self.bus_tls_first,
            name,
        });
        // An unreachable bus is not an error here; only invalid options are.
        Ok(bus.await.map_err(|error| Exit::Config.with(error))?)
    }

    fn from_file(file: &File) -> Result<Self, String> {
        let cluster = file
            .bus
            .cluster
            .clone()
            .map_or_else(|| "dunlin".parse(), Ok);
        if file.bus.bus_cert.is_some() != file.bus.bus_key.is_some() {
            return Err("bus_cert and bus_key: set both or neither".into());
        }
        let bus = file.bus.bus.clone();
        let bus = bus.unwrap_or_else(|| "nats://127.0.0.1:4222".parse());
        let bus = bus.map_err(|error| error.to_string())?;
        Ok(Self {
            cluster: cluster.map_err(|error| error.to_string())?,
            login: BusLogin::of(&bus, &file.bus)?,
            bus,
            bus_creds: file.bus.bus_creds.clone(),
            bus_ca: file.bus.bus_ca.clone(),
            bus_cert: file.bus.bus_cert.clone(),
            bus_key: file.bus.bus_key.clone(),
            bus_tls_first: file.bus.bus_tls_first.unwrap_or_default(),
        })
    }
}

impl Config for Dev {
    fn groups(file: &mut File) -> Vec<&mut dyn Group> {
        vec![&mut file.server, &mut file.clients, &mut file.memory]
    }
}

impl Dev {
    /// Combines and checks the file, the environment and the flags.
    pub fn resolve(flags: &Flags<Self>) -> Result<Self, Failure> {
        let mut file = flags.over_file()?;
        if !file.clients.app.is_empty() {
            file.sections
                .apps
                .iter_mut()
                .for_each(AppConfig::open_for_development);
        }
        if file.sections.apps.is_empty() {
            let has_events = file.clients.client_events.unwrap_or_default();
            file.sections.apps.push(Self::app(has_events)?);
            file.are_client_events_ignored = false;
        }
        checked(&file, Self::from_file)
    }

    fn from_file(file: &File) -> Result<Self, String> {
        let server = Server::from_file(file, 9601)?;
        let memory = Memory::of_combined(file);
        Ok(Self {
            clients: Clients::from_file(
                file,
                Ipv4Addr::LOCALHOST,
                &server,
                memory.gateway_shares(),
            )?,
            memory,
            server,
            namespaces: file.sections.namespaces.clone(),
        })
    }

    /// A second id for the first app: the libraries for Python and Ruby, and `forURL` of
    /// the one for Node.js, accept only digits.
    pub const NUMERIC_ID: &str = "1";
    /// The secret of the default app, and the key of its server API for Centrifuge.
    pub const SECRET: &str = "app-secret";
    /// The secret of that app's Centrifuge tokens.
    pub const TOKEN_SECRET: &str = "token-secret";

    /// The default client address of `dunlin dev`.
    pub fn default_listen() -> SocketAddr {
        (Ipv4Addr::LOCALHOST, CLIENT_PORT).into()
    }

    /// The default app, with the credentials of that of Soketi and Sockudo. `has_client_events`: whether
    /// production would have them too.
    pub fn app(has_client_events: bool) -> Result<AppConfig, Failure> {
        let mut app = AppConfig::new("app-id", "app-key", Secret::new(Self::SECRET))?;
        app.client_events = has_client_events;
        app.open_for_development();
        app.centrifuge = Some(centrifuge::Centrifuge::for_development());
        Ok(app)
    }

    pub fn namespaces(&self) -> Namespaces {
        namespaces(&self.namespaces)
    }
}

impl Config for Gateway {
    fn groups(file: &mut File) -> Vec<&mut dyn Group> {
        vec![
            &mut file.bus,
            &mut file.server,
            &mut file.clients,
            &mut file.gateway,
        ]
    }
}

impl Gateway {
    /// Combines and checks the file, the environment and the flags.
    pub fn resolve(flags: &Flags<Self>) -> Result<Self, Failure> {
        let mut file = flags.over_file()?;
        file.add_foreign()
            .map_err(|why| Exit::Config.because(why))?;
        checked(&file, Self::from_file)
    }

    fn from_file(file: &File) -> Result<Self, String> {
        let server = Server::from_file(file, 9601)?;
        let shares = memory::gateway_shares(file);
        let clients = Clients::from_file(file, Ipv4Addr::UNSPECIFIED, &server, shares)?;
        if file.acme.has_domains() && !clients.has_tls() {
            return Err("acme: only `dunlin server` orders certificates; give a gateway tls_cert and tls_key, or remove the key to serve without TLS".into());
        }
        let name = file.bus.name.clone().or_else(|| {
            // Several gateways on one machine can have port 0; the process id
            // distinguishes them.
            let number = match clients.listen.port() {
                0 => std::process::id(),
                port => port.into(),
            };
            environment::gateway_name(number)
        });
        let name = name.ok_or_else(no_host_name)?;
        Ok(Self {
            name: name
                .as_str()
                .parse()
                .map_err(|error| format!("name: {error}"))?,
            bus: Bus::from_file(file)?,
            server,
            clients,
            drain_delay_s: file.gateway.drain_delay_s.unwrap_or(5),
            drain_window_s: file.gateway.drain_window_s.unwrap_or(10),
            drain_per_s: file.gateway.drain_per_s.unwrap_or(1_000),
            rebalance: file.gateway.rebalance.unwrap_or_default(),
            close_without_bus_s: file.gateway.close_without_bus_s.unwrap_or_default(),
            rebalance_per_s: (file.gateway.rebalance_per_s)
                .unwrap_or(gateway::core::rebalance::Settings::default().per_s),
            namespaces: file.sections.namespaces.clone(),
        })
    }

    /// Those of its own file. Nodes send it theirs.
    pub fn namespaces(&self) -> Namespaces {
        namespaces(&self.namespaces)
    }

    /// How long a stopping gateway accepts clients.
    pub fn drain_delay(&self) -> Duration {
        Duration::from_secs(self.drain_delay_s)
    }

    /// How fast a stopping gateway disconnects its clients.
    pub fn leaving(&self) -> Pace {
        Pace {
            window: Duration::from_secs(self.drain_window_s),
            per_s: self.drain_per_s,
        }
    }
}

impl Config for Node {
    fn groups(file: &mut File) -> Vec<&mut dyn Group> {
        vec![
            &mut file.bus,
            &mut file.server,
            &mut file.storage,
            &mut file.memory,
            &mut file.node,
        ]
    }
}

impl Node {
    /// Combines and checks the file, the environment and the flags.
    pub fn resolve(flags: &Flags<Self>) -> Result<Self, Failure> {
        let file = flags.over_file()?;
        checked(&file, Self::from_file)
    }

    fn from_file(file: &File) -> Result<Self, String> {
        let name = file.bus.name.clone().or_else(environment::node_name);
        let name = name.ok_or_else(no_host_name)?;
        node_name::check(&name).map_err(|error| format!("name: {error}"))?;
        let storage = Storage::from_file(file, "node")?;
        let certs = file
            .node
            .certs
            .clone()
            .filter(|path| !path.as_os_str().is_empty());
        let certs = certs.ok_or(
            "a node needs certificates: create them with `dunlin certs` and set their directory with --certs DIR",
        )?;
        let quic = file.node.quic.unwrap_or((Ipv4Addr::LOCALHOST, 7601).into());
        let bound = (quic.port() != 0).then(|| HostPort::from(quic));
        let quic_advertise = file.node.quic_advertise.clone().or(bound);
        let is_unreachable = match &quic_advertise {
            Some(address) => address.is_unspecified(),
            None => quic.ip().is_unspecified(),
        };
        if is_unreachable {
            return Err(format!(
                "other nodes cannot connect to {}: set --quic-advertise HOST:PORT to the address at which they reach \
                 this node",
                quic_advertise.map_or_else(|| quic.to_string(), |address| address.to_string()),
            ));
        }
        let memory = Memory::of_node(file);
        Ok(Self {
            name,
            bus: Bus::from_file(file)?,
            server: Server {
                sized_for: memory.sized_for(),
                ..Server::from_file(file, 9611)?
            },
            storage,
            memory,
            disk_wait_s: file.node.disk_wait_s.unwrap_or(600),
            quic,
            quic_advertise,
            join: file
                .node
                .join
                .iter()
                .flat_map(|list| list.0.clone())
                .collect(),
            bootstrap_expect: file.node.bootstrap_expect,
            zone: file.node.zone.clone().unwrap_or_default(),
            machine: file.node.machine.clone().unwrap_or_default(),
            revision: file.node.revision.clone().unwrap_or_default(),
            witness: file.node.witness.unwrap_or_default(),
            drain_timeout_s: file.node.drain_timeout_s.unwrap_or(20),
            certs,
            workers: file.server.workers.unwrap_or_default(),
            namespaces: file.sections.namespaces.clone(),
        })
    }
}

impl Node {
    /// Without a zone, each machine counts as a zone.
    pub fn effective_zone(&self) -> &str {
        if self.zone.is_empty() {
            &self.machine
        } else {
            &self.zone
        }
    }

    pub fn drain_timeout(&self) -> Duration {
        Duration::from_secs(self.drain_timeout_s)
    }

    pub fn namespaces(&self) -> Namespaces {
        namespaces(&self.namespaces).durable_by_default(self.storage.durable)
    }
}

fn table(name: &str) -> Result<String, String> {
    let is_valid = name
        .chars()
        .all(|c| c.is_alphanumeric() || "_-.".contains(c));
    is_valid
        .then(|| name.into())
        .ok_or_else(|| "apps_table: expected letters, digits and _ - .".into())
}

fn no_host_name() -> String {
    "the name of this host contains no valid characters: set a name with --name".into()
}

/// Checks the values of all sources together, then takes the keys of a command.
fn checked<T>(file: &File, take: impl FnOnce(&File) -> Result<T, String>) -> Result<T, Failure> {
    let checked = file.check().map_err(|(_, message)| message);
    checked
        .and_then(|()| take(file))
        .map_err(|problem| Exit::Config.because(problem))
}

/// The configuration as TOML. Secrets are masked by their serialisation.
pub fn to_toml(config: &impl Serialize) -> Result<String, Failure> {
    toml::to_string(config).map_err(|error| Exit::Software.with(error))
}

/// Size of the main runtime of a gateway, which has separate worker threads for clients.
/// The main runtime answers HTTP requests and exchanges messages with nodes. More threads
/// than half of the workers would only wake each other.
pub fn threads_beside_workers(configured: u8) -> usize {
    (workers(configured).min(workers(0)) / 2).max(1)
}

/// Size of the main runtime of a node, whose workers are tasks. More threads than cores would
/// only wake each other. Two threads do so for most publications, so a small node has one.
pub fn threads(configured: u8) -> usize {
    match workers(configured).min(workers(0)) {
        ..=2 => 1,
        threads => threads,
    }
}

/// The number of workers; 0 means one per core.
pub fn workers(configured: u8) -> usize {
    match configured {
        0 => std::thread::available_parallelism().map_or(1, usize::from),
        workers => usize::from(workers),
    }
}

fn namespaces(rules: &[NamespaceConfig]) -> Namespaces {
    let written = rules.iter().enumerate();
    let written = written.flat_map(|(at, rule)| rule.written.iter().map(move |key| (at, *key)));
    Namespaces::new(rules.iter().map(NamespaceConfig::namespace).collect())
        .with_written(written.collect())
}
