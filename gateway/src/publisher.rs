//! Shell: a gateway without clients, for tools that publish like a gateway.

use std::sync::Arc;

use proto::error::ErrorCode;
use runtime::BusHandle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::config::Config;
use crate::core::uplink::{Accepted, OwnerRequest};
use crate::error::Error;
use crate::mesh;
use crate::metrics::Metrics;

/// Publishes directly to the owners. Nodes treat it like any other gateway.
#[derive(Debug)]
pub struct Publisher {
    mesh: mesh::Handle,
    task: JoinHandle<Result<(), Error>>,
}

impl Publisher {
    /// Searches for a node, without a timeout, and gets the shard map. `None`: the shutdown came
    /// first. Uses only the names in the configuration.
    ///
    /// # Errors
    /// [`Error::Subscribe`].
    #[expect(
        clippy::disallowed_methods,
        reason = "shell: starts the task of the mesh"
    )]
    pub async fn join(
        config: Config,
        bus: BusHandle,
        metrics: Arc<Metrics>,
        mut shutdown: watch::Receiver<bool>,
    ) -> Result<Option<Self>, Error> {
        let seeker = mesh::Seeker::subscribe(config, bus, metrics).await?;
        let Some(mesh) = seeker.find(shutdown.clone()).await else {
            return Ok(None);
        };
        Ok(Some(Self {
            mesh: mesh.handle(),
            task: tokio::spawn(mesh.run(Vec::new(), async move {
                let _ = shutdown.wait_for(|stop| *stop).await;
                None
            })),
        }))
    }

    /// Publishes. Returns within a few seconds.
    ///
    /// # Errors
    /// The owner refused the event, or the outcome is unknown.
    pub async fn publish(&self, order: OwnerRequest) -> Result<Accepted, ErrorCode> {
        self.mesh.publish(order).await
    }

    /// Returns after the shutdown, or at the first failure.
    ///
    /// # Errors
    /// All except [`Error::Listen`] and [`Error::Subscribe`].
    pub async fn ended(self) -> Result<(), Error> {
        self.task.await.map_err(Error::Panicked)?
    }
}
