//! What a server with clients needs of the configuration.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use config_core::import::Verdict;
use gateway::core::admission::{self, AddressLimits};
use gateway::core::connection;
use gateway::core::memory::{CLIENT_BYTES, Shares, TLS_BYTES};
use gateway::core::workers::WORKERS_MAX;
use gateway::{OutboxLimits, tls};
use proto::app::Rate;

use crate::address::TrustedProxies;
use crate::app::AppConfig;
use crate::file::File;
use crate::keys::connections::Connections;
use crate::keys::limits::LimitsConfig;
use crate::keys::sources::Sources;
use crate::metric_names::Names;
use crate::open_files::FileQuota;
use crate::webhook::SecretUrl;
use crate::{Server, workers};

#[derive(Debug, Clone)]
pub struct Clients {
    pub listen: SocketAddr,
    pub api_listen: Option<SocketAddr>,
    pub workers: u8,
    /// The source of the certificate, if clients connect with TLS.
    pub tls: Option<tls::Source>,
    pub(crate) proxies: Option<TrustedProxies>,
    pub connections: Connections,
    pub outbox: OutboxLimits,
    pub sources: Sources,
    pub apps_database: Option<SecretUrl>,
    pub metrics_listen: Option<SocketAddr>,
    pub metrics_names: BTreeSet<Names>,
    pub foreign: BTreeMap<String, (Verdict, String)>,
    pub are_apps_replaced: bool,
    /// Whether `--client-events` is set, and no app has got it.
    pub are_client_events_ignored: bool,
    shares: Shares,
    pub limits: LimitsConfig,
    pub apps: Vec<AppConfig>,
}

impl Clients {
    /// `listen`: the default of the command, which Mastodon's variables replace.
    pub(crate) fn from_file(
        file: &mut File,
        listen: SocketAddr,
        server: &Server,
        shares: Shares,
    ) -> Result<Self, String> {
        let keys = &mut file.keys;
        let listen = server
            .instance
            .as_ref()
            .map_or(listen, |instance| instance.listen);
        let listen = keys.basics.listen_or(listen)?;
        if listen == server.admin && listen.port() != 0 {
            return Err(format!(
                "listen and admin are both {listen}; use different addresses"
            ));
        }
        let api_listen = keys.tls.api_listen;
        let is_taken = |api: SocketAddr| api.port() == 0 || [listen, server.admin].contains(&api);
        if api_listen.is_some_and(is_taken) {
            return Err("api_listen: expected another address than listen and admin, with a port other than 0".into());
        }
        let names = keys.operations.metrics_names.iter().copied();
        let names =
            BTreeSet::from_iter(names.chain(keys.sources.mastodon.then_some(Names::Mastodon)));
        keys.operations.metrics_names = names.iter().copied().collect();
        keys.connections.http2.get_or_insert_default();
        Ok(Self {
            listen,
            api_listen,
            workers: keys.resources.workers,
            tls: keys.tls.files()?,
            proxies: keys.tls.trusted_proxies.clone(),
            connections: keys.connections.clone(),
            outbox: keys.outbox.limits(&shares, keys.sources.mastodon)?,
            sources: keys.sources.clone(),
            apps_database: keys.sources.database()?,
            metrics_listen: keys.operations.metrics_listen,
            metrics_names: names,
            foreign: file.foreign.clone(),
            are_apps_replaced: file.are_apps_replaced,
            are_client_events_ignored: file.are_client_events_ignored,
            shares,
            limits: file.sections.limits.clone(),
            apps: file.sections.apps.clone(),
        })
    }

    /// The scheme of the client address.
    pub fn scheme(&self) -> &'static str {
        if self.tls.is_some() { "https" } else { "http" }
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
        let of_address = self.proxies.as_ref().map(|_| AddressLimits {
            connections_max: limits.connections_per_ip_max,
            connects,
        });
        let trusted_proxies = self.proxies.clone();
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
        let mut client_bytes = if self.sources.mastodon {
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
}
