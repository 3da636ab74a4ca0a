//! Sends and receives the [messages](admin_core::wire::messages) about apps and dashboards that
//! processes exchange over the bus. Those of other clusters are ignored.

use admin_core::wire::messages::Relayed;
use proto::codec;
use proto::parts::{self, Parts};
use proto::senders::OwnCluster;
use proto::subject::{Address, ClusterName, Subject};
use runtime::{BusHandle, Subscription};
use serde::Serialize;
use tokio::sync::watch;

/// The bus of a cluster.
#[derive(Debug, Clone)]
pub struct Relay {
    pub bus: BusHandle,
    pub cluster: ClusterName,
    own: watch::Sender<OwnCluster>,
}

impl Relay {
    /// For a process that has not joined a cluster yet.
    pub fn new(bus: BusHandle, cluster: ClusterName) -> Self {
        let own = watch::Sender::default();
        Self { bus, cluster, own }
    }

    /// Sets the cluster of the process.
    pub fn join(&self, own: OwnCluster) {
        self.own.send_replace(own);
    }

    /// Takes the cluster from a node or gateway, until that ends.
    pub fn follow(&self, mut source: watch::Receiver<OwnCluster>) {
        let relay = self.clone();
        source.mark_changed();
        tokio::spawn(async move {
            while source.changed().await.is_ok() {
                let own = *source.borrow_and_update();
                if own.uuid.is_some() {
                    relay.join(own);
                }
            }
        });
    }

    /// The message may be lost.
    pub fn send(&self, address: Address, message: &impl Serialize) {
        let own = *self.own.borrow();
        let payload = codec::encode_json(own.format, own.uuid, message);
        let subject = self.subject(address);
        for part in parts::split(payload, self.bus.payload_limit(), proto::random::number) {
            if let Err(error) = self.bus.publish(&subject, part) {
                return tracing::debug!(%error, "could not send a message for dashboards");
            }
        }
    }

    pub async fn subscribe(&self, address: Address) -> Inbox {
        Inbox {
            needs_cluster: address == Address::Orders,
            subscription: self.bus.subscribe(self.subject(address)).await.ok(),
            own: self.own.subscribe(),
            parts: Parts::default(),
        }
    }

    pub fn is_connected(&self) -> bool {
        self.bus.stats().connected
    }

    fn subject(&self, address: Address) -> Subject {
        let cluster = self.cluster.clone();
        Subject { cluster, address }
    }
}

/// The messages of one subject.
pub struct Inbox {
    /// `None`: the bus is closed.
    subscription: Option<Subscription>,
    own: watch::Receiver<OwnCluster>,
    parts: Parts,
    /// Orders and apps stay queued until the process knows whose they must be.
    needs_cluster: bool,
}

impl Inbox {
    /// The next message of this cluster that this release understands. Never returns if the bus is
    /// closed. Safe to cancel.
    pub async fn next<T: Relayed>(&mut self) -> T {
        let is_ready = |own: &OwnCluster| own.uuid.is_some() || !self.needs_cluster;
        let is_open = self.own.wait_for(is_ready).await.is_ok();
        while is_open
            && let Some(subscription) = &mut self.subscription
            && let Some(payload) = subscription.next().await
        {
            if let Some(payload) = self.parts.join(payload)
                && let Some((named, message)) = codec::decode_json::<T>(&payload)
                && self.own.borrow().admits(named, message.changes_state())
            {
                return message;
            }
        }
        std::future::pending().await
    }
}
