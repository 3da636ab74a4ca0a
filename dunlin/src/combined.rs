//! A gateway and a node in one process, with an in-memory bus: the common part of
//! `dunlin dev`, `server` and `mastodon`. They run the same code as a cluster.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dunlin_admin::reporter::Parts;
use dunlin_admin::{Readiness, Role};
use dunlin_apps::relay::Relay;
use dunlin_config::exit::{Exit, Failure};
use dunlin_config::reload::{AppsConfig, Source};
use dunlin_config::tokens::Tokens;
use dunlin_config::{Dev, Memory, Server};
use gateway::Mode;
use node::{SavedShards, Single, Tenants};
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::inspection::NodeInfo;
use proto::namespace::Namespaces;
use proto::random;
use proto::shard::{SHARDS_DEFAULT, ShardMap};
use proto::time::UnixTime;
use runtime::MemoryBus;
use runtime::conditions::{self, of_nodes};
use tokio::sync::{mpsc, watch};

use crate::process::{Signals, report_end};
use crate::roles::gateway::Options;
use crate::roles::node::PreparedNode;
use crate::roles::{self, Host};
use admin_core::wire::api::process::Status;

/// Time for publications that were accepted before the stop began.
const LAST_PUBLICATIONS: Duration = Duration::from_millis(100);
/// How long a stopping server waits for its clients to leave. pusher-js returns after one
/// second, and waits 15 s if the next process does not listen by then.
const LAST_CLIENTS: Duration = Duration::from_millis(400);

/// What the process runs.
pub(crate) struct CombinedServer<'a, C> {
    /// The command. Node, gateway and cluster have this name too.
    pub(crate) name: &'static str,
    /// [`Role::Dev`] adds the playground.
    pub(crate) role: Role,
    pub(crate) config: &'a C,
    pub(crate) source: Source<C>,
    pub(crate) server: &'a Server,
    pub(crate) memory: &'a Memory,
    pub(crate) tokens: Option<Arc<Tokens>>,
    pub(crate) namespaces: Namespaces,
    /// `None`: the process stores nothing.
    pub(crate) data: Option<(&'a Path, Single)>,
}

