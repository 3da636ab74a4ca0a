//! `dunlin dev`: a gateway and a node in one process, with an in-memory bus. It runs
//! the same code as a cluster and needs no setup.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use gateway::core::leaving::Pace;
use proto::bus::{BusHandle, MemoryBus};
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::inspection::NodeInfo;
use proto::shard::{SHARDS_DEFAULT, ShardMap};
use proto::time::UnixTime;
use serde_json::json;
use tokio::sync::{mpsc, watch};

use crate::admin::relay::Relay;
use crate::admin::reporter::{GatewayPart, NodePart, Parts};
use crate::admin::tokens::Tokens;
use crate::admin::{Admin, Role};
use crate::config::environment::Variables;
use crate::config::flags::Flags;
use crate::config::reload::{Source, WithApps};
use crate::config::{self, Dev};
use crate::exit::{Exit, Failure};
use crate::process::{self, Signals, report_end};
use crate::telemetry::{self, Exporter};

pub(crate) fn run(flags: &Flags<Dev>, variables: &Variables) -> Result<(), Failure> {
    let (config, source) = Source::open(flags)?;
    let threads = config::threads_beside_workers(config.clients.workers);
    process::run(&config.server.clone(), threads, variables, |tokens| {
        serve(config, source, tokens)
    })
}

async fn serve(
    config: Dev,
    source: Source<Dev>,
    tokens: Option<Arc<Tokens>>,
) -> Result<(), Failure> {
    let mut signals = Signals::listen()?;
    let (stop, shutdown) = watch::channel(false);
    let (stop_node, node_shutdown) = watch::channel(false);
    let (ready, is_ready) = watch::channel(false);
    let bus: BusHandle = Arc::new(MemoryBus::default());
    let (apps, current_apps) = watch::channel(Arc::new(config.apps()));
    let bug = |error: prometheus::Error| Exit::Software.with(error);

    let registries = [
        telemetry::registry_of("gateway").map_err(bug)?,
        telemetry::registry_of("node").map_err(bug)?,
    ];
    let gateway_metrics = gateway::Metrics::register(&registries[0], bus.name(), &apps.borrow());
    let gateway_metrics = Arc::new(gateway_metrics.map_err(bug)?);
    let node_metrics = Arc::new(node::Metrics::register(&registries[1], bus.name()).map_err(bug)?);
    let workers = config.clients.workers();
    let of_roles = [("gateway", workers), ("node", workers)];
    let exporter = Exporter::new(registries.into(), Arc::clone(&bus), &of_roles);
    let exporter = Arc::new(exporter.map_err(bug)?);
    let (admin_listener, admin_address) = process::bind_admin(config.server.admin).await?;

    let identity = Identity::create().map_err(|error| Exit::Software.with(error))?;
    let gateway_config = gateway::Config {
        cluster: identity.node.id.clone(),
        gateway: identity.gateway.clone(),
        listen: config.clients.listen,
        apps: current_apps,
        workers,
        activity_timeout: config.clients.activity_timeout(),
        http_idle_timeout: config.clients.http_idle_timeout(),
        tls: config.clients.tls(),
        limits: config.clients.limits(process::file_limit()),
        outbox: config.clients.outbox(),
        namespaces: config.namespaces(),
        drain_delay: Duration::ZERO,
        leaving: Pace::AT_ONCE,
        playground: Some(admin_address),
    };
    let map = ShardMap::standalone(identity.cluster, identity.seed, identity.node.clone());
    let view = node::View::fixed(map, member(&identity.node));
    let node_config = node::Config {
        cluster: identity.node.id.clone(),
        node: identity.node.clone(),
        namespaces: config.namespaces(),
        workers,
    };
    let gateway = gateway::start(
        gateway_config,
        Arc::clone(&bus),
        Arc::clone(&gateway_metrics),
        shutdown.clone(),
    );
    let gateway = gateway.await.map_err(crate::gateway::failed)?;
    let relay = Relay {
        bus: Arc::clone(&bus),
        cluster: identity.node.id.clone(),
    };
    let parts = Parts {
        node: Some(NodePart {
            name: identity.node.id.clone(),
            metrics: Arc::clone(&node_metrics),
            view: view.clone(),
        }),
        gateway: Some(GatewayPart {
            name: identity.gateway.id,
            metrics: Arc::clone(&gateway_metrics),
            inspector: gateway.inspector.clone(),
            apps: apps.subscribe(),
        }),
    };
    tokio::spawn(source.follow(apps, gateway_metrics));
    // The node starts second, so that the gateway receives its first beat.
    let node = node::start(
        node_config,
        view,
        node::Checkpoint::default(),
        bus,
        node_metrics,
        node_shutdown,
    );
    let node = node.await.map_err(|error| Exit::Unavailable.with(error))?;
    let address = gateway.address;
    let mut serves = gateway.ready.clone();
    let admin = Admin {
        tokens,
        exporter,
        ready: Arc::new(move || {
            let serves = *is_ready.borrow();
            serves
                .then_some(())
                .ok_or("the gateway does not serve clients yet, or is stopping".into())
        }),
        status: json!({
            "version": env!("CARGO_PKG_VERSION"),
            "commit": env!("DUNLIN_COMMIT"),
            "mode": "dev",
            "cluster": identity.cluster.to_string(),
            "listen": address.to_string(),
        }),
        inspector: Arc::new(gateway.inspector.clone()),
        nodes: None,
        role: Role::Dev,
        relay,
        journal: watch::Sender::default(),
        watcher: Arc::default(),
        leave: None,
    };
    let admin = tokio::spawn(admin.run(admin_listener, parts, shutdown));
    let (ended, mut first_ended) = mpsc::channel::<()>(1);
    let gateway = tokio::spawn(report_end(gateway.join(), ended.clone()));
    let node = tokio::spawn(report_end(node.join(), ended));
    let by_signal = tokio::select! {
        by_signal = signals.or_first_end(&mut first_ended) => by_signal,
        Ok(_) = serves.wait_for(|serves| *serves) => {
            let _ = ready.send(true);
            greet(address, admin_address, &config);
            signals.or_first_end(&mut first_ended).await
        }
    };
    let _ = ready.send(false);
    tracing::info!("shutting down");
    let _ = stop.send(true);
    let rest = async {
        // The gateway stops first, because its pending requests need the node.
        let gateway = gateway.await.map_err(|error| Exit::Software.with(error))?;
        let _ = stop_node.send(true);
        let node = node.await.map_err(|error| Exit::Software.with(error))?;
        let _ = admin.await;
        gateway.map_err(crate::gateway::failed)?;
        node.map_err(|error| Exit::Software.with(error))
    };
    signals.end(by_signal, rest).await
}

