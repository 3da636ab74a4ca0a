//! Starts a gateway, and follows the sources of its apps.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dunlin_admin::Admin;
use dunlin_admin::reporter::GatewayPart;
use dunlin_apps::{Follower, Listing, LocalGateway};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::reload::{AppsConfig, Source};
use dunlin_config::{Clients, Server, open_files};
use gateway::core::drain::Pace;
use gateway::{Gateway, Limits, Mode, OutboxLimits};
use proto::id::{AppId, GatewayRef};
use proto::namespace::Namespaces;
use runtime::conditions::{self, of_gateways::SEND_BUFFER_CUT};
use tokio::sync::watch;

use super::{Host, bug, mastodon};

/// What differs between the gateways of the commands.
pub(crate) struct Options {
    pub(crate) gateway: GatewayRef,
    pub(crate) namespaces: Namespaces,
    pub(crate) mode: Mode,
    pub(crate) drain_delay: Duration,
    pub(crate) leaving: Pace,
    pub(crate) rebalance: Option<gateway::core::rebalance::Settings>,
    /// Adds the page of `dunlin dev`.
    pub(crate) has_playground: bool,
    /// A second id for the first app.
    pub(crate) alias: Option<AppId>,
}

impl Options {
    /// A gateway that stops without delay.
    pub(crate) fn new(gateway: GatewayRef, namespaces: Namespaces) -> Self {
        Self {
            gateway,
            namespaces,
            mode: Mode::Gateway,
            drain_delay: Duration::ZERO,
            leaving: Pace::AT_ONCE,
            rebalance: None,
            has_playground: false,
            alias: None,
        }
    }
}

/// A running gateway, with what the admin address needs of it.
pub(crate) struct RunningGateway {
    pub(crate) gateway: Gateway,
    pub(crate) part: GatewayPart,
    listed: watch::Receiver<Listing>,
}

/// Listens for clients. They are served as soon as a node has sent the shard map.
pub(crate) async fn start<C: AppsConfig>(
    host: &Host<'_>,
    clients: &Clients,
    source: Source<C>,
    options: Options,
    shutdown: watch::Receiver<bool>,
) -> Result<RunningGateway, Failure> {
    let (name, bus) = (options.gateway.id.clone(), Arc::clone(&host.relay.bus));
    let limits = clients.limits(open_files::raise_limit());
    let outbox = clients.outbox.clone();
    log_limits(&limits, &outbox);
    let unused = dunlin_config::environment::platform_port();
    if let Some(port) = unused.filter(|port| *port != clients.listen.port()) {
        tracing::info!("the variable PORT is {port}, and is not used; `--listen '$PORT'` uses it");
    }
    let follower = Follower::new(clients, options.alias);
    let apps = follower.apps.subscribe();
    let mastodon = mastodon::frontend(host, &limits.shares)?;
    let metrics = gateway::Metrics::register(&host.registries.gateway, bus.name(), &apps.borrow());
    let metrics = Arc::new(metrics.map_err(bug)?);
    let incarnation = options.gateway.incarnation;
    let config = gateway::Config {
        cluster: host.relay.cluster.clone(),
        gateway: options.gateway,
        listen: clients.listen,
        api_listen: clients.api_listen,
        apps: apps.clone(),
        workers: clients.workers(),
        activity_timeout: clients.connections.activity_timeout(),
        http_idle_timeout: clients.connections.http_idle_timeout(),
        tls: clients.tls.clone(),
        http2: clients.connections.http2(),
        compression: clients.connections.compression,
        limits,
        outbox,
        namespaces: options.namespaces,
        drain_delay: options.drain_delay,
        leaving: options.leaving,
        rebalance: options.rebalance,
        playground: options.has_playground.then_some(host.admin_address),
        mastodon: mastodon.clone(),
        proxies: dunlin_config::outgoing::proxies(),
        mode: options.mode,
    };
    let (namespaces, has_tls) = (config.namespaces.clone(), config.tls.is_some());
    let gateway = gateway::start(config, bus, Arc::clone(&metrics), shutdown.clone());
    let gateway = gateway.await.map_err(failed)?;
    let part = GatewayPart {
        name: name.clone(),
        incarnation,
        admission: gateway.admission.clone(),
        stops: shutdown,
        drain: (options.drain_delay, options.leaving),
        metrics: Arc::clone(&metrics),
        inspector: gateway.inspector.clone(),
        apps,
        follower: follower.mailbox.clone(),
        mastodon,
        namespaces,
        namespace_rules: gateway.namespace_rules.clone(),
        port: gateway.address.port(),
        has_tls,
    };
    let served = LocalGateway {
        name,
        admission: gateway.admission.clone(),
        ready: gateway.ready.clone(),
        format: gateway.format.clone(),
        metrics,
    };
    let listed = follower.listed.subscribe();
    follower.start(source, host.relay.clone(), served);
    Ok(RunningGateway {
        gateway,
        part,
        listed,
    })
}

/// Logs the limits that follow from the memory, and reports if the kernel cuts the send buffer.
fn log_limits(limits: &Limits, outbox: &OutboxLimits) {
    let send_buffer_bytes = outbox.send_buffer_bytes;
    tracing::info!(
        memory_mib = limits.shares.memory.map(|bytes| bytes >> 20),
        connections_max = limits.admission.connections_max,
        outbox_bytes_total_max = outbox.total_bytes_max,
        send_buffer_bytes,
        clients_mib = (limits.shares.memory).map(|_| limits.shares.budget_bytes >> 20),
        window_bytes_max = limits.shares.window_bytes,
        in_flight_bytes_max = limits.shares.in_flight_bytes,
        "limits of the gateway"
    );
    if let Some(limit) = runtime::system::send_buffer_cut(send_buffer_bytes) {
        let cause = format!("{limit}, and the setting is {send_buffer_bytes}");
        conditions::raise(SEND_BUFFER_CUT, "", cause);
    }
}

impl RunningGateway {
    /// Shows the apps at the admin address, and serves the metrics that `clients` asks for until
    /// shutdown.
    pub(crate) async fn attach(
        &self,
        admin: &mut Admin,
        clients: &Clients,
        shutdown: watch::Receiver<bool>,
    ) -> Result<(), Failure> {
        admin.gateway_format = Some(self.gateway.format.clone());
        admin.admin_requests.set_gateway(&self.part);
        admin.apps = Some(self.listed.clone());
        let (port, mastodon) = (self.gateway.address.port(), self.part.mastodon.as_deref());
        admin.export(clients, port, mastodon, shutdown).await
    }
}

/// Where clients connect, for the greeting.
pub(crate) fn place(server: &Server, clients: &Clients, address: SocketAddr) -> String {
    match mastodon::socket(server) {
        Some(path) => format!("unix://{}", path.display()),
        None => format!("{}://{address}", clients.scheme()),
    }
}

/// The exit code for an error of the gateway.
pub(crate) fn failed(error: gateway::Error) -> Failure {
    let exit = match error {
        gateway::Error::Listen { .. } | gateway::Error::Socket(..) => Exit::Io,
        gateway::Error::Acme(gateway::tls::acme::Error::Store { .. }) => Exit::Io,
        gateway::Error::Acme(_) => Exit::Config,
        // A restart would end the other gateway of this name, which would restart too.
        gateway::Error::Tls(_) | gateway::Error::Superseded(_) => Exit::Config,
        gateway::Error::WorkerPanicked | gateway::Error::Panicked(_) => Exit::Software,
        _ => Exit::Unavailable,
    };
    exit.with(error)
}
