//! The bus over NATS. No other module uses the client library.
//!
//! Unlike the library, this bus never lets a caller wait. A publish into a full or
//! unreachable bus returns at once; the message is dropped and counted, as if it had been
//! lost on the way. The library alone would keep the first messages, and then block the
//! publisher until the server is back.
//!
//! ```text
//!   publish ──▶ commands, bounded in number and bytes ──▶ connection ──▶ server
//!                  │ full, or unreachable: dropped, Stats::unsent
//!   Subscription ◀── its queue ◀── pump ◀── the library's queue ◀── connection
//!                      │ full: the newest dropped, Stats::dropped
//! ```
//!
//! - **Connecting** continues in the background for as long as it takes. Only the
//!   configured servers are tried, because servers that others announce may be unreachable
//!   or without TLS.
//! - **After a reconnect** the library repeats all subscriptions. Messages that were
//!   published in the meantime are lost. Links notice this by the numbers of the next batch
//!   or beat ([`proto::link`]) and repair it; what they cannot repair is fetched by
//!   position.
//! - **Messages that were waiting** when the connection broke are sent over the next one,
//!   up to the limits below. They can therefore arrive late, and receivers check the fence
//!   or incarnation in them.
//! - **A connection that hangs** is closed after three seconds without any data from the
//!   server.
//! - **A switch** to another server replaces the connection with one that a [`search`] has
//!   opened.

use std::collections::BTreeMap;
use std::fmt;
use std::future::ready;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;

use async_nats::PublishErrorKind;
use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tokio::task::coop::unconstrained;

pub use self::access::ConnectError;
use self::connection::{Connection, Connector, CurrentConnection};
use self::permissions::Refusals;
use self::pump::{Pump, Source};
use self::report::Reporter;
use self::servers::Servers;
use super::queue::{self, Subscription};
use super::{Bus, Error, OtherServer, Stats};
use proto::codec::PAYLOAD_BYTES_MAX;
use proto::payload::PayloadLimit;
use proto::subject::Subject;

mod access;
mod cause;
mod connection;
mod events;
mod greeting;
mod keeper;
mod login;
mod permissions;
mod pump;
mod report;
mod search;
mod servers;

/// Most commands that wait for the connection; almost all are messages. A delivery loop may
/// publish this many before the connection task runs.
const WAITING_COMMANDS_MAX: usize = 16_384;
/// Most bytes that wait for the connection.
const WAITING_BYTES_MAX: usize = 64 * 1_024 * 1_024;
/// Most messages between the connection and a pump. At each turn the pump moves all of them to the
/// queue of the subscription, which has a limit in bytes.
const PUMP_MESSAGES_MAX: usize = 65_536;

/// Most subjects that are remembered. Gateways come and go, and each has its own.
const NAMES_MAX: usize = 8_192;

/// How to connect to NATS.
#[derive(Clone, Default)]
pub struct NatsOptions {
    /// `nats://` or `tls://` URLs, separated by commas. One of them may contain
    /// `user:password@` or `token@`, which is then used for all. If one is `tls://`, all
    /// connections use TLS.
    pub servers: String,
    /// A `.creds` file, for servers that authenticate users by JWT, or a file with the NKEY
    /// seed of a user.
    pub credentials: Option<PathBuf>,
    /// Root certificates in PEM, used instead of those of the system. Connections then use
    /// TLS.
    pub ca: Option<PathBuf>,
    /// A certificate and its key in PEM, for servers that verify clients. Connections then
    /// use TLS.
    pub certificate: Option<(PathBuf, PathBuf)>,
    /// TLS begins before the server sends its greeting, as `handshake_first` of nats-server
    /// requires.
    pub tls_first: bool,
    /// The name of this client in the server's monitoring.
    pub name: String,
}

/// A bus over NATS. The connection closes when the bus and its subscriptions are dropped.
pub struct NatsBus {
    me: Weak<Self>,
    connector: Arc<Connector>,
    current: Arc<CurrentConnection>,
    counters: Arc<Counters>,
    waiting_bytes_max: AtomicUsize,
    reporter: Arc<Reporter>,
    refusals: Arc<Refusals>,
    pumps: Mutex<Vec<Pump>>,
    /// The subjects that messages were sent to, as the library takes them.
    names: Mutex<BTreeMap<Subject, async_nats::Subject>>,
    /// The task of the [`keeper`].
    keeper: AbortHandle,
    /// The runtime of the connection and the pumps.
    runtime: Handle,
}

#[derive(Debug, Default)]
struct Counters {
    waiting_bytes: AtomicUsize,
    dropped: AtomicU64,
    unsent: AtomicU64,
    switches: AtomicU64,
    /// Whether the present server is in lame duck mode.
    is_leaving: AtomicBool,
    /// The largest payload since the last violation of a limit.
    largest: AtomicUsize,
    /// A size below the limit of the account, if a server has closed the connection for it. Servers
    /// state that limit after the login, but not when it changes later. 0: no such limit has shown.
    account_limit: AtomicUsize,
}

