//! Shell: what a gateway sends on the bus, in the format of its cluster.

use std::sync::Arc;

use proto::codec;
use proto::format::Format;
use proto::id::{ClusterUuid, GatewayRef, NodeId};
use proto::message::{Message, Request, Requests};
use proto::rules::NamespaceRules;
use proto::senders::OwnCluster;
use proto::subject::{Address, ClusterName, Subject};
use runtime::{BusHandle, Switcher};
use tokio::sync::watch;

use crate::metrics::Metrics;

/// Publishes on the bus, and chooses its server.
pub(super) struct Output {
    pub(super) cluster: ClusterName,
    /// Of the cluster that the gateway has joined, or whose map it asks for.
    pub(super) uuid: Option<ClusterUuid>,
    /// For the tasks that exchange messages for operators.
    pub(super) own_cluster: watch::Sender<OwnCluster>,
    pub(super) bus: BusHandle,
    pub(super) switcher: Switcher,
    pub(super) metrics: Arc<Metrics>,
    pub(super) format: watch::Sender<Format>,
    pub(super) namespace_rules: watch::Sender<Arc<NamespaceRules>>,
}

impl Output {
    pub(super) fn set_format(&self, format: Format) {
        if *self.format.borrow() != format {
            self.format.send_replace(format);
        }
    }

    /// Shows new rules to routes, metrics and operators.
    pub(super) fn set_namespace_rules(&self, namespace_rules: &Arc<NamespaceRules>) {
        self.metrics
            .subscriptions
            .set_namespace_rules(namespace_rules);
        self.namespace_rules
            .send_replace(Arc::clone(namespace_rules));
    }

    pub(super) fn request(
        &self,
        from: &GatewayRef,
        map_version: u64,
        node: &NodeId,
        requests: Vec<Request>,
    ) {
        if proto::probe::are_probes(&requests) {
            self.metrics.mesh.beats_sent.inc();
        } else {
            self.metrics.mesh.requests_sent.inc();
        }
        let message = Message::Requests(Requests {
            from: from.clone(),
            map_version,
            requests,
        });

        self.publish(Address::Node(node.clone()), &message);
    }

    pub(super) fn publish(&self, address: Address, message: &Message) {
        let subject = Subject {
            cluster: self.cluster.clone(),
            address,
        };
        // Without a cluster, the gateway writes format 1, whose header has none.
        let uuid = self.uuid.unwrap_or(ClusterUuid(0));
        let payload = codec::encode(*self.format.borrow(), uuid, message);
        if let Err(error) = self.bus.publish(&subject, payload) {
            self.metrics.mesh.refused.inc();
            tracing::warn!(%subject, %error, "the bus did not take a message");
        }
    }
}
