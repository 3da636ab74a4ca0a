//! Starts a node. This takes two steps, because the admin address reports on a node that still
//! joins its cluster or reads its data.

use std::sync::Arc;

use dunlin_admin::reporter::NodePart;
use dunlin_apps::relay::Relay;
use dunlin_config::Memory;
use dunlin_config::exit::{Exit, Failure};
use node::{ClusterMetrics, Metrics, Node, SavedShards, Tenants, feed, membership};
use proto::id::{NodeId, NodeRef};
use proto::namespace::Namespaces;
use tokio::sync::watch;

use super::{Host, bug, mastodon};

/// A node that has its metrics, and serves no shards yet.
pub(crate) struct PreparedNode {
    relay: Relay,
    tenants: Tenants,
    metrics: Arc<Metrics>,
    feed: Option<feed::Config>,
    namespaces: Namespaces,
    workers: usize,
    memory_budget: Option<usize>,
}

impl PreparedNode {
    pub(crate) fn new(
        host: &Host<'_>,
        tenants: Tenants,
        namespaces: Namespaces,
        workers: usize,
        memory: &Memory,
    ) -> Result<Self, Failure> {
        memory.log();
        let feed = mastodon::feed(host)?;
        let metrics = Metrics::register(&host.registries.node, host.relay.bus.name());
        let metrics = metrics.map_err(bug)?;
        if host.server.operations.metrics_sum_shards {
            metrics.shards.sum();
        }
        Ok(Self {
            relay: host.relay.clone(),
            tenants,
            metrics: Arc::new(metrics),
            feed,
            namespaces,
            workers,
            memory_budget: memory.budget(),
        })
    }

    /// What the admin address measures.
    pub(crate) fn part(&self, name: NodeId) -> NodePart {
        NodePart {
            name,
            metrics: Arc::clone(&self.metrics),
            view: self.tenants.view.clone(),
            feed: self.feed.as_ref().map(|feed| feed.metrics.clone()),
            namespaces: self.namespaces.clone(),
        }
    }

    /// Serves shards, beginning with those in `saved`.
    pub(crate) async fn start(
        self,
        me: NodeRef,
        saved: SavedShards,
        shutdown: watch::Receiver<bool>,
    ) -> Result<Node, Failure> {
        let config = node::Config {
            feed: self.feed,
            cluster: self.relay.cluster.clone(),
            node: me,
            namespaces: self.namespaces,
            workers: self.workers,
            memory_budget: self.memory_budget,
            proxies: dunlin_config::outgoing::proxies(),
        };
        let view = self.tenants.view.clone();
        let bus = Arc::clone(&self.relay.bus);
        let node = node::start(config, view, saved, bus, self.metrics, shutdown);
        let node = node.await.map_err(|error| Exit::Unavailable.with(error))?;
        self.relay.follow(node.own_cluster.clone());
        self.tenants.serve(node.inspector.clone());
        Ok(node)
    }
}

/// The metrics that only a node of a cluster has.
pub(crate) fn cluster_metrics(host: &Host<'_>) -> Result<Arc<ClusterMetrics>, Failure> {
    let metrics = ClusterMetrics::register(&host.registries.node);
    metrics.map(Arc::new).map_err(bug)
}

/// The exit code for an error of the membership.
pub(crate) fn failed(error: membership::Error) -> Failure {
    let exit = match error {
        membership::Error::Listen { .. }
        | membership::Error::Store(_)
        | membership::Error::Failed(_) => Exit::Io,
        membership::Error::Tls(_)
        | membership::Error::OtherNode { .. }
        | membership::Error::Refused(_) => Exit::Config,
    };
    exit.with(error)
}
