//! The bus between the processes of a cluster.
//!
//! A bus may lose any message, and reports the loss only in its counters. It keeps the
//! order of messages from one publisher to one subject. [`proto::link`] and the offsets of
//! channels repair the loss. `docs/adr/0001` has the reasons, and explains
//! why there is no `request` here. [`NatsBus`] is for clusters, [`MemoryBus`] for a single
//! process. A [`Switcher`] takes a process to another server when the bus is split.
//!
//! This crate also has the other IO that gateways and nodes share: certificates ([`pem`]),
//! [`outgoing`] TLS and HTTP, watched [`files`], the data [`directory`], [`conditions`],
//! timers ([`ticks`]), the [`lag`] of runtimes, and what differs between operating
//! [systems](system). No core depends on it.
#![warn(missing_docs)]

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;

use proto::codec::PAYLOAD_BYTES_MAX;
use proto::payload::PayloadLimit;
use proto::subject::Subject;

#[expect(clippy::disallowed_methods, reason = "shell: dates conditions")]
pub mod conditions;
#[expect(clippy::disallowed_methods, reason = "shell: paces a flood")]
pub mod conformance;
pub mod directory;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: waits for changes of files"
)]
pub mod files;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: measures runtimes from a thread"
)]
pub mod lag;
mod memory;
pub mod metrics;
#[expect(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "shell: owns the connection to NATS"
)]
mod nats;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: reads certificates again after a time"
)]
pub mod outgoing;
pub mod pem;
pub mod permissions;
mod queue;
pub mod spans;
mod switching;
#[expect(clippy::disallowed_methods, reason = "shell: names private files")]
pub mod system;
pub mod ticks;
#[expect(clippy::disallowed_methods, reason = "shell: dates events")]
pub mod traces;

pub use memory::MemoryBus;
pub use nats::{ConnectError, NatsBus, NatsOptions};
pub use queue::Subscription;
pub use switching::Switcher;

/// A shared handle of a bus.
pub type BusHandle = Arc<dyn Bus>;

/// The operations of a bus.
pub trait Bus: Send + Sync + std::fmt::Debug + 'static {
    /// Sends a message. It never waits, because delivery loops call it.
    ///
    /// # Errors
    /// [`Error::TooLarge`] and [`Error::Closed`]: the message was not sent. `Ok` does not
    /// mean that the message will arrive.
    fn publish(&self, subject: &Subject, payload: Bytes) -> Result<(), Error>;

    /// Receives the messages of a subject, including all that this process publishes after
    /// the call has returned, so the reply to a later request is not missed. Messages that
    /// other processes publish shortly after the call may be missed.
    fn subscribe(&self, subject: Subject) -> BoxFuture<'_, Result<Subscription, Error>>;

    /// Whether the bus consists of servers, which can lose each other.
    fn can_split(&self) -> bool {
        false
    }

    /// Listens to a subject at each other server that can be reached, for
    /// [`LISTEN`](proto::split::LISTEN). The present connection stays in use. A bus without servers
    /// drops the sender.
    fn listen_elsewhere(&self, _subject: &Subject) -> oneshot::Receiver<Vec<OtherServer>> {
        oneshot::channel().1
    }

    /// Lowers the limit of bytes that wait to be sent, for a process with little memory.
    fn limit_sending_to(&self, _bytes: usize) {}

    /// The size of messages that the bus takes at present.
    fn payload_limit(&self) -> PayloadLimit {
        PayloadLimit::default()
    }

    /// The kind of bus for metrics: `memory` or `nats`.
    fn name(&self) -> &'static str;

    /// Counters since the start, for metrics.
    fn stats(&self) -> Stats;
}

/// A server that the bus does not use. The connection to it closes when this is dropped.
pub struct OtherServer {
    /// `HOST:PORT` of the configured URL that led to it.
    pub address: String,
    /// The messages that it has delivered.
    pub payloads: Vec<Bytes>,
    /// Makes the bus use this server. Messages on their way are lost, as in a reconnect.
    pub switch: Box<dyn FnOnce() + Send>,
}

impl std::fmt::Debug for OtherServer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.address)
    }
}

/// Why a call failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The payload is larger than [`PAYLOAD_BYTES_MAX`].
    #[error("a payload of {0} bytes exceeds the bus's limit of {PAYLOAD_BYTES_MAX}")]
    TooLarge(usize),
    /// The bus has been shut down.
    #[error("the bus is closed")]
    Closed,
}

/// Counters of a bus.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Stats {
    /// Current number of subscriptions.
    pub subscriptions: u64,
    /// Messages dropped because a subscriber was too slow. Over NATS this is a lower bound.
    pub dropped: u64,
    /// Messages that were not sent, because the bus was unreachable or its queue was full.
    pub unsent: u64,
    /// Whether the bus is reachable.
    pub connected: bool,
    /// Whether its server has announced that it shuts down.
    pub is_leaving: bool,
    /// How often the connection was restored.
    pub reconnects: u64,
    /// How often the bus has switched to an [`OtherServer`].
    pub switches: u64,
    /// Number of subjects for which the server currently refuses permission.
    pub refused: u64,
    /// Whether one of these subjects is essential, so that this process cannot serve
    /// clients.
    pub hindered: bool,
}
