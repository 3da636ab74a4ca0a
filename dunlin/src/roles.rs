//! The parts of a server. Every command opens a [`Host`], and starts one or both roles on it:
//!
//! ```text
//!   dunlin gateway                  gateway::start
//!   dunlin node                                      node::PreparedNode::start
//!   dunlin dev, server, mastodon    gateway::start + node::PreparedNode::start
//! ```

pub(crate) mod gateway;
mod mastodon;
pub(crate) mod node;

use std::net::SocketAddr;
use std::sync::Arc;

use admin_core::wire::api::process::Status;
use dunlin_admin::reporter::Parts;
use dunlin_admin::telemetry::{self, Exporter};
use dunlin_admin::{Admin, Inspect, Readiness, Role};
use dunlin_apps::relay::Relay;
use dunlin_config::Server;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::tokens::Tokens;
use prometheus::Registry;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// What the roles of a process share: the bus, the metrics and the admin address.
pub(crate) struct Host<'a> {
    server: &'a Server,
    pub(crate) relay: Relay,
    registries: Registries,
    exporter: Arc<Exporter>,
    tokens: Option<Arc<Tokens>>,
    admin_listener: TcpListener,
    /// The actual address, because the configured port can be 0.
    pub(crate) admin_address: SocketAddr,
}

/// In a process with both roles, the metrics of each have the label `role`.
struct Registries {
    gateway: Registry,
    node: Registry,
    /// Without the label.
    shared: Registry,
}

impl<'a> Host<'a> {
    /// Listens on the admin address. `workers`: the roles of the process, with their workers.
    pub(crate) async fn open(
        server: &'a Server,
        tokens: Option<Arc<Tokens>>,
        relay: Relay,
        workers: &[(&str, usize)],
    ) -> Result<Self, Failure> {
        let registry = |role| match workers {
            [_] => Ok(Registry::new()),
            _ => telemetry::registry_of(role).map_err(bug),
        };
        let all = [registry("gateway")?, registry("node")?, Registry::new()];
        let exporter = Exporter::new(all.to_vec(), Arc::clone(&relay.bus), workers, crate::COMMIT);
        let exporter = Arc::new(exporter.map_err(bug)?);
        let address = server.admin;
        let admin_listener = TcpListener::bind(address).await.map_err(|error| {
            Exit::Io.because(format!(
                "could not listen on {address}: {error}; choose another address with --admin"
            ))
        })?;
        let [gateway, node, shared] = all;
        Ok(Self {
            server,
            relay,
            registries: Registries {
                gateway,
                node,
                shared,
            },
            exporter,
            tokens,
            admin_address: admin_listener.local_addr().unwrap_or(address),
            admin_listener,
        })
    }

    /// The handles of the admin address, without those that only some processes have. `status` is
    /// the response of `/admin/status`, which gets the version and the commit here.
    pub(crate) fn admin(
        &self,
        role: Role,
        mut status: Status,
        ready: Readiness,
        inspector: Arc<dyn Inspect>,
    ) -> Admin {
        status.version = env!("CARGO_PKG_VERSION").into();
        status.commit = crate::COMMIT.into();
        Admin {
            tokens: self.tokens.clone(),
            content_token: None,
            hosts: self.server.operations.admin_hosts.as_slice().into(),
            exporter: Arc::clone(&self.exporter),
            ready,
            status,
            inspector,
            nodes: None,
            role,
            relay: self.relay.clone(),
            journal: watch::Sender::default(),
            watcher: Arc::default(),
            admin_requests: Arc::default(),
            roster: Arc::default(),
            leave: None,
            tenants: None,
            apps: None,
            gateway_format: None,
        }
    }

    /// Serves the admin address until shutdown.
    pub(crate) fn serve(
        self,
        admin: Admin,
        parts: Parts,
        shutdown: watch::Receiver<bool>,
    ) -> JoinHandle<()> {
        tokio::spawn(admin.run(self.admin_listener, parts, shutdown))
    }
}

/// Metrics fail to register only because of a bug.
fn bug(error: prometheus::Error) -> Failure {
    Exit::Software.with(error)
}