impl<C: AppsConfig> CombinedServer<'_, C> {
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
        let (directory, data) = data.unzip();
        if data.is_none() && namespaces.has_durable() {
            let cause = format!(
                "`dunlin {}` stores nothing, so ack = \"disk\" has no effect",
                self.name
            );
            conditions::raise(of_nodes::DURABILITY_IGNORED, "", cause);
        }
        let mut signals = Signals::listen()?;
        let (stop, shutdown) = watch::channel(false);
        let (stop_node, node_shutdown) = watch::channel(false);
        let (map, me, of_gateway) = identities(self.name, data.as_ref());
        let (clients, cluster) = (config.clients(), map.cluster);
        let relay = Relay::new(Arc::new(MemoryBus::default()), me.id.clone());
        let workers = dunlin_config::threads_beside_workers(clients.workers);
        let of_roles = [("gateway", clients.workers()), ("node", workers)];
        let host = Host::open(self.server, self.tokens, relay, &of_roles).await?;
        let admin_address = host.admin_address;
        let tenants =
            Tenants::alone(map, member(&me), data.clone()).map_err(roles::node::failed)?;
        let prepared = PreparedNode::new(
            &host,
            tenants.clone(),
            namespaces.clone(),
            workers,
            self.memory,
        )?;

        let mut options = Options::new(of_gateway, namespaces.clone());
        if data.is_some() {
            // Clients stay until the channels are saved.
            (options.mode, options.drain_delay) = (Mode::Server, Duration::MAX);
        }
        if self.role == Role::Dev {
            options.has_playground = true;
            options.alias = Some(Dev::NUMERIC_ID.parse().expect("a valid id"));
        }
        let started = roles::gateway::start(&host, clients, source, options, shutdown.clone());
        let started = started.await?;
        let (address, hurry) = (started.gateway.address, Arc::clone(&started.gateway.hurry));
        let mut serves = started.gateway.ready.clone();
        if self.role == Role::Dev {
            tokio::spawn(crate::dev::report_leniency(started.part.apps.clone()));
        }

        let status = Status {
            mode: me.id.to_string(),
            name: me.id.to_string(),
            cluster: Some(cluster.to_string()),
            listen: Some(address.to_string()),
            ..Status::default()
        };
        let inspector = Arc::new(started.gateway.inspector.clone());
        let mut admin = host.admin(self.role, status, readiness(serves.clone()), inspector);
        admin.admin_requests.set_configuration(config);
        if let Some(directory) = directory {
            admin.offer_content_token(directory);
        }
        admin.tenants = Some(tenants);
        started
            .attach(&mut admin, clients, shutdown.clone())
            .await?;
        let parts = Parts {
            node: Some(prepared.part(me.id.clone())),
            gateway: Some(started.part),
        };
        let admin = host.serve(admin, parts, shutdown);

        // The node starts second: clients wait at the open port while the data is read, and the
        // gateway receives the node's first beat.
        let saved = match &data {
            Some(data) => data.take_saved(&namespaces).map_err(roles::node::failed)?,
            None => SavedShards::default(),
        };
        let node = prepared.start(me, saved, node_shutdown).await?;
        // The log of a durable server has everything already.
        let shards = (!namespaces.has_only_durable()).then(|| node.workers.clone());
        let (ended, mut first_ended) = mpsc::channel::<()>(1);
        let gateway = tokio::spawn(report_end(started.gateway.join(), ended.clone()));
        let mut node = tokio::spawn(report_end(node.join(), ended));
        let by_signal = tokio::select! {
            by_signal = signals.or_first_end(&mut first_ended) => by_signal,
            true = async { serves.wait_for(|serves| *serves).await.is_ok() } => {
                greet(address, admin_address);
                signals.or_first_end(&mut first_ended).await
            }
        };
        tracing::info!("shutting down");
        let _ = stop.send(true);
        if by_signal && let Some(data) = &data {
            let saved = tokio::select! {
                saved = save(data, shards.as_ref()) => saved,
                _ = signals.next() => Err("a second signal has arrived".into()),
            };
            hurry.notify_one();
            let _ = tokio::time::timeout(LAST_CLIENTS, gateway).await;
            return saved.map_err(|why| {
                Exit::Io.because(format!(
                    "channels that are not durable were not saved, so their clients will receive \
                     a gap: {why}"
                ))
            });
        }
        hurry.notify_one();
        // If the node has failed, the pending requests of the gateway cannot end.
        if !by_signal && let Ok(ended) = tokio::time::timeout(LAST_CLIENTS, &mut node).await {
            let _ = tokio::time::timeout(LAST_CLIENTS, gateway).await;
            let ended = ended.map_err(|error| Exit::Software.with(error))?;
            return ended.map_err(|error| match error {
                node::Error::Disk(_) => Exit::Io.with(error),
                _ => Exit::Software.with(error),
            });
        }
        let rest = async {
            // The gateway stops first, because its pending requests need the node.
            let gateway = gateway.await.map_err(|error| Exit::Software.with(error))?;
            let _ = stop_node.send(true);
            let node = node.await.map_err(|error| Exit::Software.with(error))?;
            let _ = admin.await;
            gateway.map_err(roles::gateway::failed)?;
            node.map_err(|error| Exit::Software.with(error))
        };
        signals.end(by_signal, rest).await
    }
}

fn readiness(serves: watch::Receiver<bool>) -> Readiness {
    let why_not = "the gateway does not serve clients yet, or is stopping";
    Arc::new(move || serves.borrow().then_some(()).ok_or(why_not.into()))
}

/// Without shards, the checkpoint only tells the next start that this stop was no crash.
async fn save(data: &Single, shards: Option<&node::Workers>) -> Result<(), String> {
    tokio::time::sleep(LAST_PUBLICATIONS).await;
    match shards {
        Some(shards) => data.save_shards(shards.rest().await).await,
        None => data.save_shards(Vec::new()).await.or_else(|why| {
            tracing::warn!(%why, "the next start will report this stop as a crash");
            Ok(())
        }),
    }
}

/// The map, the node and the gateway. The id of the cluster is new at each start: the fence
/// never changes here, and no epoch may be created twice.
fn identities(name: &str, data: Option<&Single>) -> (ShardMap, NodeRef, GatewayRef) {
    let (seed, incarnation) = match data {
        Some(data) => (data.seed(), data.incarnation()),
        None => (random::number(), Incarnation(UnixTime::now().0)),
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
