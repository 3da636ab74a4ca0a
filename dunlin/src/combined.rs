//! A gateway and a node in one process, with an in-memory bus: the common part of
//! `dunlin dev` and `dunlin server`. They run the same code as a cluster.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use dunlin_admin::reporter::{GatewayPart, NodePart, Parts};
use dunlin_admin::telemetry::{self, Exporter};
use dunlin_admin::{Admin, Role};
use dunlin_apps::relay::Relay;
use dunlin_apps::{Follower, Served};
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::reload::{Source, WithApps};
use dunlin_config::tokens::Tokens;
use dunlin_config::{Dev, Server};
use gateway::Mode;
use node::{Saved, Single, Tenants};
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::inspection::NodeInfo;
use proto::namespace::Namespaces;
use proto::random;
use proto::shard::{SHARDS_DEFAULT, ShardMap};
use proto::time::UnixTime;
use proto_bus::{BusHandle, MemoryBus};
use serde_json::json;
use tokio::sync::{mpsc, watch};

use crate::process::{self, Signals, report_end};

/// Time for publications that were accepted before the stop began.
const LAST_PUBLICATIONS: Duration = Duration::from_millis(100);
/// How long a stopping server waits for its clients to leave. pusher-js returns after one
/// second, and waits 15 s if the next process does not listen by then.
const LAST_CLIENTS: Duration = Duration::from_millis(400);

/// What the process runs.
pub(crate) struct Combined<'a, C> {
    pub(crate) config: &'a C,
    pub(crate) source: Source<C>,
    pub(crate) server: &'a Server,
    pub(crate) tokens: Option<Arc<Tokens>>,
    pub(crate) namespaces: Namespaces,
    /// `None`: this is `dunlin dev`.
    pub(crate) data: Option<Single>,
}