/// The ids of all components. New at each start, because nothing is stored.
struct Identity {
    cluster: ClusterUuid,
    seed: u64,
    gateway: GatewayRef,
    node: NodeRef,
}

impl Identity {
    fn create() -> std::io::Result<Self> {
        let mut random = [0; 24];
        crate::random::fill(&mut random)?;
        let (cluster, seed) = random.split_at(16);
        let incarnation = Incarnation(UnixTime::now().0);
        let word = |bytes: &[u8]| {
            bytes
                .iter()
                .fold(0_u128, |word, byte| word << 8 | u128::from(*byte))
        };
        Ok(Self {
            cluster: ClusterUuid(word(cluster)),
            seed: word(seed) as u64,
            gateway: GatewayRef {
                id: "dev".parse().map_err(std::io::Error::other)?,
                incarnation,
            },
            node: NodeRef {
                id: "dev".parse().map_err(std::io::Error::other)?,
                incarnation,
            },
        })
    }
}

/// The only node, as `dunlin inspect nodes` shows it.
fn member(node: &NodeRef) -> NodeInfo {
    NodeInfo {
        name: node.id.clone(),
        incarnation: Some(node.incarnation),
        address: String::new(),
        zone: String::new(),
        witness: false,
        role: "leader".into(),
        gossip: "alive".into(),
        shards: u32::from(SHARDS_DEFAULT),
        version: env!("CARGO_PKG_VERSION").into(),
    }
}

/// Prints the addresses and the first commands to try.
fn greet(clients: SocketAddr, admin: SocketAddr, config: &Dev) {
    if !clients.ip().is_loopback() {
        tracing::warn!(
            address = %clients,
            "other machines can reach this address, and everyone who opens the page of `dunlin dev` can publish"
        );
    }
    let app = &config.clients.apps[0];
    let scheme = config.clients.scheme();
    // With TLS, the tools need a certificate authority that this machine trusts.
    let tools_reach_it = scheme == "http";
    let url = if clients == Dev::default_listen() {
        String::new()
    } else {
        format!(" --url {scheme}://{clients}")
    };
    let custom = (app.id.as_str(), app.key.as_str()) != ("app-id", "app-key");
    let app_flag = if custom {
        format!(" --app {}:{}:SECRET", app.id, app.key)
    } else {
        String::new()
    };
    let tools = if tools_reach_it {
        format!(
            ", or in two terminals:\n\n  \
             dunlin sub logs{url}{app_flag}\n  \
             tail -f some.log | dunlin pub logs{url}{app_flag}\n"
        )
    } else {
        ".\n".to_owned()
    };
    let is_taken = config
        .clients
        .apps
        .iter()
        .any(|app| app.id.as_str() == Dev::NUMERIC_ID);
    let number = if is_taken {
        String::new()
    } else {
        format!(" (or {})", Dev::NUMERIC_ID)
    };
    process::greet(&format!(
        "Dunlin {version} is running.\n\n  \
         clients   {scheme}://{clients}   app {id}{number}, key {key}\n  \
         admin     http://{admin}   dashboard\n\n\
         Open {scheme}://{clients}/#logs in two windows{tools}\n\
         Press Ctrl-C to stop it. Nothing is stored on disk.\n",
        version = env!("CARGO_PKG_VERSION"),
        id = app.id,
        key = app.key,
    ));
}