impl Counters {
    /// The server has closed the connection for a payload that its greeting allows.
    fn lower_limit(&self) {
        let largest = self.largest.swap(0, Ordering::Relaxed);
        if largest > 0 {
            let below = PayloadLimit::new(largest.next_power_of_two() / 2);
            self.account_limit.store(below.message(), Ordering::Relaxed);
        }
    }

    fn account_limit(&self) -> Option<usize> {
        Some(self.account_limit.load(Ordering::Relaxed)).filter(|bytes| *bytes > 0)
    }
}

/// A payload that is counted for as long as the client library holds it.
struct CountedPayload {
    payload: Bytes,
    counters: Arc<Counters>,
}

impl NatsBus {
    /// Creates a bus that connects in the background, for as long as it takes. It has to be
    /// called in the runtime that the bus should use.
    ///
    /// # Errors
    /// When the options are wrong, whatever the servers answer.
    pub async fn connect(options: NatsOptions) -> Result<Arc<Self>, ConnectError> {
        let connector = Arc::new(Connector::new(options)?);
        let current = Arc::new(connector.first().await?);
        let refusals = Arc::clone(&connector.refusals);
        Ok(Arc::new_cyclic(|bus| Self {
            me: Weak::clone(bus),
            counters: Arc::clone(&connector.counters),
            waiting_bytes_max: AtomicUsize::new(WAITING_BYTES_MAX),
            reporter: Arc::clone(&connector.reporter),
            connector,
            current,
            keeper: tokio::spawn(keeper::run(Weak::clone(bus))).abort_handle(),
            refusals,
            pumps: Mutex::default(),
            names: Mutex::default(),
            runtime: Handle::current(),
        }))
    }

    /// Uses another connection from now on, and repeats all subscriptions there.
    fn switch(&self, next: Connection) {
        self.current.replace(next);
        self.counters.is_leaving.store(false, Ordering::Relaxed);
        self.counters.switches.fetch_add(1, Ordering::Relaxed);
        self.refusals
            .change(|permissions| permissions.connected(Instant::now()));
        for pump in self.pumps().iter() {
            pump.again.notify_one();
        }
        self.reporter.connected();
    }

    /// Subscribes again to refused subjects, and logs which ones work again.
    fn review(&self) {
        if self.refusals.count() == 0 || !self.current.get().is_connected() {
            return;
        }
        let pumps = self.pumps();
        let wanted = |subject: &str| pumps.iter().any(|pump| pump.subject == subject);
        let review = self
            .refusals
            .change(|permissions| permissions.review(Instant::now(), wanted));
        for pump in pumps
            .iter()
            .filter(|pump| review.again.contains(&pump.subject))
        {
            pump.again.notify_one();
        }
        drop(pumps);
        for (action, subject) in review.mended {
            self.reporter.permitted(action, &subject);
        }
    }

    fn name_of(&self, subject: &Subject) -> async_nats::Subject {
        let mut names = self.names.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(name) = names.get(subject) {
            return name.clone();
        }
        if names.len() >= NAMES_MAX {
            names.clear();
        }
        names
            .entry(subject.clone())
            .or_insert(subject.to_string().into())
            .clone()
    }

    fn unsent(&self) {
        self.counters.unsent.fetch_add(1, Ordering::Relaxed);
    }

    /// The pumps of current subscriptions.
    fn pumps(&self) -> MutexGuard<'_, Vec<Pump>> {
        let mut pumps = self.pumps.lock().unwrap_or_else(PoisonError::into_inner);
        pumps.retain(|pump| pump.feed.upgrade().is_some_and(|feed| !feed.is_gone()));
        pumps
    }
}

impl Bus for NatsBus {
    fn publish(&self, subject: &Subject, payload: Bytes) -> Result<(), Error> {
        let bytes = payload.len();
        if bytes > PAYLOAD_BYTES_MAX {
            return Err(Error::TooLarge(bytes));
        }
        let connection = self.current.get();
        let fits = self.counters.account_limit().is_none_or(|max| bytes <= max);
        if !connection.is_connected() || !fits {
            self.unsent();
            return Ok(());
        }
        if bytes > self.counters.largest.load(Ordering::Relaxed) {
            self.counters.largest.fetch_max(bytes, Ordering::Relaxed);
        }
        let waiting = CountedPayload::new(payload, &self.counters);
        let bytes_max = self.waiting_bytes_max.load(Ordering::Relaxed);
        if self.counters.waiting_bytes.load(Ordering::Relaxed) > bytes_max {
            self.unsent();
            return Ok(());
        }
        let publish = connection
            .client
            .publish(self.name_of(subject), Bytes::from_owner(waiting));
        // Without `unconstrained`, a task that has used its budget would see a full bus
        // that is not full.
        match unconstrained(publish).now_or_never() {
            Some(Ok(())) => {
                self.refusals.published(subject);
                Ok(())
            }
            None => {
                self.unsent();
                Ok(())
            }
            Some(Err(error)) if error.kind() == PublishErrorKind::Send => Err(Error::Closed),
            // It is larger than the server accepts, which the keeper reports.
            Some(Err(_)) => {
                self.unsent();
                Ok(())
            }
        }
    }

