//! Opens connections to the servers. The bus uses one of them. Others exist only during a
//! [search](super::search), and log nothing unless the bus switches to them.

use std::collections::hash_map::RandomState;
use std::future::ready;
use std::hash::BuildHasher;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;

use async_nats::connection::State;
use async_nats::{AuthError, Client, ConnectOptions, ServerAddr};

use super::access::{self, Access, ConnectError};
use super::events::Events;
use super::login::Login;
use super::permissions::Refusals;
use super::report::Reporter;
use super::servers::{self, Servers};
use super::{Counters, NatsOptions, PUMP_MESSAGES_MAX, WAITING_COMMANDS_MAX};

/// How often a silent server is asked for a sign of life. The connection is closed when the
/// third request is due and two are unanswered.
const PING_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time to connect to one server.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Shortest and longest pause before a server is tried, in milliseconds. Short, because a
/// cluster receives nothing in the meantime; random, because all its processes lose a
/// server at the same moment.
const RECONNECT_MS: (u64, u64) = (50, 250);

/// What all connections of a bus share.
pub(super) struct Connector {
    options: NatsOptions,
    pub(super) login: Arc<Login>,
    access: Access,
    pub(super) addresses: Vec<ServerAddr>,
    pub(super) reporter: Arc<Reporter>,
    pub(super) counters: Arc<Counters>,
    pub(super) refusals: Arc<Refusals>,
}

/// A client of the library, which reconnects to any configured server by itself.
pub(super) struct Connection {
    pub(super) client: Client,
    /// Whether the bus uses it, so that its events are logged and counted.
    is_current: Arc<AtomicBool>,
    /// The reconnects of the connections that the bus used before.
    earlier_reconnects: u64,
}

/// The connection that the bus uses.
pub(super) struct CurrentConnection(RwLock<Connection>);

impl Connector {
    pub(super) fn new(options: NatsOptions) -> Result<Self, ConnectError> {
        let servers: Servers = options.servers.parse()?;
        let addresses = addresses(&servers)?;
        let tls = options.ca.is_some()
            || options.certificate.is_some()
            || options.tls_first
            || servers.addresses.iter().any(|address| address.tls);
        let reporter = Arc::new(Reporter::new(servers.to_string()));
        let login = Login::new(servers.identity, options.credentials.as_deref())?;
        Ok(Self {
            access: Access {
                login_kind: login.kind(),
                tls,
                tls_first: options.tls_first,
                ca: options.ca.is_some(),
                certificate: options.certificate.is_some(),
            },
            login: Arc::new(login),
            options,
            addresses,
            reporter,
            counters: Arc::default(),
            refusals: Arc::default(),
        })
    }

    /// The first connection. It is made in the background, for as long as it takes.
    pub(super) async fn first(&self) -> Result<CurrentConnection, ConnectError> {
        let is_current = Arc::new(AtomicBool::new(true));
        let options = self.options(&is_current, 0)?.retry_on_initial_connect();
        let client = options.connect(self.addresses.clone()).await;
        Ok(CurrentConnection(RwLock::new(Connection {
            // Fails only for addresses that cannot be parsed, and these have been parsed already.
            client: client.map_err(|_| servers::Error::Empty)?,
            is_current,
            earlier_reconnects: 0,
        })))
    }

    /// Tries once to connect to this server, at a later one of its IP addresses if `skip` is not 0.
    pub(super) async fn other(
        &self,
        server: &ServerAddr,
        skip: usize,
    ) -> Result<Connection, String> {
        let is_current = Arc::default();
        let options = self.options(&is_current, skip);
        let options = options.map_err(|error| error.to_string())?;
        let client = options.connect(server.clone()).await;
        let client = client.map_err(|error| error.to_string())?;
        let pooled = client.set_server_pool(self.addresses.clone()).await;
        pooled.map_err(|error| error.to_string())?;
        Ok(Connection {
            client,
            is_current,
            earlier_reconnects: 0,
        })
    }

    fn options(
        &self,
        is_current: &Arc<AtomicBool>,
        skip: usize,
    ) -> Result<ConnectOptions, ConnectError> {
        let login = Arc::clone(&self.login);
        let skip = AtomicUsize::new(skip);
        // The library takes the first address of a name that works, and TLS needs the name. An
        // error from this callback is the only way to make the library try the next address.
        let answer = move |nonce: Vec<u8>| {
            let less = |left: usize| left.checked_sub(1);
            let skipped = skip.fetch_update(Ordering::Relaxed, Ordering::Relaxed, less);
            ready(match skipped {
                Ok(_) => Err(AuthError::new("this address is skipped")),
                Err(_) => login.answer(&nonce),
            })
        };
        let mut client = ConnectOptions::with_auth_callback(answer)
            .name(&self.options.name)
            .max_reconnects(None)
            .ignore_discovered_servers()
            .connection_timeout(CONNECT_TIMEOUT)
            .ping_interval(PING_INTERVAL)
            .client_capacity(WAITING_COMMANDS_MAX)
            .subscription_capacity(PUMP_MESSAGES_MAX)
            .require_tls(self.access.tls)
            .reconnect_delay_callback(pauses());
        if self.access.tls_first {
            client = client.tls_first();
        } else if !self.access.tls {
            // The library would take the trusted authorities as a demand for TLS.
            client = client.tls_optional();
        }
        let (ca, certificate) = (self.options.ca.clone(), self.options.certificate.clone());
        let events = Events {
            access: self.access,
            is_current: Arc::clone(is_current),
            reporter: Arc::clone(&self.reporter),
            counters: Arc::clone(&self.counters),
            refusals: Arc::clone(&self.refusals),
        };
        Ok(events.watch(access::trusting(client, ca, certificate)?))
    }
}

impl Connection {
    pub(super) fn is_connected(&self) -> bool {
        self.client.connection_state() == State::Connected
    }

    pub(super) fn reconnects(&self) -> u64 {
        let connects = self.client.statistics().connects.load(Ordering::Relaxed);
        self.earlier_reconnects + connects.saturating_sub(1)
    }

    /// Identifies the server process, also behind a load balancer.
    pub(super) fn server_id(&self) -> String {
        self.client.server_info().server_id
    }
}

impl CurrentConnection {
    pub(super) fn get(&self) -> RwLockReadGuard<'_, Connection> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The earlier connection closes when its subscriptions have been dropped.
    pub(super) fn replace(&self, mut next: Connection) {
        let mut current = self.0.write().unwrap_or_else(PoisonError::into_inner);
        next.earlier_reconnects = current.reconnects();
        next.is_current.store(true, Ordering::Relaxed);
        current.is_current.store(false, Ordering::Relaxed);
        *current = next;
    }
}

/// Pauses before a server is tried: none before the first attempt, then random ones.
fn pauses() -> impl Fn(usize) -> Duration + Send + Sync + 'static {
    let first = AtomicBool::new(true);
    move |_| {
        if first.swap(false, Ordering::Relaxed) {
            return Duration::ZERO;
        }
        let (least, most) = RECONNECT_MS;
        // The only source of randomness in the standard library. It is not suitable for
        // secrets.
        let random = RandomState::new().hash_one(());
        Duration::from_millis(least + random % (most - least + 1))
    }
}

fn addresses(servers: &Servers) -> Result<Vec<ServerAddr>, servers::Error> {
    let address = |(index, address): (usize, &servers::Address)| {
        let invalid = |_| servers::Error::Invalid {
            number: index + 1,
            shown: format!(" ({address})"),
            problem: "cannot be read",
        };
        address.to_string().parse().map_err(invalid)
    };
    servers.addresses.iter().enumerate().map(address).collect()
}
