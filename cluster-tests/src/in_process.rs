//! Runs gateways and a node inside a test, on a bus that the test provides, to lose,
//! count or change its messages ([`crate::disturbed`]).

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use gateway::core::drain::Pace;
use gateway::{Gateway, Limits, OutboxLimits};
use node::Node;
use prometheus::Registry;
use proto::app::{App, Apps};
use proto::id::{ClusterUuid, GatewayRef, Incarnation, NodeRef};
use proto::inspection::NodeInfo;
use proto::namespace::Namespaces;
use proto::shard::ShardMap;
use runtime::BusHandle;
use tokio::sync::watch;

use crate::client::KEY;

/// The name of the node.
pub const NODE: &str = "n";

/// A running gateway and node.
#[derive(Debug)]
pub struct Pair {
    /// Address for clients: `127.0.0.1:PORT`.
    pub address: String,
    /// Replaces the apps of the gateway.
    pub apps: watch::Sender<Arc<Apps>>,
    /// The metrics of the gateway.
    pub registry: Registry,
    /// Stops both.
    pub stop: watch::Sender<bool>,
    pub gateway: Gateway,
    /// The node. It owns every shard.
    pub node: Node,
}

impl Pair {
    /// Starts a node and a gateway.
    pub async fn start(bus: &BusHandle) -> Result<Self> {
        let (stop, shutdown) = watch::channel(false);
        let registry = Registry::new();
        let apps = watch::Sender::new(usual_apps()?);
        let served = apps.subscribe();
        let mut gateway = begin_gateway_of(served, bus, "g", &registry, shutdown.clone()).await?;
        let node = start_node(bus, shutdown).await?;
        gateway.ready.wait_for(|ready| *ready).await?;
        Ok(Self {
            address: gateway.address.to_string(),
            apps,
            registry,
            stop,
            gateway,
            node,
        })
    }

    /// The sum of a counter of the gateway over all its labels.
    pub fn counted(&self, name: &str) -> f64 {
        let families = self.registry.gather();
        let family = families.iter().find(|family| family.name() == name);
        family.map_or(0.0, |family| {
            let metrics = family.get_metric().iter();
            metrics.map(|metric| metric.get_counter().get_value()).sum()
        })
    }
}

fn usual_apps() -> Result<Arc<Apps>> {
    let app = App::new("app-id".parse()?, KEY, "app-secret");
    Ok(Arc::new(Apps::new([app])))
}

/// Starts a gateway for the default app, which runs until `shutdown`, and waits until it
/// is ready. Needs a running node.
pub async fn start_gateway(
    bus: &BusHandle,
    name: &str,
    shutdown: watch::Receiver<bool>,
) -> Result<Gateway> {
    let mut gateway = begin_gateway(bus, name, &Registry::new(), shutdown).await?;
    gateway.ready.wait_for(|ready| *ready).await?;
    Ok(gateway)
}

/// Starts a gateway without waiting for a node. Its metrics are in `registry`.
pub async fn begin_gateway(
    bus: &BusHandle,
    name: &str,
    registry: &Registry,
    shutdown: watch::Receiver<bool>,
) -> Result<Gateway> {
    let apps = watch::Sender::new(usual_apps()?).subscribe();
    begin_gateway_of(apps, bus, name, registry, shutdown).await
}

async fn begin_gateway_of(
    apps: watch::Receiver<Arc<Apps>>,
    bus: &BusHandle,
    name: &str,
    registry: &Registry,
    shutdown: watch::Receiver<bool>,
) -> Result<Gateway> {
    let metrics = gateway::Metrics::register(registry, bus.name(), &apps.borrow())?;
    let metrics = Arc::new(metrics);
    let config = gateway::Config {
        mastodon: None,
        proxies: Default::default(),
        cluster: "test".parse()?,
        gateway: GatewayRef {
            id: name.parse()?,
            incarnation: Incarnation(1),
        },
        listen: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        api_listen: None,
        apps,
        workers: 2,
        activity_timeout: Duration::from_secs(120),
        http_idle_timeout: Duration::from_secs(620),
        tls: None,
        http2: gateway::Http2::All,
        compression: false,
        limits: Limits::default(),
        // Large enough that no client is too slow.
        outbox: OutboxLimits {
            bytes_max: 64 * 1_024 * 1_024,
            ..OutboxLimits::default()
        },
        namespaces: Namespaces::default(),
        drain_delay: Duration::ZERO,
        leaving: Pace::AT_ONCE,
        rebalance: None,
        playground: None,
        mode: gateway::Mode::Gateway,
    };
    Ok(gateway::start(config, Arc::clone(bus), metrics, shutdown).await?)
}

/// Starts a node that owns every shard and runs until `shutdown`.
pub async fn start_node(bus: &BusHandle, shutdown: watch::Receiver<bool>) -> Result<Node> {
    let metrics = Arc::new(node::Metrics::register(&Registry::new(), bus.name())?);
    let me = NodeRef {
        id: NODE.parse()?,
        incarnation: Incarnation(1),
    };
    let config = node::Config {
        feed: None,
        proxies: node::Proxies::default(),
        memory_budget: None,
        cluster: "test".parse()?,
        node: me.clone(),
        namespaces: Namespaces::default(),
        workers: 2,
    };
    let member = NodeInfo {
        name: me.id.clone(),
        incarnation: Some(me.incarnation),
        address: String::new(),
        zone: String::new(),
        witness: false,
        role: "leader".into(),
        gossip: "alive".into(),
        shards: 1_024,
        version: String::new(),
    };
    let view = node::View::fixed(ShardMap::standalone(ClusterUuid(1), 7, me), member);
    let kept = node::SavedShards::default();
    Ok(node::start(config, view, kept, Arc::clone(bus), metrics, shutdown).await?)
}