    fn limit_sending_to(&self, bytes: usize) {
        self.waiting_bytes_max.fetch_min(bytes, Ordering::Relaxed);
    }

    fn payload_limit(&self) -> PayloadLimit {
        match self.current.get().client.max_payload() {
            // No server has answered yet.
            0 => PayloadLimit::default(),
            bytes => PayloadLimit::new(
                self.counters
                    .account_limit()
                    .map_or(bytes, |it| it.min(bytes)),
            ),
        }
    }

    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, Error>> {
        let (feed, subscription) = queue::queue();
        let name = subject.to_string();
        // Held until the pump is listed, so that a switch does not miss it.
        let connection = self.current.get();
        let mut subscribing = pump::subscribing(connection.client.clone(), name.clone());
        // Polled now, so that the subscription is queued before everything that is
        // published later. If there is no room, it keeps its place in the queue and the
        // pump waits.
        let subscribing = match unconstrained(&mut subscribing).now_or_never() {
            Some(Ok(subscriber)) => Box::pin(ready(Ok(subscriber))),
            Some(Err(_)) => return Box::pin(ready(Err(Error::Closed))),
            None => subscribing,
        };
        let feed = Arc::new(feed);
        let again = Arc::new(Notify::new());
        let source = Source {
            current: Arc::clone(&self.current),
            subject: name.clone(),
            again: Arc::clone(&again),
        };
        let counters = Arc::clone(&self.counters);
        let pump = Pump {
            feed: Arc::downgrade(&feed),
            task: self
                .runtime
                .spawn(pump::run(subscribing, source, feed, counters))
                .abort_handle(),
            subject: name,
            again,
        };
        self.pumps().push(pump);
        Box::pin(ready(Ok(subscription)))
    }

    fn can_split(&self) -> bool {
        true
    }

    fn listen_elsewhere(&self, subject: &Subject) -> oneshot::Receiver<Vec<OtherServer>> {
        let (found, receiver) = oneshot::channel();
        let (bus, connector) = (Weak::clone(&self.me), Arc::clone(&self.connector));
        let current = self.current.get().server_id();
        let searching = search::search(bus, connector, current, subject.to_string());
        // The receiver is gone if the process stops.
        self.runtime
            .spawn(searching.map(|servers| drop(found.send(servers))));
        receiver
    }

    fn name(&self) -> &'static str {
        "nats"
    }

    fn stats(&self) -> Stats {
        let connection = self.current.get();
        Stats {
            subscriptions: self.pumps().len() as u64,
            dropped: self.counters.dropped.load(Ordering::Relaxed),
            unsent: self.counters.unsent.load(Ordering::Relaxed),
            connected: connection.is_connected(),
            is_leaving: self.counters.is_leaving.load(Ordering::Relaxed),
            reconnects: connection.reconnects(),
            switches: self.counters.switches.load(Ordering::Relaxed),
            refused: self.refusals.count() as u64,
            hindered: self.refusals.prevent_serving(),
        }
    }
}

impl Drop for NatsBus {
    fn drop(&mut self) {
        self.keeper.abort();
        for pump in self.pumps().iter() {
            pump.task.abort();
        }
    }
}

impl CountedPayload {
    fn new(payload: Bytes, counters: &Arc<Counters>) -> Self {
        counters
            .waiting_bytes
            .fetch_add(payload.len(), Ordering::Relaxed);
        Self {
            payload,
            counters: Arc::clone(counters),
        }
    }
}

impl AsRef<[u8]> for CountedPayload {
    fn as_ref(&self) -> &[u8] {
        &self.payload
    }
}

impl Drop for CountedPayload {
    fn drop(&mut self) {
        self.counters
            .waiting_bytes
            .fetch_sub(self.payload.len(), Ordering::Relaxed);
    }
}

impl fmt::Debug for NatsBus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NatsBus")
            .field("servers", &self.reporter.servers())
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for NatsOptions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let servers = match self.servers.parse::<Servers>() {
            Ok(servers) => servers.to_string(),
            Err(_) => "not readable".to_owned(),
        };
        f.debug_struct("NatsOptions")
            .field("servers", &servers)
            .field("credentials", &self.credentials)
            .field("ca", &self.ca)
            .field("certificate", &self.certificate)
            .field("tls_first", &self.tls_first)
            .field("name", &self.name)
            .finish()
    }
}

#[cfg(test)]
mod tests;
