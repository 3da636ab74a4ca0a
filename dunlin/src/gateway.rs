//! `dunlin gateway`: serves clients and reaches the nodes over the bus. It needs only
//! the bus to start, and stores nothing on disk.

use std::sync::Arc;
use std::time::Duration;

use dunlin_admin::reporter::{GatewayPart, Parts};
use dunlin_admin::telemetry::Exporter;
use dunlin_admin::{Admin, Readiness, Role};
use dunlin_apps::relay::Relay;
use dunlin_apps::{Follower, Served};
use dunlin_config::Gateway;
use dunlin_config::environment::Variables;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::flags::Flags;
use dunlin_config::reload::Source;
use dunlin_config::tokens::Tokens;
use gateway::core::leaving::Pace;
use prometheus::Registry;
use proto::app::Apps;
use proto::id::{GatewayRef, Incarnation};
use proto::namespace::Namespaces;
use proto::subject::ClusterName;
use proto::time::UnixTime;
use proto_bus::BusHandle;
use serde_json::json;
use tokio::signal::unix::SignalKind;
use tokio::sync::{mpsc, watch};

use crate::process::{self, Signals, report_end};

pub(crate) fn run(flags: &Flags<Gateway>, variables: &Variables) -> Result<(), Failure> {
    let (config, source) = Source::open(flags)?;
    let threads = dunlin_config::threads_beside_workers(config.clients.workers);
    process::run(&config.server.clone(), threads, variables, |tokens| {
        serve(config, source, tokens)
    })
}

async fn serve(
    config: Gateway,
    source: Source<Gateway>,
    tokens: Option<Arc<Tokens>>,
) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    process::warn_about_file_limit(&config.clients);
    let (stop, shutdown) = watch::channel(false);
    let (stop_admin, admin_shutdown) = watch::channel(false);
    let (leave, mut leave_requests) = mpsc::channel(1);
    let bus = config
        .bus
        .connect(format!("gateway {}", config.name))
        .await?;
    let follower = Follower::new(&config.clients, None);
    let apps = follower.apps.subscribe();
    let bug = |error: prometheus::Error| Exit::Software.with(error);
    let workers = config.clients.workers();
    let registry = Registry::new();
    let mastodon = crate::mastodon::of_gateway(&config.server, &registry).map_err(bug)?;
    let metrics =
        Arc::new(gateway::Metrics::register(&registry, bus.name(), &apps.borrow()).map_err(bug)?);
    let exporter = Arc::new(
        Exporter::new(
            vec![registry],
            Arc::clone(&bus),
            &[("gateway", workers)],
            crate::COMMIT,
        )
        .map_err(bug)?,
    );
    let (admin_listener, admin_address) = process::bind_admin(config.server.admin).await?;

    let me = GatewayRef {
        id: config.name.clone(),
        incarnation: Incarnation(UnixTime::now().0),
    };
    let gateway_config = gateway::Config {
        drain_delay: config.drain_delay(),
        leaving: config.leaving(),
        mastodon: mastodon.clone(),
        ..configure(
            &config.clients,
            config.bus.cluster.clone(),
            me,
            apps.clone(),
            config.namespaces(),
        )
    };
    let gateway = gateway::start(
        gateway_config,
        Arc::clone(&bus),
        Arc::clone(&metrics),
        shutdown.clone(),
    );
    let gateway = gateway.await.map_err(failed)?;
    let parts = Parts {
        node: None,
        gateway: Some(GatewayPart {
            mastodon: mastodon.clone(),
            name: config.name.clone(),
            metrics: Arc::clone(&metrics),
            inspector: gateway.inspector.clone(),
            apps,
            follower: follower.mailbox.clone(),
        }),
    };
    process::greet(&format!(
        "Dunlin {}: gateway {} of cluster {}.\n\n  clients   {}\n  admin     http://{admin_address}\n",
        env!("CARGO_PKG_VERSION"),
        config.name,
        config.bus.cluster,
        crate::mastodon::place(&config.server, &config.clients, gateway.address),
    ));
    let relay = Relay {
        bus: Arc::clone(&bus),
        cluster: config.bus.cluster.clone(),
    };
    let admin = Admin {
        tokens,
        exporter,
        ready: readiness(bus, gateway.ready.clone(), shutdown.clone()),
        status: json!({
            "version": env!("CARGO_PKG_VERSION"),
            "commit": env!("DUNLIN_COMMIT"),
            "mode": "gateway",
            "name": config.name.as_str(),
            "cluster_name": config.bus.cluster.as_str(),
            "bus": config.bus.bus.to_string(),
            "listen": gateway.address.to_string(),
        }),
        inspector: Arc::new(gateway.inspector.clone()),
        nodes: None,
        role: Role::Gateway,
        relay,
        journal: watch::Sender::default(),
        watcher: Arc::default(),
        tenants: None,
        apps: Some(follower.listed.subscribe()),
        leave: Some(leave),
    };
    admin
        .export(
            &config.clients,
            gateway.address.port(),
            mastodon.as_deref(),
            admin_shutdown.clone(),
        )
        .await?;
    let served = Served {
        name: config.name.clone(),
        door: gateway.door.clone(),
        ready: gateway.ready.clone(),
        metrics,
    };
    follower.start(source, admin.relay.clone(), served);
    let admin = tokio::spawn(admin.run(admin_listener, parts, admin_shutdown));
    let (ended, mut first_ended) = mpsc::channel::<()>(1);
    let hurry = Arc::clone(&gateway.hurry);
    let gateway = tokio::spawn(report_end(gateway.join(), ended));
    let on_request = tokio::select! {
        signal = signals.next() => {
            if signal == SignalKind::interrupt() {
                // Ctrl-C: a person is waiting at the terminal.
                hurry.notify_one();
            }
            true
        }
        _ = first_ended.recv() => false,
        Some(()) = leave_requests.recv() => true,
    };
    tracing::info!("shutting down");
    let _ = stop.send(true);
    let rest = async {
        let gateway = gateway.await.map_err(|error| Exit::Software.with(error))?;
        // The admin address works until the last client has left.
        let _ = stop_admin.send(true);
        let _ = admin.await;
        gateway.map_err(failed)
    };
    // The limit of open files is an upper bound for the number of clients.
    let clients = dunlin_config::open_files::raise_limit().unwrap_or(u64::from(u32::MAX)) as usize;
    let patience =
        config.drain_delay() + config.leaving().takes(clients) + process::SHUTDOWN_PATIENCE;
    signals.end_within(patience, on_request, rest).await
}