impl<C: WithApps> Combined<'_, C> {
    /// Serves until a signal. `greet` gets the addresses for clients and operators.
    pub(crate) async fn serve(
        self,
        greet: impl FnOnce(SocketAddr, SocketAddr),
    ) -> Result<(), Failure> {
        let Self {
            config,
            source,
            namespaces,
            data,
            ..
        } = self;
        let mut signals = Signals::listen()?;
        let (stop, shutdown) = watch::channel(false);
        let (stop_node, node_shutdown) = watch::channel(false);
        let bus: BusHandle = Arc::new(MemoryBus::default());
        let clients = config.clients();
        let follower = Follower::new(
            clients,
            data.is_none()
                .then(|| Dev::NUMERIC_ID.parse().expect("a valid id")),
        );
        let apps = follower.apps.subscribe();
        let bug = |error: prometheus::Error| Exit::Software.with(error);

        let registries = [
            telemetry::registry_of("gateway").map_err(bug)?,
            telemetry::registry_of("node").map_err(bug)?,
            prometheus::Registry::new(),
        ];
        let mastodon = crate::mastodon::of_gateway(self.server, &registries[2]).map_err(bug)?;
        let feed = crate::mastodon::of_node(self.server, &registries[2]).map_err(bug)?;
        let gateway_metrics =
            gateway::Metrics::register(&registries[0], bus.name(), &apps.borrow());
        let gateway_metrics = Arc::new(gateway_metrics.map_err(bug)?);
        let node_metrics =
            Arc::new(node::Metrics::register(&registries[1], bus.name()).map_err(bug)?);
        let workers = dunlin_config::threads_beside_workers(clients.workers);
        let of_roles = [("gateway", clients.workers()), ("node", workers)];
        let exporter = Exporter::new(
            registries.into(),
            Arc::clone(&bus),
            &of_roles,
            crate::COMMIT,
        );
        let exporter = Arc::new(exporter.map_err(bug)?);
        let (admin_listener, admin_address) = process::bind_admin(self.server.admin).await?;

        let (map, me, of_gateway) = identities(data.as_ref());
        let cluster = map.cluster;
        let tenants =
            Tenants::alone(map, member(&me), data.clone()).map_err(crate::node::failed)?;
        let view = tenants.view.clone();
        let mut common = crate::gateway::configure(
            clients,
            me.id.clone(),
            of_gateway.clone(),
            apps.clone(),
            namespaces.clone(),
        );
        common.mastodon.clone_from(&mastodon);
        let (role, gateway_config) = match data {
            // Clients stay until the channels are saved.
            Some(_) => (
                Role::Server,
                gateway::Config {
                    mode: Mode::Server,
                    drain_delay: Duration::MAX,
                    ..common
                },
            ),
            None => (
                Role::Dev,
                gateway::Config {
                    playground: Some(admin_address),
                    ..common
                },
            ),
        };
        let gateway = gateway::start(
            gateway_config,
            Arc::clone(&bus),
            Arc::clone(&gateway_metrics),
            shutdown.clone(),
        );
        let gateway = gateway.await.map_err(crate::gateway::failed)?;
        let (address, hurry) = (gateway.address, Arc::clone(&gateway.hurry));
        let mut serves = gateway.ready.clone();
        let is_ready = serves.clone();
        let parts = Parts {
            node: Some(NodePart {
                feed: feed.as_ref().map(|it| it.metrics.clone()),
                name: me.id.clone(),
                metrics: Arc::clone(&node_metrics),
                view: view.clone(),
            }),
            gateway: Some(GatewayPart {
                mastodon: mastodon.clone(),
                name: of_gateway.id.clone(),
                metrics: Arc::clone(&gateway_metrics),
                inspector: gateway.inspector.clone(),
                apps,
                follower: follower.mailbox.clone(),
            }),
        };
        let admin = Admin {
            tokens: self.tokens,
            exporter,
            ready: Arc::new(move || {
                let why_not = "the gateway does not serve clients yet, or is stopping";
                is_ready.borrow().then_some(()).ok_or(why_not.into())
            }),
            status: json!({
                "version": env!("CARGO_PKG_VERSION"),
                "commit": env!("DUNLIN_COMMIT"),
                "mode": me.id.as_str(),
                "name": me.id.as_str(),
                "cluster": cluster.to_string(),
                "listen": address.to_string(),
            }),
            inspector: Arc::new(gateway.inspector.clone()),
            nodes: None,
            role,
            relay: Relay {
                bus: Arc::clone(&bus),
                cluster: me.id.clone(),
            },
            journal: watch::Sender::default(),
            watcher: Arc::default(),
            tenants: Some(tenants.clone()),
            apps: Some(follower.listed.subscribe()),
            leave: None,
        };
        admin
            .export(
                clients,
                gateway.address.port(),
                mastodon.as_deref(),
                shutdown.clone(),
            )
            .await?;
        let served = Served {
            name: of_gateway.id,
            door: gateway.door.clone(),
            ready: gateway.ready.clone(),
            metrics: gateway_metrics,
        };
        follower.start(source, admin.relay.clone(), served);
        let admin = tokio::spawn(admin.run(admin_listener, parts, shutdown));

        // The node starts second: clients wait at the open port while the data is read, and the
        // gateway receives the node's first beat.
        let saved = match &data {
            Some(data) => data.take_saved(&namespaces).map_err(crate::node::failed)?,
            None => Saved::default(),
        };
        // The log of a durable server has everything already.
        let checkpoint = data.as_ref().filter(|_| !namespaces.has_only_durable());
        let node_config = node::Config {
            feed,
            cluster: me.id.clone(),
            node: me,
            namespaces,
            workers,
        };
        let node = node::start(node_config, view, saved, bus, node_metrics, node_shutdown);
        let node = node.await.map_err(|error| Exit::Unavailable.with(error))?;
        tenants.serve(node.inspector.clone());
        let shards = node.workers.clone();
        let (ended, mut first_ended) = mpsc::channel::<()>(1);
        let gateway = tokio::spawn(report_end(gateway.join(), ended.clone()));
        let node = tokio::spawn(report_end(node.join(), ended));
        let by_signal = tokio::select! {
            by_signal = signals.or_first_end(&mut first_ended) => by_signal,
            true = async { serves.wait_for(|serves| *serves).await.is_ok() } => {
                greet(address, admin_address);
                signals.or_first_end(&mut first_ended).await
            }
        };
        tracing::info!("shutting down");
        let _ = stop.send(true);
        if by_signal && data.is_some() {
            let saved = tokio::select! {
                saved = save(checkpoint, &shards) => saved,
                _ = signals.next() => Err("a second signal has arrived".into()),
            };
            hurry.notify_one();
            let _ = tokio::time::timeout(LAST_CLIENTS, gateway).await;
            return saved.map_err(|why| {
                Exit::Io.because(format!("channels that are not durable were not saved, so their clients will receive a gap: {why}"))
            });
        }
        hurry.notify_one();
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
}

async fn save(checkpoint: Option<&Single>, shards: &node::Workers) -> Result<(), String> {
    tokio::time::sleep(LAST_PUBLICATIONS).await;
    match checkpoint {
        Some(data) => data.keep(shards.rest().await).await,
        None => Ok(()),
    }
}

/// The map, the node and the gateway. The id of the cluster is new at each start: the fence
/// never changes here, and no epoch may be created twice.
fn identities(data: Option<&Single>) -> (ShardMap, NodeRef, GatewayRef) {
    let (name, seed, incarnation) = match data {
        Some(data) => (Single::NAME, data.seed(), data.incarnation()),
        None => ("dev", random::number(), Incarnation(UnixTime::now().0)),
    };
    let node = NodeRef {
        id: name.parse().expect("a valid name"),
        incarnation,
    };
    let gateway = GatewayRef {
        id: name.parse().expect("a valid name"),
        incarnation,
    };
    let cluster = ClusterUuid(u128::from(random::number()) << 64 | u128::from(random::number()));
    (
        ShardMap::standalone(cluster, seed, node.clone()),
        node,
        gateway,
    )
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
