//! Raises the format of a cluster or of a single server, at the request of an operator.

use std::sync::Arc;

use proto::format::Format;
use tokio::time::timeout;

use super::{CatalogStore, Tenants};
use crate::core::cluster::Command;
use crate::membership::host::{DECIDE, Host};

impl Tenants {
    /// The format in which this node writes.
    pub fn format(&self) -> Format {
        self.view.snapshot.borrow().agreed.format
    }

    /// Raises the format. The caller has checked that all processes can read it.
    ///
    /// # Errors
    /// Why there is no decision.
    pub async fn raise_format(&self, format: Format) -> Result<(), String> {
        match &self.place {
            CatalogStore::Raft(host) => {
                let proposed = timeout(DECIDE, self.propose_format(host, format)).await;
                proposed.unwrap_or_else(|_| {
                    Err("the cluster has not decided in time; there may be no majority".into())
                })
            }
            CatalogStore::Here(_, None) => Ok(()),
            CatalogStore::Here(sender, Some(data)) => {
                let sender = Arc::clone(sender).lock_owned().await;
                let stored = data.format.clone();
                // Storing and publishing both happen, even if the caller gives up.
                let storing = tokio::task::spawn_blocking(move || {
                    stored.raise(format).map_err(|error| error.to_string())?;
                    sender.send_modify(|known| Arc::make_mut(known).set_format(stored.get()));
                    Ok(())
                });
                storing.await.map_err(|error| error.to_string())?
            }
        }
    }

    async fn propose_format(&self, host: &Host, format: Format) -> Result<(), String> {
        let consensus = host
            .consensus()
            .ok_or("this node is not in a cluster yet")?;
        host.propose(&consensus, Command::Format(format)).await?;
        // So that the next request at this node reads the new format.
        let mut snapshot = self.view.snapshot.clone();
        let _ = snapshot
            .wait_for(|known| known.agreed.format >= format)
            .await;
        Ok(())
    }
}