/// The configuration of a gateway that stops without delay.
pub(crate) fn configure(
    clients: &dunlin_config::Clients,
    cluster: ClusterName,
    gateway: GatewayRef,
    apps: watch::Receiver<Arc<Apps>>,
    namespaces: Namespaces,
) -> gateway::Config {
    gateway::Config {
        cluster,
        gateway,
        listen: clients.listen,
        apps,
        workers: clients.workers(),
        activity_timeout: clients.activity_timeout(),
        http_idle_timeout: clients.http_idle_timeout(),
        tls: clients.tls(),
        limits: clients.limits(dunlin_config::open_files::raise_limit()),
        outbox: clients.outbox(),
        namespaces,
        drain_delay: Duration::ZERO,
        leaving: Pace::AT_ONCE,
        playground: None,
        mastodon: None,
        mode: gateway::Mode::Gateway,
    }
}

/// A gateway is ready while it is connected to the bus and knows the shard map, until
/// the shutdown.
fn readiness(
    bus: BusHandle,
    ready: watch::Receiver<bool>,
    shutdown: watch::Receiver<bool>,
) -> Readiness {
    Arc::new(move || {
        let reason = if *shutdown.borrow() {
            "shutting down"
        } else if !bus.stats().connected {
            "not connected to the bus"
        } else if bus.stats().hindered {
            "the bus refuses permissions that this process needs (the log names them)"
        } else if !*ready.borrow() {
            "no node has sent a shard map yet, or no apps are known (see the log)"
        } else {
            return Ok(());
        };
        Err(reason.to_owned())
    })
}

/// The exit code for an error of the gateway.
pub(crate) fn failed(error: gateway::Error) -> Failure {
    let exit = match error {
        gateway::Error::Listen { .. } | gateway::Error::Socket(..) => Exit::Io,
        // A restart would end the other gateway of this name, which would restart too.
        gateway::Error::Tls(_) | gateway::Error::Superseded(_) => Exit::Config,
        gateway::Error::WorkerPanicked | gateway::Error::Panicked(_) => Exit::Software,
        _ => Exit::Unavailable,
    };
    exit.with(error)
}
