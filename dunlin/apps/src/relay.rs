//! Sends and receives the [messages](admin_core::messages) about apps and dashboards that
//! processes exchange over the bus.

use proto::subject::{Address, ClusterName, Subject};
use proto_bus::{BusHandle, Subscription};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The bus of a cluster.
#[derive(Debug, Clone)]
pub struct Relay {
    pub bus: BusHandle,
    pub cluster: ClusterName,
}

impl Relay {
    /// The message may be lost.
    pub fn send(&self, address: Address, message: &impl Serialize) {
        let payload = serde_json::to_vec(message).expect("our types always encode into memory");
        if let Err(error) = self.bus.publish(&self.subject(address), payload.into()) {
            tracing::debug!(%error, "could not send a message for dashboards");
        }
    }

    pub async fn subscribe(&self, address: Address) -> Inbox {
        Inbox(self.bus.subscribe(self.subject(address)).await.ok())
    }

    pub fn is_connected(&self) -> bool {
        self.bus.stats().connected
    }

    fn subject(&self, address: Address) -> Subject {
        let cluster = self.cluster.clone();
        Subject { cluster, address }
    }
}

/// A subscription. `None`: the bus is closed.
pub struct Inbox(Option<Subscription>);

impl Inbox {
    /// The next message that this release understands. Never returns if the bus is closed.
    /// Safe to cancel.
    pub async fn next<T: DeserializeOwned>(&mut self) -> T {
        while let Some(subscription) = &mut self.0
            && let Some(payload) = subscription.next().await
        {
            if let Ok(message) = serde_json::from_slice(&payload) {
                return message;
            }
        }
        std::future::pending().await
    }
}
