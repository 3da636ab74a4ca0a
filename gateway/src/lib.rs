//! Gateways: they terminate WebSockets and event streams, and serve the HTTP API of
//! backends.
//!
//! [`core`] decides; the modules marked as shells act. [`start`] connects them: `server` accepts
//! connections and passes requests to the routes of each [`protocol`]. It gives WebSockets and
//! event streams to a `worker`, one per core, which owns them from then on. `mesh` talks to
//! the nodes.

mod metrics;

#[expect(
    clippy::disallowed_methods,
    reason = "shell: passes the clock to the admission counters"
)]
mod admission;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: starts the tasks that write long answers"
)]
mod answers;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: limits the time of redirects"
)]
mod backends;
mod body;
mod bridge;
#[expect(clippy::disallowed_methods, reason = "shell: pauses between rounds")]
mod budget;
mod callers;
mod config;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: delays clients that are sent on"
)]
mod connect;
mod context;
mod cors;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: owns the connections to databases"
)]
pub mod database;
mod error;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: starts a task for each shared read"
)]
mod history;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: starts the tasks of the gateway"
)]
mod lifecycle;
mod listing;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: measures idle connections by the clock"
)]
mod load;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: runs the tasks that share questions"
)]
mod members;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: owns the clock of the edge"
)]
mod mesh;
mod problem;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: checks signatures and tokens by the wall clock, waits for a database"
)]
pub mod protocol;
mod publisher;
#[expect(clippy::disallowed_methods, reason = "shell: dates publications")]
mod publishing;
pub mod rebinding;
#[expect(clippy::disallowed_methods, reason = "shell: dates events")]
mod recorder;
mod request;
#[expect(clippy::disallowed_methods, reason = "shell: waits for clients")]
mod restart;
#[expect(clippy::disallowed_methods, reason = "shell: waits for the next round")]
mod rounds;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: accepts, waits and spawns"
)]
mod server;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: does TLS handshakes, waits and spawns"
)]
pub mod tls;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: checks tokens by the wall clock, fetches keys"
)]
pub mod tokens;
#[expect(clippy::disallowed_methods, reason = "shell: waits for room")]
mod work;
#[expect(
    clippy::disallowed_methods,
    reason = "shell: owns sockets, their tasks and their clock"
)]
mod worker;

use std::net::SocketAddr;
use std::sync::Arc;

pub use admission::SharedAdmission;
pub use budget::Process;
pub use config::{Config, Http2, Limits, Mode, OutboxLimits};
pub use error::Error;
pub use gateway_core as core;
pub use gateway_core::websocket;
pub use lifecycle::start;
pub use metrics::{LiveGaps, Metrics, Outcomes, Reading, Tallies, Tracer};
use proto::channel::ChannelKey;
use proto::error::ErrorCode;
use proto::format::Format;
use proto::inspection::{Answer, Question};
use proto::message::{QueryAnswer, QueryKind};
use proto::revocation::{Revocation, RevocationState};
use proto::shard::ShardId;
pub use publisher::Publisher;
pub use recorder::Recorder;
use tokio::sync::{Notify, watch};
use tokio::task::JoinHandle;

/// A running gateway.
#[derive(Debug)]
pub struct Gateway {
    /// The address that it listens on. If the configured port was 0, this is the actual one.
    pub address: SocketAddr,
    /// True while the gateway serves. Before that, connections are refused.
    pub ready: watch::Receiver<bool>,
    /// Asks nodes about their state.
    pub inspector: Inspector,
    /// StopSignals [`Config::drain_delay`] early when notified.
    pub hurry: Arc<Notify>,
    /// Counts the connections of apps.
    pub admission: SharedAdmission,
    /// The format of the cluster; format 1 until the first beat of a node arrives.
    pub format: watch::Receiver<Format>,
    /// Its cluster, as soon as it has a map.
    pub own_cluster: watch::Receiver<proto::senders::OwnCluster>,
    /// The rules of channels in force.
    pub namespace_rules: watch::Receiver<Arc<proto::rules::NamespaceRules>>,
    task: JoinHandle<Result<(), Error>>,
}

/// An operator's way to the nodes.
#[derive(Debug, Clone)]
pub struct Inspector {
    mesh: mesh::Handle,
    revocations: watch::Receiver<Arc<core::revocations::Revocations>>,
}

impl Inspector {
    /// Asks the owner of a channel, or any node, depending on the question. Returns within a
    /// few seconds. [`Answer::Unavailable`] contains the reason if no node answered.
    pub async fn ask(&self, question: Question) -> Answer {
        self.mesh.ask(question).await
    }

    /// Asks the owner of a shard, or of the question's channel.
    ///
    /// # Errors
    /// The owner has refused, or has not answered.
    pub async fn query(
        &self,
        shard: Option<ShardId>,
        what: QueryKind,
    ) -> Result<QueryAnswer, ErrorCode> {
        self.mesh.query(shard, what).await
    }

    /// Publishes as a backend does.
    ///
    /// # Errors
    /// The owner has refused, or the outcome is unknown.
    pub async fn publish(
        &self,
        order: core::uplink::OwnerRequest,
    ) -> Result<core::uplink::Accepted, ErrorCode> {
        self.mesh.publish(order).await
    }

    /// Closes all connections of the user that has this channel, at all gateways.
    ///
    /// # Errors
    /// The owner of the channel has not confirmed it.
    pub async fn disconnect(&self, user: ChannelKey) -> Result<(), ErrorCode> {
        self.mesh
            .disconnect(core::access::Authorization::of_operator(user))
            .await
    }

    /// Changes the revocation state of the user that has this channel, at all gateways.
    ///
    /// # Errors
    /// The owner of the channel has refused, or has not confirmed it.
    pub async fn revoke(
        &self,
        user: ChannelKey,
        change: Revocation,
    ) -> Result<RevocationState, ErrorCode> {
        let user = core::access::Authorization::of_operator(user);
        self.mesh.revoke(user, change).await
    }

    /// The revocation state of the user that has this channel, in the copy of this gateway.
    pub fn revocation_state(&self, user: &ChannelKey) -> Option<RevocationState> {
        self.revocations.borrow().of(user)
    }
}

impl Gateway {
    /// Returns after the shutdown, or at the first failure.
    ///
    /// # Errors
    /// All except [`Error::Listen`] and [`Error::Subscribe`].
    pub async fn join(self) -> Result<(), Error> {
        self.task.await.map_err(Error::Panicked)?
    }
}
